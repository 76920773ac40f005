#!/usr/bin/env bash
# Measures ingest and compression, and prints the table for docs/benchmarks.md.
set -euo pipefail
shopt -s inherit_errexit
binary=${1:?usage: scripts/bench/ingest.sh BINARY [ROWS]}
rows=${2:-2592000}
work=$(mktemp -d)
dir=$work/cluster

remove_cluster() {
    [ ! -d "$dir" ] || "$binary" cluster stop --dir "$dir" >/dev/null
    rm -rf "$dir"
}
trap 'remove_cluster; rm -rf "$work"' EXIT

sql() {
    "$binary" sql --dir "$dir" --format csv -c "$1" | tail -n 1
}

echo '| Protocol | Replicas | Rows/s | CPU seconds per million rows |'
echo '| --- | --: | --: | --: |'
for replicas in 2 1; do
    for protocol in flight copy; do
        remove_cluster
        "$binary" cluster start --dir "$dir" --base-port 0 >/dev/null
        "$binary" bench load --dir "$dir" --rows "$rows" --clients 4 --batch 50000 --through $protocol \
            --replication-factor $replicas >"$work/report"
        awk -v load="$protocol | $replicas" '$7 == "rows/s," { rate = $6 }
            $1 == "all" { printf "| %s | %s | %.2f |\n", load, rate, $3 }' "$work/report"
    done
done

sql "SELECT set_rebalancing(false)" >/dev/null
sql "ALTER TABLE cpu SET (timescaledb.compress, timescaledb.compress_segmentby = 'hostname')" >/dev/null
sql "SELECT compress_chunk(chunk) FROM show_chunks('cpu') chunk" >/dev/null
stored=$(sql "SELECT sum(after_compression_total_bytes) FROM hypertable_compression_stats('cpu')")
"$binary" bench gen --rows "$rows" --output "$work/cpu.csv" >/dev/null
awk -v stored="$stored" -v csv="$(wc -c <"$work/cpu.csv")" 'BEGIN {
    printf "\nOne compressed replica takes %.2f MB. The rows take %.0f MB as CSV, %.0f times as much.\n", stored / 1e6, csv / 1e6, csv / stored
}'
