//! Writes by key that join a group although they have foreign keys, triggers or a query.

use super::{Cluster, WaitingGroup, answer, numbers, run};

const SCHEMA: [&str; 7] = [
    "CREATE TABLE p (id int PRIMARY KEY)",
    "INSERT INTO p VALUES (1), (2), (3)",
    "CREATE TABLE h (n int PRIMARY KEY, parent int REFERENCES p, own int REFERENCES h, note text)",
    "INSERT INTO h VALUES (1, 3), (2, 3), (3, 3)",
    "CREATE SEQUENCE s START 10",
    "CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.note := 'marked'; RETURN NEW; END $$",
    "CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO p SELECT 100 + count(*) FROM h; RETURN NULL; END $$",
];

fn cluster_with_parent(trigger: Option<&str>) -> Cluster {
    let cluster = Cluster::start(2);
    for sql in SCHEMA.into_iter().chain(trigger) {
        let answer = cluster.run(&mut cluster.session(), sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
    }
    cluster
}

fn value(cluster: &Cluster, sql: &str) -> String {
    cluster.run(&mut cluster.session(), sql).lines().nth(1).unwrap().to_owned()
}

#[test]
fn foreign_keys_assignments_of_triggers_and_queries_share_a_record() {
    let trigger =
        "CREATE TRIGGER t BEFORE INSERT OR UPDATE ON h FOR EACH ROW EXECUTE FUNCTION mark()";
    let cluster = cluster_with_parent(Some(trigger));
    let scripts = [
        "INSERT INTO h VALUES (4, 1, 1) RETURNING note",
        "INSERT INTO h VALUES (nextval('s'), (SELECT max(id) FROM p), NULL, current_user)",
        "INSERT INTO h SELECT 20 + id, id FROM p",
        "INSERT INTO h VALUES (1, 2) ON CONFLICT (n) DO UPDATE SET parent = excluded.parent",
        "UPDATE h SET parent = 1 WHERE n = 2",
    ];
    let group = WaitingGroup::of(&cluster, &scripts);
    assert_eq!(group.members.len(), scripts.len());
    let (answers, indexes) = group.commit(&cluster);
    assert_eq!(answers, ["rows", "INSERT 0 1", "INSERT 0 3", "INSERT 0 1", "UPDATE 1"]);
    assert_eq!(indexes, [indexes[0]; 5]);
    let marked =
        "SELECT string_agg(n || ':' || parent, ' ' ORDER BY n) FROM h WHERE note = 'marked'";
    assert_eq!(value(&cluster, marked), "1:2 2:1 4:1 10:3 21:1 22:2 23:3");
}

#[test]
fn a_statement_whose_parent_is_not_committed_writes_first() {
    let cluster = cluster_with_parent(None);
    let scripts = [
        "INSERT INTO h VALUES (4, 9)",
        "INSERT INTO h VALUES (1, 9)",
        "INSERT INTO h VALUES (5, 1, 5)",
        "INSERT INTO h SELECT 1 RETURNING 1 / (n - n)",
    ];
    let group = WaitingGroup::of(&cluster, &scripts);
    assert!(group.members.is_empty());
    assert_eq!(group.commit(&cluster).0, ["23503", "23505", "INSERT 0 1", "23505"]);
    assert_eq!(numbers(&cluster), "1 2 3 5");
}

#[test]
fn a_member_holds_its_parent() {
    let cluster = cluster_with_parent(None);
    let group = WaitingGroup::of(&cluster, &["INSERT INTO h VALUES (4, 1)"]);
    assert_eq!(group.members.len(), 1);
    let lock = "SELECT * FROM p WHERE id = 1 FOR UPDATE NOWAIT";
    assert!(cluster.run(&mut cluster.session(), lock).contains("55P03"));
    assert_eq!(group.commit(&cluster).0, ["INSERT 0 1"]);
}

#[test]
fn a_group_is_refused_after_a_remover_that_has_not_waited() {
    let cluster = cluster_with_parent(None);
    let group =
        WaitingGroup::of(&cluster, &["INSERT INTO h VALUES (4, 2)", "INSERT INTO h VALUES (5, 1)"]);
    assert_eq!(group.members.len(), 2);
    group.locks[1].free_parts();
    run(&cluster, &mut cluster.session(), "DELETE FROM p WHERE id = 1");
    assert_eq!(group.commit(&cluster).0, ["INSERT 0 1", "23503"]);
    assert_eq!(numbers(&cluster), "1 2 3 4");
}

#[test]
fn a_statement_that_waits_for_its_key_leaves_its_parent_free() {
    let cluster = cluster_with_parent(None);
    let mut group = WaitingGroup::of(&cluster, &["INSERT INTO h VALUES (4, 1)"]);
    let mut holder = cluster.session();
    run(&cluster, &mut holder, "BEGIN; INSERT INTO h VALUES (4, 2)");
    let waiter = group.sessions.pop().unwrap();
    group.commit(&cluster);
    run(&cluster, &mut holder, "DELETE FROM p WHERE id = 1; COMMIT");
    assert_eq!(cluster.block_on(waiter).unwrap().0, "23505");
}

#[test]
fn a_statement_waits_for_an_open_remover_of_its_parent() {
    let cluster = cluster_with_parent(None);
    for removal in ["SELECT * FROM p WHERE id = 1 FOR UPDATE", "DELETE FROM p WHERE id = 1"] {
        let mut remover = cluster.session();
        run(&cluster, &mut remover, &format!("BEGIN; {removal}"));
        let insert = "SET lock_timeout = '50ms'; INSERT INTO h VALUES (4, 1)".to_owned();
        assert_eq!(cluster.block_on(answer(cluster.session(), insert)).0, "55P03", "{removal}");
        run(&cluster, &mut remover, "ROLLBACK");
    }
    run(&cluster, &mut cluster.session(), "INSERT INTO h VALUES (4, 1)");
}

#[test]
fn returning_fails_only_for_a_row_that_the_statement_has_got() {
    for (competitor, change, outcome) in [
        ("UPDATE h SET parent = 1 WHERE n = 1", "UPDATE h SET note = 'x' WHERE n = 1", "rows"),
        ("UPDATE h SET parent = 1 WHERE n = 1", "UPDATE h SET own = 2 WHERE n = 1", "rows"),
        ("UPDATE h SET own = 1 WHERE n = 1", "UPDATE h SET own = 2 WHERE n = 1", "22012"),
        ("INSERT INTO h VALUES (4)", "INSERT INTO h VALUES (4, 3)", "23505"),
        ("INSERT INTO h VALUES (4)", "INSERT INTO h SELECT 4, 3 ON CONFLICT DO NOTHING", "rows"),
    ] {
        let cluster = cluster_with_parent(None);
        let mut holder = cluster.session();
        run(&cluster, &mut holder, &format!("BEGIN; {competitor}"));
        let work = answer(cluster.session(), format!("{change} RETURNING 1 / (parent - 3)"));
        let waiter = cluster.block_on(async { Some(tokio::spawn(work)) }).unwrap();
        let waits = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        while !waiter.is_finished() && value(&cluster, waits) == "0" {}
        run(&cluster, &mut holder, "COMMIT");
        assert_eq!(cluster.block_on(waiter).unwrap().0, outcome, "{change}");
    }
}

#[test]
fn statements_with_calls_stay_out_of_groups() {
    let trigger = "CREATE TRIGGER t AFTER INSERT ON h FOR EACH ROW EXECUTE FUNCTION tally()";
    let cluster = cluster_with_parent(Some(trigger));
    let scripts = [
        "INSERT INTO h VALUES (4, 1)",
        "UPDATE h SET note = pg_notify('c', '')::text WHERE n = 1",
        "UPDATE h SET parent = 1 WHERE n = 2 RETURNING nextval('s')",
        "UPDATE h SET parent = 1 WHERE n = 3",
    ];
    let group = WaitingGroup::of(&cluster, &scripts);
    assert_eq!(group.members.len(), 1, "only the last one");
    assert_eq!(group.commit(&cluster).0, ["INSERT 0 1", "UPDATE 1", "rows", "UPDATE 1"]);
    assert_eq!(value(&cluster, "SELECT max(id) FROM p"), "104");
}
