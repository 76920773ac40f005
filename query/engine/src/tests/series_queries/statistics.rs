//! Tests the estimates of plans, the order of joins, and the series of hypertables without a hash column.

use proptest::{
    collection::vec,
    strategy::{Strategy as _, ValueTree as _},
    test_runner::TestRunner,
};

use super::SeriesTables;

impl SeriesTables {
    fn with_orders() -> Self {
        let mut tables = Self::start();
        tables.fill();
        tables.run("CREATE TABLE orders AS SELECT n AS id, n % 300 AS v, jsonb_build_object('k', n % 4) AS doc FROM generate_series(1, 12000) n");
        tables.run("CREATE TABLE customers AS SELECT n::int8 AS id, nullif(n % 10, 3)::int2 AS v FROM generate_series(0, 299) n");
        tables
    }

    fn estimate(&mut self, sql: &str) -> f64 {
        let plan = self.run(&format!("EXPLAIN {sql}"));
        plan.split_once("(estimate=").unwrap().1.split_once(')').unwrap().0.parse().unwrap()
    }
}

#[test]
fn estimates_follow_the_rows() {
    let mut tables = SeriesTables::with_orders();
    tables.run("UPDATE orders SET v = v + 0");
    tables.run("ANALYZE");
    for (sql, rows) in [
        ("SELECT id FROM orders", 12_000.0),
        ("SELECT id FROM orders WHERE v < 30", 1200.0),
        ("SELECT id FROM orders WHERE id = 77", 1.0),
        ("SELECT id FROM orders WHERE doc->>'k' <> '1'", 9000.0),
        ("SELECT v, count(*) FROM orders GROUP BY 1", 300.0),
        ("SELECT o.id FROM orders o JOIN customers c ON c.id = o.v WHERE c.v = 1", 1200.0),
        ("SELECT v FROM m WHERE time >= '2023-11-06 18:00+00'", 432.0),
    ] {
        let estimate = tables.estimate(sql);
        assert!((0.7..1.4).contains(&(estimate / rows)), "{sql}: {estimate}");
    }
    assert!(!tables.run("EXPLAIN (COSTS off) SELECT * FROM orders").contains("estimate"));
    let plan = tables.run("EXPLAIN SELECT count(*) FROM orders a JOIN orders b USING (v) JOIN customers c ON c.id = b.id WHERE c.v = 1");
    assert!(
        plan.find("Scan on customers").unwrap() < plan.find("Scan on orders").unwrap(),
        "{plan}"
    );
    assert_eq!(plan.matches("Data Node Scan").count(), 1, "{plan}");
}

#[test]
fn a_join_samples_its_tables_by_itself() {
    let mut tables = SeriesTables::with_orders();
    tables.run("DELETE FROM orders WHERE id > 500");
    tables.run("SELECT count(*) FROM orders JOIN customers USING (id)");
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while tables.estimate("SELECT id FROM orders") != 500.0 {
        assert!(std::time::Instant::now() < deadline, "the table has no sample");
    }
}

#[test]
fn random_joins_have_the_same_rows_in_any_order() {
    const TABLES: [&str; 4] = [
        "orders",
        "customers",
        "(SELECT id, v FROM orders WHERE id < 200)",
        "(SELECT DISTINCT id, v FROM m)",
    ];
    let mut tables = SeriesTables::with_orders();
    tables.run("ANALYZE");
    let mut runner = TestRunner::deterministic();
    for _ in 0..40 {
        let steps = vec((0..4_usize, 0..12_usize, 0..6_usize, "id|v"), 2..5)
            .new_tree(&mut runner)
            .unwrap()
            .current();
        let mut sql = format!(
            "SELECT count(*), sum(t0.v), sum(t1.id + t2.v) FROM {} t0",
            TABLES[1 + steps[0].1 % 3]
        );
        for (at, (table, other, form, column)) in (1..).zip(steps) {
            let more = match form {
                0 => format!("AND t{at}.v = t0.id"),
                1 => format!("AND t{at}.id = t0.v"),
                2 => format!("AND t{at}.v < 7"),
                _ => String::new(),
            };
            let kind = if form == 3 { "LEFT" } else { "" };
            sql += &format!(
                " {kind} JOIN {} t{at} ON t{at}.id = t{}.{column} {more}",
                TABLES[table],
                other % at
            );
        }
        let ordered = tables.run(&sql);
        tables.run("SET hypertide.enable_statistics = off");
        tables.run("SET hypertide.enable_pushdown = off");
        assert_eq!(ordered, tables.run(&sql), "{sql}");
        tables.run("RESET ALL");
    }
}

#[test]
fn new_rows_are_stored_by_the_declared_series() {
    let mut tables = SeriesTables::start();
    for (declaration, first_rows) in [
        ("CREATE INDEX ON p (device)", "1,0,1,0"),
        ("CREATE INDEX ON p (device, time DESC)", "0,0,1,1"),
        ("ALTER TABLE p ADD PRIMARY KEY (time, device)", "0,0,1,1"),
        (
            "ALTER TABLE p SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')",
            "0,0,1,1",
        ),
    ] {
        tables.run("CREATE TABLE p (time timestamptz NOT NULL, device int)");
        tables.run("SELECT create_hypertable('p', 'time')");
        tables.run(declaration);
        tables.run("INSERT INTO p SELECT to_timestamp(n), n % 2 FROM generate_series(1, 4) n");
        tables.run("SELECT count(*) FROM p");
        tables.cluster.flush();
        assert!(
            tables.run("SELECT array_agg(device) FROM p").contains(first_rows),
            "{declaration}"
        );
        tables.run("DROP TABLE p");
    }
}
