//! Ordered appends and lookups compared with the search by a query, and with competing writers.

use hypertide_write::refusal_backoff::WriteAssumption;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Session, tests::cluster::Cluster};

fn must(cluster: &Cluster, session: &mut Session, sql: &str) -> String {
    let output = cluster.run(session, sql);
    assert!(!output.contains("ERROR"), "{sql}: {output}");
    output
}

fn start_with_table(series_type: &str) -> (Cluster, Session) {
    let cluster = Cluster::start(3);
    let mut session = cluster.session();
    for sql in [
        &format!(
            "CREATE TABLE t (dev {series_type}, time bigint NOT NULL, v numeric, UNIQUE (dev, time))"
        ),
        "SELECT create_distributed_hypertable('t', 'time', 'dev', 2, chunk_time_interval => 100000, replication_factor => 2)",
        "ALTER TABLE t SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev')",
    ] {
        must(&cluster, &mut session, sql);
    }
    (cluster, session)
}

/// Lets the next write be optimistic again; returns true if an ordered append had been refused.
fn end_backoff(cluster: &Cluster) -> bool {
    let image = cluster.engine.catalog.image();
    let Some(table) = image.catalog.chunks().next().map(|chunk| chunk.table) else { return false };
    let mut was_refused = false;
    while !cluster.engine.backoff.admit_write(table, WriteAssumption::NewKeys) {
        was_refused = true;
    }
    was_refused
}

/// Returns a random statement. Its rows are mostly near the newest time, which grows with `step`.
fn random_statement(step: u64, below: &mut impl FnMut(u64) -> u64) -> String {
    let keys: Vec<(u64, u64)> = (0..=below(5))
        .map(|_| (below(5), if below(4) == 0 { below(step + 1) } else { step + below(3) }))
        .collect();
    let row = |(dev, time): &(u64, u64)| match dev {
        0 => format!("(NULL, {time}, {step})"),
        _ => format!("('{dev}', {time}, {step}.50)"),
    };
    let insert =
        format!("INSERT INTO t VALUES {}", keys.iter().map(row).collect::<Vec<_>>().join(", "));
    let (dev, time) = keys[0];
    match below(20) {
        0..3 => insert,
        3..7 => format!("{insert} ON CONFLICT DO NOTHING RETURNING *"),
        7..11 => format!(
            "{insert} ON CONFLICT (time, dev) DO UPDATE SET v = t.v + excluded.v RETURNING *"
        ),
        11 => format!("COPY t (dev, time) FROM STDIN (FORMAT csv) <<< {dev},{time}"),
        12 => format!(
            "UPDATE t SET time = time + 3 WHERE dev = '{dev}' AND time = (SELECT max(time) FROM t WHERE dev = '{dev}')"
        ),
        13 => format!("DELETE FROM t WHERE dev = '{dev}' AND time >= {time} - 3"),
        14 => "SELECT count(compress_chunk(c, true)) FROM show_chunks('t') AS c".to_owned(),
        15 => "BEGIN".to_owned(),
        16 => "ROLLBACK".to_owned(),
        17 => format!("ALTER TABLE t ADD COLUMN c{step} interval DEFAULT '1 day'"),
        _ => "COMMIT".to_owned(),
    }
}

#[test]
fn replicas_find_the_same_keys_as_a_query() {
    for (seed, series_type) in [(1, "text"), (2, "smallint")] {
        let (fast, mut fast_session) = start_with_table(series_type);
        let (general, mut general_session) = start_with_table(series_type);
        must(&general, &mut general_session, "SET hypertide.enable_pushdown = off");
        let mut draws = 0_u64;
        let mut below = |end| {
            draws += 1;
            xxh3_64_with_seed(&draws.to_le_bytes(), seed) % end
        };
        let mut compare = |sql: &str| {
            let expected = general.run(&mut general_session, sql);
            assert!(!expected.contains("XX000"), "{sql}: {expected}");
            assert_eq!(fast.run(&mut fast_session, sql), expected, "seed {seed}: {sql}");
        };
        let mut refusals = 0;
        for step in 0..120 {
            compare(&random_statement(step, &mut below));
            refusals += u32::from(end_backoff(&fast));
            if below(8) == 0 {
                fast.flush();
            }
        }
        compare("COMMIT");
        compare("SELECT * FROM t ORDER BY dev, time, v");
        assert!(refusals > 3 && !end_backoff(&general), "{refusals} refusals");
    }
}

#[test]
fn writers_of_different_keys_do_not_wait_for_each_other() {
    let (cluster, mut first) = start_with_table("int");
    let mut second = cluster.session();
    must(&cluster, &mut first, "INSERT INTO t VALUES (1, 99999)");
    for (start, session) in [&mut first, &mut second].into_iter().enumerate() {
        must(&cluster, session, "BEGIN");
        must(
            &cluster,
            session,
            &format!("INSERT INTO t SELECT 1, generate_series({start}, 19999, 2)"),
        );
    }
    assert!(!end_backoff(&cluster), "late rows with new keys are appended");
    must(&cluster, &mut first, "COMMIT");
    must(&cluster, &mut second, "COMMIT");
    assert!(must(&cluster, &mut first, "SELECT count(*) FROM t").contains("\n20001\n"));
}

