//! Tests the operators that compute whole batches against spellings that compute single rows.

use super::SeriesTables;

#[test]
fn moving_sums_equal_those_of_single_frames() {
    let mut tables = SeriesTables::start();
    tables.run("CREATE TABLE w AS SELECT n, n / 4500 AS k, CASE WHEN n % 19 > 4 THEN n % 13 END AS v FROM generate_series(1, 9000) n");
    for window in [
        "PARTITION BY k ORDER BY n ROWS 3 PRECEDING",
        "ORDER BY n DESC ROWS BETWEEN 2 PRECEDING AND 5 FOLLOWING",
        "PARTITION BY v ORDER BY n ROWS BETWEEN 1 FOLLOWING AND 2 FOLLOWING",
        "ORDER BY n ROWS BETWEEN 4 PRECEDING AND 2 PRECEDING",
    ] {
        let sql = format!(
            "SELECT md5(string_agg(r::text, '' ORDER BY n)) FROM (SELECT n, avg(v / 7::float8) /**/ OVER o, sum(v) OVER o, count(*) OVER o \
             FROM w WINDOW o AS ({window})) r"
        );
        let general = sql.replace("/**/", "FILTER (WHERE n > 0)");
        tables.compare(&[(&sql, &general)]);
        let is_moving = [&sql, &general]
            .map(|sql| tables.run(&format!("EXPLAIN VERBOSE {sql}")).contains("MovingSumsExec"));
        assert_eq!(is_moving, [true, false], "{window}");
    }
}

#[test]
fn groups_by_numerics_and_filtered_aggregates_keep_their_digits() {
    let keys = [
        "floor(extract(epoch FROM time) / 7200) * 7200, zone",
        "extract(dow FROM time), round(v / 3.0, 1)",
        "v * 1e30 + id, round(id::float8::numeric)",
        "CASE WHEN v = 1 THEN 'NaN' ELSE v * 0.5 END + 1, host",
    ];
    let values = "count(*), count(*) FILTER (WHERE v > 1), sum(id * 1.19), sum(v / 7.0), max(id) FILTER (WHERE v = 2)";
    SeriesTables::check_queries(
        &keys.map(|keys| format!("SELECT {keys}, {values} FROM m GROUP BY 1, 2 ORDER BY 1, 2")),
    );
}

#[test]
fn numerics_of_any_size_are_aggregated_from_their_stored_form() {
    let mut tables = SeriesTables::start();
    tables.run("CREATE TABLE a AS SELECT n % 5 AS k, 't' || n % 2 AS t, (nullif(n % 37, 3) - 9) * 1.25 AS x FROM generate_series(1, 400) n");
    tables.run("ALTER TABLE a ADD y numeric DEFAULT 2.50");
    let values = "sum(x), avg(x * y), min(x), max(abs(x)), count(DISTINCT x), sum(CASE WHEN x > 5 THEN x - 5 END), max(y) FILTER (WHERE x < 0)";
    let queries = [
        format!("SELECT {values} FROM a WHERE x BETWEEN -3 AND 20 OR x IN (25, 30, 32.5, 1e50) OR x IS NULL"),
        format!("SELECT k, t, {values} FROM a GROUP BY ROLLUP (1, 2) ORDER BY 1, 2"),
        "SELECT t, x, floor(x / 3), sum(y), count(x), max(x::text) FROM a WHERE x <> y GROUP BY 1, 2, 3 ORDER BY 1, 2".to_owned(),
    ];
    for more in [
        "(1, 't1', 1.11, 0)",
        "(1, 't1', 0.001, 1)",
        "(2, 't0', 1e50, 3), (3, 't1', 'NaN', 1), (4, 't0', -2e18, NULL)",
    ] {
        tables.run(&format!("INSERT INTO a VALUES {more}"));
        tables.compare(&queries.each_ref().map(|sql| (sql.as_str(), sql.as_str())));
        tables.cluster.flush();
    }
    assert!(
        tables
            .run(&format!("EXPLAIN (ANALYZE, VERBOSE) {}", queries[0]))
            .contains("stored_numeric")
    );
}

#[test]
fn percentiles_of_floats_equal_those_of_sorted_values() {
    let sql = "SELECT id, percentile_disc('{0, 0.5, NULL, 0.5, 0.13, 0.999, 1}'::float8[]) WITHIN GROUP (ORDER BY v * length(line)::float8) \
               FROM m GROUP BY 1 ORDER BY 1";
    let median = "SELECT line < 'line 11', percentile_cont(0.5) WITHIN GROUP (ORDER BY date_part('epoch', time) ASC) FROM m GROUP BY 1 ORDER BY 1";
    SeriesTables::compare_in_all_states(&[
        (sql, &sql.replace(")::float8)", "))")),
        (median, &median.replace("ASC", "DESC")),
    ]);
}
