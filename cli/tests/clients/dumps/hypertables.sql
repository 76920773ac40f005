-- Hypertables with all their settings. They follow objects.sql.
CREATE TABLE "it's $$" (n bigint NOT NULL, a integer, b text);
SELECT create_hypertable('"it''s $$"', 'n', 'a', 2, chunk_time_interval => 100);
SELECT add_dimension('"it''s $$"', 'b', 3);
INSERT INTO "it's $$" VALUES (1, 1, 'x'), (150, 2, NULL);

CREATE TABLE metrics (time timestamptz NOT NULL, site integer REFERENCES sites, value double precision, PRIMARY KEY (site, time));
SELECT create_distributed_hypertable('metrics', 'time', chunk_time_interval => INTERVAL '2 days');
ALTER TABLE metrics SET (timescaledb.compress, timescaledb.compress_segmentby = 'site');
INSERT INTO metrics SELECT * FROM readings;
SELECT compress_chunk(chunk) FROM show_chunks('metrics', older_than => TIMESTAMPTZ '2024-01-04 00:00+00') AS chunk;
SELECT add_compression_policy('metrics', INTERVAL '100 years');
SELECT add_retention_policy('metrics', INTERVAL '200 years');
CREATE TRIGGER bump BEFORE INSERT ON "it's $$" FOR EACH ROW EXECUTE FUNCTION "Odd schema".bump();
