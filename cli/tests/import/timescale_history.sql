-- Follows timescale_upgrade.sql: TimescaleDB 2.29 in a schema of its own, with aggregates whose raw rows have changed.
RESET search_path;
SET TimeZone = 'UTC';
CREATE SCHEMA extensions;
INSERT INTO pg_extension VALUES (16000, 'timescaledb', 10, 'extensions'::regnamespace, false, '2.29.2');
CREATE FUNCTION extensions.time_bucket(interval, timestamptz) RETURNS timestamptz LANGUAGE sql
    AS $$ SELECT date_trunc(CASE $1 WHEN '1 day' THEN 'day' ELSE 'month' END, $2, 'UTC') $$;
ALTER EXTENSION timescaledb ADD FUNCTION extensions.time_bucket;
CREATE FUNCTION day_of(timestamptz) RETURNS text LANGUAGE sql AS $$ SELECT 'extensions.time_bucket ' || Extensions.time_bucket('1 day', $1) $$;

CREATE PROCEDURE pg_temp.add_dimension(schema name, relation name, key name, type regtype) LANGUAGE sql AS $$
    INSERT INTO _timescaledb_catalog.hypertable VALUES (hashtext(relation), schema, relation);
    INSERT INTO _timescaledb_catalog.dimension VALUES (hashtext(relation), key);
    INSERT INTO timescaledb_information.dimensions VALUES (schema, relation, 1, key, type, '100 days')
$$;
-- An aggregate shows the rows of its last refresh.
CREATE PROCEDURE pg_temp.add_aggregate(name text, source text, materialized_only bool, query text) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('CREATE TABLE _timescaledb_internal.%1$I AS %2$s; CREATE VIEW %1$I AS TABLE _timescaledb_internal.%1$I', name, query);
    CALL pg_temp.add_dimension('_timescaledb_internal', name, 'b', 'timestamptz');
    INSERT INTO timescaledb_information.continuous_aggregates
    VALUES (split_part(source, '.', 1), split_part(source, '.', 2), 'public', name, materialized_only, false, '_timescaledb_internal', name, query);
END $$;

CREATE TABLE meters (id, factor) AS VALUES (1, 2), (2, 3);
CREATE TABLE power (time timestamptz NOT NULL, "Meter" int, watts float8);
CALL pg_temp.add_dimension('public', 'power', 'time', 'timestamptz');
INSERT INTO power SELECT time, id, 0.1 * id FROM generate_series(timestamptz '2021-04-28', '2021-05-08', '6 hours') AS time, meters;
INSERT INTO power VALUES ('2200-01-01', 1, 1);
CALL pg_temp.add_aggregate('days', 'public.power', true,
    $$SELECT extensions.time_bucket('1 day'::interval, time) AS b, "Meter", count(*), avg(watts) FROM public.power GROUP BY 1, 2$$);
CALL pg_temp.add_aggregate('months', '_timescaledb_internal.days', false,
    $$SELECT extensions.time_bucket('1 mon'::interval, b) AS b, sum(count) FROM public.days GROUP BY 1$$);
CALL pg_temp.add_aggregate('scaled', 'public.power', true,
    $$SELECT extensions.time_bucket('1 day'::interval, time) AS b, sum(watts * factor) FROM public.power JOIN public.meters ON id = "Meter" GROUP BY 1$$);
CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM power;
CREATE MATERIALIZED VIEW peak AS SELECT max(sum) FROM scaled;
-- Another order of additions, retention within a bucket, a DELETE, a wrong clock, and a row in a bucket that has not ended.
UPDATE _timescaledb_internal.days SET avg = avg + 1e-15;
DELETE FROM power WHERE time < '2021-05-02 12:00' OR "Meter" = 1 AND time::date = '2021-05-05';
INSERT INTO power VALUES ('1970-01-01', 1, 1), ('2200-01-01', 1, 1);

CREATE TABLE _hyper_4_1_chunk_compressed (_ts_meta_count int);
CREATE TABLE _timescaledb_catalog.compression_settings (compress_relid) AS VALUES ('_hyper_4_1_chunk_compressed'::regclass);
CREATE TABLE timescaledb_information.chunk_columnstore_settings (hypertable, segmentby) AS VALUES ('power'::regclass, 'Meter');

CREATE TABLE events (id uuid NOT NULL);
CALL pg_temp.add_dimension('public', 'events', 'id', 'uuid');
INSERT INTO timescaledb_information.hypertables VALUES ('public', 'power', true), ('public', 'events', false);
INSERT INTO events VALUES ('019b76da-a800-7000-8000-000000000000'), ('019c167f-cc00-7000-8000-000000000000');
INSERT INTO timescaledb_information.chunks SELECT 'public', 'events', '_timescaledb_internal', 'older', start, start + '7 days'
FROM unnest('{2026-01-01, 2026-02-01}'::timestamptz[]) AS start;
-- TimescaleDB refuses to compare its time column with a UUID of another version.
CREATE FUNCTION _timescaledb_internal.is_before(uuid, uuid) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
    ASSERT $2::text ~ '^.{14}7.{4}[89ab]', 'the bound is not of version 7';
    RETURN uuid_lt($1, $2);
END $$;
UPDATE pg_operator SET oprcode = '_timescaledb_internal.is_before'::regproc WHERE oprcode = 'uuid_lt'::regproc;
