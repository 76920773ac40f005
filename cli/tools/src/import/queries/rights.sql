-- Steps for roles, owners and grants. The role that imports stands in for the source's superusers, and no new role gets a
-- password or a special attribute but BYPASSRLS. $4 is the name of the target's database.
, database_changes (label, change, grantee, privilege, is_held) AS (
    SELECT format('revocation of %s on the database from PUBLIC', privilege), format('REVOKE %s ON DATABASE %I FROM PUBLIC', privilege, $4::text),
        'public'::name, privilege, false
    FROM unnest('{CONNECT, TEMPORARY}'::text[]) AS privilege WHERE NOT has_database_privilege('public', current_database(), privilege)
    UNION ALL
    SELECT format('privilege %s of %s on the database', privilege_type, name),
        format('GRANT %s ON DATABASE %I TO %s %s', privilege_type, $4, name, CASE WHEN bool_or(is_grantable) THEN 'WITH GRANT OPTION' END),
        CASE grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(grantee) END, privilege_type, true
    FROM database_grants JOIN grantees g ON g.oid = grantee WHERE grantee <> 0 OR privilege_type = 'CREATE' GROUP BY grantee, name, privilege_type
), steps (stage, label, needs, sql) AS (
    SELECT 'schemas', label, NULL, format('CREATE ROLE IF NOT EXISTS %s %s %s', name, CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END)
    FROM roles
    UNION
    -- These properties apply to all databases. A role that the target already has fails this step, and so keeps its own.
    SELECT 'schemas', properties, NULL, concat_ws(' ', 'CREATE ROLE', name, CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
        'CONNECTION LIMIT ' || rolconnlimit, 'VALID UNTIL ' || quote_literal(rolvaliduntil))
    FROM roles WHERE rolbypassrls OR rolconnlimit >= 0 OR rolvaliduntil IS NOT NULL OR rolconfig IS NOT NULL OR oid IN (SELECT member FROM memberships WHERE is_predefined)
    UNION
    SELECT 'details', 'attribute BYPASSRLS of ' || label, properties, format('ALTER ROLE %s BYPASSRLS', name) FROM roles WHERE rolbypassrls
    UNION
    SELECT 'details', label, CASE WHEN is_predefined THEN properties ELSE 'role ' || parent END,
        format('GRANT %s TO %s %s', parent, name, CASE WHEN is_admin THEN 'WITH ADMIN OPTION' END)
    FROM memberships WHERE parent IN (SELECT oid FROM grantees) AND (inherits OR can_set AND NOT rolinherit)
    UNION
    -- Settings come last, so that they reach no session of the import.
    SELECT 'jobs', concat('setting ', key, ' of ', label, CASE WHEN setdatabase <> 0 THEN ' in the database' END), CASE setdatabase WHEN 0 THEN properties ELSE label END,
        format('ALTER ROLE %s %s SET %I TO %s', name, CASE WHEN setdatabase <> 0 THEN format('IN DATABASE %I', $4) END, key, coalesce((
            SELECT string_agg(quote_literal(coalesce(replace(part[1], '""', '"'), lower(part[2]))), ', ')
            FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^", ]+)', 'g') AS part WHERE key = 'search_path'
        ), quote_literal(value)))
    FROM settings JOIN roles r ON r.oid = setrole
    UNION
    -- A role that does not own the database gets only a warning, which the check turns into an error.
    SELECT 'details', label, NULL, format('%s; DO %L', change, format(
        'BEGIN IF has_database_privilege(%L, current_database(), %L) <> %L THEN RAISE ''only the owner of the database can change that''; END IF; END',
        grantee, privilege, is_held))
    FROM database_changes
    UNION
    SELECT 'details', 'revocation of USAGE on schema public from PUBLIC', NULL, 'REVOKE USAGE ON SCHEMA public FROM PUBLIC; '
        'DO $$ BEGIN IF has_schema_privilege(''public'', ''public'', ''USAGE'') THEN RAISE ''only its owner can change that''; END IF; END $$'
    FROM schemas WHERE nspname = 'public' AND NOT has_schema_privilege('public', oid, 'USAGE')
    UNION
    SELECT 'details', 'owner of ' || o.label, o.label, format('ALTER %s OWNER TO %s', altered, r.name)
    FROM objects o JOIN roles r ON r.oid = owner WHERE altered IS NOT NULL
    UNION
    SELECT 'details', 'restriction of ' || label, label, format('REVOKE EXECUTE ON ROUTINE %s FROM PUBLIC', oid::regprocedure)
    FROM routines WHERE proacl IS NOT NULL AND NOT EXISTS (SELECT FROM aclexplode(proacl) WHERE grantee = 0)
    UNION
    SELECT 'details', format('privileges of %s on %s', g.name, label), label,
        string_agg(DISTINCT format('GRANT %s ON %s TO %s %s', privilege_type, granted, g.name, CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), '; ')
    FROM grants JOIN grantees g ON g.oid = grantee GROUP BY g.name, label
    UNION
    -- These come last, so that they apply to none of the imported objects.
    SELECT 'jobs', 'default privileges ' || clause, NULL, 'ALTER DEFAULT PRIVILEGES ' || clause
    FROM default_grants JOIN grantees g ON g.oid = grantee LEFT JOIN roles r ON r.oid = defaclrole,
        concat_ws(' ', 'FOR ROLE ' || r.name, 'IN SCHEMA ' || quote_ident(nspname), 'GRANT', privilege_type, 'ON',
            CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS' WHEN 'n' THEN 'SCHEMAS' ELSE 'TYPES' END,
            'TO', g.name, CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END) AS clause
)
SELECT * FROM steps ORDER BY label !~ '^(owner of schema|revocation)', label
