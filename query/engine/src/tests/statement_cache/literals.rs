//! Tests that texts which differ in their literals share an entry, and answer as planned ones do.

use datafusion::common::ScalarValue;
use hypertide_sql::parser::Statement;

use super::{StatementShapes, TwinSessions};

/// Conditions with the literals that replace `#`, separated by `|`. The cache must know the last text before it runs.
const SHARED: [(&str, &str); 19] = [
    ("host = #", "'h1'|'h2'|''|'it''s'|'ä'|E'h\\x31'|$$h2$$|'h'\n'3'|5|NULL|'h4'"),
    ("host IN (#, 'h0')", "'h1'|'h0'|'none'|'h4'"),
    ("host = ANY (#)", "'{h1}'|'{h1,h2}'|'{}'|'{NULL}'|'{'|'{h3,h5}'"),
    ("host = 'h' || #", "1|2|3000000000|1.0|'3'|4"),
    ("v < #", "5|70|3000000000|3000000001|1.5|2.5|1e2|1_0|'7'|'8'|'x'|'3000000000'|9"),
    ("v > -# + 9", "5|6|2147483648|2147483649|0|7"),
    ("v > -(#) - 1", "5|6|2147483648|2147483649|2147483650|2147483648|7"),
    ("v > - - #", "5|6|2147483648|7"),
    ("v < 100 / #", "5|6|0|7"),
    ("price >= #", "1.5|5.00|5.001|4.999|1e30|1e999999|5.01"),
    ("load > #", "1.5|0.25|0.0|1e400|'NaN'|'-inf'|'1e400'|1|2|0|0.75"),
    ("code = #::varchar", "'ab'|'b'|'abc'"),
    ("day <= #", "'1970-01-03'|'1970-01-02 23:00'|'1970-02-30'|'epoch'|'today'"),
    (
        "/* 'ü' */\n time BETWEEN # AND '1970-01-05T00:00:00Z'",
        "'1970-01-02T00:00:00Z'|'1970-01-04 05:00+03'|'-infinity'|'now'|'noon'|'1970-01-03'",
    ),
    ("time < timestamptz(0) #", "'1970-01-02'|'1970-01-03'|''|'1970-01-04 00:00:00.4'"),
    ("time < to_timestamp(#)", "7200|90000|1.5|2.5|1e300|400000"),
    ("time > now() - interval #", "'1 hour'|'2 days'|'1 eon'|'100000 years'|'500 years'"),
    ("time < timestamptz 'epoch' + # * interval '1' hour", "5|6|2147483647|7"),
    ("time < timestamp '1970-01-03' AT TIME ZONE #", "'UTC'|'CET'|'Mars'|'Asia/Tokyo'"),
];

/// Conditions in which a parameter would mean something else than the literal.
const UNSHARED: [(&str, &str); 7] = [
    ("time < timestamptz 'epoch' + interval # hour", "'5'|'6'|'7'"),
    ("time < timestamptz 'epoch' + #::interval hour", "'5'|'6'|'7'"),
    ("time < timestamptz 'epoch' + interval(0) #", "'1 s'|'2 s'|'0.4 s'"),
    ("# BETWEEN day AND time", "'1970-01-04'|'1970-01-05'|'1970-01-06 12:00'"),
    ("v < (SELECT 5 ORDER BY #)", "1|1|2"),
    ("v < #::regclass::oid::int", "'1'|'2'|'m'"),
    ("v < # AND v > $1", "1|2|3"),
];

impl TwinSessions {
    fn with_more_types() -> Self {
        let twins = Self::start();
        twins.change(
            "ALTER TABLE m ADD price numeric(10, 2) DEFAULT 5, ADD load float8 DEFAULT 0.5, \
             ADD code varchar(4) DEFAULT 'ab', ADD day date DEFAULT '1970-01-03'",
        );
        twins
    }

