#!/usr/bin/env bash
# pgbench: initializes its tables, and runs its transaction in each protocol. None may fail, and the balances must agree.
set -euo pipefail
pgbench --version | cut -d ' ' -f 3
pgbench --initialize --foreign-keys
for protocol in simple extended prepared; do
    pgbench --no-vacuum --client 3 --transactions 30 --protocol $protocol
done
[ "$(psql -Atc "SELECT count(*), sum(delta) = ALL (
    SELECT sum(abalance) FROM pgbench_accounts UNION SELECT sum(tbalance) FROM pgbench_tellers
    UNION SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history")" = '270|t' ]
pgbench --select-only --transactions 30
