//! Fuzz test of statements: whatever a client sends, the server neither panics nor answers with an internal error.
//!
//! Statements of the test scripts and of the [grammar](super::grammar) are cut into words, which are then removed, repeated,
//! swapped, and replaced by other words.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio_postgres::Client;

use super::{
    answer::{is_internal, statements},
    grammar::Grammar,
    progress::Progress,
    recorded,
};
use crate::cluster::Cluster;

/// Statements that the test runs; they take about a minute without optimization.
const STATEMENTS: u64 = 5_000;
/// Statements on one cluster. Each round has the next seed, so that a finding can be repeated without the rounds before it.
const ROUND_STATEMENTS: u64 = 10_000;
/// A mutated statement may join much.
const TIME_LIMIT: &str = "SET statement_timeout = '2s'";
/// Time after which a statement that has ignored its limit is a finding.
const PATIENCE: Duration = Duration::from_secs(60);
/// Statements with these words are left out. They would wait for data, lock the client out, or take the tables or the data
/// node away, so that the rest of a round tests nothing; and `add_data_node` would connect to any address.
const AVOIDED_WORDS: [&str; 9] = [
    "stdin",
    "stdout",
    "_timeout",
    "nologin",
    "nosuperuser",
    "terminate",
    "_data_node",
    "drop table",
    "truncate",
];
/// Words at the limits of what types and functions accept.
const ODD_WORDS: [&str; 22] = [
    "NULL",
    "''",
    "'x'",
    "0",
    "-1",
    "32768",
    "-2147483648",
    "9223372036854775807",
    "-9223372036854775808",
    "1e308",
    "0.1",
    "'NaN'",
    "'infinity'",
    "'-infinity'",
    "'0001-01-01'",
    "'294276-12-31'",
    "true",
    "*",
    "(",
    ")",
    ",",
    "::text",
];
const OPERATOR_SIGNS: &str = "+-*/<>=~!@#%^&|?:";
/// Tables that most scripts use.
const TABLES: [&str; 4] = [
    "CREATE TABLE t (time timestamptz NOT NULL, place text, v double precision, n numeric(6,2))",
    "SELECT create_distributed_hypertable('t', 'time', 'place', 2)",
    "CREATE TABLE k (id int PRIMARY KEY, v text)",
    "INSERT INTO t SELECT '2024-01-01'::timestamptz + interval '1 hour' * g, 'p' || g % 3, g, g + 1 \
     FROM generate_series(1, 100) s (g)",
];

/// Returns the statements of all golden scripts below a folder.
fn golden_statements(folder: &Path, found: &mut Vec<String>) {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder)
        .expect("it is a folder")
        .map(|entry| entry.expect("a file").path())
        .collect();
    paths.sort();
    for path in paths {
        if path.is_dir() {
            golden_statements(&path, found);
        } else {
            let text = fs::read_to_string(path).expect("it is text");
            let lines = text.lines().filter_map(|line| line.strip_prefix("> "));
            found.extend(lines.filter(|line| !line.contains(" <<< ")).map(str::to_owned));
        }
    }
}

/// Cuts a statement into names, numbers, quoted texts, operators and single signs.
fn words(sql: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = sql.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\'' => rest[1..].find('\'').map_or(rest.len(), |end| end + 2),
            c if c.is_alphanumeric() || c == '_' => rest
                .find(|c: char| !(c.is_alphanumeric() || c == '_' || c == '.'))
                .unwrap_or(rest.len()),
            c if OPERATOR_SIGNS.contains(c) => {
                rest.find(|c| !OPERATOR_SIGNS.contains(c)).unwrap_or(rest.len())
            }
            c => c.len_utf8(),
        };
        let (word, after) = rest.split_at(length);
        words.push(word);
        rest = after.trim_start();
    }
    words
}

