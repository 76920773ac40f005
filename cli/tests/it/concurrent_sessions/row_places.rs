//! The size of row locks, warnings about other rows than PostgreSQL's, and writes that must not pass for done.

use futures::{StreamExt as _, future::join_all};
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use super::{SUCCESS, count, run, sqlstate, waiting_writers::while_blocked};
use crate::cluster::{Cluster, connect_to};

/// Connects, and returns a function that takes the notices so far.
pub(super) async fn connect_with_notices(
    cluster: &Cluster,
    node: &str,
) -> (Client, impl FnMut() -> String + use<>) {
    let url = format!("postgresql://hypertide@{}/hypertide", cluster.endpoint(node, "pg"));
    let (client, mut connection) = tokio_postgres::connect(&url, NoTls).await.expect("it answers");
    let (notices, mut received) = mpsc::channel(16);
    tokio::spawn(async move {
        let mut messages = futures::stream::poll_fn(move |cx| connection.poll_message(cx));
        while let Some(Ok(AsyncMessage::Notice(notice))) = messages.next().await {
            notices.try_send(notice.message().to_owned()).expect("there are few");
        }
    });
    (client, move || std::iter::from_fn(|| received.try_recv().ok()).collect::<String>())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_rows_hold_their_range_of_time_and_other_rows_give_a_warning() {
    let cluster = Cluster::start_with_memory(1, 1, 32);
    let holder = cluster.connect("a1").await;
    let (other, mut warnings) = connect_with_notices(&cluster, "a1").await;
    run(&holder, "CREATE TABLE m (t int, d int, v int, PRIMARY KEY (d, t))").await;
    run(&holder, "SELECT create_hypertable('m', 't', chunk_time_interval => 100000)").await;
    run(
        &holder,
        "INSERT INTO m SELECT t, 1, 0 FROM generate_series(1, 9000) t UNION ALL VALUES (5, 2, 0)",
    )
    .await;
    run(&holder, "BEGIN; UPDATE m SET v = 1 WHERE d = 1").await;
    run(&other, "SET lock_timeout = '20s'; INSERT INTO m VALUES (0, 1, 0), (0, 2, 0)").await;
    run(&other, "INSERT INTO m VALUES (9001, 1, 0)").await;
    for time in [1, 9000] {
        let lock = format!("SELECT FROM m WHERE t = {time} FOR UPDATE NOWAIT");
        assert_eq!(sqlstate(&other, &lock).await, "55P03");
    }
    run(&other, "SELECT FROM m WHERE t = 0 FOR UPDATE SKIP LOCKED").await;
    assert_eq!(warnings(), "");
    run(&other, "SELECT FROM m WHERE d = 2 FOR UPDATE SKIP LOCKED").await;
    assert!(warnings().contains("may have skipped free rows"));
    run(&holder, "ROLLBACK").await;

    for (more, warns) in [("", false), ("INSERT INTO m VALUES (6, 2, 0)", true)] {
        run(&holder, &format!("BEGIN; UPDATE m SET v = 2 WHERE d = 2; {more}")).await;
        let update = run(&other, "UPDATE m SET v = v + 1 WHERE d = 2");
        while_blocked(&holder, update, run(&holder, "COMMIT")).await;
        assert_eq!(warnings().contains("ran again"), warns);
    }
    let take_first =
        "UPDATE m SET v = -1 WHERE d = 2 AND t = (SELECT min(t) FROM m WHERE d = 2 AND v >= 0)";
    run(&holder, &format!("BEGIN; {take_first}")).await;
    while_blocked(&holder, run(&other, take_first), run(&holder, "COMMIT")).await;
    assert!(warnings().contains("ran again"));

    run(&other, "BEGIN; DECLARE c CURSOR FOR SELECT t FROM m WHERE d = 2 ORDER BY t FOR UPDATE")
        .await;
    run(&other, "FETCH c; UPDATE m SET v = 9 WHERE d = 2 AND t <> 5; FETCH c").await;
    assert_eq!(warnings(), "");
    run(&other, "FETCH c; COMMIT").await;
    assert!(warnings().contains("which PostgreSQL skips"));

    let each = "DO $$ DECLARE c CURSOR FOR SELECT * FROM m WHERE d = 2 ORDER BY t; \
        BEGIN FOR r IN c LOOP UPDATE m SET v = 0 WHERE CURRENT OF c; END LOOP; END $$";
    run(&other, each).await;
    assert_eq!(warnings(), "");
    run(&holder, "BEGIN; UPDATE m SET v = 2 WHERE d = 2").await;
    while_blocked(&holder, run(&other, each), run(&holder, "COMMIT")).await;
    assert_eq!(warnings().matches("has no FOR UPDATE").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_runs_again_warns_if_postgresql_would_have_used_older_rows() {
    let cluster = Cluster::start(1, 1);
    let holder = cluster.connect("a1").await;
    let (other, mut warnings) = connect_with_notices(&cluster, "a1").await;
    run(
        &holder,
        "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (id int PRIMARY KEY, v int);
         CREATE TABLE triggered (id int PRIMARY KEY, v int); CREATE SEQUENCE s;
         CREATE TABLE keyless (v int); CREATE TABLE child (id int REFERENCES u ON DELETE CASCADE);
         CREATE FUNCTION of_u() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT max(v) FROM u); END';
         CREATE FUNCTION is_two(int) RETURNS bool LANGUAGE plpgsql
           AS 'BEGIN PERFORM nextval(''s''); RETURN $1 = 2; END';
         CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql
           AS 'BEGIN PERFORM nextval(''s''); RETURN NEW; END';
         CREATE TRIGGER pass BEFORE UPDATE ON triggered FOR EACH ROW EXECUTE FUNCTION pass()",
    )
    .await;
    let first = "UPDATE t SET v = 2 WHERE id = 1";
    let both = "UPDATE t SET v = 2 WHERE id = 1; UPDATE u SET v = 2";
    let locked = "SELECT FROM t FOR UPDATE; UPDATE t SET v = 2; INSERT INTO t VALUES (3, 3)";
    let swap = "UPDATE t SET v = 1 - v";
    let upsert = "INSERT INTO t SELECT * FROM u ON CONFLICT (id) DO UPDATE SET v = excluded.v";
    for (held, waiting, warns) in [
        (first, "UPDATE t SET v = v + 1", false),
        (first, "SELECT * FROM t FOR UPDATE", false),
        (locked, "SELECT * FROM t WHERE id = 1 FOR UPDATE", false),
        (
            first,
            "UPDATE t SET v = 9 WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE)",
            false,
        ),
        (first, upsert, false),
        ("DELETE FROM t", "UPDATE t SET v = 0", false),
        (first, "SELECT * FROM t JOIN u USING (v) FOR UPDATE OF t", true),
        (both, upsert, true),
        (both, "WITH d AS (DELETE FROM t) UPDATE u SET v = 0 WHERE v = 2", true),
        (both, "UPDATE t SET v = of_u() WHERE id = 1", true),
        (first, "UPDATE t SET v = (SELECT max(v) FROM t)", true),
        (swap, "SELECT * FROM t WHERE v = 1 LIMIT 5 FOR UPDATE", true),
        ("DELETE FROM t; INSERT INTO t VALUES (1, 8)", "UPDATE t SET v = 0 WHERE id = 1", true),
        ("UPDATE keyless SET v = 1 - v", "DELETE FROM keyless WHERE v = 1", true),
        (
            "UPDATE child SET id = 1; UPDATE u SET v = 1 WHERE id = 2",
            "DELETE FROM u WHERE v = 1",
            true,
        ),
        (
            "INSERT INTO t VALUES (4, 4)",
            "MERGE INTO t USING (VALUES (4)) x (id) ON t.id = x.id WHEN NOT MATCHED THEN INSERT VALUES (4, 5)",
            true,
        ),
        ("UPDATE triggered SET v = 2", "UPDATE triggered SET v = 0 WHERE is_two(v)", true),
    ] {
        run(
            &holder,
            "DELETE FROM t; DELETE FROM u; DELETE FROM triggered; DELETE FROM keyless;
             INSERT INTO t VALUES (1, 1), (2, 0); INSERT INTO u VALUES (1, 1), (2, 0);
             INSERT INTO triggered VALUES (1, 1); INSERT INTO keyless VALUES (1), (0); INSERT INTO child VALUES (1)",
        )
        .await;
        run(&holder, &format!("BEGIN; {held}")).await;
        while_blocked(&holder, run(&other, waiting), run(&holder, "COMMIT")).await;
        assert_eq!(warnings().contains("ran again"), warns, "{held}; {waiting}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_a_key_loses_no_update_and_takes_any_number_of_deletes() {
    let cluster = Cluster::start(1, 2);
    let client = cluster.connect("a1").await;
    run(&client, "CREATE TABLE t (n int, j json, a numeric[], i interval)").await;
    run(&client, "INSERT INTO t VALUES (0, '{}', '{1.0,NULL}', '1 day')").await;
    let add = async |sql: &str| {
        let client = cluster.connect("a1").await;
        for _ in 0..10 {
            run(&client, sql).await;
        }
    };
    let statements = [
        "UPDATE t SET n = n + 1",
        "SELECT FROM t FOR UPDATE; UPDATE t SET n = n + 1",
        "MERGE INTO t USING (VALUES (1)) s ON true WHEN MATCHED THEN UPDATE SET n = n + 1",
        "WITH d AS (DELETE FROM t RETURNING *) INSERT INTO t SELECT n + 1, j, a, i FROM d",
    ];
    join_all(statements.map(&add)).await;
    assert_eq!([count(&client, "t").await, count(&client, "t WHERE n = 40").await], [1, 1]);
    run(&client, "DO $$ BEGIN FOR k IN 1..40 LOOP DELETE FROM t; INSERT INTO t VALUES (-k); END LOOP; END $$").await;
    assert_eq!([count(&client, "t").await, count(&client, "t WHERE n = -40").await], [1, 1]);
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_write_id_nor_a_new_key_hides_another_write() {
    let cluster = Cluster::start(1, 1);
    let first = cluster.connect("a1").await;
    run(&first, "CREATE DATABASE second").await;
    let second = connect_to(&cluster.endpoint("a1", "pg"), "second").await;
    let tenant = cluster.connect("a1").await;
    run(&tenant, "CREATE SCHEMA s; SET search_path = s").await;
    for client in [&first, &second, &tenant] {
        run(client, "CREATE TABLE t (i int)").await;
    }
    let writes = [
        "TRUNCATE t",
        "INSERT INTO t VALUES (1)",
        "INSERT INTO t SELECT 2",
        "DO $$ BEGIN INSERT INTO t VALUES (3); END $$",
    ];
    for (number, write) in writes.into_iter().enumerate() {
        let sql = format!(
            "SET hypertide.write_id = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a0{number}'; {write}"
        );
        for (client, state) in
            [(&first, SUCCESS), (&second, "22023"), (&tenant, "22023"), (&first, SUCCESS)]
        {
            assert_eq!(sqlstate(client, &sql).await, state, "{write}");
        }
    }
    assert_eq!(count(&first, "t").await, 3);

    run(&first, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM s.t").await;
    run(&tenant, "INSERT INTO public.t VALUES (4)").await;
    run(&tenant, "ALTER TABLE public.t ADD PRIMARY KEY (i)").await;
    run(&first, "INSERT INTO t VALUES (5)").await;
    assert_eq!(sqlstate(&first, "INSERT INTO t VALUES (4); COMMIT").await, "40001");
}

#[tokio::test(flavor = "multi_thread")]
async fn skipping_equal_rows_without_a_key_gives_a_warning() {
    let cluster = Cluster::start(1, 1);
    let holder = cluster.connect("a1").await;
    let (other, mut warnings) = connect_with_notices(&cluster, "a1").await;
    run(&holder, "CREATE TABLE q (n int); INSERT INTO q VALUES (1), (2), (2), (3)").await;
    for (held, warns) in [(1, false), (2, true)] {
        run(&holder, &format!("BEGIN; SELECT FROM q WHERE n = {held} LIMIT 1 FOR UPDATE")).await;
        run(&other, "SELECT FROM q ORDER BY n FOR UPDATE SKIP LOCKED").await;
        assert_eq!(warnings().contains("equal rows without a key"), warns);
        run(&holder, "ROLLBACK").await;
    }
}
