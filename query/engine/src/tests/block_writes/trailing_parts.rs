//! Reservations that only the first replica holds when their statement ends.

use hypertide_write::refusal_backoff::WriteAssumption;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::must;
use crate::{Session, tests::cluster::Cluster};

const TABLE: [&str; 2] = [
    "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, n int)",
    "INSERT INTO t SELECT n, 'm' || n, 0 FROM generate_series(1, 200) n",
];

/// Creates the table, whose first replica must lie on the node with this name.
fn create(cluster: &Cluster, first: &str) -> Session {
    let mut session = cluster.session();
    TABLE.iter().for_each(|sql| _ = must(cluster, &mut session, sql));
    let image = cluster.engine.catalog.image();
    let table = image.catalog.tables().find(|own| own.name == "t").unwrap();
    let replicas = &image.catalog.chunks_of(table.id).next().unwrap().in_sync;
    assert!(replicas.len() > 1);
    assert_eq!(image.catalog.data_node(replicas[0].node).unwrap().name, first);
    session
}

fn count_lacking(session: &Session) -> usize {
    session.block.writer().unwrap().footprint().lacking_parts
}

fn assert_held(cluster: &Cluster, sql: &str) {
    let mut rival = cluster.session();
    ["SET lock_timeout = 50", "BEGIN"].iter().for_each(|sql| _ = must(cluster, &mut rival, sql));
    let output = cluster.run(&mut rival, sql);
    assert!(output.contains("55P03"), "{sql}: {output}");
}

#[test]
fn statements_wait_only_for_the_first_replica() {
    let cluster = Cluster::start(3);
    let mut session = create(&cluster, "dn1");
    must(&cluster, &mut session, "BEGIN");
    for (sql, lacking) in [
        ("SELECT FROM t WHERE mail > 'm' ORDER BY mail LIMIT 1 FOR UPDATE SKIP LOCKED", 1),
        ("DELETE FROM t WHERE id = 1", 2),
        ("SELECT count(*) FROM t", 2),
        ("UPDATE t SET n = 1 WHERE mail = 'm2'", 3),
        ("UPDATE t SET n = 1 WHERE id = 3 AND n = 0", 4),
        // It needs the buffered rows, which go to all replicas.
        ("SELECT sum(n) FROM t", 0),
    ] {
        must(&cluster, &mut session, sql);
        assert_eq!(count_lacking(&session), 2 * lacking, "{sql}");
    }
    let backlog = (10..190).map(|id| {
        must(&cluster, &mut session, &format!("DELETE FROM t WHERE id = {id}"));
        count_lacking(&session)
    });
    assert_eq!(backlog.max(), Some(2 * 64));
    must(&cluster, &mut session, "COMMIT");
    let sums = must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t");
    assert_eq!(sums, "count|sum\n19|2\nSELECT 1\n");
}

#[test]
fn a_join_at_each_replica_sees_the_deletes_of_its_block() {
    let cluster = Cluster::start(3);
    let mut session = create(&cluster, "dn1");
    for sql in [
        "CREATE TABLE r (time timestamptz NOT NULL, device int)",
        "SELECT create_distributed_hypertable('r', 'time', 'device', replication_factor => 1)",
        "INSERT INTO r SELECT '2026-01-01', 1 + n % 200 FROM generate_series(1, 4000) n",
        "BEGIN",
    ] {
        must(&cluster, &mut session, sql);
    }
    let join = "SELECT count(*) FROM r JOIN t ON id = device";
    let plan = must(&cluster, &mut session, &format!("EXPLAIN VERBOSE {join}"));
    assert!(plan.find("dn3]") < plan.find("JoinExec") && plan.contains("dn3]"), "{plan}");
    for id in 1..=10 {
        must(&cluster, &mut session, &format!("DELETE FROM t WHERE mail = 'm{id}'"));
        // A competitor asks all replicas at once, and for a moment gets the later ones.
        let upsert = format!("INSERT INTO t VALUES ({id}) ON CONFLICT (id) DO UPDATE SET n = 1");
        let count = std::thread::scope(|scope| {
            scope.spawn(|| assert_held(&cluster, &upsert));
            must(&cluster, &mut session, join)
        });
        assert_eq!(count, format!("count\n{}\nSELECT 1\n", 4000 - 20 * id));
    }
    assert_eq!(count_lacking(&session), 2 * 10);
}

