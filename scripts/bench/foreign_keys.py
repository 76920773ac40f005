#!/usr/bin/env python3
"""Measures COPY and single-row INSERT into a hypertable, without and with a foreign key to 10,000 devices."""

import argparse
import statistics
import time
from contextlib import ExitStack

from servers import RunningServer, clean_up_on_sigterm, start_hypertide

DEVICES = 10_000
INSERTS = 500
# The prefix of a device's number in each type of key.
KEY_TYPES = {"integer": "", "text": "device-"}


def measure_writes(server: RunningServer, key_type: str, has_key: bool, data: bytes) -> dict[str, float]:
    """Returns the seconds of each kind of write to a new table. The cache of keys is cold for the COPY."""
    server.execute(
        f"CREATE TABLE readings (time timestamptz NOT NULL, device {key_type} {'REFERENCES devices' * has_key}, "
        "temperature float8, humidity float8)",
        "SELECT create_distributed_hypertable('readings', 'time', 'device', replication_factor => 2)",
    )
    start = time.perf_counter()
    with server.connection.cursor().copy("COPY readings FROM STDIN (FORMAT csv)") as copy:
        copy.write(data)
    copied = time.perf_counter()
    for device in range(INSERTS):
        server.execute(f"INSERT INTO readings VALUES ('2026-01-01 23:00', '{KEY_TYPES[key_type]}{device}', 1, 2)")
    inserted = time.perf_counter()
    server.expect("SELECT count(*) FROM readings", (data.count(b"\n") + INSERTS,))
    server.execute("DROP TABLE readings")
    return {"COPY": copied - start, "INSERT": inserted - copied}


def compare(server: RunningServer, key_type: str, rows: int, runs: int) -> None:
    prefix = KEY_TYPES[key_type]
    server.execute(
        f"CREATE TABLE devices (id {key_type} PRIMARY KEY)",
        f"INSERT INTO devices SELECT ('{prefix}' || n)::{key_type} FROM generate_series(0, {DEVICES - 1}) n",
    )
    data = "".join(
        f"2026-01-01 00:00:00.{n // DEVICES:06}+00,{prefix}{n % DEVICES},{n % 397 / 10},{n % 1009 / 10}\n"
        for n in range(rows)
    ).encode()
    seconds: dict[bool, list[dict[str, float]]] = {False: [], True: []}
    for run in range(runs):
        for has_key in (False, True) if run % 2 else (True, False):
            seconds[has_key].append(measure_writes(server, key_type, has_key, data))
    server.execute("DROP TABLE devices")
    for kind, count in ("COPY", rows), ("INSERT", INSERTS):
        plain, keyed = (statistics.median(run[kind] for run in seconds[has_key]) for has_key in (False, True))
        print(f"{kind:6} {key_type:7} {count / plain:9,.0f} rows/s without the key, {count / keyed:9,.0f} with it: "
              f"{keyed / plain - 1:+.1%} time")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the program hypertide")
    parser.add_argument("--rows", type=int, default=2_000_000, help="rows of each COPY")
    parser.add_argument("--runs", type=int, default=7, help="runs of which the median counts")
    options = parser.parse_args()
    clean_up_on_sigterm()
    with ExitStack() as cleanup:
        server = start_hypertide(options.binary, cleanup)
        for key_type in KEY_TYPES:
            compare(server, key_type, options.rows, options.runs)


if __name__ == "__main__":
    main()
