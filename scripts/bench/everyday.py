"""Times queries that nobody tuned for on Hypertide, PostgreSQL and DuckDB, and checks Hypertide's answers against PostgreSQL's."""

import argparse
import math
import os
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import duckdb  # type: ignore[import-not-found, unused-ignore]
import page
import servers
from everyday_queries import FUNCTIONS, QUERIES, EverydayQuery
from fresh_queries import FRESH_QUERIES
from servers import RunningServer
from unseen_queries import UNSEEN_QUERIES

DEVICES = 500
DAYS = 20
# Added to each time before ratios are taken, in seconds, so that the round trip does not decide them.
ALLOWANCE = 0.005
COPY_BYTES = 64 << 20
RUNS_MAX = 3
# A query is not repeated once it has taken this many seconds.
REPEAT_SECONDS_MAX = 2

COLUMNS = {
    "devices": "id int PRIMARY KEY, name text, site text, kind text",
    "alarms": "id int PRIMARY KEY, time timestamptz, device int, level int",
    "readings": """time timestamptz NOT NULL, device int, value float8, quantity int, price numeric(12, 4), amount numeric, status text,
                   message text, visit uuid, tags jsonb, payload jsonb""",
}
# DuckDB's functions are much faster for times without a zone.
DUCKDB_TYPES = {"timestamptz": "timestamp", "jsonb": "json", "amount numeric": "amount numeric(18, 2)"}
# Queries of DuckDB that make the rows.
ROWS = {
    "devices": f"SELECT n, 'device-' || n, 's' || n % 10, 'k' || n % 7 FROM range({DEVICES}) r (n)",
    "alarms": f"""
        SELECT n, timestamp '2025-01-01' + to_seconds(n * {DAYS} * 86400 // 5000), hash(n) % {DEVICES}, n % 3 FROM range(5000) r (n)""",
    "readings": f"""
        SELECT timestamp '2025-01-01' + to_milliseconds(n * {DAYS} * 86400000 // {{rows}}), device, h % 1000000 / 10000, 1 + h % 9,
               (h // 7 % 1000000 / 10000)::numeric(12, 4), CASE WHEN h % 50 > 0 THEN (h // 11 % 20000 / 100 - 50)::numeric(12, 2) END,
               CASE WHEN h % 400 = 0 THEN 'fault' WHEN h % 5 = 0 THEN 'idle' ELSE 'ok' END,
               ['Started', 'Finished', 'Timeout', 'Retried'][(1 + h // 13 % 4)::int] || ' request ' || left(md5(n::text), 12),
               md5((n // 10)::text)::uuid, json_object('site', 's' || device % 10, 'firmware', 'v' || (device + n * 3 // {{rows}}) % 6),
               json_object('battery', h // 17 % 1000 / 10, 'signal', -(h // 19 % 100)::int, 'sequence', n)
        FROM (SELECT n, n % {DEVICES} AS device, (hash(n) >> 1)::bigint AS h FROM range({{rows}}) r (n)) ORDER BY n""",
}
HYPERTABLE = "SELECT create_hypertable('readings', 'time')"
COMPRESSION = [
    "ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')",
    "SELECT compress_chunk(chunk) FROM show_chunks('readings', older_than => timestamptz '2025-01-17') chunk",
]
INDEXES = ["CREATE INDEX ON readings (device, time DESC)", "CREATE INDEX ON readings (time DESC)"]

Rows = Sequence[Sequence[object]]


def load_duckdb(directory: Path, rows: int) -> duckdb.DuckDBPyConnection:
    """Makes the tables in DuckDB, and writes each to a CSV file."""
    database = duckdb.connect(str(directory / "data"))
    database.execute("SET timezone = 'UTC'")
    for table, columns in COLUMNS.items():
        for name, replacement in DUCKDB_TYPES.items():
            columns = columns.replace(name, replacement)
        database.execute(f"CREATE TABLE {table} ({columns})")
        database.execute(f"INSERT INTO {table} {ROWS[table].format(rows=rows)}")
        database.execute(f"COPY {table} TO '{directory / table}.csv' (HEADER false)")
    database.execute("CHECKPOINT")
    return database


def load_server(server: RunningServer, directory: Path) -> None:
    server.execute("SET timezone = 'UTC'", *(f"CREATE TABLE {table} ({columns})" for table, columns in COLUMNS.items()))
    if server.is_hypertide:
        server.execute(HYPERTABLE)
    copy_files(server, directory, COLUMNS)
    server.execute(*INDEXES, *(COMPRESSION if server.is_hypertide else []), "VACUUM ANALYZE")


