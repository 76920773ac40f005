-- Bound bodies as pg_get_function_sqlbody shows them.
CREATE TABLE item (id int PRIMARY KEY, name text, code varchar(8), price numeric, seen timestamptz, n bigint);
CREATE TABLE part (id int, "Item" int, weight float8);
CREATE FUNCTION b01(t text, d date) RETURNS bool RETURN t <> 'it''s' AND d >= '2024-3-1' AND (NOT t LIKE 'a%' OR t IS NULL);
CREATE FUNCTION b02(list text[], at int) RETURNS bigint RETURN list[$2]::bigint + -1 + - $2;
CREATE FUNCTION b03(c float8) RETURNS float8 BEGIN ATOMIC RETURN c * 1.8 + 32; END;
CREATE FUNCTION b04(x int) RETURNS text BEGIN ATOMIC SELECT CASE WHEN x > 0 THEN 'up' WHEN x < 0 THEN 'down' END; END;
CREATE FUNCTION b05(x int) RETURNS numeric RETURN CASE x WHEN 1 THEN 1.5 ELSE coalesce(x, 0) END;
CREATE FUNCTION b06(x int, t text) RETURNS void BEGIN ATOMIC INSERT INTO item VALUES (x, t, 'c', 1); INSERT INTO part SELECT x + 1; INSERT INTO part (weight, id) VALUES (1, DEFAULT), (2, x); END;
CREATE FUNCTION b07(x int) RETURNS bigint BEGIN ATOMIC UPDATE item SET n = n + x, name = 'a' WHERE id = x RETURNING n; END;
CREATE FUNCTION b08(x int) RETURNS void BEGIN ATOMIC DELETE FROM item i USING part WHERE i.id = "Item" AND weight BETWEEN 1 AND x; END;
CREATE FUNCTION b09(x int) RETURNS SETOF item BEGIN ATOMIC SELECT * FROM item WHERE id IN (1, 2) AND code = 'a' AND seen > now() - interval '1 hour' ORDER BY name DESC, id NULLS FIRST LIMIT x OFFSET 1; END;
CREATE FUNCTION b10() RETURNS TABLE (a text, b bigint) BEGIN ATOMIC SELECT DISTINCT upper(name), count(*) AS total FROM item i LEFT JOIN part p ON p."Item" = i.id GROUP BY 1 HAVING sum(DISTINCT weight) > 0 ORDER BY total; END;
CREATE FUNCTION b11(x int) RETURNS bigint RETURN (SELECT max(n) FROM item WHERE id = x);
CREATE FUNCTION b12(x int) RETURNS bool BEGIN ATOMIC SELECT EXISTS (SELECT 1 FROM part WHERE id = x) OR x IN (SELECT id FROM item); END;
CREATE FUNCTION b13(x int) RETURNS bool RETURN b03(x) > 5000000000 AND x = ANY (ARRAY[1, 2]) AND x IS DISTINCT FROM 3 AND current_date > date '2020-01-01' IS TRUE;
CREATE FUNCTION b14(x int) RETURNS int BEGIN ATOMIC INSERT INTO item (id) VALUES (x) ON CONFLICT (id) DO UPDATE SET n = excluded.n WHERE item.n > 0 RETURNING id; END;
CREATE FUNCTION b15(x int) RETURNS int BEGIN ATOMIC SELECT 1; SELECT x; END;
CREATE SCHEMA lib;
CREATE TYPE lib.mood AS ENUM ('calm', 'wild');
CREATE TABLE lib.log (m lib.mood, c char(3), j jsonb);
CREATE FUNCTION b16(t text) RETURNS text BEGIN ATOMIC SELECT concat(j ->> 'a', '-', t::varchar(3), nullif(t, '')) FROM lib.log, item WHERE m = 'calm' AND c = 'ab' AND code NOT IN ('a', 'b'); END;
CREATE FUNCTION b17() RETURNS void BEGIN ATOMIC END;
SELECT proname, replace(pg_get_function_sqlbody(oid), E'\n', '/') FROM pg_proc WHERE proname ~ '^b[0-9]' ORDER BY 1;
-- Each shown definition creates the same routine again, also one with syntax that keeps its stored text.
CREATE FUNCTION c01(x int) RETURNS bigint BEGIN ATOMIC WITH w AS (SELECT x UNION SELECT 2) SELECT count(*) OVER () FROM w; END;
CREATE FUNCTION c02(int) RETURNS bigint RETURN (SELECT count(*) FROM item a WHERE EXISTS (SELECT FROM part a WHERE name = 'n' AND id > $1));
DO $$ DECLARE f oid; shown text; BEGIN FOR f IN SELECT oid FROM pg_proc WHERE proname ~ '^(b0|b1[0-5]|c01)' LOOP shown := pg_get_functiondef(f); EXECUTE shown; ASSERT shown = pg_get_functiondef(f), shown; END LOOP; END $$;
SELECT b06(1, 'n');
SELECT b01('b', '2025-01-01'), b02('{7,8}', 2), b03(10), b04(-1), b05(2), b12(1), b13(1), c01(1), c02(1);
SET search_path = lib;
SELECT replace(pg_get_functiondef('public.b11'::regproc), E'\n', '/');
RESET search_path;
-- The query of psql's \dL+.
SELECT lanname, lanpltrusted, lanplcallfoid::regprocedure, lanvalidator::regprocedure, laninline::regprocedure, description FROM pg_language l LEFT JOIN pg_description d ON d.classoid = l.tableoid AND d.objoid = l.oid WHERE lanplcallfoid != 0;
