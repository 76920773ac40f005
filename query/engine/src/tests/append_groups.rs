//! Buffered and grouped appends, and grouped writes by key, have the effects and answers that they would have one after the other.

mod keyed_members;

use futures::future::join_all;
use hypertide_proto::ids::WriteId;
use hypertide_write::{
    commit_guard::CommitGuard,
    group_queues::{GroupTurn, GroupedCommit as _},
    locks::SessionLocks,
    writer::{
        Writer,
        append_group::{GroupMember, GroupOutcome},
    },
};
use tokio::task::JoinHandle;

use crate::{Reply, Session, tests::cluster::Cluster};

fn cluster_with_table() -> Cluster {
    let cluster = Cluster::start(2);
    let script = "CREATE TABLE h (n int NOT NULL, note text); \
        SELECT create_distributed_hypertable('h', 'n', chunk_time_interval => 10)";
    run(&cluster, &mut cluster.session(), script);
    cluster
}

fn run(cluster: &Cluster, session: &mut Session, script: &str) {
    for sql in script.split("; ") {
        let answer = cluster.run(session, sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
    }
}

/// Runs DDL that waits for no writer, as if their node were silent.
fn run_unfenced(cluster: &Cluster, script: &str) {
    let mut session = cluster.session();
    session.ddl_fences.are_forbidden = true;
    run(cluster, &mut session, script);
}

fn numbers(cluster: &Cluster) -> String {
    let sql = "SELECT string_agg(n::text, ' ' ORDER BY n) FROM h";
    cluster.run(&mut cluster.session(), sql).lines().nth(1).unwrap().to_owned()
}

/// Returns the last command tag of a script or the SQLSTATE of its error, and the log index of its commit.
async fn answer(mut session: Session, script: String) -> (String, u64) {
    let mut last = String::new();
    for sql in script.split("; ") {
        let prepared = session.prepare(sql, &[]).await.unwrap();
        last = match session.execute(&prepared, Vec::new()).await {
            Ok(Reply::Done(tag)) => tag,
            Ok(_) => "rows".to_owned(),
            Err(error) => return (error.state.0.to_owned(), 0),
        };
    }
    (last, session.last_index)
}

/// Transactions that wait to commit together.
struct WaitingGroup {
    turn: GroupTurn<GroupMember>,
    members: Vec<GroupMember>,
    sessions: Vec<JoinHandle<(String, u64)>>,
    locks: Vec<SessionLocks>,
}

impl WaitingGroup {
    /// Runs each script in a session of its own, until it waits for the group or has ended.
    fn of(cluster: &Cluster, scripts: &[&str]) -> Self {
        let queues = &cluster.engine.append_queues;
        let image = cluster.engine.catalog.image();
        let table = image.catalog.table_named("public", "h").unwrap();
        cluster.block_on(async {
            let turn = queues.take_turn([(table.id, table.version)].into());
            let mut group =
                Self { turn, members: Vec::new(), sessions: Vec::new(), locks: Vec::new() };
            for script in scripts {
                let session = cluster.session();
                group.locks.push(session.locks.clone());
                let work = answer(session, (*script).to_owned());
                let session = tokio::spawn(CommitGuard::default().over(work));
                let before = group.members.len();
                while group.members.len() == before && !session.is_finished() {
                    group.members.extend(queues.take_waiting());
                    tokio::task::yield_now().await;
                }
                group.sessions.push(session);
            }
            group
        })
    }

    fn commit(self, cluster: &Cluster) -> (Vec<String>, Vec<u64>) {
        cluster.block_on(GroupMember::commit_group(self.turn, self.members));
        cluster.block_on(join_all(self.sessions)).into_iter().map(Result::unwrap).unzip()
    }
}

#[test]
fn statements_and_blocks_share_parts_and_a_record_but_no_error() {
    let cluster = cluster_with_table();
    let scripts = [
        "INSERT INTO h VALUES (1, 'a')",
        "INSERT INTO h VALUES (2), (12) RETURNING n",
        "BEGIN; SELECT * FROM h; INSERT INTO h VALUES (3); INSERT INTO h VALUES (13); COMMIT",
        "INSERT INTO h VALUES (4), (NULL)",
    ];
    let group = WaitingGroup::of(&cluster, &scripts);
    cluster.block_on(async {
        let mut writer = Writer::of_members(&group.members).unwrap();
        writer.encode_buffered().await.unwrap();
        assert_eq!(writer.footprint().shares, [(1, 3), (1, 2)]);
    });
    assert_eq!(numbers(&cluster), "NULL");
    let (answers, indexes) = group.commit(&cluster);
    assert_eq!(answers, ["INSERT 0 1", "rows", "COMMIT", "23502"]);
    assert_eq!(indexes[..3], [indexes[0]; 3]);
    assert_eq!(numbers(&cluster), "1 2 3 12 13");
}

fn cluster_with_keys() -> Cluster {
    let cluster = Cluster::start(2);
    let script = "CREATE TABLE h (n int PRIMARY KEY, note text UNIQUE); INSERT INTO h VALUES (1, 'a'), (2, 'b'), (3, 'c')";
    run(&cluster, &mut cluster.session(), script);
    cluster
}

#[test]
fn writes_of_different_keys_share_a_record_and_competitors_follow_them() {
    let cluster = cluster_with_keys();
    let scripts = [
        "INSERT INTO h VALUES (4, 'd') RETURNING n",
        "INSERT INTO h VALUES (1, 'x') ON CONFLICT (n) DO UPDATE SET n = 10",
        "DELETE FROM h WHERE note = 'b'",
        "UPDATE h SET n = n + 30 WHERE note = 'c'",
        "INSERT INTO h VALUES (4, 'y')",
        "INSERT INTO h VALUES (5, 'd') ON CONFLICT DO NOTHING",
        "UPDATE h SET n = n + 300 WHERE note = 'c'",
    ];
    let group = WaitingGroup::of(&cluster, &scripts);
    assert_eq!(group.members.len(), scripts.len());
    assert_eq!(numbers(&cluster), "1 2 3");
    let (answers, indexes) = group.commit(&cluster);
    assert_eq!(
        answers,
        ["rows", "INSERT 0 1", "DELETE 1", "UPDATE 1", "23505", "INSERT 0 0", "UPDATE 1"]
    );
    assert_eq!(indexes[..4], [indexes[0]; 4]);
    assert_eq!(numbers(&cluster), "4 10 333");
}

#[test]
fn a_group_finds_a_taken_key_and_only_its_own_insert_fails() {
    let cluster = cluster_with_keys();
    let schema = "CREATE UNIQUE INDEX ON h (lower(note)); CREATE SEQUENCE s START 10; ALTER TABLE h ALTER n SET DEFAULT nextval('s')";
    run(&cluster, &mut cluster.session(), schema);
    let scripts = ["'d'", "'B'", "'e'"].map(|note| format!("INSERT INTO h (note) VALUES ({note})"));
    let group = WaitingGroup::of(&cluster, &scripts.each_ref().map(String::as_str));
    assert_eq!(group.members.len(), scripts.len());
    assert_eq!(group.commit(&cluster).0, ["INSERT 0 1", "23505", "INSERT 0 1"]);
    run(&cluster, &mut cluster.session(), "INSERT INTO h (note) VALUES ('f')");
    assert_eq!(numbers(&cluster), "1 2 3 10 12 13");
}

#[test]
fn a_taken_key_is_reported_before_an_error_of_returning() {
    let cluster = cluster_with_keys();
    for (key, state) in [(1, "23505"), (4, "22012")] {
        let sql = format!("INSERT INTO h VALUES ({key}) RETURNING 1 / (n - n)");
        assert!(cluster.run(&mut cluster.session(), &sql).contains(state), "{sql}");
    }
    assert_eq!(numbers(&cluster), "1 2 3");
}

#[test]
fn a_group_searches_at_the_latest_snapshot_of_its_members() {
    let cluster = cluster_with_keys();
    let mut early = WaitingGroup::of(&cluster, &["INSERT INTO h VALUES (4)"]);
    run(&cluster, &mut cluster.session(), "BEGIN; INSERT INTO h VALUES (5); COMMIT");
    let late = WaitingGroup::of(&cluster, &["INSERT INTO h VALUES (5)"]);
    early.members.extend(late.members);
    early.sessions.extend(late.sessions);
    drop(late.turn);
    assert_eq!(early.members.len(), 2);
    assert_eq!(early.commit(&cluster).0, ["INSERT 0 1", "23505"]);
    assert_eq!(numbers(&cluster), "1 2 3 4 5");
}

#[test]
fn a_conflict_or_a_cancellation_concerns_only_its_own_write_by_key() {
    let cluster = cluster_with_keys();
    let scripts = [4, 5, 6].map(|n| format!("INSERT INTO h VALUES ({n})"));
    let group = WaitingGroup::of(&cluster, &scripts.each_ref().map(String::as_str));
    run(&cluster, &mut cluster.session(), "BEGIN; INSERT INTO h VALUES (4); COMMIT");
    assert!(group.members[1].guard.cancel());
    assert_eq!(group.commit(&cluster).0, ["23505", "57014", "INSERT 0 1"]);
    assert_eq!(numbers(&cluster), "1 2 3 4 6");
}

#[test]
fn members_that_are_cancelled_in_the_queue_or_during_the_fsync_write_nothing() {
    let cluster = cluster_with_table();
    let scripts = [1, 2, 3].map(|n| format!("INSERT INTO h VALUES ({n})"));
    let WaitingGroup { turn, members, sessions, .. } =
        WaitingGroup::of(&cluster, &scripts.each_ref().map(String::as_str));
    assert!(members[0].guard.cancel());
    let late = members[1].guard.clone();
    // On one thread, no delivery runs before the first poll has returned.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let answers = runtime.block_on(async {
        let mut commit = Box::pin(GroupMember::commit_group(turn, members));
        assert!(futures::poll!(&mut commit).is_pending());
        assert!(late.cancel());
        commit.await;
        join_all(sessions).await
    });
    drop(runtime);
    let answers: Vec<String> = answers.into_iter().map(|answer| answer.unwrap().0).collect();
    assert_eq!(answers, ["57014", "57014", "INSERT 0 1"]);
    assert_eq!(numbers(&cluster), "3");
}

