-- Like remarks.sql, for the properties of roles and of the database. $4 is true if the import carries roles and grants over.
, remarks (is_left_out, label, reason) AS (
    SELECT true, format('attribute %s of %s', attribute, label), 'set it with ALTER ROLE'
    FROM roles, LATERAL (VALUES ('CREATEDB', rolcreatedb), ('CREATEROLE', rolcreaterole), ('REPLICATION', rolreplication)) AS a (attribute, is_set)
    WHERE is_set
    UNION ALL
    SELECT false, 'attribute BYPASSRLS of ' || label, 'only a new role gets it, for all databases of the target' FROM roles WHERE rolbypassrls
    UNION ALL
    SELECT true, format('superuser %I', rolname), 'the role that imports stands in for it' FROM pg_roles WHERE rolsuper AND oid <> 10 AND rolname <> current_user
    UNION ALL
    SELECT true, 'comment on ' || label, 'only comments within the database are imported' FROM roles WHERE shobj_description(oid, 'pg_authid') IS NOT NULL
    UNION ALL
    SELECT true, label, CASE WHEN is_of_superuser THEN 'superusers are not imported' ELSE 'that role has no rights in this database' END
    FROM memberships WHERE parent NOT IN (SELECT oid FROM grantees)
    UNION ALL
    SELECT NOT inherits, label, 'a membership has no options INHERIT and SET of its own' FROM memberships WHERE inherits <> rolinherit OR NOT can_set
    UNION ALL
    SELECT false, label, 'it applies to all databases of the target' FROM memberships WHERE parent::text IN ('pg_read_all_data', 'pg_write_all_data')
    UNION ALL
    SELECT true, 'owner of the database', format('set it with ALTER DATABASE ... OWNER TO %I', rolname)
    FROM database JOIN pg_roles r ON r.oid = datdba WHERE NOT rolsuper
    UNION ALL
    SELECT false, 'access to the database', 'PUBLIC cannot connect to the source, so the target''s own roles need GRANT CONNECT, too'
    WHERE NOT has_database_privilege('public', current_database(), 'CONNECT')
    UNION ALL
    SELECT true, 'restriction of ' || label, 'every role can use a type' FROM types WHERE NOT has_type_privilege('public', oid, 'USAGE')
    UNION ALL
    SELECT true, 'restriction of the owner of ' || label, 'the owner gets all privileges'
    FROM objects JOIN pg_roles r ON r.oid = owner
    WHERE NOT rolsuper AND acl IS NOT NULL AND NOT acl @> (
        SELECT item FROM unnest(acldefault(CASE split_part(granted, ' ', 1) WHEN 'table' THEN 'r' WHEN 'sequence' THEN 's' WHEN 'schema' THEN 'n' ELSE 'f' END::"char", owner)) AS item
        WHERE item::text !~ '^=')
    UNION ALL
    SELECT true, format('revoked default privileges of role %s', defaclrole::regrole), 'revoke them with ALTER DEFAULT PRIVILEGES'
    FROM pg_default_acl, unnest(acldefault(translate(defaclobjtype::text, 'S', 's')::"char", defaclrole)) AS item WHERE defaclnamespace = 0 AND NOT defaclacl @> item
)
SELECT * FROM remarks WHERE $4
UNION
SELECT true, concat('setting ', key, ' of ', CASE WHEN setrole <> 0 THEN 'role ' || setrole::regrole WHEN setdatabase = 0 THEN 'all roles' ELSE 'the database' END),
    'set it with ALTER DATABASE or ALTER ROLE'
FROM settings WHERE CASE WHEN $4 AND setrole IN (SELECT oid FROM roles) THEN false ELSE setrole = 0 OR setdatabase <> 0 OR $4 AND setrole IN (TABLE used) END
UNION
SELECT true, 'connection limit of the database', 'set it with ALTER DATABASE' FROM database WHERE datconnlimit >= 0
UNION
SELECT true, 'comment on the database', 'set it with COMMENT ON DATABASE' FROM database WHERE oid >= 16384 AND shobj_description(oid, 'pg_database') IS NOT NULL
ORDER BY 2
