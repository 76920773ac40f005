-- Queries with their answers after the import of timescale.sql.
SELECT litres FROM daily ORDER BY day; -- 9 3 4
SELECT litres FROM daily_history; -- 9
SELECT column_name, time_interval, integer_interval, num_partitions FROM timescaledb_information.dimensions WHERE hypertable_schema = 'public' ORDER BY 1; -- Site|||3 n||100| time|1 day||
SELECT attname FROM timescaledb_information.compression_settings WHERE segmentby_column_index = 1; -- Site
SELECT is_compressed FROM timescaledb_information.chunks WHERE hypertable_name = 'flow' ORDER BY range_start; -- t f
SELECT scheduled, max_retries, config ->> 'drop_after' FROM timescaledb_information.jobs WHERE proc_name = 'policy_retention' ORDER BY job_id; -- f|3|1 day t|3|1000
SELECT schedule_interval, config ->> 'reason' FROM timescaledb_information.jobs WHERE proc_name = 'sweep'; -- 02:00:00|it's dusty
SELECT count(*), to_regclass('newer') FROM flow; -- 3|