def copy_files(server: RunningServer, directory: Path, tables: Iterable[str]) -> None:
    start = time.monotonic()
    for table in tables:
        with (directory / f"{table}.csv").open("rb") as file:
            while rows := file.read(COPY_BYTES) + file.readline():
                with server.connection.cursor().copy(f"COPY {table} FROM STDIN (FORMAT csv)") as copy:
                    copy.write(rows)
    print(f"COPY into {'Hypertide' if server.is_hypertide else 'PostgreSQL'} took {time.monotonic() - start:.1f} s", file=sys.stderr)


def best_time(run: Callable[[], object]) -> float:
    times: list[float] = []
    while len(times) < RUNS_MAX and sum(times) < REPEAT_SECONDS_MAX:
        start = time.monotonic()
        run()
        times.append(time.monotonic() - start)
    return min(times)


def time_on_server(server: RunningServer, sql: str) -> tuple[float, Rows]:
    """Returns the best time of a query that is sent as text, and its rows."""
    with server.connection.cursor() as cursor:
        return best_time(partial(cursor.execute, sql, prepare=False)), cursor.fetchall()


def are_equal(one: Rows, other: Rows) -> bool:
    """Compares rows in any order. Only floats may differ, in their last digits."""

    def is_same(a: object, b: object) -> bool:
        return math.isclose(a, b, rel_tol=1e-9) if isinstance(a, float) and isinstance(b, float) else str(a) == str(b)

    def in_order(rows: Rows) -> list[object]:
        # Rows that are equal when rounded keep the order of their exact values.
        ordered = sorted(rows, key=lambda row: [value for value in row if isinstance(value, float)])
        ordered.sort(key=lambda row: [f"{value:.7g}" if isinstance(value, float) else str(value) for value in row])
        return [value for row in ordered for value in row]

    return len(one) == len(other) and all(map(is_same, in_order(one), in_order(other)))


def measure(queries: list[EverydayQuery], hypertide: RunningServer, postgres: RunningServer | None, database: duckdb.DuckDBPyConnection) -> None:
    print(page.format_table(["ms", "Hypertide", "PostgreSQL", "DuckDB", "Times DuckDB"], []), end="")
    ratios = []
    differences = []
    for query in queries:
        own, rows = time_on_server(hypertide, query.sql)
        of_postgres, expected = time_on_server(postgres, query.sql) if postgres else (None, rows)
        if not are_equal(rows, expected):
            differences.append(f"{query.name}: Hypertide returned {rows[:3]} and PostgreSQL {expected[:3]}, of {len(rows)} and {len(expected)} rows")
        of_duckdb = best_time(partial(lambda sql: database.sql(sql).to_arrow_table(), query.duckdb or query.sql))
        ratios.append((own + ALLOWANCE) / (of_duckdb + ALLOWANCE))
        times = ("" if seconds is None else page.format_number(seconds * 1000) for seconds in (own, of_postgres, of_duckdb))
        name = query.name.replace("|", "\\|")
        print(f"| {name} | {' | '.join(times)} | {ratios[-1]:.2f} |", flush=True)
    print(f"\ngeometric mean: {statistics.geometric_mean(ratios):.2f} times DuckDB's time\n")
    if differences:
        sys.exit("\n".join(differences))


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh everyday", description=__doc__)
    parser.add_argument("--rows", type=page.positive, default=3_000_000, help="number of readings (default: %(default)s)")
    parser.add_argument("--only", type=re.compile, default="", metavar="PATTERN", help="run the queries whose names match")
    parser.add_argument("--functions", action="store_true", help="also time single functions, casts and aggregates")
    parser.add_argument("--no-postgres", action="store_true", help="leave out PostgreSQL, and so the check of the answers")
    options = parser.parse_args()
    chosen = (QUERIES, FRESH_QUERIES, UNSEEN_QUERIES, FUNCTIONS if options.functions else [])
    sets = [[query for query in queries if options.only.search(query.name)] for queries in chosen]
    if not any(sets):
        parser.error("no query matches")
    servers.clean_up_on_sigterm()
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        database = cleanup.enter_context(load_duckdb(directory, options.rows))
        hypertide = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, access_nodes=1)
        postgres = None if options.no_postgres else servers.start_postgres(cleanup)
        for server in filter(None, (hypertide, postgres)):
            load_server(server, directory)
        for queries in filter(None, sets):
            measure(queries, hypertide, postgres, database)


if __name__ == "__main__":
    main()
