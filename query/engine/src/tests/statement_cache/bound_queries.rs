//! Tests that the queries without a program are bound once, and answer as those do that are bound each time.

use std::sync::Arc;

use hypertide_sql::parser::Statement;

use super::{StatementShapes, TwinSessions};
use crate::session::statement_cache::CachedStatement;

const OBJECTS: [&str; 7] = [
    "CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad')",
    "CREATE TABLE m (t int NOT NULL, id int, mood mood DEFAULT 'fine')",
    "SELECT create_distributed_hypertable('m', 't', chunk_time_interval => 100)",
    "INSERT INTO m SELECT i, i % 4 FROM generate_series(1, 12) i",
    "CREATE TABLE d AS SELECT i AS id FROM generate_series(1, 4) i",
    "CREATE SEQUENCE s",
    "CREATE FUNCTION twice(n int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN 2 * n; END $$",
];

/// Queries with the literals that replace `#`, separated by `|`. The cache must know the last text before it runs.
const QUERIES: [(&str, &str); 9] = [
    ("t, lag(t) OVER (ORDER BY t) FROM m WHERE id = # ORDER BY t", "1|2|3|'x'|0"),
    ("count(*) FROM m JOIN d USING (id) WHERE t < 12 / #", "1|2|3|0|4"),
    ("count(*) FROM m JOIN d USING (id) WHERE mood < #", "'sad'|'fine'|'mad'|'glad'"),
    ("max(t + #) FROM m", "1|2|3|2147483647|4"),
    ("sum(twice(id)) FROM d WHERE id > #", "1|2|3|0"),
    ("count(*) FROM d WHERE nextval('s') % # = 0", "1|2|3|4"),
    ("(SELECT nextval('s') + #), currval('s') FROM m WHERE t = 1", "1|2|3|4"),
    ("current_user, count(*) FROM m WHERE t > twice(#)", "1|2|3|4"),
    (
        "* FROM (WITH c AS MATERIALIZED (SELECT sum(t) FROM m WHERE id = #) TABLE c UNION ALL TABLE c) u",
        "1|2|3|0",
    ),
];

impl TwinSessions {
    pub(super) fn find_entry(&self, sql: &str) -> Option<Arc<CachedStatement>> {
        let prepared = self.cached.parse_whole(sql).unwrap();
        let Statement::Query(ast) = &*prepared.statement else { panic!("{sql}") };
        let shapes = StatementShapes::of(&self.cached, &prepared, ast)?;
        Some(shapes.find(&self.cached.engine.catalog.image().catalog)?.1.entry)
    }
}

#[test]
fn bound_queries_keep_their_rows_errors_and_effects() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    for (query, literals) in QUERIES {
        let mut is_bound = false;
        for literal in literals.split('|') {
            let sql = format!("SELECT {}", query.replace('#', literal));
            is_bound = twins.find_entry(&sql).is_some();
            assert!(!twins.both(&sql).contains("XX000"), "{sql}");
        }
        assert!(is_bound, "{query}");
    }
}

#[test]
fn a_bound_query_follows_definitions_and_rights() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    twins.change("CREATE ROLE reader");
    twins.change("GRANT USAGE ON SCHEMA cached, planned TO reader");
    twins.change("GRANT pg_read_all_data TO reader");
    let sql = "SELECT *, twice(t), current_user FROM m JOIN d USING (id) WHERE t = 1";
    for change in [
        "ALTER TABLE d ADD more int DEFAULT 7",
        "ALTER TYPE mood RENAME VALUE 'fine' TO 'well'",
        "CREATE OR REPLACE FUNCTION twice(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN 0; END $$",
        "SET ROLE reader",
    ] {
        let before = twins.repeat(sql);
        assert!(twins.find_entry(sql).is_some(), "{change}");
        twins.both(change);
        assert_ne!(twins.both(sql), before, "{change}");
    }
    assert!(!twins.repeat(sql).contains("ERROR"));
    twins.change("REVOKE pg_read_all_data FROM reader");
    assert!(twins.both(sql).contains("42501"));
}

#[test]
fn each_execution_relaxes_the_barriers_for_its_literals() {
    let mut twins = TwinSessions::start();
    twins.change("CREATE VIEW guarded WITH (security_barrier) AS SELECT * FROM m WHERE v > 4");
    let read = "SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'm'";
    for (test, count) in [
        ("time > now() - interval '# min' OR time > now()", "\n0\n"),
        // A hidden row would divide by zero.
        ("# / (v - 3) = 0 AND v < 9 AND v > -#", "\n0\n"),
    ] {
        for number in 6..10 {
            let sql = format!("SELECT count(*) FROM guarded WHERE {test}");
            let (output, [bindings, _]) = twins.count_steps(&sql.replace('#', &number.to_string()));
            assert!(output.contains(count), "{sql}: {output}");
            assert!(number < 9 || bindings == 0, "{sql}");
        }
    }
    // Only without the barrier does the scan get this condition.
    let before = twins.cluster.run(&mut twins.cached, read);
    let sql = "SELECT count(*) FROM guarded WHERE time > now() - interval '1 min' OR time > now()";
    assert!(twins.cluster.run(&mut twins.cached, sql).contains("\n0\n"));
    assert_eq!(twins.cluster.run(&mut twins.cached, read), before);
}

