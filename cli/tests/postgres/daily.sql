-- Everyday statements of time series and analytics. Every answer is determined: no clock, no random values.

SET timezone = 'UTC';
SET datestyle = 'ISO, MDY';

-- tables -------------------------------------------------------------------------------------------------------------
CREATE TABLE devices (id integer PRIMARY KEY, name text NOT NULL, site varchar(20), installed date, active boolean DEFAULT true);
INSERT INTO devices VALUES (1, 'pump-1', 'north', '2023-01-15', true), (2, 'pump-2', 'north', '2023-02-01', true),
  (3, 'fan-1', 'south', '2023-03-20', false), (4, 'fan-2', 'south', NULL, true), (5, 'valve-1', NULL, '2024-02-29', true),
  (6, 'Ünit-6', 'east', '2022-12-31', DEFAULT);
CREATE TABLE metrics (time timestamptz NOT NULL, device_id integer NOT NULL, temperature double precision, humidity real,
  reading numeric(10,2), status text, ok boolean);
SELECT create_hypertable('metrics', 'time');
INSERT INTO metrics
  SELECT timestamptz '2024-03-30 00:00:00+00' + i * interval '17 minutes', 1 + i % 5, 20 + (i * 37 % 100) / 8.0,
         40 + (i * 13 % 50) / 4.0, (i * 7919 % 10000) / 100.0,
         CASE WHEN i % 11 = 0 THEN NULL WHEN i % 3 = 0 THEN 'warn' ELSE 'ok' END, i % 4 <> 0
  FROM generate_series(0, 499) AS i;
SELECT count(*) FROM metrics;
SELECT min(time), max(time), max(time) - min(time) FROM metrics;
CREATE TABLE events (id bigint PRIMARY KEY, at timestamp, kind text, payload jsonb, cost numeric);
INSERT INTO events VALUES
  (1, '2024-01-31 10:00:00', 'login', '{"user": "ann", "n": 1, "geo": {"city": "Rome", "xy": [1, 2]}}', 1.5),
  (2, '2024-02-29 23:59:59.999', 'buy', '{"user": "bob", "n": 2.50, "items": [{"sku": "a", "q": 2}, {"sku": "b", "q": 1}]}', 20),
  (3, '2024-03-01 00:00:00', 'buy', '{"user": "ann", "n": null}', 0.333333),
  (4, '2024-12-31 12:30:00', 'logout', NULL, NULL),
  (5, '2025-01-01 00:00:00.5', 'login', '{"user": "eve", "ok": true}', -7.10);
CREATE TABLE tagged (id bigint PRIMARY KEY, tags text[]);
INSERT INTO tagged VALUES (1, '{web,eu}'), (2, '{app}'), (3, '{}'), (4, NULL), (5, '{web,us,"two words"}');
CREATE TABLE orders (id integer, customer text, amount numeric, placed date);
INSERT INTO orders VALUES (1, 'ann', 10.00, '2024-01-05'), (2, 'bob', 25.50, '2024-01-05'), (3, 'ann', 7.25, '2024-02-10'),
  (4, 'cid', 100, '2024-02-28'), (5, 'bob', 0, '2024-03-31'), (6, NULL, 3.10, NULL), (7, 'ann', 10.00, '2024-04-01');

-- date_trunc, date_bin, extract --------------------------------------------------------------------------------------
SELECT date_trunc('hour', time) AS hour, avg(temperature) FROM metrics GROUP BY hour ORDER BY hour LIMIT 5;
SELECT date_trunc('week', timestamp '2024-03-03 12:00:00'), date_trunc('month', timestamp '2024-02-29 12:00'), date_trunc('quarter', timestamp '2024-08-15');
SELECT date_trunc('decade', timestamp '2024-08-15'), date_trunc('century', timestamp '2024-08-15'), date_trunc('millennium', timestamp '2024-08-15');
SELECT date_trunc('milliseconds', timestamp '2024-01-01 00:00:00.123456'), date_trunc('second', timestamp '2024-01-01 00:00:00.123456');
SELECT date_bin('15 minutes', timestamptz '2024-03-30 00:17:00+00', timestamptz '2000-01-01 00:00:00+00');
SELECT extract(epoch FROM timestamptz '2024-03-30 00:17:00+00');
SELECT extract(hour FROM time) AS h, count(*) FROM metrics GROUP BY h ORDER BY h LIMIT 5;
SELECT extract(quarter FROM date '2024-08-01'), extract(century FROM date '2024-08-01'), extract(decade FROM date '2024-08-01'), extract(year FROM date '2024-08-01');
SELECT date_part('month', timestamp '2024-03-30'), date_part('epoch', timestamp '2024-03-30 01:00'), date_part('day', interval '40 days 3 hours');
SELECT extract(timezone FROM timestamptz '2024-07-01 00:00+00'), extract(julian FROM date '2024-01-01');
SELECT date(time), sum(reading) FROM metrics GROUP BY date(time) ORDER BY 1;

