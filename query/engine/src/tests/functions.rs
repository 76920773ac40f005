//! Tests the functions against values computed by hand.

use super::cluster::Cluster;

/// Returns the first row of a query, or its error.
fn value(cluster: &Cluster, sql: &str) -> String {
    rows(cluster, sql).map_or_else(|error| error, |mut rows| rows.remove(0))
}

fn rows(cluster: &Cluster, sql: &str) -> Result<Vec<String>, String> {
    let answer = cluster.run(&mut cluster.session(), sql);
    if answer.starts_with("ERROR") {
        return Err(answer);
    }
    let mut lines: Vec<String> = answer.lines().skip(1).map(str::to_owned).collect();
    lines.pop();
    Ok(lines)
}

#[test]
fn fixed_widths_count_from_a_monday() {
    let cluster = Cluster::start(0);
    let cases = [
        ("'1 hour', TIMESTAMP '2021-03-04 05:06:07'", "2021-03-04 05:00:00"),
        ("'5 minutes', TIMESTAMP '2021-03-04 05:06:07'", "2021-03-04 05:05:00"),
        ("'1 week', TIMESTAMP '2021-03-04 05:06:07'", "2021-03-01 00:00:00"),
        ("'1 day', TIMESTAMP '1969-12-31 23:59:59'", "1969-12-31 00:00:00"),
        ("'1 week', TIMESTAMP '1999-12-30 00:00:00'", "1999-12-27 00:00:00"),
        ("INTERVAL '1 hour', TIMESTAMPTZ '2021-03-04 05:06:07+02'", "2021-03-04 03:00:00+00"),
        ("'3 days', DATE '2000-01-05'", "2000-01-03"),
        ("'3 days', DATE '2000-01-06'", "2000-01-06"),
    ];
    for (args, expected) in cases {
        assert_eq!(value(&cluster, &format!("SELECT time_bucket({args})")), expected, "{args}");
    }
}

#[test]
fn months_start_on_their_first_day() {
    let cluster = Cluster::start(0);
    let cases = [
        ("'1 month', TIMESTAMP '2021-03-31 05:06:07'", "2021-03-01 00:00:00"),
        ("'3 months', TIMESTAMP '2021-12-31 00:00:00'", "2021-10-01 00:00:00"),
        ("'1 year', DATE '1999-12-31'", "1999-01-01"),
        ("'5 months', DATE '1999-12-31'", "1999-08-01"),
        ("'1 month', TIMESTAMP '1969-12-31 23:59:59'", "1969-12-01 00:00:00"),
    ];
    for (args, expected) in cases {
        assert_eq!(value(&cluster, &format!("SELECT time_bucket({args})")), expected, "{args}");
    }
}

#[test]
fn origins_and_offsets_shift_buckets() {
    let cluster = Cluster::start(0);
    let cases = [
        (
            "'1 week', TIMESTAMP '2021-03-04 05:06:07', TIMESTAMP '2000-01-02 00:00:00'",
            "2021-02-28 00:00:00",
        ),
        (
            "'1 day', TIMESTAMP '1999-12-31 11:00:00', TIMESTAMP '2010-01-01 12:00:00'",
            "1999-12-30 12:00:00",
        ),
        ("'1 hour', TIMESTAMP '2021-03-04 05:06:07', INTERVAL '15 minutes'", "2021-03-04 04:15:00"),
        ("'1 month', TIMESTAMP '2021-03-04 05:06:07', INTERVAL '5 days'", "2021-02-06 00:00:00"),
    ];
    for (args, expected) in cases {
        assert_eq!(value(&cluster, &format!("SELECT time_bucket({args})")), expected, "{args}");
    }
}

#[test]
fn zones_follow_the_local_clock() {
    let cluster = Cluster::start(0);
    let cases = [
        // Berlin is at +01 before 2021-03-28 01:00 UTC and at +02 after.
        ("'1 day', TIMESTAMPTZ '2021-03-28 12:00:00Z', 'Europe/Berlin'", "2021-03-27 23:00:00+00"),
        ("'1 day', TIMESTAMPTZ '2021-03-29 12:00:00Z', 'Europe/Berlin'", "2021-03-28 22:00:00+00"),
        (
            "'1 month', TIMESTAMPTZ '2021-04-15 00:00:00Z', 'Europe/Berlin'",
            "2021-03-31 22:00:00+00",
        ),
        // The hour from 02:00 to 03:00 occurs twice on 2021-10-31, starting at 00:00 and at 01:00
        // UTC.
        ("'1 hour', TIMESTAMPTZ '2021-10-31 00:30:00Z', 'Europe/Berlin'", "2021-10-31 00:00:00+00"),
        ("'1 hour', TIMESTAMPTZ '2021-10-31 01:30:00Z', 'Europe/Berlin'", "2021-10-31 01:00:00+00"),
    ];
    for (args, expected) in cases {
        assert_eq!(value(&cluster, &format!("SELECT time_bucket({args})")), expected, "{args}");
    }
    let unknown = value(&cluster, "SELECT time_bucket('1 day', now(), 'Mars/Olympus')");
    assert!(unknown.contains("time zone \"Mars/Olympus\" not recognized"), "{unknown}");
}

