"""SQLAlchemy: creates related models, uses them through the ORM, reflects them and drops them."""

from datetime import timedelta

import sqlalchemy
from checks import SQLALCHEMY_URL, START, expect, expect_error, make_hypertable
from sensor_models import Base, Quantity, Sample, Sensor
from sqlalchemy import (
    MetaData,
    Table,
    create_engine,
    func,
    inspect,
    select,
    tablesample,
)
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import Session

print(sqlalchemy.__version__)
engine = create_engine(SQLALCHEMY_URL)
Base.metadata.create_all(engine)
make_hypertable("samples")
with Session(engine) as session:
    for quantity in Quantity:
        samples = [Sample(time=START + timedelta(days=n), value=n) for n in range(10)]
        session.add(Sensor(name=quantity.name, quantity=quantity, labels={"at": quantity.name}, samples=samples))
    session.commit()
    with expect_error(IntegrityError), session.begin_nested():
        session.add(Sample(sensor=99, time=START, value=0))
    upsert = insert(Sample).values(sensor=1, time=START, value=100)
    session.execute(upsert.on_conflict_do_update(index_elements=["sensor", "time"], set_={"value": upsert.excluded.value}))
    sums = select(Sensor.quantity, func.sum(Sample.value)).join(Sample).group_by(Sensor.id).order_by(Sensor.quantity)
    expect(session.execute(sums).all(), [(Quantity.WIND, 145), (Quantity.RAIN, 45)])
    session.delete(session.scalars(select(Sensor).where(Sensor.labels["at"].astext == "WIND").with_for_update()).one())
    session.commit()
    values = select(Sample.value).order_by(Sample.time).execution_options(yield_per=3)
    expect(list(session.scalars(values)), list(range(10)))
    expect(session.scalar(select(func.count()).select_from(tablesample(Sample, 100, seed=func.abs(1)))), 10)

reflected = Table("samples", MetaData(), autoload_with=engine)
expect([column.name for column in reflected.primary_key], ["sensor", "time"])
expect([(key.target_fullname, key.ondelete) for key in reflected.foreign_keys], [("sensors.id", "CASCADE")])
sensors = reflected.metadata.tables["sensors"]
expect(sensors.c.quantity.type.enums, ["WIND", "RAIN"])
expect(sorted(index.name for index in sensors.indexes), ["ix_sensors_site", "one_active"])
Base.metadata.drop_all(engine)
expect((inspect(engine).get_table_names(), inspect(engine).get_enums()), ([], []))
