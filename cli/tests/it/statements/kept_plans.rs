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
    CREATE VIEW totals AS SELECT id AS device, sum(v) AS total FROM m GROUP BY id;
    CREATE FUNCTION scaled(x int) RETURNS int LANGUAGE plpgsql STABLE
        AS $$BEGIN RETURN x * coalesce(current_setting('my.scale', true), '2')::int; END$$";

/// Queries that have one plan for all values of `#`.
const SHARED: &[&str] = &[
    "t, v - lag(v) OVER (ORDER BY t) FROM m WHERE id = #",
    "* FROM (SELECT t, id, rank() OVER (PARTITION BY id ORDER BY t) AS n FROM m) r WHERE n = 2 AND id = #",
    "id, sum(v) FROM m WHERE t > # GROUP BY id HAVING count(*) > 3",
    "id, avg(v) FROM m GROUP BY id HAVING max(t) < 190 + # AND avg(v::float8) >= # / 2::float8",
    "id, count(*) FROM m GROUP BY id HAVING max(id) > # AND 10 / max(id) > 0 AND 1 / max(id::float8) > 0",
    "name, total FROM d LEFT JOIN totals ON device = id WHERE total > 55 + #",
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
    "id, name FROM d WHERE id NOT IN (SELECT v FROM m WHERE t < #)",
    "* FROM (WITH a AS (SELECT id, sum(v) s FROM m WHERE t > # GROUP BY 1) SELECT * FROM a WHERE s > (SELECT avg(s) FROM a)) r",
    "* FROM (WITH RECURSIVE r AS (SELECT t, v FROM m WHERE t = # UNION SELECT m.t, m.v FROM r JOIN m ON m.t = r.t + 50) TABLE r) r",
    "t, scaled(v) FROM m WHERE id = #",
    "t, scaled(3) FROM m WHERE id = # AND v < scaled(2)",
    "name, scaled(v) FROM m JOIN d USING (id) WHERE t < #",
    "attname, format_type(atttypid, NULL) FROM pg_attribute WHERE attrelid = 'm'::regclass AND attnum = #::int2",
    "attname, t FROM pg_attribute JOIN m ON t = attnum WHERE attrelid = 'd'::regclass AND t < #",
    "t, v FROM _timescaledb_internal._dist_hyper_1_1_chunk WHERE id = #",
];

/// The same for constants that no scan can test.
const UNTESTED: &[&str] = &[
    "* FROM (SELECT t, id FROM m ORDER BY t LIMIT 25) r WHERE id = #",
    "* FROM (SELECT id, rank() OVER (ORDER BY t) FROM m) r WHERE id = #",
    "name, t FROM d FULL JOIN m ON m.id = d.id AND t = #",
    "t, v FROM m WHERE v <> # AND t < 50",
    "t, v FROM m WHERE t > 5 AND 10 / (v - #) > 1 AND v <> #",
    "count(*) FILTER (WHERE v > #), count(*) FILTER (WHERE v > 9 - #) FROM m",
    "t, v FROM m WHERE t / 2 < # AND scaled(v) <> 2 AND 1 / (v - 1) >= 0",
    "t, v FROM m WHERE id = # OR v = #",
    "t, v FROM m WHERE t::text LIKE '%' || # OR v::text LIKE '%' || #",
    "t, ARRAY[id, v] FROM m WHERE ARRAY[id, v] && ARRAY[#]",
    "id, max(v * #) + # FROM m GROUP BY id",
    "count(*) FILTER (WHERE v > #), sum(t) FILTER (WHERE v > #) FROM m",
    "time_bucket(10 * #, t), count(*) FROM m GROUP BY 1",
    "id, sum(v) FROM m GROUP BY id HAVING avg(v) > 3 + # / 10.0",
    "id, 'of ' || #, sum(sum(v - #)) OVER (ORDER BY id) FROM m GROUP BY id",
    "t, CASE WHEN t > 999 THEN 1 / (# - 8) ELSE scaled(v + #) END FROM m WHERE t < 5",
    "name, count(*) FROM m JOIN d USING (id) WHERE name LIKE '%' || # GROUP BY 1",
    "name, t FROM m JOIN d ON m.id = d.id AND t + d.id < 9 * #",
    "id, max(t) FROM m WHERE now() - to_timestamp(t) > '1 day' GROUP BY id",
];

