-- Prints the relations of a database with their rows, in a form that PostgreSQL and Hypertide share.
SET timezone = 'UTC';
\set relations '(SELECT c.oid, c.oid::regclass::text COLLATE "C" AS name, relkind, relispopulated FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname IN (''public'', ''Odd schema'')) AS r'
SELECT name, relkind, relispopulated, obj_description(oid, 'pg_class') FROM :relations ORDER BY 1;
SELECT name, attname, format_type(atttypid, atttypmod), attnotnull, atthasdef, attidentity, attgenerated, col_description(oid, attnum)
    FROM :relations JOIN pg_attribute ON attrelid = oid WHERE attnum > 0 AND relkind IN ('r', 'v', 'm') ORDER BY 1, attnum;
SELECT name, conname, contype, convalidated, condeferred FROM :relations JOIN pg_constraint ON conrelid = r.oid ORDER BY 1, 2;
SELECT name, privilege_type FROM :relations JOIN pg_class c USING (oid), aclexplode(relacl) WHERE grantee = 0 ORDER BY 1, 2;
SELECT typname, format_type(typbasetype, typtypmod), typnotnull, typcollation, typdefault IS NULL, obj_description(t.oid, 'pg_type'),
    conname, convalidated, obj_description(c.oid, 'pg_constraint')
    FROM pg_type t JOIN pg_constraint c ON contypid = t.oid WHERE typnamespace <> 'information_schema'::regnamespace ORDER BY 1, conname;
SELECT name, tgname, tgfoid::regproc, tgtype, tgenabled, tgattr, tgargs, tgqual IS NULL, tgoldtable, obj_description(t.oid, 'pg_trigger')
    FROM :relations JOIN pg_trigger t ON tgrelid = r.oid WHERE NOT tgisinternal ORDER BY 1, 2;
SELECT sequencename, data_type, increment_by, max_value, cycle, last_value FROM pg_sequences ORDER BY 1;
SELECT format('SELECT %L, * FROM %s AS x ORDER BY to_json(x)::text COLLATE "C"', name, name)
    FROM :relations WHERE relkind IN ('r', 'v', 'm') AND relispopulated ORDER BY name \gexec
