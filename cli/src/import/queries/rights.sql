-- Steps for roles, owners and grants. The role that imports stands in for the source's superusers, and no new role gets a
-- password or a special attribute. $3 has the OIDs of continuous aggregates.
, objects (label, altered, granted, owner, acl) AS (
    SELECT label, CASE WHEN nspname <> 'public' THEN label END, label, nspowner, nspacl FROM schemas
    UNION ALL
    SELECT label,
        -- This also finds a materialized view that has become a table.
        CASE WHEN oid = ANY ($3::oid[]) OR relkind = 'm' THEN 'table ' || name
            -- The sequence of a column follows its table.
            WHEN NOT EXISTS (SELECT FROM pg_depend WHERE relkind = 'S' AND (classid, objid) = ('pg_class'::regclass, r.oid) AND deptype IN ('a', 'i'))
            THEN label END,
        CASE relkind WHEN 'S' THEN label ELSE 'table ' || name END, relowner,
        -- Without its policies, these grants would show all rows.
        CASE WHEN NOT relrowsecurity THEN relacl END
    FROM relations r
    UNION ALL
    SELECT label, label, label, typowner, NULL FROM types
    UNION ALL
    SELECT label, label, label, proowner, proacl FROM routines
), default_grants AS (
    SELECT defaclrole, defaclobjtype, nspname, a.*
    FROM pg_default_acl LEFT JOIN schemas n ON n.oid = defaclnamespace, aclexplode(defaclacl) a
    WHERE (defaclnamespace = 0 OR n.oid IS NOT NULL) AND grantee <> defaclrole AND privilege_type <> 'MAINTAIN'
), grants AS (
    SELECT label, granted, a.* FROM objects, aclexplode(acl) a
    WHERE grantee <> owner AND privilege_type <> 'MAINTAIN' AND (label, grantee, privilege_type) <> ('schema public', 0, 'USAGE')
), used (oid) AS (
    (SELECT owner FROM objects UNION SELECT grantee FROM grants UNION SELECT unnest(ARRAY[defaclrole, grantee]) FROM default_grants)
    UNION SELECT member FROM pg_auth_members JOIN used ON roleid = used.oid
), roles AS (
    SELECT oid, quote_ident(rolname) AS name, format('role %I', rolname) AS label, rolcanlogin, rolinherit
    FROM pg_roles JOIN used USING (oid) WHERE NOT rolsuper AND rolname !~ '^pg_'
), grantees AS (
    SELECT oid, name FROM roles UNION ALL SELECT 0, 'PUBLIC'
), steps (stage, label, needs, sql) AS (
    SELECT 'schemas', label, NULL, format('CREATE ROLE IF NOT EXISTS %s %s %s', name, CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END)
    FROM roles
    UNION
    SELECT 'details', format('membership of %s in %s', m.name, r.name), r.label, format('GRANT %s TO %s', r.name, m.name)
    FROM pg_auth_members JOIN roles r ON r.oid = roleid JOIN roles m ON m.oid = member
    UNION
    SELECT 'details', 'owner of ' || o.label, o.label, format('ALTER %s OWNER TO %s', altered, r.name)
    FROM objects o JOIN roles r ON r.oid = owner WHERE altered IS NOT NULL
    UNION
    SELECT 'details', 'restriction of ' || label, label, format('REVOKE EXECUTE ON %s FROM PUBLIC', label)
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
SELECT * FROM steps ORDER BY label !~ '^owner of schema', label
