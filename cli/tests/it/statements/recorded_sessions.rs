//! Replays the scripts in `sessions/` with each session at another access node, and expects the outcomes of PostgreSQL 15.
//!
//! ```text
//! # A paragraph is a case. The first one of a file is the SQL that runs before each case.
//! a: BEGIN; DELETE FROM t
//!     a gets 2
//! b: UPDATE t SET v = 1
//!     b waits for a
//! a: COMMIT
//!     a gets 0
//!     b gets 0
//! ```
//!
//! After each step, an indented line gives the state of each session that had a statement running: the count and the rows of its
//! last statement, its SQLSTATE, or the idle sessions at the ends of its waits. The replay awaits each of these states, so it needs
//! no sleep. A step that sets a timeout with SET LOCAL is recorded only when it has ended.
//!
//! `HYPERTIDE_RECORD_FROM` writes the indented lines, as described in [`super::recorded`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
    time::Instant,
};

use tokio::task::JoinHandle;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::{
    answer::{is_for_hypertide_only, new_database},
    recorded::RECORD_FROM,
};
use crate::cluster::{Cluster, LIMIT};

/// Names of the sessions, with their access nodes.
const SESSIONS: [(&str, &str); 3] = [("a", "a1"), ("b", "a2"), ("c", "a3")];
const INDENT: &str = "    ";
const WAITS: &str = "waits for ";

/// The sessions of a script, and one that asks who waits.
struct SessionGroup {
    observer: Client,
    clients: BTreeMap<String, Arc<Client>>,
    names_by_pid: BTreeMap<i32, String>,
    running: BTreeMap<String, JoinHandle<String>>,
}

impl SessionGroup {
    async fn connect(observer: Client, open: impl AsyncFn(&str) -> Client) -> Self {
        let mut clients = BTreeMap::new();
        let mut names_by_pid = BTreeMap::new();
        for (name, node) in SESSIONS {
            let client = open(node).await;
            let row = client.query_one("SELECT pg_backend_pid()", &[]).await.expect("it has one");
            names_by_pid.insert(row.get(0), name.to_owned());
            clients.insert(name.to_owned(), Arc::new(client));
        }
        Self { observer, clients, names_by_pid, running: BTreeMap::new() }
    }

    /// Ends what the last case has left, and runs the setup.
    async fn reset(&mut self, setup: impl Iterator<Item = &str>) {
        self.running.clear();
        let ends = self.clients.values().map(async |client| {
            for sql in ["ROLLBACK", "DISCARD ALL", "SET statement_timeout = '60s'"] {
                client.batch_execute(sql).await.expect(sql);
            }
        });
        futures::future::join_all(ends).await;
        for sql in setup {
            self.observer.batch_execute(sql).await.expect(sql);
        }
    }

    fn start_step(&mut self, line: &str) {
        let (name, sql) = line.split_once(": ").expect(line);
        let client = Arc::clone(self.clients.get(name).expect(line));
        let task = tokio::spawn(describe_answer(client, sql.to_owned()));
        assert!(self.running.insert(name.to_owned(), task).is_none(), "it still waits: {line}");
    }

    async fn await_answer(&mut self, name: &str) -> String {
        self.running.remove(name).expect("it has a statement").await.expect("it is answered")
    }

    /// Returns the state of a session; `None` while it works, or waits only for sessions that work or are in a deadlock.
    async fn read_state(&mut self, name: &str) -> Option<String> {
        if self.running.get(name).expect("it has a statement").is_finished() {
            return Some(self.await_answer(name).await);
        }
        // PostgreSQL's second waiter for a row waits for the first one, and Hypertide's for the holder.
        let mut reached = BTreeSet::from([name]);
        let mut unasked = vec![name];
        while let Some(waiter) = unasked.pop() {
            let (pid, _) =
                self.names_by_pid.iter().find(|(_, name)| *name == waiter).expect(waiter);
            let row = self.observer.query_one("SELECT pg_blocking_pids($1::int)", &[pid]).await;
            let pids: Vec<i32> = row.expect("the blockers are known").get(0);
            if pids.is_empty() {
                return None;
            }
            for pid in pids {
                let blocker = self.names_by_pid.get(&pid)?;
                if reached.insert(blocker) && self.running.contains_key(blocker) {
                    unasked.push(blocker);
                }
            }
        }
        let idle: Vec<&str> =
            reached.into_iter().filter(|name| !self.running.contains_key(*name)).collect();
        (!idle.is_empty()).then(|| format!("{WAITS}{}", idle.join(" and ")))
    }

