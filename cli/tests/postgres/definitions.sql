-- The texts of definitions have PostgreSQL's normal form, with and without `pretty`.
CREATE SCHEMA s;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE DOMAIN percent AS numeric(5,2) DEFAULT '50' CONSTRAINT ranged CHECK (VALUE BETWEEN 0 AND 100);
CREATE DOMAIN s.code AS varchar(8) DEFAULT 'x' CONSTRAINT formed CHECK (value ~ '^[a-z]+$' AND length(VALUE) < 8);
CREATE FUNCTION s.twice(n bigint, unit text DEFAULT 'm', since date DEFAULT '2020-1-2', k numeric DEFAULT -1) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n';
CREATE SEQUENCE s."Next";
CREATE TABLE d (id serial PRIMARY KEY, n bigint DEFAULT '0', i int DEFAULT '0', o int DEFAULT -1, b bigint DEFAULT 5, t text DEFAULT '', v varchar(9) DEFAULT '', c char(2) DEFAULT 'a', f float8 DEFAULT 1.50, yes bool DEFAULT 't', no bool DEFAULT FALSE, at timestamptz DEFAULT NOW(), ts timestamp DEFAULT current_timestamp, utc timestamp DEFAULT (now() at time zone 'utc'), day date DEFAULT '2020-1-2', span interval DEFAULT '90 min', later timestamptz DEFAULT now() + interval '1 day', doc jsonb DEFAULT '{"b":1,  "a":[]}', tags text[] DEFAULT '{}', list int[] DEFAULT ARRAY[]::int[], m mood DEFAULT 'low', p percent DEFAULT '1', u uuid DEFAULT gen_random_uuid(), k bigint DEFAULT nextval('s."Next"'), w text DEFAULT CAST('it''s' AS text) || 1, g numeric GENERATED ALWAYS AS (f*2+i) STORED);
SELECT attname, pg_get_expr(adbin, adrelid), pg_get_expr(adbin, adrelid, true) FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid = 'd'::regclass;
SELECT column_name::text, column_default::text, generation_expression::text FROM information_schema.columns WHERE table_name = 'd';
SELECT column_name::text FROM information_schema.columns WHERE column_default LIKE '%::character varying';
SELECT typname, typdefault, pg_get_expr(typdefaultbin, 0) FROM pg_type WHERE typname IN ('percent', 'code');
SELECT domain_name::text, domain_default::text FROM information_schema.domains WHERE domain_name IN ('percent', 'code');
SELECT pg_get_function_arguments('s.twice'::regproc), pg_get_function_arg_default('s.twice'::regproc, 2);
SELECT parameter_name::text, parameter_default::text FROM information_schema.parameters WHERE specific_schema = 's';

-- Checks.
CREATE TABLE t (id int NOT NULL, a int, b bigint, x numeric, f float8, name varchar(20) NOT NULL, note text, m mood, p percent, at timestamptz, doc jsonb, tags text[], ok bool);
ALTER TABLE t ADD CONSTRAINT c01 CHECK (x>0), ADD CONSTRAINT c02 CHECK (name in ('a','b')), ADD CONSTRAINT c03 CHECK (a between 1 and 5 and b <> 0 or not ok), ADD CONSTRAINT c04 CHECK ((a + b) * 2 - (a - 1) > a / (b * 2) % 3);
ALTER TABLE t ADD CONSTRAINT c05 CHECK (name != '' AND (note IS NULL OR note LIKE 'a%')), ADD CONSTRAINT c06 CHECK (m = 'low' OR p > 1), ADD CONSTRAINT c07 CHECK ((doc->>'n')::int > -1 AND doc ? 'n'), ADD CONSTRAINT c08 CHECK (CASE WHEN ok THEN a ELSE b END > 0);
ALTER TABLE t ADD CONSTRAINT c09 CHECK (coalesce(a, 0) < s.twice(a)), ADD CONSTRAINT c10 CHECK (note not in ('a', 'b') AND 'a' = any(tags)), ADD CONSTRAINT c11 CHECK ((a IS NULL) = (b IS NULL)), ADD CONSTRAINT c12 CHECK (length(trim(name)) > 0 AND position('@' in note) > 1);
ALTER TABLE t ADD CONSTRAINT c13 CHECK (a IS NOT DISTINCT FROM b OR NOT (ok AND a > 1)), ADD CONSTRAINT c14 CHECK (ok), ADD CONSTRAINT c15 CHECK (-a < floor(f) AND f >= 0.5 AND tags[1] || 'a' || a > '');
ALTER TABLE t ADD CONSTRAINT c16 CHECK (extract(year from at at time zone 'UTC') > 2000) NOT VALID;
SELECT conname, pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) FROM pg_constraint WHERE conrelid = 't'::regclass OR conname IN ('ranged', 'formed');
SELECT pg_get_expr(conbin, conrelid) FROM pg_constraint WHERE conname = 'c02';
SELECT regexp_replace(constraint_name, '^\d+_\d+', ''), check_clause::text FROM information_schema.check_constraints WHERE constraint_schema IN ('public', 's');
SELECT regexp_replace(constraint_name, '^\d+_\d+', ''), constraint_type::text, is_deferrable::text, nulls_distinct::text FROM information_schema.table_constraints WHERE table_name = 't' AND constraint_name !~ '^c';

