//! Exchanges, broadcasts and frozen scans answer as plans without push-down do, also when data nodes fail.

use hypertide_proto::schema::ColumnType;

use super::cluster::{Cluster, Trouble};

/// Each query with the number of its exchanges and broadcasts.
const QUERIES: [(&str, [usize; 2]); 20] = [
    (
        "SELECT a.location, count(*) FROM conditions a ASOF JOIN conditions b ON a.humidity = b.humidity AND a.time > b.time GROUP BY 1",
        [3, 0],
    ),
    (
        "SELECT count(DISTINCT humidity), count(DISTINCT time), sum(DISTINCT humidity::int8), count(*), avg(temperature) FROM conditions",
        [1, 0],
    ),
    (
        "SELECT count(DISTINCT humidity), count(*), stddev(temperature) FROM conditions WHERE temperature * 2 < 0",
        [1, 0],
    ),
    (
        "SELECT humidity % 3, max(location), sum(DISTINCT 100 / humidity::int) FILTER (WHERE humidity > 0), count(DISTINCT location) FROM conditions GROUP BY 1",
        [1, 0],
    ),
    (
        "SELECT count(*), sum(b.temperature) FROM conditions a ASOF LEFT JOIN conditions b ON a.humidity = b.humidity AND a.time > b.time",
        [2, 0],
    ),
    (
        "SELECT count(*), sum(b.temperature) FROM conditions a JOIN conditions b ON a.humidity = b.humidity AND b.time BETWEEN a.time AND a.time + interval '9 hours'",
        [2, 0],
    ),
    (
        "SELECT humidity, avg(temperature), count(*) FROM conditions GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5",
        [1, 0],
    ),
    ("SELECT count(DISTINCT humidity) FROM conditions", [1, 0]),
    (
        "SELECT n, count(*) FROM (SELECT count(*) n FROM conditions GROUP BY humidity) g GROUP BY 1",
        [2, 0],
    ),
    (
        "SELECT (humidity + 1) % 3, location, sum(temperature::numeric) FROM conditions GROUP BY ROLLUP ((humidity + 1) % 3, 2)",
        [1, 0],
    ),
    (
        "SELECT humidity, percentile_cont(0.5) WITHIN GROUP (ORDER BY temperature) FROM conditions GROUP BY 1",
        [1, 0],
    ),
    (
        "SELECT time, lag(temperature) OVER (PARTITION BY humidity ORDER BY time) FROM conditions",
        [1, 0],
    ),
    (
        "SELECT count(*), sum(b.temperature) FROM conditions a JOIN conditions b ON a.humidity = b.humidity + 1",
        [2, 0],
    ),
    (
        "SELECT a.location, count(a.time), count(b.time) FROM conditions a FULL JOIN conditions b ON a.humidity = b.humidity * 2 GROUP BY 1",
        [3, 0],
    ),
    (
        "SELECT a.location, count(*) FROM conditions a JOIN conditions b USING (humidity) GROUP BY 1",
        [3, 0],
    ),
    (
        "SELECT count(*) FROM conditions a WHERE NOT EXISTS (SELECT FROM conditions b WHERE b.humidity * 2 = a.humidity)",
        [3, 0],
    ),
    ("SELECT time, floor FROM conditions LEFT JOIN places USING (location)", [0, 1]),
    ("SELECT floor, count(*) FROM conditions JOIN places USING (location) GROUP BY 1", [1, 1]),
    ("SELECT count(*), max(time), min(humidity) FROM conditions WHERE humidity > 7", [0, 0]),
    ("SELECT DISTINCT ON (humidity) * FROM conditions ORDER BY humidity, time DESC", [0, 0]),
];

async fn start() -> Cluster {
    let mut cluster = Cluster::start_keeping(5, std::time::Duration::from_secs(60)).await;
    cluster.exchange_rows = Some("0");
    cluster.create_conditions(5, 2).await;
    let rows = "SELECT timestamptz '2024-01-01' + i * interval '3 min', 'p' || i % 31, i::float8, nullif(i % 97, 5) FROM generate_series(1, 900) i";
    cluster.insert("conditions", rows).await;
    cluster
        .create("places", &[("location", ColumnType::Text), ("floor", ColumnType::Integer)], None)
        .await;
    cluster.insert("places", "SELECT 'p' || i % 20, i % 4 FROM generate_series(1, 25) i").await;
    cluster.flush();
    cluster
}

