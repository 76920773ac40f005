//! Kills a data node under load. With two replicas no statement may fail and no row may be missing; after its restart
//! the node fetches only the commits that it missed.

use std::time::Instant;

use crate::cluster::{
    Cluster, LIMIT, http_get,
    load::{Load, commit_marker, make_table},
};

/// Inserts and counts to wait for between two events.
const STATEMENTS: u64 = 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_data_node_is_survived_and_catches_up() {
    let cluster = Cluster::start(1, 3);
    let client = cluster.connect("a1").await;
    // Otherwise the node also receives the chunks that its buckets get meanwhile, as whole copies.
    client.batch_execute("SELECT set_rebalancing(false)").await.expect("it stops");
    make_table(&client).await;
    commit_marker(&client).await;
    let load = Load::start(&cluster, &["a1", "a1"]).await;
    load.more(STATEMENTS).await;
    let began = Instant::now();
    cluster.verb("kill", &["d1"]);
    load.more(STATEMENTS).await;
    commit_marker(&client).await;
    load.say("killed", began);
    let began = Instant::now();
    cluster.verb("restart", &["d1"]);
    load.more(STATEMENTS).await;
    cluster.wait_whole();
    load.say("back", began);
    load.end(&client).await;
    // All replicas are complete, and d1 has fetched only the commits that it missed.
    cluster.check_chunks();
    cluster.say_fetched("d1");
    let log = cluster.log_of("d1");
    assert!(log.contains(": delta of ") && !log.contains(": whole copy of "), "{log}");
}

#[test]
fn an_access_node_without_a_majority_is_not_healthy() {
    let cluster = Cluster::start(3, 1);
    let http = cluster.endpoint("a1", "http");
    let answers = |status: &str| http_get(&http, "/health").starts_with(status);
    assert!(answers("HTTP/1.0 200"));
    cluster.verb("kill", &["a2"]);
    cluster.verb("kill", &["a3"]);
    let deadline = Instant::now() + LIMIT;
    while !answers("HTTP/1.0 503") {
        assert!(Instant::now() < deadline, "a1 passes for healthy");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_chunk_without_a_live_data_node_fails_as_unavailable() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let setup = "CREATE TABLE t (time timestamptz); SELECT create_hypertable('t', 'time')";
    client.batch_execute(setup).await.expect(setup);
    cluster.verb("kill", &["d1"]);
    let down = "SELECT 1 FROM hypertide.nodes WHERE node_name = 'd1' AND state = 'down'";
    let deadline = Instant::now() + LIMIT;
    while client.query(down, &[]).await.expect(down).is_empty() {
        assert!(Instant::now() < deadline, "d1 passes for healthy");
    }
    let error = client.batch_execute("INSERT INTO t VALUES (now())").await.expect_err("no node");
    assert_eq!(error.code().expect("the server sent it").code(), "57P03");
}

#[tokio::test(flavor = "multi_thread")]
async fn cursors_outlast_a_moved_chunk_and_a_killed_data_node() {
    const ROWS: i64 = 200_000;
    let cluster = Cluster::start(1, 3);
    let (client, other) = (cluster.connect("a1").await, cluster.connect("a1").await);
    let setup = format!(
        "CREATE TABLE t (n bigint NOT NULL, filler text); \
         SELECT create_distributed_hypertable('t', 'n', chunk_time_interval => 1000000, replication_factor => 2); \
         INSERT INTO t SELECT n, repeat(n::text, 20) FROM generate_series(1, {ROWS}) AS n"
    );
    client.batch_execute(&setup).await.expect(&setup);
    let declare = "BEGIN; DECLARE started CURSOR FOR TABLE t; DECLARE waiting CURSOR FOR TABLE t";
    client.batch_execute(declare).await.expect(declare);
    let mut rows = client.query("FETCH 10 FROM started", &[]).await.expect("the first rows");
    let moving = "CALL timescaledb_experimental.move_chunk('_timescaledb_internal._dist_hyper_1_1_chunk', 'd1', 'd3')";
    for change in ["DELETE FROM t WHERE n > 199000", moving] {
        other.batch_execute(change).await.expect(change);
    }
    cluster.verb("kill", &["d2"]);
    for fetch in ["FETCH ALL FROM started", "FETCH ALL FROM waiting"] {
        rows.extend(client.query(fetch, &[]).await.expect(fetch));
        let mut numbers: Vec<i64> = rows.drain(..).map(|row| row.get(0)).collect();
        numbers.sort_unstable();
        assert!(numbers.into_iter().eq(1..=ROWS), "{fetch}");
    }
}
