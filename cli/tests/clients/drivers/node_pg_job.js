// node pg: a pool, parameters of each kind, named statements, transactions and the fields of errors.
const { deepEqual, rejects } = require('node:assert/strict');
const { Pool } = require('pg');

async function main() {
  const pool = new Pool({ max: 3 });
  await pool.query('CREATE TABLE events (time timestamptz PRIMARY KEY, size int NOT NULL CHECK (size >= 0), tags text[], body jsonb)');
  if (process.env.SERVER_KIND === 'hypertide') await pool.query("SELECT create_hypertable('events', 'time')");
  const insert = (...values) => pool.query({ name: 'insert', text: 'INSERT INTO events VALUES ($1, $2, $3, $4)', values });
  const events = [...Array(20).keys()].map((size) => ({ time: new Date(size * 1e7), size, tags: ['a', 'b,"c"'], body: { size } }));
  await Promise.all(events.map((event) => insert(...Object.values(event))));

  await rejects(insert(new Date(0), 1, null, null), { code: '23505', schema: 'public', table: 'events', constraint: 'events_pkey' });
  await rejects(insert(new Date(1), null, null, null), { code: '23502', table: 'events', column: 'size' });
  await rejects(insert(new Date(1), -1, null, null), { code: '23514', table: 'events', constraint: 'events_size_check' });

  const client = await pool.connect();
  await client.query('BEGIN');
  deepEqual((await client.query('DELETE FROM events WHERE size = ANY($1)', [[1, 2]])).rowCount, 2);
  await client.query('ROLLBACK');
  client.release();

  const { rows, fields } = await pool.query('SELECT * FROM events ORDER BY time');
  deepEqual(rows, events);
  deepEqual(fields.map((field) => field.columnID), [1, 2, 3, 4]);
  await pool.end();
}

console.log(require('pg/package.json').version);
main();
