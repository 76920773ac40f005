-- Writes the tables of this folder from the system catalog of a PostgreSQL 15 server:
--     psql --no-psqlrc --dbname postgres --file generate.sql
\set ON_ERROR_STOP on
SET search_path = pg_catalog;

-- Schema, name, OID, kind, shared, and the columns as name:type with ! for NOT NULL. The domains of information_schema
-- become their base types, all texts among them text, and anyarray becomes an array of texts.
COPY (
    SELECT relnamespace::regnamespace, relname, c.oid, relkind, relisshared, string_agg(attname || ':' || CASE
        WHEN t.typtype = 'd' AND t.typcategory = 'S' THEN 'text'
        WHEN t.typname IN ('anyarray', '_pg_statistic') THEN '_text'
        ELSE coalesce(base.typname, t.typname) END || CASE WHEN attnotnull THEN '!' ELSE '' END, ' ' ORDER BY attnum)
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
        LEFT JOIN pg_type base ON base.oid = t.typbasetype
    WHERE c.oid < 16384 AND relkind IN ('r', 'v') AND attnum > 0 AND relname !~ '^_'
    GROUP BY c.oid ORDER BY 1, 2
) TO STDOUT \g relations.tsv

COPY (
    SELECT oid, typalign, typstorage, typdelim, typelem, typcollation, typsubscript::oid, typinput::oid, typoutput::oid,
        typreceive::oid, typsend::oid, typmodin::oid, typmodout::oid, typanalyze::oid
    FROM pg_type WHERE oid < 10000 AND typrelid = 0 ORDER BY oid
) TO STDOUT \g type_details.tsv

COPY (SELECT oid, oprcanmerge, oprcanhash, oprcom, oprnegate FROM pg_operator ORDER BY oid) TO STDOUT \g operator_details.tsv
COPY (SELECT word, catcode, barelabel FROM pg_get_keywords()) TO STDOUT \g keywords.tsv

-- These have all columns of their tables.
COPY (TABLE pg_opclass ORDER BY oid) TO STDOUT \g pg_opclass.tsv
COPY (TABLE pg_opfamily ORDER BY oid) TO STDOUT \g pg_opfamily.tsv
COPY (
    SELECT * FROM pg_collation WHERE collname IN ('default', 'C', 'POSIX', 'ucs_basic') ORDER BY oid
) TO STDOUT \g pg_collation.tsv
COPY (
    SELECT rngtypid, rngsubtype, rngmultitypid, rngcollation, rngsubopc, rngcanonical::oid, rngsubdiff::oid
    FROM pg_range ORDER BY 1
) TO STDOUT \g pg_range.tsv
