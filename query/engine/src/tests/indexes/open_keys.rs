//! Lookups whose keys or tests depend on the values of parameters.

use super::{compare, must, sessions_of};
use crate::Session;

const TABLE: [&str; 6] = [
    "CREATE TABLE u (id int PRIMARY KEY, mail text, doc jsonb, price numeric, n int)",
    "INSERT INTO u SELECT k, nullif('u' || k || '@x.org', 'u9@x.org'), \
     jsonb_build_object('k', k, 'j', k + 1, 'w', 'w' || k, 'in', jsonb_build_object('k', -k)), k / 4.0, 0 \
     FROM generate_series(1, 2000) k",
    "CREATE INDEX by_doc ON u ((doc ->> 'k'))",
    "CREATE INDEX by_mail ON u (split_part(mail, '@', 1))",
    "CREATE INDEX by_price ON u (round(price, 1))",
    "CREATE INDEX by_rest ON u ((id % 1000))",
];

#[test]
fn a_lookup_finds_rows_by_an_expression_with_literals() {
    let (cluster, mut sessions) = sessions_of(&TABLE);
    for (condition, count) in [
        ("doc ->> 'k' = '#'", 1),
        ("(doc ->> 'k')::int BETWEEN # AND # + 2", 3),
        ("doc -> 'in' ->> 'k' = '-#'", 1),
        ("doc #>> '{in,k}' IN ('-#', 'none')", 1),
        ("split_part(mail, '@', 1) = 'u#'", 1),
        ("coalesce(mail, '') = 'u#@x.org'", 1),
        ("round(price, 1) = #", 1),
        ("id % 1000 = # AND n = 0", 2),
        ("doc ->> 'k' = '#' OR id % 1000 = # + 1", 3),
    ] {
        let with = |value: u32| {
            condition.replace("#>", "~").replace('#', &value.to_string()).replace('~', "#>")
        };
        for value in 11..14 {
            compare(
                &cluster,
                &mut sessions,
                &format!("SELECT id FROM u WHERE {} ORDER BY id", with(value)),
            );
        }
        let [session, ..] = &mut sessions;
        must(&cluster, session, "BEGIN");
        let changed = must(&cluster, session, &format!("UPDATE u SET n = 1 WHERE {}", with(20)));
        assert_eq!(changed, format!("UPDATE {count}\n"), "{condition}");
        let taken = session.block.writer().unwrap().footprint().rows_taken_by_lookups;
        assert_eq!(taken, count, "{condition}");
        must(&cluster, session, "ROLLBACK");
    }
}

#[test]
fn an_optional_filter_finds_its_row_by_a_lookup_unless_it_is_lifted() {
    let (cluster, [mut session, ..]) = sessions_of(&TABLE);
    let filters = [
        ("$1 IS NULL OR mail = $1", 2000),
        ("mail = coalesce($1, mail)", 1999),
        ("coalesce($1, mail, '') = mail", 1999),
        ("mail IS NOT DISTINCT FROM $1", 1),
        ("$1 IS NULL OR NOT (mail <> $1)", 2000),
        ("CASE WHEN $1 <> '' THEN mail = $1 ELSE true END", 2000),
        ("CASE WHEN $1 IS NULL THEN true ELSE mail = $1 END", 2000),
    ];
    // NULL comes last, since the next changes of the table then read first.
    for value in ["'u7@x.org'", "NULL"] {
        for (condition, count_for_null) in filters {
            let (count, taken) = if value == "NULL" { (count_for_null, 0) } else { (1, 1) };
            let prepare = format!("PREPARE p(text) AS UPDATE u SET n = 1 WHERE {condition}");
            [&prepare, "BEGIN"].iter().for_each(|sql| _ = must(&cluster, &mut session, sql));
            let changed = must(&cluster, &mut session, &format!("EXECUTE p({value})"));
            assert_eq!(changed, format!("UPDATE {count}\n"), "{condition}");
            let footprint = session.block.writer().unwrap().footprint();
            assert_eq!(footprint.rows_taken_by_lookups, taken, "{condition}");
            ["ROLLBACK", "DEALLOCATE p"]
                .iter()
                .for_each(|sql| _ = must(&cluster, &mut session, sql));
        }
    }
}

#[test]
fn a_parameter_costs_no_unique_key_join_key_or_limit() {
    let (cluster, [mut session, ..]) = sessions_of(&TABLE);
    must(&cluster, &mut session, "CREATE TABLE v (id int PRIMARY KEY, u int)");
    must(&cluster, &mut session, "INSERT INTO v VALUES (1, 7), (2, 8)");
    let uses = |session: &mut Session| {
        let sql = "SELECT sum(idx_scan) FROM pg_stat_user_indexes WHERE indexrelname = 'by_price'";
        must(&cluster, session, sql)
    };
    let before = uses(&mut session);
    for change in [
        "UPDATE u SET n = 1 WHERE id = 7 AND price + coalesce($1, 0) > 0",
        "UPDATE u SET n = 1 FROM v WHERE v.id = 1 AND u.id = coalesce($1, v.u)",
        "SELECT id FROM u WHERE n = coalesce($1, n) LIMIT 1 FOR UPDATE SKIP LOCKED",
    ] {
        for sql in [&format!("PREPARE p(int) AS {change}"), "BEGIN", "EXECUTE p(NULL)"] {
            must(&cluster, &mut session, sql);
        }
        let taken = session.block.writer().unwrap().footprint().rows_taken_by_lookups;
        assert_eq!(taken, 1, "{change}");
        ["ROLLBACK", "DEALLOCATE p"].iter().for_each(|sql| _ = must(&cluster, &mut session, sql));
    }
    assert_eq!(uses(&mut session), before);
}

#[test]
fn each_value_of_a_parameter_gives_its_own_key() {
    let (cluster, mut sessions) = sessions_of(&TABLE);
    for session in &mut sessions {
        for sql in [
            "PREPARE equal(text, text) AS SELECT id FROM u WHERE doc ->> $1 = $2",
            "PREPARE first(text) AS SELECT id FROM u ORDER BY doc ->> $1 DESC, id LIMIT 2",
            "PREPARE rest(int) AS SELECT id FROM u WHERE id % $1 = 1999 % $1 AND id > 1900 ORDER BY id",
            "PREPARE number(text) AS SELECT id FROM u WHERE (doc ->> $1)::int = 7",
        ] {
            must(&cluster, session, sql);
        }
    }
    for member in ["'k'", "'j'", "'none'", "NULL", "'k'"] {
        compare(&cluster, &mut sessions, &format!("EXECUTE equal({member}, '7')"));
        compare(&cluster, &mut sessions, &format!("EXECUTE first({member})"));
    }
    // These are more than a lookup keeps.
    for divisor in (30..50).chain([30]) {
        compare(&cluster, &mut sessions, &format!("EXECUTE rest({divisor})"));
    }
    let lateral = "SELECT member, id FROM unnest(ARRAY['j', 'k']) member, \
                   LATERAL (SELECT id FROM u WHERE doc ->> member = '7' LIMIT 1) found ORDER BY 1";
    compare(&cluster, &mut sessions, lateral);
    let [session, ..] = &mut sessions;
    assert_eq!(must(&cluster, session, lateral), "member|id\nj|6\nk|7\nSELECT 2\n");
    for (sql, answer) in [("number('j')", "\n6\n"), ("number('w')", "22P02"), ("rest(0)", "22012")]
    {
        let output = cluster.run(session, &format!("EXECUTE {sql}"));
        assert!(output.contains(answer), "{sql}: {output}");
    }
}
