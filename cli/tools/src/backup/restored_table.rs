//! A table during its restore, with what differs from the backup: columns that allow NULL now, and rejected rows.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::bail;
use hypertide_client::flight::{Client, sqlstate};
use hypertide_sql::quoting::{qualified, quoted};
use tokio::sync::OnceCell;

use super::manifest::{Column, Table};

/// Suffix of the name of a table with rejected rows.
const REJECTED_SUFFIX: &str = "rejected";
/// Maximum number of names to try for one table.
const NAMES_MAX: u32 = 100;
/// SQLSTATE of a table name that already exists.
const DUPLICATE_TABLE: &str = "42P07";
/// SQLSTATEs with which a column refuses to allow NULL: it belongs to a primary key, or the table is partitioned by it.
const KEEPS_NOT_NULL: [&str; 2] = ["42P16", "0A000"];

/// A table that is being restored.
#[derive(Debug)]
pub(super) struct RestoredTable {
    /// The table in the manifest.
    pub(super) listed: Table,
    /// For each column, set when the first NULL was refused: true if the column allows NULL since then.
    nullable: Vec<OnceCell<bool>>,
    /// Set when the first row was rejected.
    rejected: OnceCell<RejectedTable>,
    rejected_rows: AtomicU64,
}

/// A table without constraints for the rejected rows of another one.
#[derive(Debug)]
pub(super) struct RejectedTable {
    /// Name of the table, in the schema of the other one.
    pub(super) name: String,
    /// Reason why the first row was rejected.
    pub(super) reason: String,
}

impl RestoredTable {
    pub(super) fn new(listed: Table) -> Self {
        let nullable = listed.columns.iter().map(|_| OnceCell::new()).collect();
        Self { listed, nullable, rejected: OnceCell::new(), rejected_rows: AtomicU64::new(0) }
    }

    /// Returns the table with the rejected rows, if there are any.
    pub(super) fn rejected(&self) -> Option<&RejectedTable> {
        self.rejected.get()
    }

    /// Returns the number of rejected rows.
    pub(super) fn rejected_rows(&self) -> u64 {
        self.rejected_rows.load(Ordering::Relaxed)
    }

    /// Counts rows that were stored in the table with the rejected rows.
    pub(super) fn add_rejected(&self, rows: u64) {
        self.rejected_rows.fetch_add(rows, Ordering::Relaxed);
    }

    /// Makes a column allow NULL. Returns false if it cannot, because it belongs to a key.
    pub(super) async fn allow_null(
        &self,
        column: &str,
        client: &mut Client,
    ) -> anyhow::Result<bool> {
        let mut columns = self.listed.columns.iter().zip(&self.nullable);
        let Some((_, nullable)) = columns.find(|(listed, _)| listed.name == column) else {
            return Ok(false);
        };
        nullable.get_or_try_init(|| self.drop_not_null(column, client)).await.copied()
    }

    async fn drop_not_null(&self, column: &str, client: &mut Client) -> anyhow::Result<bool> {
        let name = qualified(&self.listed.schema, &self.listed.name);
        let statement = format!("ALTER TABLE {name} ALTER COLUMN {} DROP NOT NULL", quoted(column));
        let Err(error) = client.run(&statement).await else {
            say!(
                "column \"{column}\" of table {name} has NULL although it is NOT NULL; it allows NULL now"
            );
            return Ok(true);
        };
        match sqlstate(&error) {
            Some(state) if KEEPS_NOT_NULL.contains(&state.as_str()) => Ok(false),
            _ => Err(error.context(statement)),
        }
    }

    /// Returns the table for rejected rows, which is created for the first of them.
    pub(super) async fn rejected_for(
        &self,
        reason: &str,
        client: &mut Client,
    ) -> anyhow::Result<&RejectedTable> {
        self.rejected.get_or_try_init(|| self.create_rejected(reason, client)).await
    }

    /// Creates a table with the same columns under the first free name. Existing tables may hold the rejected rows of an
    /// earlier restore.
    async fn create_rejected(
        &self,
        reason: &str,
        client: &mut Client,
    ) -> anyhow::Result<RejectedTable> {
        let Table { schema, name, columns, .. } = &self.listed;
        let column = |column: &Column| format!("{} {}", quoted(&column.name), column.column_type);
        let columns: Vec<String> = columns.iter().map(column).collect();
        for number in 1..=NAMES_MAX {
            let name = match number {
                1 => format!("{name}_{REJECTED_SUFFIX}"),
                _ => format!("{name}_{REJECTED_SUFFIX}_{number}"),
            };
            let statement =
                format!("CREATE TABLE {} ({})", qualified(schema, &name), columns.join(", "));
            match client.run(&statement).await {
                Ok(_) => return Ok(RejectedTable { name, reason: reason.to_owned() }),
                Err(error) if sqlstate(&error).as_deref() == Some(DUPLICATE_TABLE) => {}
                Err(error) => return Err(error.context(statement)),
            }
        }
        let shown = self.listed.shown();
        bail!("{NAMES_MAX} tables with rejected rows of {shown} exist already: drop some of them")
    }
}
