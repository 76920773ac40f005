"""Measures small writes, upserts and dashboards beside PostgreSQL."""

import os
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import page
import psycopg
import read_loads
import servers
import write_loads


class ApplicationLoad(NamedTuple):
    """A load, with a title for each rate that it returns."""

    run: Callable[[servers.RunningServer, write_loads.LoadSize], float | tuple[float, float]]
    titles: list[str]


LOADS = {
    "single-1": ApplicationLoad(
        partial(write_loads.insert_single_rows, clients=1), ["INSERT of one row with `now()`, prepared, 1 client"]),
    "single-64": ApplicationLoad(partial(write_loads.insert_single_rows, clients=64), ["the same, 64 clients"]),
    "serial-64": ApplicationLoad(
        partial(write_loads.insert_single_rows, clients=64, serial=True), ["the same with a `bigserial` and a CHECK"]),
    "executemany": ApplicationLoad(
        write_loads.execute_many, [f"rows by psycopg's `executemany`, {write_loads.TRANSACTION_ROWS:,} in a transaction"]),
    "executemany-serial": ApplicationLoad(
        partial(write_loads.execute_many, serial=True), ["the same with a `bigserial` and a CHECK"]),
    "batch": ApplicationLoad(
        write_loads.insert_batches, [f"INSERT of {write_loads.BATCH_ROWS} rows with `now()`, as text, 4 clients"]),
    "upsert-nothing": ApplicationLoad(
        partial(write_loads.upsert_batches, updates=False),
        [f"{write_loads.UPSERT_ROWS} new rows `ON CONFLICT (time, dev) DO NOTHING`, random times, as text, 4 clients"]),
    "upsert-update": ApplicationLoad(partial(write_loads.upsert_batches, updates=True), ["the same with `DO UPDATE`"]),
    "upsert-ordered": ApplicationLoad(
        partial(write_loads.upsert_batches, updates=True, ordered=True), ["the same with ascending times in each series"]),
    "upsert-select": ApplicationLoad(
        partial(write_loads.upsert_batches, updates=True, selected=True), ["`DO UPDATE` at random times, with rows from a SELECT"]),
    "panel": ApplicationLoad(
        read_loads.read_panels, ["a panel (one of 100 series, 3 hours by minute), as text with changing literals, 16 clients"]),
    "panel-mixed": ApplicationLoad(
        read_loads.read_panels_beside_inserts,
        ["the same with 2 clients, beside 2 that insert 100 rows at a time into its range", "these inserts"]),
    "panel-computed": ApplicationLoad(
        partial(read_loads.read_panels, computed=True), ["the panel with 16 clients, whose filter computes its series and its start"]),
    "panel-computed-mixed": ApplicationLoad(
        partial(read_loads.read_panels_beside_inserts, computed=True), ["the same with 2 clients, beside the inserts", "these inserts"]),
    "panel-joined": ApplicationLoad(read_loads.read_joined_panels, ["the panel with 16 clients, a window function and a join"]),
    "last-one": ApplicationLoad(
        read_loads.read_last_row, ["last row of one of {series:,} series, two rows each, just loaded, prepared, 1 client"]),
    "last-computed": ApplicationLoad(partial(read_loads.read_last_row, computed=True), ["the same, named by an expression"]),
    "last-all": ApplicationLoad(read_loads.read_all_last_rows, ["last row of each of them"]),
}

SECTION = """{run}

Each load runs for {seconds} s on a new server, and then verifies its rows or answers. Hypertide has three access nodes, of which
the first serves the clients, and three data nodes with two replicas. PostgreSQL is one server with indexes on `time` and on
`(dev, time)`. Rows have a time, a series and one to three floats. The client is pgbench; for `executemany` and `last-all`, psycopg.

The ratio is Hypertide's rate divided by PostgreSQL's: **below 1, Hypertide is slower.**

{table}"""


def measure(name: str, binary: str | None, size: write_loads.LoadSize) -> tuple[float, ...]:
    """Returns the rates of a load on a binary of Hypertide, or else on PostgreSQL."""
    with ExitStack() as cleanup:
        server = servers.start_hypertide(binary, cleanup) if binary else servers.start_postgres(cleanup)
        result = LOADS[name].run(server, size)
    rates = result if isinstance(result, tuple) else (result,)
    print(f"{name} on {binary or 'PostgreSQL'}: {' and '.join(map(page.format_number, rates))} each second", flush=True)
    return rates


def main() -> None:
    parser = page.create_parser("loads", __doc__)
    parser.add_argument("--only", nargs="+", choices=LOADS, metavar="LOAD", help="run these, and write no page: %(choices)s")
    parser.add_argument("--seconds", type=page.positive, default=5, help="duration of each load (default: %(default)s)")
    parser.add_argument("--series", type=page.positive, default=1_000_000, help="series with a last row (default: %(default)s)")
    options = parser.parse_args()
    servers.clean_up_on_sigterm()
    size = write_loads.LoadSize(options.seconds, options.series)
    rows = []
    baseline = {}
    for name in options.only or LOADS:
        rates = measure(name, os.environ["HYPERTIDE_BIN"], size)
        if options.baseline:
            # Each version runs once before the other and once after it, since the second of two runs is often faster.
            old = (measure(name, options.baseline, size)[0] + measure(name, options.baseline, size)[0]) / 2
            baseline[name] = ((rates[0] + measure(name, os.environ["HYPERTIDE_BIN"], size)[0]) / 2, old)
        if not options.alone:
            for title, own, other in zip(LOADS[name].titles, rates, measure(name, None, size), strict=True):
                rows.append([name, title.format(series=options.series), *map(page.format_number, (own, other, own / other))])
    if baseline:
        page.print_baseline("Each second", baseline)
    if options.alone:
        return
    table = page.format_table(["Load", "Each second", "Hypertide", "PostgreSQL", "Ratio"], rows, text_columns=2)
    print(table)
    if not options.only:
        run = page.describe_run("loads", f"psycopg {psycopg.__version__}")
        section = SECTION.format(run=run, seconds=options.seconds, table=table)
        page.write_sections(options.page, {"Small writes and dashboards": section})


if __name__ == "__main__":
    main()
