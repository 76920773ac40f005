"""ADBC's driver for Flight SQL: a query with a parameter, and the ingestion of an Arrow table."""

import os
from importlib.metadata import version

import pyarrow
from adbc_driver_flightsql import dbapi
from checks import START, create_readings, expect

print(version("adbc-driver-flightsql"))
create_readings()
with dbapi.connect(os.environ["FLIGHT_URL"], autocommit=True) as connection, connection.cursor() as cursor:
    rows = {"time": [START], "device": ["new"], "value": [1.5]}
    expect(cursor.adbc_ingest("readings", pyarrow.table(rows), mode="append"), 1)
    cursor.execute("SELECT * FROM readings WHERE device = $1", ("new",))
    expect(cursor.fetch_arrow_table().to_pydict(), rows)
