//! The changed rows of one table that wait for AFTER triggers. Many of them move to a temporary file.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, ListArray, RecordBatch, UInt32Array},
    compute::take_record_batch,
    datatypes::{SchemaRef, UInt64Type},
};
use futures::{Stream, StreamExt as _};
use hypertide_runtime::Error;
use hypertide_write::kept_rows::KeptRows;

use super::RowVersions;
use crate::session::Frame;

/// Rows in the order of their changes. Each has the columns of NEW, those of OLD, and the list of its triggers.
#[derive(Debug, Default)]
pub(super) struct AfterQueue(KeptRows);

/// Consecutive rows of the queue.
pub(super) struct QueuedRows {
    pub(super) old: RecordBatch,
    pub(super) new: RecordBatch,
    triggers: ListArray,
}

impl AfterQueue {
    /// Adds the rows that pass a condition. `passed` has the number of each trigger with the results of its condition.
    pub(super) async fn push(
        &mut self,
        frame: &Frame,
        rows: &RowVersions,
        passed: &[(usize, BooleanArray)],
    ) -> Result<(), Error> {
        let due = |row: usize| {
            let due = passed.iter().filter(move |(_, results)| results.value(row));
            due.map(|(number, _)| Some(*number as u64))
        };
        let lists = (0..rows.count()).map(|row| Some(due(row)));
        let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<UInt64Type, _, _>(lists));
        let kept = (0..rows.count()).zip(0..).filter(|(row, _)| due(*row).next().is_some());
        // A copy, since a slice would keep its whole batch in memory.
        let kept = UInt32Array::from_iter_values(kept.map(|(_, row)| row));
        let rows = take_record_batch(&rows.side_by_side(&[lists])?, &kept)?;
        self.0.push(frame.engine.small_limit(), rows).await
    }

    /// Reads the rows of a table with these columns.
    pub(super) fn portions(
        &self,
        columns: SchemaRef,
    ) -> impl Stream<Item = Result<QueuedRows, Error>> + use<> {
        self.0.stream().map(move |rows| {
            let rows = rows?;
            let (triggers, sides) = rows.columns().split_last().expect("there is a list");
            let (new, old) = sides.split_at(columns.fields().len());
            let side =
                |arrays: &[ArrayRef]| RecordBatch::try_new(Arc::clone(&columns), arrays.to_vec());
            Ok(QueuedRows {
                old: side(old)?,
                new: side(new)?,
                triggers: triggers.as_list().clone(),
            })
        })
    }
}

impl QueuedRows {
    /// Returns the numbers of the triggers that fire for a row.
    pub(super) fn triggers_of(&self, row: usize) -> Vec<usize> {
        let numbers = self.triggers.value(row);
        numbers
            .as_primitive::<UInt64Type>()
            .values()
            .iter()
            .map(|number| *number as usize)
            .collect()
    }
}
