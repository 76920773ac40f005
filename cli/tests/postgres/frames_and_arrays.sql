-- RANGE frames across changes of clocks and ends of months.
SET timezone = 'Europe/Berlin';
CREATE TABLE m (time timestamptz NOT NULL, device int, v int, price numeric(6,2));
SELECT create_distributed_hypertable('m', 'time', 'device');
INSERT INTO m SELECT day + i * interval '30 min', i % 2, nullif(i % 7, 3), nullif(i % 11, 4) * 0.25 FROM unnest('{2024-02-28,2024-03-30,2024-10-26}'::timestamptz[]) day, generate_series(0, 120) i;
SELECT time, n FROM (SELECT time, count(*) OVER (ORDER BY time RANGE '1 day' PRECEDING) n FROM m) s WHERE time BETWEEN '2024-10-27 01:30' AND '2024-10-27 03:30' ORDER BY time;
SELECT md5(string_agg(s::text, '' ORDER BY time)) FROM (SELECT time, count(v) OVER w, sum(v) OVER w, avg(price) OVER w, min(v) OVER w, max(time) OVER w, first_value(v) OVER w, nth_value(v, 2) OVER w, lag(v) OVER w, rank() OVER w FROM m WINDOW w AS (PARTITION BY device ORDER BY time RANGE '1 day' PRECEDING)) s;
SELECT md5(string_agg(s::text, '' ORDER BY time)) FROM (SELECT time, count(*) OVER w, sum(12 / v) FILTER (WHERE v > 0) OVER w, array_agg(v) OVER w, last_value(v) OVER w, regr_count(v, v) OVER w FROM m WINDOW w AS (ORDER BY time DESC RANGE BETWEEN '30 days' FOLLOWING AND '1 month' FOLLOWING)) s;
SELECT md5(string_agg(s::text, '' ORDER BY time)) FROM (SELECT time, sum(v::float8) OVER w a, count(*) OVER (ORDER BY time::date RANGE '1 month' PRECEDING) b, count(*) OVER (ORDER BY time::timestamp RANGE BETWEEN '1 month -1 day' PRECEDING AND UNBOUNDED FOLLOWING) c FROM m WINDOW w AS (ORDER BY time RANGE BETWEEN UNBOUNDED PRECEDING AND '1 month' PRECEDING)) s;
SELECT DISTINCT price, count(*) OVER (ORDER BY price RANGE BETWEEN 0.3 PRECEDING AND 0.255 FOLLOWING) FROM m;
SELECT count(*) OVER (ORDER BY time RANGE '1 day' PRECEDING) FROM m WHERE v > 100;
SELECT count(*) OVER (ORDER BY time RANGE '-1 day' PRECEDING) FROM m;
SELECT count(*) OVER (ORDER BY price RANGE -1 PRECEDING) FROM m;
SELECT x, count(*) OVER (ORDER BY x DESC RANGE 1.5 PRECEDING), count(*) OVER (ORDER BY x RANGE BETWEEN 'inf' PRECEDING AND 'inf' PRECEDING), count(*) OVER (ORDER BY x NULLS FIRST RANGE BETWEEN 1 FOLLOWING AND 'inf' FOLLOWING) FROM unnest('{1,2.5,2.50,9,NaN,inf,-inf,NULL}'::numeric[]) x;
SELECT x, count(*) OVER (ORDER BY x RANGE '1 day 1 hour' PRECEDING), count(*) OVER (ORDER BY x::time RANGE BETWEEN '1 hour' PRECEDING AND '1 hour' FOLLOWING), count(*) OVER (ORDER BY x::time::interval RANGE '1 day' PRECEDING) FROM unnest('{00:30+00,01:30+00,02:30+01,00:30-01,23:45+00,NULL}'::timetz[]) x;
SELECT x, count(*) OVER (ORDER BY x RANGE '1 month' PRECEDING), count(*) OVER (ORDER BY x::timestamptz RANGE '1 day' PRECEDING) FROM unnest('{-infinity,2024-01-01,2024-01-02,infinity,NULL}'::date[]) x;
PREPARE recent AS SELECT max(n) FROM (SELECT count(*) OVER (ORDER BY time RANGE $1 PRECEDING) n FROM m) s;
EXECUTE recent ('1 day');
EXECUTE recent (NULL);

