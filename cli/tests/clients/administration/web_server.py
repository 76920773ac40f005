"""Runs a tool that is a web server."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from subprocess import Popen
from urllib.error import URLError
from urllib.request import ProxyHandler, build_opener

START_SECONDS_MAX = 240


def fetch(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return str(response.read().decode())


@contextmanager
def serving(process: Popen[bytes], url: str) -> Iterator[None]:
    """Waits until the process answers at the address, and ends it after the block."""
    deadline = time.monotonic() + START_SECONDS_MAX
    try:
        while True:
            try:
                fetch(url)
                break
            except URLError:
                if process.poll() is not None or time.monotonic() > deadline:
                    raise
                time.sleep(0.2)
        yield
    finally:
        process.kill()
        process.wait()
