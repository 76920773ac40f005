//! Buckets that move to a new node, and reads of buckets whose chunks lie on different nodes.

use futures::future::join_all;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::Cluster;

/// Creates a table with two replicas, in which each of 60 devices has 10 rows in each time slice.
async fn create_table(client: &Client, name: &str, partitions: u16, slices: u32) {
    let sql = format!(
        "CREATE TABLE {name} (t bigint NOT NULL, device int, v bigint);
         SELECT create_distributed_hypertable('{name}', 't', 'device', {partitions}, chunk_time_interval => 10, replication_factor => 2);
         INSERT INTO {name} SELECT t, d, t FROM generate_series(0, {slices} * 10 - 1) t, generate_series(1, 60) d"
    );
    for statement in sql.split(';') {
        client.batch_execute(statement).await.expect(statement);
    }
}

/// Returns the first column of all rows.
async fn first_column(client: &Client, sql: &str) -> Vec<String> {
    let messages = client.simple_query(sql).await.expect(sql);
    let values = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    });
    values.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fourth_node_gets_whole_buckets_of_small_tables() {
    let cluster = Cluster::start(1, 3);
    let client = cluster.connect("a1").await;
    create_table(&client, "m", 6, 4).await;
    create_table(&client, "n", 6, 1).await;
    cluster.verb("add-data", &[]);
    cluster.wait_for("three buckets on each node", |status| {
        let nodes = status["nodes"].as_array().expect("it is a list");
        nodes.iter().filter(|node| node["chunks"] == 15).count() == 4
    });
    assert_eq!(first_column(&client, "SELECT moves_done FROM hypertide.rebalancing").await, ["15"]);
    assert_eq!(
        first_column(&client, "SELECT count(*) FROM m JOIN n USING (device)").await,
        ["24000"]
    );
    cluster.check_chunks();
}

/// Runs reads of all kinds at once, right after a fault of the only node that holds a whole bucket.
async fn read_scattered_bucket(fault: &str) {
    const PREPARED: &str = "SELECT sum(v)::bigint FROM m WHERE device = $1";
    let cluster = Cluster::start(1, 3);
    let client = cluster.connect("a1").await;
    create_table(&client, "m", 1, 2).await;
    client
        .batch_execute("CREATE TABLE sums (v bigint); INSERT INTO sums VALUES (-1)")
        .await
        .expect("a table");
    let chunk = first_column(&client, "SELECT show_chunks('m')").await.remove(0);
    let scatter = format!("CALL timescaledb_experimental.move_chunk('{chunk}', 'd2', 'd3')");
    client.batch_execute(&scatter).await.expect("it moves");
    let prepared = client.prepare(PREPARED).await.expect("it is valid");
    for _ in 0..3 {
        client.query_one(&prepared, &[&1]).await.expect("all is well");
    }
    let sum = "SELECT sum(v) FROM m WHERE device = 1";
    let cases = [
        ("", sum.to_owned(), "190"),
        ("", "SELECT DISTINCT sum(v) OVER (PARTITION BY device) FROM m".to_owned(), "190"),
        ("", "SELECT count(*) FROM m JOIN m AS other USING (device, t)".to_owned(), "1200"),
        ("", format!("INSERT INTO sums {sum} RETURNING v"), "190"),
        ("", format!("UPDATE sums SET v = ({sum}) WHERE v < 0 RETURNING v"), "190"),
        ("BEGIN; INSERT INTO m VALUES (1, 1, 5), (11, 1, 5)", sum.to_owned(), "200"),
        // The read sends the buffered rows before the fault.
        ("BEGIN; INSERT INTO m VALUES (1, 1, 5), (11, 1, 5); TABLE m", sum.to_owned(), "200"),
        (
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM m",
            "SELECT sum(v) FROM m WHERE device = 2".to_owned(),
            "190",
        ),
    ];
    let sessions = join_all(cases.iter().map(async |(before, ..)| {
        let session = cluster.connect("a1").await;
        session.batch_execute(before).await.expect(before);
        session
    }))
    .await;
    // Only the snapshot of the last case still has this device.
    client.batch_execute("UPDATE m SET device = 61 WHERE device = 2").await.expect("an update");
    cluster.verb(fault, &["d1"]);
    let reads = cases.iter().zip(&sessions).map(async |((_, sql, expected), session)| {
        assert_eq!(first_column(session, sql).await, [*expected], "{sql}");
    });
    let (row, _) = tokio::join!(client.query_one(&prepared, &[&1]), join_all(reads));
    assert_eq!(row.expect(PREPARED).get::<_, i64>(0), 190);
    if fault == "pause" {
        cluster.verb("kill", &["d1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_a_scattered_bucket_survive_a_killed_node() {
    read_scattered_bucket("kill").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_a_scattered_bucket_survive_a_frozen_node() {
    read_scattered_bucket("pause").await;
}
