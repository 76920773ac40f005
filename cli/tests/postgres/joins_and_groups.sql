-- Joins, windows and unions that run on the data nodes, grouping sets, and forms that once gave wrong answers.
CREATE TABLE reading (time timestamptz NOT NULL, device int NOT NULL, level int);
SELECT create_distributed_hypertable('reading', 'time', 'device');
CREATE TABLE alarm (time timestamptz NOT NULL, device int NOT NULL, code text);
SELECT create_distributed_hypertable('alarm', 'time', 'device');
CREATE TABLE device (id int PRIMARY KEY, parent int, site text);
INSERT INTO reading SELECT timestamptz '2024-01-01' + n * interval '11 hours', n % 7, nullif(n % 5, 0) FROM generate_series(1, 60) n;
INSERT INTO alarm SELECT timestamptz '2024-01-01' + n * interval '11 hours', n % 7, 'c' || n % 2 FROM generate_series(0, 75, 3) n;
INSERT INTO device VALUES (1, NULL, 'north'), (2, 1, 'north'), (3, 2, 'south'), (9, 1, NULL);
SELECT site, count(*), sum(level) FROM reading JOIN device ON id = device GROUP BY 1 ORDER BY 1;
SELECT id, count(level) FROM device LEFT JOIN reading ON id = device GROUP BY 1 ORDER BY 1;
SELECT count(*), count(id) FROM reading LEFT JOIN device ON id = device AND site = 'north';
SELECT count(*) FROM reading WHERE device NOT IN (SELECT id FROM device);
SELECT count(*) FROM reading WHERE device NOT IN (SELECT parent FROM device);
SELECT code, count(*) FROM reading JOIN alarm USING (time, device) GROUP BY 1 ORDER BY 1;
SELECT count(*), count(code), count(level) FROM reading FULL JOIN alarm USING (time, device);
SELECT count(*) FROM reading r JOIN alarm a ON a.device = r.level;
SELECT device, level - lag(level) OVER (PARTITION BY device ORDER BY time) FROM reading ORDER BY time DESC LIMIT 8;
SELECT device, count(*) FROM (SELECT device FROM reading UNION ALL SELECT device FROM alarm) u GROUP BY 1 ORDER BY 1;
WITH RECURSIVE below AS (SELECT id FROM device WHERE id = 1 UNION ALL SELECT d.id FROM device d JOIN below b ON d.parent = b.id) SELECT * FROM below ORDER BY 1;
-- The second of each pair reuses the plan of the first.
SELECT count(*), max(level) FROM reading WHERE device = 1 AND time >= '2024-01-10';
SELECT count(*), max(level) FROM reading WHERE device = 4 AND time >= '2024-01-25';
SELECT site FROM device WHERE id = 1;
SELECT site FROM device WHERE id = 3;
SELECT site, grouping(site), count(*) FROM device GROUP BY site ORDER BY 1;
SELECT count(*) FROM device GROUP BY GROUPING SETS ((), ());
SELECT count(*) FROM device WHERE false GROUP BY GROUPING SETS (());
SELECT array[timetz '10:00+02'] < array[timetz '10:00+01'];
SELECT ('7'::jsonb)[0], ('[4, 5]'::jsonb)['1'], ('{"0": {"a": 6}}'::jsonb)[0]['a'], ('[4, 5]'::jsonb)[-1], ('[4]'::jsonb)[NULL];
SELECT '\102'::"char";
SELECT count(DISTINCT *) FROM device;
SELECT * FROM jsonb_populate_recordset(row(7), '[{"site": "east"}]') AS d (site text);
CREATE TABLE counted (n int DEFAULT generate_series(4, 5));
CREATE INDEX ON device USING trie (site);
SELECT device FROM reading ORDER BY 1 LIMIT 2 OFFSET 9223372036854775807;
SELECT id, ARRAY(SELECT count(DISTINCT level) FROM reading WHERE device < id GROUP BY device ORDER BY 1) FROM device ORDER BY 1;
-- A key that determines some columns below an aggregate does not determine the others above it.
SELECT id, count(*) FROM (SELECT d.id, device, level FROM (SELECT DISTINCT id FROM device) d, reading GROUP BY 1, 2, 3) q GROUP BY id, device;
SELECT id, level FROM (SELECT d.id, level FROM (SELECT DISTINCT id FROM device) d, reading GROUP BY 1, 2) q ORDER BY id, level DESC LIMIT 7;
SELECT count(*) FROM device e LEFT JOIN (SELECT d.id, level FROM (SELECT DISTINCT id FROM device) d, reading GROUP BY 1, 2) q ON q.id = e.id;
WITH q AS MATERIALIZED (SELECT d.id, level FROM (SELECT DISTINCT id FROM device) d, reading GROUP BY 1, 2) SELECT id, count(*) FROM q GROUP BY id, level;
-- Frames that are always empty, and distances beyond the type of the key.
SELECT id, sum(id) OVER w, count(*) OVER w, first_value(id) OVER w, max(id) OVER w FROM device WINDOW w AS (ORDER BY id ROWS BETWEEN 1 PRECEDING AND 3 PRECEDING) ORDER BY 1;
SELECT id, array_agg(id) OVER (ORDER BY id ROWS BETWEEN 2 FOLLOWING AND 1 FOLLOWING), avg(id) OVER (ORDER BY id GROUPS BETWEEN 2 FOLLOWING AND 0 FOLLOWING) FROM device ORDER BY 1;
SELECT time, count(*) OVER (ORDER BY time RANGE BETWEEN '40 hours' PRECEDING AND '1 day' PRECEDING) FROM reading ORDER BY 1 LIMIT 5;
SELECT id, count(*) OVER (ORDER BY id::int2 RANGE BETWEEN CURRENT ROW AND 100000 FOLLOWING), sum(id) OVER (ORDER BY id ROWS 9223372036854775807 PRECEDING) FROM device ORDER BY 1;
SELECT id, count(*) OVER w, count(*) FILTER (WHERE id = 1 + 1) OVER w, sum(id) FILTER (WHERE parent > 1) OVER w FROM device WINDOW w AS (PARTITION BY id / 2.0 ORDER BY -id) ORDER BY 1;
SELECT (d.*) AS ignored, d.* AS too FROM device d ORDER BY 1;
MERGE INTO device USING alarm ON id = device;
INSERT INTO device (VALUES ('20', NULL, 'far'), (21, 20, NULL)) RETURNING *;
INSERT INTO device AS d (WITH n AS (SELECT 20 AS id) SELECT id FROM n) ON CONFLICT DO NOTHING;
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL (WITH a AS (SELECT n + 1 AS n FROM r WHERE n < 4), b AS MATERIALIZED (SELECT * FROM a) SELECT * FROM b)) SELECT * FROM r;
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 3) SELECT * FROM r a, r b WHERE a.n < b.n;
-- Limits beyond 32 bits.
SELECT id FROM device LIMIT 2 OFFSET 5000000000;
SELECT id FROM device WHERE id % 2 = 0 LIMIT 5000000000;
SELECT level FROM reading WHERE device = 1 ORDER BY time DESC LIMIT 9223372036854775807 OFFSET 3;
SELECT count(*) FROM (SELECT DISTINCT level FROM reading LIMIT 4294967297) l;
-- Reordering joins keeps a key that spans tables, and keeps each key's treatment of NULL.
SELECT count(*) FROM device a CROSS JOIN device b JOIN device c ON a.id + b.id = c.id AND a.site = c.site;
SELECT count(*) FROM device a JOIN device b ON a.parent IS NOT DISTINCT FROM b.parent JOIN device c ON c.site = b.site;
SELECT count(*) FROM device a JOIN device b ON a.parent = b.parent JOIN device c ON c.parent IS NOT DISTINCT FROM b.parent;
SELECT count(*) FROM device a JOIN device b ON a.id IS NOT DISTINCT FROM b.id WHERE a.parent = b.parent;
SELECT count(*) FROM device a LEFT JOIN device b ON a.id IS NOT DISTINCT FROM b.id WHERE a.parent = b.parent;
SELECT jsonb_populate_record(1, '{"site": "east"}');
SELECT json_populate_recordset(array[1], '[]');
SELECT * FROM jsonb_populate_record(NULL::record, '{"site": "east"}') AS d (site text);
SELECT max(nullif(id, 1)) OVER (ORDER BY id) AS m FROM device ORDER BY m;
SELECT max(id) OVER (ORDER BY id DESC ROWS 1 PRECEDING) AS m FROM device ORDER BY m;
SELECT min(id) OVER (ORDER BY id ROWS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING) AS m FROM device ORDER BY m NULLS FIRST;
SELECT max(level + 0) OVER w, min(time) FILTER (WHERE level > 1) OVER w, cume_dist() OVER w FROM reading x WINDOW w AS (PARTITION BY device, level ORDER BY (-1, device) NOT IN (SELECT level, x.device FROM reading r WHERE -1 >= 1)) ORDER BY 1, 2 LIMIT 3;
-- The sort below the window leaves out the constant, and the data node groups the texts by numbers.
SELECT count(*), max(n) FROM (SELECT row_number() OVER (PARTITION BY kind, device, code) AS n FROM (SELECT DISTINCT -1 AS kind, device, code FROM alarm) a) w;
-- A subquery sees the sign of each outer zero.
CREATE TABLE zero (time timestamptz NOT NULL, n int, f float8, r real, a float8[]);
SELECT create_distributed_hypertable('zero', 'time');
INSERT INTO zero VALUES ('2024-01-01', 1, '-0', 0, '{-0,1}'), ('2024-01-01', 2, 0, '-0', '{0,1}'), ('2024-01-01', 3, NULL, 'NaN', NULL), ('2024-01-01', 4, '-0', 0, '{NULL}');
SELECT n, (SELECT max(id || ':' || f || ':' || r) FROM device), (SELECT min(id || a::text) FROM device) FROM zero ORDER BY 1;
SELECT n, (SELECT count(*) || ':' || z.f FROM zero o WHERE o.f = z.f) FROM zero z ORDER BY 1;
SELECT n, (SELECT max((SELECT min(atan2(f, -d.id - e.id)) FROM device e)) FROM device d) FROM zero ORDER BY 1;
SELECT n, (SELECT string_agg(e::text, ' ' ORDER BY i) FROM unnest(a) WITH ORDINALITY u (e, i)) FROM zero ORDER BY 1;
SELECT n, t FROM zero z, LATERAL (SELECT z::text AS t FROM device WHERE id < z.n UNION SELECT f::text) s ORDER BY 1, 2;
SELECT n, (WITH RECURSIVE s (i, t) AS (SELECT 1, r::text UNION SELECT i + 1, t || f FROM s WHERE i < 3) SELECT max(t) FROM s) FROM zero ORDER BY 1;
-- The sort leaves out the constant, which a later plan no longer shows.
SELECT * FROM device d JOIN (SELECT coalesce(id, 1) i, coalesce(id, 2) w, site FROM device) x ON x.site = d.site WHERE x.w = 1 AND x.i < 4 ORDER BY 1, 3, 4, 5, 6 LIMIT 4;
-- The padding of char(n) does not count, although a tab is less than a blank.
CREATE TABLE padded (time timestamptz NOT NULL, n int, a char(3), b char(3));
SELECT create_distributed_hypertable('padded', 'time');
INSERT INTO padded VALUES ('2024-01-01', 1, E'a\t', 'a'), ('2024-01-02', 2, 'a', E'a\n'), ('2024-01-03', 3, '', E'\t'), ('2024-01-04', 4, 'a', 'a'), ('2024-01-05', 5, E'\t', NULL);
SELECT n FROM padded ORDER BY a, n;
SELECT n FROM padded WHERE n <> 4 ORDER BY a DESC LIMIT 2;
SELECT n, a < b AS less, a >= b AS at_least, a = b AS equal, greatest(a, b) = a AS greatest, rank() OVER (ORDER BY a) FROM padded ORDER BY n;
SELECT DISTINCT ON (a) n FROM padded ORDER BY a, time DESC;
SELECT DISTINCT ON (n % 2) n FROM padded ORDER BY n % 2, a DESC, n;
SELECT ARRAY(SELECT n FROM padded WHERE n <> 4 ORDER BY a), (SELECT n FROM padded WHERE a = (SELECT max(a) FROM padded));
SELECT n, min(a) OVER w = a AS least, max(b) OVER w = 'a' AS greatest FROM padded WINDOW w AS (ORDER BY n ROWS 1 PRECEDING) ORDER BY n;
SELECT min(a) = '' AS least, max(DISTINCT b) = E'a\n' AS greatest, octet_length(max(a) FILTER (WHERE n > 1)) FROM padded;
