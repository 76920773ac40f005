-- The populated materialized views, and the continuous aggregates in $3, as JSON for `SourceView`.
SELECT json_build_object(
    'oid', oid::int8, 'name', name, 'label', label, 'copy', 'hypertide_import.' || copy,
    'history', (
        SELECT free FROM generate_series(1, 99) AS n, format('%I.%I', nspname, (left(relname, 55 - length(concat(nullif(n, 1)))) || concat('_history', nullif(n, 1)))::name) AS free
        WHERE to_regclass(free) IS NULL ORDER BY n LIMIT 1
    ),
    'renaming', format('ALTER TABLE hypertide_import.%1$s SET SCHEMA %2$I; ALTER TABLE %2$I.%1$s RENAME TO %3$I', copy, nspname, relname),
    'adoption', CASE relkind WHEN 'm' THEN format('CREATE %s WITH (hypertide.prebuilt) AS %s', label, pg_get_viewdef(oid)) END
)::text
FROM relations, concat('copy_of_view_', oid) AS copy
WHERE relkind = 'm' AND relispopulated AND relnatts > 0 OR oid = ANY ($3::oid[])
ORDER BY oid
