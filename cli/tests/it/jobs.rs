//! Tests the scheduler of jobs, and their backup.

mod user_jobs;

use std::time::Instant;

use hypertide_proto::version::ClusterVersion;
use tokio_postgres::Client;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, http_get, run_ok, stored::format_answer};
use crate::loading::{answer, assert_output};

const TABLE: &str = "
    CREATE TABLE m (t timestamptz NOT NULL);
    SELECT create_hypertable('m', 't');
    ALTER TABLE m SET (timescaledb.compress);
    INSERT INTO m VALUES ('2001-01-01');";

pub(crate) async fn wait_until(client: &Client, condition: &str) {
    let deadline = Instant::now() + LIMIT;
    while format_answer(client, &format!("SELECT {condition}")).await != "t\n" {
        assert!(Instant::now() < deadline, "never true: {condition}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until one of the nodes has a metric with this value, and returns that node.
async fn wait_for_metric<'a>(
    cluster: &Cluster,
    nodes: &[&'a str],
    name: &str,
    value: u32,
) -> &'a str {
    let deadline = Instant::now() + LIMIT;
    let is_wanted = |line: &str| line.starts_with(name) && line.ends_with(&format!(" {value}"));
    loop {
        for node in nodes {
            if http_get(&cluster.endpoint(node, "http"), "/metrics").lines().any(is_wanted) {
                return node;
            }
        }
        assert!(Instant::now() < deadline, "{name} is not {value} on any of {nodes:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_retries_a_job_and_its_successor_goes_on() {
    let cluster = Cluster::start(3, 1);
    let mut nodes = vec!["a1", "a2", "a3"];
    wait_for_metric(&cluster, &nodes, "hypertide_cluster_version", ClusterVersion::CURRENT.0).await;
    let client = cluster.connect("a1").await;
    let failing = "
        SELECT add_compression_policy('m', INTERVAL '1 day');
        SELECT alter_job(1000, retry_period => '1 ms', max_retries => 1);
        ALTER TABLE m SET (timescaledb.compress = false)";
    client.batch_execute(&[TABLE, failing].concat()).await.unwrap();
    wait_until(&client, "NOT scheduled FROM timescaledb_information.jobs").await;
    wait_for_metric(&cluster, &nodes, "hypertide_job_failures_total", 2).await;

    let leader = wait_for_metric(&cluster, &nodes, "hypertide_raft_leader", 1).await;
    cluster.verb("kill", &[leader]);
    nodes.retain(|node| *node != leader);
    let client =
        cluster.connect(wait_for_metric(&cluster, &nodes, "hypertide_raft_leader", 1).await).await;
    wait_until(&client, "count(*) = 2 FROM timescaledb_information.job_errors").await;
    let monthly =
        "SELECT add_retention_policy('m', INTERVAL '1 day', schedule_interval => '1 month',
        initial_start => '2001-01-05 03:00+01', timezone => 'Europe/Berlin')";
    client.batch_execute(monthly).await.unwrap();
    wait_until(&client, "count(*) = 0 FROM m").await;
    let next =
        "SELECT to_char(next_start AT TIME ZONE 'Europe/Berlin', 'DD HH24:MI'), next_start > now()
        FROM timescaledb_information.jobs WHERE scheduled";
    assert_eq!(format_answer(&client, next).await, "05 03:00|t\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_every_setting_of_a_job() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let jobs = "
        SELECT add_retention_policy('m', INTERVAL '1 day');
        SELECT alter_job(1000, scheduled => false, fixed_schedule => false, job_name => 'it''s paused');
        CALL add_columnstore_policy('m', created_before => '1 year', schedule_interval => '1 month',
            initial_start => '2001-01-05', timezone => 'Asia/Tokyo');
        SELECT alter_job(1001, max_runtime => '1 min', max_retries => 2, retry_period => '26 hours', next_start => '2200-01-01')";
    client.batch_execute(&[TABLE, jobs].concat()).await.unwrap();
    let state = "
        SELECT split_part(application_name, '[', 1), schedule_interval, max_runtime, max_retries, retry_period, scheduled,
            fixed_schedule, config - 'hypertable_id', next_start, initial_start FROM timescaledb_information.jobs ORDER BY job_id;
        SELECT statement FROM hypertide.definitions WHERE after_data ORDER BY position;
        SELECT count(*) FROM m";
    let before = format_answer(&client, state).await;
    assert!(before.contains("Asia/Tokyo") && before.ends_with("\n1\n"), "{before}");
    let root = tempfile::tempdir().unwrap();
    let backup = root.path().join("backup");
    let dir = cluster.dir().to_str().unwrap();
    run_ok(&["backup", "create", "--to", backup.to_str().unwrap(), "--dir", dir]);
    client.batch_execute("DROP TABLE m").await.unwrap();
    run_ok(&["backup", "restore", "--from", backup.to_str().unwrap(), "--dir", dir]);
    assert_eq!(format_answer(&client, state).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_pauses_the_policies_that_would_drop_its_rows() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let jobs = "
        CREATE TABLE ticks (n int NOT NULL);
        SELECT create_hypertable('ticks', 'n', chunk_time_interval => 10);
        CREATE FUNCTION clock() RETURNS int STABLE RETURN 1000;
        SELECT set_integer_now_func('ticks', 'clock');
        INSERT INTO ticks VALUES (1);
        CREATE MATERIALIZED VIEW tens WITH (timescaledb.continuous) AS SELECT time_bucket(10, n), count(*) FROM ticks GROUP BY 1 WITH NO DATA;
        CREATE PROCEDURE idle(int, jsonb) LANGUAGE sql AS 'SELECT 1';
        SELECT add_job('idle', '1 day'), add_retention_policy('ticks', 5000), add_retention_policy('tens', 50, initial_start => '2200-01-01');
        SELECT alter_job(add_retention_policy('m', INTERVAL '30 days'), max_retries => 3)";
    answer(&client, &[TABLE, jobs].concat()).await;
    wait_until(&client, "count(*) = 0 FROM m").await;
    answer(&client, "INSERT INTO m VALUES ('2001-01-01')").await;
    let backup = cluster.dir().join("backup").display().to_string();
    assert_output(&cluster.run(&["backup", "create", "--to", &backup]), 0, &[]);
    let state = "SELECT coalesce(hypertable_name, proc_name), scheduled FROM timescaledb_information.jobs ORDER BY 1; SELECT count(*) FROM m";
    for (option, phrase, expected) in [
        (
            "--clients=1",
            r#"would drop restored rows of "public"."tens""#,
            "idle|t m|f tens|f ticks|t 1",
        ),
        ("--pause-jobs", "(idle) is paused", "idle|f m|f tens|f ticks|f 1"),
    ] {
        answer(&client, "DROP TABLE m, ticks CASCADE; DROP PROCEDURE idle CASCADE").await;
        assert_output(
            &cluster.run(&["backup", "restore", "--from", &backup, option]),
            0,
            &[phrase],
        );
        assert_eq!(answer(&client, state).await, expected);
    }
}
