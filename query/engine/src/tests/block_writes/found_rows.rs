//! Rows that a block takes in one round although it does not name their primary key.

use std::{collections::BTreeSet, sync::Arc};

use super::must;
use crate::{Session, tests::cluster::Cluster};

/// Creates the table `t` anew, with 600 rows. That also ends the backoff after a refusal.
fn create(cluster: &Cluster, session: &mut Session) {
    for sql in [
        "DROP TABLE IF EXISTS t",
        "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, team int, n int)",
        "CREATE INDEX ON t (team)",
        "CREATE INDEX ON t (lower(mail))",
        "INSERT INTO t SELECT n, 'M' || n, n / 3, 0 FROM generate_series(599, 0, -1) n",
    ] {
        must(cluster, session, sql);
    }
}

fn count_taken(session: &Session) -> u64 {
    session.block.writer().map_or(0, |writer| writer.footprint().rows_taken_by_lookups)
}

fn list_held(cluster: &Cluster) -> String {
    let sql = "SELECT array_agg(id ORDER BY id) FROM t WHERE id NOT IN (SELECT id FROM t FOR UPDATE SKIP LOCKED)";
    must(cluster, &mut cluster.session(), sql).lines().nth(1).unwrap().to_owned()
}

#[test]
fn the_lookup_takes_exactly_the_rows_of_its_statement() {
    let cluster = Cluster::start(3);
    let mut session = cluster.session();
    create(&cluster, &mut session);
    for (sql, taken, held) in [
        ("UPDATE t SET n = 1 WHERE mail = 'M7'", 1, "{7}"),
        ("UPDATE t SET n = 1 WHERE lower(mail) = 'm7' RETURNING id", 1, "{7}"),
        ("UPDATE t SET n = 1 WHERE id IN (9, 2, 9999)", 2, "{2,9}"),
        ("UPDATE t SET n = 1 WHERE team = 2 AND (id = 6 OR mail LIKE '%8')", 2, "{6,8}"),
        ("UPDATE t SET n = (SELECT id FROM t WHERE mail = 'M1') WHERE mail = 'M2'", 1, "{2}"),
        ("DELETE FROM t WHERE team = (SELECT team FROM t WHERE id = 4)", 3, "{3,4,5}"),
        (
            "DELETE FROM t WHERE id = (SELECT id FROM t WHERE n = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)",
            2,
            "{0}",
        ),
        ("SELECT n FROM t WHERE mail = 'M7' FOR UPDATE NOWAIT", 1, "{7}"),
        (
            "SELECT n FROM t WHERE team < 5 ORDER BY team DESC, id LIMIT 1 OFFSET 1 FOR SHARE",
            2,
            "{12,13}",
        ),
        (
            "SELECT id AS job FROM t WHERE n = 0 ORDER BY team, job DESC LIMIT 2 FOR UPDATE SKIP LOCKED",
            2,
            "{1,2}",
        ),
        ("UPDATE t SET mail = 'new' WHERE mail = 'M7'", 0, "{7}"),
        ("UPDATE t SET n = 1 WHERE id + n = 7", 1, "{7}"),
        ("DELETE FROM t WHERE id = 7 OR lower(mail) = 'm9'", 2, "{7,9}"),
        ("DELETE FROM t WHERE (team, id) IN ((2, 7), (3, 9), (3, 1))", 2, "{7,9}"),
        ("SELECT FROM t WHERE id % 5 = 3 ORDER BY team DESC, id LIMIT 1 FOR UPDATE", 1, "{598}"),
        // No replica can break the tie.
        ("SELECT n FROM t WHERE team = 1 ORDER BY -id LIMIT 1 FOR UPDATE", 0, "{5}"),
    ] {
        must(&cluster, &mut session, "BEGIN");
        must(&cluster, &mut session, sql);
        assert_eq!((count_taken(&session), list_held(&cluster).as_str()), (taken, held), "{sql}");
        must(&cluster, &mut session, "ROLLBACK");
    }
}