/// Queries whose constant shapes the plan.
const UNSHARED: &[&str] = &[
    "* FROM (SELECT t, id FROM m UNION ALL SELECT 0, 5 FROM d) u WHERE id = #",
    "name, t FROM d LEFT JOIN m ON m.id = d.id AND d.id = #",
    "* FROM (SELECT t, id FROM m ORDER BY t LIMIT #) r",
    "m.t, n.t FROM m JOIN m n ON n.t = time_bucket(10, m.t) WHERE m.t > 190 + #",
];

#[tokio::test]
async fn other_constants_share_a_plan_wherever_scans_can_test_them() {
    assert_eq!(find_planned(SHARED, &["1", "2", "5", "7", "NULL::int"]).await, [""; 0]);
}

#[tokio::test]
async fn other_constants_share_a_plan_unless_they_shape_it() {
    let values = ["1", "2", "5", "7", "3", "8", "NULL::int"];
    assert_eq!(find_planned(&[UNTESTED, UNSHARED].concat(), &values).await, UNSHARED);
}

/// DataFusion takes two such constants for equal.
#[tokio::test]
async fn equal_times_with_and_without_a_zone_keep_their_types() {
    let query = "t, v FROM m WHERE to_timestamp(t) <> timestamptz '1970-01-01 00:00:0#+00' \
                 AND to_timestamp(v)::timestamp <> timestamp '1970-01-01 00:00:0#'";
    assert_eq!(find_planned(&[query], &["1", "2", "3", "4", "5"]).await, [""; 0]);
}

/// Compares the answers for each value with those without a cache. Returns the queries of which at most one found a plan there.
async fn find_planned<'a>(queries: &[&'a str], values: &[&str]) -> Vec<&'a str> {
    let cluster = Cluster::start(1, 2);
    let (client, judge) = (cluster.connect("a1").await, cluster.connect("a1").await);
    client.batch_execute(TABLES).await.expect("the tables are new");
    judge.batch_execute("SET hypertide.enable_plan_cache = off").await.expect("the setting exists");
    let hits = || count_hits(&cluster);
    let mut planned = Vec::new();
    for &query in queries {
        let before = hits();
        for value in values {
            let sql = format!("SELECT {} ORDER BY 1, 2", query.replace('#', value));
            let found = format_answer(&client, &sql).await;
            assert_eq!(found, format_answer(&judge, &sql).await, "{sql}");
            let lacks_bounds = sql.contains("gapfill") && sql.contains("NULL");
            assert_eq!(found.starts_with("ERROR"), lacks_bounds, "{sql}");
        }
        if hits() < before + 2 {
            planned.push(query);
        }
    }
    planned
}

#[tokio::test]
async fn constants_that_share_a_plan_still_exclude_chunks() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    client.batch_execute(TABLES).await.unwrap();
    for (time, chunks) in [(1001, 0), (1002, 0), (1003, 0), (7, 1), (1004, 0)] {
        let sql = format!("EXPLAIN VERBOSE SELECT count(*) FROM m WHERE t = {time} OR t > 2000");
        let plan = format_answer(&client, &sql).await;
        assert_eq!(plan.matches("chunks read=1").count(), chunks, "{plan}");
    }
    assert!(count_hits(&cluster) > 0);
}

#[tokio::test]
async fn sessions_that_share_a_plan_keep_their_own_rows_and_functions() {
    let cluster = Cluster::start(1, 2);
    cluster.connect("a1").await.batch_execute(TABLES).await.unwrap();
    let sessions = (1..=4).map(async |own| {
        let client = cluster.connect("a1").await;
        client.batch_execute(&format!("SET my.scale = {own}")).await.unwrap();
        let shared = format!("WITH a AS (SELECT max(t) FROM m WHERE id = {own}) SELECT x.max + y.max FROM a x, a y");
        let steps = format!(
            "WITH RECURSIVE r AS (SELECT t FROM m WHERE t = {own} UNION SELECT m.t FROM r JOIN m ON m.t = r.t + 50) SELECT max(t) FROM r"
        );
        let calls = "SELECT max(scaled(t)) + scaled(1) FROM m".to_owned();
        for _ in 0..8 {
            for (sql, expected) in [(&shared, 380 + 2 * own), (&steps, 150 + own), (&calls, 200 * own)] {
                assert_eq!(client.query_one(sql, &[]).await.unwrap().get::<_, i32>(0), expected, "{sql}");
            }
        }
    });
    futures::future::join_all(sessions).await;
    assert!(count_hits(&cluster) >= 48);
}

