//! Zones, learners, exchanges that spill, and the queue of large queries.

use std::time::Instant;

use futures::future::join_all;
use tokio_postgres::Client;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, http_get, stored::format_answer, text};

async fn create_table(client: &Client, rows: u32) {
    let create = "CREATE TABLE m (t int NOT NULL, id int, v int); SELECT create_distributed_hypertable('m', 't', 'id', chunk_time_interval => 1000000)";
    client.batch_execute(create).await.expect("it is valid");
    client
        .batch_execute(&format!(
            "INSERT INTO m SELECT i, i % 100, i / 2 FROM generate_series(0, {rows} - 1) i"
        ))
        .await
        .expect("it is valid");
}

pub(crate) fn metric(cluster: &Cluster, node: &str, name: &str) -> u64 {
    let all = http_get(&cluster.endpoint(node, "http"), "/metrics");
    let lines = all.lines().filter(|line| line.starts_with(name));
    lines
        .map(|line| {
            line.rsplit(' ').next().expect("it is valid").parse::<u64>().expect("it is valid")
        })
        .sum()
}

pub(crate) async fn wait_for_answer(client: &Client, sql: &str, expected: &str) {
    let deadline = Instant::now() + LIMIT;
    while format_answer(client, sql).await != expected {
        assert!(Instant::now() < deadline, "{sql}: {}", format_answer(client, sql).await);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn zones_that_are_named_later_let_a_cluster_lose_one() {
    let cluster = Cluster::start(1, 4);
    let client = cluster.connect("a1").await;
    create_table(&client, 1000).await;
    client.batch_execute("CREATE TABLE o AS SELECT generate_series(0, 49) id").await.unwrap();
    cluster.verb("stop", &[]);
    cluster.verb("start", &["--zones", "x,x,x,y"]);
    let client = cluster.connect("a1").await;
    let zones = "SELECT string_agg(zone, '' ORDER BY node_name), max(chunks) FILTER (WHERE zone = 'y') FROM hypertide.nodes";
    wait_for_answer(&client, zones, "xxxy|17\n").await;
    wait_for_answer(&client, "SELECT count(*) FROM hypertide.joins WHERE phase <> 'done'", "0\n")
        .await;
    assert!(cluster.verb("status", &[]).contains("zone x: d1, d2, d3\nzone y: d4"));
    for node in ["d1", "d2", "d3"] {
        cluster.verb("kill", &[node]);
    }
    client
        .batch_execute("INSERT INTO m SELECT 5, id FROM o; INSERT INTO o VALUES (50)")
        .await
        .unwrap();
    assert_eq!(format_answer(&client, "SELECT count(*) FROM m JOIN o USING (id)").await, "560\n");
    assert_eq!(cluster.run(&["cluster", "add-data", "--zone", ""]).status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_takes_part_in_a_load_and_no_commit_needs_it() {
    let cluster = Cluster::start(1, 1);
    cluster.verb("add-access", &["--learner"]);
    create_table(&cluster.connect("a2").await, 0).await;
    let file = cluster.dir().join("rows.csv");
    std::fs::write(&file, format!("t,id,v\n{}", "1,2,3\n".repeat(200))).unwrap();
    let load = cluster.run(&[
        "load",
        "--table",
        "m",
        "--clients",
        "2",
        "--batch",
        "10",
        file.to_str().unwrap(),
    ]);
    assert!(load.status.success(), "{}", text(&load.stderr));
    assert!(["a1", "a2"].iter().all(|node| metric(&cluster, node, "hypertide_rows_written") > 0));
    cluster.verb("kill", &["a2"]);
    cluster.connect("a1").await.batch_execute("INSERT INTO m VALUES (1, 2, 3)").await.unwrap();
    cluster.verb("restart", &["a2"]);
    assert_eq!(
        format_answer(&cluster.connect("a2").await, "SELECT count(*) FROM m").await,
        "201\n"
    );
    assert!(cluster.verb("status", &[]).contains("learners: a2"));
    assert!(cluster.run(&["node", "remove", "a2"]).status.success());
    assert!(!cluster.verb("status", &[]).contains("a2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_queries_spill_their_exchange_and_wait_for_each_other() {
    let cluster = Cluster::start_with_memory(1, 2, 32);
    let client = cluster.connect("a1").await;
    create_table(&client, 200_000).await;
    client.batch_execute("ANALYZE m; SET hypertide.exchange_min_rows = 0").await.unwrap();
    let groups =
        "SELECT count(*), sum(n) FROM (SELECT count(*) n FROM m GROUP BY repeat('x', 150) || v) g";
    assert_eq!(format_answer(&client, groups).await, "100000|200000\n");
    assert_eq!(metric(&cluster, "a1", "hypertide_exchanges_total{outcome=\"done\""), 1);
    assert_eq!(
        format_answer(&client, "SELECT sum(temp_files) > 0 FROM pg_stat_database").await,
        "t\n"
    );

    let clients = join_all((0..12).map(|_| cluster.connect("a1"))).await;
    // The running queries keep their places while the data nodes do not answer.
    let signal = |verb| ["d1", "d2"].map(|node| cluster.verb(verb, &[node]));
    signal("pause");
    let large = join_all(
        clients
            .iter()
            .map(|own| format_answer(own, "SELECT count(DISTINCT v), count(DISTINCT t) FROM m")),
    );
    let (answers, ()) = tokio::join!(large, async {
        wait_for_answer(
            &client,
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'AdmissionQueue'",
            "t\n",
        )
        .await;
        signal("resume");
    });
    assert_eq!(answers, ["100000|200000\n"; 12]);
}
