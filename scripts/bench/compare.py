"""Runs the same queries on each database, checks that all give the same answers, and writes the report."""

import argparse
import math
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from datetime import date, datetime, timezone
from functools import partial
from importlib.metadata import version
from pathlib import Path

from engines import ClickHouse, DuckDB, Hypertide, PostgreSQL, call, find_pg_ctl
from workload import QUERIES, parameters

REPORT = Path("docs/benchmarks.md")
# From this heading on, the page has other benchmarks, which this script keeps.
KEPT_HEADING = "\n## Ingest and compression\n"
CLUSTER = "Hypertide 3 + 3"
OTHERS = {"PostgreSQL": PostgreSQL, "DuckDB": DuckDB, "ClickHouse": ClickHouse}
ENGINES = {"Hypertide 1 + 1": partial(Hypertide, nodes=1), CLUSTER: partial(Hypertide, nodes=3), **OTHERS}
# A query stops being repeated after this many seconds, once it has run three times.
QUERY_SECONDS = 1

INTRODUCTION = """# Benchmarks

`scripts/bench.sh` measured the queries on {today}, from one run on a machine with {cores} cores: {rows:,} rows of 21 columns,
one client, warm caches, one database at a time. All five gave the same answer to each query.
{setup}

Hypertide runs as one or three access nodes and as many data nodes, on the same cores, with compressed chunks. PostgreSQL has
indexes on `time` and on `(hostname, time)`. Both answer prepared statements over a socket; DuckDB and ClickHouse run inside
the client's process. The queries are in `scripts/bench/workload.py`.

Times are medians in milliseconds. The ratio in parentheses is the time of Hypertide 3 + 3 divided by that of the other
database: **above 1, Hypertide is slower.**

![The ratios of the tables below](benchmarks.png)
"""


def comparable(value):
    """Returns times as seconds since 1970, which is how ClickHouse returns them."""
    if isinstance(value, datetime):
        return (value if value.tzinfo else value.replace(tzinfo=timezone.utc)).timestamp()
    return value


def same_rows(rows, others):
    def same(one, other):
        return math.isclose(one, other, rel_tol=1e-11) if isinstance(one, float) else one == other
    return len(rows) == len(others) and all(all(map(same, row, other)) for row, other in zip(rows, others))


def measure(engine, sql, options):
    """Returns the sorted rows of a first run, and the median milliseconds of the runs after it."""
    chance = random.Random(1)
    rows = engine.rows(engine.run(sql, parameters(chance, options.rows)))
    seconds = []
    while len(seconds) < options.runs and (len(seconds) < 3 or sum(seconds) < QUERY_SECONDS):
        values = parameters(chance, options.rows)
        start = time.perf_counter()
        engine.run(sql, values)
        seconds.append(time.perf_counter() - start)
    return sorted(tuple(map(comparable, row)) for row in rows), 1000 * statistics.median(seconds)


def measure_all(csv, queries, options):
    """Returns the times by query and database."""
    times = {name: {} for name in queries}
    answers = {}
    for title, start in ENGINES.items():
        with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
            print(f"{title}: loading", flush=True)
            engine = start(csv, Path(directory), cleanup)
            for name, sql in queries.items():
                rows, times[name][title] = measure(engine, sql, options)
                print(f"  {name}: {times[name][title]:.2f} ms, {len(rows)} rows", flush=True)
                if not same_rows(answers.setdefault(name, rows), rows):
                    sys.exit(f"{title} gives another answer to {name}:\n{rows[:3]}\ninstead of\n{answers[name][:3]}")
    return times


def table(names, times):
    def number(value):
        return f"{value:.0f}" if value >= 10 else f"{value:.2g}"

    def cell(own, title):
        return number(own[title]) + (f" ({number(own[CLUSTER] / own[title])})" if title in OTHERS else "")

    rows = [["Query", *ENGINES], ["---"] + ["--:"] * len(ENGINES)]
    rows += [[name, *(cell(times[name], title) for title in ENGINES)] for name in names]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def plot(times):
    from matplotlib.figure import Figure
    figure = Figure(figsize=(8, 7), layout="constrained")
    axes = figure.subplots()
    for title, marker in zip(OTHERS, "os^"):
        axes.scatter([own[CLUSTER] / own[title] for own in times.values()], list(times), label=title, marker=marker)
    axes.set(xscale="log", xlabel=f"time of {CLUSTER} / time of the other database (left: Hypertide is faster)")
    axes.axvline(1, color="black")
    axes.invert_yaxis()
    axes.grid(alpha=0.3)
    axes.legend()
    figure.savefig(REPORT.with_suffix(".png"))


def describe_setup():
    processor = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    postgres = subprocess.check_output([find_pg_ctl(), "--version"], text=True).split()[2]
    return (f"The machine: {processor[1] if processor else os.uname().machine}, {memory_gib:.0f} GiB of memory. "
            f"The others: PostgreSQL {postgres}, DuckDB {version('duckdb')}, ClickHouse as chdb {version('chdb')}.")


def main():
    queries = {name: sql for group in QUERIES.values() for name, sql in group.items()}
    parser = argparse.ArgumentParser(prog="scripts/bench.sh", description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000_000, help="rows of the table cpu (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=100, help="greatest number of runs of each query (default: %(default)s)")
    parser.add_argument("--only", nargs="+", choices=queries, metavar="QUERY", help="run these queries, and write no report")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        csv = Path(directory) / "cpu.csv"
        call(os.environ["HYPERTIDE_BIN"], "bench", "gen", "--rows", str(options.rows), "--output", csv)
        times = measure_all(csv, {name: queries[name] for name in options.only or queries}, options)
    if options.only:
        print(table(options.only, times))
        return
    plot(times)
    sections = "".join(f"\n## {group}\n\n{table(names, times)}" for group, names in QUERIES.items())
    sections += KEPT_HEADING + REPORT.read_text().split(KEPT_HEADING)[1]
    REPORT.write_text(INTRODUCTION.format(today=date.today(), cores=os.cpu_count(), rows=options.rows, setup=describe_setup()) + sections)
    print(f"wrote {REPORT}")


if __name__ == "__main__":
    main()
