"""Runs one large COPY and two large UPDATEs with little memory, and prints the peak resident memory of each node."""

import argparse
import os
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import page
import servers

COPY_BYTES = 5 * 10**9
UPDATE_ROWS = 10**7
DEVICES = 10_000
LINE_BYTES = 100
# More different rows than one part holds, so that no compression finds the repetition.
TEMPLATES = 32
# Beyond memory-mib, as docs/operating/sizing.md states it.
OVERHEAD_MIB = 512
REWRITE_MIB = 128
FLUSH_SECONDS_MAX = 3600


def make_templates() -> list[bytes]:
    """Returns blocks with one line for each device, and `@` for the time."""
    draw = random.Random(1)

    def line(device: int) -> str:
        return f"@\tdevice{device:05}\t0\t{draw.random():.6f}\t{draw.getrandbits(128):032x}\t{'status ok':.<32}\n"

    return ["".join(map(line, range(DEVICES))).encode() for _ in range(TEMPLATES)]


def copy_rows(address: str, templates: list[bytes], times: range) -> None:
    with servers.connect(address) as connection:
        connection.execute("SET statement_timeout = 0")
        with connection.cursor().copy("COPY large FROM STDIN") as copy:
            for moment in times:
                copy.write(templates[moment % TEMPLATES].replace(b"@", b"%010d" % moment))


@contextmanager
def measured(name: str, server: servers.RunningServer, memory_mib: int, excesses: list[str],
             extra_mib: int = 0) -> Iterator[None]:
    """Prints the time of a step, and the peaks until its rows are in segments."""
    pids = servers.read_endpoints(server.directory, "pid")
    for pid in pids.values():
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    began = time.monotonic()
    yield
    committed = time.monotonic()
    while any(server.directory.glob("*/*.parts")):
        if time.monotonic() - committed > FLUSH_SECONDS_MAX:
            sys.exit(f"the rows of {name} were not flushed")
        time.sleep(0.1)
    peaks = {node: peak_mib(pid) for node, pid in pids.items()}
    seconds = f"{committed - began:.1f} | {time.monotonic() - committed:.1f}"
    print(f"| {name} | {seconds} | {' | '.join(map(str, peaks.values()))} |", flush=True)
    excesses.extend(f"{node} in {name}" for node, peak in peaks.items()
                    if peak > memory_mib * (1 if node.startswith("a") else 2) + OVERHEAD_MIB + extra_mib)


def update_in_steps(server: servers.RunningServer, times: int, steps: int) -> None:
    """Updates each row once, by conditions that data nodes cannot evaluate. Four savepoints stay open."""
    server.execute("BEGIN")
    for step in range(steps):
        server.execute(f"UPDATE large SET version = -1 WHERE time >= {times * step // steps}"
                       f" AND time < {times * (step + 1) // steps} AND length(trace) + version > 0")
        if 5 * step // steps != 5 * (step + 1) // steps and step + 1 < steps:
            server.execute(f"SAVEPOINT after_{step}")
    server.execute("COMMIT")


def peak_mib(pid: str) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh large", description=__doc__)
    parser.add_argument("--percent", type=page.positive, default=100, help="of 5 GB and 10 million rows (default: %(default)s)")
    parser.add_argument("--memory-mib", type=page.positive, default=128, help="of each node (default: %(default)s)")
    parser.add_argument("--loads", type=page.positive, default=1, help="COPYs that share the rows (default: %(default)s)")
    parser.add_argument("--key", action="store_true", help="give the table a primary key, and also lock and upsert rows")
    parser.add_argument("--steps", type=page.positive, help="also update every row in one transaction of this many statements")
    return parser.parse_args()


def main() -> None:
    options = parse_arguments()
    share = COPY_BYTES * options.percent // (100 * LINE_BYTES * DEVICES * options.loads)
    rows = share * options.loads * DEVICES
    updated = UPDATE_ROWS * options.percent // 100
    os.environ["HYPERTIDE_MEMORY_MIB"] = str(options.memory_mib)
    servers.clean_up_on_sigterm()
    templates = make_templates()
    excesses: list[str] = []
    with ThreadPoolExecutor(options.loads) as pool, ExitStack() as cleanup:
        server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup)
        key = ", PRIMARY KEY (device, time)" if options.key else ""
        server.execute(
            "SET statement_timeout = 0",
            f"CREATE TABLE large (time bigint NOT NULL, device text, version int, value float8, trace text, note text{key})",
            f"SELECT create_distributed_hypertable('large', 'time', 'device', chunk_time_interval => {share},"
            " replication_factor => 2)")
        nodes = (f"{node}, MiB" for node in servers.read_endpoints(server.directory, "pid"))
        print(page.format_table(["Statement", "Commit, s", "Flush, s", *nodes], [], text_columns=1), end="")
        with measured(f"COPY of {rows * LINE_BYTES / 1e9:g} GB", server, options.memory_mib, excesses):
            loads = (range(load * share, (load + 1) * share) for load in range(options.loads))
            list(pool.map(lambda times: copy_rows(server.address, templates, times), loads))
        end = updated // DEVICES
        # Data nodes cannot evaluate the second condition, and its rows alternate with unchanged ones.
        for name, condition in ("a range", f"time < {end}"), ("an expression", f"time % 2 = 0 AND time < {2 * end}"):
            with measured(f"UPDATE of {updated:,} rows by {name}", server, options.memory_mib, excesses):
                server.execute(f"UPDATE large SET version = version + 1 WHERE {condition}")
        server.expect("SELECT count(*), sum(version) FROM large", (rows, 2 * updated))
        if options.key:
            source = f"SELECT * FROM large WHERE time < {end}"
            upsert = f"INSERT INTO large {source} ON CONFLICT (device, time) DO UPDATE SET version = large.version + 1 RETURNING *"
            for name, step in ("FOR UPDATE", f"{source} FOR UPDATE"), ("upsert with RETURNING", upsert):
                with measured(f"{name} of {updated:,} rows", server, options.memory_mib, excesses):
                    server.expect(f"WITH step AS ({step}) SELECT count(*) FROM step", (updated,))
            server.expect("SELECT count(*), sum(version) FROM large", (rows, 3 * updated))
        if options.steps:
            name = f"{options.steps} UPDATEs of {rows // options.steps:,} rows"
            with measured(name, server, options.memory_mib, excesses, REWRITE_MIB):
                update_in_steps(server, rows // DEVICES, options.steps)
            server.expect("SELECT count(*), sum(version) FROM large", (rows, -rows))
    if excesses:
        sys.exit(f"more memory than documented: {', '.join(excesses)}")


if __name__ == "__main__":
    main()
