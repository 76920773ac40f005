-- Tables that live through the failures of d1 and d2.
SELECT set_rebalancing(false, 50000000);

CREATE TABLE lossy (t bigint NOT NULL);
SELECT create_distributed_hypertable('lossy', 't', chunk_time_interval => 100, replication_factor => 2, data_nodes => '{d1,d2}');
INSERT INTO lossy VALUES (1);

-- The only replica is on d1, so the chunk is sealed while d1 is down.
CREATE TABLE sealed (t bigint NOT NULL);
SELECT create_distributed_hypertable('sealed', 't', chunk_time_interval => 100, data_nodes => '{d1}');
INSERT INTO sealed VALUES (1);
SELECT attach_data_node('d3', 'sealed');

-- Its replica on d1 misses no commit, and returns without a copy.
CREATE TABLE idle (t bigint);
INSERT INTO idle VALUES (1);

-- It takes rows while it gets a second replica. At the lowest rate, that copy takes over half a second.
CREATE TABLE busy (t bigint NOT NULL, v double precision);
SELECT create_distributed_hypertable('busy', 't', chunk_time_interval => 100, data_nodes => '{d3}');
INSERT INTO busy SELECT 1, sqrt(n) FROM generate_series(1, 6000) n;
SELECT attach_data_node('d1', 'busy');
