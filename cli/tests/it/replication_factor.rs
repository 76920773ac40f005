//! Tables that name no replication factor, and their continuous aggregates.

use std::time::Instant;

use serde_json::json;
use tokio_postgres::Client;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, http_get, stored::format_answer, text};

const TABLES: &str = "CREATE TABLE m (t int NOT NULL, v int);
    SELECT create_hypertable('m', 't', chunk_time_interval => 50);
    INSERT INTO m SELECT generate_series(0, 99), 1;
    CREATE MATERIALIZED VIEW tens WITH (timescaledb.continuous) AS SELECT time_bucket(10, t) AS t, sum(v) AS v FROM m GROUP BY 1;
    CREATE MATERIALIZED VIEW fifties WITH (timescaledb.continuous) AS SELECT time_bucket(50, t) AS t, sum(v) AS v FROM tens GROUP BY 1;
    CREATE TABLE single (t int NOT NULL);
    SELECT create_hypertable('single', 't', chunk_time_interval => 50);
    SELECT set_replication_factor('single', 1)";
const SUMS: &str =
    "SELECT (SELECT sum(v) FROM m), (SELECT sum(v) FROM tens), (SELECT sum(v) FROM fifties)";

async fn run_all(client: &Client, statements: &str) {
    for statement in statements.split(';') {
        client.batch_execute(statement).await.expect(statement);
    }
}

fn run_command(cluster: &Cluster, arguments: &[&str]) {
    let output = cluster.run(arguments);
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// Waits until the status names these tables as unreplicated, and checks that the metrics do so, too.
fn wait_for_unreplicated(cluster: &Cluster, tables: &[&str]) {
    let names: Vec<String> = tables.iter().map(|name| format!("hypertide.public.{name}")).collect();
    cluster.wait_for(&format!("{tables:?} are unreplicated"), |status| {
        let listed = status["unreplicated_tables"].as_array().expect("it is a list");
        listed.len() == names.len() && names.iter().all(|name| listed.contains(&json!(name)))
    });
    let metrics = http_get(&cluster.endpoint("a1", "http"), "/metrics");
    assert_eq!(metrics.matches("hypertide_table_unreplicated{").count(), names.len(), "{metrics}");
    let status = cluster.verb("status", &[]);
    assert!(names.iter().all(|name| metrics.contains(name) && status.contains(name)), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_with_the_defaults_survive_a_data_node_and_block_no_drain() {
    let all = ["m", "tens", "fifties", "single"];
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    run_all(&client, TABLES).await;
    let default = "SHOW timescaledb.hypertable_replication_factor_default";
    assert_eq!(format_answer(&client, default).await, "2\n");
    wait_for_unreplicated(&cluster, &all);
    cluster.verb("add-data", &[]);
    wait_for_unreplicated(&cluster, &["single"]);
    for function in ["chunks_detailed_size", "chunk_compression_stats"] {
        let rows = format!("SELECT count(*) FROM {function}('m')");
        assert_eq!(format_answer(&client, &rows).await, "2\n", "one row for each chunk");
    }

    cluster.verb("kill", &["d1"]);
    assert_eq!(format_answer(&client, SUMS).await, "100|100|100\n");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let backup = dir.path().to_str().expect("it is plain");
    run_command(&cluster, &["backup", "create", "--to", backup]);
    cluster.verb("restart", &["d1"]);

    // The restored tables still follow the default, except for the one with its own factor.
    cluster.verb("set-replication-factor", &["1"]);
    run_all(&client, "DROP TABLE m, single CASCADE").await;
    run_command(&cluster, &["backup", "restore", "--from", backup]);
    wait_for_unreplicated(&cluster, &all);
    assert_eq!(format_answer(&client, "SELECT set_default_replication_factor(2)").await, "3\n");
    wait_for_unreplicated(&cluster, &["single"]);

    run_command(&cluster, &["node", "remove", "d1", "--timeout", "60"]);
    assert_eq!(format_answer(&client, SUMS).await, "100|100|100\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn aggregates_follow_the_nodes_and_the_factor_of_a_plain_hypertable() {
    let cluster = Cluster::start(1, 2);
    let client = cluster.connect("a1").await;
    run_all(&client, "SET timescaledb.hypertable_replication_factor_default = 1").await;
    run_all(&client, &TABLES.replace("=> 50", "=> 50, data_nodes => '{d1}'")).await;
    run_all(&client, "DROP TABLE single; SELECT attach_data_node('d2', 'm')").await;
    run_all(&client, "SELECT block_new_chunks('d2', 'm')").await;
    assert_eq!(format_answer(&client, "SELECT allow_new_chunks('d2')").await, "3\n");
    wait_for_unreplicated(&cluster, &["m", "tens", "fifties"]);
    run_all(&client, "BEGIN; SELECT set_replication_factor('m', 2); COMMIT").await;
    wait_for_unreplicated(&cluster, &[]);
    assert_eq!(format_answer(&client, "SELECT drain_data_node('d1')").await, "ERROR TS160\n");

    run_all(&client, "SELECT detach_data_node('d1', 'm', force => true)").await;
    let holders = "SELECT DISTINCT node_name FROM hypertide.replicas";
    assert_eq!(format_answer(&client, holders).await, "d2\n");
    run_all(
        &client,
        "SELECT set_replication_factor('fifties', 1); SELECT attach_data_node('d1', 'm')",
    )
    .await;
    wait_for_unreplicated(&cluster, &["fifties"]);
    assert_eq!(format_answer(&client, SUMS).await, "100|100|100\n");
}

async fn wait_for_copy(client: &Client, condition: &str) {
    let deadline = Instant::now() + LIMIT;
    let query = format!("SELECT 1 FROM hypertide.joins WHERE {condition}");
    while client.query(&query, &[]).await.expect(condition).is_empty() {
        assert!(Instant::now() < deadline, "no copy with {condition}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_copy_shows_its_progress_and_its_last_error_and_takes_a_higher_rate() {
    let cluster = Cluster::start(1, 2);
    let client = cluster.connect("a1").await;
    let statements = "SELECT set_rebalancing(false, 65536);
        CREATE TABLE m (t int NOT NULL, a float8, b float8, c float8, d float8);
        SELECT create_hypertable('m', 't', chunk_time_interval => 1000000, replication_factor => 1);
        INSERT INTO m SELECT t, random(), random(), random(), random() FROM generate_series(1, 150000) t;
        SELECT set_replication_factor('m', 2)";
    run_all(&client, statements).await;
    wait_for_copy(&client, "phase = 'copying' AND bytes BETWEEN 1 AND 2000000").await;
    run_all(&client, "SELECT set_rebalancing(false, 200000)").await;
    wait_for_copy(&client, "phase = 'copying' AND error LIKE '%higher rate%'").await;
    run_all(&client, "SELECT set_rebalancing(false, 100000000)").await;
    wait_for_copy(&client, "phase = 'done' AND error IS NULL").await;
}
