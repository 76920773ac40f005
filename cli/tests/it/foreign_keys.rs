//! Foreign keys in a cluster of real processes: writers that race at several access nodes, and backups.

use futures::future::join_all;
use tokio_postgres::{Client, error::SqlState};

use crate::cluster::{Cluster, run_ok};

/// Number of devices that are deleted while rows for them arrive.
const DEVICES: i32 = 8;

/// Inserts rows for each device until the foreign key refuses them.
async fn write_until_refused(client: Client) {
    for device in 1..=DEVICES {
        let error = loop {
            if let Err(error) =
                client.execute("INSERT INTO m VALUES (1, $1), (1, 0)", &[&device]).await
            {
                break error;
            }
        };
        let error = error.as_db_error().expect("the server has refused it");
        assert_eq!(error.code(), &SqlState::FOREIGN_KEY_VIOLATION, "{error}");
        assert_eq!(
            [error.schema(), error.table(), error.constraint()],
            ["public", "m", "m_device_fkey"].map(Some)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_that_race_with_deletes_leave_no_orphan() {
    let cluster = Cluster::start(3, 1);
    let client = cluster.connect("a1").await;
    let sql = format!(
        "CREATE TABLE devices (id int PRIMARY KEY); INSERT INTO devices SELECT generate_series(0, {DEVICES});
         CREATE TABLE m (time int NOT NULL, device int); SELECT create_hypertable('m', 'time', chunk_time_interval => 10)"
    );
    client.batch_execute(&sql).await.unwrap();
    let writers = join_all(["a1", "a2", "a2", "a2", "a3"].map(|node| cluster.connect(node))).await;
    let deleting = async {
        client
            .batch_execute(
                "ALTER TABLE m ADD FOREIGN KEY (device) REFERENCES devices ON DELETE CASCADE",
            )
            .await
            .unwrap();
        for device in 1..=DEVICES {
            while client
                .execute("SELECT FROM m WHERE device = $1 LIMIT 1", &[&device])
                .await
                .unwrap()
                == 0
            {}
            client.execute("DELETE FROM devices WHERE id = $1", &[&device]).await.unwrap();
        }
    };
    tokio::join!(deleting, join_all(writers.into_iter().map(write_until_refused)));
    let last = client.query_one("SELECT max(device) FROM m", &[]).await.unwrap();
    assert_eq!(last.get::<_, i32>(0), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_that_lock_or_update_the_parent_of_their_rows_do_not_deadlock() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let sql = "CREATE TABLE p (id int PRIMARY KEY, n int); INSERT INTO p VALUES (1, 0); CREATE TABLE c (p int REFERENCES p)";
    client.batch_execute(sql).await.unwrap();
    let write = async |sql: &str| {
        let writer = cluster.connect("a1").await;
        for _ in 0..6 {
            writer.batch_execute(sql).await.expect(sql);
        }
    };
    let scripts = [
        "SELECT FROM p FOR UPDATE; INSERT INTO c VALUES (1); UPDATE p SET n = n + 1",
        "INSERT INTO c VALUES (1); UPDATE p SET n = n + 1",
        "UPDATE p SET n = n + 1; INSERT INTO c VALUES (1)",
    ];
    join_all(scripts.repeat(2).into_iter().map(|sql| Box::pin(write(sql)))).await;
    assert_eq!(client.execute("SELECT FROM c, p WHERE n = 36", &[]).await.unwrap(), 36);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_restored_after_the_rows() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let sql = r#"CREATE TABLE p (id int PRIMARY KEY, best int); CREATE UNIQUE INDEX ON p (best);
        CREATE TABLE c (id int PRIMARY KEY REFERENCES c,
            "order" bigint REFERENCES p (best) MATCH FULL ON DELETE SET NULL ("order") INITIALLY DEFERRED);
        INSERT INTO p VALUES (1, 1), (2, 9); INSERT INTO c VALUES (1, 1);
        ALTER TABLE p ADD FOREIGN KEY (best) REFERENCES c ON UPDATE CASCADE NOT VALID"#;
    client.batch_execute(sql).await.unwrap();
    let keys = async || -> Vec<String> {
        let sql = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f' ORDER BY conname";
        client.query(sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
    };
    let before = keys().await;
    assert_eq!(before.len(), 3);
    let root = tempfile::tempdir().unwrap();
    let paths = ["whole", "part", "edited.sql"].map(|name| root.path().join(name));
    let [whole, part, edited] = paths.each_ref().map(|path| path.to_str().unwrap());
    let dir = cluster.dir().to_str().unwrap();
    run_ok(&["backup", "create", "--to", whole, "--dir", dir]);
    let said = run_ok(&["backup", "create", "--to", part, "--table", "c", "--dir", dir]);
    assert!(said.contains("left out") && said.contains("c_order_fkey"), "{said}");

    // The edited schema claims that all rows satisfy their keys, as after an accepted loss.
    let schema = std::fs::read_to_string(paths[0].join("schema.sql")).unwrap();
    std::fs::write(edited, schema.replace(" NOT VALID", "")).unwrap();
    client.batch_execute("DROP TABLE p, c").await.unwrap();
    let said = run_ok(&["backup", "restore", "--from", whole, "--schema", edited, "--dir", dir]);
    assert!(said.contains("is NOT VALID now"), "{said}");
    assert_eq!(keys().await, before);

    client.batch_execute("DROP TABLE p, c").await.unwrap();
    run_ok(&["backup", "restore", "--from", part, "--dir", dir]);
    assert_eq!(keys().await, before[..1]);
}
