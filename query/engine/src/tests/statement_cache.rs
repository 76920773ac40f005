//! Tests that queries from the statement cache answer as planned ones do, whatever changes between their executions.

mod bound_queries;
mod calls;
mod literal_lists;
mod literals;
mod moved_conditions;
mod row_programs;
mod simultaneous_runs;
mod table_parts;
mod table_slots;

use hypertide_runtime::TransactionStatus;
use hypertide_sql::parser::Statement;
use sqlparser::ast::Statement as Ast;

use super::cluster::Cluster;
use crate::{
    Prepared, Session,
    dml::change::part_programs::compile_parts,
    session::statement_cache::{StatementForm, shapes::StatementShapes},
};

/// Offers a query to the cache, as an execution does; `None` for other statements.
pub(super) fn offer_query(cluster: &Cluster, session: &mut Session, sql: &str) -> Option<Prepared> {
    // An error of the parser would fail an open block.
    let is_idle = session.status() == TransactionStatus::Idle;
    let prepared = is_idle.then(|| session.parse(sql))?.ok()?;
    let Statement::Query(ast) = &*prepared.statement else { return None };
    cluster.block_on(session.admit_statement(&prepared, ast, &[]));
    Some(prepared)
}

/// Offers a query that has just run for the second time. Returns true if it runs without a plan now, and calls no function of its
/// session.
pub(super) fn is_reusable(cluster: &Cluster, session: &mut Session, sql: &str) -> bool {
    let hit = offer_query(cluster, session, sql).and_then(|own| session.cached_statement(&own));
    hit.is_some_and(|hit| !hit.entry.has_slots())
}

/// A session with the cache and one without, which get the same statements.
struct TwinSessions {
    cluster: Cluster,
    cached: Session,
    planned: Session,
}

impl TwinSessions {
    fn empty() -> Self {
        let cluster = Cluster::start(3);
        let (cached, mut planned) = (cluster.session(), cluster.session());
        cluster.run(&mut planned, "SET hypertide.enable_plan_cache = off");
        Self { cluster, cached, planned }
    }

    /// Starts a cluster in which each session has these objects in a schema of its own.
    fn with_own(objects: &[&str]) -> Self {
        let mut twins = Self::empty();
        for (session, schema) in [(&mut twins.cached, "cached"), (&mut twins.planned, "planned")] {
            let own = [format!("CREATE SCHEMA {schema}"), format!("SET search_path = {schema}")];
            for sql in own.iter().map(String::as_str).chain(objects.iter().copied()) {
                let output = twins.cluster.run(session, sql);
                assert!(!output.contains("ERROR"), "{sql}: {output}");
            }
        }
        twins
    }

    /// Starts a cluster with the hypertable `m`: six hosts with a row for each hour of ten days.
    fn start() -> Self {
        let twins = Self::empty();
        twins.change("CREATE TABLE m (time timestamptz NOT NULL, host text, v int)");
        twins.change("SELECT create_distributed_hypertable('m', 'time', 'host', chunk_time_interval => interval '1 day')");
        twins.change(
            "INSERT INTO m SELECT to_timestamp(i / 6 * 3600), 'h' || i % 6, i FROM generate_series(0, 1439) i",
        );
        twins.cluster.flush();
        twins
    }

    /// Runs a statement in a third session.
    fn change(&self, sql: &str) {
        let output = self.cluster.run(&mut self.cluster.session(), sql);
        assert!(!output.contains("ERROR"), "{sql}: {output}");
    }

    /// Runs a statement in both sessions, and returns their common output.
    fn both(&mut self, sql: &str) -> String {
        let output = self.cluster.run(&mut self.cached, sql);
        assert_eq!(output, self.cluster.run(&mut self.planned, sql), "{sql}");
        output
    }

    /// Like [`TwinSessions::both`], often enough to fill all caches.
    fn repeat(&mut self, sql: &str) -> String {
        (0..4).map(|_| self.both(sql)).last().expect("it ran")
    }

