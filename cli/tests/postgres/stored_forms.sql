-- Rare forms of expressions, also in the texts that the catalog stores.
CREATE SCHEMA app;
CREATE TYPE app.mood AS ENUM ('sad', 'ok');
CREATE SEQUENCE app.s;
SET search_path = public, app;
SELECT mood('ok'), app.mood('sad'::text), interval(1) '1.26 s', '1.26 s'::interval(1);
SELECT mood('x');
SELECT mood(1);
CREATE TABLE t (i int, m mood DEFAULT mood('ok'), d interval DEFAULT interval(1) '1.26 s', e interval(2) DEFAULT '1.256 s');
CREATE VIEW v AS SELECT mood('sad'), interval(0) '1.6 s', nextval('s');
RESET search_path;
ALTER TYPE app.mood RENAME TO feeling;
ALTER SEQUENCE app.s RENAME TO "it's";
CREATE SEQUENCE app.s START 100;
INSERT INTO t (i) VALUES (1), (2), (2), (3) RETURNING *;
SELECT * FROM v;
ALTER SEQUENCE app."it's" SET SCHEMA public;
SELECT * FROM v;
DROP SEQUENCE "it's";
DROP SEQUENCE "it's" CASCADE;
SELECT * FROM v;
SELECT i FROM t ORDER BY i FETCH FIRST (1 + 1) ROWS WITH TIES;
SELECT i FROM t ORDER BY i OFFSET 1 FETCH NEXT (SELECT 1) ROW WITH TIES;
SELECT i FROM t FETCH FIRST (1) ROW WITH TIES;
SELECT i FROM t ORDER BY i LIMIT 1 FETCH FIRST ROW WITH TIES;
SELECT ROW('a b', NULL, '', 1), ('x', m) FROM t WHERE i = 1;

-- The values of older rows, and the results of ANALYZE.
ALTER TABLE t ADD n numeric DEFAULT 1.50, ADD f app.feeling DEFAULT 'sad', ADD w text DEFAULT 'a b', ADD none int;
SELECT attname, atthasmissing, attmissingval::text FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 3 ORDER BY attnum;
VACUUM t;
SELECT count(*) FROM pg_stats WHERE tablename = 't';
VACUUM ANALYZE t;
SELECT attname, null_frac, n_distinct, most_common_vals::text, most_common_freqs, histogram_bounds::text FROM pg_stats WHERE tablename = 't' ORDER BY 1;
