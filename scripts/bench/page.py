"""The page of results: its tables, its description of the machine, and the options that the parts of the benchmark share."""

import argparse
import os
import re
import textwrap
from datetime import UTC, datetime
from pathlib import Path

from servers import MEMORY_MIB, find_program, output

LINE_WIDTH = 128


def positive(text: str) -> int:
    if int(text) <= 0:
        raise argparse.ArgumentTypeError("must be greater than zero")
    return int(text)


def create_parser(part: str, description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"scripts/bench.sh {part}", description=description)
    parser.add_argument("--baseline", metavar="BINARY", help="also measure this older binary; its figures are only printed")
    parser.add_argument("--alone", action="store_true", help="measure only Hypertide 3 + 3, and write no page")
    parser.add_argument("--page", type=Path, default="docs/internals/benchmarks.md", help="page to update (default: %(default)s)")
    return parser


def describe_run(part: str, *other_versions: str) -> str:
    """Returns a paragraph with the command, the date, the machine and the versions."""
    processor = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    hypertide = output(os.environ["HYPERTIDE_BIN"], "--version").split()[1]
    postgres = output(find_program("pg_ctl"), "--version").split()[2]
    versions = ", ".join([f"Hypertide {hypertide}", f"PostgreSQL {postgres}", *other_versions])
    return textwrap.fill(
        f"One run of `scripts/bench.sh {part}` on {datetime.now(UTC):%F}, on {os.cpu_count()} cores "
        f"({processor[1] if processor else os.uname().machine}) with {MEMORY_MIB / 1024:.0f} GiB of memory: {versions}.",
        LINE_WIDTH)


def format_number(value: float) -> str:
    """Rounds to three digits, or to two below 100."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 10 else f"{value:.2g}"


def format_table(header: list[str], rows: list[list[str]], text_columns: int = 1) -> str:
    rule = ["---"] * text_columns + ["--:"] * (len(header) - text_columns)
    return "".join(f"| {' | '.join(row)} |\n" for row in [header, rule, *rows])


def print_baseline(unit: str, figures: dict[str, tuple[float, float]]) -> None:
    """Prints the figures of the new binary beside those of the old one."""
    rows = [[name, format_number(new), format_number(old), f"{new / old:.2f}"] for name, (new, old) in figures.items()]
    print(format_table([unit, "New", "Baseline", "New / baseline"], rows))


def write_sections(page: Path, sections: dict[str, str]) -> None:
    """Replaces the text below these headings, appends those that the page lacks, and keeps all others."""
    text = page.read_text() if page.exists() else "# Benchmarks\n"
    for heading, body in sections.items():
        old = re.search(rf"^## {re.escape(heading)}\n.*?(?=\n## |\Z)", text, re.MULTILINE | re.DOTALL)
        new = f"## {heading}\n\n{body.strip()}\n"
        text = text[:old.start()] + new + text[old.end():] if old else f"{text}\n{new}"
    page.write_text(text)
    print(f"wrote {page}")
