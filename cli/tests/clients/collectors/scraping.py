"""Runs node_exporter and Prometheus, and compares Prometheus' answers with Hypertide's."""

import json
import math
import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from subprocess import Popen
from typing import Any
from urllib.parse import urlencode

from administration.web_server import fetch, serving
from checks import expect, free_port, sql, wait_until

HTTP_URL = os.environ["HTTP_URL"]
SCRAPES_MIN = 8
# Prometheus 2 includes the start of a range, so these start before the first sample. It also extrapolates counters near zero differently.
DASHBOARD = [
    "up",
    'sum by (mode) (rate(node_cpu_seconds_total{mode=~"idle|system|user"}[1h]))',
    '1 - avg(irate(node_cpu_seconds_total{mode="idle"}[1h]))',
    "count(count by (cpu) (node_cpu_seconds_total))",
    "quantile_over_time(0.9, node_load1[1h])",
    "node_load1 * on (instance) group_left (release) node_uname_info",
    "absent(node_load1)",
]


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


def scrape_config(target: str) -> dict[str, Any]:
    return {"scrape_configs": [{"job_name": "node", "scrape_interval": "1s", "static_configs": [{"targets": [target]}]}]}


def node_exporter(address: str) -> AbstractContextManager[None]:
    collectors = [f"--collector.{name}" for name in ("disable-defaults", "cpu", "loadavg", "uname")]
    process = Popen(["prometheus-node-exporter", f"--web.listen-address={address}", "--web.disable-exporter-metrics", *collectors])
    return serving(process, f"http://{address}/")


@contextmanager
def prometheus(name: str, config: dict[str, Any], *options: str) -> Iterator[str]:
    """Yields the URL of a Prometheus without samples."""
    address = free_address()
    Path(f"{name}.yml").write_text(json.dumps(config))
    process = Popen(["prometheus", f"--config.file={name}.yml", f"--storage.tsdb.path={name}", f"--web.listen-address={address}", *options])
    with serving(process, f"http://{address}/-/ready"):
        yield f"http://{address}"


def ask(url: str, path: str, **parameters: object) -> Any:
    return json.loads(fetch(f"{url}/api/v1/{path}?{urlencode(parameters)}"))["data"]


def read_points(url: str, path: str, **parameters: object) -> dict[tuple[str, float], float]:
    """Returns the values of a matrix by their labels and time."""
    result = ask(url, path, **parameters)["result"]
    return {(json.dumps(series["metric"], sort_keys=True), at): float(value) for series in result for at, value in series["values"]}


def read_samples(url: str, end: int) -> dict[tuple[str, float], float]:
    return read_points(url, "query", query='{job="node"}[1h]', time=end)


def scrape_and_compare(url: str, target: str) -> int:
    """Runs the target for some scrapes, which must reach Hypertide and the Prometheus at `url`. Returns the last compared second."""
    start = int(time.time())
    with node_exporter(target):
        wait_until(lambda: ask(url, "query", query=f"sum_over_time(up[1h]) >= {SCRAPES_MIN}")["result"])
    wait_until(lambda: ask(url, "query", query="up == 0")["result"])
    end = math.ceil(time.time())
    for server in (url, HTTP_URL):
        wait_until(lambda server=server: ask(server, "query", query=f"timestamp(up) > {end}")["result"])

    samples = read_samples(url, end)
    expect(read_samples(HTTP_URL, end), samples)
    expect(sql(f"SELECT count(*) FROM prometheus.metrics WHERE time <= to_timestamp({end})"), [(len(samples),)])
    ended = {labels for labels, _ in samples if json.loads(labels)["__name__"].startswith(("node_", "promhttp_"))}
    expect(sql("SELECT count(DISTINCT series_id) FROM prometheus.samples WHERE value IS NULL"), [(len(ended),)])
    for query in DASHBOARD:
        ours, theirs = (read_points(server, "query_range", query=query, start=start, end=end, step=1) for server in (HTTP_URL, url))
        expect((query, bool(ours), ours.keys()), (query, True, theirs.keys()))
        expect((query, [key for key in ours if not math.isclose(ours[key], theirs[key], abs_tol=1e-9)]), (query, []))
    for path in ("labels", "label/__name__/values"):
        expect(ask(HTTP_URL, path), ask(url, path))
    return end
