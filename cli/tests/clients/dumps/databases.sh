# shellcheck shell=bash
# Functions of the jobs that dump and restore. Each takes the URL of a database first.
scripts=$(dirname "${BASH_SOURCE[0]}")

sql() { psql -XqAt -v ON_ERROR_STOP=1 --dbname "$@"; }

load() { sql "$1" -f "$scripts/$2.sql" >/dev/null; }

# Creates a database beside the given one, and prints its URL.
new_database() {
    sql "$1" -c "DROP DATABASE IF EXISTS $2" -c "CREATE DATABASE $2"
    echo "${1%/*}/$2"
}

# Saves the output of the scripts in `reports`.
remember() { for report in "${reports[@]}"; do sql "$1" -f "$scripts/$report.sql" >"$report.expected"; done; }

# Compares a database with the remembered one.
compare() {
    for report in "${reports[@]}"; do sql "$1" -f "$scripts/$report.sql" | diff "$report.expected" -; done
    echo "equal: $2"
}

reports=(contents)
