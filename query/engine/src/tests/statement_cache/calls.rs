//! Tests that compiled statements make the calls of planned ones, each in its own session.

use super::TwinSessions;

const OBJECTS: [&str; 14] = [
    "CREATE SEQUENCE s",
    "CREATE TABLE log (at serial PRIMARY KEY, n int, note varchar(2))",
    "CREATE TABLE t (id int PRIMARY KEY, n bigint, note varchar(5))",
    "INSERT INTO t SELECT n, n FROM generate_series(1, 9) n",
    "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES t ON DELETE CASCADE, other int REFERENCES t)",
    "INSERT INTO child VALUES (1, 6, 9), (2, 7, NULL), (3, 8, 9)",
    "CREATE FUNCTION logged(k int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN \
     INSERT INTO log (n) VALUES (k); RAISE NOTICE '% %', k, nextval('s'); RETURN 60 / k; END $$",
    "CREATE FUNCTION n_of(k int) RETURNS bigint STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM t WHERE id = k); END'",
    "CREATE FUNCTION below(k int) RETURNS SETOF t LANGUAGE plpgsql AS 'BEGIN RETURN QUERY SELECT * FROM t WHERE id < k ORDER BY 1; END'",
    "CREATE FUNCTION pair(k int, OUT a int, OUT b text) STRICT LANGUAGE plpgsql AS 'BEGIN a := k; b := current_user; END'",
    "CREATE PROCEDURE bump(k int, INOUT m bigint) LANGUAGE plpgsql AS 'BEGIN UPDATE t SET n = n + m WHERE id = k RETURNING n INTO m; END'",
    "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := coalesce(NEW.n, -1); RETURN NEW; END $$",
    "CREATE TRIGGER stamp BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION stamp()",
    "CREATE TRIGGER stamp BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION stamp()",
];

/// Statements with the literals that replace `#`. The last text must be compiled before it runs.
const SHAPES: &[(&str, &str)] = &[
    ("SELECT nextval('s') + #", "1|2|3"),
    ("SELECT nextval('s'), currval('s'), nextval('s') FROM generate_series(1, #)", "1|2|0|3"),
    ("SELECT logged(#), lastval()", "1|2|0|3"),
    ("SELECT CASE WHEN id > 1 THEN logged(id) END FROM t WHERE id = #", "1|2|99|1|3"),
    ("SELECT logged(n::int - 1) FROM t WHERE id = #", "2|3|1|4"),
    ("SELECT id, n_of(id + 1) FROM t WHERE id > n_of(#) ORDER BY id LIMIT 2", "1|2|99|3"),
    ("SELECT id FROM t WHERE id = # AND n_of(id) > 3", "1|2|3|4"),
    ("SELECT * FROM below(#)", "2|3|0|4"),
    ("SELECT b, a FROM pair(nullif(#, 0))", "1|2|0|3"),
    ("SELECT set_config('app.id', #, false)", "'1'|'2'|'3'"),
    ("SELECT n, current_user FROM t WHERE id = current_setting('app.id')::int + #", "1|2|3"),
    ("SELECT pg_try_advisory_xact_lock(#)", "1|2|3"),
    ("SELECT #, id FROM t ORDER BY 2 LIMIT 2 OFFSET #", "1|2|3"),
    ("/* request # */ SELECT n FROM t WHERE lower(note) IN ('a', '#') /* trace='#' */;", "1|2|3"),
    ("SELECT n FROM t JOIN (VALUES (#), (1)) v (k) ON id = k AND n < # + 5 ORDER BY 1", "2|3|4"),
    ("CALL bump(#, nextval('s'))", "1|2|3"),
    ("UPDATE t SET n = nextval('s') WHERE id = # RETURNING n", "1|99|2"),
    ("UPDATE t SET n = logged(#) WHERE id = 3 RETURNING n", "1|2|0|3"),
    ("UPDATE t SET n = 1 WHERE id = # RETURNING logged(id)", "1|99|2"),
    (
        "INSERT INTO t VALUES (nextval('s') + 100, (SELECT n FROM t WHERE id = #)) RETURNING *",
        "1|2|99|3",
    ),
    (
        "INSERT INTO t VALUES (5, NULL, #) ON CONFLICT (id) DO UPDATE SET note = excluded.note",
        "'a'|'b'|'too long'|'c'",
    ),
    ("INSERT INTO log (n) SELECT id + # FROM t WHERE id = 1 RETURNING *", "1|2|3"),
    (
        "WITH new AS (INSERT INTO t VALUES (#) RETURNING id) SELECT logged(id) FROM new",
        "20|21|21|22",
    ),
    ("MERGE INTO t USING (VALUES (#)) v (k) ON id = k WHEN MATCHED THEN UPDATE SET n = #", "1|2|3"),
    ("INSERT INTO log (note) VALUES (#) RETURNING at", "'a'|'b'|'c'|'long'|'d'"),
    ("DELETE FROM t WHERE id = #", "6|7|9|8"),
];

