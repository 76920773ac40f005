-- Steps for the objects of PostgreSQL, except for the tables themselves. $3 has the OIDs of continuous aggregates.
, sequences AS (
    SELECT r.*, seqtypid, c.relation, c.relation_label, c.attname, CASE deptype WHEN 'i' THEN c.attidentity END AS identity,
        format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %s', seqincrement, seqmin, seqmax, seqstart, seqcache,
            CASE WHEN seqcycle THEN 'CYCLE' END) AS options
    FROM relations r JOIN pg_sequence ON seqrelid = r.oid
        LEFT JOIN (pg_depend JOIN columns c ON (attrelid, attnum) = (refobjid, refobjsubid))
            ON (classid, objid) = ('pg_class'::regclass, r.oid) AND deptype IN ('a', 'i')
), constraints AS (
    SELECT c.*, t.name, t.label AS table_label, format('constraint %I on %s', conname, t.name) AS label
    FROM tables t JOIN pg_constraint c ON conrelid = t.oid WHERE contype IN ('p', 'u', 'c', 'f', 'x') AND conparentid = 0
), indexes AS (
    SELECT indexrelid AS oid, r.name, r.label AS table_label, 'index ' || indexrelid::regclass AS label
    FROM relations r JOIN pg_index ON indrelid = r.oid
    WHERE indisvalid AND indexrelid NOT IN (SELECT conindid FROM constraints WHERE contype <> 'f')
), triggers AS (
    SELECT t.*, r.name, r.label AS table_label, format('trigger %I on %s', tgname, r.name) AS label
    FROM relations r JOIN pg_trigger t ON tgrelid = r.oid
    WHERE NOT tgisinternal AND tgfoid::regproc::text !~ '^_timescaledb_'
), steps (stage, rank, label, needs, sql) AS (
    SELECT 'schemas', oid, label, NULL, format('CREATE SCHEMA IF NOT EXISTS %I', nspname) FROM schemas WHERE nspname <> 'public'
    UNION ALL
    SELECT 'schemas', oid, format('extension %I', extname), NULL, format('CREATE EXTENSION IF NOT EXISTS %I', extname)
    FROM pg_extension WHERE extname NOT IN ('plpgsql', 'timescaledb', 'pageinspect')
    UNION ALL
    SELECT 'types', oid, label, NULL, format('CREATE TYPE %s AS ENUM (%s)', name,
        (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid))
    FROM types t WHERE typtype = 'e'
    UNION ALL
    SELECT 'types', oid, label, NULL, format('CREATE TYPE %s AS (%s)', name,
        (SELECT string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', ' ORDER BY attnum)
        FROM pg_attribute WHERE attrelid = typrelid AND NOT attisdropped))
    FROM types WHERE typtype = 'c'
    UNION ALL
    SELECT 'types', oid, label, NULL,
        format('CREATE DOMAIN %s AS %s %s', name, format_type(typbasetype, typtypmod), CASE WHEN typnotnull THEN 'NOT NULL' END)
    FROM types WHERE typtype = 'd'
    UNION ALL
    SELECT 'types', oid, label, NULL, format('CREATE SEQUENCE %s AS %s %s', name, seqtypid::regtype, options)
    FROM sequences WHERE identity IS NULL
    UNION ALL
    SELECT 'routines', oid, label, NULL, regexp_replace(pg_get_functiondef(oid), '^CREATE OR REPLACE', 'CREATE')
    FROM routines WHERE prokind <> 'a'
    UNION ALL
    SELECT 'routines', oid, label, NULL, format('CREATE AGGREGATE %s.%I(%s) (%s)', pronamespace::regnamespace, proname,
        coalesce(nullif(pg_get_function_arguments(oid), ''), '*'),
        concat_ws(', ', 'SFUNC = ' || aggtransfn, 'STYPE = ' || aggtranstype::regtype, 'SSPACE = ' || aggtransspace,
            'INITCOND = ' || quote_literal(agginitval), 'FINALFUNC = ' || nullif(aggfinalfn::text, '-'),
            'FINALFUNC_EXTRA = ' || aggfinalextra, 'COMBINEFUNC = ' || nullif(aggcombinefn::text, '-'),
            CASE proparallel WHEN 's' THEN 'PARALLEL = safe' WHEN 'r' THEN 'PARALLEL = restricted' END))
    FROM routines JOIN pg_aggregate ON aggfnoid = oid
    UNION ALL
    SELECT CASE WHEN convalidated THEN 'routines' ELSE 'keys' END, c.oid, format('constraint %I on domain %s', conname, name), label,
        format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(c.oid))
    FROM types t JOIN pg_constraint c ON contypid = t.oid AND contype = 'c'
    UNION ALL
    SELECT 'columns', oid, 'default of ' || label, label, format('ALTER DOMAIN %s SET DEFAULT %s', name, pg_get_expr(typdefaultbin, 0))
    FROM types WHERE typtype = 'd' AND typdefaultbin IS NOT NULL
    UNION ALL
    SELECT 'columns', attrelid, 'default of ' || name, relation_label, format('ALTER TABLE %s ALTER %I SET DEFAULT %s', relation, attname, expression)
    FROM columns WHERE expression IS NOT NULL AND attgenerated = '' AND kind = 'table'
    UNION ALL
    SELECT 'columns', oid, label, relation_label, format('ALTER TABLE %s ALTER %I ADD GENERATED %s AS IDENTITY (SEQUENCE NAME %s %s)',
        relation, attname, CASE identity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, name, options)
    FROM sequences WHERE identity IS NOT NULL
    UNION ALL
    SELECT 'columns', oid, 'column of ' || label, label, format('ALTER SEQUENCE %s OWNED BY %s.%I', name, relation, attname)
    FROM sequences WHERE identity IS NULL AND relation IS NOT NULL
    UNION ALL
    SELECT CASE contype WHEN 'f' THEN 'dependents' ELSE 'keys' END, oid, label, table_label,
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(oid))
    FROM constraints
    UNION ALL
    -- The target skips some indexes with only a warning, which the cast turns into an error.
    SELECT 'keys', oid, label, table_label, format('%s; SELECT %L::regclass',
        replace(pg_get_indexdef(oid), ' ON ONLY ' || name, ' ON ' || name), oid::regclass)
    FROM indexes
    UNION ALL
    SELECT 'dependents', oid, label, NULL, format('CREATE %s %s %s AS %s %s', kind, name, 'WITH (' || array_to_string(reloptions, ', ') || ')',
        rtrim(pg_get_viewdef(oid), ';'), CASE relkind WHEN 'm' THEN 'WITH NO DATA' END)
    FROM relations WHERE relkind IN ('v', 'm') AND oid <> ALL ($3::oid[])
    UNION ALL
    SELECT 'dependents', oid, label, table_label, pg_get_triggerdef(oid) || CASE tgenabled WHEN 'O' THEN '' ELSE
        format('; ALTER TABLE %s %s TRIGGER %I', name, CASE tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, tgname) END
    FROM triggers
    UNION ALL
    SELECT 'details', oid, 'comment on ' || label, needs, format('COMMENT ON %s IS %L', label, description)
    FROM (
        SELECT 'pg_class', oid, 0, label, label FROM relations WHERE relkind <> 'f'
        UNION ALL SELECT 'pg_class', attrelid, attnum, 'column ' || name, relation_label FROM columns WHERE kind <> 'foreign table'
        UNION ALL SELECT 'pg_class', oid, 0, label, label FROM indexes
        UNION ALL SELECT 'pg_namespace', oid, 0, label, label FROM schemas WHERE nspname <> 'public'
        UNION ALL SELECT 'pg_type', oid, 0, label, label FROM types
        UNION ALL SELECT 'pg_proc', oid, 0, label, label FROM routines
        UNION ALL SELECT 'pg_constraint', oid, 0, label, label FROM constraints
        UNION ALL SELECT 'pg_trigger', oid, 0, label, label FROM triggers
    ) AS o (catalog, oid, part, label, needs) JOIN pg_description ON (classoid, objoid, objsubid) = (catalog::regclass, oid, part)
)
SELECT stage, label, needs, sql FROM steps ORDER BY rank, label
