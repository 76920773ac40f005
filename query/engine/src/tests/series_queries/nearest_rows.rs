//! Tests ASOF joins, joins by ranges and the last rows of series against spellings that the general plans compute.

use super::SeriesTables;

/// Moments on, between, before and after the rows of `m`, with unknown hosts and NULLs.
const EVENTS: &str = "(SELECT n, 'h' || nullif(n % 8, 7) AS host, n::int8 % 7 AS id, \
    timestamptz '2023-11-02 20:00+00' + nullif(n, 9) * interval '212.5 min' AS time FROM generate_series(0, 32) n) e";

fn compare(pairs: &[(String, String)]) -> SeriesTables {
    SeriesTables::compare_in_all_states(&Vec::from_iter(
        pairs.iter().map(|(a, b)| (a.as_str(), b.as_str())),
    ))
}

#[test]
fn asof_joins_find_the_nearest_row() {
    let cases = [
        ("LEFT", "m.host = e.host", "<=", "max"),
        ("", "m.id = e.id AND v > 3", "<", "max"),
        ("LEFT", "m.host = e.host AND m.id = e.id AND v * v <> 4", ">=", "min"),
        ("", "code LIKE '1%' AND v % 2 = 0", ">", "min"),
        ("LEFT", "m.id::numeric = e.id * 1.0", "<=", "max"),
        ("LEFT", "m.host <> e.host", "<", "max"),
    ];
    let pairs = cases.map(|(kind, keys, operator, nearest)| {
        let join = format!("{kind} JOIN m ON {keys} AND m.time {operator} e.time");
        (
            format!("SELECT n, m.time FROM {EVENTS} ASOF {join} ORDER BY 1"),
            format!(
                "SELECT n, {nearest}(m.time) AS time FROM {EVENTS} {join} GROUP BY 1 ORDER BY 1"
            ),
        )
    });
    let mut tables = compare(&pairs);
    assert!(tables.count(&pairs[0].0, "ChunkScanExec", "rows=") < 100);
}

#[test]
fn subqueries_for_the_nearest_row_run_as_asof_joins() {
    let rows = "FROM m WHERE host = e.host AND time < e.time ORDER BY time DESC LIMIT 1 /**/";
    let queries = [
        format!("SELECT n, (SELECT coalesce(v, -1) {rows}) FROM {EVENTS} ORDER BY 1"),
        format!(
            "SELECT n, r.*, r IS NULL FROM {EVENTS} LEFT JOIN LATERAL (SELECT 1, line, e.time - time {rows}) r ON true ORDER BY 1"
        ),
        format!(
            "SELECT n, r.v FROM {EVENTS} JOIN LATERAL (SELECT v {rows}) r ON r.v > 2 ORDER BY 1"
        ),
    ];
    let pairs = queries.map(|sql| (sql.clone(), sql.replace("/**/", "OFFSET 0")));
    let mut tables = compare(&pairs);
    for (quick, general) in &pairs {
        assert!(tables.run(&format!("EXPLAIN {quick}")).contains("Asof Join"), "{quick}");
        assert!(!tables.run(&format!("EXPLAIN {general}")).contains("Asof Join"), "{general}");
    }
}

#[test]
fn an_asof_join_by_the_hash_column_runs_on_the_data_nodes() {
    let sql = "SELECT count(*), sum(a.v * b.v) FROM m a ASOF LEFT JOIN m b ON a.host = b.host AND a.time > b.time WHERE a.host > ''";
    let lagged = "SELECT count(*), sum(p) FROM (SELECT v * lag(v) OVER (PARTITION BY host ORDER BY time) p FROM m WHERE host > '') r";
    let plan = SeriesTables::compare_in_all_states(&[(sql, lagged)]).run(&format!("EXPLAIN {sql}"));
    assert!(plan.find("Data Node Scan").unwrap() < plan.find("Asof Join").unwrap(), "{plan}");
}

#[test]
fn more_moments_and_series_than_a_scan_takes_lose_no_row() {
    let mut tables = SeriesTables::start();
    tables.run("CREATE TABLE steps AS SELECT n % 2 AS few, n AS many, n * 5 AS at FROM generate_series(0, 39999) n");
    for (condition, nearest) in [
        ("few = 0 AND at <= n", "n / 10 * 10"),
        ("few = n % 2 AND at > n", "(n + 10 - n % 2 * 5) / 10 * 10 + n % 2 * 5"),
        ("many = n / 5 AND at <= n", "n / 5 * 5"),
    ] {
        let sql = format!(
            "SELECT count(*) FROM generate_series(0, 149999) n ASOF JOIN steps ON {condition} WHERE at = {nearest} AND n % 100 < 50"
        );
        assert!(tables.run(&sql).contains("75000"), "{sql}");
    }
}

