//! Transactions that are several times as large as the memory of the nodes.

use std::{pin::pin, time::Instant};

use bytes::Bytes;
use futures::SinkExt as _;
use tokio::task::block_in_place;
use tokio_postgres::Client;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, stored::format_answer};

const MEMORY_MIB: usize = 16;
/// A load has 40 MB, which compress to about half.
const ROWS: u64 = 40_000;
const COUNT: &str = "SELECT count(*), sum(time), min(length(note)) FROM t";

async fn connect_with_table(cluster: &Cluster, key: &str) -> Client {
    let client = cluster.connect("a1").await;
    for sql in [
        &format!("CREATE TABLE t (time bigint NOT NULL {key}, note text)"),
        "SELECT create_distributed_hypertable('t', 'time', chunk_time_interval => 40000, replication_factor => 2)",
    ] {
        client.batch_execute(sql).await.expect("the table is new");
    }
    client
}

/// Copies the rows of these times.
async fn copy(client: &Client, times: std::ops::Range<u64>) {
    let mut sink = pin!(client.copy_in("COPY t FROM STDIN").await.expect("the table exists"));
    for time in times {
        let word =
            |at: u64| format!("{:016x}", (time * 64 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let note: String = (0..64).map(word).collect();
        sink.feed(Bytes::from(format!("{time}\t{note}\n"))).await.expect("the copy is open");
    }
    sink.finish().await.expect("the rows are stored");
}

async fn expect_rows(client: &Client, times: impl Iterator<Item = u64> + Clone, length: usize) {
    let expected = format!("{}|{}|{length}\n", times.clone().count(), times.sum::<u64>());
    assert_eq!(format_answer(client, COUNT).await, expected);
}

fn has_spilled(cluster: &Cluster, node: &str) -> bool {
    let mut files = std::fs::read_dir(cluster.dir().join(node)).expect("the node exists").flatten();
    files.any(|file| file.path().extension().is_some_and(|end| end == "parts"))
}

async fn await_no_spills(cluster: &Cluster) {
    let deadline = Instant::now() + LIMIT;
    while has_spilled(cluster, "d1") || has_spilled(cluster, "d2") {
        assert!(Instant::now() < deadline, "files remain: {}", cluster.logs());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_run_side_by_side_and_an_aborted_one_leaves_no_file() {
    let cluster = Cluster::start_with_memory(1, 2, MEMORY_MIB);
    let first = connect_with_table(&cluster, "PRIMARY KEY").await;
    let second = cluster.connect("a1").await;
    second.batch_execute("BEGIN").await.unwrap();
    tokio::join!(copy(&first, 0..ROWS), copy(&second, ROWS..2 * ROWS));
    expect_rows(&second, 0..2 * ROWS, 1024).await;
    assert!(has_spilled(&cluster, "d1"));
    assert!(format_answer(&second, "INSERT INTO t VALUES (70000)").await.contains("23505"));
    second.batch_execute("ROLLBACK").await.unwrap();
    first.batch_execute("UPDATE t SET note = note || 'x' WHERE time % 4 > 0").await.unwrap();
    first.batch_execute("DELETE FROM t WHERE length(note) = 1024").await.unwrap();
    await_no_spills(&cluster).await;
    expect_rows(&second, (0..ROWS).filter(|time| time % 4 > 0), 1025).await;
    block_in_place(|| cluster.check_chunks());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_survives_the_loss_of_each_replica_in_turn() {
    let cluster = Cluster::start_with_memory(1, 2, MEMORY_MIB);
    let client = connect_with_table(&cluster, "").await;
    client.batch_execute("BEGIN").await.unwrap();
    copy(&client, 0..ROWS / 2).await;
    block_in_place(|| cluster.verb("kill", &["d1"]));
    copy(&client, ROWS / 2..ROWS).await;
    block_in_place(|| {
        cluster.verb("restart", &["d1"]);
        cluster.wait_whole();
        // Now only the access node has the second half.
        cluster.verb("kill", &["d2"]);
    });
    client.batch_execute("COMMIT").await.unwrap();
    expect_rows(&client, 0..ROWS, 1024).await;
    block_in_place(|| {
        cluster.verb("restart", &["d2"]);
        cluster.wait_whole();
        cluster.check_chunks();
    });
    await_no_spills(&cluster).await;
}
