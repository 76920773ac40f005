// Sequelize: creates and alters tables, and runs queries. It sends DO for enums, and a temporary function for findOrCreate.
const { deepEqual, rejects } = require('node:assert/strict');
const { DataTypes, Sequelize, UniqueConstraintError, fn, col } = require('sequelize');

const sequelize = new Sequelize(process.env.DATABASE_URL);
const Device = sequelize.define('device', {
  name: { type: DataTypes.STRING(20), allowNull: false, unique: true },
  state: { type: DataTypes.ENUM('on', 'off'), defaultValue: 'on' },
});
const Reading = sequelize.define(
  'reading',
  { time: { type: DataTypes.DATE, primaryKey: true }, value: DataTypes.DOUBLE },
  { timestamps: false },
);
Device.hasMany(Reading, { onDelete: 'CASCADE' });

async function main() {
  console.log(Sequelize.version);
  await sequelize.sync();
  if (process.env.SERVER_KIND === 'hypertide') await sequelize.query("SELECT create_hypertable('readings', 'time')");
  const [roof, isNew] = await Device.findOrCreate({ where: { name: 'roof' } });
  deepEqual([roof.id, roof.state, isNew], [1, 'on', true]);
  await rejects(Device.findOrCreate({ where: { state: 'off' }, defaults: { name: 'roof' } }), UniqueConstraintError);
  const racing = await Promise.all([1, 2, 3].map(() => Device.findOrCreate({ where: { name: 'yard' } })));
  deepEqual(racing.map(([, created]) => created).sort(), [false, false, true]);

  const schema = sequelize.getQueryInterface();
  await schema.createFunction('clamp', [], 'trigger', 'plpgsql', 'NEW.value := least(NEW.value, 50); RETURN NEW;');
  await schema.createTrigger('readings', 'clamp', 'before', { before: 'insert' }, 'clamp', [], ['FOR EACH ROW']);
  await Reading.bulkCreate([1, 2, 99].map((value) => ({ time: new Date(2024, 0, value), value, deviceId: roof.id })));
  await Reading.upsert({ time: new Date(2024, 0, 1), value: 8 });
  deepEqual(await Reading.findAll({ attributes: [[fn('sum', col('value')), 'sum']], raw: true }), [{ sum: 60 }]);

  await sequelize.sync({ alter: true });
  deepEqual((await schema.describeTable('devices')).state.special, ['on', 'off']);
  deepEqual((await Device.findByPk(roof.id, { include: Reading })).readings.length, 3);
  await roof.destroy();
  deepEqual(await Reading.count(), 0);
  await sequelize.drop({});
  deepEqual(await schema.showAllTables(), []);
}

main().finally(() => sequelize.close());
