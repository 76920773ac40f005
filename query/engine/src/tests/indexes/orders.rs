//! Indexes find the first rows among those with a common value, and those of an order whose first key has many ties.

use super::{Cluster, ROWS, Session, compare, must, rows_scanned, sessions_of};

fn start() -> (Cluster, [Session; 3]) {
    sessions_of(&[
        "CREATE TABLE q (id int PRIMARY KEY, old text, prio smallint, due int, cost numeric, name text, held real)",
        &format!(
            "INSERT INTO q SELECT i, CASE WHEN k < 9000 THEN 'done' ELSE 'ready' END, nullif(i % 4, 3), k, i % 2, 'N' || k \
             FROM generate_series(1, {ROWS}) i, LATERAL (SELECT i * 7919 % {ROWS} AS k) x"
        ),
        "ALTER TABLE q RENAME old TO state",
        "CREATE INDEX by_state ON q (state, prio, due)",
        "CREATE INDEX by_cost ON q (cost, lower(name))",
        "CREATE INDEX by_held ON q (held)",
    ])
}

#[test]
fn the_first_rows_of_tuples_are_found_among_few_others() {
    let (cluster, mut sessions) = start();
    let queries = [
        "id FROM q ORDER BY prio, id LIMIT 3",
        "id FROM q ORDER BY prio DESC, due LIMIT 3 OFFSET 2",
        "id FROM q ORDER BY held, state DESC, due DESC LIMIT 3",
        "id FROM q WHERE state = 'ready' AND due < 16000 AND id % 5 > 0 ORDER BY prio, due, id LIMIT 1",
        "id FROM q WHERE prio IS NULL ORDER BY state, due LIMIT 3",
        "id FROM q WHERE (prio, due) > (1, 16990) ORDER BY prio, due LIMIT 9",
        "id FROM q WHERE cost = 1 ORDER BY lower(name) DESC LIMIT 3",
        "id FROM q WHERE prio IN (1, 2) ORDER BY lower(name) LIMIT 3",
        "min(due) FROM q WHERE state = 'ready'",
        "max(lower(name)) FROM q",
    ];
    for change in [
        "SELECT",
        "UPDATE q SET prio = 2 - prio, due = -due WHERE id < 20 OR due BETWEEN 9000 AND 9020",
    ] {
        must(&cluster, &mut sessions[0], change);
        for query in queries.map(|query| format!("SELECT {query}")) {
            compare(&cluster, &mut sessions, &query);
            let rows = rows_scanned(&cluster, &mut sessions[1], &query);
            assert!(rows < 400, "{query}: {rows}");
        }
    }
}

#[test]
fn a_partial_index_passes_over_the_rows_outside_its_predicate() {
    let (cluster, mut sessions) = sessions_of(&[
        "CREATE TABLE q (id int PRIMARY KEY, old text, is_done bool, ended int, prio int, due int)",
        &format!(
            "INSERT INTO q SELECT i, CASE WHEN k < 9000 THEN 'done' ELSE 'ready' END, k < 9000, CASE WHEN k < 9000 THEN k END, i % 2, k \
             FROM generate_series(1, {ROWS}) i, LATERAL (SELECT i * 7919 % {ROWS} AS k) x"
        ),
        "CREATE INDEX ON q (prio, due) WHERE old = 'ready'",
        "CREATE INDEX ON q (due) WHERE NOT is_done",
        "CREATE INDEX ON q (due) WHERE ended IS NULL",
        "ALTER TABLE q RENAME old TO state",
    ]);
    for rest in [
        "state = 'ready' AND due < 16000 ORDER BY prio, due",
        "state = 'done' ORDER BY prio, due DESC",
        "NOT is_done ORDER BY due",
        "ended IS NULL ORDER BY due",
    ] {
        let query = format!("SELECT id FROM q WHERE {rest} LIMIT 3");
        compare(&cluster, &mut sessions, &query);
        let rows = rows_scanned(&cluster, &mut sessions[1], &query);
        assert!(rows < 400, "{query}: {rows}");
    }
}

#[test]
fn a_queue_passes_over_its_taken_rows_and_an_older_snapshot_still_finds_them() {
    let (cluster, mut sessions) = start();
    let (mut older, query) = (cluster.session(), "SELECT id FROM q ORDER BY prio, due LIMIT 1");
    must(&cluster, &mut older, "BEGIN ISOLATION LEVEL REPEATABLE READ");
    let first = must(&cluster, &mut older, query);
    must(&cluster, &mut sessions[0], "DELETE FROM q WHERE prio < 2 OR due < 100");
    (0..2).for_each(|_| compare(&cluster, &mut sessions, query));
    let rows = rows_scanned(&cluster, &mut sessions[1], query);
    assert!(rows < 400, "{rows}");
    assert_eq!(must(&cluster, &mut older, query), first);
}

#[test]
fn a_limit_draws_the_volatile_column_of_each_row_once() {
    let (cluster, mut sessions) = start();
    let query = "SELECT id <= 9 FROM (SELECT id, random() AS r FROM q WHERE id <= 200) s WHERE r < 0.05 ORDER BY id LIMIT 1";
    let answers = (0..600).map(|_| must(&cluster, &mut sessions[0], query));
    // One draw gives 222 on average and two give 362, each with a deviation of 12.
    let early = answers.filter(|own| own.contains("\nt\n")).count();
    assert!((150..292).contains(&early), "{early}");
}
