//! Notes changed rows for their [foreign keys](crate::references) and [cursors](crate::row_moves). Costs nothing
//! for a table without any. Also counts the rows.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::Table;
use hypertide_proto::ids::TableId;
use hypertide_runtime::{Error, statistics::TableCounters};

use super::Writer;
use crate::write_context::WriteContext;

impl Writer {
    /// Returns the handles of the transaction. Its catalog has the changes of the block even during COMMIT.
    pub fn context(&self) -> &WriteContext {
        &self.context
    }

    /// Notes the moves of rows in these tables from now on, and keeps those from the given writes on.
    pub fn watch_rows(&mut self, tables: &BTreeMap<TableId, u64>) {
        self.row_moves.watch(tables, &self.context);
    }

    /// Returns true if a table's deleted rows must be noted, and not only counted.
    pub fn needs_old_rows(&self, table: &Table) -> bool {
        table.is_referenced() || self.row_moves.watches(table)
    }

    /// Notes and writes new rows of a table without unique keys, to which its rules were applied.
    pub async fn append(
        &mut self,
        table: &Arc<Table>,
        rows: RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.note_inserted(table, &rows).await?;
        self.write_unchecked(table, rows, deadline).await
    }

    pub async fn note_inserted(&mut self, table: &Table, rows: &RecordBatch) -> Result<(), Error> {
        self.changes_of(table).inserted += rows.num_rows() as u64;
        if self.is_in_block() && table.is_referenced() && rows.num_rows() > 0 {
            self.references.known.note_inserted(&self.context.catalog.image().catalog, table, rows);
        }
        self.note_references(table, None, rows).await
    }

    /// Notes rows that have at least the columns of the unique keys, and all if a cursor watches the table.
    pub async fn note_deleted(&mut self, table: &Table, rows: &RecordBatch) -> Result<(), Error> {
        self.changes_of(table).deleted += rows.num_rows() as u64;
        self.note_removals(table, rows, None).await
    }

    /// Notes two versions of the same rows, in the same order.
    pub async fn note_updated(
        &mut self,
        table: &Table,
        old: &RecordBatch,
        new: &RecordBatch,
    ) -> Result<(), Error> {
        self.changes_of(table).updated += new.num_rows() as u64;
        self.note_references(table, Some(old), new).await?;
        self.note_removals(table, old, Some(new)).await
    }

    /// Returns counters for the rows that the running statement changes in a table.
    pub fn changes_of(&mut self, table: &Table) -> &mut TableCounters {
        if self.statement.changes.last().is_none_or(|(id, _)| *id != table.id) {
            self.statement.changes.push((table.id, TableCounters::default()));
        }
        &mut self.statement.changes.last_mut().expect("the table has the last entry").1
    }

    async fn note_references(
        &mut self,
        table: &Table,
        old: Option<&RecordBatch>,
        new: &RecordBatch,
    ) -> Result<(), Error> {
        if table.foreign_keys.is_empty() || new.num_rows() == 0 {
            return Ok(());
        }
        Box::pin(self.statement.keys.note_references(table, old, new, self.context.small_limit()))
            .await
    }

    async fn note_removals(
        &mut self,
        table: &Table,
        old: &RecordBatch,
        new: Option<&RecordBatch>,
    ) -> Result<(), Error> {
        self.row_moves.note(table, old, new, self.step, self.statement.number)?;
        if !table.is_referenced() || old.num_rows() == 0 {
            return Ok(());
        }
        let image = self.context.catalog.image();
        let limit = self.context.small_limit();
        Box::pin(self.statement.keys.note_removals(&image.catalog, table, old, new, limit)).await
    }
}
