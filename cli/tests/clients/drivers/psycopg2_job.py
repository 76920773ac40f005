"""psycopg2: batches, COPY, named cursors, errors and the description of a result."""

import io

import psycopg2
from checks import DATABASE_URL, START, create_readings, expect, expect_error, sql
from psycopg2.errors import UniqueViolation
from psycopg2.extras import Json, execute_values

print(psycopg2.__version__.split()[0])
create_readings()
connection = psycopg2.connect(DATABASE_URL)
with connection, connection.cursor() as cursor:
    execute_values(cursor, "INSERT INTO readings VALUES %s", [(START, f"batch {n}", n) for n in range(200)])
    cursor.copy_from(io.StringIO("2024-02-01\tcopied\t\\N\n"), "readings")
    cursor.execute("SELECT %s::jsonb, %s, %s", (Json({"a": [1]}), ["x", "it's"], START))
    expect(cursor.fetchone(), ({"a": [1]}, ["x", "it's"], START))
expect(sql("SELECT count(*), count(value) FROM readings"), [(501, 500)])

with expect_error(UniqueViolation) as errors, connection, connection.cursor() as cursor:
    cursor.execute("INSERT INTO readings VALUES (%s, 'd0')", (START,))
expect((errors[0].diag.table_name, errors[0].diag.constraint_name), ("readings", "readings_pkey"))

with connection, connection.cursor("stream") as cursor:
    cursor.itersize = 30
    cursor.execute("SELECT value FROM readings WHERE device = %s ORDER BY time", ("d1",))
    expect([value for (value,) in cursor], list(range(1, 300, 3)))

with connection.cursor("held", withhold=True) as cursor:
    cursor.execute("SELECT value FROM readings WHERE device = 'd2' ORDER BY time")
    connection.commit()
    cursor.scroll(10)
    expect(cursor.fetchmany(2), [(32,), (35,)])
    column = cursor.description[0]
    expect([(column.table_oid, column.table_column)], sql("SELECT 'readings'::regclass::oid, 3"))