    /// Waits until each statement has ended or waits for an idle session. Returns the lines of their states, the waits last.
    async fn record_states(&mut self, may_wait: bool) -> Vec<String> {
        let deadline = Instant::now() + LIMIT;
        let mut answers = BTreeSet::new();
        loop {
            assert!(Instant::now() < deadline, "the sessions do not settle");
            let names: Vec<String> = self.running.keys().cloned().collect();
            let mut waits = Vec::new();
            for name in &names {
                let Some(state) = self.read_state(name).await else { continue };
                let line = format!("{INDENT}{name} {state}");
                if !state.starts_with(WAITS) {
                    answers.insert(line);
                } else if may_wait {
                    waits.push(line);
                }
            }
            if waits.len() == names.len() {
                return answers.into_iter().chain(waits).collect();
            }
        }
    }

    /// Waits for a recorded state. Returns the one that the session has reached.
    async fn await_state(&mut self, name: &str, wanted: &str) -> Option<String> {
        if !wanted.starts_with(WAITS) {
            return Some(self.await_answer(name).await);
        }
        // The statement's timeout ends the loop.
        loop {
            let state = self.read_state(name).await;
            if state.as_deref() == Some(wanted) || !self.running.contains_key(name) {
                return state;
            }
        }
    }

    /// Runs a case up to its first difference.
    async fn replay_case(&mut self, case: &str) -> Result<(), String> {
        for (number, line) in case.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
            let Some(state) = line.strip_prefix(INDENT) else {
                self.start_step(line);
                continue;
            };
            let (name, wanted) = state.split_once(' ').expect(line);
            let found = self.await_state(name, wanted).await;
            if found.as_deref() != Some(wanted) {
                let lines: Vec<&str> = case.lines().take(number + 1).collect();
                return Err(format!("{}\nbut in Hypertide: {found:?}", lines.join("\n")));
            }
        }
        assert!(self.running.is_empty(), "an outcome is not recorded:\n{case}");
        Ok(())
    }
}

async fn describe_answer(client: Arc<Client>, sql: String) -> String {
    let messages = match client.simple_query(&sql).await {
        Ok(messages) => messages,
        Err(error) => return format!("fails with {}", error.code().expect(&sql).code()),
    };
    let mut rows = String::new();
    let mut answer = String::new();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            let cells: Vec<&str> = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect();
            rows += &format!(" ({})", cells.join(", "));
        } else if let SimpleQueryMessage::CommandComplete(count) = message {
            answer = format!("gets {count}{}", std::mem::take(&mut rows));
        }
    }
    answer
}

/// Returns a script with the outcomes of a PostgreSQL server.
async fn record_script(server: &str, name: &str, script: &str) -> String {
    let open = async |_: &str| {
        let parameters = format!("{server} dbname={name}");
        let (client, connection) =
            tokio_postgres::connect(&parameters, NoTls).await.expect("the server answers");
        tokio::spawn(connection);
        client
    };
    let mut group = SessionGroup::connect(new_database(server, name).await, open).await;
    let (setup, cases) = script.split_once("\n\n").expect("it has a setup");
    let mut lines = vec![setup.to_owned()];
    for case in cases.split("\n\n") {
        group.reset(setup.lines().filter(|sql| !is_for_hypertide_only(sql))).await;
        lines.push(String::new());
        for line in case.lines().filter(|line| !line.starts_with(INDENT)) {
            lines.push(line.to_owned());
            if !line.starts_with('#') {
                group.start_step(line);
                lines.extend(group.record_states(!line.contains("SET LOCAL")).await);
            }
        }
    }
    lines.join("\n") + "\n"
}

async fn replay_script(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/sessions/{name}.txt"));
    let mut script = fs::read_to_string(&path).expect("the script can be read");
    if let Ok(server) = std::env::var(RECORD_FROM) {
        script = record_script(&server, name, &script).await;
        fs::write(&path, &script).expect("the script can be written");
    }
    let cluster = Cluster::start(3, 2);
    let open = async |node: &str| cluster.connect(node).await;
    let mut group = SessionGroup::connect(cluster.connect("a1").await, open).await;
    let (setup, cases) = script.split_once("\n\n").expect("it has a setup");
    let mut differences = Vec::new();
    for case in cases.split("\n\n") {
        group.reset(setup.lines()).await;
        differences.extend(group.replay_case(case).await.err());
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    for wrong in ["a gets 1 (2)", "a waits for b"] {
        group.reset(std::iter::empty()).await;
        group.replay_case(&format!("a: SELECT 1\n{INDENT}{wrong}")).await.expect_err(wrong);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_behave_as_in_postgresql() {
    replay_script("writers").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_behave_as_in_postgresql() {
    replay_script("keys").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn triggers_behave_as_in_postgresql() {
    replay_script("triggers").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_behave_as_in_postgresql() {
    replay_script("locks").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_behave_as_in_postgresql() {
    replay_script("foreign_keys").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn routines_behave_as_in_postgresql() {
    replay_script("routines").await;
}
