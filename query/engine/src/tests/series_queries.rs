//! Tests that the shortcuts for time buckets, texts, joins and last rows answer as plans without push-down do.

mod batch_kernels;
mod long_histories;
mod many_chunks;
mod nearest_rows;
mod statistics;

use super::cluster::Cluster;
use crate::Session;

/// Six series, one of them without a name, with 288 rows a day around the end of summer time in Havana.
const ROWS: &str = "SELECT timestamptz '2023-11-03 00:00+00' + i / 6 * interval '5 min', \
    'h' || nullif(i % 6, 5), nullif(i % 6, 4), nullif(i % 7, 3), (ARRAY['east', 'west', 'eastern'])[i % 6 / 2 + i % 2 * 2], \
    nullif(i % 11, 7)::text, 'line ' || nullif(i, 50)";

/// A session on a cluster with the hypertable `m` and the table `hosts`, both empty at first.
struct SeriesTables {
    session: Session,
    cluster: Cluster,
}

impl SeriesTables {
    fn start() -> Self {
        let cluster = Cluster::start(2);
        let mut tables = Self { session: cluster.session(), cluster };
        tables.run("CREATE TABLE m (time timestamptz NOT NULL, host text, id int, v int, zone text, code text, line text)");
        tables.run("SELECT create_distributed_hypertable('m', 'time', 'host', chunk_time_interval => interval '1 day')");
        tables.run(
            "ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'host')",
        );
        tables.run("CREATE TABLE hosts (name text, number int, site text, cores int)");
        tables
    }

    fn fill(&mut self) {
        self.run(&format!("INSERT INTO m {ROWS} FROM generate_series(0, 6911) i"));
        self.run("SELECT compress_chunk(chunk) FROM show_chunks('m') chunk");
        self.run(
            "INSERT INTO hosts VALUES ('h0', 0, 'a', 2), ('h1', 1, 'a', 4), ('h1', 1, 'b', 8), ('h1', 5, 'b', 8), \
             ('h2', 2, NULL, NULL), ('h4', NULL, 'c', 0), (NULL, 7, 'd', 1), ('none', 9, 'd', 1)",
        );
    }

    fn run(&mut self, sql: &str) -> String {
        let output = self.cluster.run(&mut self.session, sql);
        assert!(!output.contains("ERROR"), "{sql}: {output}");
        output
    }

    /// Runs each first query with push-down, and the second one without.
    fn compare(&mut self, pairs: &[(&str, &str)]) {
        self.run("SET hypertide.enable_pushdown = off");
        let expected: Vec<_> = pairs.iter().map(|(_, sql)| self.run(sql)).collect();
        self.run("SET hypertide.enable_pushdown = on");
        for ((sql, _), expected) in pairs.iter().zip(expected) {
            assert_eq!(self.run(sql), expected, "{sql}");
        }
    }

    /// Compares over empty tables, over compressed chunks, and then with deletes, rows in memory and uncommitted changes.
    fn compare_in_all_states(pairs: &[(&str, &str)]) -> Self {
        let mut tables = Self::start();
        tables.compare(pairs);
        tables.fill();
        tables.compare(pairs);
        tables.run(
            "DELETE FROM m WHERE time >= '2023-11-06 21:00+00' OR time < '2023-11-03 02:00+00'",
        );
        tables.run(&format!("INSERT INTO m {ROWS} FROM generate_series(7300, 7330) i"));
        tables.run("BEGIN");
        tables.run(&format!("INSERT INTO m {ROWS} FROM generate_series(7500, 7503) i"));
        tables.run("DELETE FROM m WHERE v = 2 AND host = 'h1'");
        tables.run("INSERT INTO hosts VALUES ('h3', 3, 'e', 3)");
        tables.compare(pairs);
        tables.run("ROLLBACK");
        tables
    }

    fn check_queries(queries: &[String]) -> Self {
        let pairs: Vec<_> = queries.iter().map(|sql| (sql.as_str(), sql.as_str())).collect();
        Self::compare_in_all_states(&pairs)
    }

    /// Returns the sum of a counter over the operators of the data nodes whose line contains a text.
    fn count(&mut self, sql: &str, operator: &str, counter: &str) -> u64 {
        sum_counter(&self.run(&format!("EXPLAIN (ANALYZE, VERBOSE) {sql}")), operator, counter)
    }
}

