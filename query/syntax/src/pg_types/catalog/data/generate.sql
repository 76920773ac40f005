-- Writes the tables of this folder from the system catalog of a PostgreSQL 15 server:
--     psql --no-psqlrc --dbname postgres --file generate.sql
-- Types are written by their names in pg_type. Empty fields at the end of a line are left out.
\set ON_ERROR_STOP on
\pset format unaligned
\pset tuples_only on
SET search_path = pg_catalog;

CREATE FUNCTION pg_temp.fields(VARIADIC text[]) RETURNS text LANGUAGE sql AS
    $$ SELECT rtrim(array_to_string($1, E'\t', ''), E'\t') $$;
CREATE FUNCTION pg_temp.type_name(oid) RETURNS text LANGUAGE sql AS
    $$ SELECT typname::text FROM pg_type WHERE oid = $1 $$;
CREATE FUNCTION pg_temp.type_names(oid[]) RETURNS text LANGUAGE sql AS
    $$ SELECT string_agg(typname, ' ' ORDER BY n)
       FROM unnest($1) WITH ORDINALITY AS a (id, n) JOIN pg_type ON oid = id $$;

-- OID, name, category, preferred, element type of an array, array type, kind, length, input function, name in messages,
-- subtype of a range or range type of a multirange.
\o types.tsv
SELECT pg_temp.fields(t.oid::text, typname, typcategory, left(typispreferred::text, 1),
    CASE WHEN typsubscript = 'array_subscript_handler'::regproc THEN pg_temp.type_name(typelem) END,
    pg_temp.type_name(typarray), typtype, typlen::text, typinput::text,
    nullif(format_type(t.oid, NULL), typname), pg_temp.type_name(coalesce(r.rngsubtype, m.rngtypid)))
FROM pg_type t LEFT JOIN pg_range r ON r.rngtypid = t.oid LEFT JOIN pg_range m ON m.rngmultitypid = t.oid
WHERE typnamespace = 'pg_catalog'::regnamespace AND typrelid = 0
    AND (typelem = 0 OR (SELECT typrelid = 0 FROM pg_type e WHERE e.oid = t.typelem))
ORDER BY t.oid;

-- Source type, target type, context, method, OID of the function.
\o casts.tsv
SELECT pg_temp.fields(pg_temp.type_name(castsource), pg_temp.type_name(casttarget), castcontext, castmethod,
    nullif(castfunc, 0)::text)
FROM pg_cast
ORDER BY castsource, casttarget;

-- The functions that SQL can call. Others, such as the input function of a type, take or return internal types.
CREATE TEMP VIEW callable AS
SELECT p.*, coalesce(proargmodes, array_fill('i'::"char", ARRAY[pronargs])) AS modes,
    coalesce(proallargtypes, proargtypes::oid[]) AS types
FROM pg_proc p
WHERE pronamespace = 'pg_catalog'::regnamespace
    AND NOT EXISTS (
        SELECT FROM pg_type WHERE (oid = prorettype OR oid = ANY (proargtypes)) AND typtype = 'p'
            AND typname !~ '^(any.*|_?record|void)$');

-- OID, name, kernel, kind (f function, a aggregate, w window function, o ordered-set aggregate, h hypothetical-set
-- aggregate), argument types, result type, returns a set, strict, volatility, element type of VARIADIC, default values
-- separated by |, names of the arguments, names and types of the result's columns, direct arguments.
\o procedures.tsv
SELECT pg_temp.fields(p.oid::text, proname,
    CASE
        WHEN prokind = 'a' THEN proname
        WHEN prolang = 14 THEN concat_ws('_', proname, replace(pg_temp.type_names(proargtypes), ' ', '_'))
        ELSE prosrc
    END,
    coalesce(nullif(aggkind, 'n'), prokind), pg_temp.type_names(proargtypes), pg_temp.type_name(prorettype),
    left(proretset::text, 1), left(proisstrict::text, 1), provolatile, pg_temp.type_name(provariadic),
    (SELECT string_agg(regexp_replace(pg_get_function_arg_default(p.oid, n), '^''(.*)''::.*$', '\1'), '|' ORDER BY n)
        FROM generate_series(pronargs - pronargdefaults + 1, pronargs) AS n),
    (SELECT string_agg(proargnames[n], ' ' ORDER BY n) FROM generate_subscripts(modes, 1) AS n
        WHERE modes[n] IN ('i', 'b', 'v') AND proargnames[n] <> ''),
    (SELECT string_agg(proargnames[n] || ':' || pg_temp.type_name(types[n]), ' ' ORDER BY n)
        FROM generate_subscripts(modes, 1) AS n WHERE modes[n] IN ('o', 'b', 't')),
    CASE WHEN aggkind <> 'n' THEN aggnumdirectargs::text END)
FROM callable p LEFT JOIN pg_aggregate ON aggfnoid = p.oid
ORDER BY proname COLLATE "C", p.oid;

-- The other functions that types, access methods and languages refer to, with the first fields of procedures.tsv and no kernel.
\o type_functions.tsv
SELECT pg_temp.fields(oid::text, proname, '', prokind, pg_temp.type_names(proargtypes), pg_temp.type_name(prorettype),
    left(proretset::text, 1), left(proisstrict::text, 1), provolatile)
FROM pg_proc
WHERE oid NOT IN (SELECT oid FROM callable) AND (proname ~ '^enum_(in|out|recv)$' OR oid IN (
    SELECT unnest(ARRAY[typinput, typoutput, typreceive, typsend, typmodin, typmodout, typanalyze, typsubscript])
    FROM pg_type UNION SELECT amhandler FROM pg_am UNION SELECT unnest(ARRAY[lanplcallfoid, laninline]) FROM pg_language))
ORDER BY proname COLLATE "C", oid;

-- OID, name, left type (empty for a prefix operator), right type, result type, OID of the function.
\o operators.tsv
SELECT pg_temp.fields(o.oid::text, oprname, pg_temp.type_name(oprleft), pg_temp.type_name(oprright),
    pg_temp.type_name(oprresult), oprcode::oid::text)
FROM pg_operator o JOIN callable p ON p.oid = oprcode
WHERE oprnamespace = 'pg_catalog'::regnamespace
ORDER BY oprname COLLATE "C", o.oid;
\o
