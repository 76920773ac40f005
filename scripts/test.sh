#!/usr/bin/env bash
# Runs all tests, or some. For all, it installs missing programs from Debian's packages, if it may.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    cat <<'END'
usage: scripts/test.sh [--long]             all tests, the console and the demo; --long runs all seeds of the random sweeps
       scripts/test.sh FILTER [OPTION...]   some tests

FILTER is a part of the names of the tests, or an expression of cargo-nextest if it contains a parenthesis. The options
go to cargo; -p CRATE, --lib and --test NAME build less.

    scripts/test.sh backup::
    scripts/test.sh catalog:: -p hypertide-meta --lib
    scripts/test.sh 'package(hypertide-storage) & !test(crash::)'
END
}

has_nextest() {
    cargo nextest --version >/dev/null 2>&1
}

run_filtered() {
    local filter=$1
    shift
    if has_nextest; then
        [[ $filter != *'('* ]] || filter=--filterset=$filter
        exec cargo nextest run "$filter" "$@"
    fi
    if [[ $filter == *'('* ]]; then
        echo 'an expression needs cargo-nextest: cargo install --locked cargo-nextest' >&2
        exit 2
    fi
    exec cargo test "$filter" "$@"
}

profile=()
case "$*" in
'') ;;
--long)
    export HYPERTIDE_LONG_TESTS=1
    profile=(--config 'profile.dev.package."*".debug-assertions=true' --config 'profile.dev.package."*".overflow-checks=true')
    ;;
--help | -h) usage && exit ;;
-*) usage >&2 && exit 2 ;;
*) run_filtered "$@" ;;
esac

source scripts/steps.sh

# Tests the alert rules. Up to Debian 12, promtool is a part of the server's package, whose installation would start a service.
test_alerts() {
    local tools=$target/check-promtool
    local PATH=$PATH:$tools/usr/bin
    if ! command -v promtool >/dev/null; then
        rm -rf "$tools" && mkdir -p "$tools"
        "${apt[@]}" update || echo 'using the present lists of packages' >&2
        (cd "$tools" && { apt-get -qq download promtool 2>/dev/null || apt-get -qq download prometheus; } && dpkg-deb -x ./*.deb .)
    fi
    promtool test rules scripts/package/alerts.test.yml
}

# Runs the demo on free ports, in a directory of its own.
demo() {
    export HYPERTIDE_DIR=$target/check-demo HYPERTIDE_BASE_PORT=0 HYPERTIDE_DEMO_BUILD=1
    rm -rf "$HYPERTIDE_DIR"
    local outcome=0
    scripts/demo.sh || outcome=$?
    scripts/demo.sh --stop
    return $outcome
}

# Runs a command with its temporary files in memory, if there is room and programs may run from there. Power cuts are
# simulated, so no test needs a disk.
with_files_in_memory() {
    local free_mib_min=6144 dir outcome=0
    if [ -n "${TMPDIR:-}" ] || [ ! -w /dev/shm ] || [ "$(df --output=avail -m /dev/shm | tail -n 1)" -lt $free_mib_min ] ||
        grep -q ' /dev/shm .*noexec' /proc/mounts; then
        "$@"
        return
    fi
    dir=$(mktemp -d -p /dev/shm)
    # PostgreSQL runs as another user.
    chmod 1777 "$dir"
    TMPDIR=$dir "$@" || outcome=$?
    rm -rf "$dir"
    return $outcome
}

# Runs the tests in Rust. Those of the command line start real processes of the binary.
run_tests() {
    if ! has_nextest; then
        echo 'Without cargo-nextest, the test programs run one after another, which takes longer.'
        cargo test "${profile[@]}" --workspace --bins --lib --tests
        return
    fi
    cargo nextest run "${profile[@]}" --workspace --no-fail-fast --profile check --test-threads $((2 * $(nproc))) --color never 2>&1 |
        tee "$target/check-tests.log" || return
    printf '\nThe ten slowest tests, and all over 60 s:\n'
    sed -nE 's/^ *(PASS|LEAK) \[ *([0-9]+)\.[0-9]+s\] (\(.*\) )?/\2 /p' "$target/check-tests.log" | sort -rn |
        awk 'NR <= 10 || $1 >= 60 { printf "%5d s  %s %s\n", $1, $2, $3 }'
}

step scripts/console.sh install
step need "$(command -v initdb || echo '/usr/lib/postgresql/*/bin/initdb')" postgresql
step need "${CHROMIUM:-chromium}" chromium
step test_alerts
step cargo test "${profile[@]}" --workspace --bins --lib --tests --no-run
step with_files_in_memory run_tests
step scripts/console.sh test
step demo
