#!/usr/bin/env bash
# Restores dumps of PostgreSQL with psql -f and pg_restore.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=../dumps/databases.sh
source "$(dirname "$0")/../dumps/databases.sh"
pg_restore --version

source=$(new_database "$POSTGRES_URL" restore_source)
load "$source" objects
sql "$source" -c 'CREATE ROLE restore_owner LOGIN' -c 'ALTER TABLE moods OWNER TO restore_owner'
remember "$source"
pg_dumpall --roles-only --dbname "$source" | grep -v "^CREATE ROLE $PGUSER;" | sql "$DATABASE_URL"

for option in --format=plain --column-inserts; do
    target=$(new_database "$DATABASE_URL" restore_target)
    pg_dump "$option" --file plain.sql "$source"
    sql "$target" -f plain.sql >/dev/null
    compare "$target" "$option"
done

pg_dump --format=custom --file custom "$source"
for option in --single-transaction --jobs=3; do
    pg_restore --exit-on-error --clean "$option" --dbname "$target" custom
    compare "$target" "$option"
done
[ "$(sql "$target" -c "INSERT INTO sites (name) VALUES ('new') RETURNING id, ticket, kind")" = '3|110|roof' ]
sql "$DATABASE_URL" -c 'DROP DATABASE restore_target'

if [ "$SERVER_KIND" = hypertide ]; then
    target=${DATABASE_URL%/*}/restore_source
    pg_restore --exit-on-error --create --section=pre-data --dbname "$DATABASE_URL" custom
    sql "$target" -c "SELECT create_hypertable('readings', 'time', create_default_indexes => false)"
    pg_restore --exit-on-error --section=data --section=post-data --dbname "$target" custom
    compare "$target" "as a hypertable"
fi
