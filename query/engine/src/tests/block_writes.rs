//! Writes by key within a transaction block: buffered rows, known parent keys, and syncs that wait for the commit.

mod buffered_appends;
mod buffered_reads;
mod busy_rows;
mod found_rows;
mod random_blocks;
mod trailing_parts;

use super::cluster::Cluster;
use crate::Session;

const SCHEMA: [&str; 16] = [
    "CREATE TABLE device (id int PRIMARY KEY, tag int UNIQUE, n int, stamp int)",
    "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.stamp := OLD.n; RETURN NEW; END $$",
    "CREATE TRIGGER stamp BEFORE UPDATE OF n ON device FOR EACH ROW EXECUTE FUNCTION stamp()",
    "CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF OLD.n % 4 = 3 THEN RETURN NULL; \
     ELSIF TG_OP = 'DELETE' THEN RETURN OLD; ELSIF NEW.n % 4 = 1 THEN NEW.tag := NEW.n; ELSIF NEW.n % 4 = 2 THEN NEW.id := NEW.n; END IF; RETURN NEW; END $$",
    "CREATE TRIGGER guard BEFORE UPDATE OF n OR DELETE ON device FOR EACH ROW EXECUTE FUNCTION guard()",
    "CREATE TABLE seen (id int PRIMARY KEY, n int)",
    "CREATE TRIGGER guard BEFORE DELETE ON seen FOR EACH ROW EXECUTE FUNCTION guard()",
    "CREATE TABLE parent (id int PRIMARY KEY, name text NOT NULL, upper text, amount numeric, UNIQUE (name))",
    "CREATE TABLE child (id bigint PRIMARY KEY, parent int REFERENCES parent, sibling int REFERENCES child ON DELETE CASCADE)",
    "CREATE TABLE log (id int)",
    "CREATE TABLE reading (id int NOT NULL, parent int REFERENCES parent ON DELETE SET NULL)",
    "SELECT create_hypertable('reading', 'id', chunk_time_interval => 5)",
    "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (OLD.id); RETURN NULL; END $$",
    "CREATE TRIGGER audit AFTER UPDATE OF sibling ON child FOR EACH ROW EXECUTE FUNCTION audit()",
    "CREATE FUNCTION capitalize() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
     UPDATE parent SET upper = upper(name) WHERE id = NEW.id; RETURN NULL; END $$",
    "CREATE TRIGGER capitalize AFTER INSERT OR UPDATE OF name ON parent FOR EACH ROW EXECUTE FUNCTION capitalize()",
];

fn must(cluster: &Cluster, session: &mut Session, sql: &str) -> String {
    let output = cluster.run(session, sql);
    assert!(!output.contains("ERROR"), "{sql}: {output}");
    output
}

fn start(data_nodes: usize) -> (Cluster, Session) {
    let cluster = Cluster::start(data_nodes);
    let mut session = cluster.session();
    SCHEMA.iter().for_each(|sql| _ = must(&cluster, &mut session, sql));
    (cluster, session)
}

#[test]
fn each_insert_sends_only_its_reservation() {
    let (cluster, mut session) = start(2);
    must(&cluster, &mut session, "BEGIN");
    for id in 0..100 {
        must(
            &cluster,
            &mut session,
            &format!("INSERT INTO parent VALUES ({id}, 'n{id}', NULL, 1.50)"),
        );
        must(&cluster, &mut session, &format!("INSERT INTO child VALUES ({id}, {id}, {})", id / 2));
    }
    assert_eq!(session.block.writer().unwrap().footprint().shares, [(100, 0), (100, 0)]);
    must(&cluster, &mut session, "UPDATE parent SET amount = amount * 2 WHERE id = 7");
    must(&cluster, &mut session, "COMMIT");
    let sums = "SELECT count(*), sum(amount) FROM parent JOIN child ON parent = parent.id WHERE upper = 'N' || child.id";
    assert_eq!(must(&cluster, &mut session, sums), "count|sum\n100|151.50\nSELECT 1\n");
}

