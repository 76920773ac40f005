#!/usr/bin/env python3
"""Measures `hypertide import` beside `pg_dump | psql` into PostgreSQL, and checks an import that is killed twice."""

import argparse
import subprocess
import sys
import time
from contextlib import ExitStack, suppress

import psycopg
import servers

SUMS = "SELECT count(*), sum(device), sum((level * 100)::int8), sum(length(site)), min(time), max(time) FROM readings"


def kill_after(command: list[str], target: servers.RunningServer, rows: int) -> None:
    """Kills an import once it has committed so many rows."""
    copied = 0
    with subprocess.Popen(command) as process:
        while copied < rows:
            if process.poll() is not None:
                sys.exit("the import ended before it could be killed")
            time.sleep(0.1)
            with suppress(psycopg.errors.UndefinedTable, psycopg.errors.InvalidSchemaName):
                copied = target.query("SELECT coalesce(sum(row_count), 0) FROM hypertide_import.copied")[0][0]
        process.kill()
    print(f"== killed after {copied:,} rows", flush=True)


def measure(title: str, command: list[str], rows: int) -> None:
    start = time.monotonic()
    subprocess.run(command, check=True)
    seconds = time.monotonic() - start
    print(f"== {title}: {seconds:.1f} s, {rows / seconds:,.0f} rows/s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--rows", type=int, default=10_000_000)
    args = parser.parse_args()
    servers.clean_up_on_sigterm()
    with ExitStack() as cleanup:
        source = servers.start_postgres(cleanup)
        source.execute(
            "CREATE TABLE readings AS SELECT timestamptz '2026-01-01' + n / 1000 * INTERVAL '5 minutes' AS time, n % 1000 AS device, "
            f"'site-' || n % 40 AS site, round(random() * 1e4) / 100 AS level, random() AS load FROM generate_series(1, {args.rows}) n",
            "ALTER TABLE readings ADD PRIMARY KEY (time, device)", "VACUUM ANALYZE readings", "CREATE DATABASE restored", "CHECKPOINT")
        url = servers.url_of(source.address)
        pipe = 'set -o pipefail; pg_dump "$0" | psql -Xq -v ON_ERROR_STOP=1 -o /dev/null "$0&dbname=restored"'
        measure("pg_dump | psql", ["bash", "-c", pipe, url], args.rows)
        source.execute("DROP DATABASE restored")
        for is_killed in (False, True):
            with ExitStack() as cluster:
                target = servers.start_hypertide(args.binary, cluster, nodes=1)
                command = [args.binary, "import", url, "--pg", target.address, "--hypertable", "readings.time"]
                if is_killed:
                    command += ["--piece-mib", str(max(1, args.rows // 500_000))]
                    for quarter in (1, 2):
                        kill_after(command, target, args.rows * quarter // 4)
                        source.execute("UPDATE readings SET level = level + 1 WHERE time = '2026-01-01'")
                measure("the run after two kills" if is_killed else "hypertide import", command, args.rows)
                target.expect(SUMS, *source.query(SUMS))


if __name__ == "__main__":
    main()
