-- as_psql.out is what `psql -X < as_psql.sql 2>&1` (version 15) prints on a new cluster.
\set ON_ERROR_STOP off
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE DOMAIN positive AS integer NOT NULL DEFAULT 1 CHECK (VALUE > 0);
CREATE TABLE t (id serial PRIMARY KEY, note varchar(20) UNIQUE, up integer REFERENCES t CHECK (up > 0));
CREATE INDEX ON t (up DESC);
CREATE VIEW "Odd.'view" AS SELECT id FROM t;
DROP TABLE IF EXISTS missing;
INSERT INTO t (note) VALUES (E'two\nlines'), ('日本語'), (E'a\tb\033'), (NULL) RETURNING id;
UPDATE t SET up = 1 WHERE false;
BEGIN; INSERT INTO t VALUES (1); COMMIT;
SELECT *, note AS "on two
lines" FROM t ORDER BY id;
SELECT note, id FROM t ORDER BY id;
SELECT FROM t;
SET TIME ZONE 'Asia/Tokyo';
SELECT timestamptz '2026-01-01 00:00Z', interval '1 day 2 hours', ARRAY['a b', NULL], (1, 'a'), true, 1.50;
-- The place of an error.
SELECT 1,
	'日本語', missing FROM t;
SELECT 'a long text before the place of the error, which is cut off', missing, 'and another one after it' FROM t;
SELECT missing, 'a long text after the place of the error, which is cut off' FROM t;
SELECT 1 +;
\x
SELECT * FROM t ORDER BY id;
SELECT * FROM t WHERE false;
\a
SELECT id, up FROM t ORDER BY id LIMIT 2;
\x off
\pset null '(it''s null)'
\g
\pset format csv
SELECT 'a,"b' AS "c,d", NULL;
\pset format aligned
\pset null ''
SELECT 1 AS a_name_of_some_length, 'value' AS b \gx
\t
SELECT 1, 2;
\t
COPY t (id, note) FROM STDIN;
7	semi;colon
\.
COPY t (id) FROM STDIN;
wrong
DROP TABLE t;
\.
\copy (SELECT id + 10, up FROM t ORDER BY id) to 'from to.csv' csv header
\copy t (id, up) from 'from to.csv' with (format csv, header)
COPY (SELECT count(*) FROM t) TO STDOUT;
CREATE FUNCTION twice(n integer) RETURNS integer LANGUAGE sql BEGIN ATOMIC
    SELECT 1;
    SELECT CASE WHEN true THEN n * 2 END;
END;
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE 'row %', twice(NEW.id) USING HINT = '\q';
    RAISE EXCEPTION 'no more';
END $$;
CREATE TRIGGER telling BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION tell();
INSERT INTO t VALUES (21);
\d
\dti t*
\d T
\d public."Odd.'"*
\d missing
\dn public
\dT mood
\dD
\df tw?ce
\sf tell
\sf+ tell()
\sv "Odd.'view"
\o made.sql
\copy (SELECT 'SELECT 42 AS included') to stdout
\o
\i made.sql
CREATE DATABASE other;
\c other
SELECT current_database()