-- intervals and date arithmetic --------------------------------------------------------------------------------------
SELECT date '2024-03-01' - date '2024-02-01', date '2024-02-28' + 2, date '2024-03-01' - 1;
SELECT age(timestamp '2024-03-01', timestamp '2023-12-25'), age(date '2024-02-29', date '2020-02-29');
SELECT interval '1 year 2 months 3 days 04:05:06.789';
SELECT interval '1 day' = interval '24 hours', interval '1 month' = interval '30 days', interval '1 month' > interval '29 days';
SELECT make_interval(days => 10, hours => 3), make_date(2024, 2, 29), make_timestamp(2024, 2, 29, 12, 30, 15.5);
SELECT sum(d), avg(d), max(d) FROM (VALUES (interval '1 hour'), (interval '30 minutes'), (interval '2 days')) AS v(d);
SELECT date '2024-01-01' + time '10:30', (date '2024-01-01', date '2024-02-01') OVERLAPS (date '2024-01-15', date '2024-03-01');
SELECT count(*) FROM metrics WHERE time >= '2024-03-31' AND time < '2024-04-01';
SELECT count(*) FROM metrics WHERE time BETWEEN '2024-03-30 12:00' AND timestamptz '2024-03-30 12:00' + interval '3 hours';
SELECT timestamp '2024-02-30';
SELECT 'yesterday'::date < 'today'::date;
SELECT to_timestamp(1711756800), to_timestamp(1711756800.5);

-- to_char and friends ------------------------------------------------------------------------------------------------
SELECT to_char(timestamp '2024-03-05 07:08:09.123', 'YYYY-MM-DD HH24:MI:SS.MS');
SELECT to_char(date '2024-12-30', 'IYYY-"W"IW'), to_char(date '2024-12-30', 'YYYY"Q"Q'), to_char(date '2024-12-30', 'DDD D ID WW');
SELECT to_char(485, 'RN'), to_char(0.1234 * 100, 'FM990.0%'), to_char(1234, '9G999');
SELECT to_char(timestamptz '2024-07-01 12:00+00' AT TIME ZONE 'Europe/Paris', 'HH24:MI');
SELECT to_number('12,454.8-', '99G999D9S'), to_number('1,234.50', '9,999.99');
SELECT to_char(125.8::real, '999D9'), to_char(125, '999'), to_char(-0.1, '99.99');

-- time zones ---------------------------------------------------------------------------------------------------------
SELECT timestamp '2024-03-31 02:30:00' AT TIME ZONE 'Europe/Berlin', timestamp '2024-10-27 02:30:00' AT TIME ZONE 'Europe/Berlin';
SELECT timestamptz '2024-07-01 12:00:00-07', timestamptz '2024-07-01 12:00:00 America/New_York', timestamptz '2024-07-01 12:00 PST';
SELECT timezone('Asia/Kolkata', timestamptz '2024-07-01 12:00+00');
SET timezone = 'Europe/Berlin';
SELECT timestamptz '2024-03-31 12:00' - interval '1 day', timestamptz '2024-03-31 12:00' - interval '24 hours';
SELECT date_trunc('day', time) AS d, count(*) FROM metrics GROUP BY d ORDER BY d;
SELECT extract(hour FROM timestamptz '2024-07-01 12:00+00'), (timestamptz '2024-07-01 22:30+00')::date, (timestamptz '2024-07-01 22:30+00')::timestamp;
SELECT generate_series(timestamptz '2024-03-30 00:00', timestamptz '2024-04-01 00:00', interval '1 day');
SHOW timezone;
SET TIME ZONE 'America/New_York';
SELECT min(time), max(time) FROM metrics;
SET TIME ZONE -3;
SELECT timestamptz '2024-07-01 12:00+00';
SET TIME ZONE INTERVAL '+05:30' HOUR TO MINUTE;
RESET timezone;
SET timezone = 'UTC';