/// Returns the sum of a counter over the operators of an analyzed plan that have this name.
pub(super) fn sum_counter(plan: &str, operator: &str, counter: &str) -> u64 {
    let lines = plan.lines().filter(|line| line.contains(operator));
    let numbers = lines.filter_map(|line| line.split_once(counter)).map(|(_, rest)| {
        rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap().parse::<u64>().unwrap()
    });
    numbers.reduce(|one, other| one + other).unwrap_or_else(|| panic!("{plan}"))
}

#[test]
fn a_limit_on_buckets_ends_the_scan() {
    let mut queries = Vec::new();
    for order in ["DESC", "ASC"] {
        let buckets = [
            "time",
            "date_trunc('hour', time)",
            "date_trunc('day', time, 'America/Havana')",
            "time_bucket('7 hours', time, interval '-20 min')",
            "time_bucket('1 day', time, 'America/Havana')",
            "date_bin('25 min', time, '2030-01-01')",
        ];
        queries.extend(buckets.map(|bucket| {
            format!("SELECT {bucket}, count(*), avg(v) FROM m GROUP BY 1 ORDER BY 1 {order} LIMIT 2 OFFSET 1")
        }));
        let tails = [
            "host, sum(v) FROM m GROUP BY 2, 1",
            "sum(v) FROM m WHERE v + id > 8 AND time < '2023-11-05 01:10+00' GROUP BY 1",
            "sum(v) FROM m WHERE host = 'h1' AND code LIKE '1%' GROUP BY 1",
            "sum(v) FROM m GROUP BY 1 HAVING sum(v) % 3 = 0",
            "count(*) OVER () FROM m GROUP BY 1",
            "count(*) FROM m GROUP BY ROLLUP (1)",
        ];
        queries.extend(tails.map(|tail| {
            format!("SELECT time_bucket('2 hours', time), {tail} ORDER BY 1 {order}, 2 LIMIT 8")
        }));
    }
    let mut tables = SeriesTables::check_queries(&queries);
    for order in ["DESC", "ASC", "DESC, 2"] {
        // The division fails for a group that lacks rows.
        let sql = format!(
            "SELECT date_trunc('hour', time), 1 / (count(*) / 72) FROM m WHERE time < '2023-11-07 00:00+00' \
             GROUP BY 1 ORDER BY 1 {order} LIMIT 8"
        );
        tables.compare(&[(&sql, &sql)]);
    }
    let sql = "SELECT date_trunc('minute', time), avg(v) FROM m GROUP BY 1 ORDER BY 1 DESC LIMIT 3";
    tables.run("INSERT INTO m SELECT to_timestamp(i * 86400), 'h0' FROM generate_series(1, 70) i");
    assert!(tables.count(sql, "node=", "chunks skipped=") > 0);
    for (kind, time, width) in [
        ("date", "date '2020-01-01' + i", "interval '1 month'"),
        ("smallint", "i - 99", "7::smallint"),
    ] {
        tables.run(&format!("CREATE TABLE n (time {kind} NOT NULL)"));
        let slice = if kind == "date" { "interval '20 days'" } else { "20" };
        tables.run(&format!(
            "SELECT create_distributed_hypertable('n', 'time', chunk_time_interval => {slice})"
        ));
        tables.run(&format!("INSERT INTO n SELECT {time} FROM generate_series(0, 170) i"));
        for order in ["DESC", "ASC"] {
            let sql = format!(
                "SELECT time_bucket({width}, time), count(*) FROM n GROUP BY 1 ORDER BY 1 {order} LIMIT 3"
            );
            tables.compare(&[(&sql, &sql)]);
        }
        tables.run("DROP TABLE n");
    }
}

