#!/usr/bin/env python3
"""Records PostgreSQL's outcomes in the files of query/engine/src/testscripts/privileges.

    PGHOST=... PGUSER=postgres scripts/record_privileges.py FILE...

It needs psql and a PostgreSQL 15 for tests, in which it creates and drops a database and the files' roles. The lines:

    roles: a b c                 the roles for which * stands
    a: SQL; SQL => OUTCOME       the rows, "ok" or the first SQLSTATE; the role DEFAULT is the superuser
    *: SQL => [a b=23505]        the roles that do not get 42501, each with its other error

An open transaction is rolled back at the end of its line.
"""

import re
import subprocess
import sys
from pathlib import Path

DATABASE = "record_privileges"


def psql(database: str, script: str) -> str:
    command = ["psql", "-XqAt", "-P", "null=NULL", database]
    return subprocess.run(command, input=script, capture_output=True, text=True, check=True).stdout


def case_script(role: str, statements: str) -> str:
    lines = [f"ROLLBACK; SET SESSION AUTHORIZATION {role};", r"\echo @case"]
    for sql in statements.split("; "):
        lines += [f"{sql};", *([r"\."] if sql.endswith("STDIN") else []), r"\echo @state :SQLSTATE"]
    return "\n".join(lines) + "\n"


def first_error(output: str) -> str | None:
    states: list[str] = re.findall(r"@state (\w+)", output)
    return next((state for state in states if state != "00000"), None)


def record(path: Path) -> None:
    text = path.read_text()
    lines = [line.split(" => ")[0] for line in text.splitlines()]
    roles = " ".join(re.findall(r"^roles: (.*)", text, re.MULTILINE)).split()
    cases = {at: line.split(": ", 1) for at, line in enumerate(lines) if line and not line.startswith(("#", "roles:"))}
    script = "".join(case_script(role, sql) for who, sql in cases.values() for role in (roles if who == "*" else [who]))
    created = set(re.findall(r"CREATE (?:ROLE|USER) (\w+)", text))
    if taken := created & set(psql("postgres", "SELECT rolname FROM pg_roles").split()):
        sys.exit(f"these roles exist already: {taken}")
    psql("postgres", f"\\set ON_ERROR_STOP on\nCREATE DATABASE {DATABASE}")
    try:
        outputs = iter(psql(DATABASE, script).split("@case\n")[1:])
    finally:
        psql("postgres", f"DROP DATABASE {DATABASE};" + "".join(f"DROP ROLE IF EXISTS {role};" for role in created))
    for at, (who, _) in cases.items():
        if who == "*":
            errors = {role: first_error(next(outputs)) for role in roles}
            passed = [f"{role}={state}" if state else role for role, state in errors.items() if state != "42501"]
            outcome = f"[{' '.join(passed)}]"
        else:
            output = next(outputs)
            rows = [row for row in output.splitlines() if not row.startswith("@state")]
            outcome = first_error(output) or " / ".join(rows) or "ok"
        lines[at] += f" => {outcome}"
    path.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    for name in sys.argv[1:]:
        record(Path(name))
