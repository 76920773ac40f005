-- Rows from texts.
CREATE TABLE t (n int, a text DEFAULT 'x\ny', b text);
CREATE FUNCTION as_row(written text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE r t; BEGIN r := written; RETURN to_json(r); END $$;
SELECT as_row('(1,a,)'), as_row(' (,"", b ) '), as_row('(2,"a,""b"")",\,c)');
SELECT as_row('(1,a)');
SELECT as_row('(1,a,b,c)');
SELECT as_row('(x,a,b)');
SELECT as_row('(1,a,"b)');
SELECT as_row('(1,a,b)c');
SELECT as_row('1');
DO $$ DECLARE r record; BEGIN r := '(1,a)'; END $$;
-- Backslashes as escapes in ordinary literals.
SET standard_conforming_strings = off;
SELECT 'a\\b\041' AS "x\y", 'it\'s; one', E'\\', text'\101', $q$'\101'$q$ /* ' */, N'\102'::text;
INSERT INTO t (n, b) VALUES (1, '\103');
CREATE VIEW escaped AS SELECT '\104' AS v;
CREATE FUNCTION in_body() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN '\105\''; END $$;
SELECT in_body();
DO $$ BEGIN INSERT INTO t VALUES (2, '\106'); EXECUTE $q$INSERT INTO t VALUES (3, '\107')$q$; END $$;
RESET standard_conforming_strings;
SELECT t.*, v, '\110' FROM t, escaped;
