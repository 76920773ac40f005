//! Tests that a call takes effect once and as a whole, however its client fetches, fails or retries.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, NullArray, RecordBatch};
use arrow_flight::sql::{
    CommandStatementIngest, EndTransaction, TableDefinitionOptions,
    TableExistsOption::{self, Append, Fail, Replace},
    TableNotExistOption,
};
use futures::{StreamExt, stream};
use uuid::Uuid;

use super::{Client, connect, fetch, ingest, rows, text, update, with_server};

fn batch(column: ArrayRef) -> RecordBatch {
    RecordBatch::try_from_iter([("i", column)]).unwrap()
}

fn numbers(count: i64) -> RecordBatch {
    batch(Arc::new(Int64Array::from_iter_values(0..count)))
}

/// Ingests batches into table `t`, which is created if it is missing.
async fn load(
    client: &mut Client,
    if_exists: TableExistsOption,
    batches: Vec<RecordBatch>,
) -> Result<i64, String> {
    let command = CommandStatementIngest {
        table: "t".to_owned(),
        table_definition_options: Some(TableDefinitionOptions {
            if_not_exist: TableNotExistOption::Create.into(),
            if_exists: if_exists.into(),
        }),
        ..Default::default()
    };
    client.execute_ingest(command, stream::iter(batches).map(Ok)).await.map_err(text)
}

#[test]
fn a_failed_ingest_neither_creates_nor_replaces_its_table() {
    with_server(async |address| {
        let mut client = connect(address);
        // A write id that was used for other rows fails an ingest after its last row.
        let mut failing = connect(address);
        failing.set_header("x-write-id", Uuid::new_v4());
        update(&mut client, "CREATE TABLE other (i int)").await.unwrap();
        update(&mut failing, "INSERT INTO other VALUES (1)").await.unwrap();
        assert!(load(&mut failing, Fail, vec![numbers(1)]).await.unwrap_err().contains("22023"));
        assert_eq!(load(&mut client, Fail, vec![numbers(3)]).await, Ok(3));
        for sent in [numbers(1), batch(Arc::new(NullArray::new(1)))] {
            load(&mut failing, Replace, vec![sent]).await.unwrap_err();
            assert_eq!(rows(&mut client, "SELECT i FROM t").await, 3);
        }
    });
}

#[test]
fn triggers_fire_once_for_a_write_id() {
    with_server(async |address| {
        let mut client = connect(address);
        let objects = "CREATE TABLE t (i bigint);
            CREATE TABLE log (i bigint);
            CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.i := NEW.i + 10; RETURN NEW; END';
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (NEW.i); RETURN NULL; END';
            CREATE TRIGGER bump BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION bump()";
        for sql in objects.lines() {
            update(&mut client, sql).await.unwrap();
        }
        assert_eq!(load(&mut client, Append, vec![numbers(2)]).await, Ok(2));
        let after = "CREATE TRIGGER note AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note()";
        update(&mut client, after).await.unwrap();
        let [of_load, of_insert] = [Uuid::new_v4(), Uuid::new_v4()];
        for _ in 0..2 {
            client.set_header("x-write-id", of_load);
            assert_eq!(load(&mut client, Append, vec![numbers(3)]).await, Ok(3));
            client.set_header("x-write-id", of_insert);
            assert_eq!(update(&mut client, "INSERT INTO t VALUES (5)").await, Ok(1));
        }
        assert_eq!(rows(&mut client, "SELECT i FROM t WHERE i >= 10").await, 6);
        assert_eq!(rows(&mut client, "SELECT i FROM log WHERE i >= 10").await, 4);
    });
}

#[test]
fn a_write_id_covers_a_whole_call_or_transaction() {
    with_server(async |address| {
        let mut client = connect(address);
        for (if_exists, count, total) in [(Fail, 2, 2), (Replace, 3, 3), (Append, 1, 4)] {
            client.set_header("x-write-id", Uuid::new_v4());
            for _ in 0..2 {
                assert_eq!(load(&mut client, if_exists, vec![numbers(count)]).await, Ok(count));
                assert_eq!(rows(&mut client, "SELECT i FROM t").await, total);
            }
        }
        client.set_header("x-write-id", Uuid::new_v4());
        let mut insert = client.prepare("INSERT INTO t VALUES ($1)".into(), None).await.unwrap();
        insert.set_parameters(numbers(3)).unwrap();
        client.set_header("x-write-id", Uuid::new_v4());
        for _ in 0..2 {
            assert_eq!(insert.execute_update().await.unwrap(), 3);
            let id = client.begin_transaction().await.unwrap();
            for sql in ["INSERT INTO t VALUES (8)", "INSERT INTO t VALUES (9)"] {
                client.execute_update(sql.to_owned(), Some(id.clone())).await.unwrap();
            }
            client.end_transaction(id, EndTransaction::Commit).await.unwrap();
            assert_eq!(rows(&mut client, "SELECT i FROM t").await, 9);
        }
    });
}

