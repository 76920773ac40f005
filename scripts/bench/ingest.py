"""Measures bulk loads by COPY and Flight beside PostgreSQL's COPY, and the bytes that the rows take on disk."""

import os
import re
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import page
import servers

PROTOCOLS = ["Flight", "COPY"]
SECTION = """{run}

Four clients load {rows:,} rows of the TSBS table `cpu` (100 hosts, 10 tags, 10 metrics) in statements of 50,000 rows.
Each line is a new server; Hypertide has three access nodes and three data nodes. The ratio compares the rate with that of
PostgreSQL with indexes on `time` and on `(hostname, time)`. Processor time includes the clients.

{tables}"""


class IngestResult(NamedTuple):
    rate: float
    cpu_seconds: str


class IngestRun:
    """Loads the same generated rows into one server after another, and collects their sizes."""

    def __init__(self, binary: str, rows: int) -> None:
        self.binary = binary
        self.rows = rows
        with tempfile.TemporaryDirectory() as directory:
            csv = Path(directory) / "cpu.csv"
            servers.output(binary, "bench", "gen", "--rows", rows, "--output", csv)
            self.sizes = {"CSV": csv.stat().st_size}
            with csv.open() as file:
                self.columns = file.readline().strip().split(",")

    def load_hypertide(self, binary: str, protocol: str, replicas: int) -> IngestResult:
        with ExitStack() as cleanup:
            server = servers.start_hypertide(binary, cleanup)
            result = self.load(server, "--dir", server.directory, "--through", protocol.lower(), "--replication-factor", replicas)
            if protocol == "COPY" and replicas == 1:
                self.compress(server)
            return result

    def load_postgres(self, title: str, *indexes: str) -> IngestResult:
        columns = ", ".join(f"{name} {'float8' if name.startswith('usage_') else 'text'}" for name in self.columns[1:])
        with ExitStack() as cleanup:
            server = servers.start_postgres(cleanup)
            server.execute(f"CREATE TABLE cpu (time timestamptz NOT NULL, {columns})")
            server.execute(*(f"CREATE INDEX ON cpu ({index})" for index in indexes))
            result = self.load(server, "--pg", server.address, "--existing")
            self.sizes[f"{title}, WAL not counted"] = server.query("SELECT pg_total_relation_size('cpu')")[0][0]
            return result

    def load(self, server: servers.RunningServer, *options: object) -> IngestResult:
        report = servers.output(self.binary, "bench", "load", "--rows", self.rows, "--clients", 4, "--batch", 50_000, *options)
        found = re.search(r"(\d+) rows/s.*\n\s*all\s+\S+\s+(\S+)", report, re.DOTALL)
        if not found:
            sys.exit(f"the report of the load has no rate:\n{report}")
        server.expect("SELECT count(*) FROM cpu", (self.rows,))
        # The report has no processes of PostgreSQL.
        return IngestResult(float(found[1]), f"{float(found[2]):.2f}" if server.is_hypertide else "")

    def compress(self, server: servers.RunningServer) -> None:
        server.execute("SELECT set_rebalancing(false)",
                       "ALTER TABLE cpu SET (timescaledb.compress, timescaledb.compress_segmentby = 'hostname')",
                       "SELECT compress_chunk(chunk) FROM show_chunks('cpu') chunk")
        server.expect("SELECT count(*) FROM cpu", (self.rows,))
        stored = server.query("SELECT sum(after_compression_total_bytes) FROM hypertable_compression_stats('cpu')")
        self.sizes["Hypertide, one compressed replica"] = int(stored[0][0])
        files = server.directory.glob("d*/chunks/*.redb")
        self.sizes["its files, journals not counted"] = sum(file.stat().st_blocks * 512 for file in files)


def main() -> None:
    parser = page.create_parser("ingest", __doc__)
    parser.add_argument("--rows", type=page.positive, default=2_592_000, help="rows of each load (default: %(default)s)")
    options = parser.parse_args()
    servers.clean_up_on_sigterm()
    run = IngestRun(os.environ["HYPERTIDE_BIN"], options.rows)
    results = {}
    baseline = {}
    for replicas, title in ((2, "Hypertide, two replicas"), (1, "Hypertide, one replica")):
        for protocol in PROTOCOLS:
            results[title, protocol] = result = run.load_hypertide(run.binary, protocol, replicas)
            print(f"{title}, {protocol}: {page.format_number(result.rate)} rows/s", flush=True)
            if options.baseline and replicas > 1:
                baseline[protocol] = (result.rate, run.load_hypertide(options.baseline, protocol, replicas).rate)
    if baseline:
        page.print_baseline("Rows/s with two replicas", baseline)
    if options.alone:
        return
    for title, indexes in (("PostgreSQL", ["time", "hostname, time"]), ("PostgreSQL without indexes", [])):
        results[title, "COPY"] = run.load_postgres(title, *indexes)
    postgres = results["PostgreSQL", "COPY"].rate
    rates = [[*load, page.format_number(rate), page.format_number(rate / postgres), cpu] for load, (rate, cpu) in results.items()]
    sizes = [[title, page.format_number(size / 1e6), page.format_number(size / run.rows)] for title, size in run.sizes.items()]
    tables = page.format_table(["Database", "Protocol", "Rows/s", "Ratio", "CPU seconds per million rows"], rates, text_columns=2)
    tables += "\n" + page.format_table(["On disk", "MB", "Bytes a row"], sizes)
    print(tables)
    section = SECTION.format(run=page.describe_run("ingest"), rows=run.rows, tables=tables)
    page.write_sections(options.page, {"Ingest and compression": section})


if __name__ == "__main__":
    main()
