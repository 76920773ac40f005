//! The progress of an import, in the schema `hypertide_import` of the target until the import is complete.
//!
//! Each piece of rows and each step commits together with its record, so an interruption at any moment doubles nothing.

use std::collections::BTreeSet;

use hypertide_sql::functions::quote_literal;
use tokio_postgres::Client;

use super::{
    checksum::RowChecksum,
    source_catalog::SourceCatalog,
    source_table::{ALL_ROWS, KeyRange},
};
use crate::load::in_words;

const CREATION: &str = "
    CREATE TABLE hypertide_import.source (name text, fingerprint text, remarks text, verified_at text);
    CREATE TABLE hypertide_import.steps (label text PRIMARY KEY, is_done boolean);
    CREATE TABLE hypertide_import.pieces (id bigint, relation text, condition text);
    CREATE TABLE hypertide_import.copied (id bigint PRIMARY KEY, row_count bigint, hash_sum bigint)";

/// Additions to the tables, which an interrupted import of release 0.3 lacks.
const ADDITIONS: &str = "
    ALTER TABLE hypertide_import.pieces ADD key_column text, ADD key_start text, ADD key_end text;
    ALTER TABLE hypertide_import.copied ADD versions bigint, ADD maps bigint, ADD counters bigint, ADD compared_at bigint, ADD compared_table bigint;
    CREATE TABLE hypertide_import.early_steps (label text PRIMARY KEY, definition text, removal text)";

/// Hashes of the state in which the source had the rows of a piece; `None` where it shows none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceStamp {
    /// Of the row versions. An equal hash proves equal rows.
    pub(super) versions: Option<i64>,
    /// Of the visibility maps, if all pages are all-visible. An equal hash proves equal versions.
    pub(super) maps: Option<i64>,
    /// Of the statistics and the sizes of files, which prove nothing.
    pub(super) counters: Option<i64>,
}

/// The state in which the target was found to have the rows of a piece.
#[derive(Clone, Copy, Debug)]
pub(super) struct TargetStamp {
    /// The CSN up to which commits are known to have left the rows alone.
    pub(super) snapshot: i64,
    /// Hash of the identity and the columns of the table.
    pub(super) table: i64,
}

/// Rows of one table that are copied in one transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct Piece {
    pub(super) id: i64,
    pub(super) table: String,
    pub(super) condition: String,
    /// The checksum of what the source has sent, once that is committed.
    pub(super) copied: Option<RowChecksum>,
    /// The bounds in the condition. A piece of release 0.3 has none.
    pub(super) range: KeyRange,
    pub(super) stamp: SourceStamp,
    pub(super) compared: Option<TargetStamp>,
}

impl Piece {
    fn new(id: i64, table: &str, range: KeyRange) -> Self {
        Self {
            id,
            table: table.to_owned(),
            condition: range.to_condition(),
            range,
            ..Self::default()
        }
    }

    pub(super) fn record_copied(&self, checksum: RowChecksum) -> String {
        format!(
            "INSERT INTO hypertide_import.copied VALUES ({}, {}, '{}', {}, {}, {}, NULL, NULL)",
            self.id,
            checksum.rows,
            checksum.hash_sum.cast_signed(),
            to_literal(self.stamp.versions),
            to_literal(self.stamp.maps),
            to_literal(self.stamp.counters)
        )
    }

    pub(super) fn record_stamp(&self) -> String {
        format!(
            "UPDATE hypertide_import.copied SET versions = {}, maps = {}, counters = {} WHERE id = {}",
            to_literal(self.stamp.versions),
            to_literal(self.stamp.maps),
            to_literal(self.stamp.counters),
            self.id
        )
    }
}

fn to_literal(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "NULL".to_owned(), |value| quote_literal(&value.to_string()))
}

