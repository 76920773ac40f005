//! Transaction blocks next to concurrent sessions: what each isolation level sees, and exported snapshots.

use std::sync::Arc;

use crate::{Engine, EngineConfig, Session, tests::cluster::Cluster};

struct Beside {
    cluster: Cluster,
    block: Session,
    other: Session,
}

impl Beside {
    /// Creates a table with two rows in two chunks, and opens two sessions.
    fn start() -> Self {
        let cluster = Cluster::start(3);
        let (block, other) = (cluster.session(), cluster.session());
        let mut beside = Self { cluster, block, other };
        beside.other("CREATE TABLE t (time bigint NOT NULL, device int, v int)");
        let sql = "SELECT created FROM create_distributed_hypertable('t', 'time', 'device', 2, \
                   chunk_time_interval => 100)";
        assert!(beside.other(sql).contains("created\nt\n"));
        beside.other("INSERT INTO t VALUES (1, 1, 10), (201, 2, 20)");
        beside
    }

    fn block(&mut self, sql: &str) -> String {
        self.cluster.run(&mut self.block, sql)
    }

    fn other(&mut self, sql: &str) -> String {
        let answer = self.cluster.run(&mut self.other, sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
        answer
    }

    fn sums(&mut self) -> [String; 2] {
        let sql = "SELECT sum(v), count(*), hypertide_snapshot() FROM t";
        let sums = |answer: String| {
            let row = answer.lines().nth(1).unwrap_or_default();
            row.rsplit_once('|').map(|(row, _)| row.to_owned()).unwrap_or(answer)
        };
        [sums(self.block(sql)), sums(self.other(sql))]
    }
}

#[test]
fn repeatable_read_sees_one_snapshot_and_its_own_rows() {
    let mut beside = Beside::start();
    beside.block("BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert!(beside.block("SHOW transaction_isolation").contains("repeatable read"));
    // The first statement that reads fixes the snapshot.
    beside.other("INSERT INTO t VALUES (2, 1, 1)");
    let first = beside.block("SELECT hypertide_snapshot()");
    beside.other("INSERT INTO t VALUES (3, 1, 100), (301, 2, 1000)");
    beside.other("DELETE FROM t WHERE time = 201");
    assert_eq!(beside.sums(), ["31|3", "1111|4"]);
    assert!(beside.block("INSERT INTO t VALUES (401, 3, 7), (4, 1, 8)").contains("INSERT 0 2"));
    assert_eq!(beside.sums(), ["46|5", "1111|4"]);
    assert_eq!(beside.block("SELECT hypertide_snapshot()"), first);
    let refused = beside.block("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
    assert!(refused.contains("ERROR 25001"), "{refused}");
    beside.block("ROLLBACK");
    assert!(beside.block("SHOW transaction_isolation").contains("read committed"));
    assert_eq!(beside.sums(), ["1111|4", "1111|4"]);
}

#[test]
fn read_committed_sees_what_was_committed_meanwhile() {
    let mut beside = Beside::start();
    beside.block("BEGIN");
    assert_eq!(beside.sums(), ["30|2", "30|2"]);
    beside.other("INSERT INTO t VALUES (2, 1, 1)");
    assert_eq!(beside.sums(), ["31|3", "31|3"]);
    beside.block("COMMIT");
}

#[test]
fn repeatable_read_changes_nothing_that_others_changed() {
    let mut beside = Beside::start();
    beside.block("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ");
    for (rival, change) in [
        ("UPDATE t SET v = v + 1 WHERE device = 1", "UPDATE t SET v = v + 1 WHERE time = 1"),
        ("UPDATE t SET v = v + 1 WHERE device = 1", "DELETE FROM t WHERE v < 15"),
    ] {
        beside.block("BEGIN");
        let [before, _] = beside.sums();
        beside.other(rival);
        assert_eq!(beside.sums()[0], before);
        let refused = beside.block(change);
        assert!(refused.contains("ERROR 40001"), "{change}: {refused}");
        beside.block("ROLLBACK");
    }
    assert_eq!(beside.sums(), ["32|2", "32|2"]);
    // Rows that no other transaction has changed can be changed.
    beside.block("BEGIN");
    beside.sums();
    beside.other("UPDATE t SET v = 0 WHERE device = 1");
    assert!(beside.block("UPDATE t SET v = v + 5 WHERE device = 2").contains("UPDATE 1"));
    assert!(beside.block("COMMIT").contains("COMMIT"));
    assert_eq!(beside.sums(), ["25|2", "25|2"]);
}

#[test]
fn repeatable_read_misses_a_dropped_chunk_only_if_it_needs_it_after_a_write() {
    let mut beside = Beside::start();
    beside.block("BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert_eq!(beside.sums(), ["30|2", "30|2"]);
    beside.other("SELECT drop_chunks('t', older_than => 100)");
    assert_eq!(beside.sums(), ["30|2", "20|1"]);
    assert_eq!(beside.block("UPDATE t SET v = 0 WHERE time > 200"), "UPDATE 1\n");
    let refused = beside.block("SELECT sum(v) FROM t");
    assert!(refused.contains("ERROR 72000: snapshot too old: chunk"), "{refused}");
    beside.block("ROLLBACK");
    assert_eq!(beside.sums(), ["20|1", "20|1"]);
}

#[test]
fn a_transaction_that_only_reads_has_the_chunks_of_its_snapshot() {
    let mut beside = Beside::start();
    beside.block("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
    assert_eq!(beside.sums(), ["30|2", "30|2"]);
    beside.other("SELECT drop_chunks('t', older_than => 100)");
    beside.other("INSERT INTO t VALUES (2, 1, 5)");
    assert_eq!(beside.sums(), ["30|2", "25|2"]);
    assert!(beside.block("SELECT v FROM t WHERE time < 100").contains("v\n10\nSELECT 1"));
    beside.block("COMMIT");
    assert_eq!(beside.sums(), ["25|2", "25|2"]);
}

#[test]
fn a_transaction_that_only_reads_has_the_tables_of_its_snapshot() {
    let mut beside = Beside::start();
    beside.block("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
    assert_eq!(beside.sums(), ["30|2", "30|2"]);
    beside.other("ALTER TABLE t RENAME COLUMN v TO w");
    beside.other("ALTER TABLE t DROP COLUMN w");
    beside.other("ALTER TABLE t ADD COLUMN v bigint DEFAULT 7");
    let rows = "time|device|v\n1|1|10\n201|2|20\nSELECT 2\n";
    assert_eq!(beside.block("SELECT * FROM t ORDER BY time"), rows);
    beside.other("TRUNCATE t");
    assert_eq!(beside.block("SELECT * FROM t ORDER BY time"), rows);
    beside.other("DROP TABLE t");
    beside.other("CREATE TABLE t (x text)");
    assert_eq!(beside.block("SELECT * FROM t ORDER BY time"), rows);
    assert!(beside.block("SELECT sum(v), count(*) FROM t WHERE time > 100").contains("\n20|1\n"));
    beside.block("COMMIT");
    assert_eq!(beside.block("SELECT * FROM t"), "x\nSELECT 0\n");
}

#[test]
fn exported_snapshots_are_read_by_others_while_they_live() {
    let mut beside = Beside::start();
    let refused = beside.block("SELECT pg_export_snapshot()");
    assert!(refused.contains("ERROR 25001"), "{refused}");
    beside.block("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
    let exported = beside.block("SELECT pg_export_snapshot()");
    let name = exported.lines().nth(1).expect("it has a row").to_owned();
    assert_eq!(beside.block("SELECT hypertide_snapshot()").lines().nth(1), Some(name.as_str()));
    beside.other("INSERT INTO t VALUES (3, 1, 100), (301, 2, 1000)");
    let mut third = beside.cluster.session();
    let mut third = |sql: &str| beside.cluster.run(&mut third, sql);
    let import = format!("SET TRANSACTION SNAPSHOT '{name}'");
    assert!(third(&import).contains("ERROR 22023"), "import requires a transaction block");
    for (begin, before, state) in [
        ("BEGIN", "SELECT 1", "22023"),
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1", "25001"),
    ] {
        third(begin);
        third(before);
        let refused = third(&import);
        assert!(refused.contains(&format!("ERROR {state}")), "{begin}: {refused}");
        third("ROLLBACK");
    }
    third("BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert!(third("SET TRANSACTION SNAPSHOT '1'").contains("ERROR 22023: invalid snapshot"));
    third("ROLLBACK");
    third("BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert_eq!(third(&import), "SET\n");
    assert!(third("SELECT sum(v) FROM t").contains("\n30\n"));
    third("COMMIT");
    assert!(third("SELECT sum(v) FROM t").contains("\n1130\n"));
    beside.cluster.run(&mut beside.block, "COMMIT");
    third("BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert!(
        third(&import).contains("ERROR 22023: invalid snapshot"),
        "the snapshot ends with its block"
    );
}

#[test]
fn serializable_is_refused_and_not_something_weaker() {
    let mut beside = Beside::start();
    for sql in [
        "BEGIN ISOLATION LEVEL SERIALIZABLE",
        "SET default_transaction_isolation = 'serializable'",
        "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE",
    ] {
        let refused = beside.block(sql);
        assert!(
            refused.contains("ERROR 0A000") && refused.contains("REPEATABLE READ"),
            "{refused}"
        );
        assert!(beside.block("SELECT 1").contains("SELECT 1"));
    }
}

#[test]
fn a_lost_connection_undoes_table_changes() {
    let mut beside = Beside::start();
    let before = beside.cluster.engine.catalog.image().catalog.tables().count();
    beside.block("BEGIN");
    beside.block("TRUNCATE t");
    beside.block("CREATE TABLE other (x int)");
    assert!(beside.block("INSERT INTO other VALUES (1)").contains("INSERT 0 1"));
    assert!(beside.block("INSERT INTO t VALUES (1, 1, 7)").contains("INSERT 0 1"));
    assert_eq!(beside.sums(), ["7|1", "30|2"]);
    let catalog = std::sync::Arc::clone(&beside.cluster.engine.catalog);
    let last = catalog.image().catalog.chunks().map(|chunk| chunk.id.0).max().unwrap_or_default();
    let reserved = || {
        let image = catalog.image();
        (last + 1..last + 3).any(|id| image.catalog.is_reserved(hypertide_proto::ids::ChunkId(id)))
    };
    assert!(reserved(), "data nodes keep the chunks of the open block");
    let fresh = beside.cluster.session();
    let mut lost = std::mem::replace(&mut beside.block, fresh);
    beside.cluster.block_on(async {
        lost.close().await;
        drop(lost);
        let released = async {
            while reserved() {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        let patience = std::time::Duration::from_secs(60);
        tokio::time::timeout(patience, released).await.expect("the ids are released");
    });
    assert_eq!(beside.sums(), ["30|2", "30|2"]);
    assert_eq!(catalog.image().catalog.tables().count(), before);
}

#[test]
fn statements_sent_together_create_all_tables_or_none() {
    let mut beside = Beside::start();
    for (last, tables) in [("SELECT 1 / 0", 1), ("SELECT 1", 2)] {
        beside.block.begin_together();
        beside.block("CREATE TABLE made (time bigint NOT NULL, v int)");
        beside.block("SELECT create_hypertable('made', 'time', chunk_time_interval => 10)");
        beside.block("INSERT INTO made VALUES (1, 1), (11, 2)");
        beside.block(last);
        beside.cluster.block_on(beside.block.end_together()).expect("it ends");
        let count = beside.other("SELECT count(*) FROM timescaledb_information.hypertables");
        assert!(count.contains(&format!("\n{tables}\n")), "{last}: {count}");
    }
    assert!(beside.other("SELECT sum(v) FROM made").contains("\n3\n"));
}

#[test]
fn a_cancelled_commit_leaves_no_table_changes_in_the_session() {
    let mut beside = Beside::start();
    beside.block("BEGIN");
    beside.block("TRUNCATE t");
    beside.block("INSERT INTO t VALUES (2, 1, 1)");
    assert!(beside.block.engine.has_staged_ddl());
    // On one thread, the row is not delivered before the first poll has returned.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        // Dropping the future is what a cancel request or a timeout does.
        let mut commit = Box::pin(super::commit(&mut beside.block));
        assert!(futures::poll!(&mut commit).is_pending());
    });
    assert!(!beside.block.engine.has_staged_ddl(), "the next statement would commit them");
}

#[test]
fn table_changes_of_a_block_do_not_lift_its_rows_over_constraints_of_others() {
    let mut beside = Beside::start();
    beside.block("BEGIN");
    beside.block("INSERT INTO t VALUES (5, 1, NULL)");
    beside.other.ddl_fences.are_forbidden = true;
    beside.other("ALTER TABLE t ALTER COLUMN v SET NOT NULL");
    beside.block("CREATE TABLE unrelated (i int)");
    let answer = beside.block("COMMIT");
    assert!(answer.contains("ERROR 40001"), "{answer}");
    assert!(beside.other("SELECT count(*) FROM t WHERE v IS NULL").contains("\n0\n"));
}

#[test]
fn a_constraint_is_checked_against_rows_that_are_newer_than_the_snapshot() {
    let mut beside = Beside::start();
    beside.block("BEGIN ISOLATION LEVEL REPEATABLE READ");
    beside.block("SELECT count(*) FROM t");
    beside.other("INSERT INTO t VALUES (5, 1, NULL)");
    let answer = beside.block("ALTER TABLE t ALTER COLUMN v SET NOT NULL");
    assert!(answer.contains("ERROR 23502"), "{answer}");
}

#[test]
fn a_rollback_keeps_the_compression_that_others_asked_for() {
    const COMPRESS: &str = "SELECT count(compress_chunk(c)) FROM show_chunks('t') c";
    const COMPRESSED: &str =
        "SELECT count(*) FROM timescaledb_information.chunks WHERE is_compressed";
    let mut beside = Beside::start();
    beside.other("ALTER TABLE t SET (timescaledb.compress)");
    for sql in ["BEGIN", "CREATE TABLE unrelated (i int)", COMPRESS] {
        let answer = beside.block(sql);
        assert!(!answer.contains("ERROR"), "{answer}");
    }
    beside.other(COMPRESS);
    beside.block("ROLLBACK");
    assert!(beside.other(COMPRESSED).contains("\n2\n"));
    // The last request of a block counts.
    let undo = "SELECT count(decompress_chunk(c, true)) FROM show_chunks('t') c";
    for sql in ["BEGIN", "CREATE TABLE unrelated (i int)", undo, COMPRESS, undo, "COMMIT"] {
        let answer = beside.block(sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
    }
    assert!(beside.other(COMPRESSED).contains("\n0\n"));
}

#[test]
fn memory_runs_out_with_advice_before_the_process_takes_too_much() {
    let cluster = Cluster::start(1);
    let created = "CREATE TABLE r (a float8, b float8)";
    assert_eq!(cluster.run(&mut cluster.session(), created), "CREATE TABLE\n");
    let config = EngineConfig { memory_bytes: 2 << 20, ..EngineConfig::default() };
    let catalog = Arc::clone(&cluster.engine.catalog);
    let channels = cluster.engine.channels.clone();
    let engine = Engine::new(catalog, channels, config).unwrap();
    let mut session = Session::new(engine, "postgres");
    let limit = "ERROR 53200: out of memory: all statements of this node may take 2.0 MB";

    cluster.run(&mut session, "BEGIN");
    // Random numbers cannot be compressed.
    let many = "INSERT INTO r SELECT random(), random() FROM generate_series(1, 200000)";
    assert_eq!(cluster.run(&mut session, many), "INSERT 0 200000\n");
    let returned = format!("WITH new AS ({many} RETURNING *) SELECT count(a) FROM new");
    assert_eq!(cluster.run(&mut session, &returned), "count\n200000\nSELECT 1\n");
    cluster.run(&mut session, "CREATE TABLE k (id int PRIMARY KEY)");
    let upsert =
        "INSERT INTO k SELECT generate_series(1, 50000) ON CONFLICT (id) DO UPDATE SET id = 0";
    let refused = cluster.run(&mut session, upsert);
    assert!(refused.starts_with(limit), "{refused}");
    assert!(refused.contains("Divide the statement or the transaction"), "{refused}");
    assert_eq!(cluster.run(&mut session, "ROLLBACK"), "ROLLBACK\n");

    let long = format!("SELECT 1 WHERE 1 IN (1{})", ",1".repeat(20_000));
    let refused = cluster.run(&mut session, &long);
    assert!(refused.starts_with(limit), "{refused}");
    assert!(refused.contains("use COPY"), "{refused}");
    let few = "INSERT INTO r VALUES (1, 2)";
    assert_eq!(cluster.run(&mut session, few), "INSERT 0 1\n");
}

#[test]
fn only_a_transaction_that_holds_something_has_an_idle_limit_by_default() {
    let mut beside = Beside::start();
    for (begin, statement, seconds) in [
        ("BEGIN", "SELECT * FROM t", None),
        ("BEGIN", "SELECT 1 / 0", None),
        ("BEGIN", "INSERT INTO t VALUES (2, 1, 1)", Some(60)),
        ("BEGIN", "TRUNCATE t", Some(60)),
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT * FROM t", Some(60)),
        ("BEGIN", "SET idle_in_transaction_session_timeout = '1min'", Some(60)),
    ] {
        beside.block(begin);
        beside.block(statement);
        assert_eq!(beside.block.idle_limit().map(|limit| limit.as_secs()), seconds, "{statement}");
        beside.block("ROLLBACK");
    }
}

#[test]
fn a_new_chunk_waits_for_the_verdict_on_a_suspect_node() {
    use hypertide_meta::catalog::{Command, Health};
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    cluster.run(&mut session, "CREATE TABLE t (time bigint NOT NULL)");
    cluster.run(&mut session, "SELECT create_hypertable('t', 'time', chunk_time_interval => 1)");
    let rid = session.engine.catalog.image().catalog.data_nodes().next().unwrap().rid;
    for time in 0..3 {
        // The node reports, so the leader's next round finds it up.
        let suspect = Command::SetHealth { rid, health: Health::Suspect };
        cluster
            .block_on(session.engine.catalog.propose(suspect, session.deadline()))
            .unwrap()
            .1
            .unwrap();
        let answer = cluster.run(&mut session, &format!("INSERT INTO t VALUES ({time})"));
        assert!(answer.contains("INSERT 0 1"), "{answer}");
    }
}

#[test]
fn statements_leave_no_gaps_in_the_numbers_of_transactions() {
    let mut beside = Beside::start();
    beside.other("CREATE TABLE k (id int PRIMARY KEY, v int)");
    let catalog = Arc::clone(&beside.cluster.engine.catalog);
    for statements in [
        "UPDATE t SET v = 0 WHERE v < 0",
        "DELETE FROM t WHERE time = 5000",
        "INSERT INTO t SELECT * FROM t WHERE v < 0",
        "INSERT INTO k VALUES (1, 1); INSERT INTO k VALUES (1, 1) ON CONFLICT DO NOTHING",
        "UPDATE k SET v = 2 WHERE id = 7",
        "ALTER TABLE k ADD CHECK (v > 0)",
        "BEGIN; UPDATE t SET v = 0 WHERE v < 0; SELECT * FROM t; COMMIT",
        "BEGIN; CREATE TABLE u (n int); COMMIT",
        "BEGIN; CREATE TABLE w (n int); ROLLBACK",
    ] {
        let first = catalog.begin().id();
        for sql in statements.split(';') {
            beside.other(sql);
        }
        for seq in first.seq + 1..catalog.begin().id().seq {
            let txn = hypertide_proto::ids::TxnId { seq, ..first };
            let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
            let mut image = catalog.image();
            while image.catalog.fate(txn).is_none() {
                let next = catalog.applied(image.applied + 1, deadline);
                image = beside.cluster.block_on(next).expect(statements);
            }
        }
    }
}

#[test]
fn the_second_export_of_a_snapshot_outlives_the_first() {
    let mut beside = Beside::start();
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ";
    let export = "SELECT pg_export_snapshot()";
    // An entry of the control loop may come between two exports.
    let exported = (0..100).find_map(|_| {
        for sql in ["ROLLBACK", begin] {
            beside.block(sql);
            beside.other(sql);
        }
        Some(beside.other(export)).filter(|first| *first == beside.block(export))
    });
    let exported = exported.expect("two exports have one index");
    let name = exported.lines().nth(1).expect("it has a row");
    for sql in ["COMMIT", begin, &format!("SET TRANSACTION SNAPSHOT '{name}'")] {
        beside.other(sql);
    }
}

#[test]
fn a_commit_that_is_cancelled_in_its_deferred_checks_ends_the_local_settings() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY REFERENCES t INITIALLY DEFERRED)",
        "BEGIN",
        "SET LOCAL timezone = 'Asia/Tokyo'",
        "INSERT INTO t VALUES (1)",
    ] {
        cluster.run(&mut session, sql);
    }
    cluster.block_on(async {
        assert!(futures::FutureExt::now_or_never(Box::pin(super::end(&mut session))).is_none());
    });
    assert_eq!(session.settings.get("timezone"), Some("UTC"));
}
