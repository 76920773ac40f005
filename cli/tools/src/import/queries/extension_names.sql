-- Schema and name of the functions, types and operator classes that the target has built in, but not in the schema of their extension.
, objects (classid, objid, namespace, name) AS (
    SELECT tableoid, oid, pronamespace, proname FROM pg_proc
    UNION ALL SELECT tableoid, oid, opcnamespace, opcname FROM pg_opclass
    UNION ALL SELECT tableoid, oid, typnamespace, typname FROM pg_type
)
SELECT nspname::text, name::text
FROM objects o JOIN pg_namespace n ON n.oid = namespace
    LEFT JOIN (pg_depend d JOIN pg_extension e ON e.oid = refobjid AND deptype = 'e')
        ON (d.classid, d.objid) = (o.classid, o.objid)
WHERE nspname !~ '^(pg_|_timescaledb_|public$)'
GROUP BY 1, 2
-- A name that the user has taken, too, stays as it is.
HAVING every(coalesce(extname IN ('timescaledb', 'timescaledb_toolkit', 'uuid-ossp', 'pgcrypto', 'pg_trgm') AND extnamespace = namespace, false))
