"""Measures an archive in a folder: its lag, its cost for COPY, its size, cold chunks, and restores."""

import argparse
import os
import random
import re
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from urllib.request import ProxyHandler, build_opener

import page
import servers
from large import peak_mib
from scale import read_times
from servers import RunningServer

ROUND_SECONDS = 2
LAG_ROUNDS = 8
COPY_PAIRS = 3
WIDE_ROW_BYTES = 1000
CPU_SUMS = "SELECT count(*), max(time), sum(usage_user::bigint), sum(usage_idle::bigint) FROM cpu"
WIDE_SUMS = "SELECT count(*), sum(time), sum(ascii(md5(payload))) FROM wide"

# Name, value and goal.
Figures = Iterator[tuple[str, float, str]]


def run_command(directory: Path, *words: object) -> None:
    servers.output(os.environ["HYPERTIDE_BIN"], *words, "--dir", directory)


def start_cluster(cleanup: ExitStack, nodes: int = 1) -> RunningServer:
    return servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, nodes, access_nodes=1)


def start_archive(server: RunningServer, round_seconds: int = ROUND_SECONDS) -> None:
    run_command(server.directory, "archive", "start", "--every", f"{round_seconds}s")
    run_command(server.directory, "archive", "sync")


def read_metric(server: RunningServer, name: str) -> float:
    """Returns the sum over all nodes."""
    values = []
    for address in servers.read_endpoints(server.directory, "http").values():
        with build_opener(ProxyHandler({})).open(f"http://{address}/metrics", timeout=30) as reply:
            values += re.findall(rf"^hypertide_{name}\b.* (\S+)$", reply.read().decode(), re.MULTILINE)
    return sum(map(float, values)) if values else sys.exit(f"no node has the metric {name}")


def wait_for(event: str, has_happened: Callable[[], object], pause: float = 0.2) -> None:
    deadline = time.monotonic() + servers.COMMAND_SECONDS_MAX
    while not has_happened():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {event}")
        time.sleep(pause)


def wait_for_flush(server: RunningServer, table: str, rows: int) -> None:
    """Takes a minute if a chunk got less than 16 MiB."""
    server.expect(f"SELECT count(*) FROM {table}", (rows,))
    wait_for("the flush", lambda: read_metric(server, "rows_in_memory") == 0 and not any(server.directory.glob("*/*.parts")))


def load_cpu(server: RunningServer, rows: int, replicas: int = 1) -> None:
    run_command(server.directory, "bench", "load", "--rows", rows, "--replication-factor", replicas)
    wait_for_flush(server, "cpu", rows)


def used_mb(server: RunningServer, pattern: str = "d1/chunks/*.redb") -> float:
    return sum(file.stat().st_blocks * 512 for file in server.directory.glob(pattern)) / 1e6


def restore_and_compare(source: RunningServer, cleanup: ExitStack, sql: str) -> tuple[float, int]:
    """Returns the seconds from the first chunk file to the end of the command, and the peak MiB of the data node."""
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    cleanup.callback(lambda: run_command(directory, "cluster", "stop") if (directory / "endpoints.json").exists() else None)
    with ThreadPoolExecutor(1) as thread:
        restore = thread.submit(run_command, directory, "archive", "restore", "--from", source.directory / "archive",
                                "--access", 1, "--data", 1, "--base-port", 0)
        wait_for("the first chunk", lambda: restore.done() or any(directory.glob("d1/chunks/*")), pause=0.005)
        began = time.monotonic()
        restore.result()
    figures = time.monotonic() - began, peak_mib(servers.read_endpoints(directory, "pid")["d1"])
    address = servers.read_endpoints(directory, "pg")["a1"]
    with servers.connect(address) as connection:
        RunningServer(address, directory, True, connection).expect(sql, *source.query(sql))
    return figures


def measure_lag(rows: int) -> Figures:
    with ExitStack() as cleanup:
        server = start_cluster(cleanup, 3)
        server.execute("CREATE TABLE steady (time timestamptz NOT NULL, device int, value float8)",
                       "SELECT create_distributed_hypertable('steady', 'time', 'device', replication_factor => 2)")
        start_archive(server)
        began, lags = time.monotonic(), []
        while time.monotonic() - began < LAG_ROUNDS * ROUND_SECONDS:
            server.execute(f"INSERT INTO steady SELECT now(), n, random() FROM generate_series(0, {rows // 500}) n")
            lags.append(read_metric(server, "archive_lag_seconds"))
            time.sleep(0.05)
        yield "Steady writes, rows/s", server.query("SELECT count(*) FROM steady")[0][0] / (time.monotonic() - began), ""
        run_command(server.directory, "archive", "sync")
        restore_and_compare(server, cleanup, "SELECT count(*), max(time), sum((value * 1e6)::bigint) FROM steady")
        yield f"Greatest lag, rounds of {ROUND_SECONDS} s", max(lags) / ROUND_SECONDS, "under 2"