#[test]
fn literals_that_cause_a_warning_are_bound_each_time() {
    let mut twins = TwinSessions::start();
    for source in ["m WHERE ctid IN ('(0,#)')", "m WHERE (ctid) = '(0,#)'"] {
        for literal in ["1", "2", "3"] {
            let sql = format!("SELECT count(*) FROM {}", source.replace('#', literal));
            assert!(twins.find_entry(&sql).is_none(), "{sql}");
            assert!(twins.both(&sql).contains("\n0\n"), "{sql}");
        }
    }
}

#[test]
fn a_query_that_a_continuous_aggregate_answers_is_bound_once_with_that_aggregate() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    let count = "SELECT seq_tup_read FROM pg_stat_user_tables WHERE schemaname = 'cached' AND relname = 'm'";
    let ids = Vec::from_iter((1..20).map(|id| id.to_string())).join(",");
    for filter in ["true".to_owned(), "mood = 'fine'".to_owned(), format!("id IN ({ids})")] {
        let groups = |width| {
            format!("SELECT time_bucket({width}, t) AS b, id, count(*) FROM m WHERE {filter}")
        };
        twins.both(&format!(
            "CREATE MATERIALIZED VIEW c WITH (timescaledb.continuous) AS {} GROUP BY 1, 2",
            groups(2)
        ));
        let sql = |start| format!("{} AND t >= {start} GROUP BY 1, 2 ORDER BY 1, 2", groups(4));
        let before = twins.cluster.run(&mut twins.cached, count);
        for start in [0, 2, 4, 6] {
            assert!(twins.both(&sql(start)).contains("\n8|1|1\n"), "{filter}");
        }
        assert_eq!(twins.cluster.run(&mut twins.cached, count), before, "{filter}");
        assert_eq!(twins.find_entry(&sql(8)).unwrap().caggs.get().unwrap().len(), 1);
        twins.both("INSERT INTO m VALUES (11, 2)");
        for start in [3, 11] {
            assert!(twins.both(&sql(start)).contains("\n8|2|"), "{filter}");
        }
        assert_ne!(twins.cluster.run(&mut twins.cached, count), before, "{filter}");
        twins.both("DROP MATERIALIZED VIEW c");
        assert!(twins.both(&sql(0)).contains("\n8|1|1\n"), "{filter}");
    }
}

#[test]
fn a_new_chunk_outdates_no_entry() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    let queries = ["SELECT max(t) FROM m", "SELECT max(t) FROM m JOIN d USING (id)"];
    for (sql, time) in queries.into_iter().zip([1000, 2000]) {
        twins.repeat(sql);
        let entry = twins.find_entry(sql).unwrap();
        twins.both(&format!("INSERT INTO m VALUES ({time}, 1)"));
        assert!(twins.both(sql).contains(&format!("\n{time}\n")));
        assert!(Arc::ptr_eq(&entry, &twins.find_entry(sql).unwrap()), "{sql}");
    }
}

#[test]
fn an_upsert_that_was_compiled_before_its_chunk_needs_no_scan() {
    let TwinSessions { cluster, cached, .. } = &mut TwinSessions::with_own(&[
        "CREATE TABLE m (t int PRIMARY KEY)",
        "SELECT create_distributed_hypertable('m', 't', chunk_time_interval => 100)",
    ]);
    let count =
        "SELECT seq_scan FROM pg_stat_user_tables WHERE schemaname = 'cached' AND relname = 'm'";
    let scans = [1, 2, 3].map(|time| {
        let upsert = format!("INSERT INTO m VALUES ({time}) ON CONFLICT DO NOTHING");
        assert_eq!(cluster.run(cached, &upsert), "INSERT 0 1\n");
        cluster.run(cached, count)
    });
    assert_eq!(scans[0], scans[2]);
    cluster.run(cached, "SELECT * FROM m");
    assert_ne!(cluster.run(cached, count), scans[2]);
}

#[test]
fn a_query_without_tables_finds_a_new_function_that_fits_better() {
    let mut twins = TwinSessions::with_own(&[]);
    let sql = "SELECT sqrt(4)";
    assert!(twins.repeat(sql).contains("\n2\n"));
    twins.both("CREATE FUNCTION sqrt(int) RETURNS int RETURN 7");
    assert!(twins.both(sql).contains("\n7\n"));
}
