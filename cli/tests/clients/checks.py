"""The server, the sample table and the assertions of the jobs of scripts/clients.sh."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from textwrap import dedent
from typing import Any

import psycopg

DATABASE_URL = os.environ["DATABASE_URL"]
SQLALCHEMY_URL = DATABASE_URL.replace("postgresql:", "postgresql+psycopg:")
IS_HYPERTIDE = os.environ["SERVER_KIND"] == "hypertide"
START = datetime(2024, 1, 1, tzinfo=UTC)
WAIT_SECONDS_MAX = 240


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"got {actual!r}, expected {expected!r}")


@contextmanager
def expect_error(kind: type[BaseException]) -> Iterator[list[Any]]:
    """Yields a list that holds the error after the block."""
    caught: list[Any] = []
    try:
        yield caught
    except kind as error:
        caught.append(error)
    else:
        raise AssertionError(f"expected {kind.__name__}")


def sql(text: str) -> list[tuple[Any, ...]]:
    """Runs statements on a connection of their own, and returns the rows of the first."""
    with psycopg.connect(DATABASE_URL, autocommit=True) as connection:
        cursor = connection.execute(text.encode())
        return cursor.fetchall() if cursor.description else []


def make_hypertable(table: str) -> None:
    """Partitions a table by its column `time`. PostgreSQL keeps the ordinary table."""
    if IS_HYPERTIDE:
        sql(f"SELECT create_hypertable('{table}', 'time', migrate_data => true)")


def create_readings() -> None:
    """Creates `readings` with 300 rows: n minutes after START, device d(n mod 3) has the value n."""
    sql("CREATE TABLE readings (time timestamptz, device text, value float8, PRIMARY KEY (device, time))")
    make_hypertable("readings")
    sql(f"""INSERT INTO readings
        SELECT timestamptz '{START}' + n * interval '1 minute', 'd' || n % 3, n FROM generate_series(0, 299) n""")


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.5)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def run(*command: str) -> str:
    """Runs a program that must succeed, and returns its output."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    print(done.stdout, end="")
    done.check_returncode()
    return done.stdout


def append(path: str, text: str) -> None:
    """Appends an indented text to a file, which need not exist."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    with open(path, "a") as file:
        file.write(dedent(text))
