"""ADBC's driver for PostgreSQL: Arrow tables in and out, and the tree of objects."""

from importlib.metadata import version

from adbc_driver_postgresql import dbapi
from checks import DATABASE_URL, START, create_readings, expect, sql

print(version("adbc-driver-postgresql"))
create_readings()
with dbapi.connect(DATABASE_URL) as connection, connection.cursor() as cursor:
    cursor.execute("SELECT * FROM readings ORDER BY time")
    table = cursor.fetch_arrow_table()
    expect(table.to_pylist()[0], {"time": START, "device": "d0", "value": 0})
    for mode in ["create", "replace", "append"]:
        expect(cursor.adbc_ingest("copied", table, mode=mode), 300)
    cursor.adbc_ingest("scratch", table, temporary=True)
    connection.commit()
    expect(sql("SELECT count(*), sum(value) FROM copied"), [(600, 89700)])
    cursor.execute("SELECT max(value) FROM scratch WHERE device = $1", ("d1",))
    expect(cursor.fetchall(), [(298,)])

    expect(connection.adbc_get_table_schema("readings").types, table.schema.types)
    objects = connection.adbc_get_objects(catalog_filter="hypertide", db_schema_filter="public", table_name_filter="readings")
    (found,) = objects.read_all().to_pylist()[0]["catalog_db_schemas"][0]["db_schema_tables"]
    expect([column["column_name"] for column in found["table_columns"]], ["time", "device", "value"])
    expect([sorted(key["constraint_column_names"]) for key in found["table_constraints"]], [["device", "time"]])
