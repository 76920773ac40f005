-- The rows, commands and column types of cluster versions 2 to 6, for the open cluster.

CREATE SCHEMA shop;
CREATE EXTENSION timescaledb_toolkit;
CREATE TYPE shop.mood AS ENUM ('sad', 'happy');
ALTER TYPE shop.mood ADD VALUE 'calm' BEFORE 'happy';
CREATE TABLE shop.customers (id integer PRIMARY KEY, mail text, mood shop.mood, code integer UNIQUE NULLS NOT DISTINCT);
CREATE UNIQUE INDEX one_mail ON shop.customers (lower(mail));
CREATE TABLE sales (id integer, customer integer REFERENCES shop.customers ON DELETE CASCADE, price numeric(4,1));
ALTER TABLE sales SET SCHEMA shop;
CREATE INDEX by_price ON shop.sales (price DESC);
INSERT INTO shop.customers VALUES (1, 'Ann', 'happy', NULL), (2, 'Bob', 'calm', 2), (3, 'Cy', 'sad', 3);
INSERT INTO shop.sales VALUES (1, 1, 1.5), (2, 2, -2), (3, 3, 3);
ALTER TABLE shop.sales ALTER COLUMN id TYPE text;
ALTER TABLE shop.sales ALTER COLUMN price TYPE numeric(9,1);
ALTER TABLE shop.sales ADD CONSTRAINT draft CHECK (price > 0) NOT VALID;
ALTER TABLE shop.sales RENAME CONSTRAINT draft TO positive;
DELETE FROM shop.customers WHERE id = 3;
-- Tombstones that lock a row, undo a part, and change no key.
BEGIN;
SELECT id FROM shop.customers WHERE id = 1 FOR UPDATE;
SAVEPOINT early;
INSERT INTO shop.sales VALUES ('undone', 1, 1);
SELECT count(*) FROM shop.sales;
ROLLBACK TO early;
INSERT INTO shop.sales VALUES ('wide', 1, 12345678.9);
UPDATE shop.customers SET mood = 'sad' WHERE id = 2;
COMMIT;

GRANT USAGE ON SCHEMA shop TO reader;
GRANT SELECT, UPDATE ON shop.customers TO reader;
ALTER ROLE writer SET statement_timeout = '1min';
CREATE ROLE team CREATEDB ROLE writer;

CREATE TABLE shop.visits (time timestamptz NOT NULL, seconds double precision);
INSERT INTO shop.visits VALUES ('2024-01-01 10:00', 1), ('2024-01-02 10:00', 2), ('2024-01-02 11:00', 4);
SELECT create_hypertable('shop.visits', 'time', chunk_time_interval => INTERVAL '1 day', migrate_data => true);
SELECT set_chunk_time_interval('shop.visits', INTERVAL '2 days');
CREATE MATERIALIZED VIEW shop.daily WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
    SELECT time_bucket('1 day', time) AS day, avg(seconds), stats_agg(seconds) AS summary FROM shop.visits GROUP BY 1;
SELECT drop_chunks('shop.visits', older_than => TIMESTAMPTZ '2024-01-02');
SELECT add_continuous_aggregate_policy('shop.daily', INTERVAL '7 days', INTERVAL '1 day', INTERVAL '1 day') AS job \gset
SELECT alter_job(:job, scheduled => false);
INSERT INTO shop.visits VALUES ('2024-01-02 12:00', 6);
CREATE MATERIALIZED VIEW shop.totals AS SELECT count(*), percentile_agg(seconds) AS sketch FROM shop.visits;
CREATE TABLE shop.events (id uuid NOT NULL);
SELECT create_hypertable('shop.events', 'id');
INSERT INTO shop.events VALUES ('018cc251-f400-7000-8000-000000000001');

CREATE DATABASE annex;
\c annex
CREATE TABLE m AS SELECT 'of another database' AS note;