#[test]
fn a_join_takes_its_rows_if_each_one_that_is_found_has_a_partner() {
    let cluster = Cluster::start(3);
    let mut session = cluster.session();
    let merge = |ids: &str, actions: &str| {
        format!("MERGE INTO t USING unnest(ARRAY[{ids}]) v (id) ON t.id = v.id {actions}")
    };
    let upsert =
        "WHEN MATCHED THEN UPDATE SET n = 1 WHEN NOT MATCHED THEN INSERT VALUES (v.id, NULL, 0, 1)";
    let update = |rest: &str| format!("UPDATE t SET n = 1 FROM {rest}");
    for (sql, taken, held, sums) in [
        (
            update("(VALUES (7), (7), (9), (NULL), (900)) v (id) WHERE t.id = v.id"),
            2,
            "{7,9}",
            "600|2",
        ),
        (update("t o WHERE o.mail = 'M4' AND t.team = o.team AND t.id <> 3"), 2, "{4,5}", "600|2"),
        (
            update("(VALUES (2, 7)) v (team, id) WHERE t.id = v.id AND t.team = v.team"),
            1,
            "{7}",
            "600|1",
        ),
        (
            "DELETE FROM t USING unnest('{M1,M2}'::text[]) m WHERE mail = m".to_owned(),
            2,
            "{1,2}",
            "598|0",
        ),
        (merge("1, 2", upsert), 2, "{1,2}", "600|2"),
        (merge("1, 900", upsert), 1, "{1}", "601|2"),
        (merge("900", upsert), 0, "NULL", "601|1"),
        (merge("1, 900", "WHEN MATCHED THEN DELETE"), 1, "{1}", "599|0"),
        (merge("1, 900", &upsert.replace("UPDATE SET n = 1", "DELETE")), 1, "{1}", "600|1"),
        // Each of these finds a row that it spares.
        (
            update(
                "(VALUES (2, 7), (9, 9), (3, 10)) v (team, id) WHERE t.id = v.id AND t.team = v.team",
            ),
            0,
            "{7,10}",
            "600|2",
        ),
        (
            update("(VALUES (7, 0), (8, 1)) v (id, n) WHERE t.id = v.id AND t.n <> v.n"),
            0,
            "{8}",
            "600|1",
        ),
        (update("t o WHERE t.id IN (1, 599) AND o.id = t.id + 1"), 0, "{1}", "600|1"),
        (merge("1, 2", "WHEN MATCHED AND v.id = 2 THEN UPDATE SET n = 1"), 0, "{2}", "600|1"),
        (
            merge("1, 2", "WHEN MATCHED AND v.id = 2 THEN DO NOTHING WHEN MATCHED THEN DELETE"),
            0,
            "{1}",
            "599|0",
        ),
    ] {
        // A shape is compiled once it has run before.
        for _ in 0..3 {
            must(&cluster, &mut session, "ROLLBACK");
            create(&cluster, &mut session);
            must(&cluster, &mut session, "BEGIN");
            must(&cluster, &mut session, &sql);
        }
        assert_eq!((count_taken(&session), list_held(&cluster).as_str()), (taken, held), "{sql}");
        must(&cluster, &mut session, "COMMIT");
        let found = must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t");
        assert_eq!(found.lines().nth(1), Some(sums), "{sql}");
    }
}

#[test]
fn a_merge_blocks_key_share_only_if_a_key_may_change() {
    let cluster = Cluster::start(2);
    let [mut session, mut other] = [0; 2].map(|_| cluster.session());
    create(&cluster, &mut session);
    for (action, answer) in [
        ("UPDATE SET n = 1", "SELECT 1"),
        ("UPDATE SET mail = 'new'", "55P03"),
        ("DELETE", "55P03"),
    ] {
        let merge = format!(
            "MERGE INTO t USING (VALUES (7)) v (id) ON t.id = v.id WHEN MATCHED THEN {action}"
        );
        // The first execution reads first, and later ones may take the row with their lookup.
        for _ in 0..3 {
            must(&cluster, &mut session, "BEGIN");
            must(&cluster, &mut session, &merge);
            let lock = cluster.run(&mut other, "SELECT FROM t WHERE id = 7 FOR KEY SHARE NOWAIT");
            assert!(lock.contains(answer), "{action}: {lock}");
            must(&cluster, &mut session, "ROLLBACK");
        }
    }
}

