-- The tables, and the views in $3, as JSON for `SourceTable`.
SELECT json_build_object(
    'oid', r.oid::int8, 'name', r.name, 'relation', CASE relkind WHEN 'r' THEN 'ONLY ' ELSE '' END || r.name,
    'columns', coalesce(c.list, '[]'), 'bytes', size.bytes, 'key', key.name, 'bounds', coalesce(key.bounds, '{}'),
    -- Before version 14, a range of pages costs a scan of the whole table.
    'pages', CASE WHEN current_setting('server_version_num')::int >= 140000 THEN size.pages ELSE 0 END
)::text
FROM relations r
LEFT JOIN (
    SELECT attrelid, json_agg(json_build_object(
        'name', quote_ident(attname), 'sql_type', format_type(atttypid, atttypmod), 'is_required', attnotnull,
        'generated', CASE WHEN attgenerated <> '' THEN expression END
    ) ORDER BY attnum) AS list
    FROM columns GROUP BY attrelid
) AS c ON attrelid = r.oid
CROSS JOIN LATERAL (
    SELECT coalesce(sum(pg_table_size(p.oid)), 0) AS bytes, coalesce(max(pg_relation_size(p.oid)), 0) / current_setting('block_size')::int AS pages
    FROM pg_class p WHERE p.oid = ANY (r.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(r.oid)))
) AS size
-- An indexed column in whose order the rows are stored, so that a range of it is cheap to read.
LEFT JOIN LATERAL (
    SELECT quote_ident(a.attname) AS name, histogram_bounds::text::text[] AS bounds
    FROM pg_index JOIN pg_attribute a ON (a.attrelid, a.attnum) = (indrelid, indkey[0])
        JOIN pg_stats s ON (schemaname, tablename, s.attname) = (r.nspname, r.relname, a.attname)
    WHERE indrelid = r.oid AND indisvalid AND indpred IS NULL AND attnotnull AND attgenerated = '' AND abs(correlation) > 0.9
        AND histogram_bounds IS NOT NULL AND pg_index_column_has_property(indexrelid, 1, 'orderable')
        AND atttypid = ANY ('{int4, int8, date, timestamp, timestamptz}'::regtype[])
    ORDER BY atttypid DESC, a.attnum LIMIT 1
) AS key ON true
WHERE r.kind = 'table' OR r.oid = ANY ($3::oid[])
ORDER BY r.oid
