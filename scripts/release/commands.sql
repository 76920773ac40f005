-- The remaining kinds of catalog row and of Raft command, for the open cluster.

CREATE TABLE app.draft (id serial PRIMARY KEY, number bigint GENERATED ALWAYS AS IDENTITY, price numeric(8,2) CHECK (price > 0),
    doubled numeric GENERATED ALWAYS AS (price * 2) STORED, code text, remark text NOT NULL DEFAULT 'none');
ALTER TABLE app.draft RENAME TO orders;
INSERT INTO app.orders (price, code) VALUES (1.5, 'a'), (20, 'b');
ALTER TABLE app.orders ALTER COLUMN code SET DEFAULT 'c';
ALTER TABLE app.orders ALTER COLUMN code SET NOT NULL;
ALTER TABLE app.orders ALTER COLUMN remark DROP NOT NULL;
ALTER TABLE app.orders ADD CONSTRAINT one_code UNIQUE (code);
ALTER TABLE app.orders ADD CONSTRAINT short_code CHECK (length(code) < 5);
ALTER TABLE app.orders ADD CONSTRAINT cheap CHECK (price < 100);
ALTER TABLE app.orders DROP CONSTRAINT cheap;
INSERT INTO app.orders (price) VALUES (300);
COMMENT ON TABLE app.orders IS 'All orders';
COMMENT ON COLUMN app.orders.price IS 'In €';

CREATE VIEW draft AS SELECT dev, count(*) AS readings FROM m GROUP BY dev;
ALTER VIEW draft RENAME TO devices;
CREATE VIEW dropped AS SELECT 1;
DROP VIEW dropped;
CREATE SEQUENCE dropped;
DROP SEQUENCE dropped;
ALTER SEQUENCE ticket INCREMENT 7 RESTART 200;
CREATE TABLE dropped (a integer);
INSERT INTO dropped VALUES (1);
TRUNCATE dropped;
DROP TABLE dropped;

BEGIN;
CREATE TABLE days (day date NOT NULL, v integer);
SELECT create_hypertable('days', 'day', chunk_time_interval => INTERVAL '1 day');
INSERT INTO days VALUES ('2024-01-01', 1), ('2024-01-02', 2);
COMMIT;
BEGIN;
INSERT INTO days VALUES ('2024-01-02', -1);
SELECT count(*) FROM days;
ROLLBACK;
-- A retry must have the same text.
SET hypertide.write_id = '11111111-2222-3333-4444-555555555555'\; INSERT INTO days VALUES ('2024-01-02', 3);
SELECT drop_chunks('days', older_than => DATE '2024-01-02');
ALTER TABLE days SET (timescaledb.compress);
SELECT compress_chunk(c) FROM show_chunks('days') c;
SELECT decompress_chunk(c) FROM show_chunks('days') c;
SELECT add_retention_policy('days', INTERVAL '200 years') AS job \gset
SELECT run_job(:job);
SELECT delete_job(:job);

CREATE TABLE moved (t integer NOT NULL);
SELECT create_distributed_hypertable('moved', 't', chunk_time_interval => 100, data_nodes => '{d1}');
INSERT INTO moved VALUES (1);
SELECT attach_data_node('d2', 'moved');
SELECT attach_data_node('d3', 'moved');
SELECT show_chunks('moved') AS chunk \gset
SELECT move_chunk(:'chunk', 'd1', 'd2');
SELECT detach_data_node('d1', 'moved');
-- The order of a copy stays in the catalog.
SELECT copy_chunk(:'chunk', 'd2', 'd3', 'kept_copy');
SELECT block_new_chunks('d3', 'moved');
SELECT set_replication_factor('sealed', 2);
SELECT set_min_in_sync('sealed', 2);
SELECT alter_data_node('d3', available => true);

CREATE ROLE leaver SUPERUSER;
CREATE ROLE writer;
ALTER ROLE writer LOGIN PASSWORD 'another';
GRANT pg_write_all_data, pg_monitor TO writer;
REVOKE pg_monitor FROM writer;
SET ROLE leaver;
CREATE TABLE inherited (a integer);
RESET ROLE;
REASSIGN OWNED BY leaver TO writer;
DROP ROLE leaver;
