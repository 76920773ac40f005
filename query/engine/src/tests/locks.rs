//! Table locks of sessions at one access node: conflicts, order, and ends that the owner has not asked for.

use std::{thread, time::Duration};

use hypertide_meta::{
    Image,
    catalog::{Command, Held, LockChange, LockKey, LockMode, LockRequest},
};

use crate::{Session, tests::cluster::Cluster};

const PATIENCE: Duration = Duration::from_secs(60);

fn start() -> Cluster {
    let cluster = Cluster::start(1);
    run(
        &cluster,
        &mut cluster.session(),
        "CREATE TABLE t (id int, c int); INSERT INTO t VALUES (1, 10)",
    );
    cluster
}

/// Runs statements, of which only the last may fail, and returns its output.
fn run(cluster: &Cluster, session: &mut Session, statements: &str) -> String {
    statements.split("; ").fold(String::new(), |last, sql| {
        assert!(!last.contains("ERROR"), "before {sql}: {last}");
        cluster.run(session, sql)
    })
}

fn await_entries(cluster: &Cluster, count: usize) {
    let has_them = |image: &Image| image.catalog.locks().count() == count;
    let waiting =
        async { tokio::time::timeout(PATIENCE, cluster.engine.locks.await_image(has_them)).await };
    cluster.block_on(waiting).expect("the lock table gets this size");
}

fn change_locks(cluster: &Cluster, change: LockChange) {
    cluster.block_on(cluster.session().propose(Command::ChangeLocks(change))).expect("it applies");
}

#[test]
fn modes_conflict_as_in_postgresql() {
    let modes = [
        ("ACCESS SHARE", ".......x"),
        ("ROW SHARE", "......xx"),
        ("ROW EXCLUSIVE", "....xxxx"),
        ("SHARE UPDATE EXCLUSIVE", "...xxxxx"),
        ("SHARE", "..xx.xxx"),
        ("SHARE ROW EXCLUSIVE", "..xxxxxx"),
        ("EXCLUSIVE", ".xxxxxxx"),
        ("ACCESS EXCLUSIVE", "xxxxxxxx"),
    ];
    let cluster = start();
    let [mut holder, mut other] = [cluster.session(), cluster.session()];
    for (held, conflicts) in modes {
        run(&cluster, &mut holder, &format!("BEGIN; LOCK t IN {held} MODE NOWAIT"));
        for ((asked, _), conflict) in modes.iter().zip(conflicts.chars()) {
            let answer =
                run(&cluster, &mut other, &format!("BEGIN; LOCK t IN {asked} MODE NOWAIT"));
            let expected = if conflict == 'x' { "ERROR 55P03" } else { "LOCK TABLE" };
            assert!(answer.starts_with(expected), "{held}, {asked}: {answer}");
            run(&cluster, &mut other, "ROLLBACK");
        }
        run(&cluster, &mut holder, "COMMIT");
    }
}

#[test]
fn waiters_go_in_their_order_and_an_open_writer_goes_first() {
    let cluster = &start();
    let mut writer = cluster.session();
    run(cluster, &mut writer, "BEGIN; UPDATE t SET c = 1");
    let waiters = [
        "BEGIN; LOCK t; UPDATE t SET c = c * 10 + 3; COMMIT",
        "UPDATE t SET c = c * 10 + 4",
        "BEGIN; ALTER TABLE t RENAME TO old; CREATE TABLE t AS SELECT c * 10 + 5 AS c FROM old; DROP TABLE old; COMMIT",
        "UPDATE t SET c = c * 10 + 6",
    ];
    thread::scope(|scope| {
        for (count, sql) in (1..).zip(waiters) {
            scope.spawn(move || run(cluster, &mut cluster.session(), &format!("{sql}; SELECT 1")));
            await_entries(cluster, count);
        }
        run(cluster, &mut writer, "UPDATE t SET c = c * 10 + 2; ALTER TABLE t DROP id; COMMIT");
    });
    assert_eq!(run(cluster, &mut writer, "TABLE t"), "c\n123456\nSELECT 1\n");
}

