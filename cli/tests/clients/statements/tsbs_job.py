"""The steps of TSBS's loader for TimescaleDB, once for each way to partition: a new database, tags, and COPY."""

from datetime import timedelta

import psycopg
from checks import IS_HYPERTIDE, START, expect

PARTITIONINGS = [
    "replication_factor => NULL",
    "partitioning_column => 'tags_id'::name, number_partitions => 2::smallint",
    "partitioning_column => 'tags_id'::name, replication_factor => 1::smallint",
]
LAST_POINTS = """SELECT DISTINCT ON (hostname) hostname, usage FROM tags
    JOIN LATERAL (SELECT * FROM cpu WHERE tags_id = id ORDER BY time DESC LIMIT 1) newest ON true ORDER BY hostname, time DESC"""


def load(connection: psycopg.Connection, partitioning: str) -> None:
    connection.execute("CREATE TABLE tags (id serial PRIMARY KEY, hostname text, region text)")
    connection.execute("CREATE UNIQUE INDEX uniq1 ON tags (hostname, region)")
    connection.execute("CREATE TABLE cpu (time timestamptz, tags_id int, usage float8, additional_tags jsonb DEFAULT NULL)")
    for columns in ['tags_id, "time" DESC', '"time" DESC', "usage, time DESC"]:
        connection.execute(f"CREATE INDEX ON cpu ({columns})")
    if IS_HYPERTIDE:
        connection.execute("CREATE EXTENSION IF NOT EXISTS timescaledb CASCADE")
        connection.execute(f"""SELECT create_hypertable('cpu'::regclass, 'time'::name, {partitioning},
            chunk_time_interval => 43200000000, create_default_indexes => FALSE)""")
    tags = connection.execute("INSERT INTO tags (hostname, region) VALUES ('a', 'x'), ('b', 'x') ON CONFLICT DO NOTHING RETURNING *")
    for tag, *_ in tags:
        with connection.cursor().copy("COPY cpu (time, tags_id, additional_tags, usage) FROM STDIN BINARY") as copy:
            copy.set_types(["timestamptz", "int4", "jsonb", "float8"])
            for hour in range(24):
                copy.write_row((START + timedelta(hours=hour), tag, None, float(hour * tag)))


print("statements only")
for number, partitioning in enumerate(PARTITIONINGS):
    with psycopg.connect(dbname="postgres", autocommit=True) as server:
        expect(server.execute("SELECT 1 FROM pg_database WHERE datname = %s", ("benchmark",)).rowcount, min(number, 1))
        server.execute("DROP DATABASE IF EXISTS benchmark")
        server.execute("CREATE DATABASE benchmark")
    with psycopg.connect(dbname="benchmark", autocommit=True) as benchmark:
        load(benchmark, partitioning)
        expect(benchmark.execute(LAST_POINTS).fetchall(), [("a", 23), ("b", 46)])
