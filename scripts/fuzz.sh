#!/usr/bin/env bash
# Runs the random tests for longer than the test suite does.
#
#   scripts/fuzz.sh [storage] [seconds per target, default 60] [seed, default the current time]
#   scripts/fuzz.sh sql|queries [seconds, default 60] [seed]
#   scripts/fuzz.sh sql|queries NUMBER statements [seed]
#
# storage feeds the readers of blocks, segment headers, payloads and journals. It stops at the first input that makes a
# reader panic or break one of its guarantees, saves it in storage/fuzz/found/ and prints the seed. With
# HYPERTIDE_FUZZ_KEEP=1, inputs that lead to a new answer are added to storage/fuzz/corpus/. See storage/src/fuzz.rs.
#
# sql sends mutated statements to a cluster, and prints each that causes a panic or an internal error.
#
# queries sends random queries, and prints each whose answer differs from that of the PostgreSQL server in
# HYPERTIDE_COMPARE_WITH, such as "host=localhost user=postgres"; it creates a database there. Without that variable, the
# answers are compared with and without push-down.
#
# Both use the binary in HYPERTIDE_BIN if it is set; an optimized one is ten times as fast. See cli/tests/it/statements/.
set -euo pipefail
cd "$(dirname "$0")/.."
tests=(--workspace --lib fuzz::)
case "${1:-}" in
storage) shift ;;
sql) tests=(--workspace --test it statements::fuzz::) && shift ;;
queries) tests=(--workspace --test it statements::random_queries::) && shift ;;
esac
if [ "${2:-}" = statements ]; then
    export HYPERTIDE_FUZZ_STATEMENTS="$1"
    shift 2
else
    export HYPERTIDE_FUZZ_SECONDS="${1:-60}"
    [ $# -eq 0 ] || shift
fi
export HYPERTIDE_FUZZ_SEED="${1:-$(date +%s)}"
export RUST_BACKTRACE=0
exec cargo test "${tests[@]}" -- --nocapture --test-threads="$(nproc)"
