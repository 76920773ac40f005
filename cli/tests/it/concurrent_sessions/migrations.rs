//! Migrations and writers at different access nodes wait for each other.

use std::{cell::Cell, time::Instant};

use bytes::Bytes;
use futures::{SinkExt as _, future::join_all};
use hypertide_proto::version::ClusterVersion;
use tokio_postgres::Client;

use super::{
    SUCCESS, count, row_places::connect_with_notices, run, sqlstate, waiting_writers::await_row,
};
use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, run_ok};

const MIGRATIONS: [&str; 4] = [
    "ALTER TABLE t RENAME TO old; CREATE TABLE t (id int, c int); INSERT INTO t TABLE old; DROP TABLE old",
    "ALTER TABLE t ADD k int; UPDATE t SET k = c; ALTER TABLE t DROP c; ALTER TABLE t RENAME k TO c",
    "LOCK t; CREATE TABLE old AS TABLE t; TRUNCATE t; INSERT INTO t TABLE old; DROP TABLE old",
    "ALTER TABLE t ADD CHECK (c > 0)",
];

async fn start() -> (Cluster, [Client; 3]) {
    let cluster = Cluster::start(3, 1);
    cluster.wait_for("the cluster has locks", |status| {
        status["cluster_version"] == ClusterVersion::CURRENT.0
    });
    let clients =
        [cluster.connect("a1").await, cluster.connect("a2").await, cluster.connect("a3").await];
    run(&clients[0], "CREATE TABLE t (id int, c int)").await;
    (cluster, clients)
}

