"""Runs a file of statements on the schema of `schema.sql`, and expects the rows that PostgreSQL returns, in any order.

A line `-- TimescaleDB: STATEMENT` gives the form that Hypertide gets of the statement below it.
"""

import os
import re
import sys
from pathlib import Path

import psycopg
from checks import DATABASE_URL, IS_HYPERTIDE


def answer(connection: psycopg.Connection, statement: str) -> list[str]:
    cursor = connection.execute(statement.encode())
    return sorted(map(repr, cursor)) if cursor.description else []


print("statements only")
script = Path(__file__).with_name("schema.sql").read_text() + Path(sys.argv[1]).read_text()
server, reference = (psycopg.connect(url, autocommit=True) for url in [DATABASE_URL, os.environ["POSTGRES_URL"]])
differences = 0
for statement in script.split(";\n"):
    expected = answer(reference, statement)
    own_form = IS_HYPERTIDE and re.search("-- TimescaleDB: (.*)", statement)
    try:
        actual = answer(server, own_form[1] if own_form else statement)
    except psycopg.Error as error:
        actual = [f"{error.sqlstate} {error}"]
    if actual != expected:
        differences += 1
        print(f"{statement}\n  got      {actual}\n  expected {expected}")
sys.exit(differences > 0)
