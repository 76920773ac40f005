-- CHECK constraints and generated columns, through every statement that writes rows.
CREATE TABLE parts (id int PRIMARY KEY, price numeric CHECK (price > 0), amount int NOT NULL DEFAULT 1, total numeric(8,1) GENERATED ALWAYS AS (price * amount) STORED, label text GENERATED ALWAYS AS ('#' || id) STORED UNIQUE, CONSTRAINT small CHECK (total < 1000), CHECK (parts.amount <> id));
INSERT INTO parts (id, price, amount) VALUES (10, 2.55, 3), (11, NULL, 2) RETURNING *;
INSERT INTO parts VALUES (12, 1, DEFAULT, DEFAULT) RETURNING *;
INSERT INTO parts VALUES (13, 0);
INSERT INTO parts VALUES (13, 500, 2);
INSERT INTO parts VALUES (13, 1, 13);
INSERT INTO parts VALUES (13, -1, NULL);
INSERT INTO parts VALUES (13, 1, 1, 5);
INSERT INTO parts OVERRIDING SYSTEM VALUE VALUES (13, 1, 1, 5);
INSERT INTO parts SELECT * FROM parts;
INSERT INTO parts SELECT i, 15 - i FROM generate_series(13, 15) i;
INSERT INTO parts SELECT i, 16 - i FROM generate_series(13, 15) i RETURNING id, total;
UPDATE parts SET amount = amount + 1 WHERE id = 10;
UPDATE parts SET price = -1 WHERE id = 10;
UPDATE parts SET amount = 500 WHERE id = 10;
UPDATE parts SET total = 1;
UPDATE parts SET id = id + 100, total = DEFAULT WHERE id = 12 RETURNING *;
INSERT INTO parts VALUES (10, 4) ON CONFLICT (id) DO UPDATE SET price = excluded.total + parts.total RETURNING *;
INSERT INTO parts VALUES (10, 4) ON CONFLICT (id) DO UPDATE SET price = 0;
INSERT INTO parts VALUES (10, -4) ON CONFLICT DO NOTHING;
MERGE INTO parts USING (VALUES (11, 7), (20, 8)) v (id, price) ON parts.id = v.id WHEN MATCHED THEN UPDATE SET price = v.price WHEN NOT MATCHED THEN INSERT (id, price) VALUES (v.id, v.price);
MERGE INTO parts USING (VALUES (21, -8)) v (id, price) ON parts.id = v.id WHEN NOT MATCHED THEN INSERT (id, price) VALUES (v.id, v.price);
MERGE INTO parts USING (VALUES (21)) v (id) ON false WHEN NOT MATCHED THEN INSERT (id, total) VALUES (v.id, 1);
SELECT * FROM parts;
SELECT conname, contype, conkey FROM pg_constraint WHERE conrelid = 'parts'::regclass AND conname <> 'parts_check';
SELECT conname FROM pg_constraint WHERE conrelid = 'parts'::regclass;
SELECT attname, attgenerated, atthasdef FROM pg_attribute WHERE attrelid = 'parts'::regclass AND attnum > 0 ORDER BY attnum;

-- A key on a generated column.
CREATE TABLE people (email text, folded text GENERATED ALWAYS AS (lower(email)) STORED UNIQUE);
INSERT INTO people VALUES ('A@x'), ('b@x');
INSERT INTO people VALUES ('a@X');
UPDATE people SET email = 'B@X' WHERE email = 'A@x';

-- Changes of the table.
ALTER TABLE parts RENAME COLUMN price TO "Price";
ALTER TABLE parts RENAME COLUMN amount TO price;
ALTER TABLE parts RENAME TO stock;
INSERT INTO stock VALUES (30, -1, 2);
INSERT INTO stock VALUES (30, 3, 2) RETURNING *;
ALTER TABLE stock ADD CONSTRAINT few CHECK (price < 3);
INSERT INTO stock VALUES (31, 1, 9) RETURNING id;
ALTER TABLE stock ADD CONSTRAINT few CHECK (price < 10), ADD CHECK (id > 0);
ALTER TABLE stock ADD CONSTRAINT few CHECK (true);
INSERT INTO stock VALUES (32, 1, 10);
ALTER TABLE stock DROP CONSTRAINT few;
INSERT INTO stock VALUES (32, 1, 10) RETURNING id;
ALTER TABLE stock ADD COLUMN grade int DEFAULT 0 CHECK (grade > 0);
SELECT grade FROM stock;
ALTER TABLE stock ADD COLUMN grade int DEFAULT 1 CHECK (grade > 0);
UPDATE stock SET grade = 0;
ALTER TABLE stock DROP COLUMN grade;
ALTER TABLE stock ALTER COLUMN total SET DEFAULT 1;
ALTER TABLE stock DROP COLUMN total;
SELECT conname FROM pg_constraint WHERE conrelid = 'stock'::regclass;
CREATE TABLE derived (a int, b int GENERATED ALWAYS AS (a + 1) STORED, c int);
ALTER TABLE derived DROP COLUMN a;
ALTER TABLE derived DROP COLUMN a CASCADE;
SELECT * FROM derived;
BEGIN;
INSERT INTO people VALUES ('no at');
ALTER TABLE people ADD CHECK (email LIKE '%@%');
ROLLBACK;

