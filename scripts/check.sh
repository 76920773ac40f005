#!/usr/bin/env bash
# Runs every check and every test; this is also all that CI runs. Installs missing programs from Debian's packages, if it may.
# Otherwise it changes no file outside the target directory, where it also installs the linters.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    echo 'usage: scripts/check.sh [--long]    --long runs all seeds of the random sweeps'
}

case "$*" in
'') ;;
--long) export HYPERTIDE_LONG_TESTS=1 ;;
--help | -h) usage && exit ;;
*) usage >&2 && exit 2 ;;
esac

target=${CARGO_TARGET_DIR:-$PWD/target}
# CI starts from a clean clone, where incremental compilation only costs time.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0

step_times=''
trap 'printf "\n== times\n%s%5d s  in all\n" "$step_times" $SECONDS' EXIT

step() {
    printf '\n== %s\n' "$*"
    local began=$SECONDS TIMEFORMAT='== took %0R s, with %P %% of a core'
    time "$@"
    printf -v step_times '%s%5d s  %s\n' "$step_times" $((SECONDS - began)) "$*"
}

apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=300)
[ "$(id -u)" = 0 ] || apt=(sudo --non-interactive "${apt[@]}")

# Installs the Debian package $2, unless the command or the file pattern $1 exists.
need() {
    if command -v "$1" >/dev/null || compgen -G "$1" >/dev/null; then return; fi
    "${apt[@]}" update && "${apt[@]}" install --no-install-recommends "$2" >/dev/null && return
    echo "the check needs $1: install the package $2" >&2
    return 1
}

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

# Lints the Python files, except for the three of the benchmark, and checks the types of those that are not tests.
check_python() {
    local tools=$target/check-python file files=() sources=()
    while IFS= read -r -d '' file; do
        case $file in
        ./scripts/bench/compare.py | ./scripts/bench/engines.py | ./scripts/bench/workload.py) ;;
        */tests/* | */test_*.py | *_test.py) files+=("$file") ;;
        *) files+=("$file") && sources+=("$file") ;;
        esac
    done < <(find . -type d \( -name .git -o -name target -o -exec test -e '{}/pyvenv.cfg' \; \) -prune -o -name '*.py' -print0)
    [ ${#files[@]} -gt 0 ] || return 0
    "$tools/bin/python" -m pip --version >/dev/null 2>&1 || python3 -m venv --clear "$tools"
    "$tools/bin/python" -m pip install --quiet --disable-pip-version-check ruff==0.17.8 mypy==2.5.0 psycopg==3.3.11
    "$tools/bin/python" -m ruff check --no-cache "${files[@]}"
    [ ${#sources[@]} -eq 0 ] || "$tools/bin/python" -m mypy --strict --cache-dir "$tools/mypy" "${sources[@]}"
}

# Leaves out the dependencies of build scripts and macros, which `cargo tree` mixes up with their namesakes.
list_features() {
    cargo tree --locked --edges no-build,no-proc-macro --prefix none --format '{p} {f}' "$@" | sed 's/ (\*)$//' | grep . | sort -u
}

# Fails if the tests of one crate, or the binary alone, would compile a dependency with other features than the workspace.
check_features() {
    local all own selection differing
    all=$(list_features --workspace)
    for selection in $(cargo tree --workspace --depth 0 | grep -o '^hypertide-[a-z-]*') 'hypertide-cli --edges no-dev'; do
        # shellcheck disable=SC2086
        own=$(list_features -p $selection)
        differing=$(comm -23 <(echo "$own") <(echo "$all"))
        [ -n "$differing" ] || continue
        printf 'With -p %s, these lack features; add them to .config/features/Cargo.toml:\n%s\n' "$selection" "$differing"
        return 1
    done
}

# Fails if the last build took more than four times as long for `query` as for `meta`, which has half as many lines; 2.5 is normal.
# The usual cause is an async method that holds DataFusion's plans or expressions, whose `Send` the compiler proves for each.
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

# Runs all tests. Those of the command line start real processes of the binary.
run_tests() {
    if ! cargo nextest --version >/dev/null 2>&1; then
        cargo test --workspace --bins --lib --tests
        return
    fi
    cargo nextest run --workspace --no-fail-fast --profile check --test-threads $((2 * $(nproc))) --color never 2>&1 |
        tee "$target/check-tests.log"
    printf '\nThe ten slowest tests, and all over 60 s:\n'
    sed -nE 's/^ *(PASS|LEAK) \[ *([0-9]+)\.[0-9]+s\] (\(.*\) )?/\2 /p' "$target/check-tests.log" | sort -rn |
        awk 'NR <= 10 || $1 >= 60 { printf "%5d s  %s %s\n", $1, $2, $3 }'
}

step need npm npm
step need "$(command -v initdb || echo '/usr/lib/postgresql/*/bin/initdb')" postgresql
step need "${CHROMIUM:-chromium}" chromium
step test_alerts
step cargo fmt --all --check
step check_python
step scripts/console.sh lint
step check_features
step cargo clippy --workspace --all-targets --timings -- -D warnings
step compile_times
step cargo test --workspace --bins --lib --tests --no-run
step run_tests
step scripts/console.sh test
RUSTDOCFLAGS="-D warnings" step cargo doc --workspace --lib --bins --no-deps --document-private-items
step demo
