-- Continuous aggregates, which keep the only trace of a dropped chunk. They follow hypertables.sql.
CREATE MATERIALIZED VIEW daily (day, site, mean, total, spread) WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time), site, avg(value), sum(value), stats_agg(site) FROM metrics GROUP BY 1, 2;
CREATE MATERIALIZED VIEW by_name WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time) AS day, name, max(value) FROM metrics JOIN sites ON id = site GROUP BY 1, 2;
CREATE MATERIALIZED VIEW variety WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time), count(DISTINCT value) FROM metrics GROUP BY 1;
CREATE MATERIALIZED VIEW coarse WITH (timescaledb.continuous, timescaledb.materialized_only) AS
    SELECT time_bucket('1 week', day) AS week, sum(total) FROM daily GROUP BY 1;
SELECT drop_chunks('metrics', older_than => TIMESTAMPTZ '2024-01-02 00:00+00');
CREATE VIEW given AS SELECT TIMESTAMPTZ '2023-06-01 00:00+00', 7;
SELECT close_buckets('variety', 'given');
DROP VIEW given;
CREATE VIEW best_days AS SELECT site, last(day, mean) FROM daily GROUP BY site;
CREATE MATERIALIZED VIEW day_count AS SELECT count(*) FROM daily;
CREATE INDEX daily_site ON daily (site);
COMMENT ON COLUMN daily.mean IS 'of a day';
GRANT SELECT ON daily TO PUBLIC;
ALTER MATERIALIZED VIEW daily SET (timescaledb.compress);
SELECT compress_chunk(chunk) FROM show_chunks('daily') AS chunk;
SELECT add_continuous_aggregate_policy('daily', INTERVAL '1 week', NULL, INTERVAL '1 hour');

-- Types that PostgreSQL lacks.
CREATE TABLE sketches (site integer CHECK (site > 0), "a sketch" uddsketch NOT NULL, spreads statssummary1d[] DEFAULT '{}'::statssummary1d[]);
INSERT INTO sketches SELECT 1, percentile_agg(1.5), ARRAY[stats_agg(2.5)];
