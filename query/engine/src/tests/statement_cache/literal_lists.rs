//! Tests that long lists after IN share an entry, and answer as planned ones do.

use super::TwinSessions;

const OBJECTS: [&str; 3] = [
    "CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad')",
    "CREATE TABLE u (id bigint PRIMARY KEY, n smallint, f real, g float8, price numeric(6, 2), name text, \
     code varchar(4), padded char(4), key uuid, day date, time timestamptz, net cidr, mood mood, span interval)",
    "INSERT INTO u SELECT i, nullif(i, 3), i / 10.0, i - 1, i / 4.0, (ARRAY['a\"b', 'c\\d', 'NULL', ' e,{', ''])[i % 6 + 1], \
     i, i, ('00000000-0000-0000-0000-0000000000' || lpad(i::text, 2, '0'))::uuid, date '1999-12-31' + i, \
     timestamptz '1999-12-31' + i * interval '12 hours', ('10.' || i)::cidr, (enum_range(NULL::mood))[i % 3 + 1], \
     i * interval '1 hour' FROM generate_series(1, 60) i",
];

/// Tests, the item in which `#` stands for 1, 2 and so on and `@` for 01, 02, and further items, separated by `|`.
const LISTS: [(&str, &str, &str); 19] = [
    ("id IN", "#", "-5|3000000000|40.0|40.5|1e2|'40'|NULL|-2147483648|4_0|20 + 20"),
    ("id NOT IN", "#", "40|NULL"),
    ("id IN", "'#'", "' 40 '|'x'|''|40"),
    ("-n IN", "-#", "-40|- -40|-(40)|40000"),
    ("n NOT IN", "#", "40|3000000000"),
    ("f IN", "0.#", "4|1e400|'NaN'"),
    ("g IN", "#", "-0|-0.0|4e1"),
    ("price IN", "#.25", "10|10.001|1e30"),
    ("name IN", "'#'", "'a\"b'|'c\\d'|'NULL'|' e,{'|''|E'c\\\\d'|'it''s'"),
    ("code IN", "'#'", "'40 '|'too long'"),
    ("code IN", "'#x'::varchar(1)", "'40'::varchar(2)|'40'"),
    ("padded IN", "'#'", "'40  '|'too long'"),
    (
        "key IN",
        "'00000000-0000-0000-0000-0000000000@'::uuid",
        "'00000000000000000000000000000040'::uuid|'x'::uuid",
    ),
    ("day IN", "'2000-01-#'", "'2000-02-02 12:00'|'2000-02-30'"),
    ("time IN", "CAST('2000-01-# 12:00' AS date)", "CAST('1999-12-31 12:00' AS date)"),
    ("net IN", "'10.#'", "'10.40'|'10.40.0.1/16'"),
    ("mood IN", "'sad'", "'glad'|'mad'"),
    ("span IN", "'# hours'", "'1 day 16 hours'"),
    ("id IN (1, 2, 40) OR lower(code) IN", "'#'", "'41'"),
];

fn condition(test: &str, item: &str, length: usize, further: &[&str]) -> String {
    let items = Vec::from_iter(
        (1..=length).map(|n| item.replace('#', &n.to_string()).replace('@', &format!("{n:02}"))),
    );
    let items = items.iter().map(String::as_str).chain(further.iter().copied());
    format!("{test} ({})", Vec::from_iter(items).join(", "))
}

#[test]
fn lists_of_other_lengths_share_a_program_and_keep_their_rows_and_errors() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    for (test, item, further) in LISTS {
        let query = |length, further: &[&str]| {
            format!("SELECT id FROM u WHERE {} ORDER BY 1", condition(test, item, length, further))
        };
        for length in 16..19 {
            assert!(!twins.both(&query(length, &[])).contains("ERROR"), "{test} {item}");
        }
        assert!(twins.has_programs(&query(25, &[])), "{test} {item}");
        for further in further.split('|') {
            for length in 20..23 {
                assert!(!twins.both(&query(length, &[further])).contains("XX000"), "{further}");
            }
        }
    }
}

#[test]
fn a_list_that_an_array_cannot_stand_for_keeps_its_meaning() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    for (test, item) in [
        ("name IN", "#"),
        ("name IN", "'{#}'::text[]"),
        ("name IN", "'{#}'::_text"),
        ("ARRAY[id] IN", "'{#}'"),
        ("span IN", "'#'::interval hour"),
        ("span IN", "interval '#' hour"),
        ("(id, n) IN", "(#, #)"),
        ("(id, n) IN", "'(#,#)'"),
        ("'7' IN", "#"),
        ("code IN", "'#0'::char"),
        ("id::oid IN", "#"),
        ("'u'::regclass IN", "'u'"),
    ] {
        for length in 16..20 {
            let test = condition(test, item, length, &[]);
            let sql = format!("SELECT count(*) FROM u WHERE {test}");
            assert!(!twins.both(&sql).contains("XX000"), "{sql}");
        }
    }
}

#[test]
fn lists_longer_than_a_cached_text_select_and_change_rows() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    let item = format!("/* {} */ #", "a comment ".repeat(6));
    for statement in [
        "SELECT count(*), max(id) FROM u WHERE ?",
        "UPDATE u SET n = n + 1 WHERE ?",
        "SELECT sum(n) FROM (SELECT n FROM u WHERE ? FOR UPDATE) locked",
        "DELETE FROM u WHERE id > 55 AND ?",
    ] {
        let sql = |length| statement.replace('?', &condition("id IN", &item, length, &[]));
        for length in 600..603 {
            assert!(!twins.both(&sql(length)).contains("ERROR"), "{statement}");
        }
        assert!(statement.contains("count") || twins.has_programs(&sql(700)), "{statement}");
    }
    assert!(twins.both("SELECT count(*), max(n) FROM u").contains("55|58"));
}

#[test]
fn lists_share_an_entry_for_a_hypertable_and_behind_a_barrier() {
    let mut twins = TwinSessions::start();
    twins.change("CREATE VIEW guarded WITH (security_barrier) AS SELECT time, host::varchar, v FROM m WHERE v > 4");
    for source in ["m", "guarded"] {
        let sql = |length| {
            let test = condition("host IN", "'h#'", length, &[]);
            format!("SELECT host, count(*) FROM {source} WHERE {test} GROUP BY 1 ORDER BY 1")
        };
        for length in 16..20 {
            assert!(twins.both(&sql(length)).contains("\nh5|240\n"), "{source}");
        }
        assert!(twins.find_entry(&sql(30)).is_some(), "{source}");
    }
}

#[test]
fn a_list_finds_its_rows_by_an_index_under_row_security() {
    let mut twins = TwinSessions::with_own(&OBJECTS);
    twins.change("CREATE ROLE writer IN ROLE pg_read_all_data, pg_write_all_data");
    for sql in [
        "ALTER TABLE u ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY p ON u USING (id > 0)",
        "SET ROLE writer",
    ] {
        assert!(!twins.both(sql).contains("ERROR"), "{sql}");
    }
    let count_read = |twins: &mut TwinSessions| -> usize {
        let sql = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relid = 'u'::regclass";
        twins.cluster.run(&mut twins.cached, sql).lines().nth(1).unwrap().parse().unwrap()
    };
    for (item, length) in [("#", 16), ("#", 17), ("'#'::int", 16), ("'#'::int", 17)] {
        let before = count_read(&mut twins);
        let sql = format!("UPDATE u SET n = 1 WHERE {}", condition("id IN", item, length, &[]));
        assert_eq!(twins.both(&sql), format!("UPDATE {length}\n"));
        assert_eq!(count_read(&mut twins) - before, length, "{item}");
    }
}
