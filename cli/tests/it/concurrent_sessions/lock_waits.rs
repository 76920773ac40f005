//! Waits across access nodes: their ends, their views, deadlocks, and advisory locks as applications use them.

use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio_postgres::{Client, NoTls};

use super::{SUCCESS, count, run, sqlstate};
use crate::cluster::{Cluster, http_get};

const PATIENCE: Duration = Duration::from_secs(60);
const ADVISORY: &str = "SELECT pg_advisory_xact_lock(7)";
/// A statement for each type of lock, which waits for the same statement of another transaction.
const LOCKS: [(&str, &str); 3] = [
    ("advisory", ADVISORY),
    ("relation", "LOCK TABLE other"),
    ("transactionid", "UPDATE t SET v = v + 1 WHERE id = 1"),
];

async fn start(access: u16) -> (Cluster, Client) {
    let cluster = Cluster::start(access, 1);
    let client = cluster.connect("a1").await;
    run(&client, "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE other (id int)").await;
    run(&client, "INSERT INTO t SELECT id, 0 FROM generate_series(1, 12) id").await;
    (cluster, client)
}

async fn pid(client: &Client) -> i32 {
    client.query_one("SELECT pg_backend_pid()", &[]).await.expect("a pid").get(0)
}

async fn await_count(client: &Client, from: &str, wanted: i64) {
    let deadline = Instant::now() + PATIENCE;
    while count(client, from).await != wanted {
        assert!(Instant::now() < deadline, "not {wanted} rows: {from}");
    }
}