#[test]
fn scans_test_conditions_on_texts() {
    let conditions = [
        "zone LIKE '%east%'",
        "host NOT ILIKE 'H1' AND code ~ '^1' AND v > 1",
        "coalesce(code, '3') = '3' AND v + id > 3",
        "zone IS NULL OR length(zone) = 4",
        "line > 'line 3' AND line LIKE '%7'",
        "line LIKE '%5_' AND v = 1",
        "code <> '0' AND 10 / code::int = 2",
        "code > '0' AND 10 / code::int = 2",
    ];
    let queries = conditions.iter().flat_map(|condition| {
        [
            format!("SELECT count(*) FROM m WHERE {condition}"),
            format!("SELECT * FROM m WHERE {condition} ORDER BY time DESC, line LIMIT 4 OFFSET 2"),
            format!("SELECT zone, max(line) FROM m WHERE {condition} GROUP BY 1 HAVING count(*) > 1 ORDER BY 1"),
        ]
    });
    let mut tables = SeriesTables::check_queries(&queries.collect::<Vec<_>>());
    let divides = "SELECT count(*) FROM m WHERE 10 / code::int = 2";
    let error = tables.cluster.run(&mut tables.session, divides);
    assert!(error.contains("22012"), "{error}");
    tables.run("DELETE FROM m WHERE code = '0'");
    tables.run("ALTER TABLE m ADD COLUMN added text DEFAULT 'old'");
    tables.run("ALTER TABLE m RENAME COLUMN zone TO area");
    tables.run("INSERT INTO m (time, area, added) VALUES ('2023-11-04', 'east', 'new')");
    let altered = "SELECT count(*) FROM m WHERE added LIKE '%l%' AND area LIKE '%east%'";
    tables.compare(&[(divides, divides), (altered, altered)]);
    let plan = tables.run(&format!("EXPLAIN (ANALYZE, VERBOSE) {altered}"));
    assert!(plan.contains("for each text="), "{plan}");
}

#[test]
fn joins_look_up_each_series_once_and_reuse_their_plans() {
    let mut queries = Vec::new();
    for (since, cores) in [("2023-11-04 07:00", 1), ("2023-11-04 09:00", 3), ("2030-01-01", 3)] {
        let recent = format!("time > '{since}'");
        let sums = "SELECT site, count(*), sum(v * cores), max(line) FROM m";
        queries.extend([
            format!("{sums} JOIN hosts ON name = host WHERE {recent} AND cores > {cores} GROUP BY 1 ORDER BY 1"),
            format!("{sums} JOIN hosts ON number = id WHERE {recent} GROUP BY 1 HAVING sum(v) > 9 ORDER BY 1 OFFSET 1"),
            format!("{sums} LEFT JOIN hosts ON name = host WHERE {recent} GROUP BY 1 ORDER BY 1"),
            format!("{sums} LEFT JOIN hosts ON number = id WHERE cores IS NULL AND id < {cores} GROUP BY 1 ORDER BY 1"),
            format!("{sums} FULL JOIN hosts ON name = host WHERE v IS NULL AND cores < {cores} GROUP BY 1 ORDER BY 1"),
            format!("SELECT count(*) FROM m, hosts WHERE name = host AND name = 'h{cores}' AND {recent}"),
            format!("SELECT sum(v) FROM m WHERE host IN (SELECT name FROM hosts WHERE cores > {cores})"),
            format!("SELECT * FROM hosts WHERE name IN (SELECT host FROM m WHERE {recent} AND id < {cores}) ORDER BY 1, 2, 3"),
            format!("SELECT name FROM hosts WHERE name NOT IN (SELECT host FROM m WHERE {recent} AND id > {cores}) ORDER BY 1"),
            format!("SELECT name FROM hosts WHERE NOT EXISTS (SELECT FROM m WHERE host = name AND id > {cores}) ORDER BY 1"),
            format!("SELECT count(*) FROM (SELECT * FROM m ORDER BY line LIMIT 99) m JOIN hosts ON name = host WHERE v > {cores}"),
        ]);
    }
    let mut tables = SeriesTables::check_queries(&queries);
    let sql = "SELECT sum(v * cores) FROM m JOIN hosts ON name = host WHERE cores > 1";
    assert!((1..=24).contains(&tables.count(sql, "HashJoinExec", "series_lookups=")));
    tables.run("ALTER TABLE hosts DROP COLUMN cores");
    tables.run("ALTER TABLE hosts ADD COLUMN cores int DEFAULT 5");
    tables.compare(&[(sql, sql)]);
}

