//! Bulk changes compared with the same statements in memory.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::catalog::{ChunkState, Command};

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

    /// Returns the size of the lists of deleted rows in each open transaction.
    fn listed_bytes(&self) -> [usize; 2] {
        self.sessions
            .each_ref()
            .map(|session| session.block.writer().unwrap().footprint().listed_bytes)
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
fn upserts_end_with_the_same_rows() {
    let key = "ALTER TABLE t ADD PRIMARY KEY (time, id)";
    let hypertable = "SELECT create_hypertable('t', 'time', chunk_time_interval => 500)";
    for other in [hypertable, "CREATE UNIQUE INDEX ON t (device) WHERE device > 'x'"] {
        let mut pair = SessionPair::start("bigint", "#", &format!("{key}; {other}"));
        for (keys, action) in [
            ("900, 1500", "v = t.v + excluded.v RETURNING id, v, a"),
            ("1, 1800, 7", "device = 'sparse'"),
            ("1, 2000, 2", "v = 0 WHERE t.v > 20"),
            ("1, 600", "id = -t.id"),
        ] {
            pair.compare(&format!(
                "BEGIN; UPDATE t SET v = 21 WHERE id IN (1001, 1002); INSERT INTO t (time, id, device, v) \
                 SELECT g, g, 'new', g FROM generate_series({keys}) g ON CONFLICT (time, id) DO UPDATE SET {action}; COMMIT"
            ));
        }
    }
}

#[test]
fn an_upsert_compares_the_keys_of_all_its_batches() {
    let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
    // The last row begins another batch, and repeats the key of the first. Those between them are skipped.
    for (id, updating, expected) in
        [(1, 1, "ERROR 21000"), (2000, 0, "ERROR 21000"), (1, 8193, "INSERT 0 1\n")]
    {
        let upsert = format!(
            "INSERT INTO t (v, id, device) SELECT g, CASE g % 8192 WHEN 1 THEN {id} ELSE 2 END, repeat('x', 1100) \
             FROM generate_series(1, 8193) g ON CONFLICT (id) DO UPDATE SET v = 0 WHERE excluded.v = {updating}"
        );
        let answer = pair.cluster.run(&mut pair.sessions[1], &upsert);
        assert!(answer.starts_with(expected), "{upsert}: {answer}");
    }
}

#[test]
fn an_upsert_takes_a_key_that_an_earlier_batch_has_freed() {
    let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
    pair.compare(
        "CREATE TABLE k (id int PRIMARY KEY, u int UNIQUE, p text); INSERT INTO k VALUES (1, 8193), (8193, 0); \
         INSERT INTO k SELECT g, g, repeat('x', 1100) FROM generate_series(1, 8193) g ON CONFLICT (id) DO UPDATE SET u = excluded.u",
    );
}

#[test]
fn many_locked_rows_hold_their_chunk_unless_that_would_wait() {
    let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
    pair.compare(
        "SELECT * FROM t ORDER BY id DESC OFFSET 7 LIMIT 900 FOR SHARE; SELECT FROM t FOR UPDATE",
    );
    let SessionPair { sessions: [other, bulk], cluster } = &mut pair;
    let count = |session: &mut Session, rows: &str| {
        let answer =
            cluster.run(session, &format!("SELECT count(*) FROM (SELECT id FROM bulk.t {rows}) s"));
        let mut lines = answer.lines().filter(|line| !line.contains("may have skipped free rows"));
        lines.nth(1).unwrap_or(&answer).to_owned()
    };
    for (held, clause, locked, free) in [
        (0, "", "1000", "0"),
        (0, "NOWAIT", "1000", "0"),
        (5, "SKIP LOCKED", "999", "201"),
        (5, "SKIP LOCKED LIMIT 700", "700", "500"),
    ] {
        cluster.run(other, "BEGIN");
        cluster.run(bulk, "BEGIN");
        count(other, &format!("WHERE id = {held} FOR UPDATE"));
        assert_eq!(count(bulk, &format!("WHERE id <= 1000 FOR UPDATE {clause}")), locked);
        assert_eq!(count(other, "FOR UPDATE SKIP LOCKED"), free, "{clause}");
        cluster.run(other, "ROLLBACK");
        cluster.run(bulk, "ROLLBACK");
    }
}

#[test]
fn equal_rows_keep_their_number() {
    let mut pair = SessionPair::start("bigint", "#", "SELECT 1");
    pair.compare("INSERT INTO t SELECT * FROM t");
    CHANGES.into_iter().for_each(|change| pair.compare(change));
}

/// Returns statements that each change a hundred rows all over the table.
fn small_changes() -> String {
    let change = |step: u32| {
        let rows = format!("WHERE id % 12 = {step}");
        match step % 4 {
            0 => format!("DELETE FROM t {rows}"),
            1 => format!("SAVEPOINT one; UPDATE t SET id = -id {rows}; RELEASE one"),
            _ => format!("UPDATE t SET v = v + 1 {rows}"),
        }
    };
    Vec::from_iter((0..12).map(change)).join("; ")
}

#[test]
fn the_lists_of_small_statements_stay_within_their_share() {
    let hypertable = "SELECT create_distributed_hypertable('t', 'time', chunk_time_interval => 700, replication_factor => 2)";
    let changes = small_changes();
    for setup in [hypertable, "ALTER TABLE t ADD PRIMARY KEY (id)"] {
        let mut pair = SessionPair::start("bigint", "#", setup);
        pair.compare(&format!("BEGIN; {changes}; SAVEPOINT s"));
        let [unbounded, bounded] = pair.listed_bytes();
        assert!(unbounded > 16 << 10 && bounded <= 4 << 10, "{unbounded}, {bounded}");
        pair.compare(&format!("ALTER TABLE t ADD later int DEFAULT 5; {changes}"));
        pair.compare("ROLLBACK TO s; UPDATE t SET v = 0 WHERE id = 2");
        pair.compare(&format!(
            "DECLARE c CURSOR FOR SELECT sum(v) FROM t; {changes}; FETCH c; COMMIT"
        ));
    }
}

#[test]
fn open_savepoints_and_cursors_keep_no_more_than_a_second_share() {
    for (open, finish) in [
        ("SAVEPOINT p#", "ROLLBACK TO p9; SELECT sum(v) FROM t; ROLLBACK TO p4"),
        ("DECLARE c# CURSOR FOR SELECT sum(v) FROM t", "FETCH c9; FETCH c4"),
    ] {
        let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
        pair.compare("BEGIN");
        for step in 0..12 {
            let open = open.replace('#', &step.to_string());
            pair.compare(&format!("UPDATE t SET v = v + 1 WHERE id % 12 = {step}; {open}"));
        }
        let [unbounded, bounded] = pair.listed_bytes();
        assert!(unbounded > 16 << 10 && bounded <= 9 << 10, "{open}: {unbounded}, {bounded}");
        pair.compare(&format!("{finish}; UPDATE t SET v = 0 WHERE id = 2; COMMIT"));
    }
}

#[test]
fn a_change_whose_trigger_reads_its_table_bounds_its_lists() {
    let trigger = "CREATE TABLE seen (n bigint); CREATE FUNCTION total() RETURNS trigger LANGUAGE plpgsql AS \
        'BEGIN INSERT INTO seen SELECT count(*) FROM t WHERE f = 1;RETURN NEW;END'; \
        CREATE TRIGGER total BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION total()";
    for key in ["ALTER TABLE t ADD PRIMARY KEY (id)", "SELECT 1"] {
        let mut pair = SessionPair::start("bigint", "#", &format!("{key}; {trigger}"));
        pair.compare("BEGIN; DELETE FROM t WHERE id = 99; UPDATE t SET f = 1 WHERE id <= 30; SELECT * FROM seen ORDER BY n");
        let [unbounded, bounded] = pair.listed_bytes();
        assert!(unbounded > 12 << 10 && bounded <= 6 << 10, "{key}: {unbounded}, {bounded}");
        pair.compare("COMMIT");
    }
}

#[test]
fn a_sealing_chunk_is_rewritten_into_a_generation_that_holds_its_keys() {
    let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
    pair.compare("BEGIN; INSERT INTO t (id, device) VALUES (5002, 'new')");
    let catalog = Arc::clone(&pair.cluster.engine.catalog);
    let image = catalog.image();
    let table = image.catalog.table_named("bulk", "t").unwrap();
    let chunk = image.catalog.chunks_of(table.id).next().unwrap();
    let seal = Command::BeginSeal { chunk: chunk.id, epoch: chunk.epoch };
    let deadline = Instant::now() + Duration::from_secs(60);
    pair.cluster.block_on(catalog.propose(seal, deadline)).unwrap().1.unwrap();
    // After an undo, a writer looks for the chunks of new rows again.
    pair.compare("SAVEPOINT u; DELETE FROM t WHERE id = 1; ROLLBACK TO u; RELEASE u");
    pair.compare(&format!("{}; SAVEPOINT s", small_changes()));
    assert_eq!(catalog.image().catalog.chunks_of(table.id).count(), 2);
    assert_eq!(catalog.image().catalog.chunk(chunk.id).unwrap().state, ChunkState::Sealing);
    assert!(pair.listed_bytes()[1] <= 4 << 10, "{:?}", pair.listed_bytes());
    let mut other = pair.cluster.session();
    let insert = "INSERT INTO bulk.t (id, device) VALUES (5002, 'other')";
    pair.cluster.run(&mut other, "SET lock_timeout = 100");
    assert!(pair.cluster.run(&mut other, insert).contains("55P03"));
    pair.compare("COMMIT");
    pair.cluster.run(&mut other, "RESET lock_timeout");
    assert!(pair.cluster.run(&mut other, insert).contains("23505"));
}

#[test]
fn a_rewritten_chunk_keeps_the_rows_of_other_transactions() {
    let mut pair = SessionPair::start("bigint", "#", "SELECT 1");
    let mut other = pair.cluster.session();
    for script in ["BEGIN; DELETE FROM t WHERE id = 2", &small_changes(), "COMMIT"] {
        pair.compare(script);
        for schema in ["memory", "bulk"] {
            let append = format!("INSERT INTO {schema}.t (id, device) VALUES (2, 'other')");
            assert_eq!(pair.cluster.run(&mut other, &append), "INSERT 0 1\n");
        }
    }
}

#[test]
fn an_upsert_that_keeps_its_keys_needs_no_lists() {
    let setup = "ALTER TABLE t ADD PRIMARY KEY (id); CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW;END'; \
        CREATE TRIGGER pass BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION pass()";
    let mut pair = SessionPair::start("bigint", "#", setup);
    pair.compare("BEGIN; INSERT INTO t SELECT * FROM t ON CONFLICT (id) DO UPDATE SET id = excluded.id, v = 1");
    assert!(pair.listed_bytes()[1] < 100);
    pair.compare("COMMIT");
}

#[test]
fn an_upsert_that_is_written_batch_by_batch_bounds_its_lists() {
    let mut pair = SessionPair::start("bigint", "#", "ALTER TABLE t ADD PRIMARY KEY (id)");
    let with = "WITH d AS (DELETE FROM t WHERE id = 7)";
    // The last row begins another batch, and repeats the key of the first.
    for (before, action) in [
        ("", "id = -t.id WHERE excluded.v < 1200"),
        ("", "id = -t.id WHERE excluded.v = 8193"),
        (with, "v = 0 WHERE excluded.v BETWEEN 2 AND 1199"),
        (with, "v = 0 WHERE excluded.v = 1 -- 21000"),
    ] {
        let upsert = format!(
            "BEGIN; {before} INSERT INTO t (v, id, device) SELECT g, coalesce(nullif(least(g % 8192, 1200), 0), 1200), repeat('x', 1100) \
             FROM generate_series(1, 8193) g ON CONFLICT (id) DO UPDATE SET {action}"
        );
        if action.contains("--") {
            pair.compare(&format!("{upsert}; ROLLBACK"));
            continue;
        }
        pair.compare(&upsert);
        assert!(pair.listed_bytes()[1] <= 4 << 10, "{upsert}");
        pair.compare("ROLLBACK");
    }
}

#[test]
fn an_upsert_replaces_a_row_in_a_chunk_that_its_statement_has_created() {
    let setup = "ALTER TABLE t ADD PRIMARY KEY (time); SELECT create_hypertable('t', 'time', chunk_time_interval => 2000)";
    let mut pair = SessionPair::start("bigint", "#", setup);
    let insert = "INSERT INTO t VALUES (5000, 5000, 'new')";
    pair.compare(&format!(
        "WITH first AS ({insert}) {insert} ON CONFLICT (time) DO UPDATE SET v = 1"
    ));
    let found = pair.cluster.run(&mut pair.sessions[0], "SELECT v FROM t WHERE time = 5000");
    assert_eq!(found, "v\n1\nSELECT 1\n");
}