async fn await_waiters(client: &Client, wanted: i64) {
    await_count(client, "pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'", wanted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_shows_a_wait_and_can_end_it() {
    let (cluster, observer) = start(3).await;
    let waiter = cluster.connect("a3").await;
    let waiting = pid(&waiter).await;
    for (lock_type, lock) in LOCKS {
        let holder = cluster.connect("a2").await;
        let holding = pid(&holder).await;
        let begin = format!("ROLLBACK; BEGIN; {lock}");
        run(&holder, &begin).await;
        for (setting, state) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
            let limited = format!("ROLLBACK; BEGIN; SET LOCAL {setting} = 200; {lock}");
            assert_eq!(sqlstate(&waiter, &limited).await, state, "{lock}");
        }
        let shown = format!(
            "pg_stat_activity JOIN pg_locks USING (pid) WHERE pid = {waiting} AND NOT granted \
             AND (wait_event_type, wait_event, locktype) = ('Lock', '{lock_type}', '{lock_type}') \
             AND pg_blocking_pids(pid) = ARRAY[{holding}]"
        );
        for (signal, target, state) in
            [("cancel", waiting, "57014"), ("terminate", holding, SUCCESS)]
        {
            await_count(&observer, "pg_locks WHERE NOT granted", 0).await;
            let (found, ()) = tokio::join!(sqlstate(&waiter, &begin), async {
                await_count(&observer, &shown, 1).await;
                run(&observer, &format!("SELECT pg_{signal}_backend({target})")).await;
            });
            assert_eq!(found, state, "{lock}");
        }
        leave_while_waiting(&cluster, &observer, &begin).await;
        run(&waiter, "ROLLBACK").await;
        await_count(&observer, "pg_locks", 0).await;
    }
    cluster.verb("kill", &["a2"]);
    assert_eq!(count(&observer, &format!("pg_stat_activity WHERE pid = {waiting}")).await, 1);
    assert_eq!(sqlstate(&observer, "SELECT pg_cancel_backend(2000001)").await, "57P03");
}

/// Closes the socket of a client whose statement waits, which must end the wait.
async fn leave_while_waiting(cluster: &Cluster, observer: &Client, sql: &str) {
    let url = format!("postgres://hypertide@{}/hypertide", cluster.endpoint("a2", "pg"));
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await.expect("a connection");
    tokio::select! {
        ended = connection => panic!("{ended:?}"),
        state = sqlstate(&client, sql) => panic!("{sql} did not wait: {state}"),
        () = await_waiters(observer, 1) => {}
    }
    await_count(observer, "pg_locks WHERE NOT granted", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_over_three_nodes_and_all_types_of_lock_has_one_victim() {
    let (cluster, observer) = start(3).await;
    let nodes = ["a1", "a2", "a3"];
    let clients = join_all(nodes.map(|node| cluster.connect(node))).await;
    for (client, (_, lock)) in clients.iter().zip(LOCKS) {
        run(client, &format!("SET deadlock_timeout = 10; BEGIN; {lock}")).await;
    }
    let bystander = cluster.connect("a2").await;
    run(&bystander, "SET deadlock_timeout = 10").await;
    let ((), mut states) =
        tokio::join!(run(&bystander, ADVISORY), async {
            await_waiters(&observer, 1).await;
            let next = clients.iter().zip(LOCKS.iter().cycle().skip(1));
            join_all(next.map(async |(client, (_, lock))| {
                sqlstate(client, &format!("{lock}; COMMIT")).await
            }))
            .await
        });
    states.sort();
    assert_eq!(states, [SUCCESS, SUCCESS, "40P01"]);
    let pages = nodes.map(|node| http_get(&cluster.endpoint(node, "http"), "/metrics"));
    assert_eq!(pages.concat().matches("hypertide_deadlocks_total 1").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn advisory_locks_serialize_migrations_and_hand_out_each_job_once() {
    let (cluster, observer) = start(2).await;
    let next_job =
        "SELECT id FROM t WHERE pg_try_advisory_lock($1, id) AND v = 0 ORDER BY id LIMIT $2";
    let work = async |node| {
        let client = cluster.connect(node).await;
        run(&client, "SET deadlock_timeout = 1; BEGIN").await;
        client.execute("SELECT pg_advisory_xact_lock($1)", &[&i64::MIN]).await.unwrap();
        run(
            &client,
            "ALTER TABLE other ADD IF NOT EXISTS x int; INSERT INTO other VALUES (0, 1); COMMIT",
        )
        .await;
        while let Some(job) = client.query_opt(next_job, &[&5_i32, &1_i64]).await.unwrap() {
            let id: i32 = job.get(0);
            // The snapshot of the query is older than its lock.
            if count(&client, &format!("t WHERE id = {id} AND v = 0")).await == 1 {
                run(&client, &format!("UPDATE t SET v = v + 1 WHERE id = {id}")).await;
            }
            assert_eq!(
                count(&client, &format!("pg_advisory_unlock(5, {id}) owned WHERE owned")).await,
                1
            );
        }
        assert_eq!(count(&client, "pg_locks WHERE pid = pg_backend_pid()").await, 0);
    };
    join_all(["a1", "a2", "a1", "a2"].map(&work)).await;
    assert_eq!(count(&observer, "other WHERE x = 1").await, 4);
    assert_eq!(count(&observer, "t WHERE v = 1").await, 12);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_runs_again_counts_its_advisory_lock_once() {
    let (cluster, holder) = start(1).await;
    let waiter = cluster.connect("a1").await;
    run(&holder, "BEGIN; UPDATE t SET v = 1 WHERE id = 1").await;
    tokio::join!(
        run(&waiter, "UPDATE t SET v = v + 1 WHERE pg_try_advisory_lock(id) AND id = 1"),
        async {
            await_waiters(&holder, 1).await;
            run(&holder, "COMMIT").await;
        }
    );
    assert_eq!(count(&waiter, "t WHERE v = 2 AND pg_advisory_unlock(id)").await, 1);
    assert_eq!(count(&waiter, "pg_locks WHERE locktype = 'advisory'").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_waits_for_a_fence_and_for_the_writers_of_its_chunks() {
    let (cluster, holder) = start(1).await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE m (t timestamptz NOT NULL); SELECT create_hypertable('m', 't')")
        .await;
    run(&other, "INSERT INTO m VALUES ('2001-01-01')").await;
    run(&holder, "BEGIN; LOCK m IN SHARE MODE").await;
    run(&other, "SELECT add_retention_policy('m', INTERVAL '1 day')").await;
    await_count(&other, "pg_locks WHERE NOT granted", 1).await;
    assert_eq!(count(&holder, "m").await, 1);
    run(&holder, "COMMIT").await;
    await_count(&other, "m", 0).await;

    run(
        &other,
        "SELECT remove_retention_policy('m'); INSERT INTO m VALUES ('2001-01-01'), (now())",
    )
    .await;
    run(&holder, "BEGIN; UPDATE m SET t = t").await;
    run(&other, "SELECT add_retention_policy('m', INTERVAL '1 day')").await;
    await_count(&other, "pg_locks WHERE NOT granted", 1).await;
    run(&other, "INSERT INTO m VALUES ('2001-01-01')").await;
    run(&other, "BEGIN; INSERT INTO m VALUES (now())").await;
    run(&holder, "COMMIT").await;
    await_count(&holder, "m", 1).await;
    run(&other, "COMMIT").await;
    assert_eq!(count(&holder, "m").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_timeout_has_one_sqlstate_in_all_phases_of_a_write() {
    let (cluster, observer) = start(3).await;
    run(&observer, "SELECT create_hypertable('other', 'id', chunk_time_interval => 10)").await;
    let client = cluster.connect("a2").await;
    let mut committed = 0;
    for id in 0..60 {
        sqlstate(&client, &format!("SET statement_timeout = {}", 1 + id / 3)).await;
        let state = sqlstate(&client, &format!("INSERT INTO other VALUES ({id})")).await;
        assert!([SUCCESS, "57014"].contains(&state.as_str()), "{state}");
        committed += i64::from(state == SUCCESS);
    }
    assert_eq!(count(&observer, "other").await, committed);
}
