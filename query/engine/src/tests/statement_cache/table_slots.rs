//! Tests that compiled statements read the transition tables, system tables, sequences and chunks of each execution.

use hypertide_sql::parser::copy::Source;

use super::{Ast, Statement, TwinSessions};

const TRIGGERS: [&str; 9] = [
    "CREATE TABLE a (id int, v int)",
    "CREATE TABLE b (v numeric, note text, id bigint)",
    "CREATE TABLE fresh AS SELECT -1 AS id, -1 AS v",
    "CREATE TABLE total (id int PRIMARY KEY, v numeric, n int DEFAULT 0)",
    "CREATE FUNCTION add_up() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE c CURSOR FOR SELECT max(v) FROM fresh; most numeric; BEGIN \
     INSERT INTO total SELECT id % 5, sum(v) FROM fresh GROUP BY 1 ON CONFLICT (id) DO UPDATE SET v = total.v + excluded.v; \
     UPDATE total SET n = n + 1 FROM fresh WHERE fresh.id = total.id; OPEN c; FETCH c INTO most; CLOSE c; \
     RAISE NOTICE '% rows up to %', (SELECT count(*) FROM fresh), most; RETURN NULL; END $$",
    "CREATE TRIGGER add_up AFTER INSERT ON a REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION add_up()",
    "CREATE TRIGGER add_up AFTER INSERT ON b REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION add_up()",
    "CREATE TABLE c (LIKE a)",
    "CREATE TRIGGER add_up AFTER INSERT ON c EXECUTE FUNCTION add_up()",
];

#[test]
fn one_trigger_function_reads_the_transition_table_of_each_call() {
    let mut twins = TwinSessions::with_own(&TRIGGERS);
    for rows in [1, 2, 3, 0, 4, 1500, 5] {
        for (table, count) in [("c", 1), ("a", rows), ("b", rows)] {
            let output = twins.both(&format!(
                "INSERT INTO {table} (id, v) SELECT i, i * 1.5 FROM generate_series(1, {rows}) i"
            ));
            assert!(output.contains(&format!(": {count} rows up to")), "{table}: {output}");
        }
        twins.both("SELECT * FROM total ORDER BY id");
    }
}

#[test]
fn a_row_trigger_that_runs_for_all_rows_at_once_gets_those_of_each_statement() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TABLE a (id int)",
        "CREATE TABLE log (id int)",
        "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (NEW.id); RETURN NULL; END $$",
        "CREATE TRIGGER note AFTER INSERT ON a FOR EACH ROW EXECUTE FUNCTION note()",
    ]);
    for last in 20..24 {
        twins.both(&format!("INSERT INTO a SELECT generate_series(1, {last})"));
    }
    assert_eq!(twins.both("SELECT count(*), sum(id) FROM log"), "count|sum\n86|970\nSELECT 1\n");
}

#[test]
fn system_tables_and_sequences_have_the_rows_of_each_execution() {
    let mut twins = TwinSessions::with_own(&["CREATE SEQUENCE s", "CREATE TABLE seen (v text)"]);
    let setting = "SELECT setting FROM pg_settings WHERE name = 'lock_timeout'";
    for value in 101..105 {
        twins.both(&format!("SET lock_timeout = {value}000"));
        twins.both(&format!("SELECT setval('s', {value}000)"));
        for sql in [
            setting,
            "SELECT last_value FROM s",
            &format!("INSERT INTO seen {setting} RETURNING v"),
        ] {
            assert!(twins.both(sql).contains(&format!("\n{value}000\n")), "{sql}");
        }
    }
    for sql in [setting, "SELECT last_value FROM s"] {
        assert!(twins.find_entry(sql).is_some_and(|own| own.has_slots()), "{sql}");
    }
}

#[test]
fn a_dropped_chunk_loses_its_name() {
    let mut twins = TwinSessions::start();
    let names = twins.both("SELECT min(c::text) FROM show_chunks('m') c");
    let sql = format!("SELECT count(*) > 0 FROM {}", names.lines().nth(1).unwrap());
    assert!(twins.repeat(&sql).contains("\nt\n"));
    assert!(twins.find_entry(&sql).is_some());
    twins.change("SELECT drop_chunks('m', now())");
    assert!(twins.both(&sql).contains("42P01"));
}

#[test]
fn a_cursor_has_the_literals_of_its_declaration() {
    let mut twins = TwinSessions::start();
    for value in 1..5 {
        twins.both("BEGIN");
        twins.both(&format!("DECLARE c CURSOR FOR SELECT v FROM m WHERE v >= {value} ORDER BY v"));
        assert_eq!(twins.both("FETCH c"), format!("v\n{value}\nFETCH 1\n"));
        twins.both("COMMIT");
    }
}

#[test]
fn the_query_of_copy_is_cached_and_has_the_literals_of_each_text() {
    let mut twins = TwinSessions::start();
    let copy =
        |value| format!("COPY (SELECT v, host FROM m WHERE v = {value}) TO STDOUT (DELIMITER ';')");
    for value in 1..5 {
        assert!(twins.both(&copy(value)).contains(&format!("{value};h{value}\n")));
    }
    let mut prepared = twins.cached.parse_whole(&copy(5)).unwrap();
    let Statement::CopyTo(whole) = &*prepared.statement else { panic!() };
    let Source::Query(query) = whole.source.clone() else { panic!() };
    prepared.statement = Statement::Query(Box::new(Ast::Query(query))).into();
    assert!(twins.cached.cached_statement(&prepared).is_some());
}

#[test]
fn transition_tables_and_chunks_have_the_domains_of_their_table() {
    let mut twins = TwinSessions::empty();
    twins.change("CREATE DOMAIN level AS int");
    twins.change("CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', (SELECT pg_typeof(v) FROM fresh); RETURN NULL; END $$");
    for (table, name) in [("a", "level"), ("b", "integer")] {
        twins.change(&format!("CREATE TABLE {table} (v {name})"));
        twins.change(&format!("CREATE TRIGGER tell AFTER INSERT ON {table} REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION tell()"));
    }
    assert!(twins.repeat("INSERT INTO a VALUES (1)").contains(": level\n"));
    assert!(twins.repeat("INSERT INTO b VALUES (1)").contains(": integer\n"));
    twins.change("CREATE TABLE m (time timestamptz NOT NULL, v level)");
    twins.change("SELECT create_hypertable('m', 'time')");
    twins.change("INSERT INTO m VALUES (now(), 1)");
    let names = twins.both("SELECT show_chunks('m')");
    let sql = format!("SELECT pg_typeof(v) FROM {}", names.lines().nth(1).unwrap());
    assert_eq!(twins.repeat(&sql), "pg_typeof\nlevel\nSELECT 1\n");
}
