#!/usr/bin/env bash
# Runs every check and every test; this is also all that CI runs. Changes no file outside the target directory, and
# installs nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-$PWD/target}
# CI starts from a clean clone, where incremental compilation only costs time.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0

step() {
    printf '\n== %s\n' "$*"
    "$@"
}

# Fails if the last build took more than four times as long for `query` as for `meta`, which has half as many lines; 2.5 is normal.
# It was 12 times while async methods held DataFusion's plans and expressions, whose `Send` the compiler proves anew for each.
compile_times() {
    awk -F '[:,]' '
        /^const UNIT_DATA/ { units = 1 }
        /^\];/ { units = 0 }
        units && /"name":/ { name = $2 }
        units && /"target":/ { library = $0 ~ /" \(check\)"/ }
        units && /"duration":/ && library { seconds[name] = $2 }
        END {
            query = seconds[" \"hypertide-query\""]
            meta = seconds[" \"hypertide-meta\""]
            if (!query || !meta) { print "not both were compiled"; exit }
            printf "query %.1f s, meta %.1f s\n", query, meta
            exit query > 4 * meta
        }' "$target/cargo-timings/cargo-timing.html"
}

# Runs the demo on free ports, in a directory of its own.
demo() {
    export HYPERTIDE_DIR=$target/check-demo HYPERTIDE_BASE_PORT=0
    rm -rf "$HYPERTIDE_DIR"
    local outcome=0
    scripts/demo.sh || outcome=$?
    scripts/demo.sh --stop
    return $outcome
}

step cargo fmt --all --check
step cargo clippy --workspace --all-targets --timings -- -D warnings
step compile_times
# The tests of the command line start real processes of the binary.
if cargo nextest --version >/dev/null 2>&1; then
    step cargo nextest run --workspace --no-fail-fast
else
    step cargo test --workspace --bins --lib --tests
fi
step cargo test --workspace --doc
# With --examples, dependencies get the features that tests need, so that the work of clippy on them is used again.
RUSTDOCFLAGS="-D warnings" step cargo doc --workspace --lib --bins --examples --no-deps --document-private-items
step demo
