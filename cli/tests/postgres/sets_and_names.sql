-- A custom setting stays known.
SELECT current_setting('app.tenant', true) IS NULL;
BEGIN;
SAVEPOINT before_tenant;
SET LOCAL app.tenant = '7';
ROLLBACK TO before_tenant;
SET LOCAL app.region TO DEFAULT;
ROLLBACK;
SET app.name = 'ann';
SET app.name TO DEFAULT;
RESET app.unset;
SELECT set_config('app.once', '1', true);
SELECT name, length(current_setting('app.' || name, true)) FROM unnest('{tenant,region,name,unset,once,never}'::text[]) name;

-- DISTINCT ON and WITH TIES beside functions that return rows.
CREATE TABLE tagged (id int PRIMARY KEY, device int, tags text[]);
INSERT INTO tagged VALUES (1, 1, '{a,b}'), (2, 1, '{e,d,c}'), (3, 2, '{f,g}'), (4, 2, '{}');
SELECT DISTINCT ON (device) device, unnest(tags) FROM tagged ORDER BY device, id DESC;
SELECT DISTINCT ON (device) upper(unnest(tags)) FROM tagged ORDER BY device, id LIMIT 3;
SELECT DISTINCT ON (device) device, unnest(tags) AS tag, generate_series(1, 2) FROM tagged ORDER BY device, tag;
SELECT DISTINCT ON (id) id, unnest(tags) FROM tagged;
SELECT id, ARRAY(SELECT DISTINCT ON (device) unnest(tags) FROM tagged WHERE id <= o.id ORDER BY device, id DESC) FROM tagged o;
SELECT * FROM (SELECT DISTINCT ON (device) unnest(tags) FROM tagged ORDER BY device, id FETCH FIRST ROW WITH TIES) s;
SELECT * FROM (SELECT unnest(tags) FROM tagged ORDER BY device FETCH FIRST ROW WITH TIES) s;

-- An alias renames columns, but not the fields of a row type.
CREATE FUNCTION all_tagged() RETURNS SETOF tagged STABLE LANGUAGE sql AS 'SELECT * FROM tagged';
SELECT row_to_json(x), to_jsonb(x.*), (x).a, (x).* FROM tagged x (a, b) WHERE a = 1;
SELECT row_to_json(x), (x).id FROM (VALUES (2), (9)) v (n) LEFT JOIN tagged x (device, id) ON device = n;
SELECT (x).id FROM (SELECT x FROM tagged x (a)) s;
SELECT row_to_json(x), (x).a FROM all_tagged() x (a) WHERE a = 1;
SELECT row_to_json(x) FROM (SELECT * FROM tagged) x (a) WHERE a = 1;
WITH w AS (SELECT * FROM tagged) SELECT row_to_json(x) FROM w x (a) WHERE a = 1;

-- The search path of a reader does not change a view.
CREATE VIEW tagged_names AS SELECT 'tagged'::regclass::text AS a, CAST('tagged' AS regclass)::text AS b, 'tagged'::pg_catalog.regclass::text AS c;
CREATE SCHEMA shadow;
CREATE TABLE shadow.tagged (id int);
SET search_path = shadow, public;
SELECT * FROM tagged_names;
RESET search_path;

CREATE TYPE urgency AS ENUM ('low', 'high');
SELECT json_agg(DISTINCT u), jsonb_agg(DISTINCT u) FROM unnest('{high,NULL,low,high}'::urgency[]) u;

-- A back reference repeats the text of its group, not its constraints.
SELECT p, regexp_match('aab', p) FROM unnest(ARRAY['(^a)\1', '(\ma)\1b', '(a(?=a))\1', '(^a)\1{2}', '(^)a\1', '(c*)d|\1b']) p;
