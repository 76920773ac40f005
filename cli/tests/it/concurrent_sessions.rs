//! Sessions that meet another session, a cancel, a paused reader or a paused node.

mod domains_and_grants;
mod failing_nodes;
mod lock_waits;
mod migrations;
mod moving_chunks;
mod row_locks;
mod row_places;
mod running_routines;
mod statistics_views;
mod type_changes;
mod waiting_writers;

use futures::{SinkExt as _, StreamExt as _};
use tokio_postgres::Client;

use crate::cluster::Cluster;

const SUCCESS: &str = "00000";

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

async fn sqlstate(client: &Client, sql: &str) -> String {
    let Err(error) = client.batch_execute(sql).await else { return SUCCESS.to_owned() };
    error.code().unwrap_or_else(|| panic!("{sql}: {error:?}")).code().to_owned()
}

async fn count(client: &Client, from: &str) -> i64 {
    let row = client.query_one(&format!("SELECT count(*) FROM {from}"), &[]).await;
    row.unwrap_or_else(|error| panic!("{from}: {error:?}")).get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_does_not_commit_over_rows_that_it_missed() {
    let cluster = Cluster::start(1, 1);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    // Statements of the block before and after the other session's row, and their outcome. A read takes no lock.
    let cases = [
        ("CREATE TABLE old AS SELECT * FROM t", "TRUNCATE t", "40001"),
        ("SAVEPOINT s; SELECT * FROM t; ROLLBACK TO s", "DROP TABLE t", "40001"),
        ("SELECT * FROM t; SAVEPOINT s; DROP TABLE t; ROLLBACK TO s", "", SUCCESS),
    ];
    let reset =
        "DROP TABLE IF EXISTS t, old; CREATE TABLE t (id int, c int); INSERT INTO t VALUES (1, 10)";
    for (before, after, expected) in cases {
        run(&other, reset).await;
        run(&block, &format!("BEGIN; {before}")).await;
        run(&other, "INSERT INTO t VALUES (2, 20)").await;
        assert_eq!(
            sqlstate(&block, &format!("{after}; COMMIT")).await,
            expected,
            "{before} | {after}"
        );
        if expected != SUCCESS {
            run(&block, "ROLLBACK").await;
            assert_eq!(count(&other, "t WHERE c = id * 10").await, 2, "{before} | {after}");
            run(&block, &format!("BEGIN; {before}; {after}; COMMIT")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_does_not_discard_a_table_that_has_replaced_the_one_it_copied() {
    let cluster = Cluster::start(1, 1);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE t (id int, c int)").await;
    let swap = "CREATE TABLE new AS TABLE t; DROP TABLE t; ALTER TABLE new RENAME TO t";
    let changes = [
        "DROP TABLE t",
        "TRUNCATE t",
        "ALTER TABLE t RENAME TO old",
        "ALTER TABLE t DROP c",
        "DROP SCHEMA public CASCADE",
    ];
    for change in changes {
        run(&block, "BEGIN; CREATE TABLE copied AS TABLE t").await;
        run(&other, "INSERT INTO t VALUES (1, 10)").await;
        run(&other, &format!("BEGIN; {swap}; COMMIT")).await;
        assert_eq!(sqlstate(&block, &format!("{change}; COMMIT")).await, "40001", "{change}");
        run(&block, "ROLLBACK").await;
    }
    // The block's own replacements are no conflict.
    let trial = "SAVEPOINT s; DROP TABLE t; CREATE TABLE t (i int); TABLE t; ROLLBACK TO s";
    run(&block, &format!("BEGIN; {trial}; {swap}; {swap}; COMMIT")).await;
    assert_eq!(count(&other, "t WHERE c = 10").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_stays_unique_across_generations_of_a_chunk_in_repeatable_read() {
    let cluster = Cluster::start(1, 2);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE k (t bigint PRIMARY KEY)").await;
    run(&other, "SELECT create_distributed_hypertable('k', 't', chunk_time_interval => 100, replication_factor => 1)").await;
    run(&other, "INSERT INTO k VALUES (1)").await;
    run(&block, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM k").await;
    run(&other, "INSERT INTO k VALUES (5)").await;
    let holder = other.query_one("SELECT node_name::text FROM hypertide.replicas", &[]).await;
    let holder: String = holder.expect("one replica").get(0);
    cluster.verb("kill", &[&holder]);
    cluster.wait_for("the chunk is sealed", |_| cluster.log_of("a1").contains("sealed chunk"));
    cluster.verb("restart", &[&holder]);
    cluster.wait_whole();
    run(&other, "INSERT INTO k VALUES (6)").await;
    assert_eq!(sqlstate(&block, "INSERT INTO k VALUES (5); COMMIT").await, "40001");
    assert_eq!(count(&other, "k WHERE t = 5").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_statement_has_no_effect() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE t (time bigint NOT NULL)").await;
    run(&other, "SELECT create_hypertable('t', 'time', chunk_time_interval => 10)").await;
    let token = client.cancel_token();
    let statements = ["TRUNCATE t", "SELECT drop_chunks('t', older_than => 100)"];
    for (round, sql) in statements.iter().cycle().take(60).enumerate() {
        run(&other, "INSERT INTO t VALUES (1)").await;
        let cancel = async {
            // Round trips spread the cancel requests over the phases of the statement.
            for _ in 0..round % 5 {
                run(&other, "").await;
            }
            token.cancel_query(tokio_postgres::NoTls).await.expect("it is sent");
        };
        let (state, ()) = tokio::join!(sqlstate(&client, sql), cancel);
        let expected = if count(&other, "t").await == 0 { SUCCESS } else { "57014" };
        assert_eq!(state, expected, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_readers_and_long_errors_stop_nobody_else() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    run(&client, "CREATE TABLE big AS SELECT g, 'x' AS t FROM generate_series(1, 400000) g").await;
    run(&client, "CREATE TABLE small (t text); SET statement_timeout = '30s'").await;
    let mut readers = Vec::new();
    for _ in 0..8 {
        let reader = cluster.connect("a1").await;
        let rows = reader.simple_query_raw("SELECT g, repeat(t, 300) FROM big").await;
        let mut rows = Box::pin(rows.expect("it is sent").skip(1));
        let first = tokio::time::timeout(crate::cluster::LIMIT, rows.next()).await;
        first.expect("the earlier readers do not hold it up").expect("a row").expect("no error");
        readers.push((reader, rows));
    }
    for characters in [9_000, 1_000_000] {
        run(
            &client,
            &format!("TRUNCATE small; INSERT INTO small VALUES (repeat('é', {characters}))"),
        )
        .await;
        assert_eq!(sqlstate(&client, "SELECT t::int FROM small").await, "22P02");
    }
    assert_eq!(count(&client, "big WHERE g % 2 = 0").await, 200_000);
    let (_reader, rows) = readers.pop().expect("there are eight");
    assert!(rows.all(async |row| row.is_ok()).await, "its connection to the data node has lasted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_statement_whose_columns_changed_is_refused_and_writes_nothing() {
    let cluster = Cluster::start(1, 1);
    let mut client = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE w (lo int, hi int); INSERT INTO w VALUES (1, 9), (2, 8)").await;
    for change in ["DROP COLUMN lo, ADD COLUMN x int", "ADD COLUMN y int", "RENAME y TO z"] {
        let read = client.prepare("SELECT * FROM w").await.expect("it is valid");
        let write =
            client.prepare("INSERT INTO w (hi) VALUES (7) RETURNING *").await.expect("it is valid");
        run(&other, &format!("ALTER TABLE w {change}")).await;
        for statement in [read, write] {
            let error = client.query(&statement, &[]).await.expect_err(change);
            let error = error.as_db_error().expect("the server sent it");
            assert_eq!(
                (error.code().code(), error.routine()),
                ("0A000", Some("RevalidateCachedQuery"))
            );
        }
        assert_eq!(count(&client, "w").await, 2);
    }

    let block = client.transaction().await.expect("it begins");
    let portal = block.bind("SELECT * FROM w", &[]).await.expect("it is valid");
    block.query_portal(&portal, 1).await.expect("a row");
    block.batch_execute("SELECT 1 / 0").await.expect_err("it fails the block");
    let error = block.query_portal(&portal, 1).await.expect_err("the block has failed");
    assert_eq!(error.code().expect("the server sent it").code(), "25P02");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_of_a_dropped_role_does_not_get_the_rights_of_its_namesake() {
    let cluster = Cluster::start_secured(1, 1);
    let admin = cluster.connect("a1").await;
    run(&admin, "CREATE TABLE t (v int); CREATE ROLE rv LOGIN PASSWORD 'one'").await;
    let address = cluster.endpoint("a1", "pg");
    let config = format!("postgresql://rv:one@{address}/hypertide");
    let (old, connection) =
        tokio_postgres::connect(&config, tokio_postgres::NoTls).await.expect("it logs in");
    tokio::spawn(connection);
    run(&admin, "DROP ROLE rv; CREATE ROLE rv LOGIN PASSWORD 'two'; GRANT pg_read_all_data TO rv")
        .await;
    for sql in ["SELECT * FROM t", "ALTER ROLE rv PASSWORD 'three'"] {
        assert_eq!(sqlstate(&old, sql).await, "42501", "{sql}");
    }
    // The question of psql's \password.
    run(&admin, "SHOW password_encryption").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_wide_rows_passes_them_on_before_its_end() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    run(&client, "CREATE TABLE x (t text)").await;
    let mut sink = Box::pin(client.copy_in("COPY x FROM STDIN").await.expect("it begins"));
    let row = bytes::Bytes::from("x".repeat(40_000) + "\n");
    for _ in 0..500 {
        sink.send(row.clone()).await.expect("it is sent");
    }
    cluster.wait_for("the rows have a chunk", |status| status["chunks"]["total"] == 1);
    assert_eq!(sink.as_mut().finish().await.expect("it commits"), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_chunks_beside_a_transaction_hides_and_loses_no_row() {
    let cluster = Cluster::start(1, 1);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE t (time bigint NOT NULL); CREATE TABLE archive (time bigint)").await;
    run(&other, "SELECT create_hypertable('t', 'time', chunk_time_interval => 10)").await;
    let observer = cluster.connect("a1").await;
    let drop_old = "SELECT drop_chunks('t', older_than => 20)";
    // Without a read, the rows are still buffered.
    let cases = [drop_old, "TRUNCATE t"].map(|removal| [(removal, ""), (removal, "TABLE t")]);
    for (removal, read) in cases.concat() {
        run(&block, &format!("BEGIN; INSERT INTO t VALUES (1), (11); {read}")).await;
        tokio::join!(run(&other, removal), async {
            waiting_writers::await_row(&observer, "pg_locks WHERE NOT granted").await;
            assert_eq!(count(&block, "t").await, 2, "{removal}");
            run(&block, "DELETE FROM t WHERE time = 1; COMMIT").await;
        });
        assert_eq!(count(&other, "t").await, 0, "{removal}");
    }
    run(&other, "INSERT INTO t VALUES (11)").await;
    // Only a row in a chunk that the block drops is in its way.
    for (time, expected) in [(12, "40001"), (25, SUCCESS)] {
        run(&block, "BEGIN; INSERT INTO archive SELECT * FROM t WHERE time < 20").await;
        run(&other, &format!("INSERT INTO t VALUES ({time})")).await;
        assert_eq!(sqlstate(&block, &format!("{drop_old}; COMMIT")).await, expected);
        run(&block, "ROLLBACK").await;
    }
    assert_eq!((count(&other, "archive").await, count(&other, "t").await), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_timeout_ends_the_wait_for_a_reserved_row() {
    let cluster = Cluster::start(1, 1);
    let holder = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    run(&other, "CREATE TABLE k (id int PRIMARY KEY, v int); INSERT INTO k VALUES (1, 0)").await;
    run(&holder, "BEGIN; UPDATE k SET v = 1 WHERE id = 1; INSERT INTO k VALUES (2, 0)").await;
    for (limit, sql) in [
        (50, "UPDATE k SET v = 2 WHERE id = 1"),
        (50, "INSERT INTO k VALUES (3, 0); DELETE FROM k"),
        // Longer than one request to the data node waits.
        (1500, "INSERT INTO k VALUES (2, 2)"),
    ] {
        run(&other, &format!("SET lock_timeout = {limit}")).await;
        assert_eq!(sqlstate(&other, sql).await, "55P03", "{sql}");
    }
    run(&holder, "COMMIT").await;
    run(&other, "UPDATE k SET v = v + 1").await;
    assert_eq!(count(&other, "k WHERE id + v = 3").await, 2);
}
