"""Runs the same queries on each database, checks that all give the same answers, and writes the report."""

import math
import os
import random
import statistics
import sys
import tempfile
import time
from argparse import Namespace
from contextlib import ExitStack
from datetime import datetime, timezone
from functools import partial
from importlib.metadata import version
from pathlib import Path

from engines import ClickHouse, DuckDB, Hypertide, PostgreSQL, call
from page import create_parser, describe_run, positive, print_baseline, write_sections
from servers import clean_up_on_sigterm
from tuning import POSTGRES_SESSION, choose_form, choose_second_setting
from workload import QUERIES, parameters

CLUSTER = "Hypertide 3 + 3"
OTHERS = {"PostgreSQL": PostgreSQL, "DuckDB": DuckDB, "ClickHouse": ClickHouse}
ENGINES = {"Hypertide 1 + 1": partial(Hypertide, nodes=1), CLUSTER: partial(Hypertide, nodes=3), **OTHERS}
# A query stops being repeated after this many seconds, once it has run three times.
QUERY_SECONDS = 1

INTRODUCTION = """{setup}

The table has {rows:,} rows of 21 columns. One client queries one database at a time, with warm caches. All five gave the same
answer to each query.

Hypertide runs as one or three access nodes and as many data nodes, on the same cores, with compressed chunks. PostgreSQL has
indexes on `time` and on `(hostname, time)`. Both answer prepared statements over a socket; DuckDB and ClickHouse run inside
the client's process. The queries are in `scripts/bench/workload.py`.

Hypertide runs them as they are written; the others get the faster forms in `scripts/bench/tuning.py`, such as recursive index
scans for `lastpoint` and `groupby-orderby-limit` in PostgreSQL. PostgreSQL runs each query with custom plans, and again with a
generic plan (below 50 ms) or with JIT; the better time counts. If it needs over a second, it runs once with each setting.

Times are medians in milliseconds. The ratio in parentheses is the time of Hypertide 3 + 3
divided by that of the other database: **above 1, Hypertide is slower.**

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
    start = time.perf_counter()
    result = engine.run(sql, parameters(chance, options.rows))
    first = time.perf_counter() - start
    rows = engine.rows(result)
    seconds = []
    # PostgreSQL's caches are filled beforehand, so a slow first run can stand for all.
    repeats = first < QUERY_SECONDS or not isinstance(engine, PostgreSQL)
    while repeats and len(seconds) < options.runs and (len(seconds) < 3 or sum(seconds) < QUERY_SECONDS):
        values = parameters(chance, options.rows)
        start = time.perf_counter()
        engine.run(sql, values)
        seconds.append(time.perf_counter() - start)
    return sorted(tuple(map(comparable, row)) for row in rows), 1000 * statistics.median(seconds or [first])


def measure_all(csv, queries, options):
    """Returns the times by query and database."""
    times = {name: {} for name in queries}
    answers = {}
    engines = [(title, start) for title, start in ENGINES.items() if title == CLUSTER or not options.alone]
    for title, start in engines:
        with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
            print(f"{title}: loading", flush=True)
            engine = start(csv, Path(directory), cleanup)
            for name, sql in queries.items():
                sql = choose_form(title, name, sql)
                rows, times[name][title] = measure(engine, sql, options)
                if isinstance(engine, PostgreSQL):
                    engine.execute(choose_second_setting(times[name][title]))
                    times[name][title], rows = min((times[name][title], rows), measure(engine, sql, options)[::-1])
                    engine.execute(POSTGRES_SESSION)
                print(f"  {name}: {times[name][title]:.2f} ms, {len(rows)} rows", flush=True)
                if not same_rows(answers.setdefault(name, rows), rows):
                    sys.exit(f"{title} gives another answer to {name}:\n{rows[:3]}\ninstead of\n{answers[name][:3]}")
    return times


def measure_in_turns(csv: Path, queries: dict[str, str], options: Namespace) -> dict[str, tuple[float, float]]:
    """Returns the median milliseconds of each query on the new binary and on the baseline. They take turns, since the machine's speed drifts."""
    times = {}
    with ExitStack() as cleanup:
        engines = [Hypertide(csv, Path(cleanup.enter_context(tempfile.TemporaryDirectory())), cleanup, nodes=3, binary=binary)
                   for binary in (os.environ["HYPERTIDE_BIN"], options.baseline)]
        for name, sql in queries.items():
            chance = random.Random(1)
            values = parameters(chance, options.rows)
            if not same_rows(*(sorted(tuple(map(comparable, row)) for row in engine.rows(engine.run(sql, values))) for engine in engines)):
                sys.exit(f"the baseline gives another answer to {name}")
            seconds: list[list[float]] = [[], []]
            while len(seconds[0]) < options.runs and (len(seconds[0]) < 3 or sum(seconds[0]) < QUERY_SECONDS):
                values = parameters(chance, options.rows)
                for turn in chance.sample(range(2), 2):
                    start = time.perf_counter()
                    engines[turn].run(sql, values)
                    seconds[turn].append(time.perf_counter() - start)
            times[name] = (1000 * statistics.median(seconds[0]), 1000 * statistics.median(seconds[1]))
    return times


def table(names, times):
    def number(value):
        return f"{value:.0f}" if value >= 10 else f"{value:.2g}"

    def cell(own, title):
        return number(own[title]) + (f" ({number(own[CLUSTER] / own[title])})" if title in OTHERS else "")

    rows = [["Query", *ENGINES], ["---"] + ["--:"] * len(ENGINES)]
    rows += [[name, *(cell(times[name], title) for title in ENGINES)] for name in names]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def plot(times, report):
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
    figure.savefig(report.with_suffix(".png"))


def main():
    queries = {name: sql for group in QUERIES.values() for name, sql in group.items()}
    parser = create_parser("queries", __doc__)
    parser.add_argument("--rows", type=positive, default=10_000_000, help="rows of the table cpu (default: %(default)s)")
    parser.add_argument("--runs", type=positive, default=100, help="greatest number of runs of each query (default: %(default)s)")
    parser.add_argument("--only", nargs="+", choices=queries, metavar="QUERY", help="run these queries, and write no report")
    options = parser.parse_args()
    clean_up_on_sigterm()
    with tempfile.TemporaryDirectory() as directory:
        csv = Path(directory) / "cpu.csv"
        call(os.environ["HYPERTIDE_BIN"], "bench", "gen", "--rows", str(options.rows), "--output", csv)
        chosen = {name: queries[name] for name in options.only or queries}
        if options.baseline:
            print_baseline("Milliseconds", measure_in_turns(csv, chosen, options))
            if options.alone:
                return
        times = measure_all(csv, chosen, options)
    if options.alone:
        return
    if options.only:
        print(table(options.only, times))
        return
    plot(times, options.page)
    setup = describe_run("queries", f"DuckDB {version('duckdb')}", f"ClickHouse as chdb {version('chdb')}")
    sections = {group: table(names, times) for group, names in QUERIES.items()}
    write_sections(options.page, {"Queries": INTRODUCTION.format(rows=options.rows, setup=setup), **sections})


if __name__ == "__main__":
    main()
