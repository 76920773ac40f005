-- ctid and xmax. No answer depends on which of several rows PostgreSQL has stored first.
CREATE TABLE keyed (id int PRIMARY KEY, v int, doc jsonb, price numeric(8, 2), tags text[]);
INSERT INTO keyed SELECT i, i % 10, jsonb_build_object('i', i), i / 4.0, ARRAY['a', i::text] FROM generate_series(1, 100) i;
SELECT count(DISTINCT ctid), count(ctid) FROM keyed;
DELETE FROM keyed WHERE ctid = ANY (ARRAY(SELECT ctid FROM keyed WHERE v < 3 LIMIT 12));
DELETE FROM keyed WHERE v < 3 AND ctid IN (SELECT ctid FROM keyed WHERE v < 3 LIMIT 100);
SELECT count(*), min(v) FROM keyed;
UPDATE keyed SET v = -1 WHERE ctid = (SELECT ctid FROM keyed ORDER BY id DESC LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id, v;
WITH old AS (SELECT ctid FROM keyed ORDER BY id LIMIT 3 FOR UPDATE) DELETE FROM keyed USING old WHERE keyed.ctid = old.ctid;
SELECT min(id) FROM keyed;
SELECT count(*), count(b.ctid) FROM keyed a LEFT JOIN keyed b ON a.ctid = b.ctid AND b.v = 5;
SELECT count(*) FROM (SELECT ctid FROM keyed GROUP BY ctid) groups;
SELECT ctid IS NULL FROM keyed GROUP BY v;
SELECT ctid FROM keyed a, keyed b;
MERGE INTO keyed k USING (SELECT ctid AS at FROM keyed WHERE id = 55) s ON k.ctid = s.at WHEN MATCHED THEN DELETE;
CREATE FUNCTION finds_own_row() RETURNS int LANGUAGE plpgsql AS $$
DECLARE r record;
BEGIN
  INSERT INTO keyed VALUES (200, 1, '{"a": 1.0}', 1.5, '{}') RETURNING ctid AS at INTO r;
  RETURN (SELECT id FROM keyed WHERE ctid = r.at);
END $$;
SELECT finds_own_row();

-- Keys of each type, which an address holds.
CREATE TABLE texts (a varchar(9), b uuid, c date, v int, PRIMARY KEY (a, b, c));
INSERT INTO texts SELECT a, md5(a)::uuid, c::date, length(a) FROM unnest(ARRAY['', 'a,b)', 'é']) a, unnest(ARRAY['1969-01-01', 'infinity']) c;
SELECT a, c FROM texts WHERE ctid IN (SELECT ctid FROM texts WHERE v < 4) ORDER BY 1, 2;
DELETE FROM texts WHERE ctid = ANY (ARRAY(SELECT ctid FROM texts WHERE v = 4));
CREATE TABLE times (a timestamptz NOT NULL, b bool NOT NULL, c int2 NOT NULL, d int8 NOT NULL, v int);
INSERT INTO times SELECT a::timestamptz, v = 1, -v, v, v FROM unnest(ARRAY['-infinity', '1960-01-01 00:00:00.000001Z']) a, generate_series(1, 2) v, generate_series(1, 2);
DELETE FROM times WHERE ctid IN (SELECT ctid FROM times WHERE v = 1 LIMIT 3);
SELECT v, count(*) FROM times WHERE ctid IN (SELECT ctid FROM times) GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM times WHERE ctid = (SELECT ctid FROM times WHERE v = 2);
SELECT count(*) FROM times WHERE ctid = (SELECT ctid FROM times WHERE v = 3);

-- Identical rows.
CREATE TABLE plain (k int, name text, f float8, n numeric, doc json);
INSERT INTO plain SELECT i % 4, nullif('n' || i % 4, 'n0'), 'NaN', 1.0, '{}' FROM generate_series(1, 20) i;
SELECT count(DISTINCT ctid) FROM plain;
DELETE FROM plain WHERE ctid IN (SELECT ctid FROM plain WHERE k = 1 LIMIT 2) RETURNING k, name;
UPDATE plain SET name = 'one' WHERE ctid = (SELECT max(ctid) FROM plain WHERE k = 0) RETURNING k, name;
SELECT k, name, count(*) FROM plain GROUP BY 1, 2 ORDER BY 1, 2;
BEGIN;
INSERT INTO plain SELECT * FROM plain WHERE k = 2;
DELETE FROM plain a USING plain b WHERE a.ctid < b.ctid AND a.k = b.k AND a.k = 2;
SAVEPOINT s;
DELETE FROM plain WHERE ctid IN (SELECT ctid FROM plain WHERE k = 3 ORDER BY random() LIMIT 1);
SELECT k, count(*) FROM plain GROUP BY 1 ORDER BY 1;
ROLLBACK TO s;
COMMIT;
SELECT k, count(*) FROM plain GROUP BY 1 ORDER BY 1;
DELETE FROM plain WHERE ctid = (SELECT ctid FROM plain WHERE k = 3 LIMIT 1 FOR UPDATE SKIP LOCKED);
SELECT count(*) FROM plain a JOIN plain b ON a.ctid = b.ctid;
SELECT count(*), count(b.ctid) FROM plain a LEFT JOIN plain b ON a.ctid = b.ctid AND b.k = 3;
SELECT sum(c) FROM plain a, LATERAL (SELECT count(*) AS c FROM plain b WHERE b.k = a.k AND b.ctid > a.ctid) later;
SELECT count(*) FROM plain a WHERE EXISTS (SELECT FROM plain b WHERE b.k = a.k AND b.ctid < a.ctid);
DELETE FROM plain WHERE ctid IN (SELECT ctid FROM (SELECT ctid, row_number() OVER (PARTITION BY k) AS n FROM plain) s WHERE n > 2);
SELECT k, count(*) FROM plain GROUP BY 1 ORDER BY 1;
DELETE FROM plain WHERE ctid NOT IN (SELECT min(ctid) FROM plain GROUP BY k);
SELECT k, count(*), min(f), min(n), min(doc::text) FROM plain GROUP BY 1 ORDER BY 1;

-- Equal values with other bytes.
CREATE TABLE close (f float8, n numeric);
INSERT INTO close VALUES (0, 1.0), ('-0', 1.0), (0, 1.00), (0, 1.00);
DELETE FROM close WHERE ctid = (SELECT min(ctid) FROM close WHERE n::text = '1.00');
DELETE FROM close WHERE ctid = (SELECT min(ctid) FROM close WHERE f::text = '-0');
SELECT f::text, n::text FROM close ORDER BY 2;

-- A hypertable, partly compressed.
CREATE TABLE readings (time int NOT NULL, device text, v float8);
SELECT create_hypertable('readings', 'time', chunk_time_interval => 10);
INSERT INTO readings SELECT i % 30, 'd' || i % 2, 1 FROM generate_series(1, 90) i;
ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
SELECT compress_chunk(c) FROM show_chunks('readings', older_than => 20) c;
DELETE FROM readings WHERE time < 15 AND ctid = ANY (ARRAY(SELECT ctid FROM readings WHERE time < 15 LIMIT 7));
SELECT count(*) FROM readings;
DELETE FROM readings WHERE ctid NOT IN (SELECT min(ctid) FROM readings GROUP BY time, device) AND time >= 15;
SELECT count(*), count(DISTINCT time) FROM readings WHERE time >= 15;

-- Rules cannot read it.
ALTER TABLE keyed ADD CHECK (ctid IS NOT NULL);
CREATE INDEX ON keyed ((ctid::text));

-- Was the row new?
CREATE TABLE last (id int PRIMARY KEY, v int);
INSERT INTO last VALUES (1, 1), (3, 3) RETURNING id, xmax = 0 AS is_new;
INSERT INTO last VALUES (3, 4), (2, 2), (1, 0), (4, 4) ON CONFLICT (id) DO UPDATE SET v = excluded.v WHERE excluded.v > 0 RETURNING id, xmax = 0 AS is_new;
INSERT INTO last AS l VALUES (4, 5), (5, 5) ON CONFLICT (id) DO UPDATE SET v = 9 RETURNING *, l.xmax::text::int > 0 AS a, xmax <> 0 AS b, xmax = '0' AS c;
INSERT INTO last VALUES (6, 1) ON CONFLICT (id) DO UPDATE SET v = 9 RETURNING xmax;
INSERT INTO last VALUES (6, 1), (7, 1) ON CONFLICT DO NOTHING RETURNING id, xmax = 0;
WITH written AS (INSERT INTO last SELECT i, i FROM generate_series(5, 12) i ON CONFLICT (id) DO UPDATE SET v = 0 RETURNING xmax)
SELECT count(*) FILTER (WHERE xmax = 0), count(*) FILTER (WHERE xmax <> 0) FROM written;
CREATE FUNCTION doubles() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.id = 2 THEN RETURN NULL; END IF; NEW.v := 2 * NEW.v; RETURN NEW; END $$;
CREATE TRIGGER doubles BEFORE UPDATE ON last FOR EACH ROW EXECUTE FUNCTION doubles();
INSERT INTO last VALUES (2, 1), (20, 1), (3, 1) ON CONFLICT (id) DO UPDATE SET v = 5 RETURNING id, v, xmax = 0;