fn mutated(sql: &str, other: &str, random: &mut StdRng) -> String {
    let mut words = words(sql);
    let others = self::words(other);
    for _ in 0..[1, 1, 2, 3][random.random_range(0..4)] {
        if words.is_empty() {
            break;
        }
        let at = random.random_range(0..words.len());
        let end = words.len().min(at + random.random_range(1..=4));
        match random.random_range(0..8) {
            0 => drop(words.drain(at..end)),
            1 => drop(words.splice(at..at, words[at..end].to_vec())),
            2 => words.swap(at, end - 1),
            3 => {
                let from = random.random_range(0..others.len());
                let until = others.len().min(from + random.random_range(1..=6));
                words.splice(at..end, others[from..until].iter().copied());
            }
            4 => words[at] = others.choose(random).expect("a statement has words"),
            // Replacing a constant keeps the statement well-formed, so that it reaches functions and operators.
            _ => {
                let is_constant =
                    |at: &usize| words[*at].starts_with(|c: char| c == '\'' || c.is_ascii_digit());
                let at = (at..words.len()).chain(0..at).find(is_constant).unwrap_or(at);
                words[at] = ODD_WORDS.choose(random).expect("there are some");
            }
        }
    }
    words.join(" ")
}

/// Returns the statements of the golden scripts and of those with recorded answers.
fn known_statements() -> Vec<String> {
    let mut known = Vec::new();
    for script in recorded::scripts() {
        known.extend(statements(&fs::read_to_string(script).expect("it is text")));
    }
    golden_statements(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../query/engine/src/testscripts"),
        &mut known,
    );
    known.retain(|sql| !sql.trim().is_empty());
    known
}

async fn open_session(cluster: &Cluster) -> Client {
    let client = cluster.connect("a1").await;
    client.batch_execute(TIME_LIMIT).await.expect("the limit is set");
    client
}

/// Creates the tables of the grammar, and as many of the scripts' tables as can exist together.
async fn create_tables(client: &Client, known: &[String]) {
    for sql in Grammar::tables().iter().map(String::as_str).chain(TABLES) {
        let sql = sql.replace("replication_factor => 2", "replication_factor => 1");
        client.batch_execute(&sql).await.expect(&sql);
    }
    for sql in known.iter().filter(|sql| sql.starts_with("CREATE TABLE")) {
        if let Err(error) = client.batch_execute(sql).await {
            assert!(error.as_db_error().is_some_and(|error| !is_internal(error)), "{sql}: {error}");
        }
    }
}

/// Runs the statements of one seed on a new cluster, and prints each finding with the command that repeats it.
async fn run_round(seed: u64, known: &[String], progress: &mut Progress) {
    let cluster = Cluster::start(1, 1);
    create_tables(&cluster.connect("a1").await, known).await;
    let mut client = open_session(&cluster).await;
    let grammar = Grammar::load();
    let mut random = StdRng::seed_from_u64(seed);
    let mut number = 0;
    while number < ROUND_STATEMENTS && progress.wants_more() {
        let [one, other] = [(); 2].map(|()| match random.random_ratio(1, 10) {
            true => grammar.generate("query", &mut random),
            false => known.choose(&mut random).expect("there are scripts").clone(),
        });
        let sql = mutated(&one, &other, &mut random);
        let lower = sql.to_ascii_lowercase();
        if AVOIDED_WORDS.iter().any(|word| lower.contains(word)) {
            continue;
        }
        number += 1;
        let outcome = tokio::time::timeout(PATIENCE, client.batch_execute(&sql)).await;
        let succeeded = matches!(outcome, Ok(Ok(())));
        progress.count(!succeeded);
        let finding = match outcome {
            Err(_) => Some("no answer".to_owned()),
            Ok(Err(error)) if error.as_db_error().is_none_or(is_internal) => {
                Some(format!("{error:?}"))
            }
            Ok(_) => None,
        };
        // A transaction block, role or search path would make the server refuse most of what follows.
        let changes_session = ["begin", "start", "set", "reset", "discard"]
            .iter()
            .any(|word| lower.starts_with(word))
            || lower.contains("set_config");
        if finding.is_some() || (succeeded && changes_session) {
            client = open_session(&cluster).await;
        }
        if let Some(finding) = finding {
            progress.report(
                &sql,
                &format!("{finding}\nagain: scripts/fuzz.sh sql {number} statements {seed}"),
            );
        }
    }
    for node in ["a1", "d1"] {
        for line in cluster.log_of(node).lines().filter(|line| line.contains("panicked")) {
            progress.report(&format!("in the log of {node}, with the seed {seed}"), line);
        }
    }
}

#[tokio::test]
async fn no_statement_causes_a_panic_or_an_internal_error() {
    let known = known_statements();
    let mut progress = Progress::start(STATEMENTS);
    let mut seed = progress.seed;
    while progress.wants_more() {
        run_round(seed, &known, &mut progress).await;
        seed = seed.wrapping_add(1);
    }
    progress.finish();
}
