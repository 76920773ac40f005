//! Single statements whose triggers or foreign keys write further rows.

use super::must;
use crate::tests::cluster::{Cluster, read_journal};

/// The function `note` waits while another session holds the advisory lock.
const SCHEMA: [&str; 9] = [
    "CREATE TABLE parent (id int PRIMARY KEY, n int)",
    "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE)",
    "CREATE TABLE log (id int)",
    "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
     PERFORM pg_advisory_xact_lock(1); INSERT INTO log VALUES (OLD.id); RETURN NULL; END $$",
    "CREATE TRIGGER note AFTER UPDATE ON parent FOR EACH ROW EXECUTE FUNCTION note()",
    "CREATE TRIGGER note AFTER DELETE ON child FOR EACH ROW EXECUTE FUNCTION note()",
    "INSERT INTO log VALUES (0)",
    "INSERT INTO parent VALUES (1, 0), (2, 0), (3, 0)",
    "INSERT INTO child VALUES (11, 1), (12, 2), (13, 3)",
];

#[test]
fn a_statement_syncs_only_at_its_commit_and_sends_again_what_a_power_cut_has_taken() {
    let cluster = Cluster::start(0);
    let mut node = cluster.start_lazy_node();
    let [mut session, mut other] = [0; 2].map(|_| cluster.session());
    SCHEMA.iter().for_each(|sql| _ = must(&cluster, &mut session, sql));
    for (change, answer) in [
        ("UPDATE parent SET n = 7 WHERE id = 1", "UPDATE 1\n"),
        ("DELETE FROM parent WHERE id = 2", "DELETE 1\n"),
        ("DELETE FROM child WHERE id = 13", "DELETE 1\n"),
    ] {
        must(&cluster, &mut other, "SELECT pg_advisory_lock(1) FROM parent, child, log LIMIT 1");
        let before = read_journal(&node.1);
        let is_unwritten;
        (node, is_unwritten) = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| must(&cluster, &mut session, change));
            let waiters = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
            while !waiting.is_finished() && must(&cluster, &mut other, waiters).ends_with(" 0\n") {}
            let is_unwritten = read_journal(&node.1) == before;
            let node = cluster.cut_power(node);
            must(&cluster, &mut other, "SELECT pg_advisory_unlock_all()");
            assert_eq!(waiting.join().unwrap(), answer);
            (node, is_unwritten)
        });
        assert!(is_unwritten, "{change}");
    }
    let _node = cluster.cut_power(node);
    let ids = ["parent WHERE n = 7", "parent", "child", "log"]
        .map(|rows| format!("(SELECT array_agg(id ORDER BY id) FROM {rows})"));
    let ids = must(&cluster, &mut other, &format!("SELECT {}", ids.join(", ")));
    assert_eq!(ids.lines().nth(1), Some("{1}|{1,3}|{11}|{0,1,12,13}"));
}
