//! Tests users' jobs on a real cluster: takeover, limits, backups and dumps.

use std::process::Command;

use hypertide_proto::version::ClusterVersion;

use super::{wait_for_metric, wait_until};
use crate::cluster::{Cluster, run_ok, stored::format_answer, succeed};

/// A procedure that logs its run, and then waits until the table `gate` has a row.
const GATED: &str = "
    CREATE TABLE runs (id int);
    CREATE TABLE gate (id int);
    CREATE PROCEDURE gated(id int, config jsonb) LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO runs VALUES (id);
        IF config IS NOT NULL THEN COMMIT; END IF;
        WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.1); END LOOP;
    END $$;";

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_repeats_only_the_run_that_had_not_committed() {
    let cluster = Cluster::start(3, 1);
    let nodes = ["a1", "a2", "a3"];
    wait_for_metric(&cluster, &nodes, "hypertide_cluster_version", ClusterVersion::CURRENT.0).await;
    let leader = wait_for_metric(&cluster, &nodes, "hypertide_raft_leader", 1).await;
    let client = cluster.connect(if leader == "a1" { "a2" } else { "a1" }).await;
    let jobs = "SELECT add_job('gated', '1 day'), add_job('gated', '1 day', '{}')";
    client.batch_execute(&[GATED, jobs].concat()).await.unwrap();
    wait_until(
        &client,
        "job_status = 'Running' FROM timescaledb_information.job_stats WHERE job_id = 1000",
    )
    .await;
    wait_until(&client, "count(*) = 1 FROM runs").await;
    cluster.verb("kill", &[leader]);
    wait_until(&client, "count(DISTINCT job_id) = 2 FROM timescaledb_information.job_errors WHERE sqlerrcode = '57P02'").await;
    client.batch_execute("INSERT INTO gate VALUES (1)").await.unwrap();
    wait_until(
        &client,
        "bool_and(next_start > now() + '1 hour') FROM timescaledb_information.jobs",
    )
    .await;
    assert_eq!(format_answer(&client, "SELECT id FROM runs ORDER BY id").await, "1000\n1001\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_ends_by_its_time_limit_or_with_its_job() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let jobs = "SELECT alter_job(add_job('gated', '1 day'), max_runtime => '200 ms', retry_period => '1 ms', max_retries => 1);
        SELECT add_job('gated', '1 day', '{}')";
    client.batch_execute(&[GATED, jobs].concat()).await.unwrap();
    wait_until(&client, "NOT scheduled FROM timescaledb_information.jobs WHERE job_id = 1000")
        .await;
    let errors = "SELECT sqlerrcode FROM timescaledb_information.job_errors";
    assert_eq!(format_answer(&client, errors).await, "57014\n57014\n");
    wait_until(&client, "array_agg(id) = '{1001}' FROM runs").await;
    client.batch_execute("SELECT delete_job(1001)").await.unwrap();
    wait_until(
        &client,
        "count(*) = 0 FROM pg_stat_activity WHERE application_name LIKE 'User-Defined%'",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_dumps_keep_jobs_and_integer_time() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let jobs = r#"
        CREATE ROLE ann;
        CREATE FUNCTION valid(jsonb) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM gate';
        SELECT add_job('gated', '1 month', '{"it''s": "$$"}', '2200-01-01', check_config => 'valid', timezone => 'Asia/Tokyo', owner => 'ann');
        SELECT alter_job(add_job('gated', '1 hour', scheduled => false, fixed_schedule => false), max_retries => 2);
        REVOKE SELECT ON gate FROM PUBLIC;
        CREATE TABLE m (t int NOT NULL);
        SELECT create_hypertable('m', 't', chunk_time_interval => 10);
        CREATE FUNCTION clock() RETURNS int STABLE RETURN 100;
        SELECT set_integer_now_func('m', 'clock');
        CREATE MATERIALIZED VIEW fives WITH (timescaledb.continuous) AS SELECT time_bucket(5, t), count(*) FROM m GROUP BY 1 WITH NO DATA;
        SELECT add_retention_policy('m', 50), add_continuous_aggregate_policy('fives', 30, NULL, '2 hours')"#;
    client.batch_execute(&[GATED, "GRANT SELECT ON gate TO PUBLIC;", jobs].concat()).await.unwrap();
    let state = "SELECT proc_name, check_name, owner, schedule_interval, max_retries, scheduled, fixed_schedule, initial_start,
        config - 'hypertable_id' - 'mat_hypertable_id' FROM timescaledb_information.jobs ORDER BY schedule_interval";
    let before = format_answer(&client, state).await;
    assert_eq!(before.lines().count(), 4, "{before}");

    let other = Cluster::start(1, 1);
    let restored = other.connect("a1").await;
    let [backup, dump] =
        ["backup", "dump"].map(|name| cluster.dir().join(name).display().to_string());
    run_ok(&["backup", "create", "--to", &backup, "--dir", cluster.dir().to_str().unwrap()]);
    run_ok(&["backup", "restore", "--from", &backup, "--dir", other.dir().to_str().unwrap()]);
    assert_eq!(format_answer(&restored, state).await, before);

    let url =
        |of: &Cluster| format!("postgresql://hypertide@{}/hypertide", of.endpoint("a1", "pg"));
    succeed(Command::new("pg_dump").args(["--format=custom", "--file", &dump, &url(&cluster)]));
    succeed(Command::new("pg_restore").args(["--clean", "--dbname", &url(&other), &dump]));
    assert_eq!(format_answer(&restored, state).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_without_tables_keeps_the_jobs_of_its_schemas() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let jobs = "CREATE SCHEMA side; CREATE VIEW side.hypertide_jobs_1 AS SELECT 2 AS two;
        CREATE PROCEDURE idle(int, jsonb) LANGUAGE sql AS 'SELECT 1';
        CREATE PROCEDURE side.idle(int, jsonb) LANGUAGE sql AS 'SELECT 1';
        SELECT add_job('idle', '1 day'), add_job('side.idle', '1 day')";
    client.batch_execute(jobs).await.unwrap();
    let url = format!("postgresql://hypertide@{}/hypertide", cluster.endpoint("a1", "pg"));
    let dump = cluster.dir().join("dump").display().to_string();
    let state = "SELECT string_agg(proc_schema, ' ' ORDER BY proc_schema),
        (SELECT count(*) FROM pg_views WHERE viewname LIKE 'hypertide_jobs%') FROM timescaledb_information.jobs";
    for (choice, kept) in
        [("--exclude-schema=none", "public side|1\n"), ("--schema=side", "side|1\n")]
    {
        succeed(Command::new("pg_dump").args(["--format=custom", choice, "--file", &dump, &url]));
        client
            .batch_execute("DROP PROCEDURE idle CASCADE; DROP SCHEMA side CASCADE")
            .await
            .unwrap();
        succeed(Command::new("pg_restore").args(["--jobs=2", "--dbname", &url, &dump]));
        assert_eq!(format_answer(&client, state).await, kept);
    }
}
