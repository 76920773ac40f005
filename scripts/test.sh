#!/usr/bin/env bash
# Runs some of the tests.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    cat <<'END'
usage: scripts/test.sh FILTER [OPTION...]

FILTER is a part of the names of the tests, or an expression of cargo-nextest if it contains a parenthesis. The options
go to cargo; -p CRATE, --lib and --test NAME build less.

    scripts/test.sh backup::
    scripts/test.sh catalog:: -p hypertide-meta --lib
    scripts/test.sh 'package(hypertide-storage) & !test(crash::)'
END
}

case "${1:-}" in
--help | -h) usage && exit ;;
'' | -*) usage >&2 && exit 2 ;;
esac
filter=$1
shift

if cargo nextest --version >/dev/null 2>&1; then
    [[ $filter != *'('* ]] || filter=--filterset=$filter
    exec cargo nextest run "$filter" "$@"
fi
if [[ $filter == *'('* ]]; then
    echo 'an expression needs cargo-nextest: cargo install --locked cargo-nextest' >&2
    exit 2
fi
exec cargo test "$filter" "$@"