-- generate_series ----------------------------------------------------------------------------------------------------
SELECT * FROM generate_series(1, 5);
SELECT g FROM generate_series(timestamp '2024-01-31', timestamp '2024-05-31', interval '1 month') AS g;
SELECT h, count(m.device_id) FROM generate_series(timestamptz '2024-03-30 00:00+00', timestamptz '2024-03-30 05:00+00', interval '1 hour') AS h LEFT JOIN metrics m ON m.time >= h AND m.time < h + interval '1 hour' GROUP BY h ORDER BY h;
SELECT sum(i) FROM generate_series(1, 100) i WHERE i % 3 = 0;
SELECT generate_series(1, 3), 'x';
SELECT * FROM generate_series(0.0, 1.0, 0.25);

-- window functions ---------------------------------------------------------------------------------------------------
SELECT time, temperature, temperature - lag(temperature) OVER (ORDER BY time) AS delta FROM metrics WHERE device_id = 1 ORDER BY time LIMIT 5;
SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY device_id ORDER BY time DESC) AS rn FROM metrics) t WHERE rn = 1 ORDER BY device_id;
SELECT id, amount, sum(amount) OVER (ORDER BY id) AS running, avg(amount) OVER (ORDER BY id ROWS BETWEEN 2 PRECEDING AND CURRENT ROW) AS moving FROM orders ORDER BY id;
SELECT id, lead(placed, 1) OVER (ORDER BY id), lag(amount, 2, 0.0) OVER (ORDER BY id) FROM orders ORDER BY id;
SELECT id, count(*) OVER (), amount / sum(amount) OVER () AS share FROM orders ORDER BY id;
SELECT id, sum(amount) OVER (ORDER BY placed RANGE BETWEEN '1 month' PRECEDING AND CURRENT ROW) FROM orders WHERE placed IS NOT NULL ORDER BY id;
SELECT id, sum(amount) OVER (ORDER BY customer GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW) FROM orders ORDER BY id;
SELECT date_trunc('day', time) AS d, sum(count(*)) OVER (ORDER BY date_trunc('day', time)) FROM metrics GROUP BY 1 ORDER BY 1;

-- common table expressions, subqueries, lateral ----------------------------------------------------------------------
WITH daily AS (SELECT date_trunc('day', time) AS d, avg(temperature) AS t FROM metrics GROUP BY 1) SELECT d, t, t - lag(t) OVER (ORDER BY d) FROM daily ORDER BY d;
WITH RECURSIVE f(a, b) AS (VALUES (0, 1) UNION ALL SELECT b, a + b FROM f WHERE b < 50) SELECT a FROM f;
WITH moved AS (DELETE FROM orders WHERE id = 7 RETURNING *) SELECT * FROM moved;
SELECT d.name, last.time, last.temperature FROM devices d CROSS JOIN LATERAL (SELECT time, temperature FROM metrics m WHERE m.device_id = d.id ORDER BY time DESC LIMIT 1) last ORDER BY d.name;
SELECT name, (SELECT count(*) FROM metrics m WHERE m.device_id = d.id) AS n FROM devices d ORDER BY id;
SELECT name FROM devices WHERE id NOT IN (SELECT device_id FROM metrics) ORDER BY 1;
SELECT id FROM orders WHERE amount > ALL (SELECT amount FROM orders WHERE customer = 'ann') ORDER BY id;
SELECT id, amount FROM orders o WHERE amount = (SELECT max(amount) FROM orders i WHERE i.customer = o.customer) ORDER BY id;
SELECT DISTINCT ON (device_id) device_id, time, temperature FROM metrics ORDER BY device_id, time DESC;
SELECT DISTINCT status FROM metrics ORDER BY status NULLS FIRST;
SELECT id FROM orders ORDER BY customer NULLS FIRST, amount DESC LIMIT 3 OFFSET 1;
SELECT id, amount FROM orders ORDER BY amount DESC FETCH FIRST 1 ROW WITH TIES;

-- joins and set operations -------------------------------------------------------------------------------------------
SELECT d.name, count(m.time) FROM devices d LEFT JOIN metrics m ON m.device_id = d.id AND m.ok GROUP BY d.name ORDER BY 1;
SELECT id FROM orders NATURAL JOIN devices ORDER BY id;
SELECT customer FROM orders UNION SELECT name FROM devices ORDER BY 1;
SELECT id FROM orders INTERSECT SELECT id FROM devices ORDER BY 1;
SELECT 1 AS a UNION ALL SELECT 2.5 UNION ALL SELECT NULL ORDER BY 1;
SELECT d FROM devices d WHERE id = 1;
SELECT row(1, 'a', NULL), (1, 2) < (1, 3), row(1, 2) = row(1, 2);

