//! Errors at startup: each has a clear message and the right exit code.

use std::{fs, process::Stdio};

use crate::cluster::{Cluster, Process, hypertide, occupied_port, run, text, wait_for_file};

#[test]
fn wrong_use_is_exit_code_two() {
    for line in [&["nonsense"][..], &["access"], &["cluster", "start"], &["sql", "--format", "xml"]]
    {
        assert_eq!(run(line).status.code(), Some(2), "{line:?}");
    }
    for line in
        [&["--help"][..], &["--version"], &["cluster", "--help"], &["cluster", "start", "--help"]]
    {
        assert_eq!(run(line).status.code(), Some(0), "{line:?}");
    }
}

#[test]
fn an_unknown_key_of_a_file_is_named() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("node.toml");
    fs::write(&file, "flihgt = \"127.0.0.1:0\"\n").expect("it is writable");
    let output = run(&["access", "--config", file.to_str().expect("it is plain")]);
    assert_eq!(output.status.code(), Some(2));
    let error = text(&output.stderr);
    assert!(error.contains("\"flihgt\"") && error.contains("did you mean \"flight\"?"), "{error}");
}

#[test]
fn a_port_in_use_is_said() {
    let (_listener, address) = occupied_port();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().to_str().expect("it is plain");
    let output = run(&["data", "--dir", dir, "--rpc", &address, "--http", "127.0.0.1:0"]);
    assert_eq!(output.status.code(), Some(1));
    let error = text(&output.stderr);
    assert!(error.contains(&format!("{address} is in use")), "{error}");
}

#[test]
fn a_directory_in_use_or_of_another_node_is_refused() {
    let one = Cluster::start(1, 1);
    let dir = |node: &str| one.dir().join(node).to_str().expect("it is plain").to_owned();
    let ports = ["--rpc", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let access = |id: &str| {
        let sql = ["--pg", "127.0.0.1:0", "--flight", "127.0.0.1:0"];
        run(&[&["access", "--id", id, "--dir", &dir("a1")], &ports[..], &sql].concat())
    };
    let data = |access: &str| {
        run(&[&["data", "--dir", &dir("d1"), "--access", access], &ports[..]].concat())
    };
    // Either the ports of the last run or the directory are reported to be in use.
    let rpc = one.endpoint("a1", "rpc");
    for output in [access("1"), data(&rpc)] {
        assert_eq!(output.status.code(), Some(1));
        assert!(text(&output.stderr).contains("in use"), "{}", text(&output.stderr));
    }
    one.verb("stop", &[]);
    let mixed = ["--id", "1", "--pg", "127.0.0.1:0", "--flight", "127.0.0.1:0"];
    let output = run(&[&["access", "--dir", &dir("d1")], &ports[..], &mixed].concat());
    assert!(text(&output.stderr).contains("belongs to data node d1"), "{}", text(&output.stderr));
    let output = access("2");
    assert_eq!(output.status.code(), Some(1));
    let error = text(&output.stderr);
    assert!(error.contains("node") && error.contains('1') && error.contains('2'), "{error}");
}

#[test]
fn a_data_node_of_another_cluster_is_refused() {
    let one = Cluster::start(1, 1);
    let other = Cluster::start(1, 1);
    one.verb("stop", &[]);
    let dir = one.dir().join("d1");
    let access = other.endpoint("a1", "rpc");
    let output = run(&[
        "data",
        "--dir",
        dir.to_str().expect("it is plain"),
        "--access",
        &access,
        "--rpc",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
    ]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("cluster"), "{}", text(&output.stderr));
}

#[test]
fn verbs_say_what_they_do_not_find() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().to_str().expect("it is plain");
    for line in [
        &["cluster", "status", "--dir", dir][..],
        &["cluster", "stop", "--dir", dir],
        &["cluster", "kill", "a1", "--dir", dir],
        &["node", "ls", "--dir", dir],
    ] {
        let output = run(line);
        assert_eq!(output.status.code(), Some(1), "{line:?}");
        assert!(text(&output.stderr).contains("contains no cluster"), "{}", text(&output.stderr));
    }
}

#[test]
fn a_reader_that_goes_away_ends_nothing() {
    let cluster = Cluster::start(1, 1);
    let dir = cluster.dir().to_str().expect("it is text");
    let mut start = hypertide();
    start.args(["cluster", "start", "--dir", dir]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut start = start.spawn().expect("the binary can be run");
    drop(start.stdout.take());
    let ended = start.wait_with_output().expect("it ends");
    assert!(ended.status.success() && ended.stderr.is_empty(), "{}", text(&ended.stderr));
}

#[test]
fn a_data_node_with_a_taken_or_misleading_name_ends() {
    let cluster = Cluster::start(1, 1);
    let access = cluster.endpoint("a1", "rpc");
    for (name, reason) in
        [("d1", "is running at"), ("a1", "that of an access node"), ("x\ry", "control character")]
    {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = dir.path().join("log");
        let line = [
            "data",
            "--name",
            name,
            "--access",
            &access,
            "--dir",
            dir.path().to_str().expect("it is plain"),
        ];
        let ports = ["--rpc", "127.0.0.1:0", "--http", "127.0.0.1:0"];
        let node = std::cell::RefCell::new(Process::start(&[&line[..], &ports].concat(), &log));
        wait_for_file(&log, |log| log.contains(reason) && !node.borrow_mut().alive());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn null_in_a_new_column_and_endless_joins_are_refused() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let setup = "CREATE TABLE t (id int, v int); INSERT INTO t VALUES (1, 1)";
    client.batch_execute(setup).await.expect(setup);
    let joins = format!("SELECT * FROM {}", ("t JOIN ".repeat(490) + "(").repeat(60));
    for (sql, expected) in [
        ("ALTER TABLE t ADD x int, ALTER x SET NOT NULL", "23502"),
        ("ALTER TABLE t DROP v, ADD v int, ALTER v SET NOT NULL", "23502"),
        (joins.as_str(), "54001"),
    ] {
        let error = client.batch_execute(sql).await.expect_err(expected);
        assert_eq!(error.code().expect("the server sent it").code(), expected);
    }
    let filled = "ALTER TABLE t ADD x int DEFAULT 3, ALTER x SET NOT NULL";
    client.batch_execute(filled).await.expect(filled);
}