#[test]
fn each_member_keeps_its_write_id() {
    let cluster = cluster_with_table();
    let named = |id: u8, rows: &str| {
        let id = format!("00000000-0000-0000-0000-00000000000{id}");
        format!("SET hypertide.write_id = '{id}'; INSERT INTO h VALUES {rows}")
    };
    let commit = |scripts: &[&str]| WaitingGroup::of(&cluster, scripts).commit(&cluster).0;
    for _ in 0..2 {
        let answers = commit(&[&named(1, "(1)"), &named(2, "(2), (3)")]);
        assert_eq!(answers, ["INSERT 0 1", "INSERT 0 2"]);
    }
    let image = cluster.engine.catalog.image();
    let second = image.catalog.write(WriteId(2_u128.to_be_bytes())).unwrap();
    assert_eq!(second.counts.get(0), Some(2));
    assert_eq!(commit(&[&named(1, "(9)")]), ["22023"]);
    let twice = named(3, "(4)");
    assert_eq!(commit(&[&twice, &twice, "INSERT INTO h VALUES (5)"]), ["INSERT 0 1"; 3]);

    // The first attempt commits while its retry waits in a group.
    let retried = named(4, "(6)");
    let mut group = WaitingGroup::of(&cluster, &[&retried, &named(5, "(7)"), &retried]);
    group.members.pop().unwrap().end(GroupOutcome::Alone);
    cluster.block_on(group.sessions.pop().unwrap()).unwrap();
    assert_eq!(group.commit(&cluster).0, ["INSERT 0 1"; 2]);
    assert_eq!(numbers(&cluster), "1 2 3 4 5 6 7");
}