    /// Compares the descriptions and outputs of a query for each literal. Returns true if the last text was in the cache before.
    fn shares_entry(&mut self, condition: &str, literals: &str) -> bool {
        let mut is_cached = false;
        for literal in literals.split('|') {
            let sql = format!(
                "SELECT time_bucket('5 days', time) AS t, count(*), max(price) FROM m WHERE {} GROUP BY 1 ORDER BY 1",
                condition.replace('#', literal)
            );
            let parsed = self.cached.parse(&sql);
            is_cached = parsed.is_ok_and(|parsed| self.cached.cached_statement(&parsed).is_some());
            let [cached, planned] = [&mut self.cached, &mut self.planned].map(|session| {
                let prepared = self.cluster.block_on(session.prepare(&sql, &[]));
                prepared
                    .map(|one| (one.parameters, one.columns))
                    .map_err(|error| format!("{error:?}"))
            });
            assert_eq!(cached, planned, "{sql}");
            self.both(&sql);
        }
        is_cached
    }
}

#[test]
fn other_literals_share_an_entry_and_keep_their_rows_and_errors() {
    let mut twins = TwinSessions::with_more_types();
    let missed =
        SHARED.iter().filter(|(condition, literals)| !twins.shares_entry(condition, literals));
    let missed: Vec<_> = missed.collect();
    assert!(missed.is_empty(), "{missed:?}");
    for (condition, literals) in UNSHARED {
        assert!(!twins.shares_entry(condition, literals), "{condition}");
    }
}

/// Like [`SHARED`], for an ordinary table.
const SHARED_EXPRESSIONS: [(&str, &str); 10] = [
    ("lower(mail) = #", "'m1'|'M1'|''|NULL|5|'m2'"),
    ("# = upper(mail) AND id > 3", "'M1'|'M4'|'M5'"),
    ("lower(mail) < # AND id % 3 = 1", "'m1'|'m5'|'m30'"),
    ("# <= id * 2", "10|200|3000000000|1.5|50|70"),
    ("lower(mail) = ANY (#)", "'{m1}'|'{m1,m2}'|'{}'|'{NULL}'|'{m1,NULL}'|'{m3,m4,m5,m6,m7}'"),
    ("id % # = 0", "2|3|0|4"),
    ("id > 7 AND 100 / (id - 7) = #", "1|2|100"),
    ("code = #", "'1'|'2  '|'none'|'3'"),
    ("price = #", "1.5|2.50|2.51|3.5"),
    ("doc ->> 'k' = #", "'1'|'2'|'x'|'3'"),
];

#[test]
fn tests_of_expressions_share_an_entry_and_keep_their_rows_and_errors() {
    let mut twins = TwinSessions::start();
    twins.change(
        "CREATE TABLE u (id int PRIMARY KEY, mail text, code char(4), price numeric, doc jsonb)",
    );
    // Only then does the optimizer see the constants.
    twins.cluster.run(&mut twins.planned, "SET hypertide.enable_pushdown = off");
    let queries = ["* FROM u WHERE ? ORDER BY id LIMIT 5", "count(*), max(id) FROM u WHERE ?"];
    for change in [
        "CREATE UNIQUE INDEX ON u (lower(mail))",
        "INSERT INTO u SELECT n, nullif('M' || n, 'M9'), n % 5, n % 4 + 0.5, jsonb_build_object('k', n % 7) FROM generate_series(1, 60) n",
    ] {
        twins.change(change);
        for (query, (condition, literals)) in
            queries.iter().flat_map(|query| SHARED_EXPRESSIONS.map(|one| (query, one)))
        {
            let mut is_cached = false;
            for literal in literals.split('|') {
                let sql =
                    format!("SELECT {}", query.replace('?', &condition.replace('#', literal)));
                let parsed = twins.cached.parse(&sql).unwrap();
                is_cached = twins.cached.cached_statement(&parsed).is_some();
                twins.both(&sql);
            }
            assert!(is_cached, "{query} {condition}");
        }
    }
}

