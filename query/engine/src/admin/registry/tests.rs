//! Tests that hold for every descriptor, and for the parser's use of them.

use hypertide_sql::{parser::parse, pg_types::time_zone::Zone};

use super::*;
use crate::tests::cluster::Cluster;

#[test]
fn every_function_is_found_under_its_name() {
    for function in FUNCTIONS {
        let found = find(&ObjectName::from(vec![function.name.into()])).unwrap();
        assert!(std::ptr::eq(found, *function), "{}", function.name);
    }
    assert!(find(&ObjectName::from(vec!["other".into(), "show_chunks".into()])).is_none());
}

#[test]
fn every_function_has_a_result() {
    assert!(FUNCTIONS.iter().all(|function| !function.columns().is_empty()));
}

#[test]
fn defaults_come_last_and_have_their_types() {
    for AdminFunction { name, parameters, .. } in FUNCTIONS {
        assert!(parameters.is_sorted_by_key(|parameter| !parameter.is_required), "{name}");
        for parameter in *parameters {
            if let Some(default) = parameter.default {
                parameter.kind.cast(parameter.name, &default.into(), Zone::UTC.into()).expect(name);
            }
        }
    }
}

#[test]
fn every_function_has_one_row_in_pg_proc() {
    let cluster = Cluster::start(1);
    let answer = cluster.run(&mut cluster.session(), "SELECT proname FROM pg_proc");
    for AdminFunction { name, .. } in FUNCTIONS {
        assert_eq!(answer.lines().filter(|line| line == name).count(), 1, "{name}");
    }
}

#[test]
fn calls_run_exactly_where_the_statement_says() {
    for sql in [
        "SELECT drop_chunks('t', older_than => $1)",
        "SELECT add_data_node('a'), add_data_node('b')",
        "SELECT hypertable_id FROM create_hypertable('t', 'time')",
        "CALL move_chunk('c', 'a', 'b')",
        "SELECT compress_chunk(c) FROM show_chunks('t') c WHERE c LIKE 'x' ORDER BY c LIMIT 1",
        "SELECT count(compress_chunk(c)) FROM show_chunks('t') c",
        "SELECT * FROM show_chunks('t') WHERE show_chunks LIKE 'x' LIMIT 1",
        "SELECT drop_chunks('t') WHERE false",
        "SELECT * FROM (SELECT drop_chunks('t')) x",
        "EXPLAIN SELECT drop_chunks('t')",
    ] {
        parse(sql, has_effects).unwrap_or_else(|error| panic!("{sql}: {error}"));
    }
    for sql in [
        "SELECT upper(drop_chunks('t')) LIMIT 0",
        "SELECT * FROM (SELECT drop_chunks('t')) x WHERE false",
        "SELECT DISTINCT drop_chunks('t')",
        "SELECT CASE WHEN 1 = 2 THEN drop_chunks('t') END",
        "SELECT coalesce('x', drop_chunks('t'))",
        "WITH x AS (SELECT drop_chunks('t')) SELECT 1",
        "SELECT 1 WHERE EXISTS (SELECT drop_chunks('t'))",
        "SELECT * FROM drop_chunks('t') WHERE false",
        "SELECT * FROM drop_chunks('t') LIMIT 0",
        "SELECT 1 UNION SELECT drop_chunks('t')",
        "SELECT 1 FROM t JOIN drop_chunks('t') x ON false",
        "SELECT CASE WHEN c = 'x' THEN compress_chunk(c) END FROM show_chunks('t') c",
        "SELECT upper(compress_chunk(c)) FROM show_chunks('t') c LIMIT 1",
        "INSERT INTO t SELECT drop_chunks('t')",
        "INSERT INTO t VALUES (drop_chunks('t'))",
        "DELETE FROM t WHERE a = drop_chunks('t')",
        "COPY (SELECT drop_chunks('t')) TO STDOUT",
        "CALL run_job(add_retention_policy('t', '1 day'))",
    ] {
        assert_eq!(parse(sql, has_effects).map(|_| ()).expect_err(sql).state.0, "0A000", "{sql}");
    }
}
