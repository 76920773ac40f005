"""Comparison of two running servers. scripts/pg-suites.sh starts them, and its help describes the output."""

import argparse
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from answers import KINDS, Answer, classify
from isolation import Spec
from regression import run_file

DEFAULT_NAMES = ["create_function_sql", "create_procedure", "plpgsql", "triggers", "isolation"]
# A permutation mostly waits.
PERMUTATIONS_AT_ONCE = 4
# The specs on READ COMMITTED, row locks, foreign keys and deadlocks, except for those of parallel workers and speculative insertion.
LOCK_SPECS = (
    "aborted-keyrevoke deadlock-[hs]* delete-abort-* eval-plan-qual* fk-contention fk-deadlock* fk-snapshot insert-conflict-do-* lock-* "
    "merge-* multixact-* nowait* propagate-lock-delete skip-locked* timeouts tuplelock-* update-locked-tuple"
)


@dataclass
class Report:
    postgres_port: int
    hypertide_ports: list[int]
    lists_differences: bool

    def compare_file(self, path: Path) -> None:
        hypertide = run_file(path, self.hypertide_ports[0])
        postgres = run_file(path, self.postgres_port)
        kinds = [self.judge(f"{path.stem} #{n + 1}", *pair) for n, pair in enumerate(zip(postgres, hypertide))]
        print_counts(path.stem, kinds)
        if failing := frozenset(n for n, kind in enumerate(kinds) if kind in ("refused", "other error")):
            pairs = enumerate(zip(run_file(path, self.postgres_port, failing), hypertide))
            name = f"{path.stem}, filtered"
            print_counts(name, [self.judge(f"{name} #{n + 1}", *pair) for n, pair in pairs if n not in failing])

    def compare_spec(self, path: Path) -> list[str]:
        spec, kinds = Spec(path), []

        def run_on_both(permutation: list[str]) -> list[tuple[Answer, Answer]]:
            return list(zip(spec.run(permutation, [self.postgres_port]), spec.run(permutation, self.hypertide_ports)))

        with ThreadPoolExecutor(PERMUTATIONS_AT_ONCE) as pool:
            for permutation, pairs in zip(spec.permutations, pool.map(run_on_both, spec.permutations)):
                judged = [self.judge(f"{path.stem} ({' '.join(permutation)})", *pair) for pair in pairs]
                kinds.append(next((kind for kind in judged if kind != "equal"), "equal"))
        print_counts(path.stem, kinds)
        return kinds

    def judge(self, place: str, postgres: Answer, hypertide: Answer) -> str:
        """Classifies two answers, and prints them if asked to. An internal error is always printed."""
        kind = classify(postgres, hypertide)
        if hypertide.sqlstate == "XX000" or (self.lists_differences and kind != "equal"):
            print(f"  {kind}: {place}: {' '.join(hypertide.sql.split()):.300}")
            print(f"    PostgreSQL: {postgres!s:.500}\n    Hypertide:  {hypertide!s:.500}")
        return kind


def print_counts(name: str, kinds: list[str]) -> None:
    counts = Counter(kinds)
    print(f"{name:32}{len(kinds):5}", *(f"{counts[kind]:{len(kind)}}" for kind in KINDS), sep="  ")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/pg-suites.sh", usage="%(prog)s [--list] SOURCE [NAME...]")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("postgres_port", type=int)
    parser.add_argument("hypertide_ports")
    parser.add_argument("tests", type=Path)
    parser.add_argument("names", nargs="*", default=DEFAULT_NAMES)
    options = parser.parse_args()
    paths: list[Path] = []
    for name in options.names:
        for pattern in LOCK_SPECS.split() if name == "isolation" else [name]:
            found = [*options.tests.glob(f"regress/sql/{pattern}.sql")] or sorted(options.tests.glob(f"isolation/specs/{pattern}.spec"))
            if not found:
                parser.error(f"{options.tests} has no regression file or isolation spec {pattern}")
            paths += found

    report = Report(options.postgres_port, [int(port) for port in options.hypertide_ports.split(",")], options.list)
    print(f"{'all':>37}", *KINDS, sep="  ")
    for path in paths:
        if path.suffix == ".sql":
            report.compare_file(path)
    if specs := [report.compare_spec(path) for path in paths if path.suffix == ".spec"]:
        print_counts("all permutations", [kind for kinds in specs for kind in kinds])
        print(f"{sum(set(kinds) == {'equal'} for kinds in specs)} of {len(specs)} specs are equal in all permutations")


if __name__ == "__main__":
    main()
