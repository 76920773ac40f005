#!/usr/bin/env bash
# Compares Hypertide with PostgreSQL, DuckDB and ClickHouse on this machine, and updates docs/internals/benchmarks.md.
#
# Needs Python 3.11, and the server and pgbench of PostgreSQL 15 or later; it starts servers of its own. Python packages are
# installed into the target directory.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}

usage() {
    cat <<'END'
usage: scripts/bench.sh [PART] [OPTION...]

  all      loads, ingest and queries; the default without options
  loads    small writes, upserts and dashboards
  ingest   COPY, Flight and bytes on disk
  queries  queries on compressed rows; the default with options
  everyday queries that nobody tuned for, and single functions
  history  the idioms of time series, with ten times the history
  rtabench the queries of RTABench, from a checkout of it that the first option names
  keys     reads and writes of ordinary tables by keys and indexes, and other spellings of some loads
  scale    processor time on 1 to 48 data nodes, and many large queries at once
  ageing   rate and memory of a table after millions of updates or jobs
  tpcb     pgbench's built-in transactions, with 16 clients over three access nodes
  soak     memory of each node during ten minutes of single rows
  large    peak memory of each node for a COPY of 5 GB and UPDATEs of 10 million rows
  archive  lag, cost and size of the archive, reads of cold chunks, and the rate of a restore
  collectors  line protocol, remote write and PromQL
  line_queries  the queries of TSBS on a table of line protocol, and on one that is hashed by host
  sample_bytes  bytes for a sample of node_exporter

`scripts/bench.sh PART --help` lists the options of a part; `all` takes --baseline, --alone and --page.
HYPERTIDE_BIN names a binary to measure instead of building one.
END
}

[ $# -gt 0 ] || set -- all
case $1 in
all) programs=(loads ingest compare) && shift ;;
loads | ingest | ageing | archive | collectors | everyday | history | keys | large | line_queries | rtabench | sample_bytes | scale | soak | tpcb) programs=("$1") && shift ;;
queries) programs=(compare) && shift ;;
--help | -h) usage && exit ;;
-*) programs=(compare) ;;
*) usage >&2 && exit 2 ;;
esac

if [[ -z ${HYPERTIDE_BIN:-} && " $* " != *' --help '* && " $* " != *' -h '* ]]; then
    cargo build --release --workspace --bin hypertide
    export HYPERTIDE_BIN=$target/release/hypertide
fi
# These would direct `hypertide bench load` to another cluster.
unset HYPERTIDE_DIR HYPERTIDE_PG HYPERTIDE_FLIGHT HYPERTIDE_ACCESS HYPERTIDE_CERTS HYPERTIDE_ROLE
python=$target/bench-python/bin/python
installed=$target/bench-python/installed
if [ ! "$installed" -nt scripts/bench.sh ]; then
    [ -x "$python" ] || python3 -m venv --system-site-packages "$target/bench-python"
    "$python" -m pip install --quiet --disable-pip-version-check 'psycopg[binary]' duckdb chdb pyarrow matplotlib
    touch "$installed"
fi
for program in "${programs[@]}"; do
    "$python" -B "scripts/bench/$program.py" "$@"
done
