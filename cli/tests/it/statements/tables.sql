-- Tables of the random queries. All have the same columns, and `id` tells their rows apart. Floats are multiples of 1/4, so that
-- their sums do not depend on the order of the rows.
SET timezone = 'UTC';
CREATE TABLE spread (id int NOT NULL, t timestamptz NOT NULL, s text, i int, b bigint, n numeric(8,2), f float8, d date, ok bool, j jsonb, a int[]);
CREATE TABLE copied (id int NOT NULL, t timestamptz NOT NULL, s text, i int, b bigint, n numeric(8,2), f float8, d date, ok bool, j jsonb, a int[]);
CREATE TABLE plain (id int NOT NULL, t timestamptz NOT NULL, s text, i int, b bigint, n numeric(8,2), f float8, d date, ok bool, j jsonb, a int[]);
CREATE TABLE nothing (id int NOT NULL, t timestamptz NOT NULL, s text, i int, b bigint, n numeric(8,2), f float8, d date, ok bool, j jsonb, a int[]);
SELECT create_distributed_hypertable('spread', 't', 's', 3, chunk_time_interval => interval '2 days', replication_factor => 1);
SELECT create_distributed_hypertable('copied', 't', 's', 3, replication_factor => 2);
INSERT INTO spread
SELECT g, timestamptz '2024-03-29 00:00:00.25' + g / 2 * interval '7 hours 13 minutes', (ARRAY['a', 'b', 'Ab c', '', 'é', 'a%', NULL])[g % 7 + 1],
       nullif(g * 7 % 9 - 3, 4), nullif(g % 5, 3) * 3000000000, nullif(g * 37 % 11 - 4, 5) * 0.75, nullif(g * 5 % 13 - 5, 6) / 4.0,
       date '2024-02-27' + nullif(g % 6, 2) * 11, nullif(g % 3, 2) = 1,
       CASE WHEN g % 5 > 0 THEN jsonb_build_object('k', nullif(g % 4, 3), 'l', ARRAY[g % 2, 2]) END,
       CASE g % 4 WHEN 0 THEN ARRAY[g % 3, 1] WHEN 1 THEN ARRAY[NULL, 2, g % 5] WHEN 2 THEN ARRAY[]::int[] END
FROM generate_series(1, 26) g;
-- Rows in segments, rows in memory, and deleted rows.
ALTER TABLE spread SET (timescaledb.compress, timescaledb.compress_segmentby = 's');
SELECT compress_chunk(c) FROM show_chunks('spread') c;
UPDATE spread SET i = i + 1 WHERE id % 6 = 0;
DELETE FROM spread WHERE id IN (11, 25);
INSERT INTO copied SELECT id, t + id % 2 * interval '5 days', s, i, b, n, f, d, ok, j, a FROM spread WHERE id % 3 <> 1 AND id < 19;
INSERT INTO plain SELECT * FROM spread WHERE id IN (1, 2, 3, 6, 8, 10, 20);