SELECT * FROM devices JOIN orders USING (id) ORDER BY id;
SELECT d.id, count(o.*) FROM devices d LEFT JOIN orders o ON o.id = d.id AND o.customer = 'ann' GROUP BY d.id ORDER BY d.id;

-- compound queries, as dashboards and reports have them --------------------------------------------------------------
SELECT device_id, avg(temperature) AS t FROM metrics GROUP BY device_id UNION ALL SELECT device_id, max(temperature) FROM metrics GROUP BY device_id ORDER BY 1, 2;
WITH d AS (SELECT device_id, avg(temperature) AS t FROM metrics GROUP BY device_id) SELECT a.device_id, b.device_id FROM d a JOIN d b ON a.t > b.t ORDER BY 1, 2;
SELECT d.name, x.n FROM devices d JOIN (SELECT device_id, count(*) AS n FROM metrics GROUP BY device_id) x ON x.device_id = d.id ORDER BY x.n DESC, d.name;
SELECT * FROM (SELECT device_id, time, temperature, rank() OVER (PARTITION BY device_id ORDER BY temperature DESC, time) AS r FROM metrics) x WHERE r <= 2 ORDER BY device_id, r;
WITH top AS (SELECT device_id, count(*) AS n FROM metrics WHERE status = 'warn' GROUP BY device_id ORDER BY n DESC, device_id LIMIT 2) SELECT m.device_id, count(*) FROM metrics m JOIN top USING (device_id) GROUP BY m.device_id ORDER BY 1;
SELECT device_id, count(*) FILTER (WHERE temperature > (SELECT avg(temperature) FROM metrics)) FROM metrics GROUP BY device_id ORDER BY 1;
SELECT g.h, coalesce(x.t, 0) FROM generate_series(timestamptz '2024-03-30', timestamptz '2024-03-30 06:00', '1 hour') AS g(h) LEFT JOIN (SELECT date_trunc('hour', time) AS h, avg(temperature) AS t FROM metrics WHERE device_id = 1 GROUP BY 1) x ON x.h = g.h ORDER BY 1;
SELECT status, device_id, count(*) AS n, sum(count(*)) OVER (PARTITION BY status) AS per_status FROM metrics GROUP BY status, device_id ORDER BY 1, 2;
SELECT a.time, a.temperature, b.temperature FROM metrics a JOIN metrics b ON b.time = a.time + interval '85 minutes' AND b.device_id = a.device_id WHERE a.device_id = 1 ORDER BY a.time LIMIT 3;
SELECT min(n), max(n), avg(n) FROM (SELECT count(*) AS n FROM metrics GROUP BY date_trunc('hour', time)) x;
SELECT device_id, time, sum(CASE WHEN status = 'warn' THEN 1 ELSE 0 END) OVER (PARTITION BY device_id ORDER BY time) AS island FROM metrics WHERE device_id = 2 ORDER BY time LIMIT 8;
SELECT o.customer, sum(o.amount) AS total, round(100 * sum(o.amount) / (SELECT sum(amount) FROM orders), 1) AS share FROM orders o GROUP BY o.customer ORDER BY total DESC NULLS LAST;

-- the same column twice, and casts -----------------------------------------------------------------------------------
SELECT time::date, time::time FROM metrics ORDER BY time LIMIT 2;
SELECT count(*), count(*), 1, 1 FROM metrics;
SELECT id::text, id FROM orders ORDER BY orders.id;

-- aggregates ---------------------------------------------------------------------------------------------------------
SELECT device_id, avg(temperature) FILTER (WHERE ok) AS good, avg(temperature) FILTER (WHERE NOT ok) AS bad FROM metrics GROUP BY device_id ORDER BY device_id;
SELECT sum(device_id), avg(device_id), sum(device_id::bigint), sum(device_id::smallint) FROM metrics;
SELECT stddev(temperature)::real, variance(temperature)::real, stddev_pop(temperature)::real, var_pop(temperature)::real FROM metrics;
SELECT round(corr(temperature, humidity)::numeric, 9), round(covar_pop(temperature, humidity)::numeric, 9), round(regr_slope(temperature, humidity)::numeric, 9), round(regr_r2(temperature, humidity)::numeric, 9) FROM metrics;
SELECT device_id, percentile_cont(0.95) WITHIN GROUP (ORDER BY temperature) AS p95 FROM metrics GROUP BY device_id ORDER BY 1;
SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY reading), percentile_disc(0.5) WITHIN GROUP (ORDER BY status) FROM metrics;
SELECT bool_and(ok), bool_or(ok), every(ok) FROM metrics;
SELECT string_agg(name, ', ' ORDER BY name) FROM devices;
SELECT array_agg(id ORDER BY id DESC) FROM orders;
SELECT json_agg(id ORDER BY id), jsonb_agg(customer ORDER BY id) FROM orders;
SELECT customer, sum(amount) FROM orders GROUP BY customer HAVING sum(amount) > 20 ORDER BY 2 DESC;
SELECT customer, placed, sum(amount) FROM orders GROUP BY GROUPING SETS ((customer), (placed), ()) ORDER BY 1, 2, 3;
SELECT site, active, count(*) FROM devices GROUP BY CUBE (site, active) ORDER BY 1, 2, 3;
SELECT max(name), min(name) FROM devices;
SELECT avg(CASE WHEN ok THEN 1 ELSE 0 END), avg(ok::int), sum((status = 'ok')::int) FROM metrics;
SELECT round(avg(temperature)::numeric, 2), round(avg(reading), 3) FROM metrics;
SELECT sum(name) FROM devices;