    /// Returns true if the cache has programs for a statement.
    fn has_programs(&self, sql: &str) -> bool {
        let prepared = self.cached.parse_whole(sql).unwrap();
        let ast = match &*prepared.statement {
            Statement::Query(tree) => Ast::clone(tree),
            Statement::Change(change) => Ast::clone(&change.tree),
            Statement::Call(call) => Ast::Call(sqlparser::ast::Function::clone(call)),
            _ => panic!("{sql}"),
        };
        let shapes = StatementShapes::of(&self.cached, &prepared, &ast).unwrap();
        shapes.find(&self.cached.engine.catalog.image().catalog).is_some_and(|(_, hit)| match &hit
            .entry
            .form
        {
            StatementForm::Query(query) => query.program.is_some(),
            StatementForm::Change(_) => {
                let snapshot =
                    hypertide_distributed::Snapshot::newest_of(self.cached.engine.catalog.image());
                let frame = self.cached.frame_of(snapshot).unwrap();
                let (change, _) =
                    self.cluster.block_on(shapes.borrow_change(&frame, compile_parts)).unwrap();
                change.programs.iter().all(|part| part.source.is_some())
            }
            other => matches!(other, StatementForm::Call(..)),
        })
    }

    /// Returns true if the prepared statement with this name runs from the cache.
    fn is_cached(&self, name: &str) -> bool {
        self.cached.cached_statement(&self.cached.named[name]).is_some()
    }
}

#[test]
fn other_parameters_give_other_rows() {
    let mut twins = TwinSessions::start();
    let queries = [
        "SELECT * FROM m WHERE host = $1 AND time < $2 ORDER BY time DESC LIMIT 2",
        "SELECT count(*), min(v), max(time) FROM m WHERE host >= $1 AND time < $2",
        "SELECT host, sum(v) FROM m WHERE host IN ($1, 'h3') AND time < $2 GROUP BY host ORDER BY host",
        "SELECT date_trunc('day', time), max(v) FROM m WHERE host = $1 AND time < $2 GROUP BY 1 ORDER BY 1",
    ];
    for query in queries {
        twins.both(&format!("PREPARE q (text, timestamptz) AS {query}"));
        for host in ["'h1'", "'h3'", "'none'", "NULL", "'h0'"] {
            for end in ["'1970-01-09'", "'1970-01-01 05:00'", "'1960-01-01'", "NULL", "'infinity'"]
            {
                twins.both(&format!("EXECUTE q ({host}, {end})"));
            }
        }
        assert!(twins.is_cached("q"), "{query}");
        twins.both("DEALLOCATE q");
    }
}

#[test]
fn parameters_and_the_clock_are_never_kept_in_a_plan() {
    let mut twins = TwinSessions::start();
    let queries = [
        "SELECT v FROM m ORDER BY v LIMIT 2 OFFSET $1",
        "SELECT max(v + $1) FROM m",
        "SELECT count(*) FROM m WHERE v < $1 AND v % 2 = 0",
        "SELECT max(v), now() > to_timestamp(0) FROM m WHERE v < $1",
        "SELECT count(*) FROM m WHERE v < $1 AND time < 'now'",
        "SELECT count(*) FROM m WHERE v < $1 AND host = repeat('h', 1)",
        "SELECT count(*) FROM m WHERE time > current_date - length(repeat('x', $1))",
        "SELECT count(*) FROM m WHERE v < $1 AND time <= 'yesterday 12:00'",
    ];
    for query in queries {
        twins.both(&format!("PREPARE q (int) AS {query}"));
        for value in [0, 0, 0, 0, 5] {
            twins.both(&format!("EXECUTE q ({value})"));
        }
        assert!(!twins.is_cached("q"), "{query}");
        twins.both("DEALLOCATE q");
    }
    twins.both("PREPARE q (int) AS SELECT $1, statement_timestamp() > now()");
    assert!(twins.repeat("EXECUTE q (0)").contains("\n0|f\n"));
    assert!(twins.is_cached("q"));
    twins.both("BEGIN");
    assert!(twins.both("EXECUTE q (5)").contains("\n5|t\n"));
    twins.both("COMMIT");
    let past = "SELECT count(*) FROM m WHERE time <= now() + interval '0 days' AND v = -1";
    assert!(twins.repeat(past).contains("\n0\n"));
    assert!(is_reusable(&twins.cluster, &mut twins.cached, past));
    twins.change("INSERT INTO m VALUES (now(), 'h1', -1)");
    assert!(twins.both(past).contains("\n1\n"));
}

