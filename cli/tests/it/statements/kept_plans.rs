//! Queries with other constants run by the plan of an earlier one, and answer as they do without any cache.

use crate::{
    cluster::{Cluster, stored::format_answer},
    many_nodes::metric,
};

const TABLES: &str = "
    CREATE TABLE m (t int NOT NULL, id int, v int);
    SELECT create_distributed_hypertable('m', 't', chunk_time_interval => 1000);
    INSERT INTO m SELECT i, i % 10, nullif(i % 7, 0) FROM generate_series(0, 199) i;
    CREATE TABLE d AS SELECT i AS id, 'd' || i AS name FROM generate_series(0, 12) i;
    CREATE VIEW totals AS SELECT id AS device, sum(v) AS total FROM m GROUP BY id";

/// Queries that have one plan for all values of `#`.
const SHARED: [&str; 15] = [
    "t, v - lag(v) OVER (ORDER BY t) FROM m WHERE id = #",
    "* FROM (SELECT t, id, rank() OVER (PARTITION BY id ORDER BY t) AS n FROM m) r WHERE n = 2 AND id = #",
    "id, sum(v) FROM m WHERE t > # GROUP BY id HAVING count(*) > 3",
    "t, v FROM m WHERE id = # AND v % 2 = 0",
    "DISTINCT v, id FROM m WHERE id IN (#, 0)",
    "* FROM totals WHERE device = #",
    "id, t FROM m WHERE id = # UNION ALL SELECT id, t FROM m WHERE id = 9 - #",
    "* FROM (SELECT t, id FROM m UNION ALL SELECT id, id FROM d) u WHERE id = #",
    "name, t FROM m JOIN d USING (id) WHERE d.id = #",
    "name, total FROM d LEFT JOIN totals ON device = id WHERE id = #",
    "name, t FROM d LEFT JOIN m ON m.id = d.id AND t < #",
    "name, t FROM d LEFT JOIN m USING (id) WHERE t < #",
    "name, (SELECT min(t) FROM m WHERE m.id = d.id AND t > #) FROM d",
    "id, name FROM d WHERE id IN (SELECT v FROM m WHERE t = #)",
    "time_bucket_gapfill(2, t), locf(max(v)) FROM m WHERE id = # AND t >= # AND t < 30 + # GROUP BY 1",
];

/// Queries whose condition must not reach a scan, or not all of them.
const UNSHARED: [&str; 5] = [
    "* FROM (SELECT t, id FROM m ORDER BY t LIMIT 25) r WHERE id = #",
    "* FROM (SELECT id, rank() OVER (ORDER BY t) FROM m) r WHERE id = #",
    "* FROM (SELECT t, id FROM m UNION ALL SELECT 0, 5 FROM d) u WHERE id = #",
    "name, t FROM d LEFT JOIN m ON m.id = d.id AND d.id = #",
    "name, t FROM d FULL JOIN m ON m.id = d.id AND t = #",
];

#[tokio::test]
async fn other_constants_share_a_plan_wherever_scans_can_test_them() {
    let cluster = Cluster::start(1, 2);
    let (client, judge) = (cluster.connect("a1").await, cluster.connect("a1").await);
    client.batch_execute(TABLES).await.unwrap();
    judge.batch_execute("SET hypertide.enable_plan_cache = off").await.unwrap();
    let hits = || metric(&cluster, "a1", r#"hypertide_plan_cache_lookups_total{outcome="hit"}"#);
    let mut planned = Vec::new();
    for query in SHARED.into_iter().chain(UNSHARED) {
        let before = hits();
        for value in ["1", "2", "5", "7", "NULL::int"] {
            let sql = format!("SELECT {} ORDER BY 1, 2", query.replace('#', value));
            let found = format_answer(&client, &sql).await;
            assert_eq!(found, format_answer(&judge, &sql).await, "{sql}");
        }
        if hits() < before + 2 {
            planned.push(query);
        }
    }
    assert_eq!(planned, UNSHARED);
}
