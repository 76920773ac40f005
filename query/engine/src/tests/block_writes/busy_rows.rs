//! Blocks that wait for the same rows.

use super::must;
use crate::{Session, tests::cluster::Cluster};

fn start() -> Cluster {
    let cluster = Cluster::start(3);
    for sql in [
        "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, n int)",
        "INSERT INTO t SELECT n, 'm' || n, 0 FROM generate_series(0, 9) n",
    ] {
        must(&cluster, &mut cluster.session(), sql);
    }
    cluster
}

/// Runs a statement that waits for the holder, and meanwhile the work that ends the holder's block.
pub(super) fn run_behind(
    cluster: &Cluster,
    (session, sql): (&mut Session, &str),
    end_holder: impl FnOnce() -> String,
) -> String {
    let mut watcher = cluster.session();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| cluster.run(session, sql));
        while must(cluster, &mut watcher, "SELECT FROM pg_locks WHERE NOT granted")
            .ends_with("SELECT 0\n")
        {
            assert!(!waiting.is_finished(), "{sql} has not waited");
        }
        end_holder();
        waiting.join().unwrap()
    })
}

#[test]
fn after_a_wait_the_lookup_takes_the_row_and_so_do_those_of_other_rows() {
    let cluster = start();
    let [mut session, mut holder] = [0; 2].map(|_| cluster.session());
    for (number, change) in [
        "UPDATE t SET n = n + 1 WHERE id = # RETURNING n",
        "UPDATE t SET n = n + 1 WHERE mail = 'm#' RETURNING n",
        "SELECT n + 1 AS n FROM t WHERE id = # FOR UPDATE",
    ]
    .into_iter()
    .enumerate()
    {
        let [before, busy, after] =
            [0, 1, 2].map(|at| change.replace('#', &(3 * number + at).to_string()));
        for sql in ["BEGIN", &format!("UPDATE t SET n = 10 WHERE id = {}", 3 * number + 1)] {
            must(&cluster, &mut holder, sql);
        }
        ["BEGIN", &before].iter().for_each(|sql| _ = must(&cluster, &mut session, sql));
        let output =
            run_behind(&cluster, (&mut session, &busy), || must(&cluster, &mut holder, "COMMIT"));
        assert!(output.starts_with("n\n11\n"), "{change}: {output}");
        must(&cluster, &mut session, &after);
        let footprint = session.block.writer().unwrap().footprint();
        // One part for each row, and two numbers for the refusal. No new version was sent.
        assert_eq!((footprint.rows_taken_by_lookups, footprint.shares), (3, vec![(5, 0)]));
        let free = must(&cluster, &mut holder, "SELECT FROM t FOR UPDATE SKIP LOCKED");
        assert!(free.ends_with("SELECT 7\n"), "{change}: {free}");
        must(&cluster, &mut session, "COMMIT");
    }
    assert_eq!(must(&cluster, &mut holder, "SELECT sum(n) FROM t"), "sum\n36\nSELECT 1\n");
}

#[test]
fn a_waiting_statement_follows_the_end_of_the_holder() {
    let cluster = start();
    let [mut session, mut holder] = [0; 2].map(|_| cluster.session());
    let cases = [
        ("READ COMMITTED", "UPDATE t SET n = 10", "ROLLBACK", "n\n1\nUPDATE 1", false),
        ("READ COMMITTED", "UPDATE t SET n = 10", "COMMIT", "n\nUPDATE 0", true),
        ("READ COMMITTED", "DELETE FROM t", "COMMIT", "n\nUPDATE 0", true),
        ("REPEATABLE READ", "UPDATE t SET n = 1", "ROLLBACK", "n\n1\nUPDATE 1", false),
        ("REPEATABLE READ", "UPDATE t SET n = 1", "COMMIT", "ERROR 40001", true),
    ];
    for (id, (level, held, end, answer, is_free)) in cases.into_iter().enumerate() {
        must(&cluster, &mut holder, "BEGIN");
        must(&cluster, &mut holder, &format!("{held} WHERE id = {id}"));
        must(&cluster, &mut session, &format!("BEGIN ISOLATION LEVEL {level}"));
        let change = format!("UPDATE t SET n = n + 1 WHERE id = {id} AND n < 5 RETURNING n");
        let output =
            run_behind(&cluster, (&mut session, &change), || must(&cluster, &mut holder, end));
        assert!(output.starts_with(answer), "{level}, {held}, {end}: {output}");
        let lock = format!("SELECT FROM t WHERE id = {id} FOR UPDATE NOWAIT");
        assert_eq!(!cluster.run(&mut holder, &lock).contains("55P03"), is_free, "{held}, {end}");
        must(&cluster, &mut session, "ROLLBACK");
    }
}

#[test]
fn concurrent_blocks_lose_no_increment_and_read_their_own() {
    let cluster = start();
    let increment = |client: usize| {
        let mut session = cluster.session();
        for round in 0..15 {
            must(&cluster, &mut session, "BEGIN");
            for id in [(client + round) % 2, 2] {
                let change = format!("UPDATE t SET n = n + 1 WHERE id = {id} RETURNING n");
                let changed = must(&cluster, &mut session, &change);
                let read =
                    must(&cluster, &mut session, &format!("SELECT n FROM t WHERE id = {id}"));
                assert_eq!(read, changed.replace("UPDATE", "SELECT"));
            }
            must(&cluster, &mut session, if round % 5 == 0 { "ROLLBACK" } else { "COMMIT" });
        }
    };
    std::thread::scope(|scope| {
        (0..4).for_each(|client| _ = scope.spawn(move || increment(client)))
    });
    let sums = must(&cluster, &mut cluster.session(), "SELECT n FROM t WHERE id < 3 ORDER BY id");
    assert_eq!(sums, "n\n24\n24\n48\nSELECT 3\n");
}
