//! Warnings for the rows of an updatable cursor that have changed since it was opened. Each cursor gives at most one.

use std::{ops::Range, sync::Arc};

use arrow::array::ArrayRef;
use datafusion::execution::SendableRecordBatchStream;
use futures::TryStreamExt as _;
use hypertide_distributed::Snapshot;
use hypertide_runtime::Error;
use hypertide_sql::{functions::io::enum_labels::to_keys, pg_types::pg_type::PgType};

use super::{CursorKey, FetchDirection};
use crate::{
    Session,
    session::{Frame, plan_query::in_column_type},
};

impl Session {
    /// Runs FETCH, and returns the rows with their number. PostgreSQL locks each row only now, and skips those that the
    /// transaction has changed meanwhile.
    pub(crate) async fn fetch_from(
        &mut self,
        name: &str,
        direction: FetchDirection,
    ) -> Result<(SendableRecordBatchStream, u64), Error> {
        self.warn_of_writing_cursor(name)?;
        let cursor = self.cursors.find_mut(name)?;
        let before = cursor.position;
        let (rows, count) = cursor.fetch(direction).await?;
        let first = match direction {
            FetchDirection::Count(_) => before,
            FetchDirection::Absolute(_) | FetchDirection::Relative(_) => {
                cursor.position.saturating_sub(1)
            }
        };
        let is_checked =
            cursor.keys.is_some() && !cursor.has_warned && cursor.position > before && count > 0;
        if is_checked && Box::pin(self.has_changed_rows(name, first..first + count)).await? {
            self.warn_once(
                name,
                "may return rows that its transaction has changed since, which PostgreSQL skips",
            )?;
        }
        Ok((rows, count))
    }

    /// Warns before a move if the cursor's functions may still write in a transaction that has become read-only.
    pub(crate) fn warn_of_writing_cursor(&mut self, name: &str) -> Result<(), Error> {
        let cursor = self.cursors.find_mut(name)?;
        if cursor.may_write && cursor.savepoints.is_some() && self.is_read_only() {
            self.warn_once(
                name,
                "was declared before READ ONLY, so its functions may still write",
            )?;
        }
        Ok(())
    }

    /// Warns before `WHERE CURRENT OF` if another transaction can have replaced the row by one with the same key.
    pub(crate) fn warn_of_unlocked_row(
        &mut self,
        name: &str,
        key: &CursorKey,
        frame: &Frame,
    ) -> Result<(), Error> {
        let Some(since) = key.unlocked_since.filter(|_| !self.repeats_reads()) else {
            return Ok(());
        };
        if frame
            .snapshot
            .image
            .catalog
            .chunks_of(key.identity.table)
            .any(|chunk| chunk.last_csn > since)
        {
            self.warn_once(name, "has no FOR UPDATE, so WHERE CURRENT OF may change a row that another transaction has inserted with the same key")?;
        }
        Ok(())
    }

    async fn has_changed_rows(&mut self, name: &str, offsets: Range<u64>) -> Result<bool, Error> {
        let cursor = self.cursors.find_mut(name)?;
        let rows = Arc::clone(&cursor.rows);
        let mut end = cursor.columns.fields().len();
        let keys: Vec<CursorKey> = cursor.keys.iter().flatten().cloned().collect();
        for key in keys {
            let columns = Vec::from_iter(end..end + key.width());
            end += key.width();
            let next_write =
                self.block.writer().map(|writer| writer.row_moves.next_write(key.identity.table));
            if key.unlocked_since.is_some() || next_write <= Some(key.first_write) {
                continue;
            }
            let frame = self.frame_of(Snapshot::newest_of(self.engine.catalog.image()))?;
            let mut batches = rows.select(offsets.clone(), false).await;
            while let Some(batch) = batches.try_next().await? {
                let values = key.stored_values(&frame, batch.project(&columns)?.columns())?;
                let moves = &self.block.writer().expect("it has written").row_moves;
                if moves.may_have_changed(&key.identity, &values, key.first_write)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn warn_once(&mut self, name: &str, what: &str) -> Result<(), Error> {
        if !std::mem::replace(&mut self.cursors.find_mut(name)?.has_warned, true) {
            self.notice("WARNING", "01000", format_args!("cursor \"{name}\" {what}"));
        }
        Ok(())
    }
}

impl CursorKey {
    /// Converts the hidden columns of a result to the values that the table has.
    pub(crate) fn stored_values(
        &self,
        frame: &Frame,
        returned: &[ArrayRef],
    ) -> Result<Vec<ArrayRef>, Error> {
        let mut stored = Vec::with_capacity(returned.len());
        for (column, value) in self.identity.columns.iter().zip(returned) {
            let labels = frame.user_types().enum_definition(PgType::of_column(column.column_type));
            let value = labels.map_or(Ok(Arc::clone(value)), |labels| to_keys(&labels, value))?;
            stored.push(in_column_type(&value, column, frame.zone)?);
        }
        Ok(stored)
    }
}