#[tokio::test]
async fn a_call_that_the_optimizer_makes_constant_still_reaches_the_scan() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    client.batch_execute(TABLES).await.unwrap();
    let sql = "EXPLAIN SELECT count(*) FROM (SELECT t, 600 AS k FROM m) r WHERE t > scaled(k)";
    for _ in 0..4 {
        let plan = format_answer(&client, sql).await;
        assert!(
            !plan.contains("scaled") && !plan.contains("ERROR") && !plan.contains("read=1"),
            "{plan}"
        );
    }
}

const AGGREGATES: &str = "
    CREATE TABLE m (t timestamptz NOT NULL, id int, cost numeric, v int);
    SELECT create_distributed_hypertable('m', 't', chunk_time_interval => interval '2 days');
    INSERT INTO m SELECT to_timestamp(i * 900), i % 5, i % 3, nullif(i % 7, 0) FROM generate_series(0, 399) i;
    CREATE TABLE d AS SELECT i AS id, 'd' || i AS name FROM generate_series(0, 6) i;
    CREATE MATERIALIZED VIEW hours WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
        SELECT time_bucket('3 hours', t) b, id, cost, sum(v) total, count(*) n FROM m GROUP BY 1, 2, 3 WITH NO DATA;
    CREATE MATERIALIZED VIEW days WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
        SELECT time_bucket('1 day', b) b, id, sum(n) n FROM hours GROUP BY 1, 2 WITH NO DATA";

/// The same names for plain views.
const JUDGED: &str = "
    SET hypertide.enable_plan_cache = off; SET hypertide.use_caggs = off;
    CREATE SCHEMA plain; SET search_path = plain, public;
    CREATE VIEW hours AS SELECT time_bucket('3 hours', t) b, id, cost, sum(v) total, count(*) n FROM m GROUP BY 1, 2, 3;
    CREATE VIEW days AS SELECT time_bucket('1 day', b) b, id, sum(n) n FROM hours GROUP BY 1, 2";

/// `@` stands for a time that moves with `#`.
const PANELS: [&str; 5] = [
    "b, cost, total FROM hours WHERE id = # AND b BETWEEN @ AND @ + interval '3 days'",
    "b, id, total FROM hours WHERE cost = 1 AND b > @ AND total > 3",
    "name, b, n FROM d LEFT JOIN hours h ON h.id = d.id AND b >= @ WHERE d.id IN (#, 0)",
    "b, id, n FROM days WHERE id = # AND b >= @",
    "time_bucket('6 hours', t), id, sum(v) FROM m WHERE id = # AND t >= @ GROUP BY 1, 2",
];

#[tokio::test]
async fn panels_on_continuous_aggregates_share_plans_and_follow_each_change() {
    let cluster = Cluster::start(1, 2);
    let (client, judge) = (cluster.connect("a1").await, cluster.connect("a1").await);
    client.batch_execute(AGGREGATES).await.unwrap();
    judge.batch_execute(JUDGED).await.unwrap();
    for change in [
        "CALL refresh_continuous_aggregate('hours', NULL, to_timestamp(300000))",
        "CALL refresh_continuous_aggregate('days', NULL, to_timestamp(200000))",
        "INSERT INTO m SELECT to_timestamp(i * 7000), i % 5, 1, 9 FROM generate_series(0, 59) i",
        "DELETE FROM m WHERE v = 2",
    ] {
        client.batch_execute(change).await.unwrap();
        for query in PANELS {
            let before = count_hits(&cluster);
            for value in 0..5 {
                let time =
                    format!("timestamptz '1970-01-01 03:0{value}+00' - interval '2 minutes'");
                let sql = query.replace('#', &value.to_string()).replace('@', &time);
                let sql = format!("SELECT {sql} ORDER BY 1, 2, 3");
                let found = format_answer(&client, &sql).await;
                assert_eq!(found, format_answer(&judge, &sql).await, "{change}: {sql}");
                assert!(found.contains('|'), "{change}: {sql}: {found}");
            }
            assert!(count_hits(&cluster) > before, "{change}: {query}");
        }
    }
}

fn count_hits(cluster: &Cluster) -> u64 {
    metric(cluster, "a1", r#"hypertide_plan_cache_lookups_total{outcome="hit"}"#)
}
