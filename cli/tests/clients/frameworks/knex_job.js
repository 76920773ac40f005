// Knex: migrates up, builds queries, reads the columns of a table and migrates down.
const { deepEqual, rejects } = require('node:assert/strict');

const migrations = {
  '1_create': {
    async up(knex) {
      await knex.schema.createTable('devices', (table) => {
        table.increments();
        table.string('name', 20).notNullable().unique();
        table.enu('state', ['on', 'off']).defaultTo('on');
        table.timestamps(true, true);
      });
      await knex.schema.createTable('readings', (table) => {
        table.timestamp('time').notNullable();
        table.integer('device').references('devices.id').onDelete('CASCADE').index();
        table.double('value');
        table.primary(['device', 'time']);
      });
      if (process.env.SERVER_KIND === 'hypertide') await knex.raw("SELECT create_hypertable('readings', 'time')");
    },
    down: (knex) => knex.schema.dropTable('readings').dropTable('devices'),
  },
  '2_widen': {
    up: (knex) => knex.schema.alterTable('devices', (table) => table.string('name', 80).notNullable().alter()),
    down: (knex) => knex.schema.alterTable('devices', (table) => table.string('name', 20).notNullable().alter()),
  },
};
const migrationSource = {
  getMigrations: async () => Object.keys(migrations),
  getMigrationName: (name) => name,
  getMigration: async (name) => migrations[name],
};

async function main() {
  const knex = require('knex')({ client: 'pg', connection: process.env.DATABASE_URL, migrations: { migrationSource } });
  deepEqual(await knex.migrate.latest(), [1, Object.keys(migrations)]);
  deepEqual((await knex('devices').columnInfo('name')).maxLength, 80);
  await knex.transaction(async (transaction) => {
    const devices = await transaction('devices').insert([{ name: 'roof' }, { name: 'cellar' }], ['id']);
    await transaction('readings').insert(devices.flatMap(({ id }) => [0, 1].map((n) => ({ time: new Date(n), device: id, value: id }))));
  });
  await knex('readings').insert({ time: new Date(0), device: 1, value: 10 }).onConflict(['device', 'time']).merge();
  await rejects(knex('readings').insert({ time: new Date(0), device: 3 }), { code: '23503', constraint: 'readings_device_foreign' });
  await knex('devices').where({ name: 'cellar' }).delete();
  const sums = await knex('readings').leftJoin('devices', 'id', 'device').select('name').sum('value').groupBy('name');
  deepEqual(sums, [{ name: 'roof', sum: 11 }]);
  await knex.migrate.rollback();
  deepEqual(await knex.schema.hasTable('devices'), false);
  await knex.destroy();
}

console.log(require('knex/package.json').version);
main();
