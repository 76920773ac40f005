//! The statistics views, while sessions of several access nodes work.

use bytes::Bytes;
use futures::SinkExt as _;
use tokio_postgres::Client;

use super::{count, run, sqlstate};
use crate::cluster::{Cluster, LIMIT};

const CHANGES: &str = "n_tup_ins, n_tup_upd, n_tup_del, n_live_tup FROM pg_stat_user_tables";

async fn figures(client: &Client, selected: &str) -> Vec<i64> {
    let row = client.query_one(&format!("SELECT {selected}"), &[]).await.expect(selected);
    (0..row.len()).map(|at| row.get(at)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_figures_cover_all_access_nodes_and_all_ways_to_write() {
    let cluster = Cluster::start(3, 1);
    let first = cluster.connect("a1").await;
    let second = cluster.connect("a2").await;
    let observer = cluster.connect("a3").await;
    run(&first, "CREATE TABLE t (id int PRIMARY KEY, n int)").await;
    let merge = "MERGE INTO t USING (VALUES (3), (4), (30)) s (id) ON t.id = s.id WHEN MATCHED AND t.id = 3 THEN DELETE \
                 WHEN MATCHED THEN UPDATE SET n = 2 WHEN NOT MATCHED THEN INSERT VALUES (s.id, 0)";
    let steps = [
        ("INSERT INTO t SELECT i, 0 FROM generate_series(1, 10) i", [10, 0, 0, 10]),
        ("INSERT INTO t VALUES (11, 0)", [11, 0, 0, 11]),
        ("UPDATE t SET n = 1 WHERE id = 1", [11, 1, 0, 11]),
        ("UPDATE t SET n = 1 WHERE id < 4", [11, 4, 0, 11]),
        ("DELETE FROM t WHERE id = 1", [11, 4, 1, 10]),
        (
            "INSERT INTO t VALUES (1, 0), (2, 0) ON CONFLICT (id) DO UPDATE SET n = 5",
            [12, 5, 1, 11],
        ),
        (merge, [13, 6, 2, 11]),
        ("BEGIN; INSERT INTO t VALUES (40, 0); ROLLBACK", [14, 6, 2, 11]),
        ("DELETE FROM t", [14, 6, 13, 0]),
    ];
    for ((sql, expected), client) in steps.into_iter().zip([&first, &second].into_iter().cycle()) {
        run(client, sql).await;
        assert_eq!(figures(&observer, CHANGES).await, expected, "{sql}");
    }
    run(&observer, "SELECT pg_stat_reset()").await;
    let mut copy = Box::pin(second.copy_in("COPY t FROM STDIN").await.unwrap());
    copy.send(Bytes::from_static(b"1\t0\n2\t0\n")).await.unwrap();
    copy.as_mut().finish().await.unwrap();
    assert_eq!(figures(&observer, CHANGES).await, [2, 0, 0, 2]);
    assert_eq!(count(&first, "pg_class WHERE relname = 't' AND reltuples = 2").await, 1);

    run(&observer, "BEGIN; SELECT pg_stat_reset()").await;
    run(&first, "TABLE t").await;
    run(&second, "BEGIN; TABLE t; TABLE t; COMMIT").await;
    run(&second, "BEGIN; ROLLBACK").await;
    assert_eq!(sqlstate(&first, "TABLE missing").await, "42P01");
    let database = "xact_commit, xact_rollback, tup_returned FROM pg_stat_database WHERE datname = current_database()";
    assert_eq!(figures(&observer, database).await, [2, 2, 6]);
    let scans = "seq_scan, seq_tup_read, pg_stat_get_numscans(relid) FROM pg_stat_all_tables";
    assert_eq!(figures(&observer, scans).await, [3, 6, 3]);

    run(&first, "CREATE ROLE reader").await;
    assert_eq!(sqlstate(&first, "SET ROLE reader; SELECT pg_stat_reset()").await, "42501");

    // The views still answer without an access node and without the only data node.
    run(&observer, "COMMIT").await;
    run(&first, "RESET ROLE; INSERT INTO t VALUES (3, 0)").await;
    run(&first, "ANALYZE t").await;
    run(&second, "INSERT INTO t VALUES (4, 0)").await;
    cluster.verb("kill", &["a2"]);
    cluster.verb("kill", &["d1"]);
    assert_eq!(figures(&observer, CHANGES).await, [1, 0, 0, 4]);
    assert_eq!(count(&observer, "pg_stats WHERE attname = 'id' AND n_distinct = -1").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_rows_caches_files_plans_and_sessions_are_counted() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    for sql in [
        "CREATE TABLE t (time int, v text) WITH (tsdb.hypertable, tsdb.partition_column = 'time', tsdb.chunk_interval = 10000)",
        "INSERT INTO t SELECT i, md5(i::text) FROM generate_series(1, 1000) i",
        "SELECT compress_chunk(c) FROM show_chunks('t') c",
        "PREPARE p AS SELECT v FROM t WHERE time > $1",
        "EXECUTE p (1)",
        "EXECUTE p (2)",
        "EXECUTE p (3)",
        "EXECUTE p (4)",
        "DELETE FROM t WHERE time <= 3",
        "ANALYZE",
        "SET hypertide.enable_in_memory_joins = off; SELECT count(*) FROM generate_series(1, 100) a JOIN generate_series(1, 100) b ON a = b; RESET ALL",
    ] {
        run(&client, sql).await;
    }
    let other = cluster.connect("a1").await;
    run(&other, "BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE t SET v = '' WHERE time = 9").await;
    let _idle = cluster.connect("a1").await;
    for found in [
        "pg_stat_user_tables WHERE (n_live_tup, n_dead_tup, analyze_count) = (997, 3, 1) AND last_analyze < now()",
        "pg_statio_user_tables WHERE heap_blks_read > 0 AND heap_blks_hit > heap_blks_read",
        "pg_stat_database WHERE temp_files > 0 AND temp_bytes > 0 AND blks_hit > 0",
        "pg_prepared_statements WHERE generic_plans > 0 AND custom_plans = 4 - generic_plans",
        "pg_stat_activity WHERE backend_xmin IS NOT NULL AND backend_xid IS NOT NULL",
        "pg_stat_activity WHERE backend_xmin IS NULL",
    ] {
        assert_eq!(count(&client, found).await, 1, "{found}");
    }

    run(
        &client,
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_xid IS NOT NULL",
    )
    .await;
    let timed = cluster.connect("a1").await;
    run(&timed, "SET idle_session_timeout = 1").await;
    let url = format!("postgresql://hypertide@{}/hypertide", cluster.endpoint("a1", "pg"));
    drop(tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap());
    let ended =
        "pg_stat_database WHERE (sessions_killed, sessions_fatal, sessions_abandoned) = (1, 1, 1)";
    tokio::time::timeout(LIMIT, async { while count(&client, ended).await == 0 {} }).await.unwrap();

    let chunk: String =
        client.query_one("SELECT show_chunks('t')::text", &[]).await.unwrap().get(0);
    for name in ["pg_class", "pg_stat_activity", &chunk] {
        let statement = client.prepare(&format!("SELECT * FROM {name}")).await.unwrap();
        let oid = client.query_one(&format!("SELECT '{name}'::regclass::oid"), &[]).await.unwrap();
        let column = &statement.columns()[1];
        assert_eq!((column.table_oid(), column.column_id()), (oid.get(0), Some(2)), "{name}");
    }
}
