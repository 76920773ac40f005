-- Stand-ins for TimescaleDB 2.13 with data nodes: tables with those columns of its views and catalog that an import reads.
CREATE FUNCTION time_bucket(interval, timestamptz) RETURNS timestamptz LANGUAGE sql AS $$ SELECT date_trunc('day', $2, 'UTC') $$;
ALTER EXTENSION plpgsql ADD FUNCTION time_bucket;
CREATE SCHEMA timescaledb_information;
CREATE SCHEMA _timescaledb_catalog;
CREATE SCHEMA _timescaledb_config;
CREATE SCHEMA _timescaledb_internal;

CREATE TABLE flow (time timestamptz NOT NULL, "Site" text NOT NULL, litres int, PRIMARY KEY ("Site", time));
CREATE TABLE _timescaledb_internal.older () INHERITS (flow);
CREATE TABLE newer () INHERITS (flow);
INSERT INTO _timescaledb_internal.older VALUES ('2021-05-03 00:00+00', 'weir', 1), ('2021-05-03 12:00+00', 'weir', 2);
INSERT INTO newer VALUES ('2021-05-04 00:00+00', 'weir', 4);
-- The raw rows of May 2 were dropped.
CREATE VIEW daily (day, litres) AS VALUES (timestamptz '2021-05-02 00:00+00', 9::int8), ('2021-05-03 00:00+00', 3), ('2021-05-04 00:00+00', 4);
CREATE TABLE ticks (n bigint NOT NULL);
CREATE FUNCTION tick() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT 300::bigint';
CREATE PROCEDURE sweep(id int, config jsonb) LANGUAGE plpgsql AS 'BEGIN NULL; END';

SET search_path = _timescaledb_catalog;
CREATE TABLE hypertable (id, schema_name, table_name) AS
VALUES (1, 'public'::name, 'flow'::name), (2, '_timescaledb_internal', 'store'), (3, 'public', 'ticks');
CREATE TABLE dimension (hypertable_id, column_name, integer_now_func_schema, partitioning_func_schema, partitioning_func) AS
VALUES (1, 'Site'::name, NULL::name, '_timescaledb_functions'::name, 'get_partition_hash'::name),
    (1, 'time', NULL, NULL, NULL), (2, 'day', NULL, NULL, NULL), (3, 'n', 'public', NULL, NULL);
CREATE TABLE _timescaledb_config.bgw_job (id, hypertable_id, proc_schema, proc_name, scheduled, config) AS
VALUES (1, NULL, '_timescaledb_functions'::name, 'policy_telemetry'::name, true, NULL::jsonb),
    (1000, 1, '_timescaledb_functions', 'policy_retention', false, '{"drop_after": "1 day", "hypertable_id": 1}'),
    (1001, 1, '_timescaledb_functions', 'policy_compression', true, '{"compress_after": "90 years", "hypertable_id": 1}'),
    (1002, 2, '_timescaledb_functions', 'policy_refresh_continuous_aggregate', true, '{"start_offset": "9 days", "end_offset": null}'),
    (1003, 3, '_timescaledb_functions', 'policy_retention', true, '{"drop_after": 1000}'),
    (1004, 3, '_timescaledb_functions', 'policy_reorder', true, '{}'),
    (1005, NULL, 'public', 'sweep', true, '{"reason": "it''s dusty"}');

SET search_path = timescaledb_information;
CREATE TABLE hypertables (hypertable_schema, hypertable_name, compression_enabled, replication_factor) AS
VALUES ('public'::name, 'flow'::name, true, 2::int2), ('public', 'ticks', false, NULL);
CREATE TABLE dimensions (
    hypertable_schema, hypertable_name, dimension_number, column_name, column_type, time_interval, integer_interval, integer_now_func, num_partitions
) AS VALUES ('public'::name, 'flow'::name, 1::int8, 'time'::name, 'timestamptz'::regtype, INTERVAL '1 day', NULL::int8, NULL::name, NULL::int2),
    ('public', 'flow', 2, 'Site', 'text', NULL, NULL, NULL, '3'),
    ('_timescaledb_internal', 'store', 1, 'day', 'timestamptz', '10 days', NULL, NULL, NULL),
    ('public', 'ticks', 1, 'n', 'bigint', NULL, 100, 'tick', NULL);
CREATE TABLE chunks (
    hypertable_schema, hypertable_name, chunk_schema, chunk_name, range_start, range_end, range_start_integer, range_end_integer, is_compressed
) AS VALUES ('public'::name, 'flow'::name, '_timescaledb_internal'::name, 'older'::name, timestamptz '2021-05-03 00:00+00',
        timestamptz '2021-05-04 00:00+00', NULL::int8, NULL::int8, true),
    ('public', 'flow', 'public', 'newer', '2021-05-04 00:00+00', '2021-05-05 00:00+00', NULL, NULL, false);
CREATE TABLE compression_settings (
    hypertable_schema, hypertable_name, attname, segmentby_column_index, orderby_column_index, orderby_asc, orderby_nullsfirst
) AS VALUES ('public'::name, 'flow'::name, 'Site'::name, 1::int2, NULL::int2, NULL, NULL), ('public', 'flow', 'time', NULL, '1', false, true);
CREATE TABLE continuous_aggregates (
    hypertable_schema, hypertable_name, view_schema, view_name, materialized_only, compression_enabled,
    materialization_hypertable_schema, materialization_hypertable_name, view_definition
) AS VALUES ('public'::name, 'flow'::name, 'public'::name, 'daily'::name, true, false, '_timescaledb_internal'::name, 'store'::name,
    $$ SELECT public.time_bucket('1 day'::interval, flow."time") AS day, sum(flow.litres) AS litres FROM public.flow
       GROUP BY (public.time_bucket('1 day'::interval, flow."time"));$$);
CREATE TABLE jobs AS
SELECT j.id AS job_id, proc_schema, proc_name, scheduled, config, INTERVAL '2 hours' AS schedule_interval, INTERVAL '0' AS max_runtime,
    3 AS max_retries, INTERVAL '5 minutes' AS retry_period, current_user::text::regrole AS owner, NULL::timestamptz AS next_start,
    schema_name AS hypertable_schema, table_name AS hypertable_name
FROM _timescaledb_config.bgw_job j LEFT JOIN _timescaledb_catalog.hypertable h ON h.id = hypertable_id;