#[test]
fn the_first_rows_of_groups_are_those_of_a_window() {
    let first = |columns: &str, key: &str, order: &str| {
        format!(
            "SELECT {columns} FROM (SELECT *, row_number() OVER (PARTITION BY {key} ORDER BY {order}) AS n FROM m) m \
             WHERE n + 0 = 1 ORDER BY {key} OFFSET 1"
        )
    };
    let all = "time, host, v, line, v > 2 AS high, ARRAY[id] AS ids";
    let mut pairs = Vec::new();
    for (key, order) in
        [("host", "time DESC"), ("line", "time"), ("code", "v DESC, line NULLS FIRST")]
    {
        let distinct =
            format!("SELECT DISTINCT ON ({key}) {all} FROM m ORDER BY {key}, {order} OFFSET 1");
        let last =
            format!("SELECT {key}, last(v, time) AS v FROM m GROUP BY 1 ORDER BY 1 OFFSET 1");
        pairs.push((distinct, first(all, key, order)));
        pairs.push((last, first(&format!("{key}, v"), key, "time DESC, v DESC NULLS LAST")));
    }
    let pairs: Vec<_> = pairs.iter().map(|(one, other)| (one.as_str(), other.as_str())).collect();
    let mut tables = SeriesTables::compare_in_all_states(&pairs);
    // Among rows that tie, all columns come from the same one.
    let mixed = "SELECT FROM (SELECT DISTINCT ON (code) * FROM (SELECT *, ARRAY[line] AS lines FROM m) m \
                 ORDER BY code, v) m WHERE lines[1] <> line";
    tables.compare(&[(mixed, "SELECT WHERE false")]);
}

#[test]
fn a_filter_on_the_first_row_number_needs_no_window() {
    let numbered = |window: &str| format!("(SELECT *, row_number() OVER ({window}) AS n FROM m) m");
    let last = numbered("PARTITION BY host ORDER BY time DESC");
    let mut queries = vec![
        format!("SELECT count(*) FROM {} WHERE @ = 1", numbered("PARTITION BY id, v")),
        format!("SELECT line FROM {} WHERE @ = 1", numbered("ORDER BY line")),
        "SELECT x FROM (SELECT x, row_number() OVER (PARTITION BY x ORDER BY i DESC) AS n \
         FROM (VALUES (1, 0::float8), (2, '-0')) v (i, x)) m WHERE @ = 1"
            .to_owned(),
        format!("SELECT line FROM {} WHERE @ < 2 ORDER BY 1", numbered("PARTITION BY v / 2.0 ORDER BY code, line DESC")),
        format!("WITH l AS (SELECT n AS k, v + n AS w, host FROM {last}) SELECT * FROM (SELECT k AS n, w, host FROM l) l WHERE @ = 1 ORDER BY 3"),
        "SELECT n, total FROM (SELECT row_number() OVER w AS n, count(*) OVER w AS total FROM m WINDOW w AS (PARTITION BY id)) m \
         WHERE @ = 1 ORDER BY 2"
            .to_owned(),
        "SELECT name, (SELECT sum(v) FROM (SELECT v, row_number() OVER (PARTITION BY zone ORDER BY time) AS n FROM m WHERE host = name) m \
         WHERE @ = 1) FROM hosts ORDER BY 1, 2"
            .to_owned(),
    ];
    let conditions = [
        "@ = 1",
        "@ = 2",
        "1 >= @ AND v > 2",
        "@ <= 2",
        "@ < 2",
        "@ = 1 OR line = 'line 7'",
        "@ = id",
    ];
    queries
        .extend(conditions.map(|own| format!("SELECT * FROM {last} WHERE {own} ORDER BY host, n")));
    let pairs: Vec<_> =
        queries.iter().map(|sql| (sql.replace('@', "n"), sql.replace('@', "n + 0"))).collect();
    let mut tables = SeriesTables::compare_in_all_states(&as_texts(&pairs));
    let plan = tables.run(&format!("EXPLAIN VERBOSE SELECT time, v FROM {last} WHERE n = 1"));
    assert!(plan.contains("last of each (host)") && !plan.contains("Window"), "{plan}");
}

fn as_texts(pairs: &[(String, String)]) -> Vec<(&str, &str)> {
    pairs.iter().map(|(one, other)| (one.as_str(), other.as_str())).collect()
}

