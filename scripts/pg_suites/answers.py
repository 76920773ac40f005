"""Sessions that send a statement without waiting for it, and the comparison of two answers."""

import re
import select
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field

from psycopg import pq

STATEMENT_SECONDS_MAX = 60
KINDS = ("equal", "both fail", "refused", "other error", "accepted", "other wait", "other tag", "OTHER ROWS")


@dataclass
class Answer:
    sql: str
    rows: list[list[str | None]] = field(default_factory=list)
    tags: list[str] = field(default_factory=list)
    sqlstate: str = ""
    message: str = ""
    # The number of steps of a permutation, including its own, after which the statement was blocked.
    waits: int = 0
    finished: bool = False

    def __str__(self) -> str:
        result = f"{self.sqlstate} {self.message}" if self.sqlstate else f"{self.tags} {self.rows}"
        result = result if self.finished else "still blocked"
        return f"waits {self.waits}, {result}" if self.waits else result


def classify(postgres: Answer, hypertide: Answer) -> str:
    """Returns one of KINDS."""
    if not (postgres.finished and hypertide.finished):
        return "other wait"
    if postgres.sqlstate != hypertide.sqlstate:
        if postgres.sqlstate:
            return "both fail" if hypertide.sqlstate else "accepted"
        return "refused" if hypertide.sqlstate == "0A000" else "other error"
    if not postgres.sqlstate:
        ordered = re.search(r"\border\s+by\b", postgres.sql, re.IGNORECASE)
        expected, actual = (answer.rows if ordered else sorted(answer.rows, key=repr) for answer in (postgres, hypertide))
        if expected != actual:
            return "OTHER ROWS"
        if postgres.tags != hypertide.tags:
            return "other tag"
    return "equal" if postgres.waits == hypertide.waits else "other wait"


def decode(value: bytes | None) -> str | None:
    return None if value is None else value.decode(errors="replace")


class Session:
    def __init__(self, port: int, database: str) -> None:
        self.connection = pq.PGconn.connect(f"host=127.0.0.1 port={port} user=hypertide dbname={database} connect_timeout=30".encode())
        if self.connection.status != pq.ConnStatus.OK:
            raise ConnectionError(self.connection.get_error_message())
        self.pending: Answer | None = None
        self.copy_data = ""

    def close(self) -> None:
        self.connection.finish()

    def send(self, sql: str, copy_data: str = "") -> Answer:
        """Starts the statement. `poll` fills in the returned answer."""
        self.connection.send_query(sql.encode())
        self.pending, self.copy_data = Answer(sql), copy_data
        return self.pending

    def poll(self, seconds: float) -> bool:
        """Reads results for at most the given time. Returns true once the session is idle."""
        deadline = time.monotonic() + seconds
        while answer := self.pending:
            if self.connection.is_busy():
                if not select.select([self.connection.socket], [], [], max(0, deadline - time.monotonic()))[0]:
                    return False
                self.connection.consume_input()
            elif (result := self.connection.get_result()) is None:
                answer.finished, self.pending = True, None
            elif result.status == pq.ExecStatus.COPY_IN:
                self.connection.put_copy_data(self.copy_data.encode())
                self.connection.put_copy_end()
            elif result.status in (pq.ExecStatus.COPY_OUT, pq.ExecStatus.COPY_BOTH):
                raise NotImplementedError(f"COPY TO STDOUT is not compared: {answer.sql}")
            elif result.status == pq.ExecStatus.FATAL_ERROR:
                answer.sqlstate = decode(result.error_field(pq.DiagnosticField.SQLSTATE)) or "lost"
                answer.message = decode(result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY)) or ""
            elif result.command_status != b"EXPLAIN":
                answer.tags.append(decode(result.command_status) or "")
                answer.rows += [[decode(result.get_value(r, c)) for c in range(result.nfields)] for r in range(result.ntuples)]
        return True

    def run(self, sql: str, copy_data: str = "") -> Answer:
        answer = self.send(sql, copy_data)
        if not self.poll(STATEMENT_SECONDS_MAX):
            raise TimeoutError(f"no answer within {STATEMENT_SECONDS_MAX} s: {sql}")
        return answer

    def require(self, sql: str, copy_data: str = "") -> Answer:
        answer = self.run(sql, copy_data)
        if answer.sqlstate:
            raise RuntimeError(f"{sql}: {answer}")
        return answer


@contextmanager
def fresh_database(port: int, name: str) -> Iterator[Session]:
    """Yields a session in an empty database, which replaces an earlier one of that name."""
    with closing(Session(port, "postgres")) as admin:
        admin.require(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
        admin.require(f"CREATE DATABASE {name} TEMPLATE template0")
    with closing(Session(port, name)) as session:
        yield session
