//! Enums and computed unique keys in a cluster of real processes: races at several access nodes, and backups.

use futures::future::join_all;
use tokio_postgres::{Client, error::SqlState};

use crate::cluster::{Cluster, run_ok};

async fn text(client: &Client, sql: &str) -> String {
    client.query_one(&format!("SELECT ({sql})::text"), &[]).await.expect(sql).get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_sessions_lose_no_label_and_repeat_no_key() {
    let cluster = Cluster::start(3, 1);
    let clients = join_all(["a1", "a2", "a3", "a3"].map(|node| cluster.connect(node))).await;
    let sql = "CREATE TYPE writer AS ENUM ();
        CREATE TABLE keyed (id serial PRIMARY KEY, k int, by writer, n int DEFAULT 1, none int);
        CREATE TABLE bare (LIKE keyed INCLUDING DEFAULTS);
        CREATE TABLE nulls (LIKE keyed INCLUDING ALL, UNIQUE NULLS NOT DISTINCT (k, none));
        CREATE UNIQUE INDEX ON keyed ((k / 10)) WHERE none IS NULL;
        CREATE UNIQUE INDEX ON bare ((k / 10)) WHERE none IS NULL";
    clients[0].batch_execute(sql).await.unwrap();
    join_all(clients.iter().enumerate().map(async |(own, client)| {
        client.batch_execute(&format!("ALTER TYPE writer ADD VALUE '{own}'")).await.unwrap();
        let computed = "((k / 10)) WHERE none IS NULL";
        for (table, digit, target) in [("keyed", own, computed), ("bare", own, computed), ("nulls", 0, "(k, none)")] {
            for key in 1..=5 {
                let sql = format!(
                    "INSERT INTO {table} AS t (k, by) VALUES ({key}{digit}, '{own}') ON CONFLICT {target} DO UPDATE SET n = t.n + 1"
                );
                client.batch_execute(&sql).await.expect(&sql);
            }
        }
    }))
    .await;
    assert_eq!(text(&clients[1], "cardinality(enum_range(NULL::writer))").await, "4");
    for table in ["keyed", "bare", "nulls"] {
        let sql = format!("SELECT (count(by::text), min(n), max(n)) FROM {table}");
        assert_eq!(text(&clients[2], &sql).await, "(5,4,4)", "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_labels_partials_and_keys() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let sql = "CREATE SCHEMA app; SET search_path = public, app;
        CREATE TYPE app.level AS ENUM ('info', 'error'); CREATE TYPE app.unused AS ENUM ('x');
        ALTER TYPE level ADD VALUE 'warn' BEFORE 'error'; COMMENT ON TYPE level IS 'Severity';
        CREATE TABLE e (time int NOT NULL, l level DEFAULT 'warn'::level, seen level[], tag text, UNIQUE NULLS NOT DISTINCT (time, l, seen));
        SELECT create_hypertable('e', 'time', 'l', 2, chunk_time_interval => 10);
        CREATE UNIQUE INDEX ON e (time, l, lower(tag)) WHERE l >= 'warn';
        INSERT INTO e VALUES (1, 'info', NULL), (2, 'warn', NULL), (3, 'error', NULL), (11, 'info', NULL);
        INSERT INTO e VALUES (12, 'warn', '{warn,NULL}', 'a');
        CREATE MATERIALIZED VIEW c WITH (timescaledb.continuous) AS
            SELECT time_bucket(10, time), min(l), last(l, time) FROM e WHERE l > 'info' GROUP BY 1 WITH NO DATA;
        CALL refresh_continuous_aggregate('c', NULL, NULL); SELECT drop_chunks('e', older_than => 10);
        ALTER TYPE level RENAME VALUE 'info' TO 'note'";
    for statement in sql.split(';') {
        client.batch_execute(statement).await.expect(statement);
    }
    let root = tempfile::tempdir().unwrap();
    let backup = root.path().join("backup");
    let [backup, dir] = [backup.as_path(), cluster.dir()].map(|path| path.to_str().unwrap());
    run_ok(&["backup", "create", "--to", backup, "--dir", dir]);
    client.batch_execute("DROP TABLE e CASCADE; DROP SCHEMA app CASCADE").await.unwrap();
    run_ok(&["backup", "restore", "--from", backup, "--dir", dir]);
    for (sql, expected) in [
        ("SELECT string_agg(c::text, ' ' ORDER BY c) FROM c", "(0,warn,error) (10,warn,warn)"),
        ("SELECT string_agg(concat(l, seen), ' ' ORDER BY l) FROM e", "note warn{warn,NULL}"),
        ("obj_description('level'::regtype, 'pg_type') || 'x'::unused", "Severityx"),
    ] {
        assert_eq!(text(&client, sql).await, expected);
    }
    for values in ["11, 'note'", "12, DEFAULT, NULL, 'A'"] {
        let error =
            client.batch_execute(&format!("INSERT INTO e VALUES ({values})")).await.unwrap_err();
        assert_eq!(error.code(), Some(&SqlState::UNIQUE_VIOLATION), "{values}");
    }
}
