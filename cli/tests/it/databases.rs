//! Databases and temporary tables on real processes: other access nodes, jobs, restarts, backups and a catalog rebuild.

use std::{
    fs,
    time::{Duration, Instant},
};

use tokio_postgres::Client;

use crate::{
    cluster::{Cluster, LIMIT, connect_to, text},
    rebuild::copies_made,
};

const DATABASE: &str = "Bücher 2";
const OBJECTS: &str = "
    CREATE SCHEMA app;
    CREATE TABLE app.m (time timestamptz NOT NULL, v int);
    SELECT create_hypertable('app.m', 'time');
    INSERT INTO app.m VALUES ('2026-01-01', 3), ('2026-02-01', 4);
    CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous, timescaledb.materialized_only)
        AS SELECT time_bucket('1 day', time), sum(v) AS v FROM app.m GROUP BY 1 WITH NO DATA;
    SELECT add_continuous_aggregate_policy('daily', NULL, interval '1 day', interval '1 second');
    CREATE TEMP TABLE scratch AS SELECT 1 AS n";

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

async fn refusal(client: &Client, sql: &str) -> String {
    let error = client.batch_execute(sql).await.expect_err(sql);
    error.code().unwrap_or_else(|| panic!("{sql}: {error:?}")).code().to_owned()
}

/// Repeats a statement until it succeeds.
async fn run_eventually(client: &Client, sql: &str) {
    let deadline = Instant::now() + LIMIT;
    while let Err(error) = client.batch_execute(sql).await {
        assert!(Instant::now() < deadline, "{sql}: {error:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn command(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = tokio::task::block_in_place(|| cluster.run(arguments));
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_of_another_node_keep_a_database_and_take_their_temporary_tables_along() {
    let cluster = Cluster::start(3, 1);
    let admin = cluster.connect("a1").await;
    run(&admin, "CREATE DATABASE used").await;
    let user = connect_to(&cluster.endpoint("a2", "pg"), "used").await;
    run(&user, OBJECTS).await;
    assert_eq!(refusal(&admin, "DROP DATABASE used").await, "55006");
    run(&admin, "DROP DATABASE used WITH (FORCE)").await;
    user.batch_execute("SELECT 1").await.expect_err("the session has ended");

    // A temporary view shows to other sessions by keeping its table.
    let objects = "CREATE TABLE kept (n int); CREATE TEMP VIEW v AS TABLE kept; CREATE TEMP TABLE t AS SELECT 1 AS n";
    let user = cluster.connect("a2").await;
    run(&user, objects).await;
    assert_eq!(refusal(&admin, "DROP TABLE kept").await, "2BP01");
    drop(user);
    run_eventually(&admin, "DROP TABLE kept").await;

    let user = cluster.connect("a2").await;
    run(&user, objects).await;
    command(&cluster, &["cluster", "kill", "a2"]);
    command(&cluster, &["cluster", "start"]);
    run_eventually(&admin, "DROP TABLE kept").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_rebuild_keep_all_databases_and_no_temporary_table() {
    let cluster = Cluster::start(1, 3);
    let admin = cluster.connect("a1").await;
    run(&admin, &format!("CREATE DATABASE \"{DATABASE}\"")).await;
    run(&admin, &format!("ALTER DATABASE \"{DATABASE}\" SET search_path = app, public")).await;
    let user = connect_to(&cluster.endpoint("a1", "pg"), DATABASE).await;
    run(&user, OBJECTS).await;
    // The division fails until the policy has run.
    run_eventually(&user, "SELECT 1 / count(*) FROM daily").await;
    let check = || {
        let sql = "SELECT concat(current_database(), ':', sum(v)) FROM m";
        let said = command(&cluster, &["sql", "--database", DATABASE, "-c", sql]);
        assert!(said.contains("Bücher 2:7"), "{said}");
    };

    let root = tempfile::tempdir().expect("a temporary directory");
    let backup = root.path().to_str().expect("temporary directories have plain names");
    // The timeouts of a database do not apply to the backup.
    let hasty = connect_to(&cluster.endpoint("a1", "pg"), "postgres").await;
    let limits =
        "CREATE TABLE t AS SELECT 1 AS n; ALTER DATABASE postgres SET statement_timeout = 1;
        ALTER DATABASE postgres SET idle_session_timeout = 1";
    run(&hasty, limits).await;
    let other = tempfile::tempdir().expect("a temporary directory");
    command(&cluster, &["backup", "create", "--to", &other.path().to_string_lossy()]);
    run(&hasty, "DROP TABLE t; ALTER DATABASE postgres RESET ALL").await;

    let said = command(&cluster, &["backup", "create", "--to", backup]);
    assert!(said.starts_with("2 tables"), "{said}");
    let refused = text(&cluster.run(&["backup", "restore", "--from", backup]).stderr);
    assert!(refused.contains("nothing was changed"), "{refused}");
    run(&admin, &format!("DROP DATABASE \"{DATABASE}\" (FORCE)")).await;
    command(&cluster, &["backup", "restore", "--from", backup]);
    check();

    run(&admin, "CREATE TEMP TABLE scratch AS SELECT 1 AS n").await;
    copies_made(&cluster, &admin).await;
    command(&cluster, &["cluster", "kill", "a1"]);
    command(&cluster, &["cluster", "stop"]);
    fs::remove_dir_all(cluster.dir().join("a1")).expect("it is there");
    let said = command(&cluster, &["catalog", "rebuild", "--forget-unknown"]);
    assert!(said.contains("found 3 tables"), "{said}");
    command(&cluster, &["cluster", "start"]);
    check();
    assert_eq!(refusal(&cluster.connect("a1").await, "TABLE app.m").await, "42P01");
}