-- Forms of expressions.
CREATE TABLE forms (a int CHECK (a BETWEEN 1 AND 9 AND a NOT IN (4, 5) AND -a < 0 AND a = ANY (ARRAY[1, 2, 3, 4])), t text CHECK (t ~ '^[a-z'']+$' AND length(trim(t)) > 0 AND t IS DISTINCT FROM E'a\\b' AND substring(t FROM 1 FOR 1) <> 'z' AND position('q' IN t) = 0), at timestamptz CHECK (at <= now() + interval '1 day' AND extract(year FROM at AT TIME ZONE 'UTC') > 2000), j jsonb CHECK (j ? 'k' AND (j ->> 'k')::int > 0), CHECK (CASE WHEN a = 1 THEN t IS NOT NULL ELSE coalesce(t, '') NOT ILIKE 'x%' END), day date GENERATED ALWAYS AS ((at AT TIME ZONE 'UTC')::date) STORED, first int GENERATED ALWAYS AS ((ARRAY[a, 0])[1]) STORED);
INSERT INTO forms VALUES (1, 'it''s', '2024-03-01 23:30-05', '{"k": 1}') RETURNING *;
INSERT INTO forms (a) VALUES (4);
INSERT INTO forms (a) VALUES (1);
INSERT INTO forms (t) VALUES ('A');
INSERT INTO forms (at) VALUES ('9999-01-01');
INSERT INTO forms (j) VALUES ('{"k": "x"}');
CREATE TABLE bad (a int CHECK (a));
CREATE TABLE bad (a int CHECK (b > 0));
CREATE TABLE bad (a int CHECK (sum(a) > 0));
CREATE TABLE bad (a int CHECK (a > (SELECT 1)));
CREATE TABLE bad (a int, CONSTRAINT c CHECK (a > 0), CONSTRAINT c CHECK (a > 1));
CREATE TABLE bad (a int, b int GENERATED ALWAYS AS (a) STORED, c int GENERATED ALWAYS AS (b) STORED);
CREATE TABLE bad (a float8 GENERATED ALWAYS AS (random()) STORED);
CREATE TABLE bad (a timestamptz, b date GENERATED ALWAYS AS (a::date) STORED);
CREATE TABLE bad (a timestamptz GENERATED ALWAYS AS (now()) STORED);
CREATE TABLE bad (a int DEFAULT 1 GENERATED ALWAYS AS (2) STORED);
CREATE TABLE bad (a bool, b date GENERATED ALWAYS AS (a) STORED);

-- Literals keep the time zone of the definition.
SET TIME ZONE 'America/New_York';
CREATE TABLE zoned (at timestamptz CHECK (at >= '2024-01-01'), is_late bool GENERATED ALWAYS AS (at >= timestamptz '2024-06-01') STORED, is_listed bool GENERATED ALWAYS AS (at = ANY ('{2024-06-01}') OR at = '2024-06-02'::timestamptz) STORED);
ALTER TABLE zoned ADD CHECK (at < '2025-01-01');
SET TIME ZONE 'Asia/Tokyo';
INSERT INTO zoned VALUES ('2024-01-01 04:00+00');
INSERT INTO zoned VALUES ('2024-06-01 03:00+00'), ('2024-06-01 04:00+00'), ('2024-06-02 04:00+00'), ('2025-01-01 04:00+00') RETURNING *;
RESET TIME ZONE;

-- Many rows of a hypertable.
CREATE TABLE heat (time timestamptz NOT NULL, device int, celsius float8 CHECK (celsius > -274), fahrenheit float8 GENERATED ALWAYS AS (celsius * 9 / 5 + 32) STORED);
SELECT create_distributed_hypertable('heat', 'time', 'device');
INSERT INTO heat SELECT '2024-01-01'::timestamptz + i * interval '1 minute', i % 7, i FROM generate_series(1, 30000) i;
INSERT INTO heat SELECT '2024-01-01'::timestamptz + i * interval '1 minute', i % 7, 29000 - i FROM generate_series(1, 30000) i;
UPDATE heat SET celsius = celsius + 1 WHERE device = 2;
SELECT count(*), count(*) FILTER (WHERE fahrenheit = celsius * 9 / 5 + 32) FROM heat;
