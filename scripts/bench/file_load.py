#!/usr/bin/env python3
"""Measures `hypertide load` for a clean CSV file: its rate, and the processor time and peak memory of the client."""

import argparse
import os
import random
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import servers

DEVICES = 4000
METRICS = [f"m{number}" for number in range(8)]


def write_file(path: Path, size: float) -> int:
    """Repeats a few blocks of random values under rising times, and returns the number of rows."""
    rng = random.Random(1)
    blocks = [
        "".join(f"@,device-{device},{','.join(f'{rng.uniform(0, 100):.2f}' for _ in METRICS)}\n" for device in range(DEVICES)).encode()
        for _ in range(16)
    ]
    rows = 0
    with path.open("wb") as file:
        file.write(f"time,device,{','.join(METRICS)}\n".encode())
        while file.tell() < size:
            moment = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(minutes=rows // DEVICES)
            file.write(rng.choice(blocks).replace(b"@", f"{moment:%F %T}+00".encode()))
            rows += DEVICES
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="runs the cluster")
    parser.add_argument("--client", action="append", help="binary that loads; can be repeated (default: the same)")
    parser.add_argument("--gigabytes", type=float, default=1)
    parser.add_argument("--options", default="--clients 4 --batch 50000", help="of `load` (default: %(default)s)")
    args = parser.parse_args()
    servers.clean_up_on_sigterm()
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "rows.csv"
        rows = write_file(path, args.gigabytes * 1e9)
        for client in args.client or [args.binary]:
            with ExitStack() as cleanup:
                server = servers.start_hypertide(args.binary, cleanup, nodes=1)
                server.execute(f"CREATE TABLE t (time timestamptz NOT NULL, device text, {' float8, '.join(METRICS)} float8)",
                               "SELECT create_hypertable('t', by_range('time', INTERVAL '1 day'), replication_factor => 1)")
                command = [client, "load", "--pg", server.address, "--table", "t", "--header", *args.options.split(), str(path)]
                seconds, busy, peak_kib = measure(command)
                server.expect("SELECT count(*) FROM t", (rows,))
                print(f"{client}: {rows:,} rows in {seconds:.1f} s, {rows / seconds:,.0f} rows/s, "
                      f"{path.stat().st_size / seconds / 1e6:.0f} MB/s; client: {busy:.1f} s of a core, {peak_kib >> 10} MiB", flush=True)


def measure(command: list[str]) -> tuple[float, float, int]:
    """Returns the time, the processor time and the peak memory. The peak of `getrusage` would include this program's own."""
    before = os.times()
    peak_kib = 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            status = Path(f"/proc/{process.pid}/status").read_text().splitlines()
            peak_kib = next((int(line.split()[1]) for line in status if line.startswith("VmHWM")), peak_kib)
            time.sleep(0.02)
    if process.returncode:
        sys.exit("the load failed")
    after = os.times()
    busy = after.children_user + after.children_system - before.children_user - before.children_system
    return after.elapsed - before.elapsed, busy, peak_kib


if __name__ == "__main__":
    main()