#[test]
fn a_cancelled_wait_a_dropped_session_and_a_late_request_leave_no_entry() {
    let cluster = start();
    let [mut holder, mut other] = [cluster.session(), cluster.session()];
    run(&cluster, &mut holder, "BEGIN; LOCK t");
    let insert = other.parse("INSERT INTO t VALUES (2, 20)").unwrap();
    cluster.block_on(async {
        tokio::select! {
            _ = other.execute(&insert, Vec::new()) => panic!("it does not wait"),
            () = cluster.engine.locks.await_image(|image| image.catalog.locks().count() == 2) => {}
        }
    });
    await_entries(&cluster, 1);
    drop(holder);
    await_entries(&cluster, 0);
    let request = LockRequest {
        key: LockKey::Advisory { key: 1, is_pair: false, database: Default::default() },
        mode: LockMode::Exclusive,
        owner: cluster.engine.locks.owner(1),
        pid: 1,
        serial: 1,
        waits: true,
        is_writer: false,
    };
    change_locks(&cluster, LockChange::Request(request));
    await_entries(&cluster, 0);
}

#[test]
fn an_owner_whose_locks_have_expired_commits_nothing() {
    let cluster = start();
    let node = cluster.engine.locks.owner(0);
    for lock in
        ["LOCK t", "TRUNCATE t", "SELECT pg_advisory_lock(1)", "SELECT pg_advisory_xact_lock(1)"]
    {
        for has_noticed in [false, true] {
            let mut owner = cluster.session();
            owner.begin_together();
            run(&cluster, &mut owner, &format!("{lock}; INSERT INTO t VALUES (2, 20)"));
            change_locks(&cluster, LockChange::Expire(node.access, node.boot));
            if has_noticed {
                assert!(run(&cluster, &mut owner, "COMMIT").starts_with("ERROR 57P01"), "{lock}");
            } else {
                assert_eq!(
                    cluster.block_on(owner.end_together()).unwrap_err().state.0,
                    "57P01",
                    "{lock}"
                );
            }
        }
    }
    assert_eq!(run(&cluster, &mut cluster.session(), "SELECT id FROM t"), "id\n1\nSELECT 1\n");
}

#[test]
fn an_aborted_owner_learns_that_its_locks_have_expired() {
    let cluster = start();
    let node = cluster.engine.locks.owner(0);
    let mut owner = cluster.session();
    owner.begin_together();
    run(&cluster, &mut owner, "SELECT pg_advisory_lock(1); UPDATE t SET c = 0");
    let txn = owner.block.writer().unwrap().written().unwrap().txn();
    let abort = cluster
        .engine
        .catalog
        .propose(Command::Abort { txn }, std::time::Instant::now() + PATIENCE);
    cluster.block_on(abort).unwrap().1.unwrap();
    change_locks(&cluster, LockChange::Expire(node.access, node.boot));
    assert_eq!(cluster.block_on(owner.end_together()).unwrap_err().state.0, "57P01");
}

#[test]
fn a_commit_waits_for_a_fence_that_its_node_has_not_seen() {
    let cluster = &start();
    let table = cluster.engine.catalog.image().catalog.table_named("public", "t").unwrap().id;
    for (lock_timeout, expected) in [(0, Ok(())), (1, Err("55P03"))] {
        let [mut writer, mut holder] = [cluster.session(), cluster.session()];
        writer.begin_together();
        run(
            cluster,
            &mut writer,
            &format!("SET lock_timeout = {lock_timeout}; INSERT INTO t VALUES (2, 20)"),
        );
        // No fence waits for the writers of a silent node.
        cluster.engine.locks.end_writer(table, writer.locks.session_number());
        let mut commit = Box::pin(writer.end_together());
        // The commit has looked for fences, and waits for its data node.
        assert!(cluster.poll_alone(&mut commit).is_none());
        run(cluster, &mut holder, "BEGIN; LOCK t");
        thread::scope(|scope| {
            if expected.is_ok() {
                scope.spawn(|| {
                    await_entries(cluster, 2);
                    run(cluster, &mut holder, "UPDATE t SET c = 11; COMMIT");
                });
            }
            assert_eq!(cluster.block_on(commit).map_err(|error| error.state.0), expected);
        });
        assert_eq!(run(cluster, &mut holder, "SELECT sum(c) FROM t"), "sum\n31\nSELECT 1\n");
    }
}