def measure_copy(rows: int) -> Figures:
    times: dict[bool, list[float]] = {False: [], True: []}
    for has_archive in [False, True] * COPY_PAIRS:
        with ExitStack() as cleanup:
            server = start_cluster(cleanup, 2)
            if has_archive:
                start_archive(server, 60)
            before = sum(read_times(server).values())
            load_cpu(server, rows, replicas=2)
            if has_archive:
                server.execute("SELECT hypertide_archive_sync()")
            times[has_archive].append(sum(read_times(server).values()) - before)
    yield "COPY to two replicas, processor ms", median(times[False]), ""
    yield "The same with the archive, processor ms", median(times[True]), ""
    yield "Cost of the archive, % of that without", 100 * median(times[True]) / median(times[False]), "at most 110"


def measure_tiering(rows: int) -> Figures:
    with ExitStack() as cleanup:
        server = start_cluster(cleanup)
        load_cpu(server, rows)
        [(host, end)] = server.query("SELECT min(hostname), (SELECT min(range_end) FROM timescaledb_information.chunks) FROM cpu")
        series = f"SELECT time, usage_user FROM cpu WHERE hostname = '{host}' AND time < '{end}' ORDER BY time"
        answers = {sql: server.query(sql) for sql in (series, CPU_SUMS)}
        start_archive(server)
        yield "Uncompressed: chunk files, MB", used_mb(server), ""
        yield "Uncompressed: archive, MB", (first_mb := used_mb(server, "archive/lines/*/*")), ""
        server.execute("ALTER TABLE cpu SET (timescaledb.compress, timescaledb.compress_segmentby = 'hostname')",
                       "SELECT compress_chunk(chunk) FROM show_chunks('cpu') chunk")
        yield "Compressed: chunk files, MB", used_mb(server), ""
        chunks = len(server.query("SELECT tier_chunk(chunk) FROM show_chunks('cpu') chunk"))
        wait_for("cold chunks", lambda: read_metric(server, "chunks_cold") == chunks)
        yield "Compressed: archive without the earlier lines, MB", used_mb(server, "archive/lines/*/*") - first_mb, ""
        # A restart empties the caches.
        run_command(server.directory, "cluster", "restart", "d1")
        yield "Cold: chunk files, MB", used_mb(server), ""
        before = read_metric(server, "archive_reads_total")
        server.expect(series, *answers[series])
        yield "Requests for one series of a cold chunk", read_metric(server, "archive_reads_total") - before, "at most 3"
        server.expect(CPU_SUMS, *answers[CPU_SUMS])


def measure_restore(rows: int) -> Figures:
    """Loads two chunks of either size, to reveal memory that grows with a chunk."""
    draw = random.Random(1)
    for factor in 1, 10:
        chunk_rows = factor * max(1, rows // 20)
        with ExitStack() as cleanup:
            server = start_cluster(cleanup)
            server.execute("CREATE TABLE wide (time bigint NOT NULL, payload bytea)",
                           f"SELECT create_hypertable('wide', 'time', chunk_time_interval => {chunk_rows})")
            with server.connection.cursor().copy("COPY wide FROM STDIN (FORMAT binary)") as copy:
                copy.set_types(["int8", "bytea"])
                for moment in range(2 * chunk_rows):
                    copy.write_row((moment, draw.randbytes(WIDE_ROW_BYTES)))
            wait_for_flush(server, "wide", 2 * chunk_rows)
            # The memory of the load would hide that of the upload.
            run_command(server.directory, "cluster", "restart", "d1")
            start_archive(server, 3600)
            size_mb = used_mb(server, "archive/lines/*/*")
            yield f"Upload of {size_mb:.0f} MB, peak MiB", peak_mib(servers.read_endpoints(server.directory, "pid")["d1"]), ""
            seconds, peak = restore_and_compare(server, cleanup, WIDE_SUMS)
            yield f"Restore of {size_mb:.0f} MB, peak MiB", peak, ""
    yield f"Restore of {size_mb:.0f} MB, MB/s", size_mb / seconds, "at least 200"


def main() -> None:
    parts = {"lag": measure_lag, "copy": measure_copy, "tiering": measure_tiering, "restore": measure_restore}
    parser = argparse.ArgumentParser(prog="scripts/bench.sh archive", description=__doc__)
    parser.add_argument("--rows", type=page.positive, default=400_000,
                        help="of a COPY, and the scale of the other loads; fewer wait longer for their flush (default: %(default)s)")
    parser.add_argument("--only", choices=parts, help="run one part")
    options = parser.parse_args()
    servers.clean_up_on_sigterm()
    print(page.format_table(["Figure", "Measured", "Goal"], []), end="")
    for part in [options.only] if options.only else parts:
        for name, value, goal in parts[part](options.rows):
            print(f"| {name} | {page.format_number(value)} | {goal} |", flush=True)


if __name__ == "__main__":
    main()
