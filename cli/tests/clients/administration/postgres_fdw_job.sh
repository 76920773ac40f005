#!/usr/bin/env bash
# Reads and writes the server's tables from PostgreSQL.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=../dumps/databases.sh
source "$(dirname "$0")/../dumps/databases.sh"
sql "$POSTGRES_URL" -c "SELECT 'postgres_fdw of PostgreSQL ' || split_part(current_setting('server_version'), ' ', 1)"

sql "$DATABASE_URL" -c 'CREATE TABLE sites (id integer PRIMARY KEY, name varchar(20))' \
    -c 'CREATE TABLE readings (time timestamptz NOT NULL, site integer, value double precision)'
if [ "$SERVER_KIND" = hypertide ]; then sql "$DATABASE_URL" -c "SELECT create_hypertable('readings', 'time')"; fi

sql "$POSTGRES_URL" -v host="$PGHOST" -v port="$PGPORT" -v database="$PGDATABASE" -v user="$PGUSER" >answers <<'SQL'
CREATE EXTENSION postgres_fdw;
CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host :'host', port :'port', dbname :'database', batch_size '100');
CREATE USER MAPPING FOR CURRENT_USER SERVER remote OPTIONS (user :'user');
IMPORT FOREIGN SCHEMA public FROM SERVER remote INTO public;
INSERT INTO sites VALUES (0, 'roof'), (1, 'field');
INSERT INTO readings SELECT '2024-01-01 00:00+00'::timestamptz + n * interval '1 hour', n % 2, n FROM generate_series(1, 500) AS n;
ANALYZE readings;
SELECT count(*), sum(value) FROM (SELECT * FROM readings WHERE random() < 2) AS fetched;
SELECT name, max(value) FROM readings JOIN sites ON id = site WHERE time < '2024-01-02 00:00+00' GROUP BY 1 ORDER BY 1;
SELECT (SELECT name FROM sites WHERE id = n) FROM generate_series(0, 1) AS n;
SELECT (SELECT count(*) FROM readings WHERE random() < n) FROM generate_series(2, 3) AS n;
BEGIN;
UPDATE sites SET name = 'shed' WHERE id = 0 RETURNING name;
INSERT INTO readings SELECT * FROM readings;
SAVEPOINT a;
DELETE FROM readings;
ROLLBACK TO a;
SELECT id FROM sites WHERE name = 'shed' FOR UPDATE;
COMMIT;
SELECT count(*) FROM readings;
SQL
printf '%s\n' '500|125250' 'field|23' 'roof|22' roof field 500 500 shed 0 1000 | diff - answers
