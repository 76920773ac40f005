"""Measures line protocol, remote write and PromQL, beside the programs victoria-metrics and prometheus if they are on PATH."""

import argparse
import asyncio
import json
import math
import os
import random
import shutil
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import page
import servers

# Off the grid of the steps, where the releases of Prometheus differ about the edge of a range.
START = int(time.time()) // 60 * 60 - 3607
BATCH = 10_000
QUERY_SERIES = 10_000
SCRAPES = 240
QUERIES = ['rate(past_1_total{instance="h7"}[5m])', "sum by (mode) (rate(past_1_total[5m]))", "topk(3, max_over_time(past_2_total[10m]))"]


def encode_varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + encode_varint(number >> 7)


def encode_field(number: int, value: bytes) -> bytes:
    return bytes([number << 3 | 2]) + encode_varint(len(value)) + value


def make_scrapes(name: str, metrics: int, series: int, scrapes: range) -> Iterator[list[bytes]]:
    """Yields the bodies of each scrape. A host has all metrics in ten modes, and each counter grows at a pace of its own."""
    import pyarrow  # type: ignore[import-not-found]
    all_labels = ({"__name__": f"{name}_{n % metrics}_total", "instance": f"h{n // metrics // 10}", "job": "node", "mode": f"m{n // metrics % 10}"} for n in range(series))
    heads = [b"".join(encode_field(1, encode_field(1, key.encode()) + encode_field(2, value.encode())) for key, value in own.items()) for own in all_labels]
    for scrape in scrapes:
        stamp = b"\x10" + encode_varint((START + 15 * scrape) * 1000)
        start = bytes([0x12, 9 + len(stamp), 9])
        rows = [encode_field(1, head + start + struct.pack("<d", n * scrape + n * scrape**2 % 7) + stamp) for n, head in enumerate(heads, 7)]
        yield [pyarrow.compress(b"".join(rows[at:at + BATCH]), "snappy", asbytes=True) for at in range(0, series, BATCH)]


def make_lines(rows: int) -> list[bytes]:
    """Returns bodies like those of TSBS: 1,000 hosts, 10 tags and 10 fields."""
    draw = random.Random(1)
    tags = [f"cpu,hostname=host_{host}," + ",".join(f"tag_{n}=value_{host % (n + 2)}" for n in range(9)) for host in range(1000)]
    fields = [",".join(f"usage_{n}={draw.randrange(100)}i" for n in range(10)) for _ in range(10_007)]
    lines = [f"{tags[n % 1000]} {fields[n % 10_007]} {START * 10**9 + n // 1000 * 10**8}\n" for n in range(rows)]
    return ["".join(lines[at:at + BATCH]).encode() for at in range(0, rows, BATCH)]


