#!/usr/bin/env bash
# Shows Hypertide at work on this machine: starts a cluster of three access nodes and three data nodes, loads weather
# data, runs two distributed queries, adds a late row to a continuous aggregate, kills a data node and starts it again.
# The cluster stays up afterwards.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    cat <<'END'
usage: scripts/demo.sh [--plans]    build, start a cluster, load data and run queries; --plans also shows their plans
       scripts/demo.sh --stop       stop the cluster

A hypertide on PATH with the version of this checkout saves the build; HYPERTIDE_DEMO_BUILD=1 builds the checkout anyway.
HYPERTIDE_BASE_PORT sets the first port (default 5440), HYPERTIDE_DIR the directory of the cluster.
END
}

plans=no
stop=no
case "${1:-}" in
'') ;;
--plans) plans=yes ;;
--stop) stop=yes ;;
--help | -h) usage && exit ;;
*) usage >&2 && exit 2 ;;
esac

# Prints the path of the hypertide on PATH, if it has the version of the workspace.
find_installed() {
    local installed wanted found
    installed=$(command -v hypertide) || return 0
    wanted=$(sed -n '/^\[workspace\.package\]/,/^\[/s/^version *= *"\(.*\)".*/\1/p' Cargo.toml)
    found=$("$installed" --version 2>/dev/null | cut -d ' ' -f 2) || return 0
    if [ -n "$found" ] && [ "$found" = "$wanted" ]; then echo "$installed"; fi
}

target=${CARGO_TARGET_DIR:-$PWD/target}
installed=''
[ -n "${HYPERTIDE_DEMO_BUILD:-}" ] || installed=$(find_installed)
hypertide=${installed:-$target/debug/hypertide}
dir=${HYPERTIDE_DIR:-$target/demo}
unset HYPERTIDE_DIR

if [ $stop = yes ]; then
    exec "$hypertide" cluster stop --dir "$dir"
fi

# Turns Cargo's progress bar into the time so far and the current step: one line that a terminal overwrites, and elsewhere a
# new line every 15 s. Cargo is silent while it compiles a large crate, so the time goes on without input.
show_progress() {
    local building='Building \[.*\] +([0-9]+)/([0-9]+):? *(.*[^ ])?' downloading='Download|Updating'
    local began=$SECONDS printed=$SECONDS step='starting' pending='' piece status line columns
    columns=$(tput cols 2>/dev/null || echo 80)
    while true; do
        status=0
        IFS= read -r -t 1 -d $'\r' piece || status=$?
        pending+=$piece
        # A status above 128 is the timeout, any other failure the end of the input.
        ((status == 0 || status > 128)) || break
        if ((status == 0)); then
            if [[ ${pending##*$'\n'} =~ $building ]]; then
                step="${BASH_REMATCH[1]} of ${BASH_REMATCH[2]} steps done, compiling ${BASH_REMATCH[3]}"
            elif [[ $pending =~ $downloading ]]; then
                step='downloading dependencies'
            fi
            pending=''
        fi
        printf -v line '%3d:%02d  %s' $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)) "$step"
        if [ -t 1 ]; then
            printf '\r\033[K%s' "${line:0:columns-1}"
        elif ((SECONDS - printed >= 15)); then
            echo "$line"
            printed=$SECONDS
        fi
    done
    [ ! -t 1 ] || printf '\r\033[K'
}

build() {
    local log=$target/demo.build
    [ -x "$hypertide" ] || echo 'Building Hypertide. The first time this takes up to a quarter of an hour on two cores.'
    CARGO_TERM_COLOR=never CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=160 \
        cargo build --bin hypertide 2>&1 | tee "$log" | show_progress && return
    tr '\r' '\n' <"$log" | grep -vE '^ *(Building \[|Compiling |Download|$)' >&2 || true
    echo 'The build failed.' >&2
    exit 1
}

now_ms() {
    echo $((${EPOCHREALTIME/[.,]/} / 1000))
}

# Prints the seconds since a moment in milliseconds.
since() {
    local ms=$(($(now_ms) - $1))
    printf '%d.%d s' $((ms / 1000)) $((ms % 1000 / 100))
}

sql() {
    "$hypertide" sql --dir "$dir" "$@"
}

# Prints the data nodes that answer a query.
answering() {
    sql --format csv -c "EXPLAIN $1" | grep -o 'nodes=\[[^]]*\]' | head -n 1 | tr -d '[]' | cut -d = -f 2
}

# Ten-minute readings, which follow the course of a day between the lowest and the highest temperature that was measured.
readings() {
    awk -F , 'BEGIN { print "time,location,temperature" }
        NR > 1 { for (minute = 0; minute < 1440; minute += 10)
            printf "%s %02d:%02d+00,%s,%.1f\n", $2, minute / 60, minute % 60, $1,
                ($4 + $5) / 2 - ($4 - $5) / 2 * cos((minute / 60 - 4) * 3.14159 / 12) }' scripts/data/weather.csv
}

load() {
    sql -c "CREATE TABLE IF NOT EXISTS conditions (
        time timestamptz NOT NULL, location text NOT NULL, temperature double precision)" >/dev/null
    sql -c "SELECT create_distributed_hypertable('conditions', 'time', 'location',
        chunk_time_interval => INTERVAL '365 days', if_not_exists => true)" >/dev/null
    local rows
    rows=$(sql --format csv -c 'SELECT count(*) FROM conditions' | tail -n 1)
    if [ "$rows" -gt 0 ]; then
        echo "The table \"conditions\" still has $rows rows from the last run."
        return
    fi
    echo 'Loading four years of weather in New York and Seattle, with two replicas of each row:'
    readings | "$hypertide" load --dir "$dir" --table conditions --header --clients 4 --batch 20000
}

