-- TimescaleDB's objects; follows scope.sql. Columns that only some versions have are read through to_jsonb.
, hypertables AS (
    SELECT t.oid, t.name, t.label, hypertable_schema, hypertable_name, compression_enabled,
        nullif((to_jsonb(h) ->> 'replication_factor')::int, -1) AS replicas
    FROM timescaledb_information.hypertables h JOIN tables t ON (nspname, relname) = (hypertable_schema, hypertable_name)
), aggregates AS (
    SELECT r.oid, r.name, r.label, nspname, relname, materialized_only, compression_enabled, view_definition,
        materialization_hypertable_schema AS hypertable_schema, materialization_hypertable_name AS hypertable_name,
        a.hypertable_schema AS source_schema, a.hypertable_name AS source_name
    FROM timescaledb_information.continuous_aggregates a JOIN relations r ON (nspname, relname) = (view_schema, view_name)
), dimensions AS (
    SELECT v.*, d.integer_now_func_schema, d.partitioning_func_schema, d.partitioning_func,
        coalesce('INTERVAL ' || quote_literal(time_interval), integer_interval::text) AS width
    FROM timescaledb_information.dimensions v
        JOIN _timescaledb_catalog.hypertable h ON (schema_name, table_name) = (hypertable_schema, hypertable_name)
        JOIN _timescaledb_catalog.dimension d ON (hypertable_id, d.column_name) = (h.id, v.column_name)
), times AS (
    SELECT * FROM dimensions WHERE dimension_number = 1
), stores AS (
    SELECT oid, replicas, name, label, 'hyper' || label AS needs, 'TABLE' AS kind, hypertable_schema, hypertable_name, compression_enabled FROM hypertables
    UNION ALL
    SELECT oid, NULL, name, label, label, 'MATERIALIZED VIEW', hypertable_schema, hypertable_name, compression_enabled FROM aggregates
)
