#!/usr/bin/env bash
# Runs regression files and isolation specs of PostgreSQL 15 on a scratch PostgreSQL and a scratch cluster, and compares the answers.
# Installs a missing PostgreSQL from Debian's packages, and psycopg into the target directory.
set -euo pipefail

usage() {
    cat <<END
usage: scripts/pg-suites.sh [--list] SOURCE [NAME...]

  SOURCE  a directory with the source of PostgreSQL 15, as from \`apt-get source postgresql-15\`
  NAME    a regression file or an isolation spec without its extension, or \`isolation\` for the specs on locks
          [default: create_function_sql create_procedure plpgsql triggers isolation]
  --list  also prints each differing statement with both answers

HYPERTIDE_BIN names a binary to use instead of building one. Differences do not change the exit status. The columns count statements,
or permutations by their first difference:

  equal        the same rows and tag, or the same SQLSTATE; the order of rows counts with ORDER BY; plans and notices do not count
  both fail    with different SQLSTATEs
  refused      only Hypertide fails, with 0A000
  other error  only Hypertide fails, with another SQLSTATE
  accepted     only PostgreSQL fails
  other wait   a step waits on one server only, or until another step
  other tag    the same rows with another command tag
  OTHER ROWS   both succeed, with different rows

In a line marked "filtered", PostgreSQL also fails the statements that only Hypertide failed, and these are not counted. That
removes the differences that follow from them.
END
}

# PostgreSQL's server refuses to run as root.
unprivileged() {
    if [ $EUID = 0 ]; then runuser -u postgres -- "$@"; else "$@"; fi
}

clean_up() {
    [ -z "${comparison_pid:-}" ] || kill "$comparison_pid" 2>/dev/null || true
    [ ! -d "$scratch/hypertide" ] || timeout 120 "$HYPERTIDE_BIN" cluster stop --dir "$scratch/hypertide" >/dev/null || true
    [ ! -e "$scratch/pg/postmaster.pid" ] || unprivileged pg_ctl stop --silent -m immediate -D "$scratch/pg" || true
    rm -rf "$scratch"
}

options=()
case ${1:-} in
--help | -h) usage && exit ;;
--list) options=(--list) && shift ;;
esac
[ -d "${1:-}/src/test/regress/sql" ] || { usage >&2 && exit 2; }
tests=$(realpath "$1/src/test")
[ -z "${HYPERTIDE_BIN:-}" ] || HYPERTIDE_BIN=$(realpath -e "$HYPERTIDE_BIN")

cd "$(dirname "$0")/.."
source scripts/steps.sh
trap - EXIT
need /usr/lib/postgresql/15/bin/initdb postgresql-15
[ -n "${HYPERTIDE_BIN:-}" ] || cargo build --release --workspace --bin hypertide
HYPERTIDE_BIN=$(realpath -e "${HYPERTIDE_BIN:-$target/release/hypertide}")
environment=$(realpath -m "$target/pg-suites")
python=$environment/bin/python
"$python" -m pip --version >/dev/null 2>&1 || python3 -m venv --clear "$environment"
"$python" -m pip install --quiet --disable-pip-version-check psycopg==3.3.11
report=$PWD/scripts/pg_suites/report.py

# These would direct the sessions to another server, or change their settings.
unset "${!PG@}"
export PATH=/usr/lib/postgresql/15/bin:$PATH:/usr/sbin
scratch=$(mktemp -d)
trap clean_up EXIT
chmod 755 "$scratch"
cd "$scratch"

mkdir pg
[ $EUID != 0 ] || chown postgres pg
port=$("$python" -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
unprivileged timeout 120 initdb --no-sync --auth trust --username hypertide --locale C.UTF-8 pg >/dev/null
unprivileged pg_ctl start --silent -D "$scratch/pg" -l pg/log -o "-p $port -h 127.0.0.1 -F -k '' -c timezone=UTC"
timeout 120 "$HYPERTIDE_BIN" cluster start --dir "$scratch/hypertide" --access 3 --data 2 --base-port 0 >started
access_ports=$(sed -n 's/.*psql .* -p \([0-9]*\) .*/\1/p' started | paste -sd,)

# In the background, so that a signal ends the script at once.
"$python" -B -u "$report" "${options[@]}" "$port" "$access_ports" "$tests" "${@:2}" &
comparison_pid=$!
wait $comparison_pid
comparison_pid=
