"""Measures the time that a fourth data node needs to get its share, while three clients write. Needs psql."""

import argparse
import itertools
import json
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

CLIENTS = 3
SLICE_WIDTH = 1_000_000_000
# Each client inserts this many rows, and then pauses for this many seconds.
INSERT_ROWS = 100
INSERT_PAUSE = 0.05
LOAD_ROWS = 500_000
WARM_UP_SECONDS = 10
LAG_GOAL = 0.2
# Rows loaded beforehand, and time slices.
CASES = [(100_000, 1), (100_000, 100), (10_000_000, 1), (10_000_000, 100)]


def output(*words: str | Path) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True, timeout=120).stdout


class Cluster:
    """One access node and three data nodes, with a table of 6 partitions and 2 replicas."""

    def __init__(self, options: argparse.Namespace, cleanup: ExitStack) -> None:
        self.options = options
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.run("cluster", "start", "--base-port", "0", "--access", "1", "--data", "3")
        cleanup.callback(self.run, "cluster", "stop")
        nodes = json.loads((self.directory / "endpoints.json").read_text())["nodes"]
        address = next(node["pg"] for node in nodes if node.get("pg"))
        self.psql = ["psql", "-XAt", "-v", "ON_ERROR_STOP=1", f"postgresql://hypertide@{address}/hypertide"]
        self.query("CREATE TABLE m (t bigint NOT NULL, device int, v float8)")
        self.query("SELECT create_distributed_hypertable('m', 't', 'device', 6, "
                   f"chunk_time_interval => {SLICE_WIDTH}, replication_factor => 2)")

    def run(self, *words: str) -> str:
        return output(self.options.binary, *words, "--dir", self.directory)

    def query(self, sql: str) -> str:
        return output(*self.psql, "-c", sql).strip()

    def insert_statement(self, time_slice: int, first: int, rows: int) -> str:
        return (f"INSERT INTO m SELECT {time_slice * SLICE_WIDTH} + i, i % {self.options.devices}, random() "
                f"FROM generate_series({first}::bigint, {first + rows - 1}) i;")

    def write(self, time_slice: int, stop: threading.Event) -> int:
        """Inserts until `stop` is set. Returns the number of rows."""
        with subprocess.Popen(self.psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
            assert psql.stdout is not None
            rows = 0
            while not stop.wait(INSERT_PAUSE):
                print(self.insert_statement(time_slice, rows, INSERT_ROWS), file=psql.stdin, flush=True)
                if not psql.stdout.readline():
                    sys.exit("an INSERT failed")
                rows += INSERT_ROWS
            return rows

    def sizes(self) -> dict[str, dict[str, int]]:
        """Returns the rows and the bytes of each data node."""
        lines = self.query("SELECT node_name, rows, bytes FROM hypertide.nodes WHERE role = 'data'").splitlines()
        nodes = [line.split("|") for line in lines]
        return {unit: {node[0]: int(node[column]) for node in nodes} for column, unit in enumerate(("rows", "bytes"), 1)}


def watch_new_node(cluster: Cluster, options: argparse.Namespace) -> list[str]:
    """Adds a node. Returns the cells with the time at which it was first within the goal, and its lag at the end."""
    start = time.monotonic()
    cluster.run("cluster", "add-data")
    reached: dict[str, str] = {}
    while True:
        sizes = cluster.sizes()
        seconds = time.monotonic() - start
        if options.verbose:
            print(f"{seconds:.1f} s: {sizes}", file=sys.stderr)
        lags = {unit: 1 - nodes["d4"] / max(nodes.values()) for unit, nodes in sizes.items()}
        for unit, lag in lags.items():
            if lag <= LAG_GOAL:
                reached.setdefault(unit, f"{seconds:.0f} s")
        if seconds >= options.seconds:
            return [reached.get(unit, "never") for unit in lags] + [", ".join(f"{100 * lag:.0f} %" for lag in lags.values())]
        time.sleep(1)


def measure(options: argparse.Namespace, rows: int, slices: int) -> list[str]:
    """Returns the cells of one line of the table."""
    with ExitStack() as cleanup:
        cluster = Cluster(options, cleanup)
        slice_rows = rows // slices
        for time_slice, first in itertools.product(range(slices), range(0, slice_rows, LOAD_ROWS)):
            cluster.query(cluster.insert_statement(time_slice, first, min(LOAD_ROWS, slice_rows - first)))
        pool = cleanup.enter_context(ThreadPoolExecutor(CLIENTS))
        stop = threading.Event()
        cleanup.callback(stop.set)
        writers = [pool.submit(cluster.write, slices - 1, stop) for _ in range(CLIENTS)]
        time.sleep(WARM_UP_SECONDS)
        megabytes = sum(cluster.sizes()["bytes"].values()) / 1e6
        cells = watch_new_node(cluster, options)
        stop.set()
        written = slice_rows * slices + sum(writer.result() for writer in writers)
        if (found := int(cluster.query("SELECT count(*) FROM m"))) != written:
            sys.exit(f"{written} rows were written, but {found} are stored")
        return [f"{rows:,}", str(slices), f"{megabytes:.0f}", *cells, cluster.query("SELECT moves_done FROM hypertide.rebalancing")]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the hypertide binary to measure")
    parser.add_argument("--case", nargs=2, type=int, action="append", metavar=("ROWS", "SLICES"), help=f"default: {CASES}")
    parser.add_argument("--devices", type=int, default=100, help="values of the hash column (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=60, help="time to watch each case (default: %(default)s)")
    parser.add_argument("--verbose", action="store_true", help="print the sizes of the nodes every second")
    options = parser.parse_args()
    print("| Rows before | Time slices | MB before | Share of rows | Share of bytes | Lag at the end: rows, bytes | Moves |")
    print("| --: " * 7 + "|")
    for rows, slices in options.case or CASES:
        print(f"| {' | '.join(measure(options, rows, slices))} |", flush=True)


if __name__ == "__main__":
    main()
