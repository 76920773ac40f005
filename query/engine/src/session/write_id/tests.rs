//! Transactions that are repeated under their write id.

use crate::{Session, tests::cluster::Cluster};

const FIRST_ID: &str = "SET hypertide.write_id = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a01'";
const SECOND_ID: &str = "SET hypertide.write_id = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a02'";
const ONE: &str = "INSERT INTO t VALUES (1)";
const TWO: &str = "INSERT INTO t VALUES (2)";

/// Starts a cluster with a table `t` of these columns.
fn start(columns: &str) -> (Cluster, Session) {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    assert_eq!(cluster.run(&mut session, &format!("CREATE TABLE t ({columns})")), "CREATE TABLE\n");
    (cluster, session)
}

/// Runs statements as a client sends them together, and returns their answers.
fn batch(cluster: &Cluster, session: &mut Session, statements: &[&str]) -> String {
    session.begin_together();
    let answers: String = statements.iter().map(|sql| cluster.run(session, sql)).collect();
    match cluster.block_on(session.end_together()) {
        Ok(()) => answers,
        Err(error) => format!("{answers}ERROR {}", error.state.0),
    }
}

fn stored(cluster: &Cluster) -> Vec<i32> {
    let answer = cluster.run(&mut cluster.session(), "SELECT i FROM t ORDER BY i");
    answer.lines().filter_map(|line| line.parse().ok()).collect()
}

#[test]
fn a_batch_takes_effect_once_and_as_a_whole() {
    for columns in ["i int", "i int PRIMARY KEY"] {
        let (cluster, mut session) = start(columns);
        let mut send = |statements: &[&str]| {
            cluster.run(&mut session, FIRST_ID);
            batch(&cluster, &mut session, statements)
        };
        assert!(send(&[ONE, "INSERT INTO t VALUES (1 / 0)"]).contains("22012"));
        assert!(stored(&cluster).is_empty());
        let copy = "COPY t FROM STDIN <<< 3\\n4\\n";
        let all = [ONE, copy, "UPDATE t SET i = i + 10", "SELECT count(*) FROM t"];
        for _ in 0..2 {
            assert_eq!(send(&all), "INSERT 0 1\nCOPY 2\nUPDATE 3\ncount\n3\nSELECT 1\n");
        }
        for other in [&[ONE][..], &[ONE, TWO], &[ONE, copy, all[2], TWO]] {
            assert!(send(other).ends_with("ERROR 22023"), "{other:?}");
        }
        // A transaction that fails uses up the setting, too.
        assert_eq!(cluster.run(&mut session, TWO), "INSERT 0 1\n");
        assert_eq!(stored(&cluster), [2, 11, 13, 14]);
    }
}

#[test]
fn a_block_counts_only_the_writes_that_it_commits() {
    let (cluster, mut session) = start("i int");
    let block = ["BEGIN", FIRST_ID, ONE, "SAVEPOINT s", TWO, "ROLLBACK TO s", "COMMIT"];
    for _ in 0..2 {
        assert!(batch(&cluster, &mut session, &block).ends_with("COMMIT\n"));
    }
    cluster.run(&mut session, FIRST_ID);
    assert_eq!(cluster.run(&mut session, ONE), "INSERT 0 1\n");
    assert!(batch(&cluster, &mut session, &[TWO, SECOND_ID, TWO]).contains("25001"));
    assert_eq!(stored(&cluster), [1]);
}

#[test]
fn each_id_of_a_batch_begins_a_transaction() {
    let (cluster, mut session) = start("i int");
    batch(&cluster, &mut session, &[FIRST_ID, ONE, SECOND_ID, TWO, "SELECT 1 / 0"]);
    assert_eq!(stored(&cluster), [1]);
    for _ in 0..2 {
        let answers = batch(&cluster, &mut session, &[FIRST_ID, ONE, SECOND_ID, TWO]);
        assert_eq!(answers, "SET\nINSERT 0 1\n".repeat(2));
    }
    assert_eq!(stored(&cluster), [1, 2]);
}

