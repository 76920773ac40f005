"""Inserts single rows from 64 clients, and prints the least and greatest resident memory of each node for each tenth of the time."""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

import page
import servers
import write_loads
from pgbench import PgbenchScript

PERIODS = 10
# Data nodes collect rows for up to a minute, so single samples would rise and fall.
SAMPLES_PER_PERIOD = 30


def resident_mib(pid: str) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh soak", description=__doc__)
    parser.add_argument("--seconds", type=page.positive, default=600, help="duration (default: %(default)s)")
    seconds = parser.parse_args().seconds
    servers.clean_up_on_sigterm()
    # The cluster stops first, which ends pgbench after an interruption.
    with ThreadPoolExecutor() as pool, ExitStack() as cleanup:
        server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup)
        pids = servers.read_endpoints(server.directory, "pid")
        write_loads.create_table(server, write_loads.SERIAL_COLUMNS)
        load = pool.submit(PgbenchScript(write_loads.SINGLE_ROW, 64, "prepared").run, server, seconds)
        began = time.monotonic()
        print(page.format_table(["Seconds", *(f"{node}, MiB" for node in pids)], [], text_columns=0), end="")
        for _ in range(PERIODS):
            samples = []
            for _ in range(SAMPLES_PER_PERIOD):
                wait([load], timeout=seconds / PERIODS / SAMPLES_PER_PERIOD)
                samples.append([resident_mib(pid) for pid in pids.values()])
            ranges = " | ".join(f"{min(node)} to {max(node)}" for node in zip(*samples, strict=True))
            print(f"| {time.monotonic() - began:.0f} | {ranges} |", flush=True)
        result = load.result()
        write_loads.expect_rows(server, result.statements, serial=True)
        print(f"\n{result.statements:,} rows, {page.format_number(result.rate)} each second")


if __name__ == "__main__":
    main()
