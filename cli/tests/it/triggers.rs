//! Triggers in a cluster of real processes: COPY, concurrent writers, little memory, and backups.

use std::process::Command;

use bytes::Bytes;
use futures::{SinkExt as _, future::join_all};
use tokio_postgres::Client;

use crate::{
    cluster::{Cluster, run_ok, succeed},
    jobs::wait_until,
};

const OBJECTS: &str = "
    CREATE TABLE m (t int NOT NULL, v int, pad text);
    SELECT create_hypertable('m', 't', chunk_time_interval => 1000);
    CREATE TABLE log (t int, v int);
    CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := NEW.v + 1; RETURN NEW; END';
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
        WHILE NEW.t = 13 AND NEW.pad IS NULL LOOP END LOOP;
        IF NEW.t < 0 THEN RETURN NULL; END IF;
        IF NEW.t < 100 THEN INSERT INTO log VALUES (NEW.t, NEW.v); END IF;
        RETURN NEW;
    END';
    CREATE TRIGGER bump BEFORE INSERT ON m FOR EACH ROW EXECUTE FUNCTION bump()";
const NOTE_BEFORE: &str =
    "CREATE TRIGGER note BEFORE INSERT OR UPDATE ON m FOR EACH ROW EXECUTE FUNCTION note()";

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.expect(sql);
}

fn url(cluster: &Cluster) -> String {
    format!("postgresql://hypertide@{}/hypertide", cluster.endpoint("a1", "pg"))
}

/// Returns the number of rows, or the SQLSTATE.
async fn copy(client: &Client, lines: &'static str) -> Result<u64, String> {
    let mut sink =
        Box::pin(client.copy_in("COPY m (t, v) FROM STDIN CSV").await.expect("it begins"));
    sink.send(Bytes::from(lines)).await.expect("the lines are sent");
    sink.as_mut()
        .finish()
        .await
        .map_err(|error| error.code().expect("the server answers").code().to_owned())
}