-- Indexes, with the types of their expressions.
CREATE INDEX i1 ON t (LOWER(name), (a+b) DESC) INCLUDE (x) WHERE note is not null and x>0;
CREATE UNIQUE INDEX i2 ON t (((doc->>'n')::int), coalesce(x, 0)) WHERE ok;
CREATE INDEX i3 ON t (note COLLATE "C", (note || 'a') text_pattern_ops);
SELECT pg_get_indexdef(indexrelid), pg_get_indexdef(indexrelid, 0, true), pg_get_indexdef(indexrelid, 2, false), pg_get_indexdef(indexrelid, 2, true), pg_get_expr(indpred, indrelid) FROM pg_index WHERE indrelid = 't'::regclass;
SELECT pg_get_expr(indexprs, indrelid), indcollation FROM pg_index WHERE indexrelid IN ('i1'::regclass, 'i2'::regclass);
SELECT indexdef FROM pg_indexes WHERE tablename = 't';
SELECT attrelid::regclass::text, attnum, format_type(atttypid, atttypmod), attlen FROM pg_attribute WHERE attrelid IN ('i1'::regclass, 'i2'::regclass);

-- Conditions of triggers.
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER changed BEFORE UPDATE ON t FOR EACH ROW WHEN (OLD.name <> NEW.name AND NEW.x > 0 OR OLD.* IS DISTINCT FROM NEW.*) EXECUTE FUNCTION keep();
SELECT pg_get_triggerdef(oid), pg_get_triggerdef(oid, true) FROM pg_trigger WHERE tgname = 'changed';
SELECT action_condition::text FROM information_schema.triggers;

-- Views.
CREATE TABLE s.u (id int, label text);
CREATE VIEW v01 AS select * from s.u;
CREATE VIEW v02 (k, "N") AS select a, count(*) n from t where x>0 group by 1 having sum(b) > 1 order by n desc, a+1 limit 5;
CREATE VIEW v03 AS select t.a, l.*, 1 + 1, 'a' AS fixed from t left join s.u l on l.id = t.a and ok join d on d.id = t.id;
CREATE VIEW v04 AS select a, name from t union all select id, 'x' from s.u union all select 1, label from s.u;
CREATE VIEW v05 AS with w as (select a, b from t where ok), z as (select * from w) select * from z where exists (select 1 from s.u where u.id = z.a) and b > (select max(id) from s.u);
CREATE VIEW v06 AS select q.*, row_number() over (partition by a order by total desc) AS r, sum(total) over (order by a rows between 2 preceding and current row) AS moving from (select a, sum(x) total from t group by a) q;
CREATE VIEW v07 AS select distinct on (a) a, case when ok then 'y' end AS flag, date_trunc('day', at) AS day, a::text from t order by a, date_trunc('day', at);
CREATE VIEW v08 AS select string_agg(label, ',' order by t.a desc) AS labels, count(distinct b) filter (where ok) from t join s.u using (id), v01 where a not in (select id from d) group by a % 2, b::numeric;
CREATE MATERIALIZED VIEW v09 AS select a from t;
SELECT relname, pg_get_viewdef(oid), pg_get_viewdef(oid, true) FROM pg_class WHERE relname ~ '^v0';
SELECT definition FROM pg_views WHERE viewname = 'v02' UNION ALL SELECT definition FROM pg_matviews UNION ALL SELECT view_definition FROM information_schema.views WHERE table_name = 'v01';
SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE ev_class = 'v01'::regclass;

