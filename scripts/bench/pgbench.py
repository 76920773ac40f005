"""Runs a script with pgbench."""

import re
import sys
import tempfile
from dataclasses import dataclass
from typing import Literal, NamedTuple

from servers import COMMAND_SECONDS_MAX, RunningServer, find_program, output, url_of


class PgbenchResult(NamedTuple):
    statements: int
    rate: float


@dataclass(frozen=True)
class PgbenchScript:
    """One statement with its `\\set` commands, which can use these variables:

    - `:n` counts the statements of all clients from 0, with gaps;
    - `:timed` is 0 during the warm-up, and after it the number of the run, 1 or 2;
    - `:c` is a colon, which pgbench does not accept directly before a variable.
    """

    text: str
    clients: int
    protocol: Literal["simple", "prepared"]

    def warm_up(self, server: RunningServer) -> int:
        """Runs the statement once for each client, and returns the number of statements."""
        return self.run(server, 0).statements

    def run(self, server: RunningServer, seconds: int, number: Literal[1, 2] = 1) -> PgbenchResult:
        limit = ["-T", seconds, "-D", f"timed={number}"] if seconds else ["-t", 1, "-D", "timed=0"]
        with tempfile.NamedTemporaryFile("w", suffix=".sql") as file:
            file.write(f"\\set n :round * {self.clients} + :client_id\n\\set round :round + 1\n{self.text};\n")
            file.flush()
            report = output(find_program("pgbench"), "-n", "-f", file.name, "-M", self.protocol, "-c", self.clients,
                            "-D", "round=0", "-D", "c=:", *limit, url_of(server.address), seconds=seconds + COMMAND_SECONDS_MAX)
        return parse_report(report)


def parse_report(report: str) -> PgbenchResult:
    """Reads the output of pgbench. A failed transaction ends the program."""
    found = re.search(r"actually processed: (\d+).*failed transactions: 0 .*tps = ([\d.]+)", report, re.DOTALL)
    if not found:
        sys.exit(f"statements failed, or pgbench is older than version 15:\n{report}")
    return PgbenchResult(int(found[1]), float(found[2]))
