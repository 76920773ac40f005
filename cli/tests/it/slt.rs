//! Runs every script in `sql/` on one node and on 3 + 3 nodes, with push-down on and off, and in a time zone other than
//! UTC. The results must be equal, and so must be the moments that local times stand for.

use std::{fmt, path::PathBuf};

use async_trait::async_trait;
use chrono::DateTime;
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType, Runner};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::{Cluster, connect};

/// A session with the simple query protocol, which returns all values as text.
struct Session {
    client: Client,
}

/// An error whose text starts with its SQLSTATE, so that scripts can match it.
#[derive(Debug)]
struct Refused(String);

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

impl From<tokio_postgres::Error> for Refused {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            Some(said) => Self(format!("{}: {}", said.code().code(), said.message())),
            None => Self(error.to_string()),
        }
    }
}

#[async_trait]
impl AsyncDB for Session {
    type Error = Refused;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, Refused> {
        let mut rows = Vec::new();
        let mut columns = None;
        let mut changed = 0;
        for message in self.client.simple_query(sql).await? {
            match message {
                SimpleQueryMessage::RowDescription(described) => columns = Some(described.len()),
                SimpleQueryMessage::Row(row) => {
                    columns = Some(row.len());
                    let value = |at| match row.get(at) {
                        None => "NULL".to_owned(),
                        Some("") => "(empty)".to_owned(),
                        Some(text) => text.to_owned(),
                    };
                    rows.push((0..row.len()).map(value).collect());
                }
                SimpleQueryMessage::CommandComplete(count) => changed = count,
                _ => {}
            }
        }
        Ok(match columns {
            Some(columns) => DBOutput::Rows { types: vec![DefaultColumnType::Any; columns], rows },
            None => DBOutput::StatementComplete(changed),
        })
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        "hypertide"
    }
}

pub(crate) fn scripts() -> Vec<PathBuf> {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sql");
    let entries = std::fs::read_dir(directory).expect("the scripts are part of the repository");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("it can be read").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "slt"));
    paths.sort();
    assert!(!paths.is_empty());
    paths
}

/// Converts all points in time of a result to UTC.
#[allow(clippy::ptr_arg, reason = "the type is sqllogictest's")]
fn in_utc(text: &String) -> String {
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    let mut out = Vec::new();
    let mut at = 0;
    while let Some(word) = words.get(at) {
        let time = words.get(at + 1).map(|time| format!("{word} {time}"));
        let time = time.and_then(|time| DateTime::parse_from_str(&time, "%F %T%.f%#z").ok());
        at += if time.is_some() { 2 } else { 1 };
        out.push(time.map_or_else(|| (*word).to_owned(), |time| time.to_utc().to_string()));
    }
    out.join(" ")
}

/// Runs all scripts several times on one cluster. Each script drops the tables that it creates.
async fn run_all(cluster: &Cluster) {
    let addresses: Vec<String> =
        cluster.access().iter().map(|node| cluster.endpoint(node, "pg")).collect();
    let mut failures = Vec::new();
    for (pushdown, zone) in [("on", "UTC"), ("off", "UTC"), ("on", "America/New_York")] {
        for (at, script) in scripts().into_iter().enumerate() {
            // Distribute the scripts over the access nodes.
            let address = addresses[at % addresses.len()].clone();
            let mut runner = Runner::new(|| async {
                let client = connect(&address).await;
                let set = format!("SET hypertide.enable_pushdown = {pushdown}");
                client.batch_execute(&set).await?;
                client.batch_execute(&format!("SET TIME ZONE '{zone}'")).await?;
                Ok(Session { client })
            });
            runner.with_normalizer(in_utc);
            if let Err(error) = runner.run_file_async(&script).await {
                failures.push(format!("push-down {pushdown}, time zone {zone}: {error}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_on_a_cluster_of_one() {
    run_all(&Cluster::start(1, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_on_a_cluster_of_three_and_three() {
    run_all(&Cluster::start(3, 3)).await;
}