-- strings ------------------------------------------------------------------------------------------------------------
SELECT name || '-' || id, name || NULL, concat(name, NULL, 1), concat_ws('/', site, name, NULL) FROM devices ORDER BY id;
SELECT substring('foobar' FROM 'o(.)b'), substring('abc123' FROM '[0-9]+');
SELECT trim('  x '), ltrim('xxhixx', 'x'), rtrim('xxhixx', 'x'), btrim('xyhixy', 'xy'), trim(LEADING 'x' FROM 'xxhi'), trim(BOTH FROM ' a ');
SELECT replace('a.b.c', '.', '-'), translate('12345', '143', 'ax'), split_part('a,b,c', ',', 2), split_part('a,b,c', ',', -1), split_part('a,b,c', ',', 9);
SELECT starts_with('hello', 'he'), 'hello' ^@ 'he', 'hello' LIKE 'h%o', 'HELLO' ILIKE 'h_llo', 'a%b' LIKE 'a\%b', 'a%b' LIKE 'a#%b' ESCAPE '#';
SELECT regexp_replace('foobarbaz', 'b..', 'X'), regexp_replace('foobarbaz', 'b..', 'X', 'g'), regexp_replace('foobarbaz', 'b(..)', 'X\1Y', 'g');
SELECT regexp_split_to_array('a, b,c', ',\s*'), regexp_split_to_table('a b c', ' ');
SELECT format('%s is %s', 'x', 1), format('%I = %L', 'my col', 'it''s'), format('%5s|%-5s|', 'a', 'b'), format('%2$s %1$s', 'a', 'b');
SELECT string_to_array('a,b,,c', ','), string_to_array('a,b,,c', ',', ''), array_to_string(ARRAY['a', NULL, 'c'], ',', '*'), array_to_string(ARRAY[1, 2, 3], '-');
SELECT 'abc'::varchar(2), 'abc'::char(5) || '|', 'x'::char, length('ab'::char(5));
SELECT to_hex(255), encode('abc', 'base64'), decode('YWJj', 'base64'), encode('\xdeadbeef'::bytea, 'hex'), '\xdeadbeef'::bytea;
SELECT unistr('\0441'), normalize('e' || chr(769)) = chr(233), length('😀');
SELECT name FROM devices WHERE name ~ '-[0-9]$' AND site IS NOT NULL ORDER BY name COLLATE "C";

-- numbers ------------------------------------------------------------------------------------------------------------
SELECT 7 / 2, 7 % 3, -7 / 2, -7 % 3, 7.0 / 2, 7 / 2.0, 1 / 3.0, 2 ^ 10, 2 ^ 0.5, 10 / 4 * 4;
SELECT 1.0 / 0;
SELECT round(2.5), round(3.5), round(-2.5), round(2.5::float8), round(3.5::float8), round(2.567, 2), round(1234.5, -2), trunc(2.567, 1), trunc(-2.5);
SELECT ln(10), log(100), log(2, 64), exp(1), exp(1.0::float8), pi(), degrees(pi()), radians(180), sin(0), cos(0), atan2(1, 1);
SELECT div(7, 2), gcd(12, 18), lcm(4, 6), factorial(5), scale(1.230), min_scale(1.230), trim_scale(1.230);
SELECT 1.10, 1.10 * 2, 1.1 * 1.10, 1.00 + 1, 3.0 / 7, 10.00 / 3, 2.00 ^ 3, 12345678901234567890 * 10;
SELECT 2147483647 + 1;
SELECT 9223372036854775807 + 1;
SELECT 5 & 3, 5 | 3, 5 # 3, ~5, 1 << 4, 256 >> 2, |/ 16, @ -5;
SELECT 'abc'::int;
SELECT 300::smallint, 70000::smallint;
SELECT 1234.5::numeric(10,2), 1234::numeric(10,2), 0.5::numeric(3,3);
SELECT amount, round(amount / 3, 2), amount * 1.19 FROM orders ORDER BY id;
SELECT random() < 1, random() >= 0;

