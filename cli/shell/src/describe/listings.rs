//! The queries of the commands that list objects. `o` is the object, and `n` its schema.

/// The parts of a query.
pub(super) struct ObjectListing {
    pub(super) title: &'static str,
    pub(super) columns: &'static str,
    /// Further columns for `+`.
    pub(super) details: &'static str,
    pub(super) from: &'static str,
    /// The expression that a pattern matches.
    pub(super) name: &'static str,
    /// For objects in schemas: the column with the schema, and the function that tests the search path.
    pub(super) schema: Option<(&'static str, &'static str)>,
    /// The condition that leaves out objects of the system.
    pub(super) of_users: &'static str,
    pub(super) order: &'static str,
}

pub(super) const RELATIONS: ObjectListing = ObjectListing {
    title: "List of relations",
    columns: r#"nspname "Schema", relname "Name",
        CASE relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' WHEN 'i' THEN 'index'
            WHEN 'S' THEN 'sequence' ELSE 'table' END "Type",
        pg_get_userbyid(relowner) "Owner""#,
    details: r#"CASE relpersistence WHEN 't' THEN 'temporary' ELSE 'permanent' END "Persistence",
        pg_size_pretty(pg_table_size(o.oid)) "Size", obj_description(o.oid, 'pg_class') "Description""#,
    from: "pg_class o",
    name: "relname",
    schema: Some(("relnamespace", "pg_table_is_visible")),
    of_users: "nspname NOT IN ('pg_catalog', 'information_schema')",
    order: "1, 2",
};

/// A further column of [`RELATIONS`] for indexes.
pub(super) const INDEXED_TABLE: &str = r#"(SELECT t.relname FROM pg_index JOIN pg_class t ON t.oid = indrelid WHERE indexrelid = o.oid) "Table""#;

pub(super) const PRIVILEGES: ObjectListing = ObjectListing {
    title: "Access privileges",
    columns: r#"nspname "Schema", relname "Name", array_to_string(relacl, chr(10)) "Access privileges""#,
    details: r#"pg_get_userbyid(relowner) "Owner""#,
    ..RELATIONS
};

pub(super) const FUNCTIONS: ObjectListing = ObjectListing {
    title: "List of functions",
    columns: r#"nspname "Schema", proname "Name", pg_get_function_result(o.oid) "Result data type",
        pg_get_function_arguments(o.oid) "Argument data types",
        CASE prokind WHEN 'f' THEN 'func' WHEN 'p' THEN 'proc' WHEN 'a' THEN 'agg' ELSE 'window' END "Type""#,
    details: r#"CASE provolatile WHEN 'v' THEN 'volatile' WHEN 's' THEN 'stable' ELSE 'immutable' END "Volatility",
        pg_get_userbyid(proowner) "Owner", CASE WHEN prosecdef THEN 'definer' ELSE 'invoker' END "Security",
        array_to_string(proacl, chr(10)) "Access privileges",
        (SELECT lanname FROM pg_language l WHERE l.oid = prolang) "Language", prosrc "Source code",
        obj_description(o.oid, 'pg_proc') "Description""#,
    from: "pg_proc o",
    name: "proname",
    schema: Some(("pronamespace", "pg_function_is_visible")),
    of_users: "nspname <> 'pg_catalog' AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))",
    order: "1, 2, 4",
};

pub(super) const TYPES: ObjectListing = ObjectListing {
    title: "List of data types",
    columns: r#"nspname "Schema", format_type(o.oid, NULL) "Name", obj_description(o.oid, 'pg_type') "Description""#,
    details: r#"(SELECT string_agg(enumlabel, chr(10) ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = o.oid) "Elements",
        pg_get_userbyid(typowner) "Owner", array_to_string(typacl, chr(10)) "Access privileges""#,
    from: "pg_type o",
    name: "typname",
    schema: Some(("typnamespace", "pg_type_is_visible")),
    ..RELATIONS
};

pub(super) const DOMAINS: ObjectListing = ObjectListing {
    title: "List of domains",
    columns: r#"nspname "Schema", typname "Name", format_type(typbasetype, typtypmod) "Type", '' "Collation",
        CASE WHEN typnotnull THEN 'not null' END "Nullable", typdefault "Default",
        (SELECT string_agg(pg_get_constraintdef(k.oid, true), ' ' ORDER BY conname)
            FROM pg_constraint k WHERE contypid = o.oid) "Check""#,
    details: r#"array_to_string(typacl, chr(10)) "Access privileges", obj_description(o.oid, 'pg_type') "Description""#,
    ..TYPES
};

pub(super) const SCHEMAS: ObjectListing = ObjectListing {
    title: "List of schemas",
    columns: r#"nspname "Name", pg_get_userbyid(nspowner) "Owner""#,
    details: r#"array_to_string(nspacl, chr(10)) "Access privileges", obj_description(o.oid, 'pg_namespace') "Description""#,
    from: "pg_namespace o",
    name: "nspname",
    schema: None,
    of_users: "nspname !~ '^(pg_|information_schema$)'",
    order: "1",
};

pub(super) const ROLES: ObjectListing = ObjectListing {
    title: "List of roles",
    columns: r#"rolname "Role name",
        concat_ws(', ', CASE WHEN rolsuper THEN 'Superuser' END, CASE WHEN NOT rolinherit THEN 'No inheritance' END,
            CASE WHEN rolcreaterole THEN 'Create role' END, CASE WHEN rolcreatedb THEN 'Create DB' END,
            CASE WHEN NOT rolcanlogin THEN 'Cannot login' END, nullif(rolconnlimit, -1) || ' connections',
            'Password valid until ' || rolvaliduntil) "Attributes",
        concat('{', (SELECT string_agg(g.rolname, ',' ORDER BY g.rolname)
            FROM pg_auth_members JOIN pg_roles g ON g.oid = roleid WHERE member = o.oid), '}') "Member of""#,
    details: r#"array_to_string(rolconfig, chr(10)) "Settings""#,
    from: "pg_roles o",
    name: "rolname",
    of_users: "rolname !~ '^pg_'",
    ..SCHEMAS
};

pub(super) const DATABASES: ObjectListing = ObjectListing {
    title: "List of databases",
    columns: r#"datname "Name", pg_get_userbyid(datdba) "Owner", pg_encoding_to_char(encoding) "Encoding",
        datcollate "Collate", array_to_string(datacl, chr(10)) "Access privileges""#,
    details: r#"pg_size_pretty(pg_database_size(datname)) "Size", shobj_description(o.oid, 'pg_database') "Description""#,
    from: "pg_database o",
    name: "datname",
    of_users: "true",
    ..SCHEMAS
};

pub(super) const EXTENSIONS: ObjectListing = ObjectListing {
    title: "List of installed extensions",
    columns: r#"extname "Name", extversion "Version", nspname "Schema", obj_description(o.oid, 'pg_extension') "Description""#,
    details: r#"pg_get_userbyid(extowner) "Owner""#,
    from: "pg_extension o JOIN pg_namespace n ON n.oid = extnamespace",
    name: "extname",
    ..DATABASES
};

pub(super) const SETTINGS: ObjectListing = ObjectListing {
    title: "List of configuration parameters",
    columns: r#"name "Parameter", concat(setting, unit) "Value""#,
    details: r#"vartype "Type", context "Context""#,
    from: "pg_settings o",
    name: "lower(name)",
    ..DATABASES
};