#[test]
fn a_role_that_obeys_policies_takes_only_the_rows_that_it_sees() {
    let cluster = Cluster::start(3);
    let mut session = cluster.session();
    create(&cluster, &mut session);
    for sql in [
        "CREATE ROLE tenant IN ROLE pg_read_all_data, pg_write_all_data",
        "CREATE TABLE allowed (n int PRIMARY KEY)",
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY own ON t USING (team = current_setting('app.team')::int) \
         WITH CHECK (n < 2 OR n IN (SELECT n FROM allowed))",
        "SET app.team = 2",
        "SET ROLE tenant",
    ] {
        must(&cluster, &mut session, sql);
    }
    for (sql, taken, held) in [
        ("UPDATE t SET n = 1 WHERE id = 7", 1, "{7}"),
        ("DELETE FROM t WHERE id IN (5, 6, 8, 9)", 2, "{6,8}"),
        ("SELECT FROM t WHERE id > 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", 1, "{6}"),
        ("UPDATE t SET n = 1 WHERE id = 1", 0, "NULL"),
    ] {
        for is_compiled in [false, true] {
            must(&cluster, &mut session, "BEGIN");
            must(&cluster, &mut session, sql);
            assert_eq!(list_held(&cluster), held, "{sql}");
            assert!(!is_compiled || count_taken(&session) == taken, "{sql}");
            must(&cluster, &mut session, "ROLLBACK");
        }
    }
    // The check must see the row that waits in the buffer.
    for number in 2..6 {
        must(&cluster, &mut session, "BEGIN");
        must(&cluster, &mut session, &format!("INSERT INTO allowed VALUES ({number})"));
        let update = |n| format!("UPDATE t SET n = {n} WHERE id = 7");
        assert_eq!(must(&cluster, &mut session, &update(number)), "UPDATE 1\n");
        assert!(cluster.run(&mut session, &update(99)).contains("42501"));
        must(&cluster, &mut session, "ROLLBACK");
    }
}

#[test]
fn a_statement_that_locks_and_changes_outside_a_block_commits_all_or_holds_nothing() {
    let cluster = Cluster::start(3);
    let mut session = cluster.session();
    create(&cluster, &mut session);
    let take = |returned| {
        format!(
            "UPDATE t SET n = 1 WHERE id = (SELECT id FROM t WHERE n = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING {returned}"
        )
    };
    for id in 0..4 {
        assert!(cluster.run(&mut session, &take("1 / (n - 1)")).contains("22012"));
        assert_eq!(list_held(&cluster), "NULL");
        assert_eq!(must(&cluster, &mut session, &take("id")), format!("id\n{id}\nUPDATE 1\n"));
        assert_eq!(list_held(&cluster), "NULL");
    }
    let sum = must(&cluster, &mut cluster.session(), "SELECT sum(n) FROM t");
    assert_eq!(sum, "sum\n4\nSELECT 1\n");
}

#[test]
fn replica_and_coordinator_make_the_same_part_for_any_primary_key() {
    let cluster = Cluster::start(2);
    let [mut session, mut other] = [0; 2].map(|_| cluster.session());
    for (key_type, value) in [
        ("numeric", "round(n, n % 3)"),
        ("numeric(9, 2)", "n"),
        ("float8", "-n::float8"),
        ("uuid", "md5(n::text)::uuid"),
        ("char(5)", "n"),
        ("jsonb", "jsonb_build_object('n', n)"),
        ("interval", "n * interval '1 day'"),
        ("timestamptz", "to_timestamp(n)"),
        ("bytea", "n::text::bytea"),
        ("int[]", "ARRAY[n]"),
    ] {
        for sql in [
            &format!(
                "CREATE TABLE k (a {key_type}, b bool, tag int UNIQUE NULLS NOT DISTINCT, n int, PRIMARY KEY (b, a))"
            ),
            &format!("INSERT INTO k SELECT {value}, n > 0, n, 0 FROM generate_series(0, 5) n"),
            "BEGIN",
            "UPDATE k SET n = 1 WHERE tag < 3",
            "DELETE FROM k WHERE tag = 4",
        ] {
            must(&cluster, &mut session, sql);
            cluster.flush();
        }
        assert_eq!(count_taken(&session), 4, "{key_type}");
        let free =
            must(&cluster, &mut other, "SELECT tag FROM k ORDER BY 1 FOR UPDATE SKIP LOCKED");
        assert_eq!(free, "tag\n3\n5\nSELECT 2\n", "{key_type}");
        must(&cluster, &mut session, "COMMIT");
        let sums = must(&cluster, &mut other, "SELECT count(*), sum(n) FROM k");
        assert_eq!(sums, "count|sum\n5|3\nSELECT 1\n", "{key_type}");
        must(&cluster, &mut session, "DROP TABLE k");
    }
}