async fn await_waiter(client: &Client) {
    let deadline = Instant::now() + LIMIT;
    while count(client, "pg_locks WHERE NOT granted").await == 0 {
        assert!(Instant::now() < deadline, "nobody waits");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn copy_row(client: &Client) {
    let mut sink = Box::pin(client.copy_in("COPY t (id, c) FROM STDIN").await.expect("it begins"));
    sink.send(Bytes::from("1\t10\n")).await.expect("it is sent");
    sink.as_mut().finish().await.expect("it commits");
}

#[tokio::test(flavor = "multi_thread")]
async fn migrations_commit_under_steady_ingest_and_no_writer_fails() {
    let (cluster, writers) = start().await;
    let migrator = cluster.connect("a2").await;
    let is_done = Cell::new(false);
    let write = async |client| {
        let mut rows = 0;
        while !is_done.get() {
            run(client, "INSERT INTO t VALUES (1, 10)").await;
            copy_row(client).await;
            for sql in ["BEGIN; INSERT INTO t VALUES (1, 10)", "INSERT INTO t SELECT 1, 10; COMMIT"]
            {
                run(client, sql).await;
            }
            rows += 4;
        }
        rows
    };
    let migrate = async {
        for migration in MIGRATIONS.repeat(3) {
            run(&migrator, &format!("BEGIN; {migration}; COMMIT")).await;
        }
        is_done.set(true);
    };
    let (rows, ()) =
        tokio::join!(join_all(writers.iter().map(|client| Box::pin(write(client)))), migrate);
    assert_eq!(count(&migrator, "t WHERE c = 10").await, rows.iter().sum::<i64>());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_later_of_a_migration_and_a_write_waits_and_no_value_is_lost() {
    let (_cluster, [one, other, observer]) = start().await;
    let insert = "INSERT INTO t VALUES (1, 10)";
    let pairs = MIGRATIONS.map(|migration| [(migration, insert), (insert, migration)]).concat();
    // Two collectors that meet the same new field.
    let widen = "ALTER TABLE t ADD COLUMN IF NOT EXISTS x int; INSERT INTO t VALUES (1, 10, 0)";
    for (first, second) in pairs.into_iter().chain([(widen, widen)]) {
        run(&one, &format!("BEGIN; {first}")).await;
        let second = format!("BEGIN; {second}; COMMIT");
        tokio::join!(run(&other, &second), async {
            await_waiter(&observer).await;
            run(&one, "COMMIT").await;
        });
    }
    assert_eq!(count(&observer, "t WHERE c = 10").await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_passes_a_frozen_node_and_outlives_neither_its_own_node_nor_a_backup() {
    let (cluster, [holder, other, frozen]) = start().await;
    run(&frozen, "BEGIN; INSERT INTO t VALUES (1, 10)").await;
    cluster.verb("pause", &["a3"]);
    let deadline = Instant::now() + LIMIT;
    // The frozen node may have been the leader.
    while sqlstate(&holder, "BEGIN; LOCK t").await == "57P03" {
        assert!(Instant::now() < deadline, "no leader");
        run(&holder, "ROLLBACK").await;
    }
    cluster.verb("resume", &["a3"]);
    let woken = cluster.connect("a3").await;
    while sqlstate(&woken, "TABLE t").await == "57P03" {
        assert!(Instant::now() < deadline, "it does not catch up");
    }

    let root = tempfile::tempdir().unwrap();
    let backup = root.path().join("backup");
    let dir = cluster.dir().to_str().unwrap();
    run_ok(&["backup", "create", "--to", backup.to_str().unwrap(), "--dir", dir]);
    tokio::join!(run(&frozen, "COMMIT"), run(&other, "INSERT INTO t VALUES (2, 20)"), async {
        await_row(&woken, "(SELECT FROM pg_locks WHERE NOT granted OFFSET 1) second").await;
        cluster.verb("kill", &["a1"]);
        cluster.verb("restart", &["a1"]);
    });
    assert_eq!(count(&other, "t").await, 2);
    run(&other, "DROP TABLE t").await;
    run_ok(&["backup", "restore", "--from", backup.to_str().unwrap(), "--dir", dir]);
    assert_eq!(count(&other, "pg_locks").await, 0);

    // Fences wait for the writers of the node again.
    run(&frozen, "BEGIN; INSERT INTO t VALUES (1, 10)").await;
    assert_eq!(sqlstate(&other, "BEGIN; LOCK t NOWAIT").await, "55P03");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_goes_from_a_parent_to_its_child_beside_ingest() {
    let (_cluster, [migration, writer, observer]) = start().await;
    run(&migration, "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1)").await;
    run(&migration, "ALTER TABLE t ADD FOREIGN KEY (c) REFERENCES p").await;
    run(&migration, "BEGIN; ALTER TABLE p ADD x int").await;
    tokio::join!(run(&writer, "INSERT INTO t VALUES (1, 1)"), async {
        await_waiter(&observer).await;
        run(&migration, "ALTER TABLE t ADD x int; UPDATE t SET x = c; COMMIT").await;
    });
    assert_eq!(count(&observer, "t WHERE x = 1").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_a_frozen_node_neither_change_their_parent_nor_outlast_truncate_in_silence() {
    let (cluster, [other, _, child]) = start().await;
    let (appender, mut warnings) = connect_with_notices(&cluster, "a3").await;
    run(&other, "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1)").await;
    run(&other, "CREATE TABLE child (id int REFERENCES parent ON UPDATE CASCADE)").await;
    run(&child, "BEGIN; INSERT INTO child VALUES (1)").await;
    run(&appender, "BEGIN; INSERT INTO t VALUES (1, 10)").await;
    cluster.verb("pause", &["a3"]);
    let deadline = Instant::now() + LIMIT;
    // The frozen node may have been the leader.
    while sqlstate(&other, "TRUNCATE t").await != SUCCESS {
        assert!(Instant::now() < deadline, "no leader");
    }
    run(&other, "UPDATE parent SET id = 7; INSERT INTO parent VALUES (1)").await;
    cluster.verb("resume", &["a3"]);
    let woken = cluster.connect("a3").await;
    while sqlstate(&woken, "TABLE t").await != SUCCESS {
        assert!(Instant::now() < deadline, "it does not catch up");
    }
    assert_eq!(sqlstate(&child, "COMMIT").await, "40001");
    run(&appender, "COMMIT").await;
    assert!(warnings().contains("outlast a concurrent TRUNCATE"));
    assert_eq!([count(&other, "child").await, count(&other, "t").await], [0, 1]);
    run(&child, "INSERT INTO child VALUES (1)").await;
}
