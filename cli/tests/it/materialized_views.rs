//! Continuous aggregates and plain materialized views through a lost node, rebalancing, backup and restore.

use futures::future::join_all;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::{Cluster, run_ok, text};

/// Views of all kinds that read each other, with history that only they have.
const SCHEMA: &str = r#"
    CREATE TABLE m (t int NOT NULL, dev int, v int);
    SELECT create_distributed_hypertable('m', 't', 'dev', 4, chunk_time_interval => 20, replication_factor => 2);
    INSERT INTO m SELECT t, t % 3, t FROM generate_series(1, 100) t;
    CREATE MATERIALIZED VIEW c10 WITH (timescaledb.continuous) AS
        SELECT time_bucket(10, t) b, dev, count(*), sum(v), avg(v), last(v, t) FROM m GROUP BY 1, 2;
    CREATE MATERIALIZED VIEW c50 WITH (timescaledb.continuous) AS SELECT time_bucket(50, b) b, sum(sum) FROM c10 GROUP BY 1;
    CREATE MATERIALIZED VIEW "Med'ian" WITH (timescaledb.continuous, timescaledb.materialized_only) AS
        SELECT time_bucket(20, t) b, percentile_cont(0.5) WITHIN GROUP (ORDER BY v) FROM m GROUP BY 1;
    CREATE MATERIALIZED VIEW recent WITH (timescaledb.continuous, timescaledb.chunk_interval = 60) AS
        SELECT time_bucket(10, t) b, max(v) FROM m GROUP BY 1;
    SELECT drop_chunks('recent', 60);
    ALTER MATERIALIZED VIEW c10 SET (timescaledb.compress);
    COMMENT ON MATERIALIZED VIEW c10 IS 'by ten';
    CREATE VIEW totals AS SELECT dev, sum(sum) FROM c10 GROUP BY dev;
    CREATE MATERIALIZED VIEW stale AS SELECT * FROM totals;
    CREATE UNIQUE INDEX ON stale (dev);
    CREATE MATERIALIZED VIEW unfilled AS SELECT * FROM stale WITH NO DATA;
    ALTER MATERIALIZED VIEW c10 RENAME COLUMN sum TO total;
    ALTER TABLE m RENAME COLUMN v TO value;
    CREATE TABLE timed (time timestamptz NOT NULL, v float8);
    SELECT create_distributed_hypertable('timed', 'time', replication_factor => 2);
    CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), stddev(v) FROM timed GROUP BY 1;
    CREATE MATERIALIZED VIEW kept WITH (tsdb.continuous, tsdb.materialized_only) AS SELECT time_bucket('1 day', time), sum(v) FROM timed GROUP BY 1;
    INSERT INTO timed VALUES ('2023-01-01', 5), ('2024-01-01', 7);
    CALL refresh_continuous_aggregate('kept', NULL, NULL);
    TRUNCATE timed;
    CREATE TEMP TABLE given AS SELECT timestamptz '2024-03-01', 1.5;
    SELECT close_buckets('daily', 'given');
    DROP TABLE given;
    INSERT INTO timed VALUES ('2024-01-01', 1), ('2024-01-01', 3), ('2024-03-01', 2);
    SELECT drop_chunks('timed', TIMESTAMPTZ '2024-02-01');
    CALL refresh_continuous_aggregate('kept', NULL, NULL);
    CREATE MATERIALIZED VIEW thinned WITH (tsdb.continuous, tsdb.materialized_only) AS SELECT time_bucket(10, t), dev, sum(value) FROM m GROUP BY 1, 2;
    SELECT add_continuous_aggregate_policy('daily', INTERVAL '3 days', NULL, INTERVAL '1 hour');
    SELECT add_retention_policy('daily', INTERVAL '100 years')
"#;
const CHANGES: &str = "
    INSERT INTO m VALUES (15, 0, 1000);
    DELETE FROM m WHERE t = 25;
    SELECT drop_chunks('m', 40);
    INSERT INTO m VALUES (5, 2, 7);
    DELETE FROM m WHERE t = 100;
    CALL refresh_continuous_aggregate('c10', NULL, NULL)
";
const ANSWERS: &str = r#"
    SELECT sum(total) FROM c10; TABLE c10 ORDER BY 1, 2; TABLE c50 ORDER BY 1; TABLE "Med'ian" ORDER BY 1;
    TABLE recent ORDER BY 1; TABLE totals ORDER BY 1; TABLE stale ORDER BY 1; TABLE daily ORDER BY 1; TABLE kept ORDER BY 1;
    TABLE thinned ORDER BY 1, 2;
    SELECT matviewname, ispopulated, hasindexes FROM pg_matviews ORDER BY 1;
    SELECT view_name, materialized_only, compression_enabled FROM timescaledb_information.continuous_aggregates ORDER BY 1;
    SELECT proc_name, schedule_interval, config - 'mat_hypertable_id' - 'hypertable_id' FROM timescaledb_information.jobs ORDER BY 1;
    SELECT indexdef FROM pg_indexes ORDER BY 1;
    SELECT obj_description('c10'::regclass, 'pg_class')