#[test]
fn an_entry_outlasts_commits_but_not_definitions() {
    let mut twins = TwinSessions::with_more_types();
    let condition = "host = # AND time < 'now'";
    assert!(twins.shares_entry(condition, "'h1'|'h2'|'h3'"));
    twins.change("INSERT INTO m VALUES ('1970-01-02', 'h1', 1)");
    assert!(twins.shares_entry(condition, "'h1'"));
    twins.change("INSERT INTO m VALUES (now(), 'new', 1)");
    assert!(twins.shares_entry(condition, "'new'"));
    twins.change(
        "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS \
         SELECT time_bucket('1 day', time), host, count(*), max(price) FROM m GROUP BY 1, 2",
    );
    assert!(!twins.shares_entry(condition, "'h1'|'h2'|'h3'"));
}

#[test]
fn a_text_with_undeclared_parameters_is_described_from_the_cache() {
    let TwinSessions { cluster, cached: session, .. } = &mut TwinSessions::start();
    let sql = "SELECT max(v) FROM m WHERE v < $1";
    let first = cluster.block_on(session.prepare(sql, &[])).unwrap();
    for value in 0..4 {
        let prepared = cluster.block_on(session.prepare(sql, &[])).unwrap();
        assert_eq!((&prepared.parameters, &prepared.columns), (&first.parameters, &first.columns));
        cluster
            .block_on(session.execute(&prepared, vec![ScalarValue::Int32(Some(value))]))
            .unwrap();
    }
    let Statement::Query(ast) = &*first.statement else { panic!("it is a query") };
    let shapes = StatementShapes::of_text(session, sql, ast, Vec::new()).unwrap();
    assert!(shapes.find(&session.engine.catalog.image().catalog).is_some());
    let simple = session.parse(sql).unwrap();
    let error = cluster.block_on(session.execute(&simple, Vec::new())).err().unwrap();
    assert_eq!(error.state.0, "42P02");
    cluster.run(session, "ALTER TABLE m DROP v");
    assert!(cluster.block_on(session.prepare(sql, &[])).is_err());
}

#[test]
fn literals_that_give_a_statement_its_meaning_stay_in_its_shape() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TABLE t AS SELECT n AS a, -n AS b FROM generate_series(1, 4) n",
    ]);
    for (query, literals) in [
        ("a, b FROM t ORDER BY # LIMIT 2", "1|2|1|2|3"),
        ("DISTINCT ON (#) a / 2, b FROM t ORDER BY #, a", "1|2|1|2"),
        ("a + # FROM t GROUP BY ROLLUP (a, a + 1) ORDER BY 1", "2|3|4|1"),
        ("char #, #::interval hour, pg_typeof(#)", "'10'|'20'|'30'"),
        ("a FROM t WHERE char # = '30' ORDER BY 1", "'10'|'20'|'30'"),
        ("#::regclass", "'t'|'pg_class'|'1259'|'t'"),
        ("'/*#' -- */", "1|2|3|4"),
        ("1 AS \"/*#\" -- */", "1|1|1|2"),
        ("a * # FROM t ORDER BY 1", "1.5|2.50|1e30|0.001"),
    ] {
        for literal in literals.split('|') {
            let sql = format!("SELECT {}", query.replace('#', literal));
            assert!(!twins.both(&sql).contains("XX000"), "{sql}");
        }
    }
}

#[test]
fn words_of_the_clock_share_a_shape_and_are_read_in_each_execution() {
    let mut twins = TwinSessions::start();
    for word in ["yesterday 12:00", "now"] {
        twins.both("DEALLOCATE ALL");
        twins.both(&format!(
            "PREPARE q (int) AS SELECT count(*) FROM m WHERE v < $1 AND time < '{word}'"
        ));
        assert!(twins.repeat("EXECUTE q (0)").contains("\n0\n"));
    }
    for count in 1..4 {
        assert!(twins.is_cached("q"));
        twins.change("INSERT INTO m VALUES (now(), 'h1', -1)");
        assert!(twins.both("EXECUTE q (0)").contains(&format!("\n{count}\n")));
    }
}

