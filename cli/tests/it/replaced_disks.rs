//! The old disk of a replaced data node returns with the only replica of a chunk.

use std::{path::Path, time::Instant};

use tokio_postgres::Client;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, Process, text, wait_for_file};

/// Starts the data node d1 in a directory, with a new token if the cluster is secured, and waits until it serves.
fn start_d1(cluster: &Cluster, dir: &Path) -> Process {
    let (option, value) = match cluster.dir().join("ca.crt").exists() {
        true => ("--join", text(&cluster.run(&["token", "create"]).stdout)),
        false => ("--access", cluster.endpoint("a1", "rpc")),
    };
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let line =
        ["data", "--name", "d1", "--dir", dir.to_str().expect("it is plain"), option, value.trim()];
    let ports = ["--rpc", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let node = Process::start(&[&line[..], &ports].concat(), log.path());
    wait_for_file(log.path(), |log| log.contains("ready to serve chunks"));
    node
}

async fn assert_sum(client: &Client, rows: &str, expected: i64) {
    let deadline = Instant::now() + LIMIT;
    loop {
        match client.query_one(&format!("SELECT sum(v) FROM {rows}"), &[]).await {
            Ok(row) => return assert_eq!(row.get::<_, i64>(0), expected, "{rows}"),
            Err(error) => assert!(Instant::now() < deadline, "{rows}: {error:?}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn replace_and_return(cluster: Cluster) {
    let client = cluster.connect("a1").await;
    let execute = async |sql: &str| client.batch_execute(sql).await.expect(sql);
    execute("CREATE TABLE t (time bigint NOT NULL, v int)").await;
    execute("SELECT create_distributed_hypertable('t', 'time', chunk_time_interval => 100, replication_factor => 1)").await;
    execute("CREATE TABLE k (v int PRIMARY KEY)").await;
    let disks = tempfile::tempdir().expect("a temporary directory");
    let [old_disk, new_disk] = [cluster.dir().join("d1"), disks.path().join("new")];
    execute("INSERT INTO k VALUES (5); INSERT INTO t VALUES (1, 1)").await;
    cluster.verb("kill", &["d1"]);

    let successor = start_d1(&cluster, &new_disk);
    let refused = client.batch_execute("SELECT * FROM t").await.expect_err("the chunk is damaged");
    // The kill follows at once, so the decision about this row is hardly on the disk.
    execute("INSERT INTO t VALUES (101, 10)").await;
    drop(successor);

    // The old disk takes the place of its silent successor.
    let _old = start_d1(&cluster, &old_disk);
    assert_sum(&client, "t WHERE time < 100", 1).await;
    let hint = refused.as_db_error().and_then(|error| error.hint());
    assert!(hint.is_some_and(|hint| hint.contains("old directory")), "{refused:?}");
    execute("INSERT INTO k VALUES (5), (6) ON CONFLICT DO NOTHING").await;
    assert_sum(&client, "k", 11).await;

    // Now the successor is the replaced disk. It joins beside the running node, and can restart with the same options.
    for _ in 0..2 {
        let _returned = start_d1(&cluster, &new_disk);
        assert_sum(&client, "t", 11).await;
    }
    assert!(text(&cluster.run(&["node", "ls"]).stdout).contains("d1-returned1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_replaced_disk_come_back() {
    replace_and_return(Cluster::start(1, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_replaced_disk_come_back_with_a_new_token() {
    replace_and_return(Cluster::start_secured(1, 1)).await;
}
