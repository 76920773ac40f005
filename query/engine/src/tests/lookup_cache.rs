//! Lookups that the access node answers by itself while their table is unchanged.

use super::cluster::Cluster;
use crate::Session;

const QUERY: &str = "SELECT * FROM t WHERE id = 1";

fn run_all(cluster: &Cluster, session: &mut Session, statements: &[&str]) {
    for sql in statements {
        let output = cluster.run(session, sql);
        assert!(!output.contains("ERROR"), "{sql}: {output}");
    }
}

fn create(cluster: &Cluster) -> Session {
    let mut session = cluster.session();
    let table =
        ["CREATE TABLE t (id int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 0), (2, 0)"];
    run_all(cluster, &mut session, &table);
    session
}

/// Runs a query until it is compiled and its reply is cached, and returns its rows.
fn read_often(cluster: &Cluster, session: &mut Session, sql: &str) -> String {
    let outputs = [0; 5].map(|_| cluster.run(session, sql));
    assert!(outputs.iter().all(|output| *output == outputs[0]), "{outputs:?}");
    let lines: Vec<_> = outputs[0].lines().collect();
    lines[1..lines.len() - 1].join(" ")
}

#[test]
fn a_repeated_lookup_needs_no_data_node() {
    let mut cluster = Cluster::start(0);
    let node = cluster.start_node_apart("only", 0);
    let mut session = create(&cluster);
    assert_eq!(read_often(&cluster, &mut session, QUERY), "1|0");
    assert_eq!(read_often(&cluster, &mut session, "SELECT * FROM t WHERE id = 3"), "");
    drop(node);
    let before = cluster.engine.lookups.stats().hits;
    assert_eq!(read_often(&cluster, &mut cluster.session(), QUERY), "1|0");
    assert_eq!(read_often(&cluster, &mut cluster.session(), "SELECT * FROM t WHERE id = 3"), "");
    assert_eq!(cluster.engine.lookups.stats().hits, before + 10);
    cluster.add_node("other");
    run_all(&cluster, &mut session, &["SET hypertide.enable_lookup_cache = off"]);
    assert!(cluster.run(&mut session, QUERY).contains("ERROR"));
}

#[test]
fn a_lookup_follows_each_change_of_its_table() {
    let cluster = Cluster::start(2);
    let (mut writer, mut reader) = (create(&cluster), cluster.session());
    for (change, rows) in [
        ("UPDATE t SET n = 1 WHERE id = 1", "1|1"),
        ("DELETE FROM t WHERE id = 1", ""),
        ("COPY t FROM STDIN <<< 1\\t2\\n", "1|2"),
        ("ALTER TABLE t ADD note text DEFAULT 'x'", "1|2|x"),
        ("ALTER TABLE t ALTER n TYPE numeric USING n + 0.5", "1|2.5|x"),
        ("DELETE FROM t", ""),
        ("INSERT INTO t VALUES (1, 3)", "1|3|x"),
        ("TRUNCATE t", ""),
        ("INSERT INTO t VALUES (1, 4)", "1|4|x"),
    ] {
        run_all(&cluster, &mut writer, &[change]);
        assert_eq!(read_often(&cluster, &mut reader, QUERY), rows, "{change}");
    }
    assert!(cluster.engine.lookups.stats().bytes > 0);
}

#[test]
fn transactions_neither_get_nor_leave_the_rows_of_another_snapshot() {
    let cluster = Cluster::start(2);
    let [mut own, mut old, mut other] = [create(&cluster), cluster.session(), cluster.session()];
    run_all(&cluster, &mut old, &["BEGIN ISOLATION LEVEL REPEATABLE READ"]);
    assert_eq!(read_often(&cluster, &mut old, QUERY), "1|0");
    run_all(&cluster, &mut own, &["BEGIN"]);
    for (change, rows, committed) in [
        ("UPDATE t SET n = 1 WHERE id = 1", "1|1", "1|0"),
        ("SAVEPOINT s", "1|1", "1|0"),
        ("DELETE FROM t WHERE id = 1", "", "1|0"),
        ("ROLLBACK TO s", "1|1", "1|0"),
        ("COMMIT", "1|1", "1|1"),
    ] {
        run_all(&cluster, &mut own, &[change]);
        assert_eq!(read_often(&cluster, &mut own, QUERY), rows, "{change}");
        assert_eq!(read_often(&cluster, &mut old, QUERY), "1|0", "{change}");
        assert_eq!(read_often(&cluster, &mut other, QUERY), committed, "{change}");
    }
}

#[test]
fn a_policy_applies_to_cached_rows() {
    let cluster = Cluster::start(1);
    let mut session = create(&cluster);
    let policy = [
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY own ON t USING (id = current_setting('app.id')::int)",
        "CREATE ROLE tenant IN ROLE pg_read_all_data",
    ];
    run_all(&cluster, &mut session, &policy);
    assert_eq!(read_often(&cluster, &mut session, QUERY), "1|0");
    for (id, rows) in [(1, "1|0"), (2, ""), (1, "1|0")] {
        run_all(&cluster, &mut session, &["SET ROLE tenant", &format!("SET app.id = {id}")]);
        assert_eq!(read_often(&cluster, &mut session, QUERY), rows);
    }
}

#[test]
fn a_table_that_changes_all_the_time_takes_no_room() {
    let cluster = Cluster::start(1);
    let mut session = create(&cluster);
    for _ in 0..10 {
        run_all(&cluster, &mut session, &["UPDATE t SET n = n + 1 WHERE id = 2", QUERY]);
    }
    assert_eq!(cluster.engine.lookups.stats().bytes, 0);
}
