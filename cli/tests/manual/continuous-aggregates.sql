CREATE TABLE conditions (time timestamptz NOT NULL, device text NOT NULL, temperature float8, humidity float8, PRIMARY KEY (device, time));
SELECT create_hypertable('conditions', by_range('time', INTERVAL '1 day'));
INSERT INTO conditions VALUES ('2024-01-02 00:00+00', 'device-1', 16.5, 41), ('2025-01-02 00:00+00', 'device-2', 17, 42);
CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
SELECT time_bucket('1 day', time) AS day, device, avg(temperature) FROM conditions GROUP BY day, device;
CREATE TABLE daily_history (day timestamptz, device text, avg float8);
INSERT INTO daily_history VALUES ('2023-06-01 00:00+00', 'device-1', 20);