#[test]
fn an_ingest_joins_the_transaction_of_its_connection_only_after_ddl_on_its_table() {
    with_server(async |address| {
        let mut client = connect(address);
        for (sql, end, total) in [
            ("CREATE TABLE t (i bigint)", EndTransaction::Commit, 1),
            ("CREATE TABLE other (i bigint)", EndTransaction::Rollback, 2),
            ("TRUNCATE t", EndTransaction::Rollback, 2),
            ("LOCK t IN SHARE MODE", EndTransaction::Rollback, 2),
            ("TRUNCATE t", EndTransaction::Commit, 1),
        ] {
            let id = client.begin_transaction().await.unwrap();
            client.execute_update(sql.to_owned(), Some(id.clone())).await.unwrap();
            assert_eq!(ingest(&mut client).await, Ok(1), "{sql}");
            client.end_transaction(id, end).await.unwrap();
            assert_eq!(rows(&mut client, "SELECT i FROM t").await, total, "{sql}");
        }
        let id = client.begin_transaction().await.unwrap();
        client.execute_update("TRUNCATE t".to_owned(), Some(id.clone())).await.unwrap();
        let mut other = connect(address);
        let rollback = async {
            while rows(&mut client, "SELECT 1 FROM pg_locks WHERE NOT granted").await == 0 {}
            client.end_transaction(id, EndTransaction::Rollback).await.unwrap();
        };
        assert_eq!(tokio::join!(ingest(&mut other), rollback).0, Ok(1));
        assert_eq!(rows(&mut client, "SELECT i FROM t").await, 2);
    });
}

#[test]
fn a_statement_with_effects_runs_once_however_often_its_ticket_is_fetched() {
    with_server(async |address| {
        let mut client = connect(address);
        for sql in [
            "CREATE TABLE t (i bigint NOT NULL)",
            "CREATE SEQUENCE s",
            "CREATE VIEW v AS SELECT nextval('s')",
        ] {
            update(&mut client, sql).await.unwrap();
        }
        for (sql, effect) in [
            (
                "SELECT * FROM create_distributed_hypertable('t', 'i', chunk_time_interval => 9)",
                "timescaledb_information.hypertables",
            ),
            ("INSERT INTO t VALUES (1) RETURNING i", "t"),
            ("WITH u AS (UPDATE t SET i = i + 1 RETURNING i) SELECT * FROM u", "t WHERE i = 2"),
            ("INSERT INTO t VALUES (3) RETURNING repeat('x', 2000000)", "t WHERE i = 3"),
            ("SELECT setval('s', 5)", "s WHERE last_value = 5"),
            ("SELECT * FROM v", "s WHERE last_value = 6"),
        ] {
            let info = client.execute(sql.to_owned(), None).await.unwrap();
            let effect = format!("SELECT 1 FROM {effect}");
            assert_eq!(rows(&mut client, &effect).await, 1, "{sql}");
            let first = fetch(&mut client, &info).await;
            assert_eq!(first[0].num_rows(), 1, "{sql}");
            assert!(first == fetch(&mut client, &info).await, "{sql}");
            assert_eq!(rows(&mut client, &effect).await, 1, "{sql}");
        }
    });
}

#[test]
fn an_ingest_with_computed_defaults_can_be_retried() {
    with_server(async |address| {
        let mut client = connect(address);
        let create = "CREATE TABLE t (n serial, i bigint, at timestamptz DEFAULT now())";
        update(&mut client, create).await.unwrap();
        client.set_header("x-write-id", Uuid::new_v4());
        for _ in 0..2 {
            assert_eq!(load(&mut client, Append, vec![numbers(2)]).await, Ok(2));
        }
        let other = load(&mut client, Append, vec![numbers(3).slice(1, 2)]).await;
        assert!(other.unwrap_err().contains("22023"));
        assert_eq!(rows(&mut client, "SELECT i FROM t").await, 2);
    });
}

#[test]
fn an_ingest_that_announces_its_rows_commits_no_part_of_them() {
    with_server(async |address| {
        let mut client = connect(address);
        update(&mut client, "CREATE TABLE t (i bigint)").await.unwrap();
        let announced = ("hypertide.rows".to_owned(), "3".to_owned());
        // Without the option, Arrow's client commits the part before the failure.
        for (options, total) in [([announced].into(), 0), ([].into(), 2)] {
            let command =
                CommandStatementIngest { table: "t".to_owned(), options, ..Default::default() };
            let source = [Ok(numbers(2)), Err(super::FlightError::protocol("the source fails"))];
            client.execute_ingest(command, stream::iter(source)).await.unwrap_err();
            assert_eq!(rows(&mut client, "SELECT i FROM t").await, total);
        }
    });
}