#[test]
fn each_change_by_key_sends_only_its_tombstone() {
    let (cluster, mut session) = start(2);
    for sql in [
        "CREATE TABLE t (a text, b int, n int CHECK (n >= 0), PRIMARY KEY (b, a))",
        "INSERT INTO t SELECT 'k', n, 0 FROM generate_series(0, 29) n",
        "BEGIN",
    ] {
        must(&cluster, &mut session, sql);
    }
    for id in 0..10 {
        for change in [
            format!("UPDATE t SET n = n + 1 WHERE a = 'k' AND b = {id}"),
            format!("UPDATE t SET n = n + 2 WHERE b = 1{id} AND a = 'k' RETURNING n"),
            format!("DELETE FROM t WHERE a = 'k' AND b = 2{id}"),
        ] {
            assert!(must(&cluster, &mut session, &change).ends_with(" 1\n"), "{change}");
        }
    }
    assert_eq!(session.block.writer().unwrap().footprint().shares, [(30, 0)]);
    let mut other = cluster.session();
    let lock = |id| format!("SELECT FROM t WHERE b = {id} FOR UPDATE NOWAIT");
    assert!(cluster.run(&mut other, &lock(3)).contains("55P03"));
    // A key without a row stays free.
    assert_eq!(
        must(&cluster, &mut session, "DELETE FROM t WHERE a = 'k' AND b = 30"),
        "DELETE 0\n"
    );
    must(&cluster, &mut other, "INSERT INTO t VALUES ('k', 30, 100)");
    must(&cluster, &mut session, "COMMIT");
    let sums = must(&cluster, &mut other, "SELECT count(*), sum(n) FROM t");
    assert_eq!(sums, "count|sum\n21|130\nSELECT 1\n");
}

#[test]
fn triggers_upserts_and_repeatable_read_also_send_one_part_for_a_row() {
    let (cluster, mut session) = start(2);
    let mut other = cluster.session();
    for sql in [
        "INSERT INTO device SELECT n, n, 0 FROM generate_series(0, 99) n",
        "INSERT INTO seen SELECT n, 0 FROM generate_series(0, 99) n",
    ] {
        must(&cluster, &mut session, sql);
    }
    for (level, first) in [("READ COMMITTED", 0), ("REPEATABLE READ", 50)] {
        for (change, start) in [
            ("UPDATE device SET n = n + 4 WHERE id = #", first),
            ("INSERT INTO device VALUES (# + 100)", first),
            ("DELETE FROM seen WHERE id = #", first),
            (
                "INSERT INTO seen VALUES (#, 4) ON CONFLICT (id) DO UPDATE SET n = seen.n + excluded.n",
                first + 6,
            ),
        ] {
            must(&cluster, &mut session, &format!("BEGIN ISOLATION LEVEL {level}"));
            let parts = (start..start + 6).map(|id| {
                must(&cluster, &mut session, &change.replace('#', &id.to_string()));
                session.block.writer().unwrap().footprint().shares[0].0
            });
            // The first upsert assumes a new key.
            let parts: Vec<_> = parts.collect();
            assert_eq!(parts[5] - parts[1], 4, "{level}: {change}: {parts:?}");
            must(&cluster, &mut session, "COMMIT");
        }
    }
    let sums = "SELECT count(*), sum(n), sum(stamp) FROM device UNION ALL SELECT count(*), sum(n), 1 FROM seen ORDER BY 1";
    assert_eq!(must(&cluster, &mut other, sums), "count|sum|sum\n88|48|1\n112|48|0\nSELECT 2\n");
    for (id, rival, change, state) in [
        (
            40,
            "UPDATE device SET n = 8 WHERE id = #",
            "UPDATE device SET n = 4 WHERE id = #",
            "40001",
        ),
        (
            41,
            "DELETE FROM seen WHERE id = #",
            "INSERT INTO seen VALUES (#) ON CONFLICT (id) DO UPDATE SET n = 4",
            "40001",
        ),
        (
            42,
            "UPDATE seen SET n = 8 WHERE id = #",
            "UPDATE seen SET n = 4 WHERE id = # AND n = 0",
            "40001",
        ),
        (500, "INSERT INTO device VALUES (#)", "INSERT INTO device VALUES (#)", "40001"),
    ] {
        must(&cluster, &mut session, "BEGIN ISOLATION LEVEL REPEATABLE READ");
        must(&cluster, &mut session, "SELECT count(*) FROM seen");
        must(&cluster, &mut other, &rival.replace('#', &id.to_string()));
        let output = cluster.run(&mut session, &change.replace('#', &id.to_string()));
        assert!(output.contains(state), "{change}: {output}");
        must(&cluster, &mut session, "ROLLBACK");
    }
}

