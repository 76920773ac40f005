-- The questions of Grafana's query builder, and panels with their macros expanded, asked by a role that can only read.
CREATE USER grafana PASSWORD 'secret';
GRANT USAGE ON SCHEMA plant TO grafana;
GRANT SELECT ON plant.readings, plant.devices TO grafana;
ALTER ROLE grafana SET search_path = plant;
SET ROLE grafana;
SET search_path = plant;
SELECT current_setting('server_version_num')::int / 10000;
-- TimescaleDB: SELECT extversion LIKE '2.%' FROM pg_extension WHERE extname = 'timescaledb'
SELECT true;
SELECT quote_ident(table_name) FROM information_schema.tables
WHERE table_schema !~ 'timescaledb|^pg_catalog$|^information_schema$' AND table_schema IN (
    SELECT trim(path[n]) FROM string_to_array(current_setting('search_path'), ',') path, generate_series(1, array_upper(path, 1)) n);
SELECT column_name, data_type FROM information_schema.columns
WHERE ARRAY[quote_ident(table_schema), quote_ident(table_name)] = parse_ident('plant.readings');
SELECT floor(extract(epoch FROM time) / 3600) * 3600 AS "time", name AS metric, avg(value) FROM readings JOIN devices ON id = device
WHERE time BETWEEN '2024-01-01T20:00:00.123Z' AND '2024-01-02T04:00:00.123Z' AND name IN ('roof', 'cellar') GROUP BY 1, 2 ORDER BY 1;
-- TimescaleDB: SELECT time_bucket('21600.000s', time) AS "time", max(value) FROM readings GROUP BY 1 ORDER BY 1
SELECT date_bin('6 hours', time, '2024-01-01'), max(value) FROM readings GROUP BY 1;
SELECT DISTINCT name AS __text, id AS __value FROM devices;
SELECT extract(epoch FROM time) AS "time", value - lag(value) OVER (ORDER BY time) FROM readings WHERE device = '1' ORDER BY 1 LIMIT 50;
