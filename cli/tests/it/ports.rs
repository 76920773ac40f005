//! The ports of a local cluster: a stopped cluster moves to others, and a port in use is named before anything starts.

use std::net::TcpListener;

use crate::cluster::{Cluster, run, text};

/// Returns a base port whose derived ports are free for two access nodes and one data node.
fn free_base_port() -> u16 {
    let derived = [0, 1, 10, 11, 20, 21, 22, 40, 41, 42];
    let free =
        |base: &u16| derived.iter().all(|at| TcpListener::bind(("127.0.0.1", base + at)).is_ok());
    // Tests in other processes search as well, so each begins elsewhere. Nodes with port 0 take higher ports.
    let first = 2_000 + u16::try_from(std::process::id() % 61).expect("it is small") * 50;
    (first..10_000).step_by(50).find(free).expect("some ports are free")
}

async fn rows(cluster: &Cluster, node: &str) -> i64 {
    let client = cluster.connect(node).await;
    client.query_one("SELECT count(*) FROM t", &[]).await.expect("the table is there").get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_cluster_moves_to_other_ports() {
    let cluster = Cluster::start(2, 1);
    let client = cluster.connect("a1").await;
    client
        .batch_execute("CREATE TABLE t (a int); INSERT INTO t VALUES (1), (2)")
        .await
        .expect("it is new");
    drop(client);
    let base = free_base_port();
    let port = base.to_string();

    let refused = cluster.run(&["cluster", "start", "--base-port", &port]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("stop it first"), "{}", text(&refused.stderr));

    cluster.verb("stop", &[]);
    cluster.verb("start", &["--base-port", &port]);
    assert_eq!(cluster.endpoint("a2", "pg"), format!("127.0.0.1:{}", base + 1));
    assert_eq!((rows(&cluster, "a1").await, rows(&cluster, "a2").await), (2, 2));

    // The catalog on disk may still have the old addresses.
    for node in ["a1", "a2", "d1"] {
        cluster.verb("kill", &[node]);
    }
    cluster.verb("start", &[]);
    assert_eq!(cluster.endpoint("a2", "pg"), format!("127.0.0.1:{}", base + 1));
    assert_eq!(rows(&cluster, "a2").await, 2);
}

#[test]
fn a_port_in_use_is_named_before_a_cluster_starts() {
    let base = free_base_port();
    let _listener = TcpListener::bind(("127.0.0.1", base + 10)).expect("it is free");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().to_str().expect("it is plain");
    let port = base.to_string();
    let output = run(&["cluster", "start", "--data", "1", "--dir", path, "--base-port", &port]);
    assert_eq!(output.status.code(), Some(1));
    let error = text(&output.stderr);
    let expected =
        format!("cannot start a1: Flight SQL: address 127.0.0.1:{} is in use", base + 10);
    assert!(error.contains(&expected) && error.contains("--base-port"), "{error}");
    assert_eq!(dir.path().read_dir().expect("it is there").count(), 0, "nothing was created");
}
