#!/usr/bin/env bash
# Checks the web console. Needs Node.js 20 and Chromium, and installs the other tools below the target directory.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    echo 'usage: scripts/console.sh lint | test | bench [CHUNKS]'
    echo 'HYPERTIDE_BIN names the binary [default: the debug build], and CHROMIUM the browser [default: chromium].'
}

target=${CARGO_TARGET_DIR:-$PWD/target}
tools=$target/check-node
packages=(eslint@9.39.2 @eslint/js@9.39.2 globals@17.15.1 playwright-core@1.64.1)

case "${1:-}" in
lint) run=("$tools/node_modules/.bin/eslint" --config .config/eslint.config.cjs --max-warnings 0 cli/console cli/tests/console scripts/bench/*.mjs) ;;
test) run=(node --test-reporter spec cli/tests/console/console.test.mjs) ;;
bench) run=(node scripts/bench/console_map.mjs "${2:-100000}") ;;
--help | -h) usage && exit ;;
*) usage >&2 && exit 2 ;;
esac

if [ ! -f "$tools/installed" ] || [ "$(cat "$tools/installed")" != "${packages[*]}" ]; then
    npm install --prefix "$tools" --save-exact --ignore-scripts --no-audit --no-fund "${packages[@]}"
    echo "${packages[*]}" >"$tools/installed"
fi
export NODE_PATH=$tools/node_modules HYPERTIDE_BIN=${HYPERTIDE_BIN:-$target/debug/hypertide}
exec "${run[@]}"
