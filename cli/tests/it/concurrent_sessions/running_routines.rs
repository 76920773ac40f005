//! Routines that never end, grow without bounds, have other rights, or are sent twice.

use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, NoTls};

use super::{count, run, sqlstate};
use crate::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_loop_sends_its_notices_and_can_be_cancelled() {
    let cluster = Cluster::start(1, 1);
    let url = format!("postgres://hypertide@{}/hypertide", cluster.endpoint("a1", "pg"));
    let (client, mut connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    let (sender, mut notices) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut messages = stream::poll_fn(|context| connection.poll_message(context));
        while let Some(Ok(AsyncMessage::Notice(notice))) = messages.next().await {
            sender.send(notice.message().to_owned()).unwrap();
        }
    });
    run(
        &client,
        "CREATE TABLE t (v int); CREATE ROLE guest;
         CREATE FUNCTION stuck() RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET application_name = 'inner' AS $$ BEGIN
             INSERT INTO t VALUES (0); RAISE NOTICE 'as %', current_user;
             LOOP BEGIN LOOP END LOOP; EXCEPTION WHEN OTHERS OR query_canceled THEN END; END LOOP;
         END $$;
         CREATE FUNCTION idle(int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN LOOP END LOOP; END $$",
    )
    .await;
    // Statements before and after the cancelled one, and the number of rows in the end.
    for (before, endless, after, rows) in [
        ("", "DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; PERFORM stuck(); END $$", "", 1),
        ("", "UPDATE t SET v = stuck()", "", 1),
        (
            "BEGIN; INSERT INTO t VALUES (2); SAVEPOINT s",
            "INSERT INTO t SELECT stuck()",
            "ROLLBACK TO s; COMMIT",
            2,
        ),
        (
            "SET ROLE guest",
            "SELECT stuck()",
            "DO $$ BEGIN ASSERT current_user = 'guest'; END $$; RESET ROLE",
            2,
        ),
    ] {
        run(&client, before).await;
        let cancel = async {
            assert_eq!(notices.recv().await.unwrap(), "as hypertide");
            client.cancel_token().cancel_query(NoTls).await.unwrap();
        };
        assert_eq!(tokio::join!(sqlstate(&client, endless), cancel).0, "57014", "{endless}");
        run(&client, after).await;
        assert_eq!(count(&client, "t WHERE current_setting('application_name') = ''").await, rows);
    }
    // On a busy machine, even a RESET can take longer than this limit.
    let limited = cluster.connect("a1").await;
    run(&limited, "SET statement_timeout = 100").await;
    for endless in
        ["SELECT idle(v) FROM t", "DO $$ BEGIN SET statement_timeout = 0; LOOP END LOOP; END $$"]
    {
        assert_eq!(sqlstate(&limited, endless).await, "57014", "{endless}");
    }
    let cancel = async {
        notices.recv().await.unwrap();
        client.cancel_token().cancel_query(NoTls).await.unwrap();
    };
    let error = tokio::join!(client.batch_execute("SELECT stuck()"), cancel).0.unwrap_err();
    let context = error.as_db_error().unwrap().where_().unwrap();
    assert!(context.starts_with("PL/pgSQL function stuck() line "), "{context}");
}

#[tokio::test(flavor = "multi_thread")]
async fn routines_stay_within_their_limits_and_rights() {
    let cluster = Cluster::start_with_memory(1, 1, 256);
    let client = cluster.connect("a1").await;
    run(
        &client,
        "CREATE TABLE t (v int); CREATE ROLE guest;
         CREATE FUNCTION deep(n int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN (SELECT deep(n + 1)); END $$;
         CREATE FUNCTION wide() RETURNS SETOF text LANGUAGE plpgsql AS $$ BEGIN LOOP RETURN NEXT repeat('x', 1000000); END LOOP; END $$;
         CREATE FUNCTION put() RETURNS int LANGUAGE plpgsql AS $$ BEGIN INSERT INTO t VALUES (1); RETURN 1; END $$;
         CREATE FUNCTION as_owner(command text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN EXECUTE command; END $$;
         CREATE TABLE checked (v int CHECK (v = put()))",
    )
    .await;
    for (body, state) in [
        ("PERFORM deep(0);", "54001"),
        ("r := ROW(1); LOOP r := ROW(r); END LOOP;", "54001"),
        ("LOOP s := s || s; END LOOP;", "53200"),
        ("a[2000000000] := 1;", "53200"),
        ("PERFORM wide();", "53200"),
        ("INSERT INTO checked VALUES (1);", "0A000"),
        ("PERFORM put(); UPDATE t SET v = put();", "0A000"),
        ("PERFORM to_tsvector(s);", "0A000"),
        ("a[1:2] := a;", "0A000"),
        ("IF false THEN a[1:2] := a; END IF;", "00000"),
        ("SET LOCAL ROLE guest; PERFORM as_owner('SELECT put()'); ROLLBACK;", "00000"),
        ("SET LOCAL ROLE guest; PERFORM as_owner('SELECT ' || put());", "42501"),
        ("SET LOCAL ROLE guest; PERFORM as_owner('SELECT put()'), put();", "42501"),
        (
            "SET LOCAL ROLE guest; BEGIN PERFORM as_owner('oops'); EXCEPTION WHEN syntax_error THEN PERFORM put(); END;",
            "42501",
        ),
        ("PERFORM as_owner('RESET ROLE');", "42501"),
        (
            "s := 'h'; CREATE TABLE h (time date); PERFORM create_hypertable(s, 'time'); INSERT INTO h VALUES (now());",
            "00000",
        ),
        (
            "FOR r IN SELECT show_chunks('h') AS c LOOP s := r.c; END LOOP; ASSERT s LIKE '%chunk';",
            "00000",
        ),
    ] {
        let block = format!(
            "DO $$ DECLARE r record; s text := 'x'; a int[] := '{{1}}'; BEGIN {body} END $$"
        );
        assert_eq!(sqlstate(&client, &block).await, state, "{body}");
    }
    for _ in 0..2 {
        run(&client, "SET hypertide.write_id = '00000000-0000-0000-0000-000000000001'").await;
        run(&client, "DO $$ BEGIN ASSERT NOT EXISTS (TABLE t); PERFORM put(); END $$").await;
    }
    assert_eq!(count(&client, "t").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_is_not_dropped_under_a_new_view() {
    let cluster = Cluster::start(1, 1);
    let block = cluster.connect("a1").await;
    let other = cluster.connect("a1").await;
    let create = "CREATE VIEW v AS SELECT f()";
    for (first, second, expected) in [
        (create, "DROP FUNCTION f", "2BP01"),
        ("DROP FUNCTION f", create, "42883"),
        ("DROP FUNCTION f", "CREATE TABLE t (n int CHECK (n = f()))", "42883"),
        (create, "ALTER FUNCTION f RENAME TO g; TABLE v", super::SUCCESS),
    ] {
        run(&block, "DROP VIEW IF EXISTS v; CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 1")
            .await;
        run(&block, &format!("BEGIN; {first}")).await;
        let commit = async {
            while count(&block, "pg_locks WHERE NOT granted").await == 0 {}
            run(&block, "COMMIT").await;
        };
        let commit = tokio::time::timeout(std::time::Duration::from_secs(60), commit);
        let (state, committed) = tokio::join!(sqlstate(&other, second), commit);
        assert_eq!((state.as_str(), committed), (expected, Ok(())), "{second} after {first}");
    }
}
