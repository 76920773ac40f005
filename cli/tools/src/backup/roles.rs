//! The roles of a cluster with their passwords, which only a superuser can save and restore.
//!
//! `schema.sql` also creates the roles that it names, but without passwords. A restore therefore runs `roles.sql` first.

use anyhow::Context;
use tokio_postgres::Client;

use super::{databases::DatabaseBackup, schema_file::read_statements, snapshot::in_words};

const IS_SUPERUSER: &str =
    "(SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user)";

/// Returns true if the session can read all roles. Older servers lack the view.
pub(super) async fn can_save_roles(client: &Client) -> anyhow::Result<bool> {
    let sql =
        format!("SELECT {IS_SUPERUSER} AND to_regclass('hypertide.role_definitions') IS NOT NULL");
    Ok(client.query_one(&sql, &[]).await.map_err(in_words)?.try_get(0)?)
}

/// Returns the text of `roles.sql`; `None` if the roles are those of a new cluster.
pub(super) async fn read_roles(client: &Client) -> anyhow::Result<Option<String>> {
    let sql = "SELECT string_agg(statement || E';\\n', '' ORDER BY position) FROM hypertide.role_definitions";
    Ok(client.query_one(sql, &[]).await.map_err(in_words).context("list the roles")?.try_get(0)?)
}

/// Creates the missing roles of a backup.
pub(super) async fn restore_roles(client: &Client, backup: &DatabaseBackup) -> anyhow::Result<()> {
    let Some(file) = &backup.manifest.roles else { return Ok(()) };
    let row = client.query_one(&format!("SELECT {IS_SUPERUSER}"), &[]).await.map_err(in_words)?;
    if !row.try_get::<_, bool>(0)? {
        say!(
            "left out, since only a superuser restores them: passwords, and roles without objects or grants"
        );
        return Ok(());
    }
    for (at, statement) in read_statements(&backup.dir.join(&file.path))?.iter().enumerate() {
        // The text of the statement would show a verifier.
        let done = client.batch_execute(statement).await.map_err(in_words);
        done.with_context(|| format!("statement {} of {}", at + 1, file.path))?;
    }
    Ok(())
}
