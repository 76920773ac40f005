//! ALTER COLUMN TYPE beside a writer, through a crash, and through a backup.

use std::cell::Cell;

use tokio_postgres::Client;

use crate::cluster::{Cluster, run_ok};

const SCHEMA: &str = "
    CREATE TABLE h (time int PRIMARY KEY WITH (fillfactor = 50), v int, n numeric(4,1), note text) WITH (fillfactor = 70);
    SELECT create_distributed_hypertable('h', 'time', chunk_time_interval => 5000, replication_factor => 2);
    INSERT INTO h SELECT i, 1, 1 FROM generate_series(-20000, -1) i;
    ALTER TABLE h ADD CHECK (time >= 0) NOT VALID, CLUSTER ON h_pkey, REPLICA IDENTITY FULL, ALTER note SET STORAGE MAIN";
const TOTALS: &str =
    "SELECT concat_ws(' ', count(*), count(DISTINCT id), sum(v), min(pg_typeof(v)::text)) FROM h";
const SETTINGS: &str = "
    SELECT concat_ws(' ', t.reloptions, t.relreplident, i.reloptions, indisclustered, attstorage, convalidated, (SELECT max(n) FROM h))
    FROM pg_class t, pg_index, pg_class i, pg_attribute, pg_constraint
    WHERE t.relname = 'h' AND i.relname = 'h_pkey' AND indexrelid = i.oid AND attrelid = t.oid AND attname = 'note' AND conname = 'h_time_check'";

async fn text_of(client: &Client, sql: &str) -> String {
    client.query_one(sql, &[]).await.expect(sql).get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewrite_loses_no_row() {
    let cluster = Cluster::start(2, 2);
    let migration = cluster.connect("a1").await;
    migration.batch_execute(SCHEMA).await.unwrap();
    let writer = cluster.connect("a2").await;
    let is_migrated = Cell::new(false);
    let migrate = async {
        for action in ["ALTER v TYPE bigint", "ADD id serial", "ALTER n TYPE numeric(30,1)"] {
            migration.batch_execute(&format!("ALTER TABLE h {action}")).await.expect(action);
        }
        is_migrated.set(true);
    };
    let write = async {
        let mut count = 0;
        while !is_migrated.get() {
            writer.execute("INSERT INTO h VALUES ($1, 1, 1)", &[&count]).await.unwrap();
            count += 1;
        }
        count + 20_000
    };
    let ((), rows) = tokio::join!(migrate, write);
    writer.batch_execute("UPDATE h SET n = 1e20 WHERE time = 0").await.unwrap();
    migration.batch_execute("BEGIN; ALTER TABLE h ALTER v TYPE real USING 2").await.unwrap();
    for verb in ["kill", "restart"] {
        for node in ["a1", "d1"] {
            cluster.verb(verb, &[node]);
        }
    }
    cluster.wait_whole();

    let target = Cluster::start(1, 2);
    let root = tempfile::tempdir().unwrap();
    let backup = root.path().join("backup");
    let [name, from, to] =
        [&backup, cluster.dir(), target.dir()].map(|path| path.to_str().unwrap());
    run_ok(&["backup", "create", "--to", name, "--dir", from]);
    run_ok(&["backup", "restore", "--from", name, "--dir", to]);
    for client in [writer, target.connect("a1").await] {
        assert_eq!(text_of(&client, TOTALS).await, format!("{rows} {rows} {rows} bigint"));
        assert_eq!(
            text_of(&client, SETTINGS).await,
            "{fillfactor=70} f {fillfactor=50} t m f 100000000000000000000.0"
        );
    }
}
