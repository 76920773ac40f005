-- Turns the stand-ins of timescale.sql into those of TimescaleDB 2.28.
ALTER TABLE timescaledb_information.hypertables DROP replication_factor;
ALTER TABLE _timescaledb_config.bgw_job SET SCHEMA _timescaledb_catalog;
UPDATE timescaledb_information.jobs SET hypertable_schema = 'public', hypertable_name = 'daily' WHERE hypertable_name = 'store';