#[test]
fn an_attempt_that_another_overtakes_writes_nothing() {
    let (cluster, mut session) = start("i int");
    batch(&cluster, &mut session, &["BEGIN", FIRST_ID, ONE]);
    batch(&cluster, &mut cluster.session(), &[FIRST_ID, ONE, TWO]);
    assert_eq!(batch(&cluster, &mut session, &[TWO, "COMMIT"]), "INSERT 0 1\nCOMMIT\n");
    assert_eq!(stored(&cluster), [1, 2]);
}

#[test]
fn only_the_attempt_that_commits_returns_generated_values() {
    let (cluster, mut session) = start("i serial PRIMARY KEY, v int");
    let insert = "INSERT INTO t (v) VALUES (0) RETURNING i";
    batch(&cluster, &mut session, &["BEGIN", FIRST_ID, insert]);
    let mut other = cluster.session();
    for answer in ["i\n2\n", "ERROR 0A000"] {
        cluster.run(&mut other, FIRST_ID);
        assert!(cluster.run(&mut other, insert).starts_with(answer));
    }
    assert!(batch(&cluster, &mut other, &[FIRST_ID, insert]).starts_with("SET\nERROR 0A000"));
    assert!(cluster.run(&mut session, "COMMIT").starts_with("ERROR 0A000"));
    assert_eq!(stored(&cluster), [2]);
}

#[test]
fn the_retry_of_a_truncate_keeps_later_rows() {
    for attempt in [
        &[FIRST_ID, "TRUNCATE t"][..],
        &["BEGIN", FIRST_ID, "TRUNCATE t", "COMMIT"],
        &["BEGIN", FIRST_ID, "DROP TABLE t", "CREATE TABLE t (i int)", "COMMIT"],
        &["BEGIN", FIRST_ID, "DROP SCHEMA public CASCADE", "CREATE TABLE t (i int)", "COMMIT"],
    ] {
        let (cluster, mut session) = start("i int");
        for insert in [ONE, TWO] {
            cluster.run(&mut cluster.session(), insert);
            let answers: String =
                attempt.iter().map(|sql| cluster.run(&mut session, sql)).collect();
            assert!(!answers.contains("ERROR"), "{answers}");
        }
        assert_eq!(stored(&cluster), [2], "{attempt:?}");
        // Without a SET before it, the same statement is no retry. The id is left for the next write.
        for sql in ["TRUNCATE t", ONE, FIRST_ID, ONE] {
            cluster.run(&mut session, sql);
        }
        assert_eq!(stored(&cluster), [1], "{attempt:?}");
    }
}

/// Writes whose row counts differ from the rows that they store, or that they list.
const COUNTED: [(&str, &str); 7] = [
    ("INSERT INTO t VALUES (1), (2), (-3)", "INSERT 0 2"),
    ("COPY t FROM STDIN <<< 3\\n-4\\n", "COPY 1"),
    ("INSERT INTO t VALUES (3), (4) ON CONFLICT DO NOTHING", "INSERT 0 1"),
    ("UPDATE t SET i = i + 10 WHERE i = 1", "UPDATE 1"),
    ("UPDATE t SET i = -i WHERE i = 2", "UPDATE 0"),
    ("DELETE FROM t WHERE i < 5", "DELETE 3"),
    ("DELETE FROM log", "DELETE 10"),
];

/// Starts a cluster whose table `t` refuses negative numbers, and logs each new row twice.
fn start_with_triggers() -> (Cluster, Session) {
    let (cluster, mut session) = start("i int PRIMARY KEY");
    for sql in [
        "CREATE TABLE log (i int)",
        "CREATE FUNCTION spare() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.i < 0 THEN RETURN NULL; END IF; RETURN NEW; END $$",
        "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (NEW.i), (NEW.i); RETURN NULL; END $$",
        "CREATE TRIGGER spare BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION spare()",
        "CREATE TRIGGER note AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note()",
    ] {
        assert!(cluster.run(&mut session, sql).starts_with("CREATE"), "{sql}");
    }
    (cluster, session)
}

#[test]
fn the_retry_of_a_statement_reports_its_first_count() {
    let (cluster, mut session) = start_with_triggers();
    for (number, (sql, tag)) in COUNTED.into_iter().enumerate() {
        for _ in 0..2 {
            cluster.run(&mut session, &FIRST_ID.replace("a01", &format!("b0{number}")));
            assert_eq!(cluster.run(&mut session, sql).trim_end(), tag, "{sql}");
        }
    }
    assert_eq!(stored(&cluster), [11]);
}