#[test]
fn literals_of_do_update_and_returning_are_values_and_those_of_the_target_are_not() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TABLE t (a int, b int)",
        "CREATE UNIQUE INDEX ON t (a) WHERE a > 0",
    ]);
    let upsert = |bound, n| {
        format!(
            "INSERT INTO t SELECT 1, 1 ON CONFLICT (a) WHERE a > {bound} DO UPDATE SET b = {n} RETURNING b * {n} AS c"
        )
    };
    for n in 1..5 {
        assert_eq!(twins.both(&upsert("0", n)), format!("c\n{}\nINSERT 0 1\n", n * n));
    }
    assert!(twins.has_programs(&upsert("0", 9)));
    assert!(!twins.has_programs(&upsert("1", 9)));
}

#[test]
fn escapes_and_the_quoted_arguments_of_functions_share_an_entry() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TABLE t (id serial PRIMARY KEY, name text, doc jsonb DEFAULT '{}', tags text[], n float8)",
        "INSERT INTO t (name) SELECT 'n\\' || generate_series(1, 9)",
    ]);
    let mut bound_again = Vec::new();
    for statement in [
        "UPDATE t SET doc = jsonb_set(doc, '{a}', '#') WHERE id = # RETURNING doc",
        "UPDATE t SET tags = array_append(tags, 't#') WHERE id = 1 RETURNING tags",
        "UPDATE t SET doc = jsonb_build_object('k', '#', 'n', #) WHERE id = # RETURNING doc",
        "UPDATE t SET doc = E'{\"a\": \"\\\\\\\\#\"}' WHERE id = # RETURNING doc",
        "INSERT INTO t (name) VALUES (E'ä\\n#''') RETURNING id, name",
        "INSERT INTO t (name) SELECT * FROM jsonb_to_recordset('[{\"a\": \"#\"}]') r (a text) RETURNING name",
        "INSERT INTO t (name, n) SELECT name, # FROM t WHERE id = # RETURNING n",
        "SELECT id FROM t WHERE name = E'n\\\\#'",
        "SELECT id FROM t WHERE name = $x$n\\#$x$ OR name = concat('n', '#')",
        "SELECT format('%s|%L', '#', '#'), to_char(id, '0#'), pg_typeof('a') FROM t WHERE id = 1",
        "SELECT id, count(*) FROM t WHERE id < 3 GROUP BY 1 HAVING count(*) < # ORDER BY 1",
        "SELECT 't'::regclass, #",
        "SELECT pg_notify('channel', '#')",
    ] {
        for number in 1..=6 {
            let sql = statement.replace('#', &number.to_string());
            let (output, [bindings, _]) = twins.count_steps(&sql);
            assert!(!output.contains("ERROR"), "{sql}: {output}");
            bound_again.extend((number == 6 && bindings > 0).then_some((sql, bindings)));
        }
    }
    assert_eq!(bound_again, []);
    for invalid in ["jsonb_set(doc, '{a}', '{')", "jsonb_set(doc, '{', '1')"] {
        let sql = format!("UPDATE t SET doc = {invalid} WHERE id = 99 RETURNING doc");
        assert!(twins.both(&sql).contains("22P02"), "{sql}");
    }
}

#[test]
fn a_quoted_literal_still_chooses_the_overload_of_a_user() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TABLE t (id int PRIMARY KEY, shown text)",
        "INSERT INTO t VALUES (1)",
    ]);
    let update = |n| format!("UPDATE t SET shown = concat(id, '{n}') WHERE id = 1 RETURNING shown");
    for n in 1..6 {
        assert!(twins.both(&update(n)).contains(&format!("\n1{n}\n")));
    }
    twins.both("CREATE FUNCTION concat(int, int) RETURNS text RETURN ($1 + $2)::text");
    for n in 1..6 {
        assert!(twins.both(&update(n)).contains(&format!("\n{}\n", n + 1)));
        let count = twins.both(&format!("SELECT id FROM t WHERE concat(id, '{n}') = shown"));
        assert_eq!(count, "id\n1\nSELECT 1\n");
    }
}
