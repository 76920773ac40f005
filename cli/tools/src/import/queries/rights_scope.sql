-- Owners, grants, and the roles that can use the database; follows scope.sql. $3 has the OIDs of continuous aggregates.
, objects (label, altered, granted, owner, acl) AS (
    SELECT label, CASE WHEN nspname <> 'public' THEN label END, label, nspowner, nspacl FROM schemas
    UNION ALL
    SELECT label,
        -- This also finds a materialized view that has become a table.
        CASE WHEN oid = ANY ($3::oid[]) OR relkind = 'm' THEN 'table ' || name
            -- The sequence of a column follows its table.
            WHEN NOT EXISTS (SELECT FROM pg_depend WHERE relkind = 'S' AND (classid, objid) = ('pg_class'::regclass, r.oid) AND deptype IN ('a', 'i'))
            THEN label END,
        CASE relkind WHEN 'S' THEN label ELSE 'table ' || name END, relowner, relacl
    FROM relations r
    UNION ALL
    SELECT label, label, label, typowner, NULL FROM types
    UNION ALL
    SELECT label, label, 'routine ' || oid::regprocedure, proowner, proacl FROM routines
), default_grants AS (
    SELECT defaclrole, defaclobjtype, nspname, a.*
    FROM pg_default_acl LEFT JOIN schemas n ON n.oid = defaclnamespace, aclexplode(defaclacl) a
    WHERE (defaclnamespace = 0 OR n.oid IS NOT NULL) AND grantee <> defaclrole AND privilege_type <> 'MAINTAIN'
), grants AS (
    SELECT label, granted, a.* FROM objects, aclexplode(acl) a
    WHERE grantee <> owner AND privilege_type <> 'MAINTAIN' AND (label, grantee, privilege_type) <> ('schema public', 0, 'USAGE')
), database AS (
    SELECT * FROM pg_database WHERE datname = current_database()
), database_grants AS (
    SELECT a.* FROM database, aclexplode(datacl) a
), used (oid) AS (
    (SELECT owner FROM objects UNION SELECT grantee FROM grants UNION SELECT unnest(ARRAY[defaclrole, grantee]) FROM default_grants
        UNION SELECT grantee FROM database_grants UNION SELECT unnest(polroles) FROM policies
        UNION SELECT oid FROM pg_roles WHERE rolname ~ '^pg_'
            OR rolcanlogin AND $1 = '{}' AND has_database_privilege(oid, current_database(), 'CONNECT'))
    UNION SELECT member FROM pg_auth_members JOIN used ON roleid = used.oid
), roles AS (
    SELECT r.*, quote_ident(rolname) AS name, format('role %I', rolname) AS label,
        format('limits, settings and predefined roles of %I', rolname) AS properties
    FROM pg_roles r JOIN used USING (oid) WHERE NOT rolsuper AND rolname !~ '^pg_'
), grantees AS (
    SELECT oid, name FROM roles UNION ALL SELECT 0, 'PUBLIC' UNION ALL SELECT oid, quote_ident(rolname) FROM pg_roles WHERE rolname ~ '^pg_'
), memberships AS (
    -- From PostgreSQL 16 on, a membership has options of its own.
    SELECT member, m.name, m.properties, roleid::regrole AS parent, format('membership of %s in %s', m.name, roleid::regrole) AS label,
        bool_or(admin_option) AS is_admin, p.rolname ~ '^pg_' AS is_predefined, p.rolsuper AS is_of_superuser,
        coalesce(bool_or((to_jsonb(a) ->> 'inherit_option')::bool), m.rolinherit) AS inherits, m.rolinherit,
        coalesce(bool_or((to_jsonb(a) ->> 'set_option')::bool), true) AS can_set
    FROM pg_auth_members a JOIN roles m ON m.oid = member JOIN pg_roles p ON p.oid = roleid
    GROUP BY member, m.name, m.properties, m.rolinherit, roleid, p.rolname, p.rolsuper
), settings AS (
    SELECT setrole, setdatabase, split_part(setting, '=', 1) AS key, substr(setting, strpos(setting, '=') + 1) AS value
    FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setdatabase IN (0, (SELECT oid FROM database))
)