#[test]
fn changes_of_the_table_concern_only_the_rows_that_were_built_before() {
    let cluster = cluster_with_table();
    for (change, outcome, rows) in [
        ("ALTER TABLE h ADD COLUMN more int", "COMMIT", "1 11"),
        ("TRUNCATE h", "COMMIT", "1 11"),
        ("TRUNCATE h; ALTER TABLE h ADD CHECK (n = 5); INSERT INTO h VALUES (5)", "40001", "5"),
    ] {
        let scripts =
            ["BEGIN; INSERT INTO h VALUES (1); COMMIT", "BEGIN; INSERT INTO h VALUES (11); COMMIT"];
        let group = WaitingGroup::of(&cluster, &scripts);
        run_unfenced(&cluster, change);
        assert_eq!(group.commit(&cluster).0, [outcome; 2], "{change}");
        assert_eq!(numbers(&cluster), rows, "{change}");
    }
}

#[test]
fn a_statement_without_a_barrier_obeys_the_definitions_that_its_group_finds() {
    let cluster = cluster_with_table();
    for (values, change, outcomes, rows) in [
        ([1, 7], "ALTER TABLE h ADD CHECK (n < 5)", ["INSERT 0 1", "23514"], "1"),
        ([2, 3], "ALTER TABLE h RENAME TO old; CREATE TABLE h (n int)", ["INSERT 0 1"; 2], "2 3"),
    ] {
        let scripts = values.map(|n| format!("INSERT INTO h VALUES ({n})"));
        let group = WaitingGroup::of(&cluster, &scripts.each_ref().map(String::as_str));
        assert!(group.members.iter().all(|member| member.unconfirmed.is_some()));
        run_unfenced(&cluster, change);
        assert_eq!(group.commit(&cluster).0, outcomes, "{change}");
        assert_eq!(numbers(&cluster), rows, "{change}");
    }
}

