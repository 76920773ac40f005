-- For each continuous aggregate: the name of a table for the buckets whose raw rows were dropped, and a query that returns the
-- condition for them if there are any. One bucket always starts before the first raw row; only a retention policy makes it suspect.
, roots AS (
    SELECT oid, source_schema, source_name FROM aggregates
    UNION
    SELECT r.oid, a.source_schema, a.source_name FROM roots r JOIN aggregates a
        ON (a.hypertable_schema, a.hypertable_name) = (r.source_schema, r.source_name)
)
SELECT a.oid, format('%I.%I', a.nspname, (left(a.relname, 55) || '_history')::name), format(
    'SELECT coalesce(%L || quote_literal(first), ''true'') FROM (SELECT %s AS first FROM %s) AS raw
     WHERE (SELECT count(DISTINCT v.%I) FROM %s v WHERE raw.first IS NULL OR v.%4$I <= raw.first) > (first IS NOT NULL AND %6$L)::int',
    format('%I < ', bucket.column_name),
    CASE time.column_type WHEN 'uuid'::regtype
        THEN format('to_timestamp((''x'' || left(replace(min(%I::text), ''-'', ''''), 12))::bit(48)::int8 / 1000.0)', time.column_name)
        ELSE format('min(%I)', time.column_name) END,
    h.name, bucket.column_name, a.name,
    NOT EXISTS (SELECT FROM timescaledb_information.jobs j
        WHERE (j.hypertable_schema, j.hypertable_name, proc_name) = (h.hypertable_schema, h.hypertable_name, 'policy_retention')))
FROM aggregates a JOIN times bucket USING (hypertable_schema, hypertable_name) JOIN roots r USING (oid)
    JOIN hypertables h ON (h.hypertable_schema, h.hypertable_name) = (r.source_schema, r.source_name)
    JOIN times time ON (time.hypertable_schema, time.hypertable_name) = (h.hypertable_schema, h.hypertable_name)