#[test]
fn new_versions_stay_in_the_buffer_until_a_statement_matches_one() {
    let cluster = Cluster::start(2);
    let mut session = cluster.session();
    create(&cluster, &mut session);
    must(&cluster, &mut session, "BEGIN");
    for team in 0..10 {
        must(&cluster, &mut session, &format!("SELECT mail FROM t WHERE team = {team} FOR UPDATE"));
        must(&cluster, &mut session, &format!("UPDATE t SET team = -1 WHERE team = {team}"));
    }
    assert_eq!(session.block.writer().unwrap().footprint().shares, [(20, 0)]);
    assert_eq!(must(&cluster, &mut session, "UPDATE t SET n = 1 WHERE team = -1"), "UPDATE 30\n");
    for sql in [
        "SELECT n FROM t WHERE id = 0 FOR UPDATE",
        "SELECT 1 AS n FROM t WHERE team = 99 LIMIT (SELECT n FROM t WHERE id = 0) FOR UPDATE",
        "SELECT (SELECT n FROM t WHERE id = 0) FROM t WHERE id = 99 FOR UPDATE",
        "SELECT t.n FROM (SELECT id FROM t WHERE id = 99 FOR UPDATE) held JOIN t ON t.id = held.id - 99",
    ] {
        must(&cluster, &mut session, "UPDATE t SET n = 1 WHERE mail = 'M0'");
        assert_eq!(must(&cluster, &mut session, sql), "n\n1\nSELECT 1\n", "{sql}");
    }
    must(&cluster, &mut session, "COMMIT");
    assert_eq!(
        must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t"),
        "count|sum\n600|30\nSELECT 1\n"
    );
}

#[test]
fn a_bulk_change_keeps_the_buffered_rows_that_it_does_not_match() {
    let mut cluster = Cluster::start(1);
    Arc::make_mut(&mut cluster.engine).config.memory_bytes = 32 << 10;
    let mut session = cluster.session();
    create(&cluster, &mut session);
    for sql in [
        "BEGIN",
        "UPDATE t SET n = 1000 WHERE mail = 'M0'",
        "INSERT INTO t VALUES (-1, 'new', 0, 1000)",
    ] {
        must(&cluster, &mut session, sql);
    }
    assert_eq!(session.block.writer().unwrap().footprint().shares, [(2, 0)]);
    must(&cluster, &mut session, "UPDATE t SET n = 1 WHERE id >= 100 AND id % 5 > 0");
    must(&cluster, &mut session, "COMMIT");
    assert_eq!(
        must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t"),
        "count|sum\n601|2400\nSELECT 1\n"
    );
}

#[test]
fn a_statement_that_fails_or_is_undone_frees_its_rows() {
    let cluster = Cluster::start(3);
    let [mut session, mut holder] = [0; 2].map(|_| cluster.session());
    must(&cluster, &mut session, "SET lock_timeout = 50");
    for (sql, answer) in [
        ("UPDATE t SET n = 1 WHERE team = 1", "UPDATE 3"),
        ("UPDATE t SET n = 1 / (id - 4) WHERE team = 1", "22012"),
        ("UPDATE t SET n = 1 WHERE team = 0", "55P03"),
        ("UPDATE t SET n = 1 WHERE team > 99", "UPDATE 300"),
        ("DELETE FROM t WHERE team = -1", "DELETE 0"),
    ] {
        create(&cluster, &mut session);
        for sql in ["BEGIN", "DELETE FROM t WHERE mail = 'M1'"] {
            must(&cluster, &mut holder, sql);
        }
        for sql in ["BEGIN", "UPDATE t SET n = 5 WHERE mail = 'M9'", "SAVEPOINT s"] {
            must(&cluster, &mut session, sql);
        }
        let output = cluster.run(&mut session, sql);
        assert!(output.contains(answer), "{sql}: {output}");
        must(&cluster, &mut session, "ROLLBACK TO s");
        assert_eq!(list_held(&cluster), "{1,9}", "{sql}");
        must(&cluster, &mut session, "COMMIT");
        must(&cluster, &mut holder, "COMMIT");
        assert_eq!(
            must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t"),
            "count|sum\n599|5\nSELECT 1\n"
        );
    }
}

#[test]
fn workers_skip_held_jobs_and_each_get_another() {
    let cluster = Cluster::start(3);
    let mut sessions = [0; 4].map(|_| cluster.session());
    let take = "SELECT id FROM t WHERE id < 4 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    let all: BTreeSet<_> = (0..4).map(|id| format!("id\n{id}\nSELECT 1\n")).collect();
    for round in 0..5 {
        create(&cluster, &mut sessions[0]);
        sessions.iter_mut().for_each(|own| _ = must(&cluster, own, "BEGIN"));
        let jobs = match round {
            0 => sessions.each_mut().map(|own| cluster.run(own, take)),
            _ => std::thread::scope(|scope| {
                let running = sessions.each_mut().map(|own| scope.spawn(|| cluster.run(own, take)));
                running.map(|own| own.join().unwrap())
            }),
        };
        assert_eq!(BTreeSet::from(jobs), all);
        assert!(round > 0 || sessions.iter().all(|own| count_taken(own) == 1));
        sessions.iter_mut().for_each(|own| _ = must(&cluster, own, "COMMIT"));
    }
}

