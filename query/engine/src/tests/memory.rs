//! Queries over more rows than fit into the memory of a node.

use super::cluster::Cluster;

/// Each partition of a sort reserves 10 MiB for merging, and needs room for several batches besides.
const MEMORY_BYTES: usize = 128 << 20;
/// 150 MB of different texts.
const ROWS: &str = "(SELECT n, lpad(n::text, 500, 'x') AS wide FROM generate_series(1, 300000) n)";

/// Runs a statement and returns the line after the header of its result, or the first line of its error.
fn answer(cluster: &Cluster, sql: &str) -> String {
    let shown = cluster.run(&mut cluster.session(), sql);
    let skipped = usize::from(shown.lines().count() > 1 && !shown.starts_with("ERROR"));
    shown.lines().nth(skipped).unwrap().to_owned()
}

#[test]
fn sorts_and_groups_spill_to_disk() {
    let cluster = Cluster::with_memory(1, MEMORY_BYTES);
    let sort = format!("SELECT n, wide FROM {ROWS} a ORDER BY wide DESC OFFSET 299999");
    assert_eq!(answer(&cluster, &sort), format!("100000|{:x>500}", 100_000));
    let groups =
        format!("SELECT count(*), sum(n) FROM (SELECT max(n) AS n FROM {ROWS} a GROUP BY wide) g");
    assert_eq!(answer(&cluster, &groups), "300000|45000150000");
    assert_eq!(cluster.engine.runtime.memory_pool.reserved(), 0);
}

#[test]
fn the_distinct_values_of_a_group_spill_to_disk() {
    let cluster = Cluster::with_memory(1, 32 << 20);
    let totals = "count(DISTINCT repeat('x', 150) || n % 250000), sum(DISTINCT n::bigint % 1000), count(*), avg(n::float8)";
    for groups in ["", "GROUP BY GROUPING SETS ((n > 0), (n < 0))"] {
        let sql = format!("SELECT {totals} FROM generate_series(1, 300000) n {groups}");
        assert_eq!(answer(&cluster, &sql), "250000|499500|300000|150000.5", "{groups}");
    }
    // The states are sorted between the two steps.
    let cluster = Cluster::with_memory(1, 96 << 20);
    let sorted =
        "(SELECT n / 240000 AS g, n FROM generate_series(1, 250000) n ORDER BY 1 LIMIT 250000) s";
    let sql = format!("SELECT {totals} FROM {sorted} GROUP BY g ORDER BY g");
    assert_eq!(answer(&cluster, &sql), "239999|499500|239999|120000");
}

#[test]
fn a_join_that_does_not_fit_spills_to_disk() {
    let cluster = Cluster::with_memory(1, 24 << 20);
    let rows = "(SELECT n, repeat('x', 500) || n AS wide FROM generate_series(1, 80000) n)";
    let join = format!("{rows} a JOIN {rows} b USING (wide) WHERE a.n + b.n > 2");
    let sum = answer(&cluster, &format!("SELECT count(*), sum(a.n) FROM {join}"));
    assert_eq!(sum, "79999|3200039999");
    assert_eq!(cluster.engine.runtime.memory_pool.reserved(), 0);
}

#[test]
fn returned_and_locked_rows_spill_to_disk() {
    let cluster = Cluster::with_memory(1, 24 << 20);
    answer(&cluster, "CREATE TABLE t (n int PRIMARY KEY)");
    let wide = "repeat('x', 500) || n AS wide";
    for step in [
        format!("INSERT INTO t SELECT generate_series(1, 60000) RETURNING {wide}"),
        format!("SELECT {wide} FROM t FOR UPDATE"),
        format!("DELETE FROM t RETURNING {wide}"),
    ] {
        let sum = format!("WITH s AS ({step}) SELECT sum(octet_length(wide)) FROM s");
        assert_eq!(answer(&cluster, &sum), "30288894", "{step}");
    }
}

#[test]
fn a_value_that_cannot_spill_gives_a_clear_error() {
    let cluster = Cluster::with_memory(1, MEMORY_BYTES);
    let error = answer(&cluster, &format!("SELECT length(string_agg(wide, ',')) FROM {ROWS} a"));
    assert!(error.starts_with("ERROR 53200: out of memory"), "{error}");
}

#[test]
fn a_loop_over_subscripts_does_not_repeat_its_array() {
    let cluster = Cluster::with_memory(1, 32 << 20);
    answer(&cluster, "CREATE TABLE t AS SELECT ARRAY(SELECT generate_series(1, 8000)) a");
    let subscripts = "generate_subscripts(a, 1) i WHERE i < cardinality(a)";
    for query in [
        format!("SELECT (SELECT sum(a[i + 1] - a[i]) FROM {subscripts}) FROM t"),
        format!("SELECT sum(a[i + 1] - a[i]) FROM t, {subscripts}"),
    ] {
        assert_eq!(answer(&cluster, &query), "7999");
        // The pool does not count batches on their way between operators.
        let plan = cluster.run(&mut cluster.session(), &format!("EXPLAIN VERBOSE {query}"));
        assert!(plan.contains("array_elements_at(") && !plan.contains("array_element("), "{plan}");
    }
}

#[test]
fn a_limit_does_not_wait_for_all_rows_of_joined_functions() {
    let cluster = Cluster::with_memory(1, MEMORY_BYTES);
    let pairs = "SELECT * FROM generate_series(1, 100000) x, generate_series(1, 100000) y";
    assert_eq!(answer(&cluster, &format!("SELECT count(*) FROM ({pairs} LIMIT 3) s")), "3");
}

#[test]
fn gaps_are_streamed_above_an_aggregate_on_the_data_nodes() {
    let cluster = Cluster::with_memory(2, 64 << 20);
    answer(&cluster, "CREATE TABLE m (t int NOT NULL, v text)");
    answer(&cluster, "SELECT create_hypertable('m', 't', chunk_time_interval => 10)");
    answer(&cluster, "INSERT INTO m VALUES (0, repeat('x', 500)), (10, repeat('y', 500))");
    let gaps = "SELECT time_bucket_gapfill(1, t, 0, 1000000), locf(max(v)) FROM m GROUP BY 1";
    let last = format!("{gaps} ORDER BY 1 OFFSET 999999");
    assert_eq!(answer(&cluster, &last), format!("999999|{}", "y".repeat(500)));
    let plan = cluster.run(&mut cluster.session(), &format!("EXPLAIN VERBOSE {last}"));
    let (above, below) = plan.split_once("GapFillExec").unwrap();
    let (_, fragment) = below.split_once("fragment:").unwrap();
    assert!(!above.contains("Sort") && fragment.contains("AggregateExec"), "{plan}");
}