-- FILTER guards the arguments of a window function, also if one of them is volatile.
CREATE SEQUENCE calls;
SELECT avg(nextval('calls')) FILTER (WHERE b > 0) OVER () FROM (VALUES (0), (2), (4)) v (b);
SELECT sum(4 / b) FILTER (WHERE nextval('calls') > 0 AND b > 0) OVER () FROM (VALUES (0), (2), (4)) v (b);
SELECT nextval('calls');

-- A recursion knows one NaN.
WITH RECURSIVE r (x) AS (SELECT unnest('{NaN,0}'::float8[]) UNION SELECT -x FROM r) SELECT count(*) FROM r;

-- Records whose numerics have different forms.
CREATE TABLE p (id int, price numeric(6,2));
INSERT INTO p VALUES (1, 1.5), (2, NULL);
SELECT coalesce(CASE WHEN id = 1 THEN ROW(price) END, ROW(0.125)), CASE id WHEN 1 THEN ROW(ROW(price)) ELSE ROW(ROW(id * 1.0)) END FROM p;
SELECT ARRAY[ROW(price), NULL, ROW(0.125)], greatest(ROW(price), ROW(2.125)), lag(ROW(price), 1, ROW(0.125)) OVER (ORDER BY id) FROM p;
SELECT coalesce(r, ROW(0, 0.25)) FROM generate_series(1, 3) g LEFT JOIN (SELECT id, ROW(id, price) r FROM p) s ON id = g;
SELECT CASE WHEN id = 1 THEN ROW('a'::varchar) ELSE ROW('b'::text) END, CASE WHEN true THEN ROW(1) ELSE ROW('a', 2) END FROM p;
SELECT ROW(price) FROM p UNION ALL SELECT ROW(0.125);

-- The rows of functions keep their order in joins.
CREATE TABLE w (id int, a int[], names text[], prices numeric(4,1)[]);
INSERT INTO w SELECT g, ARRAY[9, 1, 8, 2, 7, 3, 6, 4, 5, g], ARRAY['x', NULL, 'z' || g], '{1.5,2}' FROM generate_series(1, 5) g;
INSERT INTO w VALUES (6, '{}', '{}', NULL), (7, NULL, NULL, NULL), (8, '{1,NULL}', NULL, '{}');
SELECT id, ARRAY(SELECT x * y FROM unnest(a) x, generate_series(1, x) y LIMIT 12) FROM w;
SELECT id, array_agg(x) FROM w LEFT JOIN unnest(a) x ON x > 2 GROUP BY id;
SELECT string_agg(x::text, '') FROM (SELECT x FROM w, unnest(a) x ORDER BY id) s;
SELECT string_agg(x::text, '') FROM (SELECT * FROM w ORDER BY id DESC) s, LATERAL (SELECT x FROM unnest(a) x LIMIT 3) l;
SELECT id, x FROM (SELECT id, x, row_number() OVER (PARTITION BY id) n FROM w, unnest(a) x) s WHERE n = 3;
SELECT md5(string_agg(x::text, '')) FROM w, generate_series(id, 20000) x WHERE id = 1;

-- Loops over subscripts.
SELECT id, ARRAY(SELECT a[i + 1] - a[i] FROM generate_subscripts(a, 1) i WHERE i < array_length(a, 1)) FROM w;
SELECT id, ARRAY(SELECT concat(a[cardinality(a) + 1 - i], names[i], prices[2 * i - id], a[i * i]) FROM generate_series(0, 3) i) FROM w;
SELECT id, sum(a[i]), max(prices[i]), count(*) FROM w LEFT JOIN generate_subscripts(a, 1, true) i ON true GROUP BY id;
SELECT a[i], count(*) FROM (SELECT a, generate_subscripts(a, 1) i FROM w) s GROUP BY a[i];
SELECT id, (SELECT count(*) FROM generate_subscripts(a, 1) i, generate_series(1, i) j WHERE a[j] > a[i]) FROM w;
UPDATE w SET a = ARRAY(SELECT a[i] FROM generate_subscripts(a, 1) i ORDER BY i DESC LIMIT 3) RETURNING id, a;
