-- Tables and roles of both clusters. The release test writes to `m (time, dev, i)` and `kinds (id)`, and logs in as `reader`.
-- Nothing here may expire: policies and roles reach centuries ahead.

-- Every column type and an array of it: usual values, extreme values and NULL.
CREATE TABLE kinds (
    id integer PRIMARY KEY, c_bool boolean, c_bytea bytea, c_char "char", c_name name, c_int8 bigint, c_int2 smallint,
    c_int4 integer, c_text text, c_oid oid, c_json json, c_cidr cidr, c_float4 real, c_float8 double precision,
    c_inet inet, c_bpchar character(4), c_varchar varchar(9), c_date date, c_time time, c_timestamp timestamp,
    c_timestamptz timestamptz, c_interval interval, c_timetz timetz, c_numeric numeric, c_uuid uuid, c_jsonb jsonb,
    c_decimal numeric(12,3), c_decimal_wide numeric(38,2), c_numeric_38_10 numeric(38,10), c_numeric_wide numeric(50,5),
    c_time_0 time(0), c_timetz_1 timetz(1), c_timestamp_3 timestamp(3), c_timestamptz_0 timestamptz(0),
    c_varchar_any varchar, c_bpchar_any bpchar,
    a_bool boolean[], a_bytea bytea[], a_char "char"[], a_name name[], a_int8 bigint[], a_int2 smallint[],
    a_int4 integer[], a_text text[], a_oid oid[], a_json json[], a_cidr cidr[], a_float4 real[],
    a_float8 double precision[], a_inet inet[], a_bpchar character(4)[], a_varchar varchar(9)[], a_date date[],
    a_time time[], a_timestamp timestamp[], a_timestamptz timestamptz[], a_interval interval[], a_timetz timetz[],
    a_numeric numeric[], a_uuid uuid[], a_jsonb jsonb[]
);
SELECT create_distributed_hypertable('kinds', 'id', chunk_time_interval => 10);
INSERT INTO kinds VALUES (
    1, 'true', '\x00ff', 'x', 'a name', '9007199254740993', '3', '70000', 'näher', '1259', '{"b":1,  "a":2}',
    '192.0.2.0/24', '21.5', '3.141592653589793', '192.0.2.1/24', 'ab', 'nine', '1969-12-31', '12:34:56.789',
    '2024-02-29 23:59:59.5', '2024-02-29 12:00+05:30', '1 year 2 days 00:00:03.5', '12:00+02',
    '12345.678000000000000000010', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"b":null,"a":[1,2.50]}', '0.125',
    '123456789012345678901234567890.12', '1.5', '1e42', '01:02:03.6', '01:02:03.66+01', '2024-01-01 00:00:00.12345',
    '2024-01-01 00:00:00.6+00', 'any', 'a '
), (
    2, 'false', '', '~', '', '-9223372036854775808', '-32768', '2147483647', '', '4294967295', 'null', '2001:db8::/32',
    'NaN', '-Infinity', '2001:db8::1', '', '', 'infinity', '24:00', '0001-01-01 BC', '-infinity', '-1 month',
    '00:00-11:30', 'NaN', '00000000-0000-0000-0000-000000000000', '[]', '-999999999.999', '-1', '0', '-0.00001',
    '00:00', '00:00+00', 'infinity', 'epoch', '', ''
);
UPDATE kinds SET
    a_bool = ARRAY[c_bool, NULL], a_bytea = ARRAY[c_bytea, NULL], a_char = ARRAY[c_char, NULL],
    a_name = ARRAY[c_name, NULL], a_int8 = ARRAY[c_int8, NULL], a_int2 = ARRAY[c_int2, NULL],
    a_int4 = ARRAY[c_int4, NULL], a_text = ARRAY[c_text, NULL], a_oid = ARRAY[c_oid, NULL],
    a_json = ARRAY[c_json, NULL], a_cidr = ARRAY[c_cidr, NULL], a_float4 = ARRAY[c_float4, NULL],
    a_float8 = ARRAY[c_float8, NULL], a_inet = ARRAY[c_inet, NULL], a_bpchar = ARRAY[c_bpchar, NULL],
    a_varchar = ARRAY[c_varchar, NULL], a_date = ARRAY[c_date, NULL], a_time = ARRAY[c_time, NULL],
    a_timestamp = ARRAY[c_timestamp, NULL], a_timestamptz = ARRAY[c_timestamptz, NULL],
    a_interval = ARRAY[c_interval, NULL], a_timetz = ARRAY[c_timetz, NULL], a_numeric = ARRAY[c_numeric, NULL],
    a_uuid = ARRAY[c_uuid, NULL], a_jsonb = ARRAY[c_jsonb, NULL];
INSERT INTO kinds (id, a_int4) VALUES (3, '{}');
-- The first chunk is compressed, and the second one has the same values in a plain segment.
CREATE TABLE kinds_copy AS SELECT * FROM kinds;
UPDATE kinds_copy SET id = id + 10;
INSERT INTO kinds SELECT * FROM kinds_copy;
ALTER TABLE kinds SET (timescaledb.compress);
SELECT compress_chunk(c) FROM show_chunks('kinds', older_than => 10) c;

-- Enough rows for the encodings of blocks and for Bloom filters.
CREATE TABLE m (time timestamptz NOT NULL, dev text NOT NULL, i integer, b bigint, f double precision, r real, note text,
    tag text, ok boolean, dropped integer);
SELECT least(count(*), 2) AS replicas FROM timescaledb_information.data_nodes \gset
SELECT create_distributed_hypertable('m', 'time', 'dev', 2, chunk_time_interval => INTERVAL '1 day', replication_factor => :replicas);
INSERT INTO m SELECT TIMESTAMPTZ '2024-01-02' + n * INTERVAL '2 minutes', 'd' || n % 4, n, n / 100 * 10000000000, sqrt(n),
    n % 50 / 10.0, CASE WHEN n % 5 > 0 THEN 'näher ' || n % 7 END, left(md5(n::text), 12), n % 3 = 0, 1
    FROM generate_series(0, 1439) n;
ALTER TABLE m DROP COLUMN dropped;
ALTER TABLE m RENAME COLUMN r TO ratio;
ALTER TABLE m ADD COLUMN added integer DEFAULT 7;
ALTER TABLE m ADD COLUMN added_numeric numeric DEFAULT 1.50;
ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev', timescaledb.compress_orderby = 'time DESC');
SELECT compress_chunk(c) FROM show_chunks('m', older_than => TIMESTAMPTZ '2024-01-03') c;
SELECT add_compression_policy('m', INTERVAL '200 years');
SELECT add_retention_policy('m', INTERVAL '250 years');

CREATE SEQUENCE ticket START 100 INCREMENT 5 MAXVALUE 100000 CYCLE;
CREATE ROLE reader LOGIN PASSWORD 'secret' VALID UNTIL '2300-01-01' CONNECTION LIMIT 9;
GRANT pg_read_all_data, pg_monitor TO reader;