run() {
    printf '\n%s\n' "$1"
    sql -c "$1"
    echo "Answered by: $(answering "$1")"
    if [ $plans = yes ]; then
        sql -c "EXPLAIN $1"
    fi
}

# Shows that a continuous aggregate has a late row without a refresh.
late_row() {
    local create="CREATE MATERIALIZED VIEW IF NOT EXISTS daily WITH (timescaledb.continuous) AS
SELECT time_bucket('1 day', time) AS day, location, count(*), max(temperature) FROM conditions GROUP BY day, location"
    local one_day="FROM daily WHERE day = '2013-07-01' AND location = 'Seattle'"
    local insert="INSERT INTO conditions VALUES ('2013-07-01 15:05+00', 'Seattle', 40)"
    local before after
    printf '\n%s\n' "$create"
    sql -c "$create" >/dev/null
    sql -c "SELECT * $one_day"
    before=$(sql --format csv -c "SELECT count $one_day" | tail -n 1)
    printf '\n%s\n' "$insert"
    sql -c "$insert" >/dev/null
    sql -c "SELECT * $one_day"
    after=$(sql --format csv -c "SELECT count $one_day" | tail -n 1)
    if [ "$after" != $((before + 1)) ]; then
        echo 'The continuous aggregate lacks the late row.' >&2
        exit 1
    fi
    echo 'The continuous aggregate has the late row at once, without a refresh.'
}

mkdir -p "$target"
if [ -n "$installed" ]; then
    echo "Using $installed, which is $("$installed" --version)."
else
    build
fi
if ! "$hypertide" cluster start --access 3 --data 3 --dir "$dir" >"$target/demo.start"; then
    echo 'To use other ports, run:  HYPERTIDE_BASE_PORT=6440 scripts/demo.sh' >&2
    exit 1
fi
load

everywhere="SELECT time_bucket('1 hour', time) AS hour, location, avg(temperature)
FROM conditions GROUP BY hour, location ORDER BY hour, location LIMIT 10"
one_place="SELECT time_bucket('1 hour', time) AS hour, avg(temperature)
FROM conditions WHERE location = 'Seattle' GROUP BY hour ORDER BY hour LIMIT 10"
run "$everywhere"
run "$one_place"
late_row

all_hours=${everywhere% LIMIT 10}
# The last digit of a sum of floats depends on the order of the rows, and a flush or a move sorts them. Numerics are exact.
all_hours=${all_hours/avg(temperature)/count(*), avg(temperature::numeric)}
victim=$(answering "$everywhere")
victim=${victim##* }
before=$(sql --format csv -c "$all_hours")
echo
"$hypertide" cluster kill --dir "$dir" "$victim"
start=$(now_ms)
after=$(sql --format csv -c "$all_hours")
if [ "$before" != "$after" ]; then
    echo "Without $victim, the first query gives another answer." >&2
    diff <(echo "$before") <(echo "$after") | head >&2
    exit 1
fi
echo "Without $victim, the first query gives the same answer for all $(($(wc -l <<<"$after") - 1)) hours, after $(since "$start")."
start=$(now_ms)
sql -c "INSERT INTO conditions VALUES (now(), 'Seattle', 20)" >/dev/null
echo "A new row is written after $(since "$start"), with the replicas that are left."
start=$(now_ms)
"$hypertide" cluster restart --dir "$dir" "$victim" >/dev/null
until "$hypertide" cluster status --dir "$dir" | grep -q 'under-replicated 0, joining 0'; do
    sleep 0.1
done
echo "$victim is started again, and has caught up after $(since "$start")."

echo
"$hypertide" cluster status --dir "$dir"
echo
echo "The cluster is running. Connect to any access node:"
grep psql "$target/demo.start" || true
echo "Without psql:  ${hypertide#"$PWD"/} sql --dir ${dir#"$PWD"/}"
sed -n 's/^console: /In a browser:  /p' "$target/demo.start"
echo "Stop it:       scripts/demo.sh --stop"
echo "Read on:       docs/README.md"
