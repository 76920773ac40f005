// TypeORM: creates and changes its schema, reads it back without a difference, and saves, finds, locks and removes entities.
const { deepEqual } = require('node:assert/strict');
const { readFileSync } = require('node:fs');
const { DataSource, EntitySchema, MoreThan } = require('typeorm');

async function synchronize(states, laterColumns) {
  const device = {
    name: 'device',
    columns: {
      id: { type: 'uuid', primary: true, generated: 'uuid' },
      name: { type: 'varchar', length: 20, unique: true },
      state: { type: 'enum', enum: states, default: 'on' },
      details: { type: 'jsonb', default: {} },
      visits: { type: 'int', default: 0 },
      version: { type: 'int', version: true },
      removed: { type: 'timestamptz', deleteDate: true, nullable: true },
      ...laterColumns,
    },
    relations: { readings: { type: 'one-to-many', target: 'reading', inverseSide: 'device', cascade: true } },
  };
  const reading = {
    name: 'reading',
    columns: { id: { type: 'int', primary: true, generated: true }, value: { type: 'float8' } },
    relations: { device: { type: 'many-to-one', target: 'device', onDelete: 'CASCADE' } },
    indices: [{ columns: ['device', 'value'] }],
    checks: [{ expression: 'value >= 0' }],
  };
  const entities = [device, reading].map((options) => new EntitySchema(options));
  const url = process.env.DATABASE_URL;
  const source = await new DataSource({ type: 'postgres', url, entities, logging: ['error', 'warn'], logger: 'simple-console' }).initialize();
  await source.synchronize();
  deepEqual((await source.driver.createSchemaBuilder().log()).upQueries, []);
  return source;
}

async function main() {
  console.log(JSON.parse(readFileSync(`${process.env.NODE_PATH}/typeorm/package.json`)).version);
  const first = await synchronize(['on', 'off'], {});
  for (let n = 0; n < 200; n++) {
    await first.manager.save('device', { name: `d${n}`, readings: [{ value: n }, { value: n + 0.5 }] });
  }
  await first.destroy();

  const source = await synchronize(['on', 'off', 'lost'], { tags: { type: 'text', array: true, default: '{}' } });
  const devices = source.getRepository('device');
  const where = { readings: { value: MoreThan(190) } };
  const [page, total] = await devices.findAndCount({ where, relations: ['readings'], order: { name: 'DESC' }, skip: 1, take: 2 });
  deepEqual([total, page.map((own) => `${own.name}: ${own.readings.length}`)], [10, ['d198: 2', 'd197: 2']]);

  const visit = async (manager) => {
    const own = await manager.findOne('device', { where: { name: 'd0' }, lock: { mode: 'pessimistic_write' } });
    await manager.save('device', { ...own, visits: own.visits + 1 });
  };
  await Promise.all(Array.from({ length: 50 }, () => source.transaction(visit)));
  await devices.upsert({ name: 'd0', state: 'lost', tags: ['roof'] }, ['name']);
  const { visits, tags } = await devices.findOneByOrFail({ state: 'lost' });
  deepEqual([visits, tags], [50, ['roof']]);

  await devices.softDelete({ name: 'd1' });
  await devices.remove(page);
  deepEqual([await devices.count(), await source.manager.count('reading')], [197, 396]);
  await source.dropDatabase();
  await source.destroy();
}

main();
