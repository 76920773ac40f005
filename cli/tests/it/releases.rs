//! The directories and backups of every release keep opening, with the answers that the release gave.

use std::{fs, path::Path, time::Instant};

use hypertide_proto::{client::Channels, version::ClusterVersion, wire::meta::IdentityRequest};
use tokio::task::JoinSet;
use tokio_postgres::{Client, error::SqlState};

use crate::cluster::{
    Cluster, LIMIT, POLL_INTERVAL, log_in, run_ok,
    stored::{StoredCluster, format_answer},
    text,
};

/// Words of the statements that ask for something that no backup holds: roles, the state of the cluster, and the numbers
/// of chunks and jobs.
const NOT_IN_BACKUPS: [&str; 4] = ["pg_roles", "hypertide.", "information.chunks", "job_id"];

/// Adds rows to stored chunks and to a new one, changes stored rows, and writes the values of all types again.
const WRITES: [&str; 5] = [
    "INSERT INTO m (time, dev, i) VALUES ('2024-01-02', 'new', 1), ('2024-01-03', 'new', 2), ('2025-01-01', 'new', 3)",
    "UPDATE m SET i = i + 1000000 WHERE dev = 'd1'",
    "UPDATE kinds SET id = id + 4",
    "CREATE TABLE added AS SELECT 7 AS a",
    "SELECT recompress_chunk(c) FROM show_chunks('m', older_than => TIMESTAMPTZ '2024-01-03') c",
];
const WRITTEN: &str = "SELECT (SELECT sum(i) FROM m WHERE dev = 'new'), (SELECT min(i) > 900000 FROM m WHERE dev = 'd1'), \
     (SELECT min(id) FROM kinds), a FROM added";
/// Reverts [`WRITES`], after which the recorded answers hold again.
const REVERTS: [&str; 5] = [
    "SELECT drop_chunks('m', newer_than => TIMESTAMPTZ '2024-12-01')",
    "DELETE FROM m WHERE dev = 'new'",
    "UPDATE m SET i = i - 1000000 WHERE dev = 'd1'",
    "UPDATE kinds SET id = id - 4",
    "DROP TABLE added",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn directories_open_and_take_writes() {
    check_releases("open", check_directories).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn secured_directories_open_and_take_writes() {
    check_releases("secured", check_directories).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn backups_are_restored() {
    check_releases("open", check_backup).await;
}

/// Checks two releases at a time, because they wait for much of it. Each blocks a thread while a command runs.
async fn check_releases<F>(variant: &str, check: fn(StoredCluster) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut chosen =
        StoredCluster::list_all().into_iter().filter(|stored| stored.variant == variant).peekable();
    while chosen.peek().is_some() {
        chosen.by_ref().take(2).map(check).collect::<JoinSet<()>>().join_all().await;
    }
}

/// The edited schema rounds a `numeric`, which is compared in another form than the backup has.
#[test]
fn a_restore_that_changes_a_converted_value_fails() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    StoredCluster::new("d791578", "open").extract_to(dir.path());
    let backup = dir.path().join("backup");
    let schema = fs::read_to_string(backup.join("schema.sql")).expect("it is text");
    let edited = dir.path().join("edited.sql");
    fs::write(&edited, schema.replace("\"n\" numeric,", "\"n\" numeric(50,2),"))
        .expect("it is new");
    let restore = ["backup", "restore", "--from", plain(&backup), "--schema", plain(&edited)];
    let output = Cluster::start(1, 2).run(&restore);
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("table public.kinds: found 2 rows with hash"), "{error}");
}

async fn check_directories(stored: StoredCluster) {
    let cluster = stored.unpack().await;
    cluster.verb("start", &[]);
    cluster.wait_whole();
    // Each access node has reached its catalog in another way: see `scripts/store_release.py`.
    for node in cluster.access() {
        stored.compare_answers(&cluster.connect(&node).await, |_| true).await;
    }
    if stored.variant == "secured" {
        check_reader(&cluster).await;
    } else {
        check_upgrade(&cluster).await;
    }
    execute_all(&stored, &cluster.connect("a1").await, &WRITES).await;

    for node in cluster.endpoints() {
        cluster.verb("kill", &[node["name"].as_str().expect("it has a name")]);
    }
    cluster.verb("start", &[]);
    let client = cluster.connect("a2").await;
    assert_eq!(format_answer(&client, WRITTEN).await, "6|t|5|7\n", "{stored:?}");
    execute_all(&stored, &client, &REVERTS).await;
    cluster.wait_whole();
    stored.compare_answers(&client, |_| true).await;
    cluster.check_chunks();
    // A replica that cannot be read is copied from another one, so that only the log shows it.
    assert_eq!(cluster.complaints(&[" WARN "]), [""; 0], "{stored:?}");
}

/// Checks that the cluster version rises, and that the access nodes then have the same catalog. One of them has applied the
/// log with the release and another with this program, so a rule of `apply` that does not wait for its version fails here.
async fn check_upgrade(cluster: &Cluster) {
    cluster.wait_for("the version rises", |status| {
        status["cluster_version"] == ClusterVersion::CURRENT.0
    });
    assert_eq!(cluster.status()["default_replication_factor"], 1);
    let deadline = Instant::now() + LIMIT;
    loop {
        let mut hashes = Vec::new();
        for node in cluster.access() {
            let mut client =
                Channels::default().meta(&cluster.endpoint(&node, "rpc")).expect("an address");
            let identity = client.identity(IdentityRequest::default()).await;
            hashes.push(
                identity
                    .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
                    .into_inner()
                    .catalog_hash,
            );
        }
        if hashes.iter().all(|hash| hash.is_some() && *hash == hashes[0]) {
            return;
        }
        assert!(Instant::now() < deadline, "the catalogs differ: {hashes:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks the stored password and privileges of role `reader`.
async fn check_reader(cluster: &Cluster) {
    let address = cluster.endpoint("a1", "pg");
    let refused = log_in(&address, cluster.dir(), ("reader", "wrong")).await;
    assert_eq!(refused.expect_err("it is wrong").code(), Some(&SqlState::INVALID_PASSWORD));
    let reader = log_in(&address, cluster.dir(), ("reader", "secret")).await.expect("it is right");
    assert_eq!(format_answer(&reader, "SELECT min(id) FROM kinds").await, "1\n");
    assert_eq!(format_answer(&reader, "DELETE FROM kinds").await, "ERROR 42501\n");
}

async fn check_backup(stored: StoredCluster) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    stored.extract_to(dir.path());
    let backup = dir.path().join("backup");
    run_ok(&["backup", "verify", plain(&backup)]);
    let cluster = Cluster::start(1, 3);
    // The recorded answers show the default factor of the release.
    cluster.verb("set-replication-factor", &["1"]);
    let output = cluster.run(&["backup", "restore", "--from", plain(&backup)]);
    assert!(output.status.success(), "{stored:?}: {}", text(&output.stderr));
    let is_saved = |statement: &str| !NOT_IN_BACKUPS.iter().any(|word| statement.contains(word));
    stored.compare_answers(&cluster.connect("a1").await, is_saved).await;
}

async fn execute_all(stored: &StoredCluster, client: &Client, statements: &[&str]) {
    for statement in statements {
        let executed = client.batch_execute(statement).await;
        executed.unwrap_or_else(|error| panic!("{stored:?}: {statement}: {error:?}"));
    }
}

fn plain(path: &Path) -> &str {
    path.to_str().expect("temporary directories have plain names")
}
