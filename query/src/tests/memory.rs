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
fn a_join_that_does_not_fit_runs_again_and_spills_to_disk() {
    let cluster = Cluster::with_memory(1, 24 << 20);
    let rows = "(SELECT n, repeat('x', 500) || n AS wide FROM generate_series(1, 80000) n)";
    let join = format!("{rows} a JOIN {rows} b USING (wide) WHERE a.n + b.n > 2");
    let sum = answer(&cluster, &format!("SELECT count(*), sum(a.n) FROM {join}"));
    assert_eq!(sum, "79999|3200039999");
    assert_eq!(cluster.engine.runtime.memory_pool.reserved(), 0);
}

#[test]
fn a_value_that_cannot_spill_gives_a_clear_error() {
    let cluster = Cluster::with_memory(1, MEMORY_BYTES);
    let error = answer(&cluster, &format!("SELECT length(string_agg(wide, ',')) FROM {ROWS} a"));
    assert!(error.starts_with("ERROR 53200: out of memory"), "{error}");
}
