//! Busy sequences, of which access nodes hold reserves: changes take effect at every node, and no failure repeats a value.

use std::time::Instant;

use tokio_postgres::{Client, error::SqlState};

use crate::cluster::{Cluster, LIMIT};

const CREATE: &str = "CREATE TABLE t (id bigserial, v int)";
const NEXT: &str = "SELECT nextval('t_id_seq')";
const LAST: &str = "SELECT last_value FROM t_id_seq";

async fn number(client: &Client, sql: &str) -> i64 {
    client.query_one(sql, &[]).await.expect(sql).get(0)
}

async fn execute(client: &Client, sql: &str) {
    client.batch_execute(sql).await.expect(sql);
}

/// Inserts 40 single rows, which is enough for a reserve, and returns the last id.
async fn insert_rows(client: &Client) -> i64 {
    execute(client, &"INSERT INTO t (v) VALUES (1);".repeat(40)).await;
    number(client, "SELECT lastval()").await
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_a_busy_sequence_take_effect_at_every_node() {
    let cluster = Cluster::start(3, 1);
    let busy = cluster.connect("a2").await;
    let other = cluster.connect("a3").await;
    execute(&busy, CREATE).await;
    assert_eq!(insert_rows(&busy).await, 40);
    for sql in
        [LAST, "SELECT last_value FROM pg_sequences", "SELECT pg_sequence_last_value('t_id_seq')"]
    {
        assert_eq!(number(&busy, sql).await, 40, "{sql}");
    }
    assert_eq!(number(&cluster.connect("a2").await, NEXT).await, 41);
    let deadline = Instant::now() + LIMIT;
    while number(&other, LAST).await != 41 {
        assert!(Instant::now() < deadline, "the reserve was not given back");
    }
    for (change, next) in [
        ("SELECT setval('t_id_seq', 1000)", 1001),
        ("ALTER SEQUENCE t_id_seq RESTART WITH 500", 500),
        ("TRUNCATE t RESTART IDENTITY", 1),
        ("BEGIN; ALTER SEQUENCE t_id_seq RESTART WITH 7; SELECT nextval('t_id_seq'); COMMIT", 8),
    ] {
        insert_rows(&busy).await;
        execute(&other, change).await;
        assert_eq!(number(&busy, NEXT).await, next, "{change}");
    }
    let last = insert_rows(&busy).await;
    execute(&busy, "BEGIN; ALTER SEQUENCE t_id_seq RESTART").await;
    assert_eq!(insert_rows(&busy).await, 40);
    execute(&busy, "ROLLBACK").await;
    assert_eq!(insert_rows(&busy).await, last + 40);
    execute(&busy, "ALTER SEQUENCE t_id_seq INCREMENT 10").await;
    assert_eq!(insert_rows(&busy).await, last + 440);

    execute(&other, "BEGIN; ALTER SEQUENCE t_id_seq RESTART").await;
    number(&busy, NEXT).await;
    let refused = other.batch_execute("COMMIT").await.expect_err("the sequence was used");
    assert_eq!(refused.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_value_repeats_after_each_access_node_was_killed() {
    let cluster = Cluster::start(3, 1);
    execute(&cluster.connect("a1").await, CREATE).await;
    for node in ["a1", "a2", "a3"] {
        insert_rows(&cluster.connect(node).await).await;
        cluster.verb("kill", &[node]);
        cluster.verb("restart", &[node]);
    }
    let client = cluster.connect("a3").await;
    insert_rows(&client).await;
    assert_eq!(number(&client, "SELECT count(DISTINCT id) FROM t").await, 160);
}
