"""The compared databases. Each loads the CSV file when it is created, and has `run`, which is timed, and `rows`, which is not."""

import os
import subprocess
from datetime import datetime

from servers import start_hypertide, start_postgres
from tuning import POSTGRES_SESSION, POSTGRES_STATISTICS
from workload import CPU_COLUMNS, CREATE_HOSTS, FILL_HOSTS

CREATE_CPU = f"CREATE TABLE cpu (time timestamptz NOT NULL, {CPU_COLUMNS})"

# Size of one COPY. The rows of a transaction must fit into the memory of the data nodes.
COPY_BYTES = 64 << 20


def call(*words, **options):
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL, **options)


class Server:
    """A database behind the PostgreSQL protocol. Statements are prepared, and results are received but not converted."""

    def connect(self, server):
        self.connection = server.connection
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
    def __init__(self, csv, directory, cleanup, nodes, binary=None):
        self.connect(start_hypertide(binary or os.environ["HYPERTIDE_BIN"], cleanup, nodes))
        self.execute("SELECT create_distributed_hypertable('cpu', 'time', 'hostname', chunk_time_interval => interval '12 hours', replication_factor => 1)")
        self.copy(csv)
        self.execute("ALTER TABLE cpu SET (timescaledb.compress, timescaledb.compress_segmentby = 'hostname')",
                     "SELECT compress_chunk(chunk) FROM show_chunks('cpu') chunk")


class PostgreSQL(Server):
    def __init__(self, csv, directory, cleanup):
        self.connect(start_postgres(cleanup))
        self.copy(csv)
        self.execute("CREATE INDEX ON cpu (time DESC)", "CREATE INDEX ON cpu (hostname, time DESC)", *POSTGRES_STATISTICS, "VACUUM ANALYZE")
        self.execute("CHECKPOINT", "CREATE EXTENSION pg_prewarm", "SELECT pg_prewarm(oid) FROM pg_class WHERE relname LIKE 'cpu%'", POSTGRES_SESSION)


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
