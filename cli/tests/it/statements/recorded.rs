//! Runs the scripts in `postgres/` and compares every answer with the one that PostgreSQL 15 gave: column names and types,
//! rows as text, command tags and SQLSTATEs.
//!
//! Beside each `name.sql` stand the recorded answers, `name.answers`, and the statements whose answers are known to
//! differ, `name.differs`. The test fails if another statement differs, and also if a listed one no longer does, so that
//! the list can only shrink. `UPDATE_GOLDENFILES=1` writes the list anew. A new script gets its test when this file
//! is compiled again.
//!
//! To record answers, run the test of one script with `HYPERTIDE_RECORD_FROM` set to the connection string of a PostgreSQL server
//! whose cluster was made with `initdb --encoding UTF8 --locale C.UTF-8`; the script gets a new database there.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use test_each_file::test_each_path;
use tokio_postgres::Client;

use super::answer::{ANSWER, answer, is_for_hypertide_only, new_database, statements};
use crate::cluster::{Cluster, connect};

/// Connection string of the server whose answers are recorded.
pub(super) const RECORD_FROM: &str = "HYPERTIDE_RECORD_FROM";

/// Returns the scripts, sorted by name.
pub(crate) fn scripts() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/postgres");
    let entries = fs::read_dir(directory).expect("the scripts are part of the repository");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("it can be read").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "sql"));
    paths.sort();
    assert!(!paths.is_empty());
    paths
}

/// Records the answers of a PostgreSQL server to a script.
async fn record(server: &str, script: &Path) {
    let client = new_database(server, "recorded").await;
    let mut out = String::new();
    let text = fs::read_to_string(script).expect("the script can be read");
    for statement in statements(&text) {
        if !is_for_hypertide_only(&statement) {
            let answer = answer(&client, &statement).await;
            let _ = write!(out, "{statement}\n{answer}\n");
        }
    }
    fs::write(script.with_extension("answers"), out).expect("the answers can be written");
}

/// Returns the recorded statements of a script with their answers.
fn recorded(script: &Path) -> Vec<(String, String)> {
    let text = fs::read_to_string(script.with_extension("answers")).expect("answers are recorded");
    let mut all = Vec::new();
    let mut rest = text.as_str();
    while let Some(at) = rest.find(&format!("\n{ANSWER}")) {
        let (statement, after) = rest.split_at(at + 1);
        let end = after.find("\n\n").map_or(after.len(), |end| end + 1);
        let (answer, next) = after.split_at(end);
        all.push((statement.trim().to_owned(), answer.to_owned()));
        rest = next;
    }
    all
}

/// Runs a script and returns the statements whose answers differ, with both answers.
async fn differences(client: &Client, script: &Path) -> Vec<(String, String)> {
    let text = fs::read_to_string(script).expect("the script can be read");
    let mut answers = recorded(script).into_iter();
    let mut differing = Vec::new();
    for statement in statements(&text) {
        if is_for_hypertide_only(&statement) {
            client.batch_execute(&statement).await.expect("the table becomes a hypertable");
            continue;
        }
        let (asked, wanted) = answers.next().expect("each statement has an answer");
        assert_eq!(asked, statement, "the answers belong to another version of the script");
        let found = answer(client, &statement).await;
        if found != wanted {
            differing.push((statement, format!("PostgreSQL:\n{wanted}Hypertide:\n{found}")));
        }
    }
    differing
}

/// Returns a statement as one line.
fn one_line(statement: &str) -> String {
    statement.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Compares the differences of a script with the known ones.
fn check(script: &Path, differing: &[(String, String)]) -> Result<(), String> {
    let path = script.with_extension("differs");
    let found: BTreeSet<String> =
        differing.iter().map(|(statement, _)| one_line(statement)).collect();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() && (path.exists() || !found.is_empty()) {
        let lines: String =
            differing.iter().map(|(statement, _)| one_line(statement) + "\n").collect();
        fs::write(&path, lines).expect("the list can be written");
    }
    let known = fs::read_to_string(&path).unwrap_or_default();
    let known: BTreeSet<String> = known.lines().map(str::to_owned).collect();
    let mut report = String::new();
    for (statement, answers) in differing {
        if !known.contains(&one_line(statement)) {
            let _ = write!(report, "\n{statement}\n{answers}");
        }
    }
    for statement in known.difference(&found) {
        let _ = write!(report, "\nno longer differs, remove it from the list: {statement}\n");
    }
    if report.is_empty() { Ok(()) } else { Err(format!("{}:{report}", script.display())) }
}

test_each_path! {
    #[tokio::test(flavor = "multi_thread")]
    async for ["sql"] in "./cli/tests/postgres" as like_postgresql => compare_answers
}

async fn compare_answers([script]: [&Path; 1]) {
    if let Ok(server) = std::env::var(RECORD_FROM) {
        record(&server, script).await;
    }
    let cluster = Cluster::start(1, 3);
    let client = connect(&cluster.endpoint("a1", "pg")).await;
    let differing = differences(&client, script).await;
    check(script, &differing).unwrap_or_else(|report| panic!("{report}"));
}
