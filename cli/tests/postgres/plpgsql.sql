-- The constructs of PL/pgSQL. `note` keeps a text, and `notes` returns and forgets all of them.
CREATE TABLE noted (n serial, line text);
CREATE FUNCTION note(line text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO noted (line) VALUES (line); END $$;
CREATE FUNCTION notes() RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
  RETURN QUERY SELECT line FROM noted ORDER BY n;
  DELETE FROM noted;
END $$;
CREATE VIEW notes AS SELECT string_agg(coalesce(line, 'NULL'), '; ' ORDER BY n) AS lines FROM notes() WITH ORDINALITY AS all_notes (line, n);
CREATE TYPE level AS ENUM ('low', 'high');
CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
CREATE TABLE sensors (id int PRIMARY KEY, name varchar(5) NOT NULL, gain numeric(4, 1) CHECK (gain > 0), level level, tags text[]);
INSERT INTO sensors VALUES (1, 'one', 1.5, 'low', '{a,b}'), (2, 'two', 2.5, 'high', NULL), (3, 'three', NULL, NULL, '{}');

-- Declarations and conversions.
DO $$ <<top>> DECLARE
  a int := 1.6; b CONSTANT text NOT NULL DEFAULT a + 1; c a%TYPE = '7'; d sensors.gain%TYPE := 1.26; e level := 'high';
  f timestamp(0) with time zone := '2024-01-01 00:00:00.6+00'; g double precision[] := '{1.5}'; h char(3) := 'x'; i boolean := 'yes';
  j interval day to hour := '1 day 2:30'; k jsonb := '{"a": 1}'; l regclass := 'sensors'; m bytea := 'ab'; "N" date := '2024-02-29'; o ALIAS FOR a;
BEGIN
  DECLARE a text := a || '!'; BEGIN PERFORM note(a || top.a); top.a := 5; END;
  PERFORM note(concat_ws(',', o, b, c, d, e, e > 'low', f AT TIME ZONE 'UTC', g, h, i, j, k ->> 'a', l, m, "N" + 1, pg_typeof(d)));
END top $$;
SELECT * FROM notes;
DO $$ DECLARE n sensors.name%TYPE := 'too long'; BEGIN END $$;
DO $$ DECLARE n int := 'x'; BEGIN END $$;
DO $$ DECLARE n smallint := 40000; BEGIN END $$;
DO $$ DECLARE n level := 'middle'; BEGIN END $$;
DO $$ DECLARE n positive; BEGIN END $$;
DO $$ DECLARE n positive := 1; BEGIN n := n - 1; END $$;
DO $$ DECLARE n int NOT NULL := 1; BEGIN n := NULL; END $$;
DO $$ DECLARE n int := id FROM sensors; BEGIN END $$;
DO $$ DECLARE n int; BEGIN n := 1, 2; END $$;

-- Errors at creation.
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ DECLARE n CONSTANT int := 1; BEGIN n := 2; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ DECLARE n int NOT NULL; BEGIN END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ DECLARE n int; n int; BEGIN END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ DECLARE n nothing; BEGIN END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ DECLARE n nothing%ROWTYPE; BEGIN END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN n := 1; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN IF false THEN SELEC 1; END IF; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN IF (true THEN END IF; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXIT; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ <<a>> BEGIN LOOP CONTINUE a; END LOOP; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ <<a>> BEGIN END b $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN RETURN 1; END $$;
CREATE FUNCTION bad() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN NEXT 1; END $$;
CREATE FUNCTION bad() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE '% %', 1; END $$;
CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXCEPTION WHEN bad_luck THEN END $$;

-- Branches and loops.
CREATE FUNCTION kind(n int) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  IF n < 0 THEN RETURN 'negative'; ELSIF $1 = 0 THEN RETURN 'zero'; ELSE NULL; END IF;
  CASE n WHEN 1, 2 THEN RETURN 'few'; WHEN 3 THEN NULL;
  ELSE CASE WHEN kind.n < 10 THEN RETURN 'some'; END CASE;
  END CASE;
END $$;
SELECT n, kind(n) FROM unnest(ARRAY[-1, 0, 2, 5]) n;
SELECT kind(id % 3), count(*) FROM sensors GROUP BY kind(id % 3);
SELECT kind(3);
SELECT kind(NULL);
DO $$ DECLARE t text := ''; n int := 0; BEGIN
  <<rows>> FOR i IN 1..4 LOOP
    FOR j IN REVERSE 9..1 BY 3 LOOP CONTINUE rows WHEN i = 2; EXIT rows WHEN i = 4; t := t || i || j || ' '; END LOOP;
  END LOOP rows;
  WHILE n < 3 LOOP n := n + 1; END LOOP;
  LOOP n := n * 2; EXIT WHEN n > 20; END LOOP;
  <<skipped>> BEGIN EXIT skipped; n := 0; END;
  FOR i IN 2147483646..2147483647 LOOP n := n + 1; END LOOP;
  FOR i IN 1..0 LOOP END LOOP;
  PERFORM note(t || n || FOUND);
END $$;
DO $$ DECLARE a int[]; x int; y text; s int[]; BEGIN
  a[1] := 5; a[4] := '8'; a[2] := a[1] + 1;
  FOREACH x IN ARRAY a LOOP PERFORM note(x::text); END LOOP;
  FOREACH s SLICE 1 IN ARRAY a LOOP PERFORM note(s::text); END LOOP;
  FOREACH x, y IN ARRAY ARRAY[(1, 'a'::text), (2, 'b'::text)] LOOP PERFORM note(y || x); END LOOP;
END $$;
SELECT * FROM notes;
DO $$ BEGIN FOR i IN 1..2 BY 0 LOOP END LOOP; END $$;
DO $$ BEGIN FOR i IN 1..NULL LOOP END LOOP; END $$;
DO $$ DECLARE x int; BEGIN FOREACH x IN ARRAY 1 LOOP END LOOP; END $$;
CREATE FUNCTION product(n int) RETURNS numeric LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN RETURN CASE WHEN n <= 1 THEN 1 ELSE n * product(n - 1) END; END $$;
CREATE FUNCTION is_even(n int) RETURNS boolean LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN n = 0 OR NOT is_even(n - 1); END $$;
SELECT product(25), is_even(301);
SELECT is_even(-1);

-- Records.
DO $$ DECLARE r record; s sensors%ROWTYPE; t sensors; v pg_namespace%ROWTYPE; BEGIN
  PERFORM note(concat(r IS NULL, s IS NULL, s.id IS NULL, v.nspname));
  FOR r IN SELECT * FROM sensors ORDER BY id LOOP PERFORM note(r::text || r.name); END LOOP;
  SELECT * INTO s FROM sensors WHERE id = 1;
  t := s; t.id := 4; t.gain := 9.99; t.tags[3] := 'c';
  INSERT INTO sensors VALUES (t.*);
  t.id := 5;
  INSERT INTO sensors SELECT t.*;
  PERFORM note(concat(to_jsonb(t), row_to_json(s), s IS DISTINCT FROM t, s = s, (t).level));
  SELECT 'x' AS name, s AS inner_row INTO r;
  PERFORM note(r.name || (r.inner_row).name);
  s := ROW(7, 'seven', 7, 'low', NULL);
  EXECUTE 'SELECT ($1).name || $1.id || $2' INTO r USING s, 1;
  PERFORM note(r::text);
END $$;
SELECT * FROM notes;
DELETE FROM sensors WHERE id > 3 RETURNING *;
DO $$ DECLARE r record; BEGIN r.a := 1; END $$;
DO $$ DECLARE r record; BEGIN SELECT 1 AS a INTO r; PERFORM r.b + 1; END $$;

-- Statements, FOUND and ROW_COUNT.
DO $$ DECLARE a int; b text; n bigint; c regclass; BEGIN
  SELECT id, name INTO STRICT a, b FROM sensors WHERE id = 2; PERFORM note(concat(a, b, FOUND));
  SELECT INTO a, b id, name FROM sensors WHERE false; PERFORM note(concat(a, b, FOUND));
  UPDATE sensors SET gain = gain WHERE id < 3; GET DIAGNOSTICS n = ROW_COUNT; PERFORM note(concat(n, FOUND));
  PERFORM FROM sensors WHERE id > n + 1; PERFORM note(FOUND::text);
  INSERT INTO sensors (id, name) VALUES (n, 'new') ON CONFLICT (id) DO UPDATE SET gain = n RETURNING gain INTO b; PERFORM note(b);
  EXECUTE format('SELECT count(*) FROM %I WHERE id > $1', 'sensors') INTO a USING 1; PERFORM note(a::text);
  EXECUTE 'CREATE TABLE made (a int); INSERT INTO made VALUES (1), (2)'; GET DIAGNOSTICS n := ROW_COUNT;
  CREATE TEMP TABLE copied ON COMMIT DROP AS SELECT made.a * n AS x FROM made;
  FOR a IN EXECUTE 'SELECT x + $1 FROM copied ORDER BY 1' USING 10 LOOP PERFORM note(a::text); END LOOP;
  FOR a IN DELETE FROM made WHERE made.a = 1 RETURNING made.a LOOP PERFORM note(a::text); END LOOP;
  SELECT oid::regclass INTO c FROM pg_class WHERE relname = 'made';
  IF EXISTS (SELECT 1 FROM made) AND to_regclass('made') = c THEN EXECUTE 'DROP TABLE ' || c; END IF;
  PERFORM note(to_regclass('made')::text);
END $$;
SELECT * FROM notes;
DO $$ DECLARE a int; BEGIN SELECT id INTO STRICT a FROM sensors; END $$;
DO $$ DECLARE a int; BEGIN EXECUTE 'SELECT 1 WHERE false' INTO STRICT a; END $$;
DO $$ DECLARE a int; BEGIN DELETE FROM sensors RETURNING id INTO a; END $$;
DO $$ BEGIN SELECT 1; END $$;
DO $$ BEGIN EXECUTE NULL; END $$;
DO $$ BEGIN EXECUTE 'COMMIT'; END $$;

-- Names of variables and columns. The same text has another meaning in each block.
DO $$ DECLARE id int := 9; BEGIN PERFORM id FROM sensors; END $$;
DO $$ #variable_conflict use_column
DECLARE id int := 9; n int; BEGIN FOR i IN 1..3 LOOP SELECT count(*) INTO n FROM sensors WHERE id > 1; END LOOP; PERFORM note(n::text); END $$;
DO $$ #variable_conflict use_variable
DECLARE id int := 9; n int; BEGIN FOR i IN 1..3 LOOP SELECT count(*) INTO n FROM sensors WHERE id > 1; END LOOP; PERFORM note(n::text); END $$;
SELECT * FROM notes;

-- Results.
CREATE FUNCTION halves(n int, OUT low int, OUT high numeric) LANGUAGE plpgsql AS $$ BEGIN low := n / 2; high := n - low; END $$;
SELECT halves(5), * FROM halves(7);
CREATE FUNCTION buckets(width int) RETURNS TABLE (bucket int, total bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
  bucket := -1; RETURN NEXT;
  RETURN QUERY SELECT id / width AS bucket, count(*) FROM sensors GROUP BY id / width ORDER BY bucket;
  RETURN QUERY EXECUTE 'SELECT $1, 0::bigint' USING width;
  RETURN;
END $$;
SELECT * FROM buckets(2);
SELECT id, b.* FROM sensors, buckets(id) b WHERE id > 2;
CREATE FUNCTION louder() RETURNS SETOF sensors LANGUAGE plpgsql AS $$
DECLARE s sensors; BEGIN FOR s IN TABLE sensors LOOP s.gain := s.gain * 1.11; RETURN NEXT s; END LOOP; RETURN QUERY TABLE sensors; END $$;
SELECT * FROM louder() WHERE level > 'low';
CREATE FUNCTION title(s sensors) RETURNS level LANGUAGE plpgsql AS $$ BEGIN RETURN coalesce(s.level, 'low'); END $$;
SELECT id, title(sensors) FROM sensors;
CREATE FUNCTION twice(x anyelement) RETURNS anyelement LANGUAGE plpgsql STRICT AS $$ DECLARE y x%TYPE := x; BEGIN RETURN x + y; END $$;
SELECT twice(1), twice(1.5), twice(interval '1 day'), twice(NULL::int);
CREATE FUNCTION pair() RETURNS record LANGUAGE plpgsql AS $$ BEGIN RETURN (1, 'a'::text); END $$;
SELECT * FROM pair() AS (a int, b text);
SELECT * FROM pair() AS (a int, b int);
CREATE FUNCTION names() RETURNS SETOF int LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT name FROM sensors; END $$;
SELECT names();

-- Errors and their handlers.
CREATE FUNCTION failure(command text, OUT state text, OUT message text, OUT detail text, OUT hint text, OUT rule text, OUT context text)
LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE command;
EXCEPTION WHEN OTHERS OR assert_failure THEN
  GET STACKED DIAGNOSTICS state = RETURNED_SQLSTATE, message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT,
    rule = CONSTRAINT_NAME, context = PG_EXCEPTION_CONTEXT;
END $$;
SELECT * FROM failure($q$DO $$ BEGIN RAISE '% %% % % %', true, NULL, ARRAY[1], (1, 'a b') USING ERRCODE = 'U0001', HINT = 'h', DETAIL = 1 + 1; END $$ $q$);
SELECT state, message, rule FROM failure($q$DO $$ BEGIN RAISE unique_violation USING CONSTRAINT = 'c'; END $$ $q$);
SELECT state, message FROM failure($q$DO $$ BEGIN ASSERT true; ASSERT NULL, 'not' || ' so'; END $$ $q$);
SELECT * FROM failure('INSERT INTO sensors VALUES (1, ''again'')');
SELECT * FROM failure('SELECT kind(id * 10) FROM sensors');
DO $$ DECLARE n int := 0; stack text; BEGIN
  PERFORM note('kept');
  BEGIN
    PERFORM note('undone'); n := 1;
    CREATE TABLE undone (a int);
    SET LOCAL application_name = 'undone';
    BEGIN n := n / (n - 1); EXCEPTION WHEN no_data_found THEN n := 2; WHEN data_exception THEN n := 3; RAISE; END;
  EXCEPTION WHEN SQLSTATE '22012' THEN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    PERFORM note(concat_ws(',', n, SQLSTATE, SQLERRM, to_regclass('undone'), current_setting('application_name') = 'undone', stack));
  END;
  FOR i IN 3..5 LOOP
    BEGIN INSERT INTO sensors VALUES (i, 'x'), (i + 1, 'y'); EXCEPTION WHEN unique_violation THEN PERFORM note('has ' || i); END;
  END LOOP;
  BEGIN CREATE TYPE level AS ENUM ('x'); EXCEPTION WHEN duplicate_object THEN NULL; END;
END $$;
SELECT * FROM notes;
DELETE FROM sensors WHERE id > 3 RETURNING id, name;
DO $$ BEGIN ASSERT false; EXCEPTION WHEN OTHERS THEN END $$;
DO $$ BEGIN RAISE; END $$;
DO $$ BEGIN RAISE 'a' USING MESSAGE = 'b'; END $$;

-- Cursors.
DO $$ DECLARE above SCROLL CURSOR (low int, high int) FOR SELECT id FROM sensors WHERE id BETWEEN low AND high ORDER BY id; c refcursor; n int; BEGIN
  FOR r IN above (high := 3, low := 2) LOOP PERFORM note(r.id::text); END LOOP;
  OPEN above (1, 3);
  FETCH LAST FROM above INTO n; MOVE BACKWARD 1 IN above; FETCH RELATIVE 2 - n FROM above INTO n; PERFORM note(n::text);
  MOVE FORWARD ALL IN above; FETCH above INTO n; PERFORM note(concat(n, FOUND));
  CLOSE above;
  OPEN c FOR EXECUTE 'SELECT $1' USING 8; FETCH c INTO n; PERFORM note(n::text);
END $$;
SELECT * FROM notes;
DO $$ DECLARE c refcursor; BEGIN CLOSE c; END $$;
DO $$ DECLARE c CURSOR FOR SELECT 1; BEGIN OPEN c; OPEN c; END $$;
CREATE FUNCTION opened(c refcursor, low int) RETURNS refcursor LANGUAGE plpgsql AS $$ BEGIN OPEN c FOR SELECT name FROM sensors WHERE id > low; RETURN c; END $$;
BEGIN;
SELECT opened('mine', 1);
FETCH ALL FROM mine;
COMMIT;

-- Transactions.
DO $$ BEGIN PERFORM note('lost'); RAISE 'stop'; END $$;
SELECT note('lost'), kind(id) FROM sensors;
CREATE PROCEDURE steps(INOUT done int) LANGUAGE plpgsql AS $$
DECLARE r record;
BEGIN
  FOR r IN SELECT id FROM sensors ORDER BY id LOOP
    PERFORM note('step ' || r.id);
    IF r.id = 2 THEN ROLLBACK; ELSE COMMIT AND CHAIN; done := done + 1; END IF;
  END LOOP;
END $$;
CALL steps(0);
DO $$ DECLARE n int := 10; BEGIN CALL steps(n); PERFORM note(n::text); COMMIT; PERFORM note('lost'); RAISE 'stop'; END $$;
SELECT * FROM notes;
BEGIN;
SELECT note('before');
SAVEPOINT s;
CALL steps(0);
ROLLBACK TO s;
COMMIT;
SELECT * FROM notes;
SELECT state FROM failure('CALL steps(0)');
DO $$ BEGIN COMMIT; EXCEPTION WHEN division_by_zero THEN END $$;
DO $$ BEGIN CALL steps(1 + 1); END $$;
TRUNCATE noted;

-- Functions that write run as often as the statement says.
CREATE FUNCTION traced(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN INSERT INTO noted (line) VALUES (n); RETURN nullif(n, 2); END $$;
SELECT traced(id) FROM sensors ORDER BY id LIMIT 2;
SELECT count(*) FROM (SELECT traced(7) FROM sensors) s;
SELECT coalesce(traced(4), 0), CASE WHEN false THEN traced(5) END, coalesce(1, traced(6));
SELECT * FROM notes;
INSERT INTO sensors VALUES (traced(8), 'eight') RETURNING traced(id + 1);
UPDATE sensors SET gain = traced(id * 10) WHERE id = 8 RETURNING gain;
INSERT INTO sensors VALUES (traced(1), 'again');
WITH gone AS (DELETE FROM sensors WHERE id = (SELECT traced(8)) RETURNING id) SELECT traced(-id) FROM gone;
CREATE TABLE filled AS SELECT traced(11);
SELECT * FROM notes;

-- Volatility.
CREATE FUNCTION seen_before() RETURNS bigint LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN (SELECT count(*) FROM noted); END $$;
CREATE FUNCTION seen_now() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM noted); END $$;
BEGIN;
INSERT INTO noted (line) VALUES ('first');
INSERT INTO noted (line) VALUES (seen_before());
SELECT traced(1), seen_before(), seen_now();
SELECT seen_before();
COMMIT;
SELECT * FROM notes;
CREATE FUNCTION sneaky() RETURNS void LANGUAGE plpgsql STABLE AS $$ BEGIN DELETE FROM noted; END $$;
SELECT sneaky();
BEGIN READ ONLY;
SELECT traced(1);
ROLLBACK;
CREATE FUNCTION in_tokyo() RETURNS text LANGUAGE plpgsql SET timezone = 'Asia/Tokyo' AS $$ BEGIN RETURN to_timestamp(0); END $$;
DO $$ BEGIN SET LOCAL timezone = 'UTC'; PERFORM note(in_tokyo()); PERFORM note(to_timestamp(0)::text); END $$;

-- The variables of triggers.
CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM note(concat_ws(',', TG_NAME, TG_WHEN, TG_LEVEL, TG_OP, TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_RELID::regclass, TG_NARGS, TG_ARGV[0],
    TG_ARGV[array_upper(TG_ARGV, 1)], pg_trigger_depth(), OLD, to_jsonb(NEW), OLD.id, NEW IS DISTINCT FROM OLD));
  IF TG_OP <> 'DELETE' THEN NEW.level := 'high'; NEW.gain := 1.25; END IF;
  RETURN coalesce(NEW, OLD);
END $$;
CREATE TRIGGER watched BEFORE INSERT OR UPDATE OR DELETE ON sensors FOR EACH ROW EXECUTE FUNCTION watch('a', 'b');
INSERT INTO sensors VALUES (9, 'nine') RETURNING *;
UPDATE sensors SET id = id WHERE id = 9;
DELETE FROM sensors WHERE id = 9;
SELECT * FROM notes;

-- A subquery does not repeat the calls of its outer rows.
SELECT n, (SELECT max(id) FROM sensors WHERE id < n) FROM (SELECT traced(3) AS n) s;
SELECT (SELECT traced(b.id) FROM sensors b WHERE b.id = a.id) FROM sensors a WHERE id = 1;
SELECT * FROM notes;