#[test]
fn a_key_stays_held_if_an_earlier_leader_has_copied_its_chunk() {
    let cluster = &Cluster::start(2);
    let mut holder = cluster.session();
    let setup = "CREATE TABLE k (t int PRIMARY KEY); \
        SELECT create_distributed_hypertable('k', 't', chunk_time_interval => 10, data_nodes => '{dn1}'); \
        BEGIN; INSERT INTO k VALUES (1)";
    run(cluster, &mut holder, setup);
    let catalog = &cluster.engine.catalog.image().catalog;
    let chunk = catalog.chunks_of(catalog.table_named("public", "k").unwrap().id).next().unwrap();
    let rid = catalog.data_nodes().find(|node| node.name == "dn2").unwrap().rid;
    let chunks = run(
        cluster,
        &mut cluster.session(),
        "SELECT attach_data_node('dn2', 'k'); SELECT show_chunks('k')",
    );
    let name = chunks.lines().nth(1).unwrap();
    let call = format!("CALL timescaledb_experimental.move_chunk('{name}', 'dn1', 'dn2')");
    thread::scope(|scope| {
        let mover = scope.spawn(|| run(cluster, &mut cluster.session(), &call));
        while !mover.is_finished()
            && cluster.engine.catalog.image().catalog.orders().next().is_none()
        {
            thread::yield_now();
        }
        // The last command of a copy. A chunk without commits needs no other.
        let held = vec![Held { chunk: chunk.id, csn: chunk.last_csn, chain: chunk.chain }];
        cluster.block_on(cluster.session().propose(Command::Return { rid, held })).unwrap();
        assert!(mover.join().unwrap().ends_with("CALL\n"));
    });
    let rival =
        run(cluster, &mut cluster.session(), "SET lock_timeout = 1; INSERT INTO k VALUES (1)");
    assert!(rival.starts_with("ERROR 55P03"), "{rival}");
    assert_eq!(run(cluster, &mut holder, "COMMIT"), "COMMIT\n");
}

#[test]
fn without_a_fence_a_migration_or_the_write_that_it_missed_fails() {
    let cluster = start();
    let [mut block, mut writer] = [cluster.session(), cluster.session()];
    block.ddl_fences.are_forbidden = true;
    let fill = "ALTER TABLE t ADD k int; UPDATE t SET k = c";
    let reset =
        "DROP TABLE IF EXISTS t, old; CREATE TABLE t (id int, c int); INSERT INTO t VALUES (1, 10)";
    let insert = "INSERT INTO t VALUES (2, 20)";
    for (migration, expected) in [
        (&*format!("{fill}; ALTER TABLE t DROP c; ALTER TABLE t RENAME k TO c"), "ERROR 40001"),
        (
            &*format!("{fill}; ALTER TABLE t RENAME c TO b; ALTER TABLE t RENAME k TO c"),
            "ERROR 40001",
        ),
        ("ALTER TABLE t RENAME TO old; CREATE TABLE t AS TABLE old", "ERROR 40001"),
        (fill, "COMMIT"),
        ("ALTER TABLE t RENAME id TO n", "COMMIT"),
    ] {
        for is_writer_first in [false, true] {
            run(&cluster, &mut writer, &format!("{reset}; BEGIN; {insert}"));
            run(&cluster, &mut block, &format!("BEGIN; {migration}"));
            let [first, second] =
                if is_writer_first { [&mut writer, &mut block] } else { [&mut block, &mut writer] };
            assert_eq!(run(&cluster, first, "COMMIT"), "COMMIT\n");
            let answer = run(&cluster, second, "COMMIT");
            assert!(answer.starts_with(expected), "{migration}, {is_writer_first}: {answer}");
        }
    }
    for (before, after, fails) in [
        ("ALTER TABLE t RENAME TO old", "DROP TABLE old", true),
        (fill, "ALTER TABLE t DROP c", true),
        ("ALTER TABLE t ADD k int; CREATE TABLE old AS TABLE t", "DELETE FROM t", true),
        ("ALTER TABLE t ADD k int", "DELETE FROM t WHERE id = 1", false),
        ("TRUNCATE t; TABLE t", "SELECT 1", false),
    ] {
        run(&cluster, &mut block, &format!("{reset}; BEGIN; {before}"));
        run(&cluster, &mut writer, insert);
        let answers = [after, "COMMIT"].map(|sql| cluster.run(&mut block, sql)).concat();
        assert_eq!(answers.contains("ERROR 40001"), fails, "{before} | {after}: {answers}");
    }
}
