#!/usr/bin/env bash
# Checks the web console. Needs Node.js 26 and Chromium, and installs the other tools below the target directory.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    echo 'usage: scripts/console.sh install | lint | test | bench [CHUNKS]'
    echo 'HYPERTIDE_BIN names the binary [default: the debug build], and CHROMIUM the browser [default: chromium].'
}

target=${CARGO_TARGET_DIR:-$PWD/target}
tools=$target/check-node

case "${1:-}" in
install) run=(true) ;;
lint) run=("$tools/node_modules/.bin/eslint" --config .config/eslint.config.cjs --max-warnings 0 cli/console cli/tests/console scripts/bench/*.mjs) ;;
test) run=(node --test-reporter spec cli/tests/console/console.test.mjs) ;;
bench) run=(node scripts/bench/console_map.mjs "${2:-100000}") ;;
--help | -h) usage && exit ;;
*) usage >&2 && exit 2 ;;
esac

if ! cmp --silent .config/package.json "$tools/installed"; then
    command -v npm >/dev/null || { echo 'the checks of the console need Node.js 26 with npm' >&2 && exit 1; }
    rm -rf "$tools" && mkdir -p "$tools" && cp .config/package.json "$tools"
    npm install --prefix "$tools" --engine-strict --include dev --ignore-scripts --no-audit --no-fund
    cp .config/package.json "$tools/installed"
fi
export NODE_PATH=$tools/node_modules HYPERTIDE_BIN=${HYPERTIDE_BIN:-$target/debug/hypertide}
exec "${run[@]}"
