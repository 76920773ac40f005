-- For each continuous aggregate: its `SourceBuckets` as JSON, a query that returns the condition for the buckets before the first
-- raw row, and an item of FROM with what a refresh is certain to compute.
, roots AS (
    SELECT oid, source_schema, source_name FROM aggregates
    UNION
    SELECT r.oid, a.source_schema, a.source_name FROM roots r JOIN aggregates a
        ON (a.hypertable_schema, a.hypertable_name) = (r.source_schema, r.source_name)
)
SELECT a.oid,
    json_build_object(
        'column', shown.name, 'is_materialized_only', a.materialized_only,
        'clock_step', CASE WHEN bucket.time_interval IS NULL THEN 'integer_now function of ' || h.name END,
        'is_running', coalesce(shown.name || ' > ' || clock.ago || quote_literal(clock.width), 'false'),
        'is_refreshed', (
            SELECT coalesce(string_agg(coalesce(shown.name || ' >= ' || clock.ago || quote_literal(config ->> 'start_offset'), 'true'), ' OR '), 'false')
            FROM timescaledb_information.jobs j
            WHERE proc_name = 'policy_refresh_continuous_aggregate' AND scheduled
                AND (j.hypertable_schema, j.hypertable_name) IN ((a.hypertable_schema, a.hypertable_name), (a.nspname, a.relname))
        )
    )::text,
    format('SELECT coalesce(%L || quote_literal(first), ''true'') FROM (SELECT %s AS first FROM %s) AS raw',
        shown.name || ' < ',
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
    LEFT JOIN LATERAL (SELECT quote_ident(attname) AS name FROM columns WHERE (attrelid, attname) = (a.oid, bucket.column_name)) AS shown ON true,
    -- The start of an expression for a past time, and the width of a bucket, which each version keeps elsewhere in its catalog.
    LATERAL (
        SELECT CASE WHEN bucket.time_interval IS NULL THEN quote_ident(time.integer_now_func_schema) || '.' || quote_ident(time.integer_now_func) || '() - bigint '
                ELSE format('timestamptz %L - interval ', now()) END AS ago,
            substring(a.view_definition FROM 'time_bucket\((?:bucket_width => )?[('']*([0-9][0-9a-z:. ]*)[''),]') AS width
    ) AS clock
