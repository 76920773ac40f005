-- AFTER ROW triggers whose function is one INSERT. They run once for many rows, with the effect of one call for each.
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE readings (n int NOT NULL, device text, v numeric(6, 2), m mood, c char(3), doc jsonb, tags int[], at timestamptz);
SELECT create_hypertable('readings', 'n', chunk_time_interval => 100000);
CREATE TABLE latest (device text PRIMARY KEY, n int, v numeric(6, 2), m mood, trace text DEFAULT '', id serial);
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  -- The order of the rows of a device shows in its trace.
  INSERT INTO latest AS l (device, n, v, m) VALUES (NEW.device, new.n, NEW."v", NEW.m)
  ON CONFLICT (device) DO UPDATE SET n = NEW.n, v = l.v + excluded.v, m = NEW.m, trace = right(l.trace || ',' || NEW.n, 40)
  WHERE NEW.n % 7 <> 0;
  RETURN NULL;
END $$;
CREATE TRIGGER keep AFTER INSERT ON readings FOR EACH ROW EXECUTE FUNCTION keep();
INSERT INTO readings (n, device, v, m) SELECT i, 'd' || i * i % 5, i / 8.0, (ARRAY['low', 'high']::mood[])[i % 2 + 1] FROM generate_series(1, 30) i;
SELECT * FROM latest ORDER BY 1;
BEGIN;
INSERT INTO readings (n, device, v) VALUES (31, 'new', 1), (32, 'd0', 1), (33, 'new', 1), (34, 'new', 1);
SAVEPOINT s;
INSERT INTO readings (n, device, v) VALUES (36, 'new', 1), (37, 'other', 1), (38, 'new', 1);
ROLLBACK TO s;
COMMIT;
SELECT * FROM latest ORDER BY 1;
INSERT INTO readings (n, device, v) VALUES (40, 'a', 1), (41, NULL, 1), (43, 'b', 1);
INSERT INTO readings (n, device, v) VALUES (40, 'a', 9000), (41, 'b', 1), (43, 'a', 9000);
SELECT count(*) FROM latest;
INSERT INTO readings (n, device, v) SELECT i, 'x' || i % 3000, 1 FROM generate_series(100, 9099) i;
SELECT count(*), sum(n), sum(v), md5(string_agg(trace, ';' ORDER BY device)) FROM latest;
DROP TRIGGER keep ON readings;
TRUNCATE readings;

-- Logs, with whole rows and the variables of the trigger.
CREATE TABLE log (id serial PRIMARY KEY, what text, whole jsonb, written text, n bigint, day date DEFAULT '2026-01-01');
CREATE FUNCTION log_new() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO public.log (what, whole, written, n) VALUES (TG_OP || ' isn''t ' || TG_ARGV[0] || NEW.c, to_jsonb(NEW), NEW::text, CAST(NEW.v AS int)); RETURN NEW; END; $$;
CREATE FUNCTION log_old() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO log (what, whole, n, day) VALUES(TG_OP, row_to_json(OLD), CASE WHEN OLD.n = 0 THEN 0 ELSE 60 / OLD.n END, '2026-02-03'); RETURN OLD; END $$;
CREATE TRIGGER a AFTER INSERT ON readings FOR EACH ROW EXECUTE FUNCTION log_new('x');
CREATE TRIGGER b AFTER UPDATE OR DELETE ON readings FOR EACH ROW WHEN (OLD.n <> 2) EXECUTE FUNCTION log_old();
INSERT INTO readings SELECT i, nullif('d' || i, 'd1'), i * 1.5, 'high', 'a', '{"a": 1.0}', ARRAY[i, NULL], '2026-01-01 00:00Z' FROM generate_series(0, 4) i;
SELECT * FROM log ORDER BY id;
UPDATE readings SET v = 0;
DELETE FROM readings;
SELECT what, whole, n, day FROM log WHERE id > 5 ORDER BY 1, 3;
DROP TRIGGER a ON readings;
DROP TRIGGER b ON readings;

-- Each of these functions depends on what its earlier calls wrote.
CREATE TABLE source (k int, u int);
CREATE TABLE target (k int PRIMARY KEY, u int);
CREATE FUNCTION next_u() RETURNS int LANGUAGE sql AS 'SELECT coalesce(max(u), 0) + 1 FROM target';
CREATE FUNCTION effect(statement text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN
  EXECUTE format('CREATE OR REPLACE FUNCTION write() RETURNS trigger LANGUAGE plpgsql AS %L', 'BEGIN ' || statement || '; RETURN NULL; END');
  CREATE OR REPLACE TRIGGER write AFTER INSERT ON source FOR EACH ROW EXECUTE FUNCTION write();
  DELETE FROM target;
  INSERT INTO source VALUES (1, 10), (1, 11), (2, 10), (1, 13), (3, 11);
  RETURN (SELECT string_agg(t::text, ' ' ORDER BY k) FROM target t);
END $$;
SELECT effect('INSERT INTO target VALUES (NEW.*) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (NEW.k, NEW.u)');
SELECT effect('INSERT INTO target VALUES (NEW.k, (SELECT count(*) FROM target)) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (NEW.k, next_u()) ON CONFLICT (k) DO UPDATE SET u = excluded.u');
SELECT effect('INSERT INTO target VALUES (NEW.k, NEW.u) ON CONFLICT (k) DO UPDATE SET k = NEW.u');
SELECT effect('INSERT INTO target VALUES (NEW.k, 0) ON CONFLICT (k) DO UPDATE SET u = target.u + NEW.u');
SELECT effect('INSERT INTO target VALUES (NEW.k, OLD.u) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (NEW.k, DEFAULT) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (NEW.k, u) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (1, count(*)) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (NEW.k, NEW.u), (-NEW.k, 0) ON CONFLICT DO NOTHING');
SELECT effect('INSERT INTO target VALUES (7, 1) ON CONFLICT (k) DO UPDATE SET u = target.u + 1');
SELECT effect($$INSERT INTO target VALUES (NEW.k, length(E'a\'\\b')) ON CONFLICT DO NOTHING$$);
ALTER TABLE target ALTER u SET DEFAULT next_u();
SELECT effect('INSERT INTO target (k) VALUES (NEW.k) ON CONFLICT DO NOTHING');
ALTER TABLE target ALTER u DROP DEFAULT;
DELETE FROM target;
ALTER TABLE target ADD UNIQUE (u);
SELECT effect('INSERT INTO target VALUES (NEW.k, NEW.u) ON CONFLICT (k) DO UPDATE SET u = excluded.u');
SELECT effect('INSERT INTO target VALUES (NEW.k, NEW.u) ON CONFLICT DO NOTHING');
