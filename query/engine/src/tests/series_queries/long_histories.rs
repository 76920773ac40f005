//! Tests that last rows and pages read little, and answer as scans of all rows do.

use super::SeriesTables;

impl SeriesTables {
    fn compare_without_summaries(&mut self, queries: &[String]) {
        self.run("SET hypertide.enable_summaries = off");
        let expected: Vec<_> = queries.iter().map(|sql| self.run(sql)).collect();
        self.run("RESET hypertide.enable_summaries");
        queries
            .iter()
            .zip(expected)
            .for_each(|(sql, expected)| assert_eq!(self.run(sql), expected, "{sql}"));
    }

    /// Checks that each plan has a mark, and compares the answers before and after a change of the newest rows.
    fn check_shortcut(queries: &[String], mark: &str) -> Self {
        let mut tables = Self::start();
        tables.fill();
        for sql in queries {
            let plan = tables.run(&format!("EXPLAIN VERBOSE {sql}"));
            assert!(plan.contains(mark), "{sql}: {plan}");
        }
        tables.compare_without_summaries(queries);
        tables.run("BEGIN");
        tables.run("DELETE FROM m WHERE time > '2023-11-04 20:00+00' AND host = 'h1'");
        tables.run(&format!("INSERT INTO m {} FROM generate_series(7300, 7302) i", super::ROWS));
        tables.compare_without_summaries(queries);
        tables
    }
}

#[test]
fn last_rows_are_found_below_filters_and_joins() {
    let mut queries = Vec::from([
        "SELECT DISTINCT ON (host) * FROM m WHERE v + id = 6 OR line = 'line 9' ORDER BY host, time DESC",
        "SELECT DISTINCT ON (id) * FROM m WHERE code LIKE '1%' AND v * 1.5 > id AND id IN (1, 3) ORDER BY id, time",
        "SELECT left(zone, 4), max(time) FROM m WHERE line LIKE '%77' GROUP BY 1 ORDER BY 1",
        "SELECT max(time) FROM m WHERE host IN (SELECT name FROM hosts WHERE cores > 2)",
        "SELECT zone, min(time) FROM m WHERE NOT EXISTS (SELECT FROM hosts WHERE number = v) GROUP BY 1 ORDER BY 1",
        "SELECT * FROM (SELECT site, line, rank() OVER (PARTITION BY site ORDER BY time DESC) n FROM m JOIN hosts ON name = host WHERE v <> id) r \
         WHERE n <= 4 ORDER BY 1, 2",
    ].map(String::from));
    for join in ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"] {
        queries.extend([
            format!("SELECT site, last(line, time), max(time) FROM hosts {join} m ON name = host AND v < cores GROUP BY 1 ORDER BY 1"),
            format!("SELECT DISTINCT ON (name, zone) line FROM hosts {join} m ON number = id WHERE coalesce(v, cores) > 3 ORDER BY name, zone, time, line"),
        ]);
    }
    SeriesTables::check_shortcut(&queries, " of each (");
}

#[test]
fn pages_by_series_and_through_joins_end_early() {
    let mut queries = Vec::new();
    for (after, order, other) in [(">", "ASC", "DESC"), ("<", "DESC", "ASC")] {
        let time = "'2023-11-04 23:00+00'";
        for rows in [20, 900] {
            queries.extend([
                format!("SELECT line FROM m WHERE (host, time) {after} ('h1', {time}) ORDER BY host {order}, time {order} LIMIT {rows}"),
                format!("SELECT line FROM m WHERE id {after}= 2 AND (time {after}= {time} OR id {after} 2) ORDER BY id {order}, time {other}, v LIMIT {rows}"),
                format!("SELECT line, site FROM m JOIN hosts ON name = host WHERE cores > 3 ORDER BY time {order}, 1, 2 LIMIT {rows} OFFSET 3"),
                format!("SELECT line, site FROM m LEFT JOIN hosts ON number = v WHERE cores IS NULL ORDER BY time {order}, 1 LIMIT {rows}"),
            ]);
        }
    }
    SeriesTables::check_shortcut(&queries, ", order=");
}

#[test]
fn a_plain_hypertable_skips_blocks_by_its_long_series() {
    let mut tables = SeriesTables::start();
    for (key, sql, skipped) in [
        ("time", "SELECT DISTINCT ON (device) * FROM p ORDER BY device, time DESC", [3, 3]),
        ("device, time", "SELECT avg(time / 2) FROM p WHERE device = 7", [4, 4]),
        ("id, time", "SELECT avg(id / 2) FROM p WHERE time < 100", [0, 4]),
    ] {
        tables.run(&format!(
            "CREATE TABLE p (time int NOT NULL, device int, id int, UNIQUE ({key}))"
        ));
        tables.run("SELECT create_hypertable('p', 'time', chunk_time_interval => 40000)");
        tables.run("INSERT INTO p SELECT n, CASE n WHEN 5 THEN NULL WHEN 6 THEN 99 ELSE n % 50 END, n * 997 % 40000 FROM generate_series(0, 39999) n");
        tables.cluster.flush();
        let flushed = tables.count(sql, "node=", "blocks=5 skipped=");
        tables.run("ALTER TABLE p SET (timescaledb.compress)");
        tables.run("SELECT compress_chunk(show_chunks('p'))");
        assert_eq!([flushed, tables.count(sql, "node=", "blocks=5 skipped=")], skipped, "{key}");
        tables.compare_without_summaries(&[sql.to_owned()]);
        tables.run("DROP TABLE p");
    }
}
