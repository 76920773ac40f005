//! Tests of the plans that only large stores get.

use super::{GROUPS, REFRESH, TestClient};
use crate::tests::cluster::Cluster;

const ROWS: usize = 25_000;
const QUERIES: [&str; 5] = [
    "SELECT count(*), sum(count * sum), max(count) FROM @",
    "SELECT time_bucket(5000, b), dev, count(*), sum(sum / count) FROM @ GROUP BY 1, 2 ORDER BY 1, 2",
    "SELECT count(*), sum(sum) FROM @ WHERE dev % 2 = 1 AND b > 100 AND count <> 2",
    "SELECT * FROM @ WHERE dev = 1 ORDER BY count DESC, b LIMIT 5",
    "SELECT count(*), sum(sum) FROM @ JOIN (VALUES (1), (3)) wanted (dev) USING (dev)",
];

#[test]
fn data_nodes_merge_and_aggregate_the_unchanged_buckets() {
    let cluster = Cluster::start(2);
    let mut client = TestClient::with_rows(&cluster, ROWS);
    cluster.flush();
    let late = "INSERT INTO m SELECT g * 997, nullif(g % 6, 5), g FROM generate_series(0, 26) g";
    let definition = format!("({GROUPS}) c");
    let both_forms = |query: &str| ["c", &definition].map(|groups| query.replace('@', groups));
    for changes in [
        &[late, REFRESH][..],
        &[late],
        &["BEGIN", "DELETE FROM m WHERE t = 997", "INSERT INTO m VALUES (5, 1, 1)"],
    ] {
        for change in changes {
            client.run(change);
        }
        for query in QUERIES {
            client.run("SET hypertide.use_caggs = off");
            let expected = client.run(&query.replace('@', &definition));
            client.run("RESET hypertide.use_caggs");
            for query in both_forms(query) {
                assert_eq!(client.run(&query), expected, "{changes:?}: {query}");
            }
        }
    }
    for query in QUERIES.into_iter().take(2).flat_map(both_forms) {
        let plan = client.run(&format!("EXPLAIN (ANALYZE, VERBOSE) {query}"));
        let nodes = plan.lines().filter(|line| line.trim_start().starts_with("node="));
        let sent =
            nodes.flat_map(|line| line.split(' ')).filter_map(|word| word.strip_prefix("rows="));
        let sent: usize = sent.map(|rows| rows.parse::<usize>().unwrap()).sum();
        assert!(plan.contains("PartialMergeExec") && (1..500).contains(&sent), "{plan}");
    }
}

#[test]
fn a_sample_of_groups_finds_a_crowded_bucket() {
    let cluster = Cluster::start(1);
    let mut client = TestClient::with_rows(&cluster, ROWS);
    for _ in 0..9 {
        client.run("INSERT INTO m VALUES (390, 0, 1), (390, 3, 1)");
        client.run(REFRESH);
    }
    let stored =
        "SELECT count(*) FROM _timescaledb_internal._materialized_hypertable_3 WHERE bucket = 390";
    assert_eq!(client.run(stored), "count\n7\nSELECT 1\n");
    client.check_view();
}
