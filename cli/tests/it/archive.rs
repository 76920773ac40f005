//! The archive: restores of past moments, repair, expiry, and a store that fails.

mod s3;
mod tiering;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Output,
};

use serde_json::Value;
use tokio_postgres::Client;

use crate::{
    cluster::{Cluster, run, run_ok, stored::format_answer, text},
    many_nodes::wait_for_answer,
};

const SUMS: &str = "SELECT count(*), sum(v), sum(length(note)) FROM m";
const FILLED: &str = "3000|4498500|96000\n";

/// Creates three chunks of 1,000 rows.
async fn fill(client: &Client) {
    let sql = "CREATE TABLE m (t timestamptz NOT NULL, id int, v int, note text, UNIQUE (t, id));
        SELECT create_hypertable('m', 't', chunk_time_interval => interval '1 day');
        ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'id');
        INSERT INTO m SELECT timestamptz '2020-01-01Z' + i * interval '86.4 s', i % 10, i, md5(i::text) FROM generate_series(0, 2999) i";
    execute(client, sql).await;
}

async fn execute(client: &Client, statements: &str) {
    for sql in statements.split(";\n") {
        client.batch_execute(sql).await.expect(sql);
    }
}

fn printed(output: &Output, succeeds: bool) -> String {
    let all = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.success(), succeeds, "{all}");
    all
}

fn archive(cluster: &Cluster, arguments: &[&str]) -> String {
    printed(&cluster.run(&[&["archive"], arguments].concat()), true)
}

fn refusal(cluster: &Cluster, arguments: &[&str]) -> String {
    printed(&cluster.run(&[&["archive"], arguments].concat()), false)
}

fn folder_of(cluster: &Cluster) -> String {
    cluster.dir().join("archive").display().to_string()
}

