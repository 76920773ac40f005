//! The progress of an import, in the schema `hypertide_import` of the target until the import is complete.
//!
//! Each piece of rows and each step commits together with its record, so an interruption at any moment doubles nothing.

use std::collections::BTreeSet;

use hypertide_sql::functions::quote_literal;
use tokio_postgres::Client;

use super::{checksum::RowChecksum, source_catalog::SourceCatalog};
use crate::load::in_words;

const CREATION: &str = "
    CREATE TABLE hypertide_import.source (name text, fingerprint text, remarks text, verified_at text);
    CREATE TABLE hypertide_import.steps (label text PRIMARY KEY, is_done boolean);
    CREATE TABLE hypertide_import.pieces (id bigint, relation text, condition text);
    CREATE TABLE hypertide_import.copied (id bigint PRIMARY KEY, row_count bigint, hash_sum bigint)";

/// Rows of one table that are copied in one transaction.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) id: i64,
    pub(super) table: String,
    pub(super) condition: String,
    /// The checksum of what the source has sent, once that is committed.
    pub(super) copied: Option<RowChecksum>,
}

impl Piece {
    pub(super) fn record_copied(&self, checksum: RowChecksum) -> String {
        format!(
            "INSERT INTO hypertide_import.copied VALUES ({}, {}, '{}')",
            self.id,
            checksum.rows,
            checksum.hash_sum.cast_signed()
        )
    }
}

/// Returns the statement that makes pieces count as not copied.
pub(super) fn forget_copied(ids: &[i64]) -> String {
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    format!("DELETE FROM hypertide_import.copied WHERE id IN ({})", ids.join(", "))
}

/// Returns the statement that records steps as done or as left out.
pub(super) fn record_steps<'a>(
    labels: impl IntoIterator<Item = &'a String>,
    is_done: bool,
) -> String {
    let labels: Vec<String> = labels.into_iter().map(|label| quote_literal(label)).collect();
    format!(
        "INSERT INTO hypertide_import.steps SELECT DISTINCT label, {is_done} FROM unnest(ARRAY[{}]::text[]) AS label",
        labels.join(", ")
    )
}

/// The content of the tables.
#[derive(Debug, Default)]
pub(super) struct ImportProgress {
    /// Name of the source's database.
    pub(super) database: String,
    pub(super) fingerprint: String,
    /// The list of what is left out or changed, as it was printed.
    pub(super) remarks: String,
    /// Time of the snapshot with which all rows were found equal.
    pub(super) verified_at: Option<String>,
    pub(super) done: BTreeSet<String>,
    pub(super) left_out: BTreeSet<String>,
    pub(super) pieces: Vec<Piece>,
}

impl ImportProgress {
    pub(super) fn plan_pieces(catalog: &SourceCatalog, piece_bytes: u64) -> Vec<Piece> {
        let ranges = catalog.tables.iter().flat_map(|table| {
            table.divide(piece_bytes).into_iter().map(|condition| (table.name.clone(), condition))
        });
        ranges
            .zip(0..)
            .map(|((table, condition), id)| Piece { id, table, condition, copied: None })
            .collect()
    }

    /// Creates the tables in the caller's transaction, which has created their schema.
    pub(super) async fn store(&self, target: &Client) -> Result<(), tokio_postgres::Error> {
        target.batch_execute(CREATION).await?;
        let insert = "INSERT INTO hypertide_import.source VALUES ($1, $2, $3, NULL)";
        target.execute(insert, &[&self.database, &self.fingerprint, &self.remarks]).await?;
        target.batch_execute(&record_steps(&self.done, true)).await?;
        target.batch_execute(&record_steps(self.left_out.difference(&self.done), false)).await?;
        for pieces in self.pieces.chunks(1000) {
            let row = |piece: &Piece| {
                format!(
                    "({}, {}, {})",
                    piece.id,
                    quote_literal(&piece.table),
                    quote_literal(&piece.condition)
                )
            };
            let rows: Vec<String> = pieces.iter().map(row).collect();
            target
                .batch_execute(&format!(
                    "INSERT INTO hypertide_import.pieces VALUES {}",
                    rows.join(", ")
                ))
                .await?;
        }
        Ok(())
    }

    /// Reads what an interrupted import has left.
    pub(super) async fn find(target: &Client) -> Result<Option<Self>, tokio_postgres::Error> {
        if target
            .query_one("SELECT to_regclass('hypertide_import.source') IS NULL", &[])
            .await?
            .try_get(0)?
        {
            return Ok(None);
        }
        let row = target.query_one("SELECT * FROM hypertide_import.source", &[]).await?;
        let mut progress = Self {
            database: row.try_get(0)?,
            fingerprint: row.try_get(1)?,
            remarks: row.try_get(2)?,
            verified_at: row.try_get(3)?,
            ..Self::default()
        };
        for row in target.query("SELECT * FROM hypertide_import.steps", &[]).await? {
            let labels = if row.try_get(1)? { &mut progress.done } else { &mut progress.left_out };
            labels.insert(row.try_get(0)?);
        }
        let query = "SELECT * FROM hypertide_import.pieces LEFT JOIN hypertide_import.copied USING (id) ORDER BY id";
        for row in target.query(query, &[]).await? {
            let copied = Option::<i64>::zip::<i64>(row.try_get(3)?, row.try_get(4)?);
            let copied = copied.map(|(rows, sum)| RowChecksum {
                rows: rows.cast_unsigned(),
                hash_sum: sum.cast_unsigned(),
            });
            progress.pieces.push(Piece {
                id: row.try_get(0)?,
                table: row.try_get(1)?,
                condition: row.try_get(2)?,
                copied,
            });
        }
        Ok(Some(progress))
    }

    pub(super) async fn record_verified(
        &mut self,
        target: &Client,
        taken_at: &str,
    ) -> anyhow::Result<()> {
        target
            .execute("UPDATE hypertide_import.source SET verified_at = $1", &[&taken_at])
            .await
            .map_err(in_words)?;
        self.verified_at = Some(taken_at.to_owned());
        Ok(())
    }

    pub(super) async fn remove(target: &Client) -> anyhow::Result<()> {
        target.batch_execute("DROP SCHEMA hypertide_import CASCADE").await.map_err(in_words)
    }
}