#[test]
fn a_worker_learns_how_many_jobs_it_has_to_skip() {
    let cluster = Cluster::start(2);
    let [mut holder, mut worker] = [0; 2].map(|_| cluster.session());
    create(&cluster, &mut holder);
    let take = "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    // After a refusal, 16 statements read first.
    for (held, executions) in [(0, 100), (20, 20), (200, 20)] {
        must(&cluster, &mut holder, "BEGIN");
        must(&cluster, &mut holder, &format!("DELETE FROM t WHERE id < {held}"));
        let taken = (0..executions).map(|_| {
            must(&cluster, &mut worker, "BEGIN");
            assert_eq!(must(&cluster, &mut worker, take), format!("id\n{held}\nSELECT 1\n"));
            let taken = count_taken(&worker);
            must(&cluster, &mut worker, "COMMIT");
            taken
        });
        let taken: Vec<_> = taken.collect();
        assert_eq!(taken.last(), Some(&1), "{held}: {taken:?}");
        must(&cluster, &mut holder, "ROLLBACK");
    }
}

#[test]
fn an_upsert_by_another_key_takes_the_rows_that_its_block_has_not_changed() {
    let cluster = Cluster::start(2);
    let mut session = cluster.session();
    create(&cluster, &mut session);
    must(&cluster, &mut session, "BEGIN");
    // The first one assumes new keys, and is refused.
    for (mails, taken) in [("M1,M2", 2), ("M3", 3), ("M3", 3), ("M4,new", 3)] {
        let sql = format!(
            "INSERT INTO t SELECT 1000 + at, mail, 0, 1 FROM unnest('{{{mails}}}'::text[]) WITH ORDINALITY m (mail, at) \
             ON CONFLICT (mail) DO UPDATE SET n = t.n + 1"
        );
        must(&cluster, &mut session, &sql);
        assert_eq!(count_taken(&session), taken, "{mails}");
    }
    assert_eq!(list_held(&cluster), "{1,2,3,4}");
    must(&cluster, &mut session, "COMMIT");
    assert_eq!(
        must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t"),
        "count|sum\n601|6\nSELECT 1\n"
    );
}

#[test]
fn all_paths_reserve_the_same_place_after_a_change_of_the_key() {
    let cluster = Cluster::start(2);
    let mut session = cluster.session();
    for changes in [
        "RENAME id TO other; ADD id int GENERATED ALWAYS AS (other) STORED",
        "RENAME id TO other; ADD id int GENERATED ALWAYS AS (other) STORED; DROP CONSTRAINT t_pkey; ADD PRIMARY KEY (id)",
        "ALTER id TYPE bigint",
        "ADD part int DEFAULT 1; DROP CONSTRAINT t_pkey; ADD PRIMARY KEY (part, id)",
    ] {
        create(&cluster, &mut session);
        for change in changes.split("; ") {
            must(&cluster, &mut session, &format!("ALTER TABLE t {change}"));
        }
        for sql in ["BEGIN", "UPDATE t SET n = 1 WHERE mail = 'M1'"] {
            must(&cluster, &mut session, sql);
        }
        assert_eq!(count_taken(&session), 1, "{changes}");
        must(&cluster, &mut session, "DELETE FROM t WHERE id = 2");
        must(&cluster, &mut session, "SELECT FROM t WHERE id = 4 AND n = 0 FOR UPDATE");
        assert_eq!(list_held(&cluster), "{1,2,4}", "{changes}");
        must(&cluster, &mut session, "COMMIT");
        let sums = must(&cluster, &mut session, "SELECT count(*), sum(n) FROM t");
        assert_eq!(sums, "count|sum\n599|1\nSELECT 1\n", "{changes}");
    }
}

#[test]
fn changes_that_find_no_row_leave_few_parts() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    create(&cluster, &mut session);
    must(&cluster, &mut session, "BEGIN");
    (0..17 * 80).for_each(|_| _ = must(&cluster, &mut session, "DELETE FROM t WHERE id = -1"));
    must(&cluster, &mut session, "DELETE FROM t WHERE id = 1");
    // Each attempt has taken a number for its part and one for the undo.
    assert_eq!(session.block.writer().unwrap().footprint().shares, [(2 * 65 + 1, 0)]);
}