-- conditions ---------------------------------------------------------------------------------------------------------
SELECT CASE customer WHEN 'ann' THEN 1 WHEN 'bob' THEN 2 END FROM orders ORDER BY id;
SELECT id FROM orders WHERE customer IS NOT DISTINCT FROM NULL;
SELECT id FROM orders WHERE customer IN ('ann', 'bob') AND amount BETWEEN 5 AND 20 ORDER BY id;
SELECT id FROM orders WHERE id = ANY ('{2,4}') ORDER BY id;
SELECT 't'::boolean, 'yes'::boolean, 'off'::boolean, '1'::boolean, true::text, false::text;
SELECT 5 BETWEEN SYMMETRIC 9 AND 1;
SELECT id FROM devices WHERE active IS NOT TRUE;

-- arrays -------------------------------------------------------------------------------------------------------------
SELECT (ARRAY[10, 20, 30])[1], (ARRAY[10, 20, 30])[2:3], (ARRAY[10, 20, 30])[9];
SELECT array_append(ARRAY[1, 2], 3), array_prepend(0, ARRAY[1]), array_cat(ARRAY[1], ARRAY[2, 3]), ARRAY[1] || ARRAY[2], ARRAY[1] || 2, 0 || ARRAY[1];
SELECT ARRAY[1, 2, 3] @> ARRAY[2], ARRAY[2] <@ ARRAY[1, 2], ARRAY[1, 2] && ARRAY[2, 3], ARRAY[1, 2] = ARRAY[1, 2], ARRAY[1, 2] < ARRAY[1, 3];
SELECT * FROM unnest(ARRAY[1, 2], ARRAY['a', 'b', 'c']) AS t(n, s);
SELECT t.v, t.n FROM unnest(ARRAY['x', 'y']) WITH ORDINALITY AS t(v, n);
SELECT id, tags, cardinality(tags), tags[1] FROM tagged ORDER BY id;
SELECT ARRAY(SELECT id FROM orders ORDER BY id);
SELECT array_agg(DISTINCT customer ORDER BY customer) FROM orders;

-- json ---------------------------------------------------------------------------------------------------------------
SELECT id, payload FROM events ORDER BY id;
SELECT (payload->>'n')::numeric FROM events ORDER BY id;
SELECT id FROM events WHERE payload @> '{"user": "ann"}' ORDER BY id;
SELECT id, i->>'sku' AS sku, (i->>'q')::int AS q FROM events, jsonb_array_elements(payload->'items') AS i ORDER BY 1, 2;
SELECT key, value FROM jsonb_each_text('{"a": 1, "b": "x"}');
SELECT jsonb_build_object('a', 1, 'b', ARRAY[1, 2], 'c', NULL), json_build_object('t', timestamp '2024-01-01 10:00'), json_build_array(1, 'x', true);
SELECT '{"a": 1, "a": 2,  "b":3}'::jsonb, '{"a": 1,  "b":3}'::json;
SELECT jsonb_pretty('{"a": [1, 2]}');
SELECT * FROM jsonb_to_recordset('[{"a": 1, "b": "x"}, {"a": 2}]') AS t(a int, b text);
SELECT payload->>'user' AS u, count(*) FROM events GROUP BY u ORDER BY u;

-- casts, types, uuid, bytea, nulls -----------------------------------------------------------------------------------
SELECT '2024-1-5'::date, 'Jan 5, 2024'::date, '20240105'::date, '2024-01-05T10:00:00Z'::timestamptz, '01/05/2024'::date;
SELECT 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid, 'A0EEBC999C0B4EF8BB6D6BB9BD380A11'::uuid = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid;
SELECT pg_typeof(1), pg_typeof(1.5), pg_typeof('a'::text), pg_typeof(now()), pg_typeof(ARRAY[1]), pg_typeof(count(*)), pg_typeof(sum(1)), pg_typeof(avg(1));
SELECT 1, 'x', true, NULL, 1.5, count(*), now() IS NULL FROM orders;
SELECT current_schema, current_schema(), current_user = session_user;
SELECT '192.168.0.1'::inet << '192.168.0.0/16'::inet, host('10.0.0.1/8'::inet);
SELECT B'101' & B'011', 5::bit(4);
SELECT 'x'::text = 'x'::varchar, 1 = 1.0, 1::bigint = 1::smallint, '1' = 1;
SELECT date '2024-01-01' = timestamp '2024-01-01 00:00', date '2024-01-01' < timestamptz '2024-01-01 00:01+00';