#[test]
fn an_ordered_append_and_a_searching_writer_exclude_each_other() {
    let (cluster, mut holder) = start_with_table("int");
    let mut other = cluster.session();
    must(&cluster, &mut other, "INSERT INTO t VALUES (1, 0)");
    must(&cluster, &mut other, "SET lock_timeout = 20");
    for (time, of_holder, of_other) in [(1, "on", "off"), (2, "off", "on"), (3, "on", "on")] {
        let insert = format!("INSERT INTO t VALUES (1, {time})");
        must(&cluster, &mut holder, &format!("SET hypertide.enable_pushdown = {of_holder}"));
        must(&cluster, &mut other, &format!("SET hypertide.enable_pushdown = {of_other}"));
        end_backoff(&cluster);
        must(&cluster, &mut holder, "BEGIN");
        must(&cluster, &mut holder, &insert);
        assert!(cluster.run(&mut other, &insert).contains("55P03"));
        must(&cluster, &mut holder, "COMMIT");
        end_backoff(&cluster);
        assert!(cluster.run(&mut other, &insert).contains("23505"));
    }
    must(&cluster, &mut other, "BEGIN ISOLATION LEVEL REPEATABLE READ");
    must(&cluster, &mut other, "SELECT count(*) FROM t");
    end_backoff(&cluster);
    must(&cluster, &mut holder, "INSERT INTO t VALUES (1, 4)");
    assert!(
        cluster
            .run(&mut other, "INSERT INTO t VALUES (1, 4) ON CONFLICT DO NOTHING")
            .contains("40001")
    );
}

#[test]
fn a_first_change_that_meets_a_held_row_starts_over() {
    let cluster = Cluster::start(3);
    let (mut holder, mut other) = (cluster.session(), cluster.session());
    must(&cluster, &mut holder, "CREATE TABLE t (id int PRIMARY KEY, n int)");
    must(&cluster, &mut holder, "INSERT INTO t VALUES (1, 0), (2, 0)");
    must(&cluster, &mut other, "SET lock_timeout = 20");
    let table = cluster.engine.catalog.image().catalog.table_named("public", "t").unwrap().id;
    let count_skipped = || {
        let is_skipped =
            || !cluster.engine.backoff.admit_write(table, WriteAssumption::NoCompetitor);
        std::iter::repeat_with(is_skipped).take_while(|skipped| *skipped).count()
    };
    for change in [
        "UPDATE t SET n = n + 10 WHERE id = 1",
        "DELETE FROM t WHERE id = 1",
        "INSERT INTO t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + 10",
    ] {
        must(&cluster, &mut holder, "BEGIN");
        must(&cluster, &mut holder, "UPDATE t SET n = n + 1 WHERE id = 1");
        assert_eq!(count_skipped(), 0, "nobody competes with the holder");
        must(&cluster, &mut other, "BEGIN");
        must(&cluster, &mut other, "SAVEPOINT s");
        assert!(cluster.run(&mut other, change).contains("55P03"), "{change}");
        assert!(count_skipped() > 0, "{change} has tried one round");
        must(&cluster, &mut other, "ROLLBACK TO s");
        must(&cluster, &mut other, "UPDATE t SET n = n + 100 WHERE id = 2");
        must(&cluster, &mut other, "COMMIT");
        must(&cluster, &mut holder, "COMMIT");
    }
    assert!(must(&cluster, &mut other, "SELECT * FROM t ORDER BY id").contains("1|3\n2|300\n"));
}

#[test]
fn computed_keys_follow_their_table_and_its_functions() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    let function =
        |body| format!("CREATE OR REPLACE FUNCTION f(w text) RETURNS text IMMUTABLE RETURN {body}");
    for (sql, is_refused) in [
        ("CREATE TABLE t (w text)", false),
        ("CREATE UNIQUE INDEX i ON t (lower(w))", false),
        ("INSERT INTO t VALUES ('ab')", false),
        ("INSERT INTO t VALUES ('AB')", true),
        ("DROP INDEX i", false),
        ("CREATE UNIQUE INDEX i ON t (left(w, 1))", false),
        ("INSERT INTO t VALUES ('AB')", false),
        ("INSERT INTO t VALUES ('ac')", true),
        ("DROP INDEX i", false),
        (&function("w"), false),
        ("CREATE UNIQUE INDEX i ON t (f(w))", false),
        ("INSERT INTO t VALUES ('c')", false),
        ("DELETE FROM t", false),
        (&function("upper(w)"), false),
        ("INSERT INTO t VALUES ('c'), ('C')", true),
    ] {
        let output = cluster.run(&mut session, sql);
        assert_eq!(
            (output.contains("ERROR"), output.contains("23505")),
            (is_refused, is_refused),
            "{sql}: {output}"
        );
    }
}

#[test]
fn a_refused_append_keeps_the_earlier_rows_of_its_transaction() {
    let (cluster, mut session) = start_with_table("int");
    for sql in [
        "CREATE TABLE log (n int)",
        "INSERT INTO t VALUES (1, 1)",
        "INSERT INTO log VALUES (1)",
        "BEGIN",
        "INSERT INTO log VALUES (2)",
        "INSERT INTO t VALUES (1, 1) ON CONFLICT DO NOTHING",
        "COMMIT",
        "WITH logged AS (INSERT INTO log VALUES (3)) INSERT INTO t VALUES (1, 1) ON CONFLICT DO NOTHING",
    ] {
        end_backoff(&cluster);
        must(&cluster, &mut session, sql);
    }
    assert!(must(&cluster, &mut session, "SELECT sum(n) FROM log").contains("\n6\n"));
}
