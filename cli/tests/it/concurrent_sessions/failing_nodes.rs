//! Open transactions and their locks while nodes fail.

use futures::future::join_all;

use super::{
    SUCCESS, count, run, sqlstate,
    waiting_writers::{await_row, while_blocked},
};
use crate::cluster::Cluster;

const KEYED: &str = "CREATE TABLE k (t bigint PRIMARY KEY, v int); \
    SELECT create_distributed_hypertable('k', 't', chunk_time_interval => 1000000, replication_factor => 2)";

#[tokio::test(flavor = "multi_thread")]
async fn holders_commit_into_a_chunk_that_is_sealed_after_a_lost_replica() {
    let cluster = Cluster::start(1, 3);
    let holder = cluster.connect("a1").await;
    let waiter = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, KEYED).await;
    run(&other, "INSERT INTO k VALUES (1, 0), (2, 0)").await;
    run(
        &holder,
        "BEGIN; UPDATE k SET v = 1 WHERE t = 1; INSERT INTO k SELECT generate_series(10, 19), 1",
    )
    .await;
    let first = other.query_one("SELECT min(node_name::text) FROM hypertide.replicas", &[]).await;
    cluster.verb("kill", &[first.expect("the chunk has replicas").get(0)]);
    // Only a chunk that receives rows is sealed.
    run(&other, "UPDATE k SET v = 2 WHERE t = 2").await;
    await_row(&other, "hypertide.replicas WHERE chunk_state = 'sealing'").await;
    // A statement that creates the next generation need not run again.
    run(&other, "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO k VALUES (3, 3); COMMIT").await;
    run(&holder, "INSERT INTO k VALUES (3, 1), (4, 1) ON CONFLICT DO NOTHING").await;
    let upsert = "INSERT INTO k VALUES (4, 0), (10, 0) ON CONFLICT (t) DO UPDATE SET v = k.v + 10";
    while_blocked(&other, run(&waiter, upsert), run(&holder, "COMMIT")).await;
    await_row(&other, "hypertide.replicas WHERE chunk_state = 'sealed'").await;
    for (rows, expected) in [("k", 14), ("k WHERE v = 1", 10), ("k WHERE v = 11", 2)] {
        assert_eq!(count(&other, rows).await, expected, "{rows}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_waits_for_missing_replicas_unless_new_keys_would_wait_too() {
    let cluster = Cluster::start(1, 3);
    let other = cluster.connect("a1").await;
    let mut holders = Vec::new();
    for (table, key, nodes, count) in [
        ("lone", "PRIMARY KEY", "d1", 1),
        ("plain", "", "d1,d2", 2),
        ("keyed", "PRIMARY KEY", "d1,d2", 2),
    ] {
        let setup = format!(
            "CREATE TABLE {table} (t bigint {key}, v int); SELECT create_distributed_hypertable('{table}', 't', \
             chunk_time_interval => 100, replication_factor => {count}, data_nodes => '{{{nodes}}}'); \
             SELECT set_min_in_sync('{table}', {count}); INSERT INTO {table} VALUES (1, 0); SELECT attach_data_node('d3', '{table}')"
        );
        for sql in setup.split("; ") {
            run(&other, sql).await;
        }
        let holder = cluster.connect("a1").await;
        run(&holder, &format!("BEGIN; UPDATE {table} SET v = 1")).await;
        holders.push(holder);
    }
    cluster.verb("kill", &["d1"]);
    await_row(&other, "(SELECT FROM hypertide.replicas HAVING bool_and(chunk_state <> 'open')) s")
        .await;
    run(&other, "INSERT INTO plain VALUES (2, 0); INSERT INTO keyed VALUES (2, 0)").await;
    let commits = join_all(holders.iter().map(|holder| sqlstate(holder, "COMMIT")));
    let restart = async { cluster.verb("restart", &["d1"]) };
    assert_eq!(tokio::join!(commits, restart).0, [SUCCESS, SUCCESS, "53000"]);
    assert_eq!(
        count(&other, "(TABLE lone UNION ALL TABLE plain UNION ALL TABLE keyed) s WHERE v = 1")
            .await,
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_holder_survives_restarts_that_forget_the_commits_of_others() {
    let cluster = Cluster::start(1, 2);
    let holder = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, KEYED).await;
    run(&other, "ALTER TABLE k SET (timescaledb.compress); INSERT INTO k VALUES (1, 0), (2, 0)")
        .await;
    run(&holder, "BEGIN; UPDATE k SET v = 1 WHERE t = 1").await;
    run(&other, "UPDATE k SET v = 1 WHERE t = 2").await;
    // This takes the commit out of the journals.
    run(&other, "SELECT compress_chunk(c) FROM show_chunks('k') c").await;
    cluster.verb("kill", &["d1"]);
    cluster
        .wait_for("the replica has left", |_| cluster.log_of("a1").contains("from the write sets"));
    cluster.verb("restart", &["d1"]);
    cluster.wait_whole();
    run(&holder, "COMMIT").await;
    assert_eq!(count(&other, "k WHERE v = 1").await, 2);
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_in_a_secured_cluster_has_one_victim_despite_an_election() {
    let cluster = Cluster::start_secured(3, 1);
    let status = cluster.wait_for("a leader", |status| status["leader"].is_string());
    let leader = status["leader"].as_str().expect("it is a name");
    let mut followers = cluster.access();
    followers.retain(|node| node != leader);
    let observer = cluster.connect(leader).await;
    run(&observer, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let clients = join_all(followers.iter().map(|node| cluster.connect(node))).await;
    let locks = ["SELECT FROM t FOR UPDATE", "SELECT pg_advisory_xact_lock(1)"];
    for (client, lock) in clients.iter().zip(locks) {
        run(client, &format!("BEGIN; {lock}")).await;
    }
    let [row, key] = locks.map(|lock| format!("{lock}; COMMIT"));
    let closing = async {
        await_row(&observer, "pg_locks WHERE NOT granted AND pg_blocking_pids(pid) <> '{}'").await;
        // The statement is on its way before the kill blocks this thread.
        let kill = async { cluster.verb("kill", &[leader]) };
        tokio::join!(sqlstate(&clients[1], &row), kill).0
    };
    let mut states: [String; 2] = tokio::join!(sqlstate(&clients[0], &key), closing).into();
    states.sort();
    assert_eq!(states, [SUCCESS, "40P01"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_key_holds_while_a_replica_and_a_deleting_coordinator_die() {
    let cluster = Cluster::start(3, 2);
    let writer = cluster.connect("a1").await;
    let observer = cluster.connect("a2").await;
    let remover = cluster.connect("a3").await;
    run(&writer, KEYED).await;
    run(&writer, "CREATE TABLE p (id int PRIMARY KEY); ALTER TABLE k ADD FOREIGN KEY (v) REFERENCES p ON DELETE CASCADE").await;
    run(&writer, "INSERT INTO p VALUES (1), (2); INSERT INTO k VALUES (1, 1), (2, 2)").await;
    for (key, victim, expected) in [(1, "d1", "23503"), (2, "a3", SUCCESS)] {
        run(&remover, &format!("BEGIN; DELETE FROM p WHERE id = {key}")).await;
        let meanwhile = async {
            cluster.verb("kill", &[victim]);
            match victim {
                "d1" => run(&remover, "COMMIT").await,
                _ => drop(cluster.verb("restart", &[victim])),
            }
        };
        let insert = format!("INSERT INTO k VALUES (3, {key})");
        assert_eq!(while_blocked(&observer, sqlstate(&writer, &insert), meanwhile).await, expected);
    }
    assert_eq!(count(&observer, "k").await, 2);
    assert_eq!(count(&observer, "k JOIN p ON v = id").await, 2);
}
