"""pandas, through SQLAlchemy and psycopg 3: reads tables and queries, and replaces and extends tables."""

import pandas
from checks import SQLALCHEMY_URL, create_readings, expect, sql
from pandas.testing import assert_frame_equal
from sqlalchemy import create_engine

print(pandas.__version__)
create_readings()
engine = create_engine(SQLALCHEMY_URL)
frame = pandas.read_sql_table("readings", engine, index_col="time").sort_index()
expect(frame["value"].tolist(), list(range(300)))
for _ in range(2):
    frame.to_sql("copied", engine, if_exists="replace")
assert_frame_equal(pandas.read_sql("SELECT * FROM copied ORDER BY time", engine, index_col="time"), frame)
frame.assign(device="new").to_sql("readings", engine, if_exists="append", method="multi")
expect(sql("SELECT count(*), sum(value) FROM readings"), [(600, 89700)])
with engine.connect().execution_options(stream_results=True) as connection:
    expect([len(part) for part in pandas.read_sql("SELECT * FROM readings", connection, chunksize=250)], [250, 250, 100])
