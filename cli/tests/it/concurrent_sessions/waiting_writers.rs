//! Writers that wait for a row, and run again inside their transactions.

use std::time::Duration;

use futures::{SinkExt as _, future::join_all};
use tokio_postgres::Client;

use super::{SUCCESS, count, run, sqlstate};
use crate::cluster::Cluster;

const CREATE: &str = "CREATE TABLE k (t bigint PRIMARY KEY, v int); CREATE TABLE log (n int); \
    SELECT create_distributed_hypertable('k', 't', chunk_time_interval => 10, replication_factor => 2)";
const RESET: &str = "DELETE FROM k; DELETE FROM log; INSERT INTO k VALUES (1, 0), (2, 0), (11, 0)";

async fn three_sessions() -> (Cluster, [Client; 3]) {
    let cluster = Cluster::start(1, 2);
    let sessions =
        [cluster.connect("a1").await, cluster.connect("a1").await, cluster.connect("a1").await];
    run(&sessions[0], CREATE).await;
    run(&sessions[0], RESET).await;
    (cluster, sessions)
}

/// Waits until a query finds a row.
pub(super) async fn await_row(client: &Client, from: &str) {
    let found = async { while count(client, from).await == 0 {} };
    tokio::time::timeout(Duration::from_secs(60), found).await.expect(from);
}

/// Runs work that has to wait for a lock, and `meanwhile` once it does.
pub(super) async fn while_blocked<T: std::fmt::Debug>(
    observer: &Client,
    work: impl Future<Output = T>,
    meanwhile: impl Future<Output = ()>,
) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        early = &mut work => panic!("it did not wait: {early:?}"),
        () = await_row(observer, "pg_locks WHERE NOT granted") => {}
    }
    tokio::join!(work, meanwhile).0
}

