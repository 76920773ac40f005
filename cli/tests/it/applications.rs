//! Notifications, row security on hypertables, and the record of statements, over several access nodes.

use futures::{SinkExt, StreamExt};
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, Client, NoTls, SimpleQueryMessage};

use crate::cluster::{Cluster, LIMIT, connect_to, text};

/// Returns the first values of all rows, or the SQLSTATE.
pub(crate) async fn answer(client: &Client, sql: &str) -> String {
    match client.simple_query(sql).await {
        Ok(messages) => {
            let values = messages.iter().filter_map(|own| {
                if let SimpleQueryMessage::Row(row) = own { row.get(0) } else { None }
            });
            Vec::from_iter(values).join(" ").trim().to_owned()
        }
        Err(error) => error.code().expect("the server has answered").code().to_owned(),
    }
}

async fn execute(client: &Client, sql: &str) {
    client.batch_execute(sql).await.expect(sql);
}

/// A client, with the payloads that it has received.
struct ListeningClient(Client, mpsc::UnboundedReceiver<String>);

impl ListeningClient {
    async fn start(cluster: &Cluster, node: &str, sql: &str) -> Self {
        let url = format!("postgres://hypertide@{}/hypertide", cluster.endpoint(node, "pg"));
        let (client, mut connection) =
            tokio_postgres::connect(&url, NoTls).await.expect("it serves");
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(message) =
                futures::stream::poll_fn(|context| connection.poll_message(context)).next().await
            {
                match message {
                    Ok(AsyncMessage::Notification(own)) => {
                        drop(sender.send(own.payload().to_owned()))
                    }
                    Ok(_) => {}
                    Err(_) => return,
                }
            }
        });
        execute(&client, sql).await;
        Self(client, receiver)
    }

    async fn read_to_end(&mut self) -> String {
        let mut payloads = Vec::new();
        loop {
            match tokio::time::timeout(LIMIT, self.1.recv())
                .await
                .expect("it arrives")
                .expect("it is connected")
            {
                last if last == "end" => return payloads.join(" "),
                payload => payloads.push(payload),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_arrive_in_the_order_of_their_commits() {
    let cluster = Cluster::start(3, 1);
    let mut listener =
        ListeningClient::start(&cluster, "a3", "LISTEN c; LISTEN gone; UNLISTEN gone").await;
    execute(&listener.0, "BEGIN; LISTEN undone; UNLISTEN c; ROLLBACK").await;
    assert_eq!(answer(&listener.0, "SELECT pg_listening_channels()").await, "c");
    let [first, second] = [cluster.connect("a1").await, cluster.connect("a2").await];
    execute(&first, "CREATE TABLE t (n int CHECK (n < 9)); NOTIFY c, 'ddl';
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_notify('c', NEW.n::text); RETURN NEW; END$$;
        CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()").await;
    execute(
        &first,
        "BEGIN; NOTIFY c, 'late'; SAVEPOINT s; NOTIFY c, 'undone'; ROLLBACK TO s; NOTIFY c, 'late'",
    )
    .await;
    execute(&second, "INSERT INTO t VALUES (2), (1)").await;
    assert_eq!(answer(&second, "INSERT INTO t VALUES (9)").await, "23514");
    assert_eq!(answer(&second, "SELECT pg_notify('c', repeat('x', 8000))").await, "22023");
    execute(&connect_to(&cluster.endpoint("a1", "pg"), "postgres").await, "NOTIFY c, 'elsewhere'")
        .await;
    execute(&second, "DELETE FROM t WHERE n = 1 RETURNING pg_notify('c', 'deleted')").await;
    execute(&first, "NOTIFY gone, 'x'; COMMIT; DO $$BEGIN NOTIFY c, 'end'; END$$").await;
    assert_eq!(listener.read_to_end().await, "ddl 2 1 deleted late");

    let stuck = ListeningClient::start(&cluster, "a2", "LISTEN flood").await;
    execute(&stuck.0, "BEGIN").await;
    let flood = |count| {
        format!("SELECT pg_notify('flood', rpad(n::text, 7900)) FROM generate_series(1, {count}) n")
    };
    assert_eq!(answer(&second, &flood(600)).await, "54000");
    for _ in 0..6 {
        execute(&second, &flood(500)).await;
    }
    execute(&stuck.0, "COMMIT").await;
    assert!(stuck.0.simple_query("SELECT").await.is_err());
    execute(&second, "SELECT pg_notify('c', 'end')").await;
    assert_eq!(listener.read_to_end().await, "");

    let sums = "SELECT concat_ws(',', calls, rows) FROM pg_stat_statements WHERE query = 'SELECT n FROM t WHERE n IN ($1)'";
    execute(&first, "SELECT n FROM t WHERE n IN (1, 2)").await;
    second.query("SELECT n FROM t  WHERE n IN ($1)", &[&7]).await.unwrap();
    assert_eq!(answer(&listener.0, sums).await, "2,1");
    assert_eq!(
        answer(&listener.0, &format!("SELECT pg_stat_statements_reset(); {sums}")).await,
        ""
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sees_only_its_rows_of_a_hypertable() {
    let cluster = Cluster::start(1, 2);
    let [admin, tenant] = [cluster.connect("a1").await, cluster.connect("a1").await];
    execute(&admin, "CREATE ROLE app LOGIN; CREATE ROLE boss; GRANT ALL ON SCHEMA public TO boss; SET ROLE boss;
        CREATE TABLE m (time timestamptz NOT NULL, tenant int, s text); GRANT ALL ON m TO app;
        INSERT INTO m SELECT '2026-01-01'::timestamptz + n * interval '1 min', n % 8, CASE n % 8 WHEN 1 THEN '1' ELSE 'hidden' END FROM generate_series(1, 800) n;
        ALTER TABLE m ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY p ON m USING (tenant = current_setting('app.tenant')::int)").await;
    execute(&admin, "SELECT create_hypertable('m', 'time', 'tenant', 2, migrate_data => true)")
        .await;
    execute(&admin, "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), count(*) FROM m GROUP BY 1").await;
    execute(&admin, "ALTER TABLE m SET (timescaledb.compress); SELECT compress_chunk(c) FROM show_chunks('m') c").await;
    assert_eq!(answer(&admin, "SELECT count FROM daily; RESET ROLE").await, "800");
    execute(&admin, "CREATE TABLE members AS SELECT 1::numeric AS id; CREATE VIEW own WITH (security_barrier) AS
        SELECT s::int AS n FROM m WHERE tenant IN (SELECT id FROM members); GRANT SELECT ON own TO app").await;
    execute(&tenant, "SET ROLE app; SET app.tenant = 1").await;
    let chunks = answer(
        &admin,
        "SELECT string_agg('SELECT s FROM ' || c, ' UNION ALL ') FROM show_chunks('m') c",
    )
    .await;
    for sql in [
        "SELECT count(*) FROM m GROUP BY time_bucket('1 day', time)",
        "SELECT sum(s::int) FROM m",
        "SELECT count(*) FROM own WHERE n = 1",
        "SELECT count(*) FROM own WHERE n = abs(-1)",
        "SELECT count(*) FROM m WHERE s::int = 1",
        &format!("SELECT count(*) FROM ({chunks}) q"),
    ] {
        for _ in 0..3 {
            assert_eq!(answer(&tenant, sql).await, "100", "{sql}");
        }
    }
    let plan = answer(&tenant, "EXPLAIN VERBOSE SELECT count(*) FROM m").await;
    assert!(
        plan.contains("chunks read=1 excluded=1")
            && plan.split_once("fragment:").unwrap().1.contains("Aggregate"),
        "{plan}"
    );
    let plan = answer(
        &tenant,
        "EXPLAIN SELECT * FROM m WHERE time < date '2025-01-08' - 7 AND s::int = 1",
    )
    .await;
    assert!(!plan.contains("chunks read=1"), "{plan}");
    for (row, is_allowed) in [("2026-01-01\t1\t1\n", true), ("2026-01-01\t2\t1\n", false)] {
        let mut copy = Box::pin(tenant.copy_in("COPY m FROM STDIN").await.unwrap());
        copy.send(row.as_bytes()).await.unwrap();
        assert_eq!(copy.as_mut().finish().await.is_ok(), is_allowed);
    }
    assert_eq!(tenant.copy_out("COPY m TO STDOUT").await.unwrap().count().await, 101);
    let flight = cluster.run(&[
        "sql",
        "--format",
        "csv",
        "-c",
        "SET ROLE app; SET app.tenant = 1; SELECT count(*) FROM m",
    ]);
    assert!(text(&flight.stdout).ends_with("101\n"), "{flight:?}");
    execute(&tenant, "DELETE FROM m").await;
    assert_eq!(answer(&admin, "SELECT count(*) FROM m").await, "700");

    let backup = cluster.dir().join("backup").display().to_string();
    assert!(cluster.run(&["backup", "create", "--table", "m", "--to", &backup]).status.success());
    execute(&admin, "DROP TABLE m CASCADE").await;
    let restored = cluster.run(&["backup", "restore", "--from", &backup]);
    let security =
        "SELECT (polname, relforcerowsecurity) FROM pg_policy JOIN pg_class c ON c.oid = polrelid";
    assert_eq!(answer(&admin, security).await, "(p,t)", "{restored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_has_definitions_errors_and_slow_statements_without_passwords() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    for (sql, outcome) in [
        ("CREATE DATABASE d", ""),
        ("DO $$BEGIN EXECUTE 'CREATE ROLE r PASS' || 'WORD ''sesame'' '; END$$", ""),
        ("ALTER ROLE r PASSWORD sesame", "42601"),
        ("ALTER ROLE r IDENTIFIED BY \"sesame\"", "42601"),
        ("ALTER ROLLE r 'sesame'", "42601"),
        ("SELECT 'sesame'::int", "22P02"),
        ("TABLE missing", "42P01"),
        ("CREATE TABLE t (); SET log_statement = mod", ""),
        ("SET log_min_duration_statement = 0; SELECT length('sesame') + 1", "7"),
        ("SET ROLE r; SET log_statement = none", "42501"),
    ] {
        assert_eq!(answer(&client, sql).await, outcome, "{sql}");
    }
    execute(&client, "RESET ROLE; EXPLAIN ANALYZE DELETE FROM t").await;
    let log = cluster.log_of("a1");
    for (title, part) in [
        (": statement", "CREATE DATABASE d"),
        ("failed statement", "42P01"),
        (": statement", "DELETE FROM t"),
        ("slow statement", "SELECT length('?') + 1"),
    ] {
        let start = format!("{title} role=\"hypertide\" database=\"hypertide\" client=127.");
        assert_eq!(
            log.lines().filter(|line| line.contains(&start) && line.contains(part)).count(),
            1,
            "{part}: {log}"
        );
    }
    assert!(
        !(log + &answer(&client, "SELECT query FROM pg_stat_statements").await).contains("sesame")
    );
}
