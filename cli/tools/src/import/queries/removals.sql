-- The steps that can run before the last rows: the label, the statement that undoes the step, and whether OR REPLACE applies.
SELECT coalesce('constraint ' || quote_ident(conname) || ' on ' || name, 'index ' || indexrelid::regclass),
    coalesce('ALTER TABLE ' || name || ' DROP CONSTRAINT IF EXISTS ' || quote_ident(conname), 'DROP INDEX IF EXISTS ' || indexrelid::regclass), false
FROM tables t JOIN pg_index ON indrelid = t.oid LEFT JOIN pg_constraint ON conindid = indexrelid AND contype <> 'f'
-- An expression may call a function that the source still replaces.
WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, refclassid) = ('pg_class'::regclass, indexrelid, 'pg_proc'::regclass))
UNION ALL
SELECT label, 'DROP ' || label, prokind <> 'a' FROM routines
UNION ALL
SELECT format('constraint %I on domain %s', conname, name), format('ALTER DOMAIN %s DROP CONSTRAINT %I', name, conname), false
FROM types t JOIN pg_constraint ON contypid = t.oid AND convalidated
UNION ALL
SELECT 'row security of ' || name, format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY', name), false FROM tables WHERE relrowsecurity