async fn rows(client: &Client) -> String {
    let sql = "SELECT string_agg(t || '=' || v, ' ' ORDER BY t) FROM k";
    client.query_one(sql, &[]).await.expect("it is read").get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_waits_and_runs_again_alone() {
    let (cluster, [holder, waiter, observer]) = three_sessions().await;
    let update = "UPDATE k SET v = v + 1 WHERE t = 1";
    let delete = "DELETE FROM k WHERE t = 1";
    let insert = "INSERT INTO k VALUES (3, 1)";
    let upsert = "INSERT INTO k VALUES (3, 1), (11, 1) ON CONFLICT (t) DO UPDATE SET v = k.v + 1";
    let merge = "MERGE INTO k USING (VALUES (1)) s (t) ON k.t = s.t \
        WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (1, 8)";
    for (level, held, end, late, state, expected) in [
        ("READ COMMITTED", update, "COMMIT", "UPDATE k SET v = v + 10", SUCCESS, "1=11 2=15 11=10"),
        ("READ COMMITTED", update, "ROLLBACK", update, SUCCESS, "1=1 2=5 11=0"),
        ("READ COMMITTED", update, "COMMIT", "DELETE FROM k WHERE v = 0", SUCCESS, "1=1 2=5"),
        ("READ COMMITTED", delete, "COMMIT", update, SUCCESS, "2=5 11=0"),
        ("READ COMMITTED", delete, "COMMIT", merge, SUCCESS, "1=8 2=5 11=0"),
        (
            "READ COMMITTED",
            delete,
            "COMMIT",
            "INSERT INTO k VALUES (1, 7)",
            SUCCESS,
            "1=7 2=5 11=0",
        ),
        ("READ COMMITTED", insert, "COMMIT", insert, "23505", "1=0 2=5 3=1 11=0"),
        ("READ COMMITTED", insert, "COMMIT", upsert, SUCCESS, "1=0 2=5 3=2 11=1"),
        ("REPEATABLE READ", update, "COMMIT", delete, "40001", "1=1 2=5 11=0"),
        ("REPEATABLE READ", update, "ROLLBACK", delete, SUCCESS, "2=5 11=0"),
    ] {
        run(&observer, RESET).await;
        run(&holder, &format!("BEGIN; {held}")).await;
        let earlier = "UPDATE k SET v = v + 5 WHERE t = 2; INSERT INTO log VALUES (1); SAVEPOINT s";
        run(&waiter, &format!("BEGIN ISOLATION LEVEL {level}; {earlier}")).await;
        let found = while_blocked(&observer, sqlstate(&waiter, late), run(&holder, end)).await;
        run(&waiter, if found == SUCCESS { "COMMIT" } else { "ROLLBACK TO s; COMMIT" }).await;
        assert_eq!([found, rows(&observer).await], [state, expected], "{held}; {end} | {late}");
        assert_eq!(count(&observer, "log").await, 1);
    }

    run(&observer, RESET).await;
    run(&holder, &format!("BEGIN; {update}")).await;
    let logged = format!("WITH logged AS (INSERT INTO log VALUES (1)) {update} RETURNING v");
    let row =
        while_blocked(&observer, waiter.query_one(&logged, &[]), run(&holder, "COMMIT")).await;
    assert_eq!(row.expect("only the last attempt returns a row").get::<_, i32>(0), 2);
    assert_eq!(count(&observer, "log").await, 1);

    for (held, expected) in [(delete, Ok(1)), (update, Err("23505"))] {
        run(&holder, &format!("BEGIN; {held}")).await;
        let mut sink = Box::pin(waiter.copy_in("COPY k FROM STDIN").await.expect("it begins"));
        sink.send(bytes::Bytes::from("1\t1\n")).await.expect("it is sent");
        let copied = while_blocked(&observer, sink.as_mut().finish(), run(&holder, "COMMIT")).await;
        assert_eq!(
            copied.as_ref().copied().map_err(|error| error.code().unwrap().code()),
            expected
        );
    }
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_holds_only_the_rows_that_it_still_changes() {
    let (cluster, [holder, waiter, other]) = three_sessions().await;
    let is_held = async |t: i32| {
        let sql = format!("SELECT FROM k WHERE t = {t} FOR UPDATE NOWAIT");
        sqlstate(&other, &sql).await == "55P03"
    };
    run(&holder, "BEGIN; UPDATE k SET v = 1 WHERE t = 1; SAVEPOINT s; UPDATE k SET v = 9").await;
    run(&holder, "ROLLBACK TO s").await;
    assert_eq!([is_held(1).await, is_held(2).await, is_held(11).await], [true, false, false]);

    // A cancelled wait leaves the earlier rows to their savepoint.
    run(&waiter, "BEGIN; UPDATE k SET v = 2 WHERE t = 2; SAVEPOINT s").await;
    let cancel = async { waiter.cancel_token().cancel_query(tokio_postgres::NoTls).await.unwrap() };
    assert_eq!(while_blocked(&other, sqlstate(&waiter, "DELETE FROM k"), cancel).await, "57014");
    run(&waiter, "ROLLBACK TO s").await;

    let meanwhile = async {
        run(&other, "INSERT INTO k VALUES (3, 3), (21, 3); UPDATE k SET v = 3 WHERE t = 11").await;
        run(&holder, "COMMIT").await;
    };
    while_blocked(&other, run(&waiter, "DELETE FROM k WHERE t = 1 AND v = 0"), meanwhile).await;
    run(&other, "UPDATE k SET v = v WHERE t = 1").await;
    assert!(is_held(2).await);
    run(&waiter, "COMMIT").await;
    assert_eq!(rows(&other).await, "1=1 2=2 3=3 11=3 21=3");
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_at_three_access_nodes_all_commit() {
    let cluster = Cluster::start(3, 2);
    let observer = cluster.connect("a1").await;
    run(&observer, CREATE).await;
    run(&observer, RESET).await;
    let client = async |number: usize| {
        let client = cluster.connect(&format!("a{}", 1 + number % 3)).await;
        let transfer = format!(
            "BEGIN; INSERT INTO log VALUES (1); UPDATE k SET v = v - 1 WHERE t = {}; \
             UPDATE k SET v = v + 1 WHERE t = 11; COMMIT",
            1 + number % 2
        );
        for _ in 0..4 {
            run(&client, &transfer).await;
        }
    };
    join_all((0..16).map(client)).await;
    assert_eq!(rows(&observer).await, "1=-32 2=-32 11=64");
    assert_eq!(count(&observer, "log").await, 64);
    cluster.check_chunks();
}
