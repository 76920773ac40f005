//! Answers to statements as text, for comparing those of two servers.

use std::fmt::Write as _;

use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// Starts the answer to a statement.
pub(crate) const ANSWER: &str = "--> ";
/// Message with which the server refuses a statement after an internal error of its planner.
const PLANNER_FAILED: &str = "the planner does not support this form of the statement";

/// Connects to a new, empty database on a PostgreSQL server.
pub(crate) async fn new_database(server: &str, name: &str) -> Client {
    let open = async |database: &str| {
        let parameters = format!("{server} dbname={database}");
        let (client, connection) =
            tokio_postgres::connect(&parameters, NoTls).await.expect("the server answers");
        tokio::spawn(connection);
        client
    };
    let admin = open("postgres").await;
    admin.batch_execute(&format!("DROP DATABASE IF EXISTS {name}")).await.expect("it is dropped");
    admin.batch_execute(&format!("CREATE DATABASE {name}")).await.expect("it is created");
    open(name).await
}

/// Returns true for a statement that sets up a hypertable, which PostgreSQL does not have.
pub(crate) fn is_for_hypertide_only(statement: &str) -> bool {
    ["create_hypertable(", "create_distributed_hypertable(", "timescaledb.", "compress_chunk("]
        .iter()
        .any(|word| statement.contains(word))
}

/// Returns true for an error that shows a defect of the server.
pub(crate) fn is_internal(error: &tokio_postgres::error::DbError) -> bool {
    error.code().code() == "XX000" || error.message() == PLANNER_FAILED
}

/// Splits a script into statements, without comments before them. A statement ends with a semicolon at the end of a line,
/// outside of `$$`.
pub(crate) fn statements(script: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut current = String::new();
    for line in script.lines() {
        if current.is_empty() && (line.is_empty() || line.starts_with("--")) {
            continue;
        }
        current.push_str(line);
        if line.ends_with(';') && current.matches("$$").count().is_multiple_of(2) {
            all.push(std::mem::take(&mut current));
        } else {
            current.push('\n');
        }
    }
    assert!(current.is_empty(), "the last statement has no end: {current}");
    all
}

/// Returns true if the statement orders its own result, not just that of a subquery.
fn is_ordered(statement: &str) -> bool {
    let mut depth = 0_i32;
    let upper = statement.to_ascii_uppercase();
    upper.char_indices().any(|(at, letter)| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        depth == 0 && upper[at..].starts_with("ORDER BY")
    })
}

/// Runs a statement and returns its answer as text.
pub(crate) async fn answer(client: &Client, statement: &str) -> String {
    let mut text = String::new();
    // Only a prepared statement has the types of its columns.
    if let Ok(prepared) = client.prepare(statement).await {
        for column in prepared.columns() {
            let _ = write!(text, "{} {}, ", column.name(), column.type_().name());
        }
    }
    let answer = client.simple_query(statement).await;
    let messages = match answer {
        Ok(messages) => messages,
        Err(error) => {
            let error = error.as_db_error().unwrap_or_else(|| panic!("{statement}: {error}"));
            return match is_internal(error) {
                true => format!("{ANSWER}internal {error}\n"),
                false => format!("{ANSWER}error {}\n", error.code().code()),
            };
        }
    };
    let mut rows = Vec::new();
    let mut count = 0;
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                let value = |at| {
                    match row.get(at) {
                        None => "NULL".to_owned(),
                        // An empty line ends an answer.
                        Some("") => "(empty)".to_owned(),
                        Some(text) => text.escape_debug().to_string(),
                    }
                };
                rows.push((0..row.len()).map(value).collect::<Vec<_>>().join(" | "));
            }
            SimpleQueryMessage::CommandComplete(rows) => count = rows,
            _ => {}
        }
    }
    if !is_ordered(statement) {
        rows.sort();
    }
    let mut answer = format!("{ANSWER}{}{count}\n", text);
    rows.into_iter().for_each(|row| answer.push_str(&(row + "\n")));
    answer
}
