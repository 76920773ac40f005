#!/usr/bin/env bash
# Dumps the server in each format, and restores the dumps into it and into PostgreSQL.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=../dumps/databases.sh
source "$(dirname "$0")/../dumps/databases.sh"
pg_dump --version

source=$(new_database "$DATABASE_URL" dump_source)
load "$source" objects
if [ "$SERVER_KIND" = hypertide ]; then load "$source" hypertables; fi
remember "$source"
pg_dump "$source" | sql "$POSTGRES_URL" >/dev/null
compare "$POSTGRES_URL" "in PostgreSQL"

if [ "$SERVER_KIND" = hypertide ]; then
    load "$source" aggregates
    reports+=(hypertable_settings)
    remember "$source"
    # The views fail for lack of time_bucket, but all tables arrive.
    target=$(new_database "$POSTGRES_URL" dump_aggregates)
    pg_dump "$source" | sql "$target" -v ON_ERROR_STOP=0 >/dev/null
    counts='SELECT (SELECT count(*) FROM metrics), count(*) FROM sketches'
    [ "$(sql "$target" -c "$counts")" = "$(sql "$source" -c "$counts")" ]
    sql "$POSTGRES_URL" -c 'DROP DATABASE dump_aggregates'
fi
for option in --format=plain --inserts; do
    target=$(new_database "$DATABASE_URL" dump_target)
    pg_dump "$option" "$source" | sql "$target" >/dev/null
    compare "$target" "$option"
done

pg_dump --format=custom --file custom "$source"
pg_restore --exit-on-error --clean --dbname "$target" custom
compare "$target" --clean
target=$(new_database "$DATABASE_URL" dump_target)
pg_restore --single-transaction --clean --if-exists --dbname "$target" custom
compare "$target" --single-transaction

target=$(new_database "$DATABASE_URL" dump_target)
# A dump of tables has their triggers, but no functions.
sql "$target" -c 'CREATE SCHEMA "Odd schema"' \
    -c "CREATE FUNCTION \"Odd schema\".bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'"
pg_dump --table '"it'\''s $$"' --table every_type "$source" | sql "$target" >/dev/null
[ "$(sql "$target" -c 'SELECT count(*) FROM every_type')" = 2 ]
if [ "$SERVER_KIND" = hypertide ]; then
    [ "$(sql "$target" -c 'SELECT num_dimensions, num_chunks FROM timescaledb_information.hypertables')" = '3|2' ]
fi
sql "$DATABASE_URL" -c 'DROP DATABASE dump_target'

pg_dump --format=directory --jobs 3 --file directory "$source"
pg_restore --exit-on-error --jobs 3 --create --clean --dbname "$DATABASE_URL" directory
compare "$source" "--jobs, --create"

sql "$source" -c "CREATE ROLE dump_owner LOGIN PASSWORD 'a password' IN ROLE pg_read_all_data" -c 'ALTER TABLE claims OWNER TO dump_owner'
pg_dumpall >all.sql
sql "$DATABASE_URL" -c 'DROP DATABASE dump_source' -c 'DROP ROLE dump_owner'
# The first role and its database exist.
grep -Ev "^CREATE (ROLE $PGUSER;|DATABASE $PGDATABASE )" all.sql | sql "$DATABASE_URL" >/dev/null
compare "$source" pg_dumpall
owner="SELECT tableowner, pg_has_role(tableowner, 'pg_read_all_data', 'member') FROM pg_tables WHERE tablename = 'claims'"
[ "$(sql "$source" -c "$owner")" = 'dump_owner|t' ]
sql "$DATABASE_URL" -c 'DROP DATABASE dump_source' -c 'DROP ROLE dump_owner'