#[test]
fn an_idle_holder_outlasts_the_first_replica() {
    let mut cluster = Cluster::start(0);
    let first = cluster.start_node_apart("first", 0);
    cluster.add_node("second");
    let mut session = create(&cluster, "first");
    for sql in ["BEGIN", "DELETE FROM t WHERE mail = 'm1'", "UPDATE t SET n = 1 WHERE id = 2"] {
        must(&cluster, &mut session, sql);
    }
    assert_eq!(count_lacking(&session), 2);
    drop(first);
    // It waits until the dead replica has left.
    must(&cluster, &mut cluster.session(), "UPDATE t SET n = 10 WHERE id = 3");
    assert_held(&cluster, "UPDATE t SET n = 100 WHERE id = 1");
    assert_held(&cluster, "DELETE FROM t WHERE mail = 'm2'");
    must(&cluster, &mut session, "COMMIT");
    let sums = must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t");
    assert_eq!(sums, "count|sum\n199|11\nSELECT 1\n");
}

#[test]
fn a_first_replica_that_has_lost_a_reservation_does_not_give_its_row_away() {
    let mut cluster = Cluster::start(0);
    let first = cluster.start_lazy_node();
    cluster.add_node("second");
    let mut session = create(&cluster, "lazy");
    for sql in ["BEGIN", "UPDATE t SET n = 1 WHERE id = 1", "SELECT sum(n) FROM t"] {
        must(&cluster, &mut session, sql);
    }
    let _first = cluster.cut_power(first);
    assert_held(&cluster, "UPDATE t SET n = 100 WHERE id = 1");
    must(&cluster, &mut session, "COMMIT");
    assert_eq!(must(&cluster, &mut session, "SELECT sum(n) FROM t"), "sum\n1\nSELECT 1\n");
}

#[test]
fn inserts_stop_asking_a_restarted_replica_to_vouch() {
    let mut cluster = Cluster::start(0);
    let first = cluster.start_lazy_node();
    cluster.add_node("second");
    let mut session = create(&cluster, "lazy");
    let image = cluster.engine.catalog.image();
    let table = image.catalog.tables().find(|own| own.name == "t").unwrap().id;
    let backoff = cluster.engine.write_context().backoff.clone();
    let mut insert = |cluster: &Cluster, id| {
        must(cluster, &mut session, "BEGIN");
        must(cluster, &mut session, &format!("INSERT INTO t VALUES ({id})"));
        let lacking = count_lacking(&session);
        must(cluster, &mut session, "COMMIT");
        (lacking, backoff.admit_write(table, WriteAssumption::Witness))
    };
    assert_eq!(insert(&cluster, 201), (1, true));
    let _first = cluster.cut_power(first);
    assert_eq!(insert(&cluster, 202), (0, false));
}

#[test]
fn holders_of_a_shared_lock_all_commit_their_changes_of_other_rows() {
    let cluster = Cluster::start(3);
    let mut session = create(&cluster, "dn1");
    let work = |id: usize| {
        let mut own = cluster.session();
        let lock = format!("SELECT FROM t WHERE id = 1 FOR {}", ["SHARE", "KEY SHARE"][id % 2]);
        let update = format!("UPDATE t SET n = n + 1 WHERE id = {id}");
        for sql in ["BEGIN", &lock, &update, "COMMIT"].repeat(25) {
            must(&cluster, &mut own, sql);
        }
    };
    std::thread::scope(|scope| (2..8).for_each(|id| _ = scope.spawn(move || work(id))));
    assert_eq!(must(&cluster, &mut session, "SELECT sum(n) FROM t"), "sum\n150\nSELECT 1\n");
}

