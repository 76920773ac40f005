"""Compares the rate and the memory of a new table with those after millions of updates, or after millions of jobs of a queue.

These changes come in batches, and the memory is read after each round of a million. The load is measured right after the last one, and again
once its deleted rows are purged.
"""

import argparse
import os
from contextlib import ExitStack
from typing import NamedTuple

import page
import servers
from pgbench import PgbenchScript
from soak import resident_mib

# Rows that each statement changes while the table ages. Single rows would take an hour.
BATCH_ROWS = 500
# Age at which data nodes purge deleted rows while further deletes arrive.
PURGE_SECONDS = 120
TAKE_JOBS = "DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY id LIMIT {count} FOR UPDATE SKIP LOCKED)"
TAKE_JOB = "DELETE FROM t WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)"
COUNTERS = ["CREATE TABLE t (id bigserial PRIMARY KEY, n int)", "INSERT INTO t (n) SELECT 0 FROM generate_series(1, 1000)"]
DEVICES = [
    "CREATE TABLE t (name text PRIMARY KEY, id int, n numeric, seen timestamptz, tags jsonb)",
    "INSERT INTO t SELECT 'device-' || i, i, 0, now(), jsonb_build_object('site', md5(i::text)) FROM generate_series(1, 1000) i"]


class AgeingLoad(NamedTuple):
    """A table of 1,000 rows, a script that changes one, and statements that change a batch, which begins at the row `{first}`."""

    table: list[str]
    script: PgbenchScript
    batch: list[str]


LOADS = {
    "updates": AgeingLoad(
        COUNTERS,
        PgbenchScript("\\set id random(1, 1000)\nUPDATE t SET n = n + 1 WHERE id = :id", 8, "simple"),
        [f"UPDATE t SET n = n + 1 WHERE id >= {{first}} AND id < {{first}} + {BATCH_ROWS}"]),
    "devices": AgeingLoad(
        DEVICES,
        PgbenchScript("\\set id random(1, 1000)\nUPDATE t SET n = n + 1, seen = now() WHERE name = 'device-' || :id", 8, "simple"),
        [f"UPDATE t SET n = n + 1, seen = now() WHERE id >= {{first}} AND id < {{first}} + {BATCH_ROWS}"]),
    "queue": AgeingLoad(
        COUNTERS,
        PgbenchScript(f"INSERT INTO t (n) VALUES (0);\n{TAKE_JOB}", 4, "simple"),
        [f"INSERT INTO t (n) SELECT 0 FROM generate_series(1, {BATCH_ROWS})", TAKE_JOBS.format(count=BATCH_ROWS)]),
}


def measure(server: servers.RunningServer, load: AgeingLoad, seconds: int) -> tuple[float, int]:
    """Returns the rate of a load, and then the memory."""
    rate = load.script.run(server, seconds).rate
    server.expect("SELECT count(*) FROM t", (1000,))
    return rate, largest_mib(server)


def largest_mib(server: servers.RunningServer) -> int:
    """Returns the resident memory of the largest data node."""
    return max(resident_mib(pid) for name, pid in servers.read_endpoints(server.directory, "pid").items() if name.startswith("d"))


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh ageing", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=LOADS, metavar="LOAD", help="run these: %(choices)s")
    parser.add_argument("--seconds", type=page.positive, default=60, help="length of each measurement (default: %(default)s)")
    parser.add_argument("--changes", type=page.positive, default=1_000_000, help="updates or jobs of a round (default: %(default)s)")
    parser.add_argument("--rounds", type=page.positive, default=4, help="rounds in between (default: %(default)s)")
    options = parser.parse_args()
    servers.clean_up_on_sigterm()
    titles = ["Load", "New, each second", "Right after", "Ratio", "Aged", "Ratio", "New, MiB", "After each round", "Right after", "Aged"]
    print(page.format_table(titles, [], text_columns=1), end="")
    for name in options.only or LOADS:
        with ExitStack() as cleanup:
            server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup)
            server.execute(*LOADS[name].table)
            new, new_mib = measure(server, LOADS[name], options.seconds)
            round_mibs = []
            for _ in range(options.rounds):
                for done in range(0, options.changes, BATCH_ROWS):
                    server.execute(*(statement.format(first=1 + done % 1000) for statement in LOADS[name].batch))
                round_mibs.append(str(largest_mib(server)))
            after, after_mib = measure(server, LOADS[name], options.seconds)
            if options.seconds < PURGE_SECONDS:
                LOADS[name].script.run(server, PURGE_SECONDS - options.seconds)
            aged, aged_mib = measure(server, LOADS[name], options.seconds)
        rates = f"{new:,.0f} | {after:,.0f} | {after / new:.2f} | {aged:,.0f} | {aged / new:.2f}"
        print(f"| {name} | {rates} | {new_mib} | {', '.join(round_mibs)} | {after_mib} | {aged_mib} |", flush=True)


if __name__ == "__main__":
    main()
