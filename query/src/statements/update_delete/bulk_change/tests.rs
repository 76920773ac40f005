//! Bulk changes compared with the same statements in memory.

use std::sync::Arc;

use crate::{Session, tests::cluster::Cluster};

const COLUMNS: &str = "id int NOT NULL, device text NOT NULL, v int, f float8, n numeric, \
    i interval, a int[], j jsonb";
const VALUES: &str = "g, 'd' || g % 3, nullif(g % 50, 7), (ARRAY['NaN', '-0', '0'])[g % 4]::float8, \
    round(g % 3, g % 2), g * interval '1 day', ARRAY[g], to_jsonb(g) FROM generate_series(1, 1200) g";
const CHANGES: [&str; 17] = [
    "UPDATE t SET v = v + 1",
    "UPDATE t SET a = ARRAY[v] WHERE id > 300 AND id <= 900",
    "UPDATE t SET v = -v WHERE id % 3 > 0 AND id BETWEEN 100 AND 1000",
    "UPDATE t SET j = NULL WHERE id < 500 OR id % 90 = 0",
    "UPDATE t SET i = i * 2 WHERE f::text = '-0' OR n::text = '1.0' OR v IS NULL",
    "UPDATE t SET id = id + 2000, device = 'moved' WHERE id % 2 = 0",
    "UPDATE t SET v = 1000 + s.x % 700 FROM generate_series(1, 1400) s(x) WHERE id = s.x % 700",
    "WITH u AS (UPDATE t SET v = x FROM generate_series(1, 2500) s(x) WHERE id = x RETURNING v + x AS r) \
     SELECT count(*), sum(r) FROM u",
    "ALTER TABLE t ADD later int DEFAULT 5",
    "UPDATE t SET later = 6 WHERE later = 5 AND id > 2300",
    "BEGIN; UPDATE t SET v = 0 WHERE id % 7 > 1; SAVEPOINT s; DELETE FROM t WHERE id % 9 > 0; ROLLBACK TO s; \
     UPDATE t SET v = v + 1 WHERE id % 5 > 0; COMMIT",
    "MERGE INTO t USING generate_series(1, 2600) s(x) ON id = x WHEN MATCHED AND x % 9 = 0 THEN DELETE \
     WHEN MATCHED THEN UPDATE SET v = x WHEN NOT MATCHED AND x < 900 THEN INSERT (id, device) VALUES (x, 'new')",
    "MERGE INTO t USING generate_series(1, 1001) s(x) ON id = x % 1000 WHEN MATCHED THEN DELETE -- 21000",
    "DELETE FROM t WHERE id % 4 = 1 AND device || j IS DISTINCT FROM ''",
    "DELETE FROM t USING generate_series(1, 900) s(x) WHERE id = x / 2",
    "WITH d AS (DELETE FROM t WHERE id > 2700 RETURNING id) SELECT count(*), sum(id) FROM d",
    "DELETE FROM t WHERE id > 500 AND device > 'a'",
];

/// Two sessions with a schema each. The second treats a few hundred rows as too many for the memory.
struct SessionPair {
    sessions: [Session; 2],
    cluster: Cluster,
}

impl SessionPair {
    /// Creates the table `t` with a time that follows from `g`, and fills it after `setup`.
    fn start(time_type: &str, time: &str, setup: &str) -> Self {
        let mut cluster = Cluster::start(2);
        let in_memory = cluster.session();
        Arc::make_mut(&mut cluster.engine).config.memory_bytes = 32 << 10;
        let mut sessions = [in_memory, cluster.session()];
        for (session, schema) in sessions.iter_mut().zip(["memory", "bulk"]) {
            let default = time.replace('#', "0");
            let time = time.replace('#', "g");
            let script = format!(
                "CREATE SCHEMA {schema}; SET search_path = {schema}; \
                 CREATE TABLE t (time {time_type} NOT NULL DEFAULT {default}, {COLUMNS}); {setup}; \
                 INSERT INTO t SELECT {time}, {VALUES}"
            );
            for sql in script.split("; ") {
                let answer = cluster.run(session, sql);
                assert!(!answer.contains("ERROR"), "{sql}: {answer}");
            }
        }
        Self { sessions, cluster }
    }

    /// Runs statements in both sessions. A comment names an expected error.
    fn compare(&mut self, script: &str) {
        for sql in script.split("; ").chain(["SELECT * FROM t ORDER BY id"]) {
            let [expected, found] =
                self.sessions.each_mut().map(|session| self.cluster.run(session, sql));
            if let Some((_, state)) = sql.split_once("-- ") {
                assert!(
                    expected.contains(state) && found.contains(state),
                    "{sql}: {expected}{found}"
                );
                continue;
            }
            assert!(!expected.contains("ERROR"), "{sql}: {expected}");
            let differing = expected.lines().zip(found.lines()).find(|(one, other)| one != other);
            assert_eq!(differing, None, "{script}");
        }
    }
}

#[test]
fn a_hypertable_and_its_aggregate_end_with_the_same_rows() {
    let setup = "SELECT create_distributed_hypertable('t', 'time', 'device', chunk_time_interval => interval '20 days', \
        replication_factor => 2); CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS \
        SELECT time_bucket('1 day', time), count(*), sum(v) FROM t GROUP BY 1 WITH NO DATA";
    let mut pair = SessionPair::start("timestamptz", "to_timestamp(# * 3600)", setup);
    for change in CHANGES {
        pair.compare(&format!(
            "{change}; CALL refresh_continuous_aggregate('daily', NULL, NULL); SELECT * FROM daily ORDER BY 1"
        ));
    }
}

#[test]
fn a_hypertable_of_dates_with_a_key_ends_with_the_same_rows() {
    let setup = "ALTER TABLE t ADD PRIMARY KEY (time, id); \
        SELECT create_hypertable('t', 'time', chunk_time_interval => interval '40 days')";
    let mut pair = SessionPair::start("date", "date '1970-01-01' + # / 10", setup);
    pair.compare("UPDATE t SET id = 1 -- 23505");
    pair.compare("UPDATE t SET time = time + 30 WHERE id % 10 > 0");
    CHANGES.into_iter().for_each(|change| pair.compare(change));
}

#[test]
fn an_ordinary_table_ends_with_the_same_rows() {
    let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
    pair.compare("UPDATE t SET id = id + 1 WHERE id % 1200 > 0 -- 23505");
    pair.compare("UPDATE t SET id = 1201 - id; UPDATE t SET v = 3 WHERE id % 2 + random() >= 1");
    CHANGES.into_iter().for_each(|change| pair.compare(change));
}

#[test]
fn equal_rows_keep_their_number() {
    let mut pair = SessionPair::start("bigint", "#", "SELECT 1");
    pair.compare("INSERT INTO t SELECT * FROM t");
    CHANGES.into_iter().for_each(|change| pair.compare(change));
}