async fn sorted_rows(cluster: &Cluster, sql: &str, pushdown: bool) -> Vec<String> {
    let mut rows = cluster.query(sql, pushdown).await.expect(sql).lines();
    rows.sort();
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_meet_on_the_data_nodes() {
    let cluster = start().await;
    for (sql, counts) in QUERIES {
        let plan = cluster.query(sql, true).await.expect(sql).explain();
        assert_eq!(
            ["ExchangeExec", "BroadcastExec"].map(|name| plan.matches(name).count()),
            counts,
            "{sql}\n{plan}"
        );
        assert_eq!(
            sorted_rows(&cluster, sql, true).await,
            sorted_rows(&cluster, sql, false).await,
            "{sql}"
        );
    }
    let failed =
        cluster.query("SELECT 1 / (count(*) - 9) FROM conditions GROUP BY humidity", true).await;
    assert!(failed.err().unwrap().contains("division by zero"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broadcast_beyond_its_limit_is_joined_on_the_access_node() {
    let cluster = start().await;
    cluster
        .create("notes", &[("location", ColumnType::Text), ("note", ColumnType::Text)], None)
        .await;
    cluster
        .insert(
            "notes",
            "SELECT 'p' || i, repeat('x', i / 31 * 1000000 + 1) FROM generate_series(30, 40) i",
        )
        .await;
    let sql = "SELECT sum(length(note || humidity)) FROM conditions JOIN notes USING (location)";
    let answer = cluster.query(sql, true).await.unwrap();
    assert!(answer.explain().contains("BroadcastExec"));
    assert_eq!(answer.lines(), sorted_rows(&cluster, sql, false).await);
    // Unlike a bare plan, a query is planned again.
    let frame = cluster.frame(true, true).await;
    let plan = crate::session::plan_query::plan_query(
        &frame,
        &hypertide_sql::parser::one_statement(sql).unwrap(),
        &[],
    )
    .await
    .unwrap();
    assert_eq!(
        std::sync::Arc::new(plan).collect(&frame.ctx).await.unwrap()[0].columns(),
        answer.rows[0].columns()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_and_other_releases_cost_only_time() {
    let mut cluster = start().await;
    for (sql, _) in QUERIES {
        let expected = sorted_rows(&cluster, sql, false).await;
        for (trouble, nodes) in [
            (Trouble::Break { after: 1 }, 1),
            (Trouble::CutShares, 1),
            (Trouble::OtherVersion, 1),
            (Trouble::OtherVersion, 5),
        ] {
            // Otherwise the plan would avoid the node.
            cluster.engine = crate::Engine {
                suspects: Default::default(),
                ..crate::Engine::clone(&cluster.engine)
            }
            .into();
            cluster.data.values().take(nodes).for_each(|node| node.trouble(trouble));
            assert_eq!(sorted_rows(&cluster, sql, true).await, expected, "{trouble:?}: {sql}");
            cluster.data.values().for_each(|node| node.trouble(Trouble::None));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_release_serves_while_its_partner_restarts() {
    let mut cluster = start().await;
    let sql = "SELECT count(*) FROM conditions WHERE humidity > 7";
    let expected = sorted_rows(&cluster, sql, false).await;
    for restarting in 0..cluster.data.len() {
        cluster.engine =
            crate::Engine { suspects: Default::default(), ..crate::Engine::clone(&cluster.engine) }
                .into();
        for (at, node) in cluster.data.values().enumerate() {
            let is_down = at == restarting;
            node.trouble(if is_down { Trouble::Break { after: 1 } } else { Trouble::OtherVersion });
        }
        assert_eq!(sorted_rows(&cluster, sql, true).await, expected, "{restarting}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asof_join_sends_only_a_small_second_side_along() {
    let mut cluster = start().await;
    cluster.exchange_rows = Some("400");
    let few = "(SELECT * FROM conditions WHERE humidity = 7)";
    for (first, second, broadcasts) in [("conditions", few, 1), (few, "conditions", 0)] {
        let sql = format!(
            "SELECT count(*), sum(b.temperature) FROM {first} a ASOF LEFT JOIN {second} b ON a.time > b.time"
        );
        let expected = sorted_rows(&cluster, &sql, false).await;
        let answer = cluster.query(&sql, true).await.unwrap();
        assert_eq!(answer.explain().matches("BroadcastExec").count(), broadcasts, "{sql}");
        assert_eq!(answer.lines(), expected);
    }
}