"#;

/// Runs statements one by one, and returns all their rows.
async fn run_script(client: &Client, script: &str) -> Vec<String> {
    let mut rows = Vec::new();
    for sql in script.split(';') {
        for message in client.simple_query(sql).await.expect(sql) {
            if let SimpleQueryMessage::Row(row) = message {
                let values: Vec<_> =
                    (0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect();
                rows.push(values.join("|"));
            }
        }
    }
    rows
}

fn run_tool(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let output = cluster.run(arguments);
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_their_history_survive_a_lost_node_rebalancing_and_a_restore() {
    let source = Cluster::start(1, 3);
    let client = source.connect("a1").await;
    run_script(&client, SCHEMA).await;
    source.verb("kill", &["d1"]);
    run_script(&client, CHANGES).await;
    let expected = run_script(&client, ANSWERS).await;
    assert_eq!(expected[0], (5050 + 1000 - 25 + 7 - 100).to_string());
    source.verb("restart", &["d1"]);
    source.wait_whole();
    source.verb("add-data", &[]);
    source.wait_for("chunks of hypertables on the new node", |status| {
        let nodes = status["nodes"].as_array().expect("it is a list");
        nodes.iter().any(|node| node["name"] == "d4" && node["chunks"].as_u64() > Some(2))
    });
    source.wait_whole();
    assert_eq!(run_script(&client, ANSWERS).await, expected);
    source.check_chunks();

    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = root.path().join("backup").display().to_string();
    let single = run_tool(&source, &["backup", "create", "--to", &dir, "--table", "c10"]);
    assert!(single.expect_err("it needs its source").contains("is a materialized view"));
    run_tool(&source, &["backup", "create", "--to", &dir]).expect("a backup");
    run_ok(&["backup", "verify", &dir]);
    let target = Cluster::start(1, 2);
    let restore = || run_tool(&target, &["backup", "restore", "--from", &dir]);
    restore().expect("a restore");
    assert!(restore().expect_err("the names are taken").contains("public.stale"));
    let restored = target.connect("a1").await;
    assert_eq!(run_script(&restored, ANSWERS).await, expected);
    assert_eq!(
        run_script(&restored, "SELECT sum FROM thinned WHERE time_bucket = 100").await,
        ["100"]
    );
    let later = format!(
        "{CHANGES}; REFRESH MATERIALIZED VIEW CONCURRENTLY stale; CALL refresh_continuous_aggregate('thinned', NULL, NULL)"
    );
    run_script(&client, &later).await;
    run_script(&restored, &later).await;
    assert_eq!(run_script(&restored, ANSWERS).await, run_script(&client, ANSWERS).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_refreshes_never_bring_back_older_rows() {
    let cluster = Cluster::start(1, 1);
    let schema = "CREATE TABLE t (n int); CREATE MATERIALIZED VIEW v AS SELECT n FROM t";
    run_script(&cluster.connect("a1").await, schema).await;
    let sessions = (0..4).map(async |session| {
        let client = cluster.connect("a1").await;
        for n in session * 5..session * 5 + 5 {
            let script = format!("INSERT INTO t VALUES ({n}); REFRESH MATERIALIZED VIEW v; SELECT count(*) FROM v WHERE n = {n}");
            assert_eq!(run_script(&client, &script).await, ["1"]);
        }
    });
    join_all(sessions).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_in_one_message_refreshes_its_aggregates_after_its_commit() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let migration = "CREATE TABLE m (time timestamptz NOT NULL, v int); SELECT create_hypertable('m', 'time');
        INSERT INTO m VALUES ('2024-01-01', 1);
        CREATE MATERIALIZED VIEW c WITH (tsdb.continuous, tsdb.materialized_only) AS SELECT time_bucket('1 day', time), sum(v) FROM m GROUP BY 1;
        SELECT add_continuous_aggregate_policy('c', INTERVAL '3 days', NULL, INTERVAL '1 hour');
        INSERT INTO m VALUES ('2024-01-01', 2)";
    client.batch_execute(&format!("{migration}; SELECT 1 / 0")).await.expect_err("it is undone");
    client.batch_execute(migration).await.expect(migration);
    assert_eq!(run_script(&client, "SELECT sum FROM c").await, ["3"]);
}

#[test]
fn the_benchmark_prints_all_figures() {
    let arguments = "bench caggs --hours 3 --series 2 --rows-per-second 1 --runs 1";
    let arguments: Vec<_> = arguments.split(' ').collect();
    let output = run_tool(&Cluster::start(1, 1), &arguments).expect("it runs");
    assert!(output.matches(" x ").count() == 7 && output.contains("% of one core"), "{output}");
}
