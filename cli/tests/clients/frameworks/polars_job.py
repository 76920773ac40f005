"""polars: reads through ConnectorX, also in partitions, and writes through SQLAlchemy."""

import polars
from checks import DATABASE_URL, SQLALCHEMY_URL, create_readings, expect, sql

print(polars.__version__)
create_readings()
frame = polars.read_database_uri("SELECT * FROM readings ORDER BY time", DATABASE_URL)
expect(frame.rows(), sql("SELECT * FROM readings ORDER BY time"))
parts = polars.read_database_uri("SELECT value::int AS n FROM readings", DATABASE_URL, partition_on="n", partition_num=3)
expect(sorted(parts["n"]), list(range(300)))
frame.write_database("copied", SQLALCHEMY_URL)
expect(sql("SELECT * FROM copied ORDER BY time"), frame.rows())