#[test]
fn bounds_that_are_found_late_reach_the_scan() {
    let hours =
        "generate_series(timestamptz '2023-11-04', '2023-11-04 05:00', interval '1 hour') h";
    // A column in braces is hidden from the planner in the second query of a pair.
    let queries = [
        "SELECT count(*), sum(v) FROM m WHERE {time} > (SELECT max(time) FROM m) - interval '1 hour'".to_owned(),
        "SELECT count(*) FROM m WHERE {time} <= (SELECT min(time) FROM m WHERE v > 99)".to_owned(),
        "SELECT count(*) FROM m WHERE (SELECT max(name) FROM hosts WHERE cores = 4) >= {host} OR v = 1".to_owned(),
        "SELECT count(*) FROM m, hosts WHERE {host} < name AND {id} >= number".to_owned(),
        "SELECT count(*) FROM m JOIN hosts ON name = host AND cores > 0 AND {v} <= 8 / cores".to_owned(),
        "SELECT name FROM hosts WHERE NOT EXISTS (SELECT FROM m WHERE {v} > cores + 3) ORDER BY 1".to_owned(),
        "SELECT count(*) FROM (SELECT * FROM m ORDER BY line LIMIT 99) m, hosts WHERE {v} > cores".to_owned(),
        format!("SELECT h, count(v) FROM {hours} LEFT JOIN m ON {{time}} >= h AND {{time}} < h + '10 min' GROUP BY 1 ORDER BY 1"),
        format!("SELECT count(*), count(h) FROM {hours} RIGHT JOIN m ON {{time}} BETWEEN h AND h + '10 min'"),
        "SELECT count(*) FROM m WHERE {time}::date = '2023-11-05'".to_owned(),
        "SELECT count(*) FROM m WHERE extract(epoch FROM {time}) BETWEEN 1699056000 AND 1699059600".to_owned(),
        "SELECT count(*) FROM m WHERE time_bucket('1 day', {time}, 'America/Havana') >= '2023-11-05 04:00+00'".to_owned(),
    ];
    let pair = |sql: &String| {
        let hidden = sql.replace('{', "(ARRAY[").replace('}', "])[1]");
        (sql.replace(['{', '}'], ""), hidden)
    };
    let pairs: Vec<_> = queries.iter().map(pair).collect();
    let mut tables = SeriesTables::compare_in_all_states(&as_texts(&pairs));
    let plan = tables.run(&format!("EXPLAIN {}", pairs[0].0));
    assert!(plan.contains("time from the join's lower bound"), "{plan}");
}

#[test]
fn whole_expressions_of_numerics_give_the_digits_of_single_steps() {
    // A value in braces passes through its text in the second query of a pair.
    let expressions = [
        "{floor({{extract(epoch FROM time)} / 3600})} * 3600",
        "{{v * 1.19} - {id / 7.0}} % 0.3",
        "round({{code::numeric} / {v + 0.5}}, 3)",
        "{{(v / 3.0)::float8::numeric} * 1e27} + {id::numeric(9, 2)}",
        "CASE WHEN {v * 0.50} > 1 THEN {{-v::numeric} * 1.0} WHEN {id * 1.0} = {v * 1.00} THEN 'NaN' ELSE 0 END + 1",
        "floor({{extract(dow FROM time)} / {nullif(id, 0) * -0.3}})",
    ];
    let queries = expressions.iter().flat_map(|value| {
        [
            format!("SELECT sum({value}), avg({value}), max(abs({value})) FROM m"),
            format!("SELECT trim_scale(x), n FROM (SELECT {value} AS x, count(*) AS n FROM m GROUP BY 1) g ORDER BY 1 LIMIT 9"),
        ]
    });
    let pair = |sql: String| {
        let stepwise = sql.replace('{', "((").replace('}', ")::text::numeric)");
        (sql.replace('{', "(").replace('}', ")"), stepwise)
    };
    let pairs: Vec<_> = queries.map(pair).collect();
    let mut tables = SeriesTables::start();
    tables.fill();
    tables.compare(&as_texts(&pairs));
    let error = tables.cluster.run(&mut tables.session, "SELECT sum(floor(v * 1.5 / id)) FROM m");
    assert!(error.contains("22012"), "{error}");
}

#[test]
fn the_array_of_a_correlated_recursion_has_the_order_of_its_steps() {
    let path = |order: &str| {
        format!(
            "SELECT time, ARRAY(WITH RECURSIVE r (x) AS (SELECT m.v + 9 UNION ALL SELECT x - 1 FROM r WHERE x > 0) SELECT x FROM r {order}) \
             FROM m WHERE line LIKE 'line 1_' ORDER BY line"
        )
    };
    let mut tables = SeriesTables::start();
    tables.fill();
    tables.compare(&[(&path(""), &path("ORDER BY x DESC"))]);
}
