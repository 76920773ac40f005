-- Functions that run once for many rows, and those that must give up such an attempt.
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE DOMAIN small AS int CHECK (VALUE < 8);
CREATE TABLE t (n int, price numeric(6, 2), word varchar(8), m mood);
INSERT INTO t SELECT nullif(i, 5), i * 1.25, nullif('w' || i, 'w7'), (ARRAY['low', 'high']::mood[])[i % 2 + 1] FROM generate_series(0, 9) i;
CREATE FUNCTION clamp(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN IF n > 5000 THEN RETURN 5000; END IF; RETURN n; END $$;
SELECT sum(clamp(i)), sum(clamp(i)::bigint * i) FROM generate_series(1, 10000) i;
CREATE FUNCTION rate(n int, price numeric, word text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  total numeric(5, 1) := price * 3;
  note varchar(12);
  whole int;
BEGIN
  IF n = 0 THEN RETURN 'none';
  ELSIF 12 / n > 3 THEN
    DECLARE total text := 'inner'; BEGIN note := total || word; END;
  ELSIF n < 7 THEN whole := price; n := -n;
  ELSE
    CASE n % 3 WHEN 0, 1 THEN note := n; ELSE IF word IS NULL THEN RETURN NULL; END IF; total := 0; END CASE;
  END IF;
  RETURN concat_ws('|', n, total, note, whole);
END $$;
SELECT rate(n, price, word) FROM t ORDER BY price;
CREATE FUNCTION strictly(n int, word text) RETURNS numeric LANGUAGE plpgsql STRICT AS $$ BEGIN IF n < 3 THEN RETURN 1; END IF; RETURN coalesce(n, -1) / 2.0; END $$;
SELECT strictly(n, word), strictly(n, nullif(word, word)) FROM t ORDER BY price;
CREATE FUNCTION flip(m mood, n int) RETURNS mood LANGUAGE plpgsql AS $$ DECLARE o mood := 'low'; BEGIN IF m < 'high' AND n > 1 THEN o := 'high'; END IF; RETURN o; END $$;
SELECT flip(m, n)::text FROM t ORDER BY price;
CREATE FUNCTION pair(x anyelement) RETURNS anyarray LANGUAGE plpgsql AS $$ BEGIN IF x IS NULL THEN RETURN '{}'; END IF; RETURN ARRAY[x, x]; END $$;
SELECT pair(n), pair(price) FROM t ORDER BY price;
CREATE FUNCTION in_tokyo(n int) RETURNS text LANGUAGE plpgsql SET timezone = 'Asia/Tokyo' AS $$ BEGIN RETURN to_timestamp(n); END $$;
SELECT in_tokyo(n) FROM t ORDER BY price;

-- Errors.
CREATE FUNCTION narrow(n int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE s small; BEGIN s := n; RETURN s; END $$;
SELECT sum(narrow(n)) FROM t WHERE price < 9;
SELECT sum(narrow(n)) FROM t;
CREATE FUNCTION needs(n int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE s int NOT NULL := 0; BEGIN s := n; RETURN 1; END $$;
SELECT sum(needs(n)) FROM t;
CREATE FUNCTION forgets(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN IF n < 9 OR n IS NULL THEN RETURN 1; END IF; END $$;
SELECT sum(forgets(n)) FROM t;
CREATE FUNCTION unmatched(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN CASE WHEN n < 9 THEN RETURN 1; END CASE; RETURN 2; END $$;
SELECT sum(unmatched(n)) FROM t;
CREATE FUNCTION first_error(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN IF n > 3 THEN RETURN 1 / (n - n); END IF; RETURN 2147483647 + n; END $$;
SELECT sum(first_error(i)) FROM generate_series(1, 9) i;
CREATE FUNCTION catches(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN 10 / n; EXCEPTION WHEN division_by_zero THEN RETURN -1; END $$;
SELECT sum(catches(n)) FROM t;

-- Effects happen once, and in order.
CREATE SEQUENCE s;
CREATE FUNCTION draws(n int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE a int := nextval('s'); BEGIN IF n = 4 THEN RAISE NOTICE 'four'; END IF; RETURN a || '-' || nextval('s'); END $$;
SELECT string_agg(draws(i), ' ') FROM generate_series(1, 6) i;
CREATE TABLE seen (n int);
CREATE FUNCTION notes(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN IF n % 1500 = 0 THEN INSERT INTO seen VALUES (n); END IF; RETURN n; END $$;
SELECT sum(notes(i)) FROM generate_series(1, 3100) i;
SELECT * FROM seen ORDER BY 1;