#[test]
fn compiled_shapes_have_the_calls_rows_and_errors_of_plans() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    let planned = SHAPES.iter().filter(|(shape, literals)| {
        let mut is_compiled = false;
        for literal in literals.split('|') {
            let sql = shape.replace('#', literal);
            is_compiled = twins.has_programs(&sql);
            let output = twins.both(&sql);
            assert!(!output.contains("XX000") && !output.contains("ERROR 42"), "{sql}: {output}");
        }
        !is_compiled
    });
    assert_eq!(planned.map(|(shape, _)| *shape).collect::<Vec<_>>(), [""; 0]);
    for table in ["t", "log", "child", "nextval('s')"] {
        twins.both(&format!("SELECT * FROM {table} ORDER BY 1"));
    }
}

#[test]
fn a_program_that_needs_a_plan_has_made_no_call() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    twins.both(
        "CREATE TABLE many AS SELECT n AS id, 0::bigint AS n FROM generate_series(1, 1100) n",
    );
    for end in [1, 2, 3, 2000, 4] {
        twins.both(&format!("UPDATE many SET n = nextval('s') WHERE id < {end}"));
        twins.both(&format!("SELECT sign(nextval('s')) FROM many WHERE id < {end}"));
        twins.both(&format!(
            "UPDATE many SET n = CASE WHEN id = 1 THEN logged(id) END WHERE id < {end}"
        ));
    }
    twins.both("CREATE FUNCTION first_of() RETURNS int LANGUAGE plpgsql AS 'DECLARE k int; BEGIN SELECT logged(5) INTO k FROM t; RETURN k; END'");
    twins.repeat("SELECT first_of()");
    assert!(twins.both("SELECT count(*), nextval('s') FROM log").contains("\n8|"));
}

#[test]
fn sessions_share_a_statement_but_not_its_functions() {
    let twins = TwinSessions::empty();
    for sql in [
        "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, who text)",
        "CREATE FUNCTION who() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN current_setting('app.who'); END $$",
        "CREATE ROLE writer",
        "GRANT INSERT, SELECT ON t TO writer",
    ] {
        twins.change(sql);
    }
    let mut sessions = [0; 2].map(|_| twins.cluster.session());
    for id in 1..7 {
        let mut run = |sql: &str| twins.cluster.run(&mut sessions[id % 2], sql);
        run("SET ROLE writer");
        run(&format!("SET app.who = 'w{id}'"));
        assert_eq!(
            run("INSERT INTO t (who) SELECT who() RETURNING *"),
            format!("id|who\n{id}|w{id}\nINSERT 0 1\n")
        );
        assert_eq!(run("SELECT id FROM t WHERE who = who()"), format!("id\n{id}\nSELECT 1\n"));
        assert!(run("SELECT nextval('t_id_seq')").contains("42501"));
    }
    twins.change("REVOKE EXECUTE ON FUNCTION who FROM PUBLIC");
    assert!(
        twins.cluster.run(&mut sessions[0], "SELECT id FROM t WHERE who = who()").contains("42501")
    );
}

#[test]
fn new_settings_and_invalid_labels_count_in_each_execution() {
    let mut twins = TwinSessions::empty();
    for sql in [
        "CREATE SCHEMA other",
        "CREATE TYPE mood AS ENUM ('a', 'b', 'c')",
        "CREATE TABLE t (id int PRIMARY KEY)",
        "CREATE FUNCTION f(int, mood) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'",
    ] {
        twins.change(sql);
    }
    assert!(
        twins
            .repeat("SELECT set_config('search_path', 'other', true), current_schema()")
            .contains("other|other")
    );
    let outputs = ["a", "b", "c", "d"]
        .map(|label| twins.both(&format!("SELECT f(id, '{label}') FROM t WHERE id = 1")));
    assert!(outputs[3].contains("22P02"));
}

#[test]
fn whole_rows_within_expressions_need_no_plan() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TYPE mood AS ENUM ('low', 'high')",
        "CREATE TABLE a (id int PRIMARY KEY, v numeric(6, 2), m mood, at timestamptz, tags text[])",
        "INSERT INTO a VALUES (1, 1.5, 'low', '2020-01-01', '{x}'), (2, NULL, NULL, NULL, NULL)",
        "CREATE TABLE log (line text)",
        "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         INSERT INTO log VALUES (concat(to_jsonb(OLD), row_to_json(NEW), NEW::text)); RETURN NULL; END $$",
        "CREATE TRIGGER note AFTER UPDATE OR DELETE ON a FOR EACH ROW EXECUTE FUNCTION note()",
    ]);
    for sql in [
        "SELECT to_jsonb(a), a::text, row_to_json(ROW(v, 1.50, m)) FROM a WHERE id = 1",
        "SELECT to_jsonb(b), b IS NULL FROM a LEFT JOIN a b ON b.id = a.id + 1 WHERE a.id IN (1, 2) ORDER BY a.id",
    ] {
        assert!(!twins.repeat(sql).contains("ERROR"), "{sql}");
        assert!(twins.has_programs(sql), "{sql}");
    }
    let change = "UPDATE a SET v = v + 1 WHERE id = 1";
    twins.repeat(change);
    let engine = std::sync::Arc::clone(&twins.cached.engine);
    let count_plans = || engine.statements.plans.load(std::sync::atomic::Ordering::Relaxed);
    let before = count_plans();
    twins.cluster.run(&mut twins.cached, change);
    assert_eq!(count_plans(), before);
    twins.cluster.run(&mut twins.planned, change);
    twins.both("DELETE FROM a");
    assert!(twins.both("TABLE log ORDER BY 1").ends_with("SELECT 7\n"));
}
