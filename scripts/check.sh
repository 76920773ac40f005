#!/usr/bin/env bash
# Runs the linters and all tests; this is also all that CI runs. Installs missing programs from Debian's packages, if it may.
# Otherwise it changes no file outside the target directory, where it also installs the linters.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    echo 'usage: scripts/check.sh [--long]    --long runs all seeds of the random sweeps'
}

case "$*" in
'' | --long) ;;
--help | -h) usage && exit ;;
*) usage >&2 && exit 2 ;;
esac

source scripts/steps.sh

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
    # The files without checks stay so when a source imports them.
    [ ${#sources[@]} -eq 0 ] || "$tools/bin/python" -m mypy --strict --follow-imports silent --untyped-calls-exclude workload \
        --cache-dir "$tools/mypy" "${sources[@]}"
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

# Runs clippy and rustdoc, only while a core is idle. Cargo locks a target directory, so they have their own.
lint_rust() {
    local idle_cargo=(env CARGO_TARGET_DIR="$target/lint" RUSTDOCFLAGS='-D warnings' chrt --idle 0 cargo)
    "${idle_cargo[@]}" clippy --quiet --workspace --all-targets -- -D warnings &&
        "${idle_cargo[@]}" doc --quiet --workspace --lib --bins --no-deps --document-private-items
}

# Runs `lint_rust` beside the tests, and prints its findings last. The pipe carries nothing, but makes one job of both,
# which Ctrl-C ends and which fails if either does.
test_and_lint_rust() {
    local findings=$target/check-lints.log outcome=0
    mkdir -p "$target"
    lint_rust >"$findings" 2>&1 | scripts/test.sh "$@" || outcome=$?
    cat "$findings"
    return $outcome
}

step cargo fmt --all --check
step check_python
step scripts/console.sh lint
step check_features
step test_and_lint_rust "$@"