#[test]
fn the_retry_of_a_block_reports_the_first_count_of_each_statement() {
    let (cluster, mut session) = start_with_triggers();
    let undone = [
        ("BEGIN", "BEGIN"),
        (FIRST_ID, "SET"),
        ("SAVEPOINT s", "SAVEPOINT"),
        ("INSERT INTO t SELECT generate_series(1, 7)", "INSERT 0 7"),
        ("ROLLBACK TO s", "ROLLBACK"),
        (FIRST_ID, "SET"),
    ];
    for _ in 0..2 {
        for (sql, tag) in undone.into_iter().chain(COUNTED).chain([("COMMIT", "COMMIT")]) {
            assert_eq!(cluster.run(&mut session, sql).trim_end(), tag, "{sql}");
        }
    }
    assert_eq!(stored(&cluster), [11]);
}

/// Starts a cluster whose table `t` has the numbers from 1 to 9.
fn start_with_digits() -> (Cluster, Session) {
    let (cluster, mut session) = start("i int PRIMARY KEY");
    cluster.run(&mut session, "INSERT INTO t SELECT generate_series(1, 9)");
    (cluster, session)
}

/// Commits a block under `FIRST_ID`, and returns the row counts of its writes as digits. In `steps`, a number updates the
/// rows up to it, and with `-` deletes that row. `(` sets a savepoint, `)` returns to it, and `;` releases it. `!` inserts a duplicate.
fn send_block((cluster, session): &mut (Cluster, Session), steps: &str) -> String {
    batch(cluster, session, &["BEGIN", FIRST_ID]);
    let mut counts = String::new();
    for step in steps.split_whitespace() {
        let sql = match (step, step.strip_prefix('-')) {
            ("(", _) => "SAVEPOINT s",
            (")", _) => "ROLLBACK TO s",
            (";", _) => "RELEASE s",
            ("!", _) => ONE,
            (_, Some(row)) => &format!("DELETE FROM t WHERE i = {row}"),
            (_, None) => &format!("UPDATE t SET i = i WHERE i <= {step}"),
        };
        let answer = cluster.run(session, sql);
        counts.extend(
            ["UPDATE ", "DELETE "]
                .map(|tag| answer.trim_end().strip_prefix(tag))
                .into_iter()
                .flatten(),
        );
    }
    assert_eq!(cluster.run(session, "COMMIT"), "COMMIT\n", "{steps}");
    counts
}

#[test]
fn undone_and_failed_writes_shift_no_count_of_a_retry() {
    let mut client = start_with_digits();
    for _ in 0..2 {
        assert_eq!(send_block(&mut client, "3 ( 0 ) ; 5 ( ! ) ( 4 ) ; 7 2 ( 6 ) ;"), "3054726");
    }
    assert_eq!(send_block(&mut client, "3 5 7 2"), "3572");
}

#[test]
fn an_undone_write_keeps_its_count_if_a_retry_leaves_out_another() {
    let mut client = start_with_digits();
    assert_eq!(send_block(&mut client, "1 ( 2 3 ( 5 ) 6 ; ) 4"), "123564");
    assert_eq!(send_block(&mut client, "1 ( 3 ( 5 ) 6 ; ) 4"), "13564");
    assert_eq!(send_block(&mut client, "1 ( 6 ) 4"), "164");
}

#[test]
fn writes_with_one_text_keep_their_different_counts() {
    let mut client = start_with_digits();
    for _ in 0..2 {
        assert_eq!(
            send_block(&mut client, "9 ( -1 9 -2 9 ) -3 ( 9 -4 9 ; -5 -6 9"),
            "918171817115"
        );
    }
    assert_eq!(send_block(&mut client, "9 -3 9 -4 9 -5 -6 9"), "91817115");
    assert_eq!(stored(&client.0), [1, 2, 7, 8, 9]);
}

#[test]
fn an_undone_write_keeps_its_count_after_many_savepoints() {
    let mut client = start_with_digits();
    let steps = "( 0 ; ".repeat(260) + "( 2 ) 3";
    for _ in 0..2 {
        assert_eq!(send_block(&mut client, &steps), "0".repeat(260) + "23");
    }
}
