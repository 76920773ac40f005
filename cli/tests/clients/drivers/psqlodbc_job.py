"""psqlODBC, through pyodbc: parameters, transactions, catalog functions and its own cursors."""

import os
from datetime import date
from decimal import Decimal

import pyodbc
from checks import create_readings, expect, sql

SOURCE = "Driver=PostgreSQL Unicode;Server={PGHOST};Port={PGPORT};Uid={PGUSER};Database={PGDATABASE}".format(**os.environ)

connection = pyodbc.connect(SOURCE)
print(connection.getinfo(pyodbc.SQL_DRIVER_VER))
create_readings()
sql("CREATE TABLE sites (id int PRIMARY KEY, name varchar(20), opened date, rent numeric(8, 2), parent int REFERENCES sites)")
cursor = connection.cursor()
sites = [(1, "Zürich", date(2024, 2, 29), Decimal("12.50"), None), (2, "it's", None, None, 1)]
cursor.executemany("INSERT INTO sites VALUES (?, ?, ?, ?, ?)", sites)
connection.commit()
expect(cursor.execute("DELETE FROM sites WHERE id = ?", 2).rowcount, 1)
connection.rollback()
expect([tuple(row) for row in cursor.execute("SELECT * FROM sites ORDER BY id")], sites)

expect([row.table_name for row in cursor.tables(schema="public", tableType="TABLE")], ["readings", "sites"])
expect([row.type_name for row in cursor.columns("readings")], ["timestamptz", "text", "float8"])
expect([row.column_name for row in cursor.primaryKeys("readings")], ["device", "time"])
expect([row.column_name for row in cursor.statistics("readings", unique=True)], ["device", "time"])
expect([(row.fkcolumn_name, row.pkcolumn_name) for row in cursor.foreignKeys("sites")], [("parent", "id")])

streaming = pyodbc.connect(SOURCE + ";UseDeclareFetch=1;Fetch=40")
expect([row.value for row in streaming.execute("SELECT value FROM readings ORDER BY time")], list(range(300)))
