//! The limits that `docs/guide/limits.md` states, on a hypertable: at each limit and beyond it.

use std::pin::pin;

use bytes::Bytes;
use futures::SinkExt as _;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::Cluster;

/// Connects, and creates a hypertable with the values 1, 2 and 3.
async fn connect_with_table(cluster: &Cluster) -> Client {
    let client = cluster.connect("a1").await;
    for sql in [
        "CREATE TABLE m (time timestamptz NOT NULL, device text, value int)",
        "SELECT create_distributed_hypertable('m', 'time', 'device')",
        "INSERT INTO m SELECT '2026-01-01', 'd' || n, n FROM generate_series(1, 3) n",
    ] {
        client.batch_execute(sql).await.expect("the table is new");
    }
    client
}

/// Returns the values of the first column, or the SQLSTATE.
async fn answer(client: &Client, sql: &str) -> String {
    let messages = match client.simple_query(sql).await {
        Ok(messages) => messages,
        Err(error) => return error.code().map_or("closed", |state| state.code()).to_owned(),
    };
    let values = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or("NULL")),
        _ => None,
    });
    values.collect::<Vec<_>>().join(" ")
}

/// Repeats each part of a text that is in braces, with the number of the repetition in place of `#`.
fn expand(template: &str, count: usize) -> String {
    let parts = template.split(['{', '}']).enumerate().flat_map(|(at, part)| {
        let count = if at % 2 == 1 { count } else { 1 };
        (1..=count).map(move |n| part.replace('#', &n.to_string()))
    });
    parts.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_run_at_each_limit_and_are_refused_beyond_it() {
    let cluster = Cluster::start(1, 1);
    let client = connect_with_table(&cluster).await;
    for (template, limit, expected, refusal) in [
        ("SELECT {(}value{)} FROM m ORDER BY 1", 2000, "1 2 3", "54001"),
        ("SELECT {abs(}value{)} FROM m ORDER BY 1", 2000, "1 2 3", "54001"),
        ("SELECT value{ + value} FROM m ORDER BY 1", 2000, "2001 4002 6003", "54001"),
        ("SELECT value FROM m WHERE value = 0{ OR value = #} ORDER BY 1", 1999, "1 2 3", "54001"),
        ("{SELECT value FROM (}SELECT value FROM m{) t} ORDER BY 1", 200, "1 2 3", "54001"),
        ("{SELECT (}SELECT max(value) FROM m{)}", 200, "3", "54001"),
        ("SELECT value, 0 FROM m{ UNION SELECT 1, 0} ORDER BY 1", 2000, "1 2 3", "54001"),
        ("SELECT value{, #} FROM m ORDER BY 1", 1663, "1 2 3", "54011"),
        ("SELECT value FROM m WHERE value IN (0{,2})", 199_995, "2", "54001"),
    ] {
        assert_eq!(answer(&client, &expand(template, limit)).await, expected, "{template}");
        assert_eq!(answer(&client, &expand(template, limit + 1)).await, refusal, "{template}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_chains_and_lists_keep_their_meaning() {
    let cluster = Cluster::start(1, 2);
    let client = connect_with_table(&cluster).await;
    for (template, expected) in [
        ("SELECT value FROM m WHERE (device, value) IN ({('d#', 2), }('d3', NULL))", "2"),
        ("SELECT value FROM m WHERE (device, value) NOT IN ({('d#', 2), }('d3', NULL))", "1"),
        ("SELECT (device, value) IN ({('d#', 2), }('d3', NULL)) FROM m ORDER BY value", "f t NULL"),
        ("SELECT value FROM m WHERE device IN ({'x#', }'d2'{, 'y#'})", "2"),
        ("SELECT value FROM m WHERE {value <> -# AND }value <> 2 AND 1 / (value - 2) > 0", "3"),
        ("SELECT value FROM m WHERE {value < -# OR }value = 2 OR 1 / (value - 2) > 5", "2"),
        (
            "SELECT b.value FROM m a LEFT JOIN m b ON {b.value <> 2 * # AND }a.value = b.value ORDER BY 1",
            "1 3 NULL",
        ),
        ("SELECT {# - (}value{)} FROM m ORDER BY 1", "-29 -28 -27"),
        ("SELECT sum(value{ + 1}) - sum(value{ - 1}) FROM m", "360"),
        ("SELECT value{ * 2} FROM m", "22003"),
        ("SELECT length(nullif(device, 'd2'){ || value}) FROM m ORDER BY value", "62 NULL 62"),
        ("SELECT max(time{ + interval '1 day'})::date FROM m", "2026-03-02"),
        ("SELECT {coalesce(nullif(value, 2), }7{)}{::bigint::int} FROM m ORDER BY 1", "1 3 7"),
        // Too deep for a fragment.
        ("SELECT {CASE WHEN value > -# THEN }value{ END} FROM m ORDER BY 1", "1 2 3"),
        ("SELECT {CASE WHEN value = -# THEN # ELSE }value{ END} FROM m ORDER BY 1", "1 2 3"),
        ("SELECT value FROM m{ EXCEPT SELECT 2 * #} ORDER BY 1", "1 3"),
        ("{SELECT 1 UNION ALL }SELECT value FROM m{ EXCEPT ALL SELECT 1} ORDER BY 1", "1 2 3"),
        (
            "SELECT value FROM m{ UNION SELECT 1} UNION ALL SELECT 1.5 UNION ALL SELECT 2 ORDER BY 1",
            "1 1.5 2 2 3",
        ),
    ] {
        assert_eq!(answer(&client, &expand(template, 60)).await, expected, "{template}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn joins_spill_on_data_nodes_and_after_the_first_row() {
    let cluster = Cluster::start_with_memory(1, 1, 64);
    let client = connect_with_table(&cluster).await;
    for part in 1..=8 {
        let rows = format!(
            "SELECT '2026-01-01', repeat('x', 500) || '{part}-' || n, n FROM generate_series(1, 10000) n"
        );
        assert_eq!(answer(&client, &format!("INSERT INTO m {rows}")).await, "");
    }
    let join = "SELECT count(*) FROM m a JOIN m b USING (device)";
    for pushdown in ["on", "off"] {
        assert_eq!(
            answer(&client, &format!("SET hypertide.enable_pushdown = {pushdown}")).await,
            ""
        );
        assert_eq!(answer(&client, &format!("SELECT 80003 UNION ALL {join}")).await, "80003 80003");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_for_queries_limits_the_values_of_a_statement() {
    let cluster = Cluster::start_with_memory(1, 1, 32);
    let client = connect_with_table(&cluster).await;
    let insert = "INSERT INTO m VALUES ('2026-01-01', 'd', 0){, ('2026-01-01', 'd', #)}";
    assert_eq!(answer(&client, &expand(insert, 50_000)).await, "");
    // Only a planned statement has a syntax tree for its rows.
    assert_eq!(answer(&client, "SET hypertide.enable_plan_cache = off").await, "");
    assert_eq!(answer(&client, &expand(insert, 4500)).await, "");
    assert_eq!(answer(&client, &expand(insert, 5500)).await, "53200");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_and_messages_have_a_greatest_size() {
    const MIB: usize = 1 << 20;
    let cluster = Cluster::start(1, 1);
    let client = connect_with_table(&cluster).await;
    assert_eq!(answer(&client, "ALTER TABLE m ADD COLUMN note text").await, "");
    // Five bits of each byte are random, and repetitions this far apart do not compress.
    let mut noise = vec![0_u8; 4 * MIB];
    rand::fill(&mut noise[..]);
    noise.iter_mut().for_each(|byte| *byte = b'0' + *byte % 32);
    let noise = Bytes::from(noise.repeat(15));
    let copy = async |messages: usize| {
        let mut sink = pin!(client.copy_in("COPY m FROM STDIN").await?);
        sink.send(Bytes::from("2026-01-01\td\t0\t")).await?;
        for _ in 0..messages {
            sink.feed(noise.clone()).await?;
        }
        sink.finish().await
    };
    copy(1).await.unwrap();
    assert!(answer(&client, "SELECT note FROM m WHERE value = 0").await.as_bytes() == noise);
    assert_eq!(copy(2).await.unwrap_err().code().unwrap().code(), "54000");
    let longer = "SELECT length(repeat(device, 129 << 20)) FROM m WHERE value = 1";
    assert_eq!(answer(&client, longer).await, "54000");
    client.batch_execute(&" ".repeat(64 * MIB)).await.unwrap_err();
    client.batch_execute("SELECT 1").await.expect_err("the session has ended");
}