-- Conversions that change values, and other syntax.
CREATE FUNCTION pick(a text) RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION pick(a int, b int) RETURNS int LANGUAGE sql AS 'SELECT 2';
CREATE VIEW v10 AS select array[1.55, x]::numeric(3,1)[] AS e, array['abc', name]::varchar(2)[] AS w, 1.55::numeric(3,1) AS n, (-1.55)::numeric(3,1) AS o, percent '1.234' AS c, coalesce(p, p) AS p from t;
CREATE VIEW v11 AS select concat_ws('-', name, 'a') AS c, jsonb_extract_path_text(doc, 'b', 'c') AS j, pick(name), to_jsonb(t) AS r from t where name in (select label from s.u) and 'x' = any (select label from v01) and a < all (select n from d);
CREATE VIEW v12 AS select current_timestamp(3) AS c, interval '1' day AS i, substring(name from 2 for 3) AS s, substring(name, 2) AS u, substr(name, 1, 2) AS w, trim(leading 'a' from name) AS l from t;
CREATE VIEW v13 AS select 1 = any((select array_agg(id) from s.u)::int[]) AS e, '1.55'::numeric(3,1) AS n, array[p, p] AS p from t;
SELECT relname, pg_get_viewdef(oid), pg_get_viewdef(oid, true) FROM pg_class WHERE relname ~ '^v1';
CREATE TABLE e (a int DEFAULT NULL, v varchar(3) DEFAULT NULL, n text, at timestamp, days interval day DEFAULT '1');
CREATE INDEX i4 ON e ((lower(n) COLLATE "C"), a int4_ops, (at::date), (extract(year from at)));
SELECT attname, atthasdef, (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum)) FROM pg_attribute WHERE attrelid IN ('e'::regclass, 'i4'::regclass) AND attnum > 0;
SELECT pg_get_indexdef(indexrelid), pg_get_indexdef(indexrelid, 1, true), pg_get_expr(indexprs, indrelid) FROM pg_index WHERE indrelid = 'e'::regclass;
CREATE TABLE _e (a int);
SELECT typtype, count(DISTINCT typname) FROM pg_type WHERE typname ~ '^_*e$' AND typname NOT IN (SELECT relname FROM pg_class WHERE oid <> typrelid) GROUP BY 1;

-- Names follow the search path.
SET search_path = s;
SELECT pg_get_viewdef('public.v03'), (SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'c09');
SELECT column_default::text FROM information_schema.columns WHERE table_name = 'd' AND column_name IN ('id', 'k', 'm');
SET search_path = '';
SELECT pg_get_viewdef('public.v01'), pg_get_indexdef('public.i1'::regclass, 0, true);
RESET search_path;

-- System columns and row types.
SELECT attrelid::regclass::text, attname, atttypid, attstattarget, attlen, attnum, attbyval, attalign, attstorage, attnotnull FROM pg_attribute WHERE attnum < 0 AND attrelid::regclass::text IN ('s.u', 'v01', 'v09', 'i1', 'd_id_seq', 'pg_am', 'pg_roles');
SELECT relname, reltype::regtype::text, format_type(typarray, NULL), typrelid = c.oid, pg_type_is_visible(reltype) FROM pg_class c LEFT JOIN pg_type y ON y.oid = reltype WHERE relname IN ('u', 'v01', 'v09', 'i1', 'd_id_seq');
SELECT typname, typlen, typbyval, typtype, typcategory, typelem::regtype::text, typinput, typoutput, typreceive, typsubscript, typanalyze, typalign, typstorage FROM pg_type WHERE typname IN ('u', '_u');
SELECT 't'::regtype::text, 's.u[]'::regtype::text, to_regtype('_t')::text, to_regtype('u')::text, to_regtype('d_id_seq')::text;
SELECT pg_describe_object(classid, objid, 0), deptype FROM pg_depend WHERE classid = 'pg_type'::regclass AND refobjid IN ('v01'::regclass, 'v01'::regtype);
