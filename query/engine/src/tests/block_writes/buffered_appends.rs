//! Changes by key in a block whose rows without keys wait in the buffer.

use std::time::{Duration, Instant};

use hypertide_meta::catalog::{ChunkState, Command};

use super::{busy_rows::run_behind, must};
use crate::{Session, tests::cluster::Cluster};

const APPENDS: [&str; 2] = ["INSERT INTO m VALUES (1), (15)", "INSERT INTO log VALUES (1)"];
const CHANGE: &str = "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n";

fn start() -> (Cluster, [Session; 2]) {
    let cluster = Cluster::start(3);
    let mut sessions = [0; 2].map(|_| cluster.session());
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY, n int)",
        "INSERT INTO t SELECT n, 0 FROM generate_series(0, 99) n",
        "CREATE TABLE log (id int)",
        "CREATE TABLE m (time int NOT NULL)",
        "SELECT create_hypertable('m', 'time', chunk_time_interval => 10)",
    ] {
        must(&cluster, &mut sessions[0], sql);
    }
    (cluster, sessions)
}

fn begin_with_appends(cluster: &Cluster, session: &mut Session, begin: &str) {
    [begin].iter().chain(&APPENDS).for_each(|sql| _ = must(cluster, session, sql));
}

fn count_sent_rows(session: &Session) -> u64 {
    session.block.writer().unwrap().footprint().shares.iter().map(|(_, rows)| rows).sum()
}

fn assert_committed_appends(cluster: &Cluster, session: &mut Session, blocks: usize) {
    let counts = "SELECT (SELECT count(*) FROM m) AS m, (SELECT count(*) FROM log) AS log";
    let expected = format!("m|log\n{}|{blocks}\nSELECT 1\n", 2 * blocks);
    assert_eq!(must(cluster, session, counts), expected);
}

#[test]
fn changes_by_key_leave_the_appends_to_the_commit() {
    let (cluster, [mut session, mut other]) = start();
    let changes = [
        "UPDATE t SET n = n + 1 WHERE id = 1#",
        "DELETE FROM t WHERE id = 2#",
        "SELECT n FROM t WHERE id = 3# FOR UPDATE",
        "INSERT INTO t VALUES (10#, 0)",
    ];
    for (done, change) in changes.into_iter().enumerate() {
        for round in 0..3 {
            begin_with_appends(&cluster, &mut session, "BEGIN");
            let output = must(&cluster, &mut session, &change.replace('#', &round.to_string()));
            assert!(output.ends_with(" 1\n"), "{change}: {output}");
            // The first runs compile the statement.
            assert!(round < 2 || count_sent_rows(&session) == 0, "{change}");
            must(&cluster, &mut session, "COMMIT");
        }
        assert_committed_appends(&cluster, &mut other, 3 * (done + 1));
    }
}

#[test]
fn the_appends_outlast_a_change_that_misses_its_row_or_runs_again() {
    let (cluster, [mut session, mut holder]) = start();
    for (done, end) in ["COMMIT", "ROLLBACK", "COMMIT"].into_iter().enumerate() {
        ["BEGIN", CHANGE].iter().for_each(|sql| _ = must(&cluster, &mut holder, sql));
        begin_with_appends(&cluster, &mut session, "BEGIN");
        let output =
            run_behind(&cluster, (&mut session, CHANGE), || must(&cluster, &mut holder, end));
        assert!(output.ends_with("UPDATE 1\n"), "{output}");
        must(&cluster, &mut session, "UPDATE t SET n = n + 1 WHERE id = 100 RETURNING n");
        must(&cluster, &mut session, "COMMIT");
        assert_committed_appends(&cluster, &mut holder, done + 1);
    }
    assert_eq!(must(&cluster, &mut holder, CHANGE), "n\n6\nUPDATE 1\n");
}

fn seal_hypertable(cluster: &Cluster) {
    let catalog = &cluster.engine.catalog;
    let image = catalog.image();
    let table = image.catalog.table_named("public", "m").unwrap();
    for chunk in image.catalog.chunks_of(table.id).filter(|chunk| chunk.state == ChunkState::Open) {
        let seal = Command::Seal { chunk: chunk.id, epoch: chunk.epoch };
        let deadline = Instant::now() + Duration::from_secs(60);
        cluster.block_on(catalog.propose(seal, deadline)).unwrap().1.unwrap();
    }
}

#[test]
fn the_appends_leave_chunks_that_are_sealed_around_a_change() {
    let (cluster, [mut session, mut other]) = start();
    let mut blocks = 0;
    let mut commit = |session: &mut Session| {
        must(&cluster, session, "COMMIT");
        blocks += 1;
        assert_committed_appends(&cluster, session, blocks);
    };
    for change in [CHANGE, "INSERT INTO t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + 1"]
    {
        for level in ["READ COMMITTED", "REPEATABLE READ"] {
            begin_with_appends(&cluster, &mut session, &format!("BEGIN ISOLATION LEVEL {level}"));
            seal_hypertable(&cluster);
            must(&cluster, &mut session, change);
            commit(&mut session);
        }
        for end in ["COMMIT", "ROLLBACK"] {
            ["BEGIN", CHANGE].iter().for_each(|sql| _ = must(&cluster, &mut other, sql));
            begin_with_appends(&cluster, &mut session, "BEGIN");
            let output = run_behind(&cluster, (&mut session, change), || {
                seal_hypertable(&cluster);
                must(&cluster, &mut other, end)
            });
            assert!(output.ends_with(" 1\n"), "{change}, {end}: {output}");
            commit(&mut session);
        }
        begin_with_appends(&cluster, &mut session, "BEGIN");
        must(&cluster, &mut session, change);
        seal_hypertable(&cluster);
        commit(&mut session);
    }
    assert_eq!(must(&cluster, &mut other, CHANGE), "n\n13\nUPDATE 1\n");
}
