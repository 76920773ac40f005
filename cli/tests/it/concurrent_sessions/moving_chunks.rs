//! Open transactions whose chunk moves to another data node.

use futures::SinkExt as _;
use tokio_postgres::Client;

use super::{count, run, sqlstate, waiting_writers::while_blocked};
use crate::cluster::Cluster;

/// Starts two data nodes with one replica of one chunk, and returns two sessions.
async fn one_chunk() -> (Cluster, Client, Client) {
    let cluster = Cluster::start(1, 2);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE k (t bigint PRIMARY KEY, v int)").await;
    run(&other, "SELECT create_distributed_hypertable('k', 't', chunk_time_interval => 1000000, replication_factor => 1)")
        .await;
    run(&other, "INSERT INTO k SELECT generate_series(1, 3), 0").await;
    (cluster, block, other)
}

async fn move_chunk(client: &Client) {
    let place =
        "SELECT (SELECT c::text FROM show_chunks('k') c), node_name::text FROM hypertide.replicas";
    let row = client.query_one(place, &[]).await.expect("one replica");
    let chunk: &str = row.get(0);
    let source: &str = row.get(1);
    let target = if source == "d1" { "d2" } else { "d1" };
    run(
        client,
        &format!("CALL timescaledb_experimental.move_chunk('{chunk}', '{source}', '{target}')"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_follows_its_chunk() {
    let (_cluster, block, other) = one_chunk().await;
    run(&block, "BEGIN; UPDATE k SET v = 1 WHERE t = 1; INSERT INTO k VALUES (4, 1)").await;
    for next in ["SELECT * FROM k", "UPDATE k SET v = v WHERE t = 4", "COMMIT"] {
        // The new replica must know that this commit changed another row.
        run(&other, "UPDATE k SET v = v + 10 WHERE t = 2").await;
        move_chunk(&other).await;
        run(&block, next).await;
        assert_eq!(count(&block, "k WHERE v = 1").await, 2, "{next}");
    }
    assert_eq!(count(&other, "k WHERE v IN (1, 30)").await, 3);
    assert_eq!(count(&other, "k").await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_keeps_waiting_for_a_holder_whose_chunk_moves() {
    let (cluster, holder, waiter) = one_chunk().await;
    let mover = cluster.connect("a1").await;
    let update = "UPDATE k SET v = v + 1 WHERE t = 1";
    run(&holder, &format!("BEGIN; {update}")).await;
    let meanwhile = async {
        move_chunk(&mover).await;
        run(&holder, "COMMIT").await;
    };
    while_blocked(&mover, run(&waiter, update), meanwhile).await;
    assert_eq!(count(&mover, "k WHERE v = 2").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reservation_of_an_idle_transaction_moves_with_its_chunk() {
    let (cluster, block, other) = one_chunk().await;
    let mover = cluster.connect("a1").await;
    for (key, moves_back) in [(5, false), (6, true)] {
        let insert = format!("INSERT INTO k VALUES ({key}, 0)");
        run(&block, &format!("BEGIN; {insert}")).await;
        move_chunk(&mover).await;
        let meanwhile = async {
            if moves_back {
                move_chunk(&mover).await;
            }
            run(&block, "COMMIT").await;
        };
        assert_eq!(while_blocked(&mover, sqlstate(&other, &insert), meanwhile).await, "23505");
        assert_eq!(count(&other, &format!("k WHERE t = {key}")).await, 1);
    }
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_finds_the_keys_that_its_transaction_wrote_before_a_move() {
    let (_cluster, block, other) = one_chunk().await;
    run(&block, "BEGIN; INSERT INTO k VALUES (7, 0)").await;
    let mut sink = Box::pin(block.copy_in("COPY k FROM STDIN").await.expect("it begins"));
    move_chunk(&other).await;
    sink.send(bytes::Bytes::from("7\t1\n")).await.expect("it is sent");
    let error = sink.as_mut().finish().await.expect_err("the key exists");
    assert_eq!(error.code().expect("the server sent it").code(), "23505");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_goes_on_when_a_new_node_changes_the_partitions() {
    let cluster = Cluster::start(1, 3);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    for key in ["", ", PRIMARY KEY (t, s)"] {
        run(
            &other,
            &format!("DROP TABLE IF EXISTS m; CREATE TABLE m (t bigint NOT NULL, s int{key})"),
        )
        .await;
        run(&other, "SELECT create_distributed_hypertable('m', 't', 's', chunk_time_interval => 10, data_nodes => '{d1,d2}')").await;
        run(&block, "BEGIN; INSERT INTO m SELECT 1, generate_series(1, 12)").await;
        let mut sink = Box::pin(block.copy_in("COPY m FROM STDIN").await.expect("it begins"));
        run(&other, "SELECT attach_data_node('d3', 'm')").await;
        let rows: Vec<String> = (1..=12).map(|s| format!("2\t{s}\n12\t{s}\n")).collect();
        sink.send(bytes::Bytes::from(rows.concat())).await.expect("it is sent");
        sink.as_mut().finish().await.expect("the rows find their chunks");
        run(&block, "INSERT INTO m SELECT t, s FROM generate_series(3, 23, 10) t, generate_series(1, 12) s; COMMIT").await;
        for s in 1..=12 {
            assert_eq!(count(&other, &format!("m WHERE s = {s}")).await, 6);
        }
    }
    cluster.check_chunks();
}
