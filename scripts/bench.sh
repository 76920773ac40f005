#!/usr/bin/env bash
# Compares Hypertide with PostgreSQL, DuckDB and ClickHouse on this machine, and writes docs/benchmarks.md.
#
#   scripts/bench.sh [--rows N] [--runs N] [--only QUERY...]
#
# Needs Python 3 and the programs of a PostgreSQL server; it starts a server of its own. Python packages are installed into
# the target directory. HYPERTIDE_BIN names a binary to measure instead of building one.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}

if [ -z "${HYPERTIDE_BIN:-}" ]; then
    cargo build --release --workspace --bin hypertide
    export HYPERTIDE_BIN=$target/release/hypertide
fi
python=$target/bench-python/bin/python
[ -x "$python" ] || python3 -m venv --system-site-packages "$target/bench-python"
"$python" -m pip install --quiet --disable-pip-version-check 'psycopg[binary]' duckdb chdb pyarrow matplotlib
exec "$python" -B scripts/bench/compare.py "$@"
