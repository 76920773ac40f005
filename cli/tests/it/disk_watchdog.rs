//! A node ends if its disk hangs, but not if the process itself was frozen in the middle of a sync.

use std::{
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, http_get, wait_for_file};

/// Length of the freeze: more than the 10 s after which a hanging sync ends a node.
const FREEZE: Duration = Duration::from_secs(11);
const NODES: [&str; 2] = ["a1", "d1"];
const VERDICT: &str = "the disk has not responded for";

/// A cluster whose disks can be made to hang.
struct StalledCluster {
    cluster: Cluster,
    /// Status from before the stall.
    status: Value,
    /// Directory of `stall_syncs.c`'s library and control files.
    control: TempDir,
}

impl StalledCluster {
    /// Starts a cluster whose disks still work.
    fn with_data_nodes(data: u16) -> Self {
        let control = tempfile::tempdir().expect("a temporary directory");
        let library = control.path().join("stall_syncs.so");
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "tests/it/cluster/stall_syncs.c", "-o"])
            .arg(&library)
            .arg(format!("-DCONTROL_DIR=\"{}\"", control.path().display()))
            .status();
        assert!(compiled.expect("a C compiler is installed").success());
        let cluster = Cluster::start_preloading(1, data, &library);
        Self { status: cluster.status(), cluster, control }
    }

    /// Starts an access node and a data node, each of which waits for a sync.
    async fn start() -> Self {
        let stalled = Self::with_data_nodes(1);
        let client = stalled.cluster.connect("a1").await;
        for statement in ["CREATE TABLE t (n int)", "INSERT INTO t VALUES (1)"] {
            client.batch_execute(statement).await.expect(statement);
        }
        stalled.stall(stalled.control_file("d1"), "INSERT INTO t VALUES (2)").await;
        stalled.stall(stalled.control_file("a1"), "CREATE TABLE u (n int)").await;
        stalled
    }

    /// Starts two data nodes, each of which has all chunks of a compressed table, and has read none.
    async fn with_compressed_rows() -> Self {
        let stalled = Self::with_data_nodes(2);
        let client = stalled.cluster.connect("a1").await;
        for statement in [
            "CREATE TABLE t (time bigint NOT NULL, device int, v float8)",
            "SELECT create_distributed_hypertable('t', 'time', 'device', 2, \
             chunk_time_interval => 100000, replication_factor => 2)",
            "INSERT INTO t SELECT n, n % 16, random() FROM generate_series(1, 20000) n",
            "ALTER TABLE t SET (timescaledb.compress)",
            "SELECT compress_chunk(chunk) FROM show_chunks('t') chunk",
        ] {
            client.batch_execute(statement).await.expect(statement);
        }
        stalled
    }

    /// Reads all rows of that table, which must not wait for the end of `d1`.
    async fn count_rows(&self) -> i64 {
        let client = self.cluster.connect("a1").await;
        let read = client.query_one("SELECT count(*) FROM t WHERE sqrt(v) < 2", &[]);
        let row = tokio::time::timeout(LIMIT, read).await.expect("the query ends");
        assert!(!self.cluster.log_of("d1").contains(VERDICT), "the query waited for the end of d1");
        row.expect("d2 answers").get(0)
    }

    /// Makes the calls hang that a control file stands for, and waits until the statement has caused one.
    async fn stall(&self, file: PathBuf, statement: &'static str) {
        let client = self.cluster.connect("a1").await;
        std::fs::write(&file, "").expect("the control file can be made");
        tokio::spawn(async move { client.batch_execute(statement).await });
        tokio::task::block_in_place(|| wait_for_file(&file, |text| text == "waiting"));
    }

    fn control_file(&self, node: &str) -> PathBuf {
        self.control.path().join(self.pid(node).to_string())
    }

    fn pid(&self, node: &str) -> u64 {
        let nodes = self.status["nodes"].as_array().expect("it is a list");
        let node = nodes.iter().find(|entry| entry["name"] == node).expect("the node is listed");
        node["pid"].as_u64().expect("the node was running")
    }

    fn is_running(&self, node: &str) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid(node)));
        status.is_ok_and(|status| !status.contains("(zombie)"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_end_when_their_disks_hang() {
    let stalled = StalledCluster::start().await;
    let deadline = Instant::now() + LIMIT;
    for node in NODES {
        while stalled.is_running(node) {
            assert!(Instant::now() < deadline, "{node} does not end");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let log = stalled.cluster.log_of(node);
        let reason = log.lines().find(|line| line.starts_with("hypertide: "));
        assert_eq!(reason.map(|line| line.matches(VERDICT).count()), Some(1), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_are_frozen_during_a_sync_go_on() {
    let stalled = StalledCluster::start().await;
    let cluster = &stalled.cluster;
    for node in NODES {
        cluster.verb("pause", &[node]);
    }
    tokio::time::sleep(FREEZE).await;
    for node in NODES {
        cluster.verb("resume", &[node]);
        // A node that answers has run its overdue timers, so its watchdog has seen the unfinished sync.
        http_get(&cluster.endpoint(node, "http"), "/metrics");
        std::fs::remove_file(stalled.control_file(node)).expect("the control file exists");
    }
    let client = cluster.connect("a1").await;
    let deadline = Instant::now() + LIMIT;
    while let Err(error) = client.batch_execute("INSERT INTO t VALUES (3)").await {
        assert!(Instant::now() < deadline && !error.is_closed(), "{error:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for node in NODES {
        let log = cluster.log_of(node);
        assert!(stalled.is_running(node) && !log.contains(VERDICT), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_leave_a_node_whose_reads_hang_and_the_node_ends() {
    let stalled = StalledCluster::with_compressed_rows().await;
    let file = stalled.control_file("d1").with_extension("reads");
    std::fs::write(file, "").expect("the control file can be made");
    assert_eq!(stalled.count_rows().await, 20_000);
    let deadline = Instant::now() + LIMIT;
    while stalled.is_running("d1") {
        assert!(Instant::now() < deadline, "d1 does not end");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert!(stalled.cluster.log_of("d1").contains(VERDICT));
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_leave_a_node_where_they_wait_behind_a_hanging_write() {
    let stalled = StalledCluster::with_compressed_rows().await;
    let client = stalled.cluster.connect("a1").await;
    let file = stalled.control_file("d1").with_extension("chunks");
    let mut rows = 20_000;
    // Queries read only one of the two chunks at `d1`.
    for compression in [
        "SELECT compress_chunk(chunk) FROM (SELECT * FROM show_chunks('t') chunk ORDER BY 1 LIMIT 1) own",
        "SELECT compress_chunk(chunk) FROM (SELECT * FROM show_chunks('t') chunk ORDER BY 1 OFFSET 1) own",
    ] {
        let late_rows = "INSERT INTO t SELECT 0, n, 0 FROM generate_series(0, 15) n";
        client.batch_execute(late_rows).await.expect("the disks work");
        rows += 16;
        stalled.stall(file.clone(), compression).await;
        assert_eq!(stalled.count_rows().await, rows);
        std::fs::remove_file(&file).expect("the control file exists");
        // No cache holds the new files.
        let all = "SELECT compress_chunk(chunk) FROM show_chunks('t') chunk";
        client.batch_execute(all).await.expect("the disks work again");
    }
}
