"""Times the queries of RTABench on Hypertide, PostgreSQL and DuckDB. Tables and queries come from a checkout of it; the rows are made here."""

import argparse
import os
import re
import tempfile
from contextlib import ExitStack
from pathlib import Path

import duckdb  # type: ignore[import-not-found, unused-ignore]
import page
import servers
from everyday import copy_files, measure
from everyday_queries import EverydayQuery
from servers import RunningServer

CUSTOMERS = 1100
PRODUCTS = 9000
# For each order.
EVENTS = 15
ITEMS = 5


def pick(number: str, words: str) -> str:
    return f"{words.split()}[(1 + ({number}) % {len(words.split())})::int]"


def numbers(count: object) -> str:
    return f"(SELECT n, (hash(n) >> 1)::bigint AS h FROM range({count}) r (n))"


# Queries of DuckDB. The orders are spread over 2024, and the events of one over about two days.
ROWS = {
    "customers": f"""
        SELECT n, 'Customer ' || n, date '1945-01-01' + (h % 23000)::int, 'c' || n || '@example.com', n || ' Main Street', 'City ' || h % 300,
               (10000 + h % 89999)::text, 'State ' || h % 40, {pick("h // 7", "Germany France Switzerland Italy Spain Austria Poland Sweden")}
        FROM {numbers(CUSTOMERS)}""",
    "products": f"""
        SELECT n, 'Product ' || n, md5(n::text), {pick("h", "Electronics Books Toys Garden Sports Food Music Tools Health Office")},
               1 + h // 11 % 99900 / 100, h // 13 % 500 FROM {numbers(PRODUCTS)}""",
    "orders": f"""
        SELECT n, floor(pow(h % 1000000 / 1e6, 2) * {CUSTOMERS}), timestamptz '2024-01-01' + to_seconds(n * 366 * 86400 // {{orders}})
        FROM {numbers("{orders}")}""",
    "order_items": f"""
        SELECT n // {ITEMS}, h % {PRODUCTS // ITEMS} * {ITEMS} + n % {ITEMS}, 1 + h // 100003 % 9 FROM {numbers(f"{{orders}} * {ITEMS}")}""",
    "order_events": f"""
        SELECT order_id, n % {EVENTS}, created_at + to_microseconds(n % {EVENTS} * 10800000000 + h % 10800000000) AS time,
               CASE WHEN n % {EVENTS} = 0 THEN 'Created' WHEN n % {EVENTS} = 1 AND h % 10 > 0 THEN 'Shipped'
                    WHEN n % {EVENTS} = {EVENTS - 1} AND h % 20 > 0 THEN 'Delivered' ELSE {pick("n", "Departed Arrived Sorted")} END,
               h // 7 % 41 / 4, {pick("h // 11", "Aaron Bea Cem Dora Emil Fay Gus Hana")} || ' ' || h // 13 % 100,
               CASE WHEN h // 17 % 10 = 0 THEN 'Backup ' || h // 19 % 100 END,
               json_object('terminal', {pick("h // 23", "Berlin Hamburg Munich London Paris Rome Madrid Vienna Zurich Oslo")},
                           'status', [{pick("h // 29", "Delayed Timely Early Held")}, {pick("h // 31", "Priority Standard Economy")}])
        FROM {numbers(f"{{orders}} * {EVENTS}")} JOIN orders ON order_id = n // {EVENTS} ORDER BY time""",
}
# The layout that RTABench gives TimescaleDB, with longer chunks for the fewer rows.
HYPERTABLE = "SELECT create_hypertable('order_events', 'event_created')"
COMPRESSION = [
    "ALTER TABLE order_events SET (timescaledb.compress, timescaledb.compress_orderby = 'order_id, event_created')",
    "SELECT compress_chunk(chunk) FROM show_chunks('order_events') chunk",
]
INDEXES = ["CREATE INDEX ON orders (customer_id)", "CREATE INDEX ON order_events (order_id)", "CREATE INDEX ON order_events (event_type)"]


def load_duckdb(checkout: Path, directory: Path, events: int) -> duckdb.DuckDBPyConnection:
    """Makes the tables in DuckDB, and writes each to a CSV file."""
    database = duckdb.connect(str(directory / "data"))
    database.execute("SET timezone = 'UTC'")
    database.execute((checkout / "duckdb/create.sql").read_text())
    for table, rows in ROWS.items():
        database.execute(f"INSERT INTO {table} {rows.format(orders=-(-events // EVENTS))}")
        database.execute(f"COPY {table} TO '{directory / table}.csv' (HEADER false)")
    database.execute("CHECKPOINT")
    return database


def load_server(server: RunningServer, checkout: Path, directory: Path) -> None:
    server.execute("SET timezone = 'UTC'", (checkout / "postgres/create.sql").read_text(), *([HYPERTABLE] if server.is_hypertide else []))
    copy_files(server, directory, ROWS)
    server.execute(*INDEXES, *(COMPRESSION if server.is_hypertide else []), "VACUUM ANALYZE")


def read_query(file: Path) -> str:
    """Reads a query. The generated rows give query 30 ties at its LIMIT, which its first column breaks."""
    text = file.read_text()
    return text.replace("LIMIT", ", 1 LIMIT") if file.name.startswith("0030") else text


def read_queries(checkout: Path) -> list[EverydayQuery]:
    """Returns the queries on raw rows, each with DuckDB's spelling of the same number."""
    of_duckdb = {file.name[:4]: read_query(file) for file in checkout.glob("duckdb/queries/0*.sql")}
    files = sorted(checkout.glob("postgres/queries/0*.sql"))
    return [EverydayQuery(file.stem[2:].replace("_", " "), read_query(file), of_duckdb[file.name[:4]]) for file in files]


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh rtabench", description=__doc__)
    parser.add_argument("checkout", type=Path, help="folder with the repository timescale/rtabench")
    parser.add_argument("--rows", type=page.positive, default=3_000_000, help="number of events (default: %(default)s)")
    parser.add_argument("--only", type=re.compile, default="", metavar="PATTERN", help="run the queries whose names match")
    options = parser.parse_args()
    queries = [query for query in read_queries(options.checkout) if options.only.search(query.name)]
    if not queries:
        parser.error(f"no query in {options.checkout / 'postgres/queries'} matches")
    servers.clean_up_on_sigterm()
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        database = cleanup.enter_context(load_duckdb(options.checkout, directory, options.rows))
        both = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, access_nodes=1), servers.start_postgres(cleanup)
        for server in both:
            load_server(server, options.checkout, directory)
        measure(queries, *both, database)


if __name__ == "__main__":
    main()
