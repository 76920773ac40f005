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
            "SELECT md5(string_agg(r::text, '' ORDER BY n)) FROM (SELECT n, avg(v / 7::float8) /**/ OVER o, sum(v) OVER o, count(*) OVER o, \
             min(v) OVER o, max(v * 2) OVER o FROM w WINDOW o AS ({window})) r"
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
    let values = "count(*), count(*) FILTER (WHERE v > 1), sum(id * 1.19), sum(v / 7.0), max(id) FILTER (WHERE v = 2), \
                  sum(6.0 / v) FILTER (WHERE v > 0), max(line || 1 / v) FILTER (WHERE v > 99), avg(5::float8 / id) FILTER (WHERE id > 4)";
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

#[test]
fn running_totals_and_sorted_series_equal_those_of_the_general_operators() {
    let mut tables = SeriesTables::start();
    tables.run("CREATE TABLE w AS SELECT n, nullif(n % 3, 1)::text AS k, CASE WHEN n % 19 > 4 THEN n * 7 % 1013 END AS v FROM generate_series(1, 18000) n");
    let calls = [
        "avg(v / 8::float8)",
        "sum(v)",
        "sum(v::int8)",
        "sum(v * 0.5)",
        "sum(v::numeric(9, 2))",
        "count(*)",
        "max(v)",
        "min(v::text)",
    ];
    tables.run("SET hypertide.enable_pushdown = off");
    // The general sort gets floats.
    for window in [
        "PARTITION BY k ORDER BY n /**/ DESC",
        "PARTITION BY n / 17900 ORDER BY (n / 8500) /**/",
        "PARTITION BY k ORDER BY v /**/",
        "PARTITION BY n % 2 ORDER BY v DESC, n /**/ ROWS UNBOUNDED PRECEDING",
    ] {
        let sql = |filter: &str, cast: &str| {
            let calls = calls.map(|call| format!("{call} {filter} OVER o")).join(", ");
            let window = window.replace("/**/", cast);
            format!(
                "SELECT md5(string_agg(r::text, '' ORDER BY n)) FROM (SELECT n, {calls} FROM w WINDOW o AS ({window})) r"
            )
        };
        let both = [sql("", ""), sql("FILTER (WHERE n > 0)", "::float8")];
        assert_eq!(tables.run(&both[0]), tables.run(&both[1]), "{window}");
        let plans = both.map(|sql| tables.run(&format!("EXPLAIN VERBOSE {sql}")));
        assert_eq!(
            plans.map(|plan| ["MovingSumsExec", "SeriesSortExec"].map(|own| plan.contains(own))),
            [[true; 2], [false; 2]],
            "{window}"
        );
    }
}

#[test]
fn choices_among_numerics_keep_their_scales_and_guard_their_branches() {
    let mut tables = SeriesTables::start();
    tables.fill();
    tables.run("ALTER TABLE m ADD x numeric, ADD p numeric(8, 3)");
    tables.run("UPDATE m SET x = (v - 2) * 0.50, p = id * 0.5 WHERE time < '2023-11-03 09:00+00'");
    let choices = [
        "coalesce(x, p, 0)",
        "greatest(p, x)",
        "least(x, 1, p)",
        "CASE WHEN x <> 0 THEN p / x END",
        "CASE WHEN v = 1 THEN -x WHEN x > p THEN 0.25 ELSE abs(x) END",
    ];
    for change in ["x", "'NaN'"] {
        tables.run(&format!("UPDATE m SET x = {change} WHERE line = 'line 8'"));
        for choice in choices {
            let sql = "SELECT id, v, sum(@), min(@ * 2) FILTER (WHERE x BETWEEN 0 AND 1), count(*) FROM m JOIN hosts ON name = host GROUP BY 1, ROLLUP (2) ORDER BY 1, 2, 5";
            // Two spellings keep the optimizer from sharing the value.
            let fused = sql.replacen('@', choice, 1).replace('@', &choice.replace('x', "(x + 0)"));
            let plain = sql.replace('@', &format!("({choice})::text::numeric"));
            let [fused, plain] = [fused, plain]
                .map(|own| own.replace(" min(", " trim_scale(min(").replace("AND 1)", "AND 1))"));
            tables.compare(&[(&fused, &plain)]);
        }
    }
    let totals = "SELECT zone, id, grouping(id), count(*), sum(v) FROM m WHERE v + id > @ GROUP BY GROUPING SETS ((), 1, (), 2) ORDER BY 1, 2, 3, 4";
    for sql in ["3", "99"].map(|bound| totals.replace('@', bound)) {
        tables.compare(&[(&sql, &sql)]);
    }
}

#[test]
fn scans_leave_out_only_the_members_of_documents_that_nobody_reads() {
    let mut tables = SeriesTables::start();
    tables.run("CREATE TABLE d (time int NOT NULL, doc jsonb)");
    tables.run("SELECT create_hypertable('d', 'time', chunk_time_interval => 500)");
    tables.run("INSERT INTO d SELECT n, CASE WHEN n % 50 > 0 THEN jsonb_strip_nulls(jsonb_build_object('n', n * 1.5, 'k', nullif(n % 5, 0), \
                'in', jsonb_build_object('k', n % 3), 'id', md5(n::text))) END FROM generate_series(0, 1499) n");
    tables.run("INSERT INTO d VALUES (7, '[\"k\"]'), (700, '{}')");
    tables.cluster.flush();
    let queries = [
        "SELECT doc #>> '{in,k}', sum((doc->>'n')::numeric), count(doc['none']) FROM d WHERE doc ? 'k' GROUP BY 1 ORDER BY 1",
        "SELECT * FROM d WHERE doc @> '{\"k\": 1, \"in\": {\"k\": 2}}' ORDER BY 1",
        "SELECT max(doc->>'id'), max(doc::text) FROM d WHERE (doc->>'k')::int < time % 7",
        "SELECT doc->'k', last(doc->>'n', time) FROM d WHERE doc ?| '{k,z}' OR time = 1 GROUP BY 1 ORDER BY 1",
        "SELECT count(*) FROM d WHERE doc->>'k' = '1' AND doc->>'id' < '8' AND doc ?& '{n,in}'",
    ];
    for _ in 0..2 {
        tables.compare(&queries.map(|sql| (sql, sql)));
        tables.run("DELETE FROM d WHERE doc->>'id' < '4'");
    }
    let plan = tables.run(&format!("EXPLAIN (ANALYZE, VERBOSE) {}", queries[0]));
    assert!(plan.contains(r#"doc {"in", "n", "none"}"#), "{plan}");
}

#[test]
fn dates_of_many_times_follow_the_changes_of_clocks() {
    let mut tables = SeriesTables::start();
    tables.fill();
    tables.run("SET timezone = 'America/Havana'");
    let sql = "SELECT time::date, count(*) FROM m GROUP BY 1 ORDER BY 1";
    tables.compare(&[(sql, &sql.replace("::", "::timestamp::"))]);
}

#[test]
fn an_average_of_negative_zeros_has_no_sign() {
    let sql =
        "SELECT avg(x) OVER (ROWS 1 PRECEDING)::text AS mean FROM (VALUES ('-0'::float8)) v (x)";
    SeriesTables::start().compare(&[(sql, "SELECT '0' AS mean")]);
}