#[test]
fn calls_and_keys_that_keep_their_values_cost_no_further_part() {
    let (cluster, mut session) = start(2);
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, version int, who text)",
        "INSERT INTO t SELECT n, 'm' || n, 0 FROM generate_series(0, 29) n",
    ] {
        must(&cluster, &mut session, sql);
    }
    for (start, change) in (0..).step_by(5).zip([
        "UPDATE t SET mail = 'm#', version = 1 WHERE id = #",
        "UPDATE t SET version = 1, who = current_user WHERE id = #",
        "INSERT INTO t VALUES (#, 'm#', 1) ON CONFLICT (id) DO UPDATE SET mail = excluded.mail, version = 1 WHERE t.version < excluded.version",
    ]) {
        must(&cluster, &mut session, "BEGIN");
        let parts = (start..start + 5).map(|id| {
            must(&cluster, &mut session, &change.replace('#', &format!("{id}")));
            session.block.writer().unwrap().footprint().shares[0].0
        });
        let parts: Vec<_> = parts.collect();
        assert_eq!(parts[4] - parts[1], 3, "{change}: {parts:?}");
        for id in [start, start + 4] {
            let shared = cluster.run(&mut cluster.session(), &format!("SELECT FROM t WHERE id = {id} FOR KEY SHARE NOWAIT"));
            assert_eq!(shared.contains("55P03"), change.starts_with("INSERT"), "{change}: {shared}");
        }
        must(&cluster, &mut session, "COMMIT");
    }
    let sums = must(&cluster, &mut session, "SELECT count(*), sum(version), count(who) FROM t");
    assert_eq!(sums, "count|sum|count\n30|15|5\nSELECT 1\n");
}

#[test]
fn a_lookup_reserves_its_row_only_if_that_passes_the_further_condition() {
    let (cluster, mut session) = start(2);
    let mut other = cluster.session();
    for (number, change) in [
        "UPDATE t# SET n = 7 WHERE id = $1 AND n = $2",
        "UPDATE t# SET n = 7 WHERE id = $1 AND NOT n <> $2 AND at < now() RETURNING n",
        "UPDATE t# SET n = 7 WHERE (real >= $2 OR tag LIKE $2::text || '%') AND id = $1",
        "DELETE FROM t# WHERE id = $1 AND amount - $2 >= 0",
        "SELECT id FROM t# WHERE id = $1 AND (doc->>'n')::int = ANY (ARRAY[$2]) FOR UPDATE",
        "SELECT id FROM t# WHERE id = $1 AND n = $2 FOR UPDATE NOWAIT",
        "SELECT id FROM t# WHERE id = $1 AND n = $2 LIMIT 1 FOR SHARE SKIP LOCKED",
    ]
    .into_iter()
    .enumerate()
    {
        let run = |session: &mut Session, sql: &str| {
            cluster.run(session, &sql.replace('#', &number.to_string()))
        };
        for sql in [
            "CREATE TABLE t# (id int PRIMARY KEY, n int, real float8, amount numeric(8, 2), doc jsonb, tag text, at date)",
            "INSERT INTO t# SELECT generate_series(1, 3), 0, 0.5, 0.5, '{\"n\": 0}', NULL, '2020-01-01'",
            &format!("PREPARE p#(int, int) AS {change}"),
            "BEGIN",
        ] {
            assert!(!run(&mut session, sql).contains("ERROR"), "{sql}");
        }
        for (id, passes, taken) in [(1, true, 1), (2, true, 2), (3, false, 2)] {
            let output = run(&mut session, &format!("EXECUTE p#({id}, {})", u8::from(!passes)));
            assert!(output.ends_with(&format!(" {}\n", u8::from(passes))), "{change}: {output}");
            assert_eq!(
                session.block.writer().unwrap().footprint().rows_taken_by_lookups,
                taken,
                "{change}"
            );
            let locked =
                run(&mut other, &format!("SELECT FROM t# WHERE id = {id} FOR UPDATE NOWAIT"));
            assert!(
                locked.contains(if passes { "55P03" } else { "SELECT 1" }),
                "{change}: {locked}"
            );
        }
        must(&cluster, &mut session, "COMMIT");
    }
    let sums = must(&cluster, &mut other, "SELECT sum(n), (SELECT count(*) FROM t3) FROM t0");
    assert_eq!(sums, "sum|count\n14|1\nSELECT 1\n");
}

