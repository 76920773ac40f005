CREATE TABLE events (time timestamptz NOT NULL);
CREATE TABLE samples (time bigint NOT NULL, value float8);
SELECT create_hypertable('samples', by_range('time', 86400));
ALTER TABLE samples SET (tsdb.columnstore);
