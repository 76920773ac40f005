//! Queries of a block whose rows wait in the buffer.

use super::must;
use crate::{Session, tests::cluster::Cluster};

const TABLES: [&str; 5] = [
    "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, team int, n int)",
    "CREATE INDEX ON t (lower(mail))",
    "INSERT INTO t SELECT n, 'M' || n, n / 3, 0 FROM generate_series(0, 8) n",
    "CREATE TABLE team AS SELECT n AS id, 'team ' || n AS name FROM generate_series(0, 2) n",
    "CREATE TABLE log (n int)",
];

fn has_buffered_rows(session: &Session) -> bool {
    session.block.writer().unwrap().footprint().buffered_bytes > 0
}

/// Runs a query after some writes, often enough to compile both. Returns its rows, and true if it has left the buffer alone.
fn read_after(cluster: &Cluster, begin: &str, writes: &[&str], query: &str) -> (String, bool) {
    let mut session = cluster.session();
    let mut answers = [0; 3].map(|_| {
        [begin].iter().chain(writes).for_each(|sql| _ = must(cluster, &mut session, sql));
        let output = must(cluster, &mut session, query);
        let is_unsent = has_buffered_rows(&session);
        must(cluster, &mut session, "ROLLBACK");
        let lines: Vec<_> = output.lines().collect();
        (lines[1..lines.len() - 1].join(" "), is_unsent)
    });
    assert_eq!(answers[0].0, answers[2].0, "{query}");
    std::mem::take(&mut answers[2])
}

#[test]
fn a_lookup_adds_the_buffered_rows_and_has_them_sent_only_if_it_cannot_choose() {
    let cluster = Cluster::start(3);
    TABLES.iter().for_each(|sql| _ = must(&cluster, &mut cluster.session(), sql));
    let writes = [
        "DELETE FROM t WHERE id = 5",
        "UPDATE t SET n = 1, team = 2 WHERE id = 4",
        "UPDATE t SET n = n + 1 WHERE id = 4",
        "INSERT INTO log VALUES (1), (NULL), (1)",
    ];
    for (query, rows, is_unsent) in [
        ("SELECT n FROM t WHERE id = 4", "2", true),
        ("SELECT n FROM t WHERE id = 4 ORDER BY id LIMIT 1", "2", true),
        ("SELECT n FROM t WHERE id = 4 AND n = 0", "", true),
        ("SELECT n FROM t WHERE id = 5", "", true),
        ("SELECT id FROM t WHERE team = 1", "3", true),
        ("SELECT id FROM t WHERE team = 2 ORDER BY id", "4 6 7 8", true),
        ("SELECT id FROM t WHERE id IN (3, 4, 5) ORDER BY id DESC", "4 3", true),
        ("SELECT id FROM t WHERE id = 0 OR mail = 'M4' ORDER BY id", "0 4", true),
        ("SELECT id FROM t WHERE id > 4 ORDER BY id LIMIT 2", "6 7", true),
        ("SELECT name FROM team WHERE id = 1", "team 1", true),
        ("SELECT name FROM t JOIN team ON team.id = t.team WHERE t.id = 4", "team 2", true),
        ("SELECT n FROM log WHERE n = 1", "1 1", true),
        ("SELECT n FROM log WHERE n IS NULL", "NULL", true),
        ("SELECT id FROM t WHERE id > 2 ORDER BY id LIMIT 2", "3 4", false),
        ("SELECT n FROM t WHERE lower(mail) = 'm4'", "2", false),
        ("SELECT sum(n) FROM t", "2", false),
    ] {
        let found = read_after(&cluster, "BEGIN", &writes, query);
        assert_eq!(found, (rows.to_owned(), is_unsent), "{query}");
        let found = read_after(&cluster, "BEGIN ISOLATION LEVEL REPEATABLE READ", &writes, query);
        assert_eq!(found.0, rows, "{query}");
    }
}

#[test]
fn a_buffered_row_has_the_values_that_it_has_after_its_commit() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    must(&cluster, &mut session, "CREATE TYPE mood AS ENUM ('low', 'high')");
    for (column_type, value) in [
        ("numeric", "1.50"),
        ("numeric(9, 2)", "1.5"),
        ("float4", "'-0'"),
        ("float8", "'NaN'"),
        ("bool", "true"),
        ("uuid", "'00000000-0000-0000-0000-000000000007'"),
        ("char(5)", "'a'"),
        ("jsonb", "'{\"n\": 1.0}'"),
        ("interval", "'24 hours'"),
        ("timestamptz", "'infinity'"),
        ("time", "'10:00'"),
        ("oid", "4000000000"),
        ("bytea", "'\\x00'"),
        ("mood", "'high'"),
        ("int[]", "'{1,NULL}'"),
    ] {
        must(
            &cluster,
            &mut session,
            &format!("CREATE TABLE k (gone int, id int, v {column_type})"),
        );
        must(&cluster, &mut session, "ALTER TABLE k DROP gone");
        must(&cluster, &mut session, "ALTER TABLE k RENAME v TO value");
        let insert = format!("INSERT INTO k VALUES (1, {value}), (2, NULL)");
        let by_value = format!("SELECT id FROM k WHERE value = ({value})::{column_type}");
        let by_id = "SELECT value FROM k WHERE id = 1";
        let (buffered, is_unsent) = read_after(&cluster, "BEGIN", &[&insert], by_id);
        assert!(is_unsent, "{column_type}");
        assert_eq!(read_after(&cluster, "BEGIN", &[&insert], &by_value).0, "1", "{column_type}");
        must(&cluster, &mut session, &insert);
        assert_eq!(must(&cluster, &mut session, by_id), format!("value\n{buffered}\nSELECT 1\n"));
        must(&cluster, &mut session, "DROP TABLE k");
    }
}

#[test]
fn a_query_beside_the_buffer_sees_new_commits_and_obeys_rights() {
    let cluster = Cluster::start(2);
    let [mut session, mut other] = [0; 2].map(|_| cluster.session());
    TABLES.iter().for_each(|sql| _ = must(&cluster, &mut other, sql));
    for sql in ["CREATE ROLE reader", "GRANT ALL ON t, log TO reader", "SET ROLE reader", "BEGIN"] {
        must(&cluster, &mut session, sql);
    }
    let query = "SELECT n FROM t WHERE id = 0";
    for n in 1..5 {
        must(&cluster, &mut session, "INSERT INTO log VALUES (1)");
        must(&cluster, &mut other, "UPDATE t SET n = n + 1 WHERE id = 0");
        assert_eq!(must(&cluster, &mut session, query), format!("n\n{n}\nSELECT 1\n"));
    }
    assert!(has_buffered_rows(&session));
    must(&cluster, &mut other, "REVOKE SELECT ON t FROM reader");
    assert!(cluster.run(&mut session, query).contains("42501"));
}