#[test]
fn exactly_one_of_two_locks_that_must_not_wait_gets_the_row() {
    let cluster = Cluster::start(3);
    let mut sessions = [0; 2].map(|_| cluster.session());
    for (number, clause) in ["NOWAIT", "SKIP LOCKED"].repeat(6).into_iter().enumerate() {
        // After a refusal, the next locks in a table would read first.
        must(&cluster, &mut sessions[0], &format!("CREATE TABLE t{number} (id int PRIMARY KEY)"));
        must(&cluster, &mut sessions[0], &format!("INSERT INTO t{number} VALUES (1)"));
        let lock = format!("SELECT FROM t{number} WHERE id = 1 FOR UPDATE {clause}");
        sessions.iter_mut().for_each(|own| _ = must(&cluster, own, "BEGIN"));
        let mut outputs = std::thread::scope(|scope| {
            let running = sessions.each_mut().map(|own| scope.spawn(|| cluster.run(own, &lock)));
            running.map(|own| own.join().unwrap())
        });
        outputs.sort_by_key(|own| own.ends_with("SELECT 1\n"));
        let refusal = if clause == "NOWAIT" { "55P03" } else { "SELECT 0" };
        assert!(outputs[0].contains(refusal) && outputs[1].ends_with("SELECT 1\n"), "{outputs:?}");
        sessions.iter_mut().for_each(|own| _ = must(&cluster, own, "ROLLBACK"));
    }
}

#[test]
fn a_further_condition_may_be_constant() {
    let (cluster, mut session) = start(1);
    for sql in ["INSERT INTO seen VALUES (1, 0)", "BEGIN"] {
        must(&cluster, &mut session, sql);
    }
    for (further, count) in [("false", 0), ("true", 1), ("NULL", 0)] {
        let update = format!("UPDATE seen SET n = 1 WHERE id = 1 AND {further}");
        assert_eq!(must(&cluster, &mut session, &update), format!("UPDATE {count}\n"));
    }
}

#[test]
fn a_row_with_a_further_condition_is_also_held_if_a_plan_reads_it() {
    let (cluster, mut session) = start(2);
    for sql in [
        "INSERT INTO seen VALUES (1, 0)",
        "SET hypertide.enable_indexes = off",
        "BEGIN",
        "UPDATE seen SET n = 1 WHERE id = 1 AND n = 0",
    ] {
        must(&cluster, &mut session, sql);
    }
    assert_eq!(session.block.writer().unwrap().footprint().rows_taken_by_lookups, 0);
    let lock = || cluster.run(&mut cluster.session(), "SELECT n FROM seen FOR UPDATE NOWAIT");
    assert!(lock().contains("55P03"));
    must(&cluster, &mut session, "COMMIT");
    assert_eq!(lock(), "n\n1\nSELECT 1\n");
}

#[test]
fn stable_functions_of_triggers_and_checks_see_the_buffered_rows_of_its_block() {
    let (cluster, mut session) = start(1);
    for sql in [
        "CREATE FUNCTION tally() RETURNS trigger STABLE LANGUAGE plpgsql AS $$ BEGIN \
         NEW.n := (SELECT count(*) FROM child); RETURN NEW; END $$",
        "CREATE TRIGGER tally BEFORE UPDATE ON seen FOR EACH ROW EXECUTE FUNCTION tally()",
        "INSERT INTO seen VALUES (1), (2), (3)",
        "CREATE FUNCTION children() RETURNS bigint STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM child); END'",
        "CREATE TABLE checked (id int PRIMARY KEY, n int CHECK (n <= children()))",
        "INSERT INTO checked VALUES (1), (2), (3)",
        "BEGIN",
    ] {
        must(&cluster, &mut session, sql);
    }
    for id in 1..4 {
        must(&cluster, &mut session, &format!("INSERT INTO child VALUES ({id})"));
        let update = format!("UPDATE seen SET n = 0 WHERE id = {id} RETURNING n");
        assert_eq!(must(&cluster, &mut session, &update), format!("n\n{id}\nUPDATE 1\n"));
    }
    for id in 1..4 {
        must(&cluster, &mut session, &format!("INSERT INTO child VALUES (-{id})"));
        must(&cluster, &mut session, &format!("UPDATE checked SET n = 3 + id WHERE id = {id}"));
    }
}

