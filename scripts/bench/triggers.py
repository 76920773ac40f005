#!/usr/bin/env python3
"""Measures COPY and single-row INSERT into a hypertable, without a trigger and with one of each kind."""

import argparse
import statistics
import time
from contextlib import ExitStack

from servers import RunningServer, clean_up_on_sigterm, start_hypertide

DEVICES = 10_000
INSERTS = 200
ASSIGNMENT = "NEW.updated_at := now();"
# The body of each BEFORE trigger, and the divisor for the rows of its COPY.
KINDS = {
    "none": ("", 1),
    "assigns": (ASSIGNMENT, 1),
    "branches": (f"IF NEW.humidity >= 0 THEN {ASSIGNMENT} END IF;", 20),
    "inserts": (f"INSERT INTO history VALUES (NEW.time, NEW.device); {ASSIGNMENT}", 1000),
    "reads own": (f"PERFORM FROM readings WHERE device = NEW.device; {ASSIGNMENT}", 10_000),
}


def measure_writes(server: RunningServer, body: str, lines: list[bytes]) -> dict[str, float]:
    """Returns the rows per second of each kind of write to a new table."""
    server.execute(
        "CREATE TABLE readings (time timestamptz NOT NULL, device int, temperature float8, humidity float8, "
        "updated_at timestamptz)",
        "SELECT create_distributed_hypertable('readings', 'time', 'device', replication_factor => 2)",
        "CREATE TABLE history (time timestamptz, device int)",
    )
    if body:
        server.execute(
            f"CREATE OR REPLACE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body} RETURN NEW; END$$",
            "CREATE TRIGGER touch BEFORE INSERT ON readings FOR EACH ROW EXECUTE FUNCTION touch()",
        )
    data = b"".join(lines)
    start = time.perf_counter()
    with server.connection.cursor().copy("COPY readings (time, device, temperature, humidity) FROM STDIN CSV") as copy:
        copy.write(data)
    copied = time.perf_counter()
    for device in range(INSERTS):
        server.execute(f"INSERT INTO readings VALUES ('2026-01-01 23:00', {device}, 1, 2)")
    inserted = time.perf_counter()
    rows = len(lines) + INSERTS
    server.expect("SELECT count(*), count(updated_at) FROM readings", (rows, rows if body else 0))
    server.execute("DROP TABLE readings, history")
    return {"COPY": len(lines) / (copied - start), "INSERT": INSERTS / (inserted - copied)}


def compare(server: RunningServer, kinds: list[str], rows: int, runs: int) -> None:
    lines = [
        f"2026-01-01 00:00:00.{n // DEVICES:06}+00,{n % DEVICES},{n % 397 / 10},{n % 1009 / 10}\n".encode()
        for n in range(rows)
    ]
    rates: dict[str, list[dict[str, float]]] = {kind: [] for kind in kinds}
    for run in range(runs):
        for kind in kinds if run % 2 else kinds[::-1]:
            body, divisor = KINDS[kind]
            rates[kind].append(measure_writes(server, body, lines[: max(1, rows // divisor)]))
    for write in "COPY", "INSERT":
        medians = {kind: statistics.median(run[write] for run in rates[kind]) for kind in kinds}
        for kind, rate in medians.items():
            print(f"{write:6} {kind:9} {rate:10,.0f} rows/s, {medians[kinds[0]] / rate:8.2f} times the time per row")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the program hypertide")
    parser.add_argument("--rows", type=int, default=2_000_000, help="rows of the largest COPY")
    parser.add_argument("--runs", type=int, default=7, help="runs of which the median counts")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=list(KINDS), help="the first is the baseline")
    options = parser.parse_args()
    clean_up_on_sigterm()
    with ExitStack() as cleanup:
        compare(start_hypertide(options.binary, cleanup), options.kinds, options.rows, options.runs)


if __name__ == "__main__":
    main()