/// Returns the number of rows and the sum of `v`.
async fn totals(client: &Client, table: &str) -> (i64, i64) {
    let row =
        client.query_one(&format!("SELECT count(*), sum(v) FROM {table}"), &[]).await.expect(table);
    (row.get(0), row.get(1))
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_fires_triggers_once_and_a_restore_does_not() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    run(&client, OBJECTS).await;
    assert_eq!(copy(&client, "1,0\n2000,0\n").await, Ok(2));
    run(&client, NOTE_BEFORE).await;
    assert_eq!(copy(&client, "2,9\n-1,9\n").await, Ok(1));
    assert_eq!(copy(&client, "3,9\n,9\n").await, Err("23502".to_owned()));
    for _ in 0..2 {
        run(&client, "SET hypertide.write_id = '00000000-0000-0000-0000-000000000001'").await;
        assert_eq!(copy(&client, "4,99\n").await, Ok(1));
    }
    run(&client, "BEGIN; INSERT INTO m VALUES (5, 999); SAVEPOINT s; SET statement_timeout = 2000")
        .await;
    assert_eq!(copy(&client, "6,0\n13,0\n").await, Err("57014".to_owned()));
    run(&client, "ROLLBACK TO s; COMMIT; ALTER TABLE m DISABLE TRIGGER note").await;

    let dir = cluster.dir().to_str().unwrap();
    let root = tempfile::tempdir().unwrap();
    for (name, options) in [("all", &[][..]), ("some", &["--table", "m", "--table", "log"])] {
        let backup = root.path().join(name).display().to_string();
        run_ok(&[&["backup", "create", "--to", &backup, "--dir", dir], options].concat());
        run(&client, "DROP TABLE m, log; DROP FUNCTION bump, note").await;
        run_ok(&["backup", "restore", "--from", &backup, "--dir", dir]);
        assert_eq!(totals(&client, "m").await, (5, 1112));
    }
    assert_eq!(copy(&client, "7,0\n").await, Ok(1));
    assert_eq!(totals(&client, "m").await, (6, 1113));
    assert_eq!(totals(&client, "log").await, (3, 1110));
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_at_all_access_nodes_log_each_version_once() {
    let cluster = Cluster::start(3, 2);
    let client = cluster.connect("a1").await;
    run(&client, &format!("{OBJECTS}; ALTER TABLE m ADD PRIMARY KEY (t); {NOTE_BEFORE}")).await;
    run(&client, "INSERT INTO m VALUES (1, 0)").await;
    let write = async |node| {
        let client = cluster.connect(node).await;
        for _ in 0..10 {
            run(&client, "UPDATE m SET v = v + 1 WHERE t = 1").await;
        }
    };
    join_all(["a1", "a2", "a3"].map(write)).await;
    assert_eq!(totals(&client, "m").await, (1, 31));
    assert_eq!(totals(&client, "log").await, (31, (1..=31).sum()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_triggers_may_exceed_the_memory() {
    let cluster = Cluster::start_with_memory(1, 1, 16);
    let client = cluster.connect("a1").await;
    run(&client, &format!("{OBJECTS}; {NOTE_BEFORE}")).await;
    run(
        &client,
        "CREATE TRIGGER later AFTER INSERT OR UPDATE ON m FOR EACH ROW EXECUTE FUNCTION note()",
    )
    .await;
    run(
        &client,
        "INSERT INTO m SELECT n, 0, repeat(md5(n::text), 1600) FROM generate_series(99, 498) n",
    )
    .await;
    run(&client, "UPDATE m SET v = 2, t = CASE WHEN t % 2 = 0 THEN -t ELSE t END").await;
    assert_eq!(totals(&client, "m").await, (400, 600));
    assert_eq!(totals(&client, "log").await, (4, 6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_runs_again_sends_its_notices_once() {
    let cluster = Cluster::start(1, 1);
    let holder = cluster.connect("a1").await;
    let objects = "CREATE TABLE m (t int PRIMARY KEY, v int); INSERT INTO m VALUES (1, 0);
        CREATE FUNCTION say() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE '% %', TG_NAME, NEW.v; RETURN NEW; END$$;
        CREATE TRIGGER whole BEFORE UPDATE ON m EXECUTE FUNCTION say();
        CREATE TRIGGER one BEFORE INSERT OR UPDATE ON m FOR EACH ROW EXECUTE FUNCTION say()";
    run(&holder, objects).await;
    run(&holder, "BEGIN; UPDATE m SET v = 10").await;
    let upsert = "DO $$BEGIN RAISE NOTICE 'start'; INSERT INTO m VALUES (1, 5) ON CONFLICT (t) DO UPDATE SET v = m.v + 1; END$$";
    let mut psql = Command::new("psql");
    psql.args(["-Xc", upsert, &url(&cluster)]);
    let waiter = tokio::task::spawn_blocking(move || psql.output());
    wait_until(&cluster.connect("a1").await, "count(*) > 0 FROM pg_locks WHERE NOT granted").await;
    run(&holder, "COMMIT").await;
    let notices = String::from_utf8(waiter.await.unwrap().unwrap().stderr).unwrap();
    assert_eq!(notices.replace("NOTICE:  ", ""), "start\nwhole <NULL>\none 5\none 11\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn pg_restore_loads_tables_that_reference_each_other() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let objects = "CREATE TABLE a (v int PRIMARY KEY); CREATE TABLE b (v int PRIMARY KEY REFERENCES a);
        INSERT INTO a VALUES (7); INSERT INTO b VALUES (7); ALTER TABLE a ADD FOREIGN KEY (v) REFERENCES b";
    run(&client, objects).await;
    let dump = cluster.dir().join("dump").display().to_string();
    succeed(Command::new("pg_dump").args(["--format=custom", "--file", &dump, &url(&cluster)]));
    for mode in ["--exit-on-error", "--single-transaction"] {
        run(&client, "TRUNCATE a, b").await;
        let options = [mode, "--data-only", "--disable-triggers", "-d", &url(&cluster), &dump];
        succeed(Command::new("pg_restore").args(options));
        assert_eq!(totals(&client, "a JOIN b USING (v)").await, (1, 7));
        let refused = client.batch_execute("INSERT INTO b VALUES (8)").await.unwrap_err();
        assert_eq!(refused.code().unwrap().code(), "23503");
    }
}

#[test]
fn copy_warns_if_a_trigger_replaces_a_value_that_its_domain_refuses() {
    let cluster = Cluster::start(1, 1);
    let rows = cluster.dir().join("rows.csv");
    std::fs::write(&rows, "-1\n").expect("it can be written");
    let script = format!(
        "CREATE DOMAIN positive AS int CHECK (VALUE > 0);
         CREATE TABLE counted (n positive);
         CREATE FUNCTION mend() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := abs(NEW.n); RETURN NEW; END $$;
         CREATE TRIGGER mend BEFORE INSERT ON counted FOR EACH ROW EXECUTE FUNCTION mend();
         \\copy counted FROM '{}'\n",
        rows.display()
    );
    let file = cluster.dir().join("load.sql");
    std::fs::write(&file, script).expect("it can be written");
    let output = cluster.run(&["sql", "-f", file.to_str().expect("it has a plain name")]);
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{messages}");
    assert!(messages.contains("is checked only after the BEFORE triggers"), "{messages}");
}
