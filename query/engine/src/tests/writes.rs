//! Tests writes to chunks on data nodes that are dead or whose disk is full.

use crate::tests::cluster::Cluster;

/// Creates a table with one replica of each chunk, and a chunk for each of two weeks on different nodes.
fn weeks(cluster: &Cluster) {
    let mut session = cluster.session();
    for sql in [
        "CREATE TABLE weeks (time timestamptz NOT NULL, x bigint)",
        "SELECT create_distributed_hypertable('weeks', 'time', replication_factor => 1)",
        "INSERT INTO weeks VALUES ('2026-01-01', 1), ('2026-02-01', 2)",
    ] {
        let out = cluster.run(&mut session, sql);
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
}

#[test]
fn rows_for_a_dead_data_node_go_to_a_new_chunk() {
    let cluster = Cluster::start(1);
    let dead = cluster.start_node_apart("dn2", 0);
    weeks(&cluster);
    drop(dead);
    let mut session = cluster.session();
    // A row for each week, so that one of them belongs to the dead node.
    let insert = "INSERT INTO weeks VALUES ('2026-01-02', 3), ('2026-02-02', 4)";
    for (sql, tag) in [("BEGIN", "BEGIN\n"), (insert, "INSERT 0 2\n"), ("COMMIT", "COMMIT\n")] {
        assert_eq!(cluster.run(&mut session, sql), tag);
    }
    assert_eq!(cluster.run(&mut session, insert), "INSERT 0 2\n");
}

#[test]
fn a_full_data_node_does_not_stop_the_writes_of_others() {
    let cluster = Cluster::start(2);
    let _full = cluster.start_node_apart("dn3", u64::MAX);
    let mut session = cluster.session();
    let mut run = |sql: &str| cluster.run(&mut session, sql);
    run("CREATE TABLE devices (id bigint, name text)");
    assert_eq!(run("INSERT INTO devices VALUES (1, 'one')"), "INSERT 0 1\n");
    run("CREATE TABLE days (time timestamptz NOT NULL, x bigint)");
    run("SELECT create_distributed_hypertable('days', 'time', replication_factor => 2)");
    let insert = "INSERT INTO days SELECT '2026-01-01'::timestamptz + n * interval '7 days', n \
                  FROM generate_series(1, 6) AS t(n)";
    assert_eq!(run(insert), "INSERT 0 6\n");

    run("CREATE TABLE only_there (time timestamptz NOT NULL, x bigint)");
    run("SELECT create_distributed_hypertable('only_there', 'time', data_nodes => ARRAY['dn3'])");
    let refused = run("INSERT INTO only_there VALUES ('2026-01-01', 1)");
    assert!(refused.starts_with("ERROR 53100: ") && refused.contains("dn3"), "{refused}");
}
