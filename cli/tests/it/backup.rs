//! Backs up a cluster under load and restores the backup to another cluster, which must then hold exactly the rows that
//! were committed up to the snapshot.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use serde_json::Value;
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use crate::cluster::{Cluster, run, run_ok, text};

/// Tables with all types, names that need quotes, and all options of a hypertable.
const SCHEMA: &str = r#"
    CREATE TABLE "Odd Schema"."Ta""ble" (time timestamptz NOT NULL, "Dev ""x" text DEFAULT 'it''s',
        a smallint, b int DEFAULT 5, c bigint, d real, e double precision, f numeric, g numeric(12,3),
        h boolean, i varchar(20), j timestamp, k date, l jsonb, m uuid, n bytea, PRIMARY KEY (time, "Dev ""x"));
    SELECT create_distributed_hypertable('"Odd Schema"."Ta""ble"', 'time', 'Dev "x', 4,
        chunk_time_interval => INTERVAL '1 day', replication_factor => 2);
    SELECT set_min_in_sync('"Odd Schema"."Ta""ble"', 2);
    ALTER TABLE "Odd Schema"."Ta""ble" SET (timescaledb.compress, timescaledb.compress_segmentby = '"Dev ""x"');
    SELECT add_retention_policy('"Odd Schema"."Ta""ble"', drop_after => INTERVAL '100 years');
    CREATE TABLE writes (n bigint NOT NULL, writer int, v double precision);
    SELECT create_distributed_hypertable('writes', 'n', 'writer', 2, chunk_time_interval => 20, replication_factor => 2);
    CREATE TABLE plain (id int PRIMARY KEY, "name" text);
    INSERT INTO plain VALUES (1, 'one'), (2, NULL);
    CREATE INDEX "In;dex" ON "Odd Schema"."Ta""ble" USING gin ((l->'it''s'), lower("Dev ""x")) WHERE h;
    CREATE UNIQUE INDEX ON plain ("name" DESC) INCLUDE (id);
    COMMENT ON INDEX plain_pkey IS 'it''s first';
    DROP INDEX writes_n_idx;
    CREATE SCHEMA empty; CREATE SCHEMA tools; CREATE EXTENSION pg_trgm SCHEMA tools;
    COMMENT ON SCHEMA "Odd Schema" IS 'odd';