async fn restore(from: &str, options: &[&str]) -> (Cluster, Client) {
    let restored = Cluster::empty();
    archive(&restored, &[&["restore", "--from", from, "--base-port", "0"], options].concat());
    let client = restored.connect("a1").await;
    (restored, client)
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// Returns the index that `archive ls` shows for the drop of a table.
fn find_drop(from: &str, table: &str) -> String {
    let listed = run_ok(&["archive", "ls", "--from", from, "--format", "json"]);
    let events: Vec<Value> = serde_json::from_str(&listed).expect("it is JSON");
    let is_drop =
        |event: &&Value| event["table"].as_str().is_some_and(|name| name.ends_with(table));
    events.iter().find(is_drop).expect("the drop is listed")["index"].to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn moments_within_one_round_return_on_other_numbers_of_nodes() {
    let cluster = Cluster::start(1, 2);
    let (client, from) = (cluster.connect("a1").await, folder_of(&cluster));
    fill(&client).await;
    archive(&cluster, &["start", "--every", "1h"]);
    archive(&cluster, &["sync"]);
    let early = "CREATE TABLE o (id serial PRIMARY KEY, n int);
        INSERT INTO o (n) VALUES (1), (2);
        CREATE TEMP TABLE passing AS SELECT 1 AS one;
        CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS SELECT time_bucket('1 day', t), sum(v) FROM m GROUP BY 1;
        SELECT add_retention_policy('m', interval '1 day', initial_start => now() + interval '1 hour');
        UPDATE m SET v = 0 WHERE id = 1";
    execute(&client, early).await;
    let state = format!("{SUMS}; SELECT sum(n) FROM o; SELECT sum(sum) FROM daily");
    let first = format_answer(&client, &state).await;
    let at = format_answer(&client, "SELECT now()").await;
    let late = "DELETE FROM m WHERE id = 2;
        INSERT INTO m SELECT t, 77, 5 FROM m WHERE id = 3;
        UPDATE o SET n = 10;
        SELECT compress_chunk(c) FROM show_chunks('m') c";
    execute(&client, late).await;
    let second = format_answer(&client, SUMS).await;
    execute(&client, "DROP TABLE m CASCADE").await;
    archive(&cluster, &["sync"]);
    cluster.verb("stop", &[]);
    assert!(run_ok(&["archive", "verify", "--from", &from]).contains("intact"));

    let (restored, client) =
        restore(&from, &["--access", "2", "--data", "3", "--at", at.trim()]).await;
    assert_eq!(format_answer(&client, &state).await, first);
    assert_eq!(
        format_answer(
            &client,
            "SELECT scheduled FROM timescaledb_information.jobs; TABLE hypertide.archive"
        )
        .await,
        "f\n"
    );
    assert_eq!(
        format_answer(&client, "INSERT INTO m SELECT * FROM m LIMIT 1").await,
        "ERROR 23505\n"
    );
    execute(
        &restored.connect("a2").await,
        "INSERT INTO o (n) VALUES (0) RETURNING id;\nDELETE FROM o WHERE n = 0",
    )
    .await;
    execute(&client, late).await;
    assert_eq!(format_answer(&client, SUMS).await, second);
    restored.wait_whole();
    restored.check_chunks();
    drop(restored);

    let index = find_drop(&from, ".m");
    let (_restored, client) =
        restore(&from, &["--access", "1", "--data", "1", "--before", &index, "--table", "m"]).await;
    assert_eq!(format_answer(&client, SUMS).await, second);
    assert_eq!(format_answer(&client, "TABLE o").await, "ERROR XX001\n");
    for (option, value, cause) in [
        ("--at", "2020-01-01T00:00:00Z", "cannot be restored"),
        ("--before", "99999", "cannot be restored"),
        ("--table", "m", "does not exist"),
    ] {
        assert!(
            refusal(&Cluster::empty(), &["restore", "--from", &from, option, value])
                .contains(cause)
        );
    }
    assert!(refusal(&cluster, &["restore", "--from", &from]).contains("not empty"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_disk_is_repaired_only_as_far_as_the_archive_is_complete() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    fill(&client).await;
    archive(&cluster, &["start", "--every", "1h"]);
    archive(&cluster, &["sync"]);
    execute(&client, "INSERT INTO m VALUES ('2020-01-03 12:00Z', 99, 1)").await;
    let chunk = format_answer(
        &client,
        "SELECT chunk_name FROM timescaledb_information.chunks ORDER BY range_start DESC LIMIT 1",
    )
    .await;
    cluster.verb("kill", &["d1"]);
    fs::remove_dir_all(cluster.dir().join("d1")).unwrap();
    cluster.verb("start", &[]);
    wait_for_answer(&client, "SELECT count(*) FROM m WHERE t < '2020-01-03Z'", "2000\n").await;
    wait_for_answer(
        &client,
        &format!("SELECT node_name FROM hypertide_accept_loss('{}', NULL, true)", chunk.trim()),
        "d1\n",
    )
    .await;
    assert_eq!(format_answer(&client, SUMS).await, "ERROR XX001\n");
    assert!(refusal(&cluster, &["sync"]).contains(chunk.trim()));
    printed(&cluster.run(&["chunk", "accept-loss", chunk.trim(), "--yes"]), true);
    assert_eq!(format_answer(&client, SUMS).await, FILLED);
    assert!(archive(&cluster, &["sync"]).contains("1 earlier gap"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_and_a_new_leader_leave_no_gap_and_old_objects_expire() {
    let cluster = Cluster::start(3, 1);
    let (from, away) = (folder_of(&cluster), cluster.dir().join("away"));
    let inside = cluster.dir().join("d1/spill/x").display().to_string();
    assert!(refusal(&cluster, &["start", "--to", &inside]).contains("directory of a node"));
    archive(&cluster, &["start"]);
    archive(&cluster, &["sync"]);
    fs::rename(&from, &away).unwrap();
    fill(&cluster.connect("a1").await).await;
    assert!(refusal(&cluster, &["sync"]).contains("cannot open the folder"));
    cluster.verb("restart", &[cluster.status()["leader"].as_str().unwrap()]);
    fs::rename(&away, &from).unwrap();
    assert!(archive(&cluster, &["sync"]).contains("0 earlier gaps"));
    let lines = || files_in(&Path::new(&from).join("lines"));
    assert_eq!(lines().len(), 3);
    execute(&cluster.connect("a1").await, "SELECT drop_chunks('m', timestamptz '2020-01-03Z')")
        .await;
    archive(&cluster, &["start", "--every", "1s", "--keep", "2s"]);
    cluster.wait_for("the expiry", |_| lines().len() == 1);
    archive(&cluster, &["stop"]);
    assert!(refusal(&cluster, &["start"]).contains("an earlier archive"));
    let (restored, client) = restore(&from, &["--access", "1", "--data", "1"]).await;
    assert_eq!(format_answer(&client, "SELECT count(*) FROM m").await, "1000\n");
    assert!(refusal(&restored, &["start", "--to", &from]).contains("another cluster"));
    assert_eq!(archive(&restored, &["status"]), "the cluster has no archive\n");
    fs::remove_file(&lines()[0]).unwrap();
    assert!(printed(&run(&["archive", "verify", "--from", &from]), false).contains("is missing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_rolled_back_stops_writing() {
    let cluster = Cluster::start(1, 1);
    archive(&cluster, &["start"]);
    archive(&cluster, &["sync"]);
    cluster.verb("stop", &[]);
    let [own, copy] = ["a1", "copy"].map(|name| cluster.dir().join(name));
    assert!(
        std::process::Command::new("cp").arg("-a").args([&own, &copy]).status().unwrap().success()
    );
    cluster.verb("start", &[]);
    archive(&cluster, &["sync"]);
    cluster.verb("stop", &[]);
    fs::remove_dir_all(&own).and_then(|()| fs::rename(&copy, &own)).unwrap();
    cluster.verb("start", &[]);
    assert!(refusal(&cluster, &["sync"]).contains("a copy of this cluster"));
}
