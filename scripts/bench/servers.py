"""Temporary servers of Hypertide and PostgreSQL, which end with an `ExitStack`."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import psycopg
from psycopg.rows import TupleRow

COMMAND_SECONDS_MAX = 600
MEMORY_MIB = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20
# The usual settings of a dedicated server whose data fits into memory. Durability stays at its defaults.
POSTGRES_SETTINGS = {
    "shared_buffers": f"{MEMORY_MIB // 4}MB",
    "effective_cache_size": f"{MEMORY_MIB * 3 // 4}MB",
    "work_mem": "256MB",
    "maintenance_work_mem": "1GB",
    "max_wal_size": "16GB",
    "checkpoint_timeout": "1h",
    "random_page_cost": "1.1",
    "jit": "off",
}


@dataclass
class RunningServer:
    """A server with the role and the database `hypertide`, and one connection to it."""

    address: str
    directory: Path
    is_hypertide: bool
    connection: psycopg.Connection[TupleRow]

    def execute(self, *statements: str) -> None:
        for statement in statements:
            self.connection.execute(statement)

    def query(self, sql: str) -> list[TupleRow]:
        return self.connection.execute(sql).fetchall()

    def expect(self, sql: str, *rows: TupleRow) -> None:
        """Ends the program unless a query returns these rows."""
        if (found := self.query(sql)) != list(rows):
            sys.exit(f"{sql}\nreturned {len(found)} rows, {found[:3]}\ninstead of {len(rows)}, {list(rows[:3])}")


def start_hypertide(binary: str, cleanup: ExitStack, nodes: int = 3, access_nodes: int | None = None) -> RunningServer:
    """Starts `nodes` data nodes and by default as many access nodes, and connects to the first access node."""
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    output(binary, "cluster", "start", "--dir", directory, "--base-port", 0, "--access", access_nodes or nodes, "--data", nodes)
    cleanup.callback(output, binary, "cluster", "stop", "--dir", directory)
    address = read_endpoints(directory, "pg")["a1"]
    return RunningServer(address, directory, True, cleanup.enter_context(connect(address)))


def start_postgres(cleanup: ExitStack) -> RunningServer:
    directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    # PostgreSQL refuses to run as root.
    owner = "nobody" if os.geteuid() == 0 else None
    if owner:
        shutil.chown(directory, owner)

    def control(*words: str) -> None:
        subprocess.run([find_program("pg_ctl"), "-D", "data", *words], user=owner, cwd=directory,
                       check=True, stdout=subprocess.DEVNULL, timeout=COMMAND_SECONDS_MAX)

    control("init", "-o", "-A trust -U hypertide -E UTF8 --locale C")
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    settings = " ".join(f"-c {name}={value}" for name, value in POSTGRES_SETTINGS.items())
    control("start", "-l", "log", "-o", f"-h 127.0.0.1 -p {port} -k '' -c timezone=UTC {settings}")
    cleanup.callback(control, "stop", "-m", "immediate")
    address = f"127.0.0.1:{port}"
    with psycopg.connect(url_of(address), dbname="template1", autocommit=True) as connection:
        connection.execute("ALTER DATABASE postgres RENAME TO hypertide")
    return RunningServer(address, directory, False, cleanup.enter_context(connect(address)))


def read_endpoints(directory: Path, field: str) -> dict[str, str]:
    """Returns a field of `endpoints.json` for each node that has it."""
    nodes = json.loads((directory / "endpoints.json").read_text())["nodes"]
    return {node["name"]: str(node[field]) for node in nodes if node.get(field)}


def url_of(address: str) -> str:
    return f"postgresql://hypertide@{address}/hypertide?sslmode=disable"


def connect(address: str) -> psycopg.Connection[TupleRow]:
    connection = psycopg.connect(url_of(address), autocommit=True)
    connection.execute(f"SET statement_timeout = '{COMMAND_SECONDS_MAX}s'")
    return connection


def find_program(name: str) -> str:
    """Finds a program of PostgreSQL."""
    found = shutil.which(name) or max(map(str, Path("/usr/lib/postgresql").glob(f"*/bin/{name}")), default=None)
    if not found:
        sys.exit(f"{name} was not found: install a PostgreSQL server, or add its programs to PATH")
    return found


def output(*words: object, seconds: float = COMMAND_SECONDS_MAX) -> str:
    """Runs a command and returns its output. A failure ends the program."""
    command = [str(word) for word in words]
    result = subprocess.run(command, check=False, capture_output=True, text=True, timeout=seconds)
    if result.returncode:
        sys.exit(f"{' '.join(command)} failed:\n{result.stderr[-2000:]}")
    return result.stdout


def clean_up_on_sigterm() -> None:
    """Makes SIGTERM unwind the program, since the servers would outlive it."""

    def unwind(*_: object) -> None:
        signal.signal(signal.SIGTERM, lambda *_: None)
        sys.exit("terminated")

    signal.signal(signal.SIGTERM, unwind)
