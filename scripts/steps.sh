# shellcheck shell=bash
# Functions of test.sh and check.sh: steps that are timed, and the installation of missing programs.

target=${CARGO_TARGET_DIR:-$PWD/target}
if [ -n "${CI:-}" ]; then
    # CI starts from a clean clone, where incremental compilation only costs time, and nobody reads its backtraces in a debugger.
    export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
    # Unoptimized code spends half its time in calls of tiny functions. These passes of LLVM inline them within a unit, for
    # much less than `opt-level = 1` costs. A profile of Cargo cannot hold them, and a release must not get them.
    # Without the limit on the callee's stack, frames grow threefold, and the deepest statements overflow their threads.
    export CARGO_PROFILE_DEV_CODEGEN_UNITS=1
    export CARGO_BUILD_RUSTFLAGS="-Cpasses=cgscc(inline,function(sroa,early-cse,simplifycfg)) \
        -Cllvm-args=-inline-threshold=25 -Cllvm-args=-inline-max-stacksize=128"
fi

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
