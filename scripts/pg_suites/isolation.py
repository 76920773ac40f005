"""Isolation specs: steps of several sessions in given orders.

PostgreSQL's isolationtester needs pg_isolation_test_session_is_blocked, which Hypertide lacks. This driver asks pg_blocking_pids.
"""

import graphlib
import re
import threading
import time
from contextlib import ExitStack, closing
from pathlib import Path

from answers import STATEMENT_SECONDS_MAX, Answer, Session, fresh_database
from regression import split_statements

BLOCK = re.compile(r'#[^\n]*|\bsession\s+"?(?P<session>\w+)|\b(?P<kind>setup|teardown|step)\s*"?(?P<step>\w*)"?\s*\{(?P<sql>[^}]*)\}')
POLL_SECONDS = 0.05
BLOCKED_SECONDS_MAX = 5


class Spec:
    def __init__(self, path: Path) -> None:
        text = path.read_text()
        self.setup: list[str] = []
        self.session_setups: list[str] = []
        self.steps: dict[str, tuple[int, str]] = {}
        for block in BLOCK.finditer(text):
            if block["session"]:
                self.session_setups.append("")
            elif block["kind"] == "step":
                self.steps[block["step"]] = (len(self.session_setups) - 1, block["sql"].strip())
            elif block["kind"] == "setup" and self.session_setups:
                self.session_setups[-1] = block["sql"].strip()
            elif block["kind"] == "setup":
                self.setup += [sql for sql, _ in split_statements(block["sql"])]
        # The mark (*) says that a timeout may end the wait before anybody sees it.
        self.racing_steps = set(re.findall(r"(\w+)\(\*\)", text))
        # The expected output also lists the permutations of a spec that names none.
        expected = (path.parents[1] / "expected" / f"{path.stem}.out").read_text()
        self.permutations = [line.split() for line in re.findall(r"^starting permutation: (.*)", expected, re.MULTILINE)]

    def run(self, permutation: list[str], ports: list[int]) -> list[Answer]:
        """Runs a permutation in a database of its own, with the sessions spread over the ports."""
        database = f"isolation_{threading.get_native_id()}"
        with fresh_database(ports[0], database) as observer, ExitStack() as stack:
            # A refused statement of the setup only affects the permutations that need its object.
            for sql in self.setup:
                observer.run(sql)
            sessions = [stack.enter_context(closing(Session(ports[n % len(ports)], database))) for n in range(len(self.session_setups))]
            answers = [session.run(sql) for session, sql in zip(sessions, self.session_setups) if sql]
            for step in permutation:
                number, sql = self.steps[step]
                if not sessions[number].poll(BLOCKED_SECONDS_MAX):
                    return answers
                answers.append(sessions[number].send(sql))
                await_steps(observer, sessions)
                if step in self.racing_steps:
                    sessions[number].poll(1)
                for session in sessions:
                    if session.pending:
                        session.pending.waits += 1
            for session in sessions:
                session.poll(BLOCKED_SECONDS_MAX)
            return answers


def await_steps(observer: Session, sessions: list[Session]) -> None:
    """Waits until each session is idle or blocked. The waits must be the same in two polls, and free of deadlocks."""
    deadline = time.monotonic() + STATEMENT_SECONDS_MAX
    previous: dict[str, list[str]] = {}
    while pids := [str(session.connection.backend_pid) for session in sessions if not session.poll(POLL_SECONDS)]:
        blockers = {pid: re.findall(r"\d+", str(observer.require(f"SELECT pg_blocking_pids({pid})").rows)) for pid in pids}
        if blockers == previous and all(blockers.values()) and not has_cycle(blockers):
            return
        if time.monotonic() > deadline:
            raise TimeoutError(f"steps neither end nor block: {[session.pending.sql for session in sessions if session.pending]}")
        previous = blockers


def has_cycle(blockers: dict[str, list[str]]) -> bool:
    try:
        graphlib.TopologicalSorter(blockers).prepare()
    except graphlib.CycleError:
        return True
    return False