"#;
const ROWS: &str = r#"
    INSERT INTO "Odd Schema"."Ta""ble" VALUES
    ('2026-01-01 00:00Z', 'a', 1, 2, 3, 'NaN', '-0', 1.5, -2.25, true, 'äöü', 'infinity', '2020-02-02',
        '{"b": 1,  "a": [1,2]}', '0f0f0f0f-1111-2222-3333-444444444444', '\x00ff'),
    ('2026-01-02 00:00Z', 'b', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
    ('2026-01-03 00:00Z', '', -32768, -2147483648, -9223372036854775808, '-Infinity', 'Infinity',
        -1234567890123.0123456789, 999999999.999, false, '', '-infinity', 'infinity', 'null',
        '00000000-0000-0000-0000-000000000000', ''),
    ('2300-01-01 00:00Z', 'end', 32767, 2147483647, 9223372036854775807, '-0', 'NaN', 0, 0, true, 'x',
        '0001-01-01 00:00 BC', '-infinity', '[]', 'ffffffff-ffff-ffff-ffff-ffffffffffff', '\xdeadbeef');
    SELECT compress_chunk(c) FROM show_chunks('"Odd Schema"."Ta""ble"', older_than => TIMESTAMPTZ '2026-01-02 00:00Z') c;
"#;
/// Number of writers, each with its own range of values.
const WRITERS: i32 = 2;

/// An inserted or deleted row, with the index of the Raft log entry that committed the change.
#[derive(Clone, Copy, Debug)]
struct Change {
    row: i64,
    gone: bool,
    entry: i64,
}

/// Clients that write until they are stopped.
struct Writing {
    changes: Arc<Mutex<Vec<Change>>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writing {
    async fn start(cluster: &Cluster) -> Self {
        let (changes, stop) = (Arc::<Mutex<Vec<Change>>>::default(), Arc::<AtomicBool>::default());
        let mut tasks = Vec::new();
        for writer in 0..WRITERS {
            let client = cluster.connect("a1").await;
            let (changes, stop) = (Arc::clone(&changes), Arc::clone(&stop));
            tasks.push(tokio::spawn(async move {
                for number in 0.. {
                    if stop.load(Ordering::SeqCst) {
                        return;
                    }
                    let row = number * i64::from(WRITERS) + i64::from(writer);
                    let insert =
                        format!("INSERT INTO writes VALUES ({row}, {writer}, {row} / 2.0)");
                    note(&client, &changes, (&insert, row, false)).await;
                    if number % 3 == 2 {
                        let delete =
                            format!("DELETE FROM writes WHERE n = {row} AND writer = {writer}");
                        note(&client, &changes, (&delete, row, true)).await;
                    }
                }
            }));
        }
        Self { changes, stop, tasks }
    }

    async fn more(&self, count: usize) {
        let wanted = self.changes.lock().expect("no task panicked").len() + count;
        let deadline = std::time::Instant::now() + crate::cluster::LIMIT;
        while self.changes.lock().expect("no task panicked").len() < wanted {
            assert!(std::time::Instant::now() < deadline, "the writers do not get on");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    async fn end(self) -> Vec<Change> {
        self.stop.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.expect("a writer does not fail");
        }
        self.changes.lock().expect("no task panicked").clone()
    }
}

async fn note(client: &Client, changes: &Mutex<Vec<Change>>, (sql, row, gone): (&str, i64, bool)) {
    assert_eq!(client.execute(sql, &[]).await.expect("it is written"), 1, "{sql}");
    let last = client.query_one("SELECT hypertide_last_commit()", &[]).await.expect("it is known");
    changes.lock().expect("no task panicked").push(Change { row, gone, entry: last.get(0) });
}

/// Returns the rows of table `writes` as of a Raft log entry.
fn state_at(changes: &[Change], entry: i64) -> BTreeSet<i64> {
    let mut before: Vec<&Change> = changes.iter().filter(|change| change.entry <= entry).collect();
    before.sort_by_key(|change| change.entry);
    let mut rows = BTreeSet::new();
    for change in before {
        let known = if change.gone { rows.remove(&change.row) } else { rows.insert(change.row) };
        assert!(known, "{change:?}");
    }
    rows
}

fn manifest(dir: &Path) -> Value {
    let text = std::fs::read(dir.join("manifest.json")).expect("it is there");
    let manifest: Value = serde_json::from_slice(&text).expect("it is JSON");
    manifest["backup"].clone()
}

/// Returns the tables of the manifest without their files.
fn tables(dir: &Path) -> Vec<Value> {
    let mut tables = manifest(dir)["tables"].as_array().expect("it is a list").clone();
    tables.iter_mut().for_each(|table| table["files"] = Value::Null);
    tables
}

/// Returns `schema.sql` without its first line, which names the cluster.
fn schema(dir: &Path) -> String {
    let text = std::fs::read_to_string(dir.join("schema.sql")).expect("it is there");
    text.split_once('\n').expect("it has lines").1.to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_committed_up_to_the_snapshot_is_restored() {
    let (source, target) = (Cluster::start(1, 3), Cluster::start(1, 2));
    let client = source.connect("a1").await;
    client.batch_execute(SCHEMA).await.expect("the tables can be made");
    client.batch_execute(ROWS).await.expect("the rows can be written");
    let root = tempfile::tempdir().expect("a temporary directory");
    let (first, second) = (root.path().join("first"), root.path().join("second"));
    let (first_name, second_name) = (first.to_str().unwrap(), second.to_str().unwrap());
    let (from, to) = (source.dir().to_str().unwrap(), target.dir().to_str().unwrap());

    let writing = Writing::start(&source).await;
    writing.more(120).await;
    let said = run_ok(&["backup", "create", "--to", first_name, "--dir", from]);
    assert!(said.contains("3 tables"), "{said}");
    writing.more(30).await;
    let changes = writing.end().await;
    run_ok(&["backup", "verify", first_name]);
    let snapshot = manifest(&first)["snapshot"].as_i64().expect("it is a number");
    let expected = state_at(&changes, snapshot);
    let late = changes.iter().filter(|change| change.entry > snapshot).count();
    assert!(expected.len() > 50 && late >= 30, "{} rows, {late} changes after", expected.len());

    run_ok(&["backup", "restore", "--from", first_name, "--dir", to]);
    let restored = target.connect("a1").await;
    let rows = restored.query("SELECT n FROM writes", &[]).await.expect("they can be read");
    let found: BTreeSet<i64> = rows.iter().map(|row| row.get(0)).collect();
    assert_eq!(rows.len(), found.len(), "no row is there twice");
    assert_eq!(found, expected);

    // A backup of the restored cluster has the same content.
    run_ok(&["backup", "create", "--to", second_name, "--dir", to]);
    assert_eq!(tables(&second), tables(&first));
    assert_eq!(schema(&second), schema(&first));
    for kept in ["In;dex", "UNIQUE INDEX", "s first", "\"empty\"", "pg_trgm", "'odd'"] {
        assert!(schema(&second).contains(kept), "{kept}");
    }
    let compressed = "SELECT count(*) FROM timescaledb_information.chunks WHERE is_compressed";
    assert_eq!(restored.query_one(compressed, &[]).await.unwrap().get::<_, i64>(0), 1);
    assert_eq!(source.complaints(&[]), Vec::<String>::new());
    assert_eq!(target.complaints(&[]), Vec::<String>::new());
    refuses(&first, (&source, &target)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn views_sequences_checks_and_comments_are_restored() {
    let (source, target) = (Cluster::start(1, 1), Cluster::start(1, 1));
    let sql = "CREATE SEQUENCE tickets START 5; CREATE SEQUENCE alone; SELECT setval('alone', 70);
        CREATE TABLE t (id serial, fixed int GENERATED ALWAYS AS IDENTITY (INCREMENT 10), ticket int DEFAULT nextval('tickets'),
            v int CHECK (v > 0), twice int GENERATED ALWAYS AS (v * 2) STORED);
        INSERT INTO t (v) VALUES (1), (2);
        CREATE TABLE archive (id int DEFAULT nextval('t_fixed_seq'));
        CREATE VIEW outer_view AS SELECT 0::bigint AS total;
        CREATE VIEW inner_view AS SELECT * FROM t -- ; a comment
            WHERE v > 0;
        CREATE OR REPLACE VIEW outer_view AS SELECT sum(v) AS total FROM inner_view;
        COMMENT ON COLUMN t.v IS 'it''s; here';
        ALTER TABLE t RENAME COLUMN v TO value; ALTER TABLE t RENAME TO renamed";
    source.connect("a1").await.batch_execute(sql).await.expect("it can be defined");
    let root = tempfile::tempdir().expect("a temporary directory");
    let backup = root.path().join("backup");
    let [name, from, to] = [&backup, source.dir(), target.dir()].map(|path| path.to_str().unwrap());
    run_ok(&["backup", "create", "--to", name, "--dir", from]);
    run_ok(&["backup", "restore", "--from", name, "--dir", to]);
    let restored = target.connect("a1").await;
    let text = async |sql: &str| restored.query_one(sql, &[]).await.expect(sql).get::<_, String>(0);
    let insert =
        "INSERT INTO renamed (value) VALUES (4) RETURNING concat_ws(' ', id, fixed, ticket, twice)";
    assert_eq!(text(insert).await, "3 21 7 8");
    let others = "SELECT concat_ws(' ', total, nextval('alone'), col_description('renamed'::regclass, 4)) FROM outer_view";
    assert_eq!(text(others).await, "7 71 it's; here");
    assert_eq!(text("INSERT INTO archive DEFAULT VALUES RETURNING id::text").await, "31");
    let refused =
        restored.batch_execute("INSERT INTO renamed (value) VALUES (0)").await.unwrap_err();
    assert_eq!(refused.code(), Some(&tokio_postgres::error::SqlState::CHECK_VIOLATION));
}

/// Backs a cluster up to a folder below `root`, and writes its schema with another definition of the last column beside it.
/// Returns the paths of the backup and of that schema.
fn back_up_with_schema(source: &Cluster, root: &Path, last_column: &str) -> [String; 2] {
    let [backup, schema] = ["backup", "edited.sql"].map(|name| root.join(name));
    let paths = [&backup, &schema].map(|path| path.to_str().expect("it is text").to_owned());
    let from = source.dir().to_str().expect("it is text");
    run_ok(&["backup", "create", "--to", &paths[0], "--dir", from]);
    let text = std::fs::read_to_string(backup.join("schema.sql")).expect("it is there");
    let edited = text.replace(" bigint\n", last_column);
    assert_ne!(edited, text, "the last column is on a line of its own");
    std::fs::write(schema, edited).expect("it can be written");
    paths
}

/// An earlier version could commit a NULL beside an ALTER TABLE that forbids it. Here the edited schema forbids it.
#[tokio::test(flavor = "multi_thread")]
async fn rows_with_a_forbidden_null_are_restored_and_reported() {
    let (source, target) = (Cluster::start(1, 1), Cluster::start(1, 1));
    let client = source.connect("a1").await;
    let sql = "CREATE TABLE t (a bigint, b bigint); INSERT INTO t VALUES (1, NULL), (2, 3)";
    client.batch_execute(sql).await.expect("the rows can be written");
    let root = tempfile::tempdir().expect("a temporary directory");
    let [name, strict] = back_up_with_schema(&source, root.path(), " bigint NOT NULL\n");
    let to = target.dir().to_str().expect("it is text");
    let said = run_ok(&["backup", "restore", "--from", &name, "--schema", &strict, "--dir", to]);
    assert!(said.contains("column \"b\" of table \"public\".\"t\" has NULL"), "{said}");
    let restored = target.connect("a1").await;
    let count = restored.query_one("SELECT count(*) FROM t WHERE b IS NULL", &[]).await;
    assert_eq!(count.expect("it can be read").get::<_, i64>(0), 1);
}

/// An earlier version could commit two rows with one key. Here the edited schema makes the key.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_violate_a_key_are_restored_to_a_table_beside() {
    let (source, target) = (Cluster::start(1, 1), Cluster::start(1, 1));
    let client = source.connect("a1").await;
    let sql = "CREATE TABLE t (a bigint, b bigint);
               INSERT INTO t SELECT n, n FROM generate_series(1, 1000) AS s (n);
               INSERT INTO t VALUES (7, -1), (7, -2), (NULL, -3)";
    client.batch_execute(sql).await.expect("the rows can be written");
    let root = tempfile::tempdir().expect("a temporary directory");
    let [name, keyed] =
        back_up_with_schema(&source, root.path(), " bigint,\n    PRIMARY KEY (a)\n");
    let to = target.dir().to_str().expect("it is text");
    let restore = ["backup", "restore", "--from", &name, "--schema", &keyed, "--dir", to];
    let restored = target.connect("a1").await;
    for beside in ["t_rejected", "t_rejected_2"] {
        let said = run_ok(&restore);
        let report = format!("refused 3 rows, which are in table \"public\".\"{beside}\"");
        assert!(said.contains(&report), "{said}");
        let count = async |sql: &str| {
            restored.query_one(sql, &[]).await.expect("it can be read").get::<_, i64>(0)
        };
        assert_eq!(count("SELECT count(DISTINCT a) FROM t").await, 1000);
        assert_eq!(count("SELECT count(*) FROM t").await, 1000);
        let rejected = format!("SELECT count(*) FROM {beside} WHERE a IS NULL OR a = 7");
        assert_eq!(count(&rejected).await, 3);
        // The rejected rows of this restore stay when it is repeated.
        restored.batch_execute("DROP TABLE t").await.expect("it can be dropped");
    }
}

/// Checks that existing tables are not overwritten and damaged backups are not restored.
async fn refuses(backup: &Path, (source, target): (&Cluster, &Cluster)) {
    let name = backup.to_str().expect("it is text");
    let refused = |arguments: &[&str], cluster: &Cluster, expected: &str| {
        let output = cluster.run(arguments);
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(expected), "{said}");
    };
    let restore = ["backup", "restore", "--from", name];
    refused(
        &restore,
        target,
        "already exist, nothing was changed: Odd Schema.Ta\"ble, public.plain",
    );
    refused(&["backup", "create", "--to", name], source, "is not empty");
    refused(
        &["backup", "create", "--to", "x", "--table", "nope"],
        source,
        "table \"nope\" does not exist",
    );
    assert!(!Path::new("x").exists());
    let short = backup.join("short.sql");
    std::fs::write(&short, "SELECT 1;").expect("it can be written");
    let edited = [&restore[..], &["--schema", short.to_str().expect("it is text")]].concat();
    refused(&edited, target, "the schema file has 1 statements, expected ");
    let manifest = manifest(backup);
    let file = manifest["tables"][0]["files"][0]["path"].as_str().expect("it has files");
    let mut bytes = std::fs::read(backup.join(file)).expect("it is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    std::fs::write(backup.join(file), bytes).expect("it can be written");
    let verified = run(&["backup", "verify", name]);
    assert_eq!(verified.status.code(), Some(1));
    assert!(text(&verified.stderr).contains(file), "{}", text(&verified.stderr));
    let client = target.connect("a1").await;
    let drop = r#"DROP TABLE "Odd Schema"."Ta""ble", writes, plain"#;
    client.batch_execute(drop).await.expect("they can be dropped");
    refused(&restore, target, "is damaged");
    let left = client.query_one("SELECT count(*) FROM hypertide.definitions", &[]).await;
    let left = left.expect("they can be counted");
    assert_eq!(left.get::<_, i64>(0), 0, "nothing was changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reads_every_quote_and_leaves_other_views_and_sequences_alone() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let execute = async |sql: &str| client.batch_execute(sql).await.expect(sql);
    execute(
        r"CREATE SEQUENCE s; CREATE TABLE t (i serial PRIMARY KEY, j int DEFAULT nextval('s'), k int GENERATED ALWAYS AS IDENTITY);
          INSERT INTO t (i) VALUES (DEFAULT), (DEFAULT);
          CREATE VIEW v AS SELECT E'it\'s' AS e, i AS a$b$ FROM t; CREATE VIEW w AS SELECT 1 AS one",
    )
    .await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let backup = dir.path().join("backup");
    let backup = backup.to_str().expect("it is plain");
    assert!(cluster.run(&["backup", "create", "--to", backup]).status.success());
    let restore = |options: &[&str]| {
        cluster.run(&[&["backup", "restore", "--from", backup], options].concat())
    };

    execute("ALTER TABLE t RENAME TO u; SELECT setval('s', 1)").await;
    let refusal = text(&restore(&[]).stderr);
    assert!(
        refusal
            .contains("nothing was changed: public.s, public.t_i_seq, public.t_k_seq, public.v\n"),
        "{refusal}"
    );

    execute("DROP TABLE u CASCADE; SELECT setval('s', 9)").await;
    let edited = dir.path().join("edited.sql");
    let schema = std::fs::read_to_string(Path::new(backup).join("schema.sql")).expect("it is text");
    std::fs::write(&edited, schema.replace("AS one", "AS one)")).expect("it is new");
    let refusal = text(&restore(&["--schema", edited.to_str().expect("it is plain")]).stderr);
    assert!(refusal.contains("edited.sql cannot be restored"), "{refusal}");
    let restored = restore(&[]);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    let row = client
        .query_one("SELECT min(e), max(a$b$), nextval('s') FROM v", &[])
        .await
        .expect("a row");
    assert_eq!((row.get(0), row.get(1), row.get(2)), ("it's", 2, 10_i64));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_function_of_a_generated_column_stops_no_restore() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let sql = "CREATE FUNCTION f(n int) RETURNS int IMMUTABLE RETURN n;
        CREATE TABLE t (n int, g int GENERATED ALWAYS AS (f(n)) STORED); INSERT INTO t VALUES (1), (-2);
        CREATE OR REPLACE FUNCTION f(n int) RETURNS int IMMUTABLE RETURN abs(n)";
    client.batch_execute(sql).await.unwrap();
    let backup = cluster.dir().join("backup").display().to_string();
    assert!(cluster.run(&["backup", "create", "--to", &backup]).status.success());
    client.batch_execute("DROP TABLE t; DROP FUNCTION f").await.unwrap();
    let restored = cluster.run(&["backup", "restore", "--from", &backup]);
    assert!(restored.status.success(), "{restored:?}");
    let row = client.query_one("SELECT t.g, r.g FROM t, t_rejected r", &[]).await.unwrap();
    assert_eq!([row.get::<_, i32>(0), row.get(1)], [1, -2]);
}
