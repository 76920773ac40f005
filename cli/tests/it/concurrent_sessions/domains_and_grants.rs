//! Changes of domains, types and privileges at one access node, while sessions of another one use them.

use std::cell::Cell;

use tokio_postgres::types::{Kind, Type};

use super::{SUCCESS, count, run, sqlstate};
use crate::cluster::{Cluster, run_ok};

#[tokio::test(flavor = "multi_thread")]
async fn no_row_slips_past_a_new_constraint_and_a_restore_keeps_it() {
    let cluster = Cluster::start(2, 1);
    let owner = cluster.connect("a1").await;
    let writer = cluster.connect("a2").await;
    run(&owner, "CREATE SEQUENCE s; CREATE DOMAIN id AS bigint DEFAULT nextval('s') NOT NULL; CREATE DOMAIN d AS id;
    CREATE TABLE t (time id, v int); SELECT create_hypertable('t', 'time', chunk_time_interval => 1000); INSERT INTO t (v) VALUES (1)").await;
    let flight = cluster.endpoint("a2", "flight");
    run_ok(&["sql", "--flight", &flight, "-c", "ALTER TABLE t ALTER v TYPE d"]);
    let is_altered = Cell::new(false);
    let alter = async {
        run(&owner, "ALTER DOMAIN d ADD CHECK (VALUE > 1) NOT VALID").await;
        let rows = count(&owner, "t").await;
        is_altered.set(true);
        rows
    };
    let insert = "INSERT INTO t (v) VALUES (1)";
    let write = async {
        while !is_altered.get() {
            let state = sqlstate(&writer, insert).await;
            assert!([SUCCESS, "23514"].contains(&state.as_str()), "{state}");
        }
    };
    let (rows, ()) = tokio::join!(alter, write);

    let oid = owner.query_one("SELECT 'd'::regtype::oid", &[]).await.unwrap().get(0);
    let domain = Type::new("d".into(), oid, Kind::Domain(Type::INT8), "public".into());
    let typed = writer.prepare_typed("SELECT $1", &[domain]).await.unwrap();
    assert_eq!(writer.query_one(&typed, &[&2_i64]).await.unwrap().get::<_, i64>(0), 2);
    let error = writer.query(&typed, &[&1_i64]).await.unwrap_err();
    let error = error.as_db_error().unwrap();
    assert_eq!((error.datatype(), error.constraint()), (Some("d"), Some("d_check")));

    let root = tempfile::tempdir().unwrap();
    let backup = root.path().join("backup");
    let [backup, dir] = [backup.as_path(), cluster.dir()].map(|path| path.to_str().unwrap());
    run_ok(&["backup", "create", "--to", backup, "--dir", dir]);
    run(&owner, "DROP TABLE t; DROP DOMAIN id, d; DROP SEQUENCE s").await;
    run_ok(&["backup", "restore", "--from", backup, "--dir", dir]);
    assert_eq!(sqlstate(&writer, insert).await, "23514");
    run(&writer, "INSERT INTO t DEFAULT VALUES").await;
    assert_eq!(count(&owner, "(SELECT DISTINCT time FROM t) AS times").await, rows + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_and_revocations_count_at_once_on_other_access_nodes() {
    let cluster = Cluster::start(3, 1);
    let admin = cluster.connect("a1").await;
    run(&admin, "CREATE ROLE team; CREATE ROLE ann IN ROLE team; CREATE SCHEMA s; CREATE TABLE s.t (id int); CREATE TABLE s.k (id int PRIMARY KEY);
    CREATE SEQUENCE s.q; GRANT USAGE ON SCHEMA s TO team; GRANT ALL ON s.t, s.k, s.q TO team").await;
    let upsert = "INSERT INTO s.k VALUES (1) ON CONFLICT (id) DO NOTHING";
    for node in ["a2", "a3"] {
        let client = cluster.connect(node).await;
        run(&client, "SET ROLE ann").await;
        for sql in [
            "SELECT * FROM s.t WHERE id = 1",
            "INSERT INTO s.t VALUES (1)",
            upsert,
            "DELETE FROM s.k WHERE id = 1",
            "SELECT nextval('s.q')",
            "TRUNCATE s.t",
        ] {
            for (right, role) in
                [("ALL ON s.t, s.k, s.q", "team"), ("USAGE ON SCHEMA s", "team"), ("team", "ann")]
            {
                run(&admin, &format!("REVOKE {right} FROM {role}")).await;
                assert_eq!(sqlstate(&client, sql).await, "42501", "{sql} without {right}");
                run(&admin, &format!("GRANT {right} TO {role}")).await;
                // The repetition fills the caches.
                run(&client, sql).await;
                run(&client, sql).await;
            }
        }
    }
    run(
        &admin,
        &format!("CREATE ROLE loader IN ROLE pg_write_all_data; SET ROLE loader; {upsert}"),
    )
    .await;
}