-- changes ------------------------------------------------------------------------------------------------------------
INSERT INTO orders (id, customer) VALUES (8, 'dan') RETURNING *;
INSERT INTO orders VALUES (9, 'dan', 1.005, '2024-05-01'), (10, 'dan', 2, DEFAULT) RETURNING id, amount * 2 AS twice;
UPDATE orders SET amount = coalesce(amount, 0) + 1 WHERE customer = 'dan';
UPDATE orders SET (amount, placed) = (5, '2024-06-01') WHERE id = 10 RETURNING id, amount, placed;
UPDATE orders o SET customer = d.name FROM devices d WHERE d.id = o.id AND o.id = 1 RETURNING o.id, o.customer;
UPDATE orders SET customer = 'ann' WHERE id = 1;
DELETE FROM orders USING devices d WHERE d.id = orders.id AND d.site = 'nowhere';
DELETE FROM orders WHERE id >= 8 RETURNING id;
SELECT * FROM orders ORDER BY id;
INSERT INTO devices VALUES (1, 'again');
INSERT INTO devices VALUES (1, 'again') ON CONFLICT DO NOTHING;
INSERT INTO devices VALUES (1, 'pump-1b'), (7, 'new') ON CONFLICT (id) DO UPDATE SET name = excluded.name RETURNING id, name;
INSERT INTO devices (id, name) VALUES (1, 'pump-1') ON CONFLICT (id) DO UPDATE SET name = excluded.name WHERE devices.name <> excluded.name;
INSERT INTO devices (id) VALUES (8);
DELETE FROM devices WHERE id = 7;
SELECT * FROM devices ORDER BY id;
UPDATE metrics SET status = 'old' WHERE time < '2024-03-30 02:00';
SELECT status, count(*) FROM metrics GROUP BY status ORDER BY status;
DELETE FROM metrics WHERE time < '2024-03-30 01:00' AND device_id = 1;
SELECT count(*), count(*) FILTER (WHERE device_id = 1) FROM metrics;
INSERT INTO metrics (time, device_id) VALUES ('2024-05-01', 9), ('2024-05-01 01:00+02', 9);
SELECT * FROM metrics WHERE device_id = 9 ORDER BY time;
INSERT INTO metrics (time) VALUES ('2024-05-01');
INSERT INTO metrics (time, device_id, temperature) VALUES ('2024-05-01', 1, 'hot');
MERGE INTO devices d USING (VALUES (1, 'm1'), (20, 'm20')) AS s(id, name) ON d.id = s.id WHEN MATCHED THEN UPDATE SET name = s.name WHEN NOT MATCHED THEN INSERT (id, name) VALUES (s.id, s.name);
SELECT id, name FROM devices ORDER BY id;

-- transactions, savepoints, cursors, prepared statements -------------------------------------------------------------
BEGIN;
INSERT INTO orders VALUES (50, 'tx', 1, NULL);
SAVEPOINT a;
INSERT INTO orders VALUES (51, 'tx', 2, NULL);
SELECT count(*) FROM orders WHERE customer = 'tx';
ROLLBACK TO SAVEPOINT a;
SELECT count(*) FROM orders WHERE customer = 'tx';
RELEASE SAVEPOINT a;
COMMIT;
SELECT id FROM orders WHERE customer = 'tx';
BEGIN;
DELETE FROM orders WHERE customer = 'tx';
SELECT 1 / 0;
SELECT 1;
ROLLBACK;
SELECT count(*) FROM orders WHERE customer = 'tx';
DELETE FROM orders WHERE customer = 'tx';
START TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY;
INSERT INTO orders VALUES (60, 'ro', 1, NULL);
ROLLBACK;
BEGIN;
DECLARE c CURSOR FOR SELECT id, customer FROM orders ORDER BY id;
FETCH 2 FROM c;
FETCH NEXT FROM c;
FETCH ALL FROM c;
CLOSE c;
COMMIT;
PREPARE p (int, text) AS SELECT id FROM orders WHERE id > $1 AND customer = $2 ORDER BY id;
EXECUTE p (1, 'ann');
EXECUTE p (2, 'bob');
DEALLOCATE p;
COMMIT;
ROLLBACK;

