//! Functions and procedures in a cluster of real processes: several access nodes, parameters, backups and dumps.

use std::process::Command;

use futures::SinkExt as _;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::{Cluster, run_ok, succeed};

const OBJECTS: &str = include_str!("../clients/dumps/routines.sql");
const REPORT: &str = "
    SELECT concat(pg_get_functiondef(oid), proowner::regrole, proacl, obj_description(oid))
        FROM pg_proc WHERE pronamespace = 'lib'::regnamespace ORDER BY proname;
    SELECT defaclacl FROM pg_default_acl;
    SELECT pg_get_constraintdef(oid) FROM pg_constraint ORDER BY 1;
    SELECT concat(l, who(), next_time(), first_site()) FROM lately l";
const CLEAR: &str = "DROP SCHEMA lib CASCADE; DROP OWNED BY keeper";

/// Returns the first column of all results.
async fn texts(client: &Client, sql: &str) -> Vec<String> {
    let messages = client.simple_query(sql).await.expect(sql).into_iter();
    let values = messages.filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    });
    values.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn other_access_nodes_call_the_newest_definition() {
    let cluster = Cluster::start(3, 1);
    let writer = cluster.connect("a1").await;
    let reader = cluster.connect("a2").await;
    let sql = "CREATE FUNCTION f(n int) RETURNS int RETURN 0; CREATE TABLE t (n int DEFAULT f(0));
        CREATE PROCEDURE p(INOUT n int) LANGUAGE sql AS 'SELECT f(n)'";
    writer.batch_execute(sql).await.unwrap();
    let mut prepared = Vec::new();
    for sql in ["SELECT f($1)", "CALL p($1)", "INSERT INTO t VALUES (DEFAULT) RETURNING n + $1"] {
        prepared.push(reader.prepare(sql).await.unwrap());
    }
    for version in 1..6 {
        let sql = format!("CREATE OR REPLACE FUNCTION f(n int) RETURNS int RETURN n + {version}");
        writer.batch_execute(&sql).await.unwrap();
        prepared.rotate_left(1);
        for statement in prepared.iter().cycle().take(9) {
            assert_eq!(
                reader.query_one(statement, &[&10]).await.unwrap().get::<_, i32>(0),
                10 + version
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dumps_and_backups_restore_routines_in_order() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    client.batch_execute(OBJECTS).await.unwrap();
    let root = tempfile::tempdir().unwrap();
    let [dump, backup] =
        ["dump", "backup"].map(|name| root.path().join(name).display().to_string());
    let expected = texts(&client, REPORT).await;
    assert_eq!(expected.last().unwrap(), "(20,roof50)keeper4roof");
    let url = format!("postgresql://hypertide@{}/hypertide", cluster.endpoint("a1", "pg"));
    succeed(Command::new("pg_dump").args(["--format=custom", "--file", &dump, &url]));
    client.batch_execute(CLEAR).await.unwrap();
    succeed(Command::new("pg_restore").args(["--dbname", &url, &dump]));
    assert_eq!(texts(&client, REPORT).await, expected);

    // The check reads a table whose rows may arrive later.
    client
        .batch_execute("ALTER TABLE reading ADD CHECK (place IS NOT DISTINCT FROM first_site())")
        .await
        .unwrap();
    let expected = texts(&client, REPORT).await;
    let dir = cluster.dir().to_str().unwrap();
    run_ok(&["backup", "create", "--to", &backup, "--dir", dir]);
    client.batch_execute(CLEAR).await.unwrap();
    run_ok(&["backup", "restore", "--from", &backup, "--dir", dir]);
    assert_eq!(texts(&client, REPORT).await, expected);
    assert_eq!(
        texts(&client, "ALTER TABLE station RENAME TO site; CALL add_site('yard')").await,
        ["2"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_aggregate_finds_nested_functions_without_a_search_path() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let sql = "CREATE SCHEMA lib; SET search_path = lib, public;
        CREATE FUNCTION doubled(int) RETURNS int IMMUTABLE RETURN $1 * 2;
        CREATE FUNCTION scaled(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT doubled($1) + 1';
        CREATE TABLE m (time timestamptz NOT NULL, v int);
        SELECT create_hypertable('m', 'time');
        INSERT INTO m VALUES ('2020-01-01', 1);
        CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
            SELECT time_bucket('1 day', time), sum(scaled(v)) FROM m GROUP BY 1;
        RESET search_path";
    client.batch_execute(sql).await.unwrap();
    let root = tempfile::tempdir().unwrap();
    let backup = root.path().join("backup").display().to_string();
    let dir = cluster.dir().to_str().unwrap();
    run_ok(&["backup", "create", "--to", &backup, "--dir", dir]);
    client.batch_execute("DROP SCHEMA lib CASCADE").await.unwrap();
    run_ok(&["backup", "restore", "--from", &backup, "--dir", dir]);
    let sql = "CREATE FUNCTION public.doubled(int) RETURNS int IMMUTABLE RETURN 0;
        INSERT INTO lib.m VALUES ('2020-01-01', 2)";
    client.batch_execute(sql).await.unwrap();
    assert_eq!(texts(&client, "SELECT sum FROM lib.daily").await, ["8"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn functions_write_neither_for_unread_rows_of_a_portal_nor_as_defaults_of_copy() {
    let cluster = Cluster::start(1, 1);
    let mut client = cluster.connect("a1").await;
    let sql = "CREATE TABLE log (n int);
        CREATE FUNCTION logged(int) RETURNS int LANGUAGE sql AS 'INSERT INTO log VALUES ($1) RETURNING n'";
    client.batch_execute(sql).await.unwrap();
    for (portion, expected) in [(2, Err("0A000")), (3, Ok(3))] {
        let block = client.transaction().await.unwrap();
        let portal =
            block.bind("SELECT logged(n) FROM generate_series(1, 3) n", &[]).await.unwrap();
        let rows = block.query_portal(&portal, portion).await;
        assert_eq!(
            rows.as_ref().map(Vec::len).map_err(|error| error.code().unwrap().code()),
            expected
        );
        block.commit().await.unwrap();
    }
    client.batch_execute("CREATE TABLE filled (x int, y int DEFAULT logged(1))").await.unwrap();
    let copy = async {
        let mut sink = Box::pin(client.copy_in("COPY filled (x) FROM STDIN").await?);
        sink.send(b"1\n".as_slice()).await?;
        sink.as_mut().finish().await
    };
    assert_eq!(copy.await.unwrap_err().code().unwrap().code(), "0A000");
    assert_eq!(texts(&client, "SELECT count(*) FROM log").await, ["3"]);
}