#[test]
fn a_lone_append_without_a_barrier_commits_only_under_its_definitions() {
    let cluster = cluster_with_table();
    let mut session = cluster.session();
    let outdated = cluster.engine.catalog.image();
    run(&cluster, &mut session, "CREATE TABLE other (n bigint)");
    for (image, state) in [(outdated, Some("40001")), (cluster.engine.catalog.image(), None)] {
        run(&cluster, &mut session, "BEGIN; INSERT INTO h VALUES (1)");
        let mut writer = session.take_writer().unwrap().into_inner();
        writer.unconfirmed = Some(image);
        let result = cluster.block_on(writer.commit_in_group(None, session.commit_deadline()));
        assert_eq!(result.err().map(|error| error.state.0), state);
        run(&cluster, &mut session, "ROLLBACK");
    }
    assert_eq!(numbers(&cluster), "1");
}

#[test]
fn merged_appends_keep_their_tables_and_chunks() {
    let cluster = cluster_with_table();
    let mut session = cluster.session();
    run(&cluster, &mut session, "CREATE TABLE other (n bigint); BEGIN");
    for n in 0..75 {
        let script = format!(
            "INSERT INTO h VALUES ({}, '{n}'), (30, NULL); INSERT INTO other VALUES ({n})",
            n % 3 * 10
        );
        run(&cluster, &mut session, &script);
    }
    let writer = session.block.writer().unwrap();
    assert!(
        writer.is_all_buffered()
            && writer.footprint().reserved_bytes == writer.footprint().buffered_bytes
    );
    run(&cluster, &mut session, "COMMIT");
    let sql = "SELECT sum(note::int), (SELECT sum(n) FROM other) FROM h WHERE n = 10";
    assert_eq!(cluster.run(&mut session, sql).lines().nth(1), Some("925|2775"));
}

#[test]
fn concurrent_sessions_write_each_row_once() {
    let cluster = cluster_with_table();
    let client = |first: usize| {
        let inserts = (0..2).map(|n| format!("INSERT INTO h VALUES ({})", first + 80 * n));
        tokio::spawn(answer(cluster.session(), inserts.collect::<Vec<_>>().join("; ")))
    };
    for answer in cluster.block_on(async { join_all((0..80).map(client)).await }) {
        assert_eq!(answer.unwrap().0, "INSERT 0 1");
    }
    assert_eq!(numbers(&cluster), (0..160).map(|n| n.to_string()).collect::<Vec<_>>().join(" "));
}

#[test]
fn a_block_sends_its_appends_when_they_fill_the_buffer_or_are_read() {
    let cluster = cluster_with_table();
    let mut session = cluster.session();
    let insert = "INSERT INTO h VALUES (1, repeat('x', 50000))";
    run(&cluster, &mut session, &format!("BEGIN; {insert}"));
    let mut rows = 1;
    while let Some(writer) = session.block.writer().filter(|writer| writer.is_all_buffered()) {
        assert!(writer.footprint().reserved_bytes > rows * 50_000 && rows < 100);
        run(&cluster, &mut session, insert);
        rows += 1;
    }
    assert!(rows > 10, "{rows}");
    run(&cluster, &mut session, &[insert; 3].join("; "));
    let counted = cluster.run(&mut session, "SELECT count(*) FROM h");
    assert_eq!(counted, format!("count\n{}\nSELECT 1\n", rows + 3));
    let writer = session.block.writer().unwrap();
    assert_eq!(writer.footprint().reserved_bytes, writer.footprint().kept_bytes);
    assert_eq!(writer.footprint().shares.iter().map(|(parts, _)| parts).sum::<u32>(), 3);
}

#[test]
fn buffered_rows_keep_their_columns_while_others_alter_the_table() {
    let cluster = cluster_with_table();
    let mut session = cluster.session();
    run(&cluster, &mut session, "BEGIN; INSERT INTO h VALUES (1, 'a')");
    run_unfenced(&cluster, "ALTER TABLE h ADD COLUMN more int");
    run(&cluster, &mut session, "INSERT INTO h VALUES (2, 'b', 7), (12, 'c', 8); COMMIT");
    let rows = cluster.run(&mut session, "SELECT * FROM h ORDER BY n");
    assert_eq!(rows, "n|note|more\n1|a|NULL\n2|b|7\n12|c|8\nSELECT 3\n");
}
