-- For each continuous aggregate: the name of a table for the buckets whose raw rows were dropped, a query that returns the
-- condition for the buckets before the first raw row, and an item of FROM with what a refresh is certain to compute.
, roots AS (
    SELECT oid, source_schema, source_name FROM aggregates
    UNION
    SELECT r.oid, a.source_schema, a.source_name FROM roots r JOIN aggregates a
        ON (a.hypertable_schema, a.hypertable_name) = (r.source_schema, r.source_name)
)
SELECT a.oid, format('%I.%I', a.nspname, (left(a.relname, 55) || '_history')::name), format(
    'SELECT coalesce(%L || quote_literal(first), ''true'') FROM (SELECT %s AS first FROM %s) AS raw',
    format('%I < ', bucket.column_name),
    CASE time.column_type WHEN 'uuid'::regtype
        THEN format('to_timestamp((''x'' || left(replace(min(%I::text), ''-'', ''''), 12))::bit(48)::int8 / 1000.0)', time.column_name)
        ELSE format('min(%I)', time.column_name) END,
    h.name),
    format('(%s) AS computed (%s)',
        CASE WHEN (a.source_schema, a.source_name) = (r.source_schema, r.source_name) THEN rtrim(a.view_definition, ';')
            ELSE format('TABLE %s LIMIT 0', a.name) END,
        (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM columns WHERE attrelid = a.oid))
FROM aggregates a JOIN times bucket USING (hypertable_schema, hypertable_name) JOIN roots r USING (oid)
    JOIN hypertables h ON (h.hypertable_schema, h.hypertable_name) = (r.source_schema, r.source_name)
    JOIN times time ON (time.hypertable_schema, time.hypertable_name) = (h.hypertable_schema, h.hypertable_name)
