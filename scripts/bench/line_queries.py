"""Times the queries of TSBS on a table of line protocol, and on the same rows in a table that is hashed by host."""

import argparse
import os
import random
import statistics
import sys
import time
from contextlib import ExitStack

import page
import servers
import workload
from everyday import are_equal

RUNS = 15
SCHEMAS = ["lines", "public"]


def load_tables(server: servers.RunningServer, binary: str, rows: int) -> None:
    address = servers.read_endpoints(server.directory, "http")["a1"]
    servers.output(binary, "bench", "send", f"http://{address}/write?db=lines", "--rows", rows, "--batch", 10_000)
    servers.output(binary, "bench", "load", "--dir", server.directory, "--rows", rows)
    server.execute("ALTER TABLE cpu SET (timescaledb.compress, timescaledb.compress_segmentby = 'hostname')",
                   *(f"SELECT compress_chunk(chunk, true) FROM show_chunks('{schema}.cpu') chunk" for schema in SCHEMAS))


def time_query(server: servers.RunningServer, sql: str, rows: int) -> list[float]:
    """Returns the median milliseconds on both tables."""
    sql = sql.replace("* FROM", f"time, {', '.join(workload.TAGS + workload.METRICS)} FROM")
    times: dict[str, list[float]] = {schema: [] for schema in SCHEMAS}
    for seed in range(RUNS):
        values, answers = workload.parameters(random.Random(seed), rows), []
        for schema, own in times.items():
            began = time.monotonic()
            cursor = server.connection.execute(sql.replace("FROM cpu", f"FROM {schema}.cpu"), values, prepare=True)
            own.append((time.monotonic() - began) * 1000)
            answers.append(sorted(cursor.fetchall()) if seed == 0 else [])
        if not are_equal(*answers):
            sys.exit(f"the tables give different answers to {sql}")
    return [statistics.median(own) for own in times.values()]


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh line_queries", description=__doc__)
    parser.add_argument("--rows", type=page.positive, default=2_592_000, help="of each table (default: %(default)s)")
    rows, binary = parser.parse_args().rows, os.environ["HYPERTIDE_BIN"]
    servers.clean_up_on_sigterm()
    with ExitStack() as cleanup:
        server = servers.start_hypertide(binary, cleanup, 1)
        load_tables(server, binary, rows)
        times = {name: time_query(server, sql, rows) for name, sql in workload.QUERIES["The 15 query types of TSBS"].items()}
    lines = [[name, *map(page.format_number, own), f"{own[0] / own[1]:.2f}"] for name, own in times.items()]
    print(page.format_table(["ms", "Line protocol", "Hashed by host", "Ratio"], lines))


if __name__ == "__main__":
    main()
