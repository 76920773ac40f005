-- Steps for row security. A table has it before its first row; FORCE would shut out the import, and follows the rows.
SELECT 'routines', 'row security of ' || name, label, format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', name) FROM tables WHERE relrowsecurity
UNION ALL
SELECT 'details', 'forced row security of ' || name, label, format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', name) FROM tables WHERE relforcerowsecurity
UNION ALL
SELECT 'details', label, table_label, concat_ws(' ',
    format('CREATE POLICY %I ON %s', polname, name), CASE WHEN NOT polpermissive THEN 'AS RESTRICTIVE' END,
    'FOR', CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' WHEN '*' THEN 'ALL' END,
    'TO ' || named.list, 'USING (' || pg_get_expr(polqual, polrelid) || ')', 'WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')',
    -- A role that has lost a membership would escape a restriction.
    (SELECT '; DO ' || quote_literal('BEGIN IF EXISTS (SELECT 1 FROM pg_catalog.pg_roles WHERE rolname IN (' || string_agg(quote_literal(rolname), ', ')
            || ') AND NOT (' || named.test || ')) THEN RAISE ''a role that it restricts lacks its membership here''; END IF; END')
        FROM pg_roles m WHERE NOT polpermissive AND NOT rolsuper
            AND EXISTS (SELECT FROM unnest(polroles) AS parent WHERE parent <> 0 AND pg_has_role(m.oid, parent, 'USAGE'))))
FROM policies, LATERAL (
    SELECT string_agg(DISTINCT CASE WHEN rolsuper THEN 'CURRENT_USER' ELSE quote_ident(rolname) END, ', ') AS list,
        string_agg(format('pg_has_role(oid, %s, ''USAGE'')', CASE WHEN rolsuper THEN 'current_user' ELSE quote_literal(rolname) END), ' OR ') AS test
    FROM pg_roles r WHERE r.oid = ANY (polroles)
) AS named
UNION ALL
SELECT 'details', 'comment on ' || label, label, format('COMMENT ON %s IS %L', label, description)
FROM policies JOIN pg_description ON (classoid, objoid) = ('pg_policy'::regclass, oid)
ORDER BY 2
