"""Measures the bytes for a sample of node_exporter. Needs prometheus, prometheus-node-exporter and victoria-metrics on PATH."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import page
import servers
from collectors import fetch, free_address, start_peer


def sum_sizes(directory: Path, pattern: str) -> int:
    return sum(file.stat().st_size for file in directory.glob(pattern) if file.is_file())


def scrape_exporter(receivers: list[str], seconds: int, scrapes: int) -> tuple[int, int]:
    """Lets a Prometheus scrape and write, and returns the samples and the bytes of its own chunks."""
    with ExitStack() as cleanup:
        directory, target = Path(cleanup.enter_context(tempfile.TemporaryDirectory())), free_address()
        exporter = subprocess.Popen(["prometheus-node-exporter", f"--web.listen-address={target}"], stderr=subprocess.DEVNULL)
        cleanup.callback(cleanup.enter_context(exporter).kill)
        address = start_peer("prometheus", directory, cleanup, {
            "scrape_configs": [{"job_name": "node", "scrape_interval": f"{seconds}s", "static_configs": [{"targets": [target]}]}],
            "remote_write": [{"url": f"http://{own}/api/v1/write"} for own in receivers]})
        time.sleep(seconds * scrapes)
        fetch(address, "/api/v1/admin/tsdb/snapshot", b"")
        blocks = [json.loads(file.read_text()) for file in directory.glob("snapshots/*/*/meta.json")]
        return sum(own["stats"]["numSamples"] for own in blocks), sum_sizes(directory, "snapshots/*/*/chunks/*")


def measure_victoria(address: str) -> tuple[int, int]:
    """Merges its parts, and returns their samples and bytes."""
    for step in "force_flush", "force_merge":
        fetch(address, f"/internal/{step}")
        # The merge runs after the answer.
        time.sleep(5)
    lines = fetch(address, "/metrics").decode().splitlines()
    rows, size = (sum(int(line.split()[1]) for line in lines if line.startswith(f'{name}{{type="storage/')) for name in ("vm_rows", "vm_data_size_bytes"))
    return rows, size


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh sample_bytes", description=__doc__)
    parser.add_argument("--interval", type=page.positive, default=2, help="seconds between scrapes (default: %(default)s)")
    parser.add_argument("--scrapes", type=page.positive, default=1440, help="their number (default: %(default)s, as in a chunk at 15 s)")
    options = parser.parse_args()
    servers.clean_up_on_sigterm()
    with ExitStack() as cleanup:
        server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, 1)
        victoria = start_peer("victoria-metrics", Path(cleanup.enter_context(tempfile.TemporaryDirectory())), cleanup)
        scraped = scrape_exporter([servers.read_endpoints(server.directory, "http")["a1"], victoria], options.interval, options.scrapes)
        server.execute("SELECT compress_chunk(chunk) FROM show_chunks('prometheus.samples') chunk")
        stored = server.query("SELECT (SELECT count(*) FROM prometheus.samples), sum(after_compression_total_bytes)::bigint "
                              "FROM hypertable_compression_stats('prometheus.samples')")[0]
        sizes = {"Hypertide": stored, "victoria-metrics": measure_victoria(victoria), "prometheus": scraped}
    if any(rows < 0.9 * scraped[0] for rows, _ in sizes.values()):
        sys.exit(f"the samples did not reach all programs: {sizes}")
    print(page.format_table(["", "Samples", "Bytes a sample"], [[name, f"{rows:,}", f"{size / rows:.2f}"] for name, (rows, size) in sizes.items()]))


if __name__ == "__main__":
    main()
