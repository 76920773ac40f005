//! Collects the old and the new rows of a statement, in memory or as a [bulk change](super::bulk_change), and writes them.

use arrow::{array::RecordBatch, compute::concat_batches};
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::Error;
use hypertide_write::{row_checks::check_rows, writer::Writer};

use super::{bulk_change::BulkChange, matched_rows::Matched, predicate_delete::Exact, tombstones};
use crate::dml::{
    change::{ChangedRows, TableChange},
    unique_keys,
};

/// The rows that one UPDATE, DELETE or MERGE deletes, adds and returns.
pub(super) struct RowReplacement<'a> {
    change: &'a TableChange<'a>,
    old: Matched,
    new: Vec<RecordBatch>,
    /// Takes the old and the new rows instead.
    bulk: Option<Box<BulkChange<'a>>>,
    /// The chunk of the old rows, if the writer has [deleted them already](super::taken_row).
    pub(super) taken_from: Option<ChunkId>,
    pub(super) changed: ChangedRows,
}

impl<'a> RowReplacement<'a> {
    /// Prepares for old rows with the table's `columns`, of which those in `by` identify a row.
    pub(super) fn new(change: &'a TableChange<'a>, columns: &[usize], by: &[usize]) -> Self {
        let old = Matched { batches: Vec::new(), columns: columns.to_vec(), by: by.to_vec() };
        Self {
            change,
            old,
            new: Vec::new(),
            bulk: None,
            taken_from: None,
            changed: ChangedRows::default(),
        }
    }

    /// Keeps the rows in a file. A `condition` must select exactly the old rows. Call this before the first row.
    pub(super) async fn use_spool(&mut self, condition: Option<Exact>) -> Result<(), Error> {
        let bulk = Box::pin(BulkChange::new(self.change, &self.old, condition)).await?;
        self.bulk = Some(Box::new(bulk));
        Ok(())
    }

    pub(super) async fn add_old(&mut self, rows: RecordBatch) -> Result<(), Error> {
        self.change.check_order(rows.num_rows() as u64)?;
        match self.bulk.as_deref_mut() {
            Some(bulk) => Box::pin(bulk.add_old(&rows)).await?,
            None => self.old.batches.push(rows),
        }
        Ok(())
    }

    pub(super) async fn add_new(&mut self, rows: RecordBatch) -> Result<(), Error> {
        match self.bulk.as_deref_mut() {
            Some(bulk) => Box::pin(bulk.add_new(rows)).await?,
            None => self.new.extend((rows.num_rows() > 0).then_some(rows)),
        }
        Ok(())
    }

    /// Counts changed rows, and keeps them if the statement is `returning` them.
    pub(super) async fn count_rows(
        &mut self,
        rows: &RecordBatch,
        returning: bool,
    ) -> Result<(), Error> {
        self.changed.count += rows.num_rows() as u64;
        if !returning {
            return Ok(());
        }
        self.changed.rows.push(self.change.frame.engine.row_limit(), rows.clone()).await
    }

    /// Deletes the old rows and writes the new ones. `sets_key` is true if these may have other unique keys than the old ones.
    pub(super) async fn write(
        self,
        writer: &mut Writer,
        sets_key: bool,
    ) -> Result<ChangedRows, Error> {
        let Self { change, old, new, bulk, taken_from, changed } = self;
        let TableChange { frame, table, deadline, .. } = change;
        let checks_keys = sets_key && !table.columns.keys.is_empty();
        if let Some(bulk) = bulk {
            Box::pin(bulk.write(writer, checks_keys)).await?;
            return Ok(changed);
        }
        if let Some(chunk) = taken_from.filter(|_| !sets_key || new.is_empty()) {
            for row in &new {
                Box::pin(writer.put_taken_row(table, chunk, row, *deadline)).await?;
            }
            return Ok(changed);
        }
        if taken_from.is_some() {
            writer.note_changed_key(table);
        }
        let mut tombstones = tombstones::taking(frame, table, &old).await?;
        if !sets_key && !new.is_empty() {
            tombstones::share_keys(frame, &mut tombstones);
        }
        if checks_keys {
            let new = concat_batches(&table.columns.to_arrow(), &new)?;
            check_rows(table, &new)?;
            let none = RecordBatch::new_empty(new.schema());
            let gone = whole_rows(table.columns.columns.len(), &old.batches)?;
            let newest =
                unique_keys::check_free(frame, table, writer, (&gone, &none), &new).await?;
            let frame = newest.as_deref().unwrap_or(frame);
            let rows = (&new, *deadline);
            tombstones.extend(unique_keys::free_places(frame, table, writer, rows).await?);
        }
        writer.replace_last(table, tombstones, &new, None, *deadline).await?;
        Ok(changed)
    }
}

/// Removes the computed columns that follow the columns of the table.
fn whole_rows(columns: usize, rows: &[RecordBatch]) -> Result<Vec<RecordBatch>, Error> {
    let columns: Vec<usize> = (0..columns).collect();
    Ok(rows.iter().map(|batch| batch.project(&columns)).collect::<Result<_, _>>()?)
}