-- views, temporary tables, definitions -------------------------------------------------------------------------------
CREATE VIEW per_site AS SELECT d.site, count(*) AS n, avg(m.temperature) AS t FROM metrics m JOIN devices d ON d.id = m.device_id GROUP BY d.site;
SELECT * FROM per_site ORDER BY site;
CREATE OR REPLACE VIEW warm AS SELECT time, device_id, temperature FROM metrics WHERE temperature > 30;
SELECT count(*) FROM warm;
DROP VIEW warm;
CREATE MATERIALIZED VIEW hourly AS SELECT date_trunc('hour', time) AS h, avg(temperature) AS t FROM metrics GROUP BY 1;
SELECT count(*) FROM hourly;
REFRESH MATERIALIZED VIEW hourly;
CREATE TEMP TABLE scratch AS SELECT device_id, max(temperature) AS hottest FROM metrics GROUP BY device_id;
SELECT * FROM scratch ORDER BY device_id;
CREATE TEMPORARY TABLE scratch2 (n int, t text);
INSERT INTO scratch2 SELECT i, 'row ' || i FROM generate_series(1, 3) i;
SELECT * FROM scratch2 ORDER BY n;
DROP TABLE scratch2;
CREATE TABLE copy_of AS TABLE orders;
SELECT count(*) FROM copy_of;
SELECT id, customer INTO picked FROM orders WHERE amount > 9;
SELECT * FROM picked ORDER BY id;
CREATE TABLE like_orders (LIKE orders INCLUDING ALL);
CREATE TABLE t_serial (id serial PRIMARY KEY, at timestamptz DEFAULT now(), v numeric CHECK (v >= 0), u text UNIQUE);
INSERT INTO t_serial (v, u) VALUES (1, 'a'), (2, 'b') RETURNING id, v;
INSERT INTO t_serial (v) VALUES (-1);
INSERT INTO t_serial (v, u) VALUES (3, 'a');
CREATE TABLE t_identity (id bigint GENERATED ALWAYS AS IDENTITY, v int, double int GENERATED ALWAYS AS (v * 2) STORED);
INSERT INTO t_identity (v) VALUES (5), (6) RETURNING *;
ALTER TABLE orders ADD COLUMN note text DEFAULT 'none';
SELECT id, note FROM orders ORDER BY id LIMIT 2;
ALTER TABLE orders RENAME COLUMN note TO remark;
ALTER TABLE orders ALTER COLUMN remark SET DEFAULT 'x', ALTER COLUMN remark DROP DEFAULT;
ALTER TABLE orders ALTER COLUMN amount TYPE double precision;
ALTER TABLE orders DROP COLUMN remark;
ALTER TABLE orders ADD CONSTRAINT positive CHECK (amount >= 0);
ALTER TABLE copy_of RENAME TO copy_two;
CREATE INDEX ON metrics (device_id, time DESC);
CREATE INDEX IF NOT EXISTS by_status ON metrics (status) WHERE status IS NOT NULL;
DROP INDEX by_status;
CREATE TABLE child (id int REFERENCES devices (id) ON DELETE CASCADE, v int);
INSERT INTO child VALUES (99, 1);
CREATE SCHEMA app;
CREATE TABLE app.things (id int);
INSERT INTO app.things VALUES (1);
SELECT * FROM app.things;
SET search_path = app, public;
SELECT * FROM things;
RESET search_path;
CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE SEQUENCE seq START 10;
SELECT nextval('seq'), nextval('seq'), currval('seq');
CREATE FUNCTION add(a int, b int) RETURNS int LANGUAGE sql AS 'SELECT a + b';
SELECT add(1, 2);
COMMENT ON TABLE orders IS 'what was bought';
TRUNCATE copy_two;
SELECT count(*) FROM copy_two;
DROP TABLE copy_two, picked;
DROP TABLE nowhere;
DROP TABLE IF EXISTS nowhere;
ANALYZE metrics;
VACUUM metrics;

-- what is asked of the catalog ---------------------------------------------------------------------------------------
SELECT column_name, data_type, is_nullable, ordinal_position FROM information_schema.columns WHERE table_name = 'metrics' ORDER BY ordinal_position;
SELECT tablename FROM pg_tables WHERE schemaname = 'public' AND tablename IN ('orders', 'metrics') ORDER BY 1;
SELECT has_table_privilege('metrics', 'select'), obj_description('orders'::regclass);
SHOW transaction_isolation;
SHOW statement_timeout;
SET statement_timeout = 0;
SELECT nope FROM metrics;
SELECT nope();
SELEC 1;
