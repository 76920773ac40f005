"""Measures the processor time of each process on clusters of growing size, and many large queries with little memory."""

import argparse
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import page
import servers
from everyday import are_equal
from servers import RunningServer

QUERIES = {
    "averages by hour": "SELECT time_bucket('1 hour', time), avg(a), avg(b), max(a * b) FROM visits GROUP BY 1",
    "large groups": "SELECT visitor, count(*), sum(a) FROM visits GROUP BY 1 ORDER BY 3 DESC, 1 LIMIT 10",
    "DISTINCT": "SELECT count(DISTINCT visitor) FROM visits",
    "two DISTINCTs": "SELECT count(*), count(DISTINCT visitor), count(DISTINCT location) FROM visits",
    "join": "SELECT count(*), sum(v.a * o.a) FROM visits v JOIN orders o USING (visitor)",
    "window": "SELECT max(step) FROM (SELECT a - lag(a) OVER (PARTITION BY visitor ORDER BY time) AS step FROM visits) s",
}
WRITES = {
    "INSERT of 500 rows": "INSERT INTO orders VALUES " + ", ".join(f"('2025-01-02', {n}, {n}, 1, 2)" for n in range(500)),
    "UPDATE of an ordinary table": "UPDATE counters SET n = n + 1 WHERE id = 7",
}
SECONDS = 15.0
TURN_SECONDS = 0.3
IDLE_SECONDS = 3.0
LARGE_QUERIES = 32

# Milliseconds by node.
NodeTimes = dict[str, float]


def read_times(server: RunningServer) -> NodeTimes:
    """Reads the clock that Linux keeps for the processor time of each process."""
    return {name: time.clock_gettime(~int(pid) << 3 | 2) * 1000 for name, pid in servers.read_endpoints(server.directory, "pid").items()}


def measure(clusters: list[RunningServer], sql: str, prepare: bool | None = None) -> list[NodeTimes]:
    """Returns the mean processor time of a statement, above that of idle nodes. The clusters take turns, since the speed of a machine drifts."""
    for server in clusters:
        server.connection.execute(sql, prepare=prepare)
    first = list(map(read_times, clusters))
    time.sleep(IDLE_SECONDS)
    before, began, runs = list(map(read_times, clusters)), time.monotonic(), [0] * len(clusters)
    while min(runs) < 3 or time.monotonic() - began < SECONDS:
        for at, server in enumerate(clusters):
            end = time.monotonic() + TURN_SECONDS
            while time.monotonic() < end:
                server.connection.execute(sql, prepare=prepare)
                runs[at] += 1
    periods, after = (time.monotonic() - began) / IDLE_SECONDS, list(map(read_times, clusters))
    return [{name: (last[name] - start[name] - (start[name] - idle[name]) * periods) / count for name in idle}
            for idle, start, last, count in zip(first, before, after, runs, strict=True)]