#[test]
fn conditions_that_are_fast_for_all_values_are_cached() {
    let mut twins = TwinSessions::start();
    twins.change("ALTER TABLE m ADD COLUMN price numeric(10, 2) DEFAULT 5");
    for condition in ["price > $1", "host = CASE WHEN $1 > 4 THEN 'h1' ELSE 'none' END"] {
        twins.both(&format!("PREPARE q (int) AS SELECT max(v) FROM m WHERE {condition}"));
        assert_ne!(twins.repeat("EXECUTE q (4)"), twins.both("EXECUTE q (5)"), "{condition}");
        assert!(twins.is_cached("q"), "{condition}");
        twins.both("DEALLOCATE q");
    }
}

#[test]
fn dates_without_words_are_cached_for_each_time_zone() {
    let mut twins = TwinSessions::start();
    let query = "SELECT count(*) FROM m WHERE time < '1970-01-02 12:00'";
    for (zone, rows) in [("UTC", "\n216\n"), ("Asia/Tokyo", "\n162\n")] {
        twins.both(&format!("SET timezone = '{zone}'"));
        assert!(twins.repeat(query).contains(rows), "{zone}");
        assert!(is_reusable(&twins.cluster, &mut twins.cached, query));
    }
}

/// The binder copies the operand of BETWEEN, so binding this query would take all memory.
#[test]
fn a_query_that_is_too_complex_is_not_bound_for_the_cache() {
    let mut twins = TwinSessions::start();
    let query = format!("SELECT {}true{}", "(".repeat(40), " BETWEEN false AND true)".repeat(40));
    assert!(twins.repeat(&query).contains("54001"));
}

#[test]
fn queries_that_differ_only_in_a_hidden_part_do_not_share_an_entry() {
    let mut twins = TwinSessions::start();
    for host in ["h1", "h2"] {
        twins.both(&format!("PREPARE q AS SELECT max(v) AS password FROM m WHERE host = '{host}'"));
        twins.repeat("EXECUTE q");
        twins.both("DEALLOCATE q");
    }
}

#[test]
fn changes_of_definitions_rights_and_settings_take_effect_at_once() {
    let mut twins = TwinSessions::start();
    twins.change("CREATE ROLE reader");
    twins.change("GRANT pg_read_all_data TO reader");
    twins.change("CREATE VIEW w AS SELECT time, v FROM m WHERE host = 'h1'");
    let queries = [
        "SELECT * FROM m ORDER BY time DESC, host LIMIT 2",
        "SELECT date_trunc('day', time), count(*) FROM m GROUP BY 1 ORDER BY 1 LIMIT 1",
        "SELECT max(v) FROM w",
    ];
    let mut answers = queries.map(|query| twins.repeat(query));
    let changes = [
        "ALTER TABLE m ADD COLUMN extra int DEFAULT 7",
        "CREATE OR REPLACE VIEW w AS SELECT time, v FROM m WHERE host = 'h2'",
        "UPDATE m SET v = -v",
        "SET timezone = 'Asia/Tokyo'",
        "SET search_path = elsewhere",
        "RESET search_path",
        "REVOKE pg_read_all_data FROM reader",
    ];
    twins.both("SET ROLE reader");
    for change in changes {
        queries.iter().for_each(|query| drop(twins.repeat(query)));
        match change.contains("SET ") && !change.starts_with("UPDATE") {
            true => drop(twins.both(change)),
            false => twins.change(change),
        }
        let before = std::mem::replace(&mut answers, queries.map(|query| twins.both(query)));
        assert_ne!(before, answers, "{change}");
    }
}