#[test]
fn a_row_that_is_taken_by_its_primary_key_is_held_under_all_its_keys() {
    let (cluster, mut session) = start(2);
    let mut other = cluster.session();
    must(&cluster, &mut other, "SET lock_timeout = 50");
    must(
        &cluster,
        &mut other,
        "INSERT INTO parent SELECT n, 'n' || n, NULL, 0 FROM generate_series(1, 3) n",
    );
    for (holder, insert_state) in [
        ("UPDATE parent SET amount = amount + 1 WHERE id = 1", "55P03"),
        ("SELECT * FROM parent WHERE id = 1 FOR UPDATE", "23505"),
        ("DELETE FROM parent WHERE id = 1", "55P03"),
    ] {
        must(&cluster, &mut session, "BEGIN");
        must(&cluster, &mut session, holder);
        for (rival, state) in [
            (
                "INSERT INTO parent VALUES (9, 'n1') ON CONFLICT (name) DO UPDATE SET amount = 9",
                "55P03",
            ),
            ("UPDATE parent SET amount = 9 WHERE name = 'n1'", "55P03"),
            ("SELECT FROM parent WHERE name = 'n1' FOR SHARE NOWAIT", "55P03"),
            ("INSERT INTO parent VALUES (9, 'n1')", insert_state),
        ] {
            let output = cluster.run(&mut other, rival);
            assert!(output.contains(state), "{holder}; {rival}: {output}");
        }
        must(&cluster, &mut other, "UPDATE parent SET amount = 9 WHERE name = 'n2'");
        must(&cluster, &mut session, "COMMIT");
    }
}

#[test]
fn a_delete_in_one_round_frees_its_other_keys_for_its_block_at_once_and_for_others_at_commit() {
    let (cluster, mut session) = start(2);
    let mut other = cluster.session();
    must(&cluster, &mut other, "SET lock_timeout = 50");
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, n int)",
        "INSERT INTO t SELECT n, 'm' || n, 0 FROM generate_series(1, 9) n",
        "BEGIN",
    ] {
        must(&cluster, &mut session, sql);
    }
    for id in 1..=5 {
        must(&cluster, &mut session, &format!("DELETE FROM t WHERE id = {id} AND n = 0"));
    }
    assert_eq!(session.block.writer().unwrap().footprint().rows_taken_by_lookups, 5);
    must(&cluster, &mut session, "INSERT INTO t VALUES (11, 'm1')");
    must(
        &cluster,
        &mut session,
        "INSERT INTO t VALUES (6, 'm2') ON CONFLICT (id) DO UPDATE SET mail = excluded.mail",
    );
    let rivals = [
        "INSERT INTO t VALUES (13, 'm3') ON CONFLICT DO NOTHING",
        "INSERT INTO t VALUES (14, 'm4') ON CONFLICT (mail) DO UPDATE SET n = 1",
        "UPDATE t SET mail = 'm5' WHERE id = 7",
    ];
    for rival in rivals {
        let output = cluster.run(&mut other, rival);
        assert!(output.contains("55P03"), "{rival}: {output}");
    }
    must(&cluster, &mut session, "COMMIT");
    rivals.iter().for_each(|sql| _ = must(&cluster, &mut cluster.session(), sql));
    let ids = must(&cluster, &mut other, "SELECT array_agg(id ORDER BY mail) AS ids FROM t");
    assert_eq!(ids, "ids\n{11,6,13,14,7,8,9}\nSELECT 1\n");
}

#[test]
fn an_update_in_repeatable_read_takes_a_key_only_if_that_has_become_free() {
    let (cluster, mut session) = start(2);
    let mut other = cluster.session();
    must(&cluster, &mut other, "CREATE TABLE t (id int PRIMARY KEY, tag int UNIQUE, n int)");
    for (rival, answer) in [
        ("DELETE FROM t WHERE tag = 10", "UPDATE 1"),
        ("BEGIN; DELETE FROM t WHERE id = 1; COMMIT", "UPDATE 1"),
        ("UPDATE t SET tag = 11 WHERE id = 1", "UPDATE 1"),
        ("UPDATE t SET n = 1 WHERE id = 1", "23505"),
        ("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (3, 10)", "23505"),
        ("DELETE FROM t", "40001"),
    ] {
        must(&cluster, &mut other, "DELETE FROM t");
        must(&cluster, &mut other, "INSERT INTO t VALUES (1, 10), (2, 20)");
        must(&cluster, &mut session, "BEGIN ISOLATION LEVEL REPEATABLE READ");
        must(&cluster, &mut session, "TABLE t");
        rival.split("; ").for_each(|sql| _ = must(&cluster, &mut other, sql));
        let output = cluster.run(&mut session, "UPDATE t SET tag = 10 WHERE id = 2");
        assert!(output.contains(answer), "{rival}: {output}");
        must(&cluster, &mut session, "COMMIT");
        let holders = must(&cluster, &mut other, "SELECT FROM t WHERE tag = 10");
        assert!(holders.ends_with(if answer == "40001" { " 0\n" } else { " 1\n" }), "{rival}");
    }
}