def start_cluster(cleanup: ExitStack, nodes: int, rows: int) -> RunningServer:
    server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, nodes, access_nodes=1)
    server.execute("SELECT set_default_replication_factor(1)", "CREATE TABLE counters (id int PRIMARY KEY, n int)",
                   "INSERT INTO counters SELECT generate_series(1, 100), 0")
    for table, count in ("visits", rows), ("orders", rows // 8):
        server.execute(
            f"CREATE TABLE {table} (time timestamptz NOT NULL, location int, visitor bigint, a float8, b float8)",
            f"SELECT create_distributed_hypertable('{table}', 'time', 'location')",
            f"""INSERT INTO {table} SELECT timestamptz '2025-01-02' + n * (interval '4 days' / {count}), n % 4093, n % {rows // 8} * 1000003::bigint,
                n % 1009, n % 251 FROM generate_series(1, {count}) n""",
            f"ALTER TABLE {table} SET (timescaledb.compress)", f"SELECT compress_chunk(chunk) FROM show_chunks('{table}') chunk", f"ANALYZE {table}")
    return server


def grow_cluster(server: RunningServer, nodes: int) -> None:
    """Adds data nodes, and waits until each holds a part of the rows and nothing moves."""
    for _ in range(nodes):
        servers.output(os.environ["HYPERTIDE_BIN"], "cluster", "add-data", "--dir", server.directory)
    for _ in range(servers.COMMAND_SECONDS_MAX):
        if server.query("SELECT max(rows) < 1.5 * min(rows) AND NOT EXISTS (SELECT FROM hypertide.joins WHERE phase <> 'done') FROM hypertide.nodes")[0][0]:
            return
        time.sleep(1)
    sys.exit("the new nodes did not get their rows")


def measure_queries(rows: int) -> dict[str, list[float]]:
    """Prints the times of the queries, and returns the speed-ups of each."""
    with ExitStack() as cleanup:
        clusters = [start_cluster(cleanup, nodes, rows) for nodes in (1, 4, 16, 4)]
        for server, added in zip(clusters, (0, 0, 0, 12), strict=True):
            grow_cluster(server, added)
        for name, sql in QUERIES.items():
            answers = [server.query(sql) for server in clusters]
            if not all(are_equal(own, answers[0]) for own in answers):
                sys.exit(f"{name}: the clusters gave {[own[:3] for own in answers]}")
        times = {name: measure(clusters, sql) for name, sql in QUERIES.items()}
    gains = {name: [max(own[0].values()) / max(one.values()) for one in own] for name, own in times.items()}
    lines = [[name, *(format_times(max(one.values()), one) for one in own), *(f"{gain:.1f}" for gain in gains[name][2:])] for name, own in times.items()]
    print(page.format_table(["ms: busiest / all", "1 node", "4", "16", "4 grown to 16", "Speed-up at 16", "Grown"], lines), flush=True)
    return gains


def format_times(first: float, times: NodeTimes) -> str:
    return f"{page.format_number(first)} / {page.format_number(sum(times.values()))}"


def measure_writes() -> None:
    with ExitStack() as cleanup:
        clusters = [start_cluster(cleanup, nodes, 8) for nodes in (1, 4, 16, 48)]
        lines = [[name, *(format_times(own["a1"], own) for own in measure(clusters, sql, prepare=False))] for name, sql in WRITES.items()]
    print(page.format_table(["ms: access node / all", "1 node", "4", "16", "48"], lines), flush=True)


def measure_overload() -> None:
    os.environ["HYPERTIDE_MEMORY_MIB"] = "128"
    with ExitStack() as cleanup, ThreadPoolExecutor(LARGE_QUERIES) as threads:
        server = start_cluster(cleanup, 3, 500_000)
        connections = [cleanup.enter_context(servers.connect(server.address)) for _ in range(LARGE_QUERIES)]
        began, slowest = time.monotonic(), 0.0
        large = [threads.submit(own.execute, "SELECT count(DISTINCT visitor), count(DISTINCT time) FROM visits") for own in connections]
        while not all(own.done() for own in large):
            asked = time.monotonic()
            server.query("SELECT time_bucket('1 hour', time), avg(a) FROM visits WHERE location = 7 GROUP BY 1")
            slowest = max(slowest, time.monotonic() - asked)
        finished = sum(own.result().fetchall() == [(62_500, 500_000)] for own in large)
        print(f"{finished} of {LARGE_QUERIES} large queries gave their answer in {time.monotonic() - began:.1f} s; "
              f"a panel beside them took at most {slowest * 1000:.0f} ms")


def draw_chart(gains: dict[str, list[float]], path: Path) -> None:
    from matplotlib.figure import Figure  # type: ignore[import-not-found]
    figure = Figure(figsize=(7, 4), layout="constrained")
    axes = figure.subplots()
    axes.plot([1, 16], [1, 16], ":", color="gray", label="ideal")
    for name, own in gains.items():
        axes.plot([1, 4, 16], own[:3], "o-", label=name)
    axes.set(xlabel="data nodes", xticks=[1, 4, 16], ylabel="speed-up", title="Processor time of the busiest process, one node against many:\n"
             "the most that equal machines could give, without their network")
    axes.legend()
    figure.savefig(path, dpi=100)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh scale", description=__doc__)
    parser.add_argument("--rows", type=page.positive, default=4_100_000, help="of the larger table (default: %(default)s)")
    parser.add_argument("--only", choices=["queries", "writes", "overload"], help="run one part")
    parser.add_argument("--chart", type=Path, default="docs/internals/scale.png", help="file to write (default: %(default)s)")
    options = parser.parse_args()
    servers.clean_up_on_sigterm()
    parts: dict[str, Callable[[], None]] = {
        "queries": lambda: draw_chart(measure_queries(options.rows), options.chart), "writes": measure_writes, "overload": measure_overload}
    for name in [options.only] if options.only else parts:
        parts[name]()


if __name__ == "__main__":
    main()
