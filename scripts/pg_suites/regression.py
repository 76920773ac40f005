"""Regression files: psql scripts that run in one session."""

import re
from collections.abc import Iterator
from pathlib import Path

from answers import Answer, fresh_database

TOKEN = re.compile(
    r"""(?P<ignored>\s+|--[^\n]*|/\*.*?\*/|\\[^\n]*)|[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|(?P<tag>\$\w*\$).*?(?P=tag)|\w+|.""",
    re.DOTALL,
)
# The tables of test_setup.sql that the default files read.
SETUP = re.compile(r"GRANT ALL ON SCHEMA public|(CREATE TABLE|INSERT INTO|COPY) (INT4_TBL|INT8_TBL|tenk1)\b")
FAILING_STATEMENT = "SELECT 1 / 0"


def split_statements(script: str) -> Iterator[tuple[str, str]]:
    """Yields each statement with its data for COPY. Splits like psql, whose own commands it leaves out."""
    position, depth, previous = 0, 0, ""
    start: int | None = None
    while token := TOKEN.match(script, position):
        position, word = token.end(), token[0].lower()
        if token["ignored"]:
            continue
        start = token.start() if start is None else start
        if word in ("(", "case") or (previous, word) == ("begin", "atomic"):
            depth += 1
        elif word in (")", "end"):
            depth = max(0, depth - 1)
        elif word == ";" and depth == 0:
            sql, data, start = script[start : token.start()], "", None
            if re.match(r"copy\b.*\bfrom\s+stdin", sql, re.IGNORECASE | re.DOTALL):
                end = script.index("\n\\.", position) + 1
                data, position = script[script.index("\n", position) + 1 : end], end
            yield sql, data
        previous = word
    if start is not None:
        yield script[start:], ""


def run_file(path: Path, port: int, failing: frozenset[int] = frozenset()) -> list[Answer]:
    """Runs a file without its EXPLAINs. An error replaces the statements at the indexes `failing`, and aborts their block."""
    with fresh_database(port, "regression") as session:
        for (role,) in session.require("SELECT rolname FROM pg_roles WHERE rolname LIKE 'regress%'").rows:
            session.require(f'DROP ROLE "{role}"')
        for sql, _ in split_statements(path.with_name("test_setup.sql").read_text()):
            if SETUP.match(sql):
                session.require(sql.replace(":'filename'", "STDIN"), (path.parents[1] / "data/tenk.data").read_text())
        statements = enumerate(pair for pair in split_statements(path.read_text()) if not pair[0].lower().startswith("explain"))
        return [session.run(FAILING_STATEMENT if index in failing else sql, data) for index, (sql, data) in statements]
