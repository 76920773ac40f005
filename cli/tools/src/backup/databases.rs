//! The databases of a backup. Each one but the default database is a complete backup in a directory of its own.

use std::path::{Path, PathBuf};

use anyhow::Context;
use hypertide_sql::{DATABASE, quoting::quoted};
use tokio_postgres::Client;

use super::{
    manifest::{Manifest, SavedDatabase},
    schema_file::without_comments,
    snapshot::in_words,
};

/// The tables and other objects of one database.
pub(super) struct DatabaseBackup {
    /// The database; `None` for the outer backup, which goes to the database of the login.
    pub(super) name: Option<String>,
    pub(super) dir: PathBuf,
    pub(super) manifest: Manifest,
}

impl DatabaseBackup {
    /// Adds the name of the database to an error.
    pub(super) fn name_in<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        match &self.name {
            Some(name) => result.with_context(|| format!("database {name}")),
            None => result,
        }
    }
}

/// Returns the databases that a backup must record, each with true if it needs a directory.
pub(super) async fn list_databases(client: &Client) -> anyhow::Result<Vec<(SavedDatabase, bool)>> {
    // Servers with only one database lack the view.
    let sql = "SELECT to_regclass('hypertide.database_definitions') IS NULL";
    if client.query_one(sql, &[]).await.map_err(in_words)?.try_get(0)? {
        return Ok(Vec::new());
    }
    let sql = "SELECT database_name, statements, is_unused FROM hypertide.database_definitions ORDER BY 1";
    let mut databases = Vec::new();
    for row in client.query(sql, &[]).await.map_err(in_words).context("list the databases")? {
        let database =
            SavedDatabase { name: row.try_get(0)?, statements: row.try_get(1)?, manifest: None };
        let needs_dir = database.name != DATABASE && !row.try_get::<_, bool>(2)?;
        if needs_dir || !database.statements.is_empty() {
            databases.push((database, needs_dir));
        }
    }
    Ok(databases)
}

impl SavedDatabase {
    /// Returns the directory of the database within the backup in `outer`.
    pub(super) fn dir(&self, outer: &Path) -> Option<PathBuf> {
        Some(outer.join(Path::new(&self.manifest.as_ref()?.path).parent()?))
    }

    /// Gives the restored database its owner, its options and its comment.
    pub(super) async fn restore_options(&self, client: &Client) -> anyhow::Result<()> {
        for statement in &self.statements {
            let done = client.batch_execute(statement).await;
            done.map_err(in_words).with_context(|| statement.clone())?;
        }
        Ok(())
    }
}

pub(super) async fn database_exists(client: &Client, name: &str) -> anyhow::Result<bool> {
    let found = client.query("SELECT 1 FROM pg_database WHERE datname::text = $1", &[&name]).await;
    Ok(!found.map_err(in_words).context("list the databases")?.is_empty())
}

pub(super) async fn create_database(client: &Client, name: &str) -> anyhow::Result<()> {
    let statement = format!("CREATE DATABASE {} TEMPLATE template0", quoted(name));
    client.batch_execute(&statement).await.map_err(in_words).context(statement)
}

/// Returns true for a generated statement that sets the owner, the grants or the settings of another database than `own`.
pub(super) fn alters_other_database(statement: &str, own: &str) -> bool {
    const STARTS: [&str; 4] = ["ALTER DATABASE ", "ALTER ROLE ", "GRANT ", "REVOKE "];
    const KEYWORD: &str = " DATABASE ";
    let text = without_comments(statement);
    let mut places = text.match_indices(KEYWORD).map(|(at, _)| text.split_at(at + KEYWORD.len()));
    let is_outside_quotes = |head: &str| {
        let parts = head.split('"');
        parts.clone().count() % 2 == 1 && !parts.step_by(2).any(|part| part.contains('\''))
    };
    STARTS.iter().any(|start| text.starts_with(start))
        && places
            .any(|(head, name)| is_outside_quotes(head) && !name.starts_with(&(quoted(own) + " ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_recognises_the_statements_about_the_source_database() {
        for statement in [
            "-- A comment.\nALTER DATABASE \"a\" OWNER TO \"b\"",
            "REVOKE ALL ON DATABASE \"a\" FROM PUBLIC",
            "ALTER ROLE \"o' DATABASE \" IN DATABASE \"a\" SET x.y TO ' DATABASE '",
        ] {
            assert!(alters_other_database(statement, "b"), "{statement}");
            assert!(!alters_other_database(statement, "a"), "{statement}");
        }
        assert!(!alters_other_database(
            "GRANT SELECT ON TABLE \"s\".\" DATABASE \" TO PUBLIC",
            "a"
        ));
    }
}