#[test]
fn integers_keep_their_type() {
    let cluster = Cluster::start(0);
    let cases = [
        ("10, 25", "20"),
        ("10, -1", "-10"),
        ("10, 25, 7", "17"),
        ("CAST(10 AS smallint), CAST(-25 AS smallint)", "-30"),
    ];
    for (args, expected) in cases {
        assert_eq!(value(&cluster, &format!("SELECT time_bucket({args})")), expected, "{args}");
    }
}

#[test]
fn bad_widths_are_refused() {
    let cluster = Cluster::start(0);
    let cases = [
        ("'0 days', DATE '2000-01-05'", "period must be greater than 0"),
        ("INTERVAL '-1 hour', TIMESTAMP '2000-01-05 00:00:00'", "period must be greater than 0"),
        ("0, 5", "period must be greater than 0"),
        ("'1 month 1 day', DATE '2000-01-05'", "month intervals cannot have day or time component"),
        ("100, CAST(-9223372036854775808 AS bigint)", "timestamp out of range"),
        ("CAST(100 AS smallint), CAST(-32768 AS smallint)", "timestamp out of range"),
    ];
    for (args, expected) in cases {
        let got = value(&cluster, &format!("SELECT time_bucket({args})"));
        assert!(got.contains(expected), "{args}: {got}");
    }
    assert_eq!(
        value(&cluster, "SELECT time_bucket(CAST(NULL AS interval), DATE '2000-01-05')"),
        "NULL"
    );
}

#[test]
fn widths_may_differ_by_row() {
    let cluster = Cluster::start(0);
    let sql = "SELECT time_bucket(w, t) FROM (VALUES (10, 25), (7, 25), (NULL, 25)) AS v (w, t)";
    assert_eq!(rows(&cluster, sql), Ok(vec!["20".to_owned(), "21".to_owned(), "NULL".to_owned()]));
}

#[test]
fn first_and_last_follow_time() {
    let cluster = Cluster::start(0);
    let data = "(VALUES (1, 'b', 2), (1, 'a', 1), (1, 'z', NULL), (1, 'y', 2), (2, NULL, 5), \
                (2, 'q', 4), (3, 'n', NULL)) AS v (g, v, t)";
    let sql = format!("SELECT g, first(v, t), last(v, t) FROM {data} GROUP BY g ORDER BY g");
    let got = rows(&cluster, &sql).expect("it runs");
    let cells = |row: &str| row.split('|').map(|cell| cell.trim().to_owned()).collect::<Vec<_>>();
    let got: Vec<Vec<String>> = got.iter().map(|row| cells(row)).collect();
    // NULL is returned if it is the value at the latest time; rows without a time are ignored.
    assert_eq!(got, [vec!["1", "a", "y"], vec!["2", "q", "NULL"], vec!["3", "NULL", "NULL"]]);
    assert_eq!(value(&cluster, &format!("SELECT last(v, t) FROM {data} WHERE g = 1")), "y");
    assert_eq!(value(&cluster, &format!("SELECT first(v, t) FROM {data} WHERE g = 9")), "NULL");
}

#[test]
fn now_is_a_constant_of_the_statement() {
    let cluster = Cluster::start(0);
    assert_eq!(value(&cluster, "SELECT now() = current_timestamp"), "t");
    let plan = rows(&cluster, "EXPLAIN SELECT 1 WHERE now() > TIMESTAMPTZ '2000-01-01'");
    assert!(!plan.expect("it is planned").join("\n").contains("now()"));
}

#[test]
fn long_results_are_refused_before_they_take_memory() {
    let cluster = Cluster::start(0);
    for call in [
        "repeat('x', 1000000000)",
        "lpad('x', 1000000000)",
        "rpad('x', 1000000000, 'ab')",
        "replace(repeat('x', 100000), 'x', repeat('y', 100000))",
        "regexp_replace(repeat('x', 100000), 'x', repeat('y', 100000), 'g')",
        "array_to_string(array_fill(1, ARRAY[100000]), repeat('y', 100000))",
    ] {
        let refused = value(&cluster, &format!("SELECT {call}"));
        assert!(refused.contains("requested length too large"), "{call}: {refused}");
    }
    for call in [
        "generate_series(1, 1000000000)",
        "generate_series(DATE '0001-01-01', DATE '9999-01-01', INTERVAL '1 microsecond')",
    ] {
        let refused = value(&cluster, &format!("SELECT {call}"));
        assert!(refused.contains("more than"), "{call}: {refused}");
    }
    let many = "SELECT count(repeat('x', 40000000 + n)) FROM (VALUES (1), (2), (3), (4), (5), (6), (7)) t (n)";
    assert!(value(&cluster, many).contains("requested length too large"));
}

#[test]
fn results_below_the_limit_are_computed_in_pieces() {
    let cluster = Cluster::start(0);
    let values = "(VALUES (40000000), (NULL), (40000001), (0), (-1)) t (n)";
    let sql = format!("SELECT length(repeat('x', n)) FROM {values}");
    assert_eq!(rows(&cluster, &sql).unwrap(), ["40000000", "NULL", "40000001", "0", "0"]);
    assert_eq!(value(&cluster, "SELECT lpad('x', 3, 'ab')"), "abx");
    assert_eq!(value(&cluster, "SELECT replace('aXbX', 'X', NULL)"), "NULL");
    assert_eq!(value(&cluster, "SELECT ARRAY(SELECT generate_series(5, 1, -2))"), "{5,3,1}");
}