#[test]
fn new_keys_and_upserts_trail_too() {
    let cluster = Cluster::start(3);
    let mut session = create(&cluster, "dn1");
    must(&cluster, &mut session, "BEGIN");
    for (sql, lacking) in [
        ("INSERT INTO t VALUES (201, 'm201', 1)", 1),
        ("INSERT INTO t VALUES (202, 'm202', 1), (203, 'm203', 1)", 2),
        ("INSERT INTO t VALUES (204, 'm204', 1) ON CONFLICT DO NOTHING", 3),
        ("SELECT sum(n) FROM t", 0),
        // After a query, the row travels with its reservation.
        ("INSERT INTO t VALUES (205, 'm205', 1)", 2),
        ("SELECT n FROM t WHERE mail = 'm205'", 2),
    ] {
        must(&cluster, &mut session, sql);
        assert_eq!(count_lacking(&session), 2 * lacking, "{sql}");
    }
    assert_held(&cluster, "INSERT INTO t VALUES (205, 'other', 0)");
    assert_held(&cluster, "INSERT INTO t VALUES (300, 'm205', 0)");
    let backlog = (301..450).map(|id| {
        must(&cluster, &mut session, &format!("INSERT INTO t VALUES ({id}, NULL, 0)"));
        count_lacking(&session)
    });
    assert_eq!(backlog.max(), Some(2 * 64));
    // The first upsert finds that its key is not new.
    let upsert = |id| format!("INSERT INTO t VALUES ({id}) ON CONFLICT (id) DO UPDATE SET n = 10");
    for sql in [&upsert(1), "COMMIT", "BEGIN", &upsert(2)] {
        must(&cluster, &mut session, sql);
    }
    assert_eq!(count_lacking(&session), 2);
    assert_held(&cluster, &upsert(2));
    must(&cluster, &mut session, "COMMIT");
    let sums = must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t");
    assert_eq!(sums, "count|sum\n354|25\nSELECT 1\n");
}

#[test]
fn a_new_key_outlasts_the_first_replica() {
    let mut cluster = Cluster::start(0);
    let first = cluster.start_node_apart("first", 0);
    cluster.add_node("second");
    let mut session = create(&cluster, "first");
    for sql in ["BEGIN", "INSERT INTO t VALUES (201, 'm201', 1)"] {
        must(&cluster, &mut session, sql);
    }
    assert_eq!(count_lacking(&session), 1);
    drop(first);
    // It waits until the dead replica has left.
    must(&cluster, &mut cluster.session(), "UPDATE t SET n = 10 WHERE id = 3");
    assert_held(&cluster, "INSERT INTO t VALUES (202, 'm201', 100)");
    must(&cluster, &mut session, "COMMIT");
    let sums = must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t");
    assert_eq!(sums, "count|sum\n201|11\nSELECT 1\n");
}

#[test]
fn rows_that_have_moved_to_a_file_do_not_trail() {
    let cluster = Cluster::with_memory(2, 8 << 20);
    let mut session = create(&cluster, "dn1");
    for sql in ["CREATE TABLE wide (id int PRIMARY KEY, data text)", "BEGIN"] {
        must(&cluster, &mut session, sql);
    }
    let mut kept_bytes = 0;
    let spooling = (0..60).find(|id| {
        let data = (0..5000).map(|at| format!("{:016x}", xxh3_64_with_seed(&[*id], at)));
        must(&cluster, &mut session, "SELECT n FROM t WHERE id = 1");
        must(
            &cluster,
            &mut session,
            &format!("INSERT INTO wide VALUES ({id}, '{}')", data.collect::<String>()),
        );
        let now = session.block.writer().unwrap().footprint().kept_bytes;
        std::mem::replace(&mut kept_bytes, now) > now
    });
    assert!(spooling.is_some());
    assert_eq!(count_lacking(&session), 0);
}