/// Without a hash dimension, consecutive chunks lie on different nodes.
#[test]
fn the_first_rows_by_time_come_from_as_few_nodes_as_possible() {
    let mut twins = TwinSessions::start();
    twins.change("CREATE TABLE steps (n bigint NOT NULL, v int)");
    twins.change("SELECT create_distributed_hypertable('steps', 'n', chunk_time_interval => 10)");
    twins.change("INSERT INTO steps SELECT i / 2 - 30, i - 60 FROM generate_series(0, 119) i");
    twins.cluster.run(&mut twins.planned, "SET hypertide.enable_summaries = off");
    for order in ["n DESC, v", "n, v DESC"] {
        for filter in ["true", "v % 7 = 0", "v < -30"] {
            for limit in [1, 20, 21, 200] {
                twins.repeat(&format!(
                    "SELECT v, n FROM steps WHERE {filter} ORDER BY {order} LIMIT {limit}"
                ));
            }
        }
        for (limit, nodes) in [(20, 1), (200, 3)] {
            let explain = format!(
                "EXPLAIN ANALYZE VERBOSE SELECT * FROM steps ORDER BY {order} LIMIT {limit}"
            );
            let plan = twins.cluster.run(&mut twins.cached, &explain);
            assert_eq!(plan.matches("(on node").count(), nodes, "{plan}");
        }
    }
}

#[test]
fn a_block_sees_its_own_rows_and_tables() {
    let mut twins = TwinSessions::start();
    let query = "SELECT * FROM m WHERE host = 'h1' ORDER BY time DESC LIMIT 1";
    let committed = twins.repeat(query);
    let mut run = |sql| twins.cluster.run(&mut twins.cached, sql);
    run("BEGIN");
    run("INSERT INTO m VALUES ('1970-02-01', 'h1', -5)");
    assert!(run(query).contains("|-5\n"));
    run("ALTER TABLE m RENAME v TO renamed");
    assert!((0..4).all(|_| run(query).starts_with("time|host|renamed\n")));
    assert_eq!(twins.cluster.run(&mut twins.cluster.session(), query), committed);
    twins.cluster.run(&mut twins.cached, "ROLLBACK");
    assert_eq!(twins.repeat(query), committed);
}

#[test]
fn cached_queries_follow_the_date_order_and_the_style_of_bytes() {
    let mut twins = TwinSessions::start();
    let query = "SELECT count(*), min(host::bytea::text) FROM m WHERE time < '02.01.1970'";
    for (setting, row) in [
        ("datestyle = mdy", r"1440|\x6830"),
        ("datestyle = dmy", r"144|\x6830"),
        ("bytea_output = escape", "144|h0"),
    ] {
        twins.both(&format!("SET {setting}"));
        assert!(twins.repeat(query).contains(row), "{setting}");
    }
}

#[test]
fn an_outdated_entry_does_not_keep_its_definitions() {
    let mut twins = TwinSessions::start();
    let sql = "SELECT count(*) FROM m WHERE host = 'h1'";
    let answer = twins.repeat(sql);
    let entry =
        twins.cached.cached_statement(&twins.cached.parse_whole(sql).unwrap()).unwrap().entry;
    let image = twins.cached.engine.catalog.image();
    for number in 0..20 {
        twins.repeat(&format!("SELECT max(v) AS v{number} FROM m WHERE host = 'h1'"));
    }
    let snapshot = hypertide_distributed::Snapshot::newest_of(image);
    assert!(entry.is_valid_at(&snapshot), "entries share one version");

    let steps = (0..20).flat_map(|number| {
        [format!("CREATE TABLE t{number} (id int)"), format!("INSERT INTO t{number} VALUES (1)")]
    });
    let mut migrating = twins.cluster.session();
    for step in ["BEGIN".to_owned()].into_iter().chain(steps.clone()).chain(["ROLLBACK".to_owned()])
    {
        let output = twins.cluster.run(&mut migrating, &step);
        assert!(!output.contains("ERROR"), "{step}: {output}");
    }
    assert!(entry.is_valid_at(&snapshot), "a block displaces no committed version");

    steps.for_each(|step| twins.change(&step));
    assert!(!entry.is_valid_at(&snapshot), "its version is gone");
    assert_eq!(twins.repeat(sql), answer);
    assert!(is_reusable(&twins.cluster, &mut twins.cached, sql));
}
