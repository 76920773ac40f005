//! `WHERE CURRENT OF` beside other transactions, DDL and too many changed keys.

use std::sync::Arc;

use super::cluster::Cluster;
use crate::Session;

const CHANGE: &str = "UPDATE t SET v = 1 WHERE CURRENT OF c";

fn run_all(cluster: &Cluster, session: &mut Session, script: &[&str]) {
    for sql in script {
        let output = cluster.run(session, sql);
        assert!(!output.contains("ERROR"), "{sql}: {output}");
    }
}

fn create_table(cluster: &Cluster, session: &mut Session) {
    let script = [
        "CREATE TABLE t (id int PRIMARY KEY, v int)",
        "INSERT INTO t SELECT generate_series(1, 2000), 0",
        "CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
    ];
    run_all(cluster, session, &script);
}

#[test]
fn a_row_that_another_transaction_has_moved_is_an_error_also_behind_a_trigger() {
    let cluster = Cluster::start(1);
    let (mut session, mut other) = (cluster.session(), cluster.session());
    create_table(&cluster, &mut session);
    let open = "CREATE FUNCTION open_c() RETURNS void LANGUAGE plpgsql AS $$ DECLARE c refcursor := 'c'; \
        BEGIN OPEN c FOR SELECT * FROM t WHERE id = 1; MOVE c; \
        IF false THEN DELETE FROM t WHERE CURRENT OF c; END IF; END $$";
    run_all(&cluster, &mut session, &[open]);
    for setup in
        ["SELECT 1", "CREATE TRIGGER pass BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION pass()"]
    {
        run_all(&cluster, &mut session, &[setup, "BEGIN", "SELECT open_c()"]);
        run_all(&cluster, &mut other, &["UPDATE t SET id = 0 WHERE id = 1"]);
        let output = cluster.run(&mut session, CHANGE);
        assert!(output.contains("40001"), "{output}");
        run_all(&cluster, &mut session, &["ROLLBACK", "UPDATE t SET id = 1 WHERE id = 0"]);
    }
}

#[test]
fn a_cursor_that_has_lost_track_refuses_until_the_rollback_to_a_savepoint() {
    let mut cluster = Cluster::start(1);
    Arc::make_mut(&mut cluster.engine).config.memory_bytes = 1 << 20;
    let mut session = cluster.session();
    create_table(&cluster, &mut session);
    let open = [
        "BEGIN",
        "DECLARE c CURSOR FOR SELECT * FROM t WHERE id = 1 FOR UPDATE",
        "FETCH c",
        "SAVEPOINT s",
    ];
    run_all(&cluster, &mut session, &open);
    for (change, state) in
        [("UPDATE t SET id = -id", "53200"), ("ALTER TABLE t DROP CONSTRAINT t_pkey", "55006")]
    {
        run_all(&cluster, &mut session, &[change]);
        let output = cluster.run(&mut session, CHANGE);
        assert!(output.contains(state), "{change}: {output}");
        run_all(&cluster, &mut session, &["ROLLBACK TO s"]);
    }
    assert_eq!(cluster.run(&mut session, CHANGE).trim(), "UPDATE 1");
}

#[test]
fn a_loop_changes_more_wide_rows_than_its_share_of_the_memory_holds() {
    let mut cluster = Cluster::start(1);
    Arc::make_mut(&mut cluster.engine).config.memory_bytes = 1 << 20;
    let mut session = cluster.session();
    let script = [
        "CREATE TABLE t AS SELECT id, repeat('x', 3000) AS body, 0 AS v FROM generate_series(1, 50) id",
        "DO $$ DECLARE c CURSOR FOR SELECT id FROM t FOR UPDATE; BEGIN FOR r IN c LOOP \
         UPDATE t SET v = 1 WHERE CURRENT OF c; UPDATE t SET v = v + 1 WHERE CURRENT OF c; END LOOP; END $$",
    ];
    run_all(&cluster, &mut session, &script);
    assert_eq!(cluster.run(&mut session, "SELECT sum(v) FROM t").lines().nth(1), Some("100"));
}
