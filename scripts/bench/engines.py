"""The compared databases. Each loads the CSV file when it is created, and has `run`, which is timed, and `rows`, which is not."""

import glob
import json
import os
import shutil
import subprocess
import sys
from datetime import datetime

import psycopg

from workload import CPU_COLUMNS, CREATE_HOSTS, FILL_HOSTS

CREATE_CPU = f"CREATE TABLE cpu (time timestamptz NOT NULL, {CPU_COLUMNS})"

# Size of one COPY. The rows of a transaction must fit into the memory of the data nodes.
COPY_BYTES = 64 << 20


def call(*words, **options):
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL, **options)


def find_pg_ctl():
    pg_ctl = shutil.which("pg_ctl") or max(glob.glob("/usr/lib/postgresql/*/bin/pg_ctl"), default=None)
    if not pg_ctl:
        sys.exit("pg_ctl was not found: install a PostgreSQL server, or add its programs to PATH")
    return pg_ctl


class Server:
    """A database behind the PostgreSQL protocol. Statements are prepared, and results are received but not converted."""

    def connect(self, **address):
        self.connection = psycopg.connect(autocommit=True, **address)
        self.execute("SET timezone = 'UTC'", CREATE_HOSTS, FILL_HOSTS, CREATE_CPU)

    def execute(self, *statements):
        for statement in statements:
            self.connection.execute(statement)

    def copy(self, csv):
        with open(csv, "rb") as file:
            file.readline()
            while rows := file.read(COPY_BYTES) + file.readline():
                with self.connection.cursor().copy("COPY cpu FROM STDIN (FORMAT csv)") as copy:
                    copy.write(rows)

    def run(self, sql, parameters):
        return self.connection.execute(sql, parameters, prepare=True, binary=True)

    def rows(self, result):
        return result.fetchall()


class Hypertide(Server):
    def __init__(self, csv, directory, cleanup, nodes):
        binary = os.environ["HYPERTIDE_BIN"]
        call(binary, "cluster", "start", "--dir", directory, "--base-port", "0", "--access", str(nodes), "--data", str(nodes))
        cleanup.callback(call, binary, "cluster", "stop", "--dir", directory)
        endpoints = json.loads((directory / "endpoints.json").read_text())["nodes"]
        host, port = next(node["pg"] for node in endpoints if node.get("pg")).rsplit(":", 1)
        self.connect(host=host, port=port, user="hypertide", dbname="hypertide")
        self.execute("SELECT create_distributed_hypertable('cpu', 'time', 'hostname', chunk_time_interval => interval '12 hours')")
        self.copy(csv)
        self.execute("ALTER TABLE cpu SET (timescaledb.compress, timescaledb.compress_segmentby = 'hostname')",
                     "SELECT compress_chunk(chunk) FROM show_chunks('cpu') chunk")


class PostgreSQL(Server):
    def __init__(self, csv, directory, cleanup):
        pg_ctl = find_pg_ctl()
        # PostgreSQL refuses to run as root.
        owner = {"user": "nobody" if os.geteuid() == 0 else None, "cwd": directory}
        if owner["user"]:
            shutil.chown(directory, owner["user"])
        call(pg_ctl, "init", "-D", "data", "-o", "-A trust -U postgres -E UTF8 --locale C", **owner)
        settings = f"-c listen_addresses= -k {directory} -c shared_buffers=2GB -c work_mem=128MB -c max_wal_size=8GB -c jit=off"
        call(pg_ctl, "start", "-D", "data", "-l", "log", "-o", settings, **owner)
        cleanup.callback(call, pg_ctl, "stop", "-D", "data", "-m", "immediate", **owner)
        self.connect(host=str(directory), user="postgres")
        self.copy(csv)
        self.execute("CREATE INDEX ON cpu (time DESC)", "CREATE INDEX ON cpu (hostname, time DESC)", "VACUUM ANALYZE")


class Embedded:
    """A database in this process. Parameters are written into the text, and results are Arrow tables."""

    def run(self, sql, parameters):
        literals = {name: f"'{value:%F %T}'" if isinstance(value, datetime) else f"'{value}'" for name, value in parameters.items()}
        return self.query(sql % literals)

    def rows(self, result):
        return list(zip(*(column.to_pylist() for column in result.columns)))


class DuckDB(Embedded):
    def __init__(self, csv, directory, cleanup):
        import duckdb
        self.connection = cleanup.enter_context(duckdb.connect(str(directory / "data")))
        # Its functions are much faster for times without a zone.
        for sql in (CREATE_HOSTS, FILL_HOSTS, CREATE_CPU.replace("timestamptz", "timestamp"), f"COPY cpu FROM '{csv}' (HEADER)", "CHECKPOINT"):
            self.connection.execute(sql)

    def query(self, sql):
        return self.connection.sql(sql).to_arrow_table()


class ClickHouse(Embedded):
    def __init__(self, csv, directory, cleanup):
        from chdb import session
        self.session = session.Session(str(directory))
        cleanup.callback(self.session.close)
        columns = "time DateTime(\\'UTC\\'), " + CPU_COLUMNS.replace(" text", " LowCardinality(String)")
        rows = f"file('{csv}', CSVWithNames, '{columns}')"
        for sql in ("CREATE DATABASE bench", "USE bench", "SET date_time_input_format = 'best_effort'",
                    f"{CREATE_HOSTS} ENGINE MergeTree", FILL_HOSTS,
                    f"CREATE TABLE cpu ENGINE MergeTree ORDER BY (hostname, time) AS SELECT * FROM {rows}", "OPTIMIZE TABLE cpu FINAL"):
            self.session.query(sql)

    def query(self, sql):
        return self.session.query(sql, "ArrowTable")