#[test]
fn a_buffered_row_holds_its_key_and_outlasts_a_statement_that_runs_again() {
    let (cluster, mut first) = start(2);
    let mut second = cluster.session();
    must(&cluster, &mut first, "INSERT INTO parent VALUES (1, 'a', NULL, 0)");
    for sql in ["BEGIN", "UPDATE parent SET amount = amount + 1 WHERE id = 1"] {
        must(&cluster, &mut second, sql);
    }
    for sql in ["BEGIN", "INSERT INTO child VALUES (1)", "INSERT INTO child VALUES (2)"] {
        must(&cluster, &mut first, sql);
    }
    let mut third = cluster.session();
    must(&cluster, &mut third, "SET lock_timeout = 50");
    assert!(cluster.run(&mut third, "INSERT INTO child VALUES (2)").contains("55P03"));
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            must(&cluster, &mut first, "UPDATE parent SET amount = amount + 1 WHERE id = 1")
        });
        while !waiting.is_finished()
            && must(&cluster, &mut third, "SELECT 1 FROM pg_locks WHERE NOT granted")
                .ends_with("SELECT 0\n")
        {}
        must(&cluster, &mut second, "COMMIT");
    });
    must(&cluster, &mut first, "COMMIT");
    let figures = "SELECT amount, (SELECT count(*) FROM child) FROM parent";
    assert_eq!(must(&cluster, &mut third, figures), "amount|count\n2|2\nSELECT 1\n");
}

#[test]
fn a_key_that_the_block_has_removed_is_no_parent() {
    let (cluster, mut session) = start(1);
    for removal in [
        "DELETE FROM parent",
        "UPDATE parent SET id = 2",
        "ROLLBACK TO s",
        "TRUNCATE parent CASCADE",
    ] {
        for sql in [
            "BEGIN",
            "INSERT INTO log VALUES (1)",
            "SAVEPOINT s",
            "INSERT INTO parent VALUES (1, 'a')",
            removal,
        ] {
            must(&cluster, &mut session, sql);
        }
        assert!(
            cluster.run(&mut session, "INSERT INTO child VALUES (1, 1)").contains("23503"),
            "{removal}"
        );
        must(&cluster, &mut session, "ROLLBACK");
    }
}

#[test]
fn a_block_sends_its_parts_again_to_a_replica_that_has_lost_them() {
    ["id = #", "id = # AND n = 0", "id IN (#, 99)"].into_iter().for_each(cut_power_in_blocks);
}

fn cut_power_in_blocks(condition: &str) {
    let cluster = Cluster::start(0);
    let mut node = cluster.start_lazy_node();
    let [mut session, mut other] = [0; 2].map(|_| cluster.session());
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY, n int)",
        "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)",
    ] {
        must(&cluster, &mut session, sql);
    }
    for (id, rival, next, answer) in [
        (1, "SELECT 1", "COMMIT", "COMMIT"),
        (2, "SELECT pg_sleep(0.1)", "SELECT n FROM t WHERE id = 2", "n\n1\nSELECT 1"),
        // The reservation is lost, too.
        (3, "UPDATE t SET n = n + 10 WHERE id = 3", "COMMIT", "ERROR 40001"),
    ] {
        for sql in [
            "BEGIN",
            &format!("UPDATE t SET n = n + 1 WHERE {condition}").replace('#', &id.to_string()),
            &format!("INSERT INTO t VALUES (-{id}, 0)"),
        ] {
            must(&cluster, &mut session, sql);
        }
        node = cluster.cut_power(node);
        must(&cluster, &mut other, rival);
        let output = cluster.run(&mut session, next);
        assert!(output.starts_with(answer), "{id}: {output}");
        cluster.run(&mut session, "COMMIT");
    }
    let _node = cluster.cut_power(node);
    let rows = must(&cluster, &mut other, "SELECT * FROM t ORDER BY id");
    assert_eq!(rows, "id|n\n-2|0\n-1|0\n1|1\n2|1\n3|10\nSELECT 5\n");
}