fn list_ids(ids: &[i64]) -> String {
    ids.iter().map(i64::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns the statement that makes pieces count as not copied.
pub(super) fn forget_copied(ids: &[i64]) -> String {
    format!("DELETE FROM hypertide_import.copied WHERE id IN ({})", list_ids(ids))
}

/// Returns the statement that records pieces as found at the target.
pub(super) fn record_compared(ids: &[i64], stamp: TargetStamp) -> String {
    format!(
        "UPDATE hypertide_import.copied SET compared_at = {}, compared_table = '{}' WHERE id IN ({})",
        stamp.snapshot,
        stamp.table,
        list_ids(ids)
    )
}

fn record_pieces(pieces: &[Piece]) -> String {
    let row = |Piece { id, table, condition, range, .. }: &Piece| {
        let texts = [
            Some(table),
            Some(condition),
            range.column.as_ref(),
            range.start.as_ref(),
            range.end.as_ref(),
        ];
        format!("({id}, {})", texts.map(to_literal).join(", "))
    };
    let rows: Vec<String> = pieces.iter().map(row).collect();
    format!("INSERT INTO hypertide_import.pieces VALUES {}", rows.join(", "))
}

/// Cuts the last piece of a table at the present `ranges`, unless it is copied. It would otherwise grow from run to run.
pub(super) async fn divide_last_piece(
    target: &Client,
    pieces: &mut Vec<Piece>,
    table: &str,
    mut ranges: Vec<KeyRange>,
) -> anyhow::Result<()> {
    let last = pieces.iter().rfind(|piece| piece.table == table);
    let Some(last) = last.filter(|piece| piece.copied.is_none()).cloned() else { return Ok(()) };
    if last.condition != ALL_ROWS {
        let start = last.range.to_span().start;
        ranges.retain(|range| {
            range.column == last.range.column && start.is_some() && range.to_span().start > start
        });
        // A later bound without a position, such as `infinity`, has dropped out.
        if let Some(range) = ranges.last_mut() {
            range.end = None;
        }
        let end = ranges.first().and_then(|range| range.start.clone());
        ranges.insert(0, KeyRange { end, ..last.range });
    }
    if ranges.len() > 1 {
        let ids = pieces.last().expect("the table has a piece").id + 1..;
        let parts: Vec<Piece> =
            ids.zip(ranges).map(|(id, range)| Piece::new(id, table, range)).collect();
        let statements = format!(
            "BEGIN; DELETE FROM hypertide_import.pieces WHERE id = {}; {}; COMMIT",
            last.id,
            record_pieces(&parts)
        );
        target.batch_execute(&statements).await.map_err(in_words)?;
        pieces.retain(|piece| piece.id != last.id);
        pieces.extend(parts);
    }
    Ok(())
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
    /// Names of the tables whose rows the import copies.
    pub(super) tables: BTreeSet<String>,
    pub(super) pieces: Vec<Piece>,
}

impl ImportProgress {
    pub(super) fn plan_pieces(catalog: &SourceCatalog, piece_bytes: u64) -> Vec<Piece> {
        let ranges = catalog.tables.iter().flat_map(|table| {
            table.divide(piece_bytes).into_iter().map(|range| (&table.name, range))
        });
        ranges.zip(0..).map(|((table, range), id)| Piece::new(id, table, range)).collect()
    }

    /// Creates the tables in the caller's transaction, which has created their schema.
    pub(super) async fn store(&self, target: &Client) -> Result<(), tokio_postgres::Error> {
        target.batch_execute(CREATION).await?;
        target.batch_execute(ADDITIONS).await?;
        let insert = "INSERT INTO hypertide_import.source VALUES ($1, $2, $3, NULL)";
        target.execute(insert, &[&self.database, &self.fingerprint, &self.remarks]).await?;
        target.batch_execute(&record_steps(&self.done, true)).await?;
        target.batch_execute(&record_steps(self.left_out.difference(&self.done), false)).await?;
        for pieces in self.pieces.chunks(1000) {
            target.batch_execute(&record_pieces(pieces)).await?;
        }
        Ok(())
    }

    /// Reads what an interrupted import has left, except for the pieces.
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
        for row in
            target.query("SELECT DISTINCT relation FROM hypertide_import.pieces", &[]).await?
        {
            progress.tables.insert(row.try_get(0)?);
        }
        Ok(Some(progress))
    }

    /// Reads the pieces of an earlier run, in the order of their ids.
    pub(super) async fn read_pieces(
        &mut self,
        target: &Client,
    ) -> Result<(), tokio_postgres::Error> {
        let is_older = "SELECT to_regclass('hypertide_import.early_steps') IS NULL";
        if target.query_one(is_older, &[]).await?.try_get(0)? {
            target.batch_execute(&format!("BEGIN; {ADDITIONS}; COMMIT")).await?;
        }
        let query = "SELECT * FROM hypertide_import.pieces LEFT JOIN hypertide_import.copied USING (id) ORDER BY id";
        for row in target.query(query, &[]).await? {
            let number = |name: &str| row.try_get::<_, Option<i64>>(name);
            let copied = number("row_count")?.zip(number("hash_sum")?);
            let compared = number("compared_at")?.zip(number("compared_table")?);
            self.pieces.push(Piece {
                id: row.try_get("id")?,
                table: row.try_get("relation")?,
                condition: row.try_get("condition")?,
                copied: copied.map(|(rows, sum)| RowChecksum {
                    rows: rows.cast_unsigned(),
                    hash_sum: sum.cast_unsigned(),
                }),
                range: KeyRange {
                    column: row.try_get("key_column")?,
                    start: row.try_get("key_start")?,
                    end: row.try_get("key_end")?,
                },
                stamp: SourceStamp {
                    versions: number("versions")?,
                    maps: number("maps")?,
                    counters: number("counters")?,
                },
                compared: compared.map(|(snapshot, table)| TargetStamp { snapshot, table }),
            });
        }
        Ok(())
    }

    pub(super) async fn record_verified(
        &mut self,
        target: &Client,
        taken_at: &str,
        uncompared: Option<&str>,
    ) -> anyhow::Result<()> {
        // A run that continues this one must repeat the list.
        self.remarks.extend(uncompared.map(|list| format!("\n{list}")));
        target
            .execute(
                "UPDATE hypertide_import.source SET verified_at = $1, remarks = $2",
                &[&taken_at, &self.remarks],
            )
            .await
            .map_err(in_words)?;
        self.verified_at = Some(taken_at.to_owned());
        Ok(())
    }

    pub(super) async fn remove(target: &Client) -> anyhow::Result<()> {
        target.batch_execute("DROP SCHEMA hypertide_import CASCADE").await.map_err(in_words)
    }
}