def send(address: str, path: str, bodies: list[bytes], connections: int) -> float:
    """Posts all bodies, and returns the seconds. Any answer but 204 ends the program."""
    pending = iter(bodies)
    encoding = "Content-Encoding: snappy\r\n" if "api" in path else ""

    async def post_all() -> None:
        reader, writer = await asyncio.open_connection(*address.split(":"))
        for body in pending:
            writer.write(f"POST {path} HTTP/1.1\r\nHost: {address}\r\n{encoding}Content-Length: {len(body)}\r\n\r\n".encode() + body)
            if not (head := await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 204"):
                sys.exit((head + await reader.read(1000)).decode())
        writer.close()

    async def run() -> None:
        await asyncio.wait_for(asyncio.gather(*(post_all() for _ in range(connections))), servers.COMMAND_SECONDS_MAX)

    began = time.monotonic()
    asyncio.run(run())
    return time.monotonic() - began


def fetch(address: str, path: str, body: bytes | None = None) -> bytes:
    with urlopen(f"http://{address}{path}", body, timeout=servers.COMMAND_SECONDS_MAX) as answer:
        return bytes(answer.read())


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        return f"127.0.0.1:{unused.getsockname()[1]}"


def start_peer(program: str, directory: Path, cleanup: ExitStack, config: dict[str, object] | None = None) -> str:
    address = free_address()
    options = [f"-httpListenAddr={address}", f"-storageDataPath={directory}", "-search.disableCache"]
    if program == "prometheus":
        (directory / "config").write_text(json.dumps(config or {}))
        options = [f"--web.listen-address={address}", f"--storage.tsdb.path={directory}", f"--config.file={directory}/config",
                   "--web.enable-remote-write-receiver", "--web.enable-admin-api"]
    cleanup.callback(cleanup.enter_context(subprocess.Popen([program, *options], stderr=subprocess.DEVNULL)).kill)
    for _ in range(300):
        try:
            fetch(address, "/api/v1/labels")
            return address
        except OSError:
            time.sleep(0.1)
    sys.exit(f"{program} did not start")


def time_query(address: str, query: str) -> tuple[float, float]:
    """Returns the median milliseconds of a query over 50 minutes, and the sum of its values."""
    path = "/api/v1/query_range?" + urlencode({"query": query, "start": START + 547, "end": START + 3547, "step": 15})
    times = []
    for _ in range(9):
        began = time.monotonic()
        answer = fetch(address, path)
        times.append((time.monotonic() - began) * 1000)
    return statistics.median(times), sum(float(value) for series in json.loads(answer)["data"]["result"] for _, value in series["values"])


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh collectors", description=__doc__)
    parser.add_argument("--size", type=page.positive, default=1_000_000, help="series of remote write, and lines (default: %(default)s)")
    size = parser.parse_args().size
    servers.clean_up_on_sigterm()
    history = [body for scrape in make_scrapes("past", 10, QUERY_SERIES, range(SCRAPES)) for body in scrape]
    first, *later = make_scrapes("load", 100, size, range(SCRAPES, SCRAPES + 4))
    lines, single = make_lines(size), [f"one,host=h{n % 200} v={n} {START * 10**9 + n * 10**6}".encode() for n in range(20_000)]
    programs = ["Hypertide", *filter(shutil.which, ["victoria-metrics", "prometheus"])]
    figures: dict[str, dict[str, float]] = {name: {} for name in programs}
    sums: dict[str, float] = {}
    for program, own in figures.items():
        with ExitStack() as cleanup:
            server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, 1) if program == "Hypertide" else None
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
            address = servers.read_endpoints(server.directory, "http")["a1"] if server else start_peer(program, directory, cleanup)
            send(address, "/api/v1/write", history, 1)
            if program == "victoria-metrics":
                fetch(address, "/internal/force_flush")
            for query in QUERIES:
                own[f"`{query}`, ms"], total = time_query(address, query)
                # VictoriaMetrics computes rates in another way.
                if not math.isclose(total, sums.setdefault(query, total), rel_tol=0.01 if program == "victoria-metrics" else 1e-9):
                    sys.exit(f"{query}: the values of {program} sum to {total}, and those of Hypertide to {sums[query]}")
            own["remote write, new series/s"] = size / send(address, "/api/v1/write", first, 4)
            own["remote write, samples/s"] = len(later) * size / sum(send(address, "/api/v1/write", scrape, 4) for scrape in later)
            if program != "prometheus":
                own["line protocol, lines/s"] = size / send(address, "/write?db=bench", lines, 4)
                own["requests of one line/s"] = len(single) / send(address, "/write?db=bench", single, 200)
            for table, rows in ("prometheus.samples", QUERY_SERIES * SCRAPES + 4 * size), ("bench.cpu", size), ("bench.one", len(single)):
                if server:
                    server.expect(f"SELECT count(*) FROM {table}", (rows,))
    cells = [[name, *(page.format_number(own[name]) if name in own else "" for own in figures.values())] for name in figures["Hypertide"]]
    print(page.format_table(["", *programs], cells))


if __name__ == "__main__":
    main()
