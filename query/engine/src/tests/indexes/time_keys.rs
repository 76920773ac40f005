//! Conditions that round or convert an indexed column of times.

use super::{compare, must, rows_scanned, sessions_of};

/// A row for every five hours, in no order, and rows at both ends of time.
const TABLE: [&str; 6] = [
    "CREATE TABLE e (id int PRIMARY KEY, at timestamptz, wall timestamp, day date, n int)",
    "INSERT INTO e SELECT k, t, t, t, 0 FROM generate_series(1, 4000) k, \
     LATERAL (SELECT timestamptz '1969-06-01' + k * 7919 % 4000 * interval '5 hours' AS t) x",
    "INSERT INTO e VALUES (-1, '-infinity', '-infinity', '-infinity'), (-2, 'infinity', 'infinity', 'infinity'), (-3, NULL, NULL, NULL)",
    "CREATE INDEX by_at ON e (at)",
    "CREATE INDEX by_wall ON e (wall)",
    "CREATE INDEX by_day ON e (day)",
];

/// Each has rows, but few.
const NARROW: [&str; 8] = [
    "at::date = '1969-12-31'",
    "wall::date IN ('1970-04-26', '1970-04-28')",
    "wall > timestamptz '1971-09-05 10:00'",
    "day <= timestamptz '1969-06-03 00:00'",
    "day = timestamp '1969-10-26'",
    "day > timestamp '1970-01-01 00:00:01' AND day < timestamp '1970-01-03 00:00:01'",
    "date_trunc('day', at) = '1970-10-25'",
    "time_bucket('7 days', day) = '1970-01-05'",
];

const OTHERS: [&str; 7] = [
    "at::date = 'infinity' OR at::date = '1970-01-01'",
    "at::date IN ('-infinity', '1970-01-01')",
    "wall::date >= '300000-01-01' OR wall::date = '1970-01-01'",
    "day = timestamp 'infinity'",
    "day <= timestamptz '-infinity'",
    "at::date = '1970-01-01' OR id = 7 OR wall::date IS NULL",
    "extract(epoch FROM at) BETWEEN -36000 AND 36000",
];

#[test]
fn bounds_of_a_converted_column_lose_no_row_in_any_zone() {
    let (cluster, mut sessions) = sessions_of(&TABLE);
    for zone in ["UTC", "America/Los_Angeles", "Pacific/Tongatapu"] {
        for session in &mut sessions {
            must(&cluster, session, &format!("SET TIME ZONE '{zone}'"));
        }
        for condition in NARROW.iter().chain(&OTHERS) {
            let query = format!("SELECT id FROM e WHERE {condition} ORDER BY id");
            compare(&cluster, &mut sessions, &query);
            // No scan sees this filter.
            let unbounded = format!(
                "SELECT unnest(array_agg(id ORDER BY id) FILTER (WHERE {condition})) AS id FROM e"
            );
            let [session, ..] = &mut sessions;
            let expected = must(&cluster, session, &unbounded);
            assert!(!expected.ends_with("SELECT 0\n"), "{condition}");
            assert_eq!(must(&cluster, session, &query), expected, "{zone}: {condition}");
        }
    }
}

#[test]
fn plans_and_lookups_use_the_index_of_a_converted_column() {
    let (cluster, [mut cached, mut planning, _]) = sessions_of(&TABLE);
    let uses = "SELECT sum(idx_scan) FROM pg_stat_user_indexes WHERE indexrelname LIKE 'by%'";
    for condition in NARROW {
        let query = format!("SELECT id FROM e WHERE {condition}");
        let plan = must(&cluster, &mut planning, &format!("EXPLAIN VERBOSE {query}"));
        assert!(plan.contains("indexes=[by_"), "{plan}");
        (0..3).for_each(|_| _ = must(&cluster, &mut planning, &query));
        assert!(rows_scanned(&cluster, &mut planning, &query) < 100, "{condition}");

        let before = must(&cluster, &mut cached, uses);
        must(&cluster, &mut cached, "BEGIN");
        let changed = must(&cluster, &mut cached, &format!("UPDATE e SET n = 1 WHERE {condition}"));
        let taken = cached.block.writer().unwrap().footprint().rows_taken_by_lookups;
        assert_eq!(changed, format!("UPDATE {taken}\n"), "{condition}");
        must(&cluster, &mut cached, "ROLLBACK");
        assert_ne!(must(&cluster, &mut cached, uses), before, "{condition}");
    }
}
