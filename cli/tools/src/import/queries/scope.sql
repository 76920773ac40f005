-- The objects to import; the start of every other query. $1 has the chosen schemas, $2 the OIDs of excluded relations.
-- A label, such as `table public.t`, names an object for the user, and for the steps that need it.
WITH RECURSIVE generated AS (
    SELECT classid, objid FROM pg_depend
    WHERE deptype = 'e' OR deptype = 'i' AND classid IN ('pg_proc'::regclass, 'pg_type'::regclass)
), schemas AS (
    SELECT n.*, format('schema %I', nspname) AS label FROM pg_namespace n
    WHERE nspname !~ '^(pg_|_timescaledb_|(information_schema|timescaledb_information|timescaledb_experimental|toolkit_experimental)$)'
        AND ($1::text[] = '{}' OR nspname = ANY ($1))
), relations AS (
    SELECT c.*, nspname, c.oid::regclass::text AS name, kind, kind || ' ' || c.oid::regclass AS label
    FROM pg_class c JOIN schemas n ON n.oid = relnamespace,
        LATERAL (SELECT CASE relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' WHEN 'S' THEN 'sequence'
            WHEN 'f' THEN 'foreign table' ELSE 'table' END AS kind) k
    WHERE relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND NOT relispartition AND c.oid <> ALL ($2::oid[])
        AND (c.tableoid, c.oid) NOT IN (TABLE generated)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE relkind = 'S' AND classid = c.tableoid AND objid = c.oid AND refobjid = ANY ($2))
), tables AS (
    SELECT * FROM relations WHERE kind = 'table'
), policies AS (
    SELECT p.*, t.name, t.label AS table_label, format('policy %I on %s', polname, t.name) AS label FROM tables t JOIN pg_policy p ON polrelid = t.oid
), columns AS (
    SELECT a.attrelid, attnum, attname, atttypid, atttypmod, attnotnull, attidentity, attgenerated, attcollation, attacl,
        r.name AS relation, r.label AS relation_label, r.kind, format('%s.%I', r.name, attname) AS name,
        pg_get_expr(adbin, adrelid) AS expression
    FROM relations r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
), types AS (
    SELECT t.*, t.oid::regtype::text AS name, 'type ' || t.oid::regtype AS label
    FROM pg_type t JOIN schemas n ON n.oid = typnamespace WHERE (t.tableoid, t.oid) NOT IN (TABLE generated)
), routines AS (
    SELECT p.*, CASE prokind WHEN 'p' THEN 'procedure ' WHEN 'a' THEN 'aggregate ' ELSE 'function ' END || p.oid::regprocedure AS label
    FROM pg_proc p JOIN schemas n ON n.oid = pronamespace WHERE (p.tableoid, p.oid) NOT IN (TABLE generated)
)