#[test]
fn joins_by_ranges_return_the_rows_of_their_conditions() {
    let ranges = "(m.time > e.time AND m.time <= e.time + (n % 5 - 1) * interval '150 min') /**/";
    let joins = [
        "JOIN m ON",
        "LEFT JOIN m ON m.host = e.host AND v <> n AND",
        "RIGHT JOIN m ON",
        "FULL JOIN m ON m.id = e.id AND",
    ];
    let mut queries = joins
        .map(|join| {
            format!(
                "SELECT n, count(*), sum(v) FROM {EVENTS} {join} {ranges} GROUP BY 1 ORDER BY 1"
            )
        })
        .to_vec();
    for test in ["EXISTS", "NOT EXISTS"] {
        queries.push(format!("SELECT sum(n) FROM {EVENTS} WHERE {test} (SELECT FROM m WHERE m.host = e.host AND {ranges})"));
        queries.push(format!(
            "SELECT sum(v) FROM m WHERE {test} (SELECT FROM {EVENTS} WHERE {ranges})"
        ));
    }
    let mut tables = SeriesTables::start();
    tables.fill();
    tables.run("ANALYZE");
    for sql in &queries {
        tables.compare(&[(sql, &sql.replace("/**/", "::int = 1"))]);
        assert!(tables.run(&format!("EXPLAIN {sql}")).contains("Range Join"), "{sql}");
    }
    // The bound fails for an event that has no host.
    let sql = format!(
        "SELECT count(*) FROM {EVENTS} JOIN m ON m.host = e.host AND (v >= 1 AND v <= 20 / (n - 7)) /**/"
    );
    tables.compare(&[(&sql, &sql.replace("/**/", "::int = 1"))]);
}

#[test]
fn a_bound_on_ranks_reads_the_last_rows_of_each_series() {
    let ranked = |window: &str, test: &str| {
        format!(
            "SELECT * FROM (SELECT time, host, {window} AS n FROM m) r WHERE {test} ORDER BY 1, 2"
        )
    };
    let queries = [
        ranked("row_number() OVER (PARTITION BY host ORDER BY time DESC)", "n <= 3"),
        ranked("rank() OVER (PARTITION BY zone ORDER BY time)", "n < 5"),
        ranked("row_number() OVER (ORDER BY time DESC, host)", "n = 8"),
        "SELECT name, r.* FROM hosts, LATERAL (SELECT time FROM m WHERE id = number AND v > 1 ORDER BY time DESC LIMIT 2 OFFSET 1) r ORDER BY 1, 2".to_owned(),
    ];
    let others = [
        ranked("dense_rank() OVER (ORDER BY time)", "n <= 3"),
        ranked("rank() OVER (PARTITION BY host ORDER BY line DESC)", "n <= 2"),
    ];
    let mut tables = SeriesTables::check_queries(&[&queries[..], &others].concat());
    for sql in &queries {
        assert!(tables.run(&format!("EXPLAIN {sql}")).contains(" of each ("), "{sql}");
    }
}

#[test]
fn several_rows_before_or_after_a_moment_are_found_by_the_scan() {
    let tails = [
        "host = e.host AND time <= e.time ORDER BY time DESC LIMIT 5",
        "host = e.host AND time > e.time AND v % 2 = 0 ORDER BY time LIMIT 100 OFFSET 2",
        "time < e.time ORDER BY time DESC, line LIMIT 8",
        "host = e.host AND time <= e.time ORDER BY time LIMIT 3",
    ];
    let queries = tails.map(|tail| format!("SELECT n, r.* FROM {EVENTS}, LATERAL (SELECT time, line FROM m WHERE {tail}) r WHERE n % 4 = 2 ORDER BY 1, 2, 3"));
    let mut tables = SeriesTables::check_queries(&queries);
    tables.run("ANALYZE");
    let selects = queries.map(|sql| {
        tables.compare(&[(&sql, &sql)]);
        tables.run(&format!("EXPLAIN {sql}")).contains("nearest to the join's times")
    });
    assert_eq!(selects, [true, true, true, false]);
}

#[test]
fn a_limit_above_a_union_reaches_its_scans() {
    let sql = "SELECT time, line FROM m WHERE v = 1 UNION ALL SELECT time, host FROM m WHERE v = 2 UNION ALL SELECT '2023-11-06 23:00+00', name FROM hosts \
               ORDER BY 1 DESC, 2 LIMIT 30 OFFSET 2";
    let plan =
        SeriesTables::compare_in_all_states(&[(sql, sql)]).run(&format!("EXPLAIN VERBOSE {sql}"));
    assert_eq!(plan.matches("order=time desc, first=32").count(), 2, "{plan}");
}
