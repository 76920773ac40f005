//! Reads a matched row again, after a trigger or an earlier row of the statement may have changed the table.

use std::{collections::BTreeSet, sync::Arc};

use arrow::array::RecordBatch;
use datafusion::{
    common::{ScalarValue, TableReference},
    execution::memory_pool::MemoryConsumer,
    logical_expr::{LogicalPlanBuilder, ident, lit, utils::conjunction},
};
use futures::TryStreamExt as _;
use hypertide_distributed::scalar::value_of;
use hypertide_meta::catalog::Table;
use hypertide_planner::{query_task, stored_table::StoredTable};
use hypertide_runtime::Error;
use hypertide_storage::batch::bytes_of;
use hypertide_write::writer::Writer;

use super::matched_rows::{identifying_columns, stream_in_types_of};
use crate::session::Frame;

const TRIGGERED_DATA_CHANGE_VIOLATION: &str = "27000";
/// Number of columns that the search compares.
const COMPARED_MAX: usize = 16;

/// The rows that a tombstone for one row deletes.
pub(crate) struct PresentRows {
    /// Positions of the columns of the tombstone.
    pub(super) by: Vec<usize>,
    /// The rows beside the wanted one, which must be written again. No batch is empty.
    pub(super) others: Vec<RecordBatch>,
}

impl PresentRows {
    /// Fails if the table no longer has the row.
    pub(crate) async fn find(
        frame: &Frame,
        table: &Arc<Table>,
        row: &RecordBatch,
    ) -> Result<Self, Error> {
        let mut compared = BTreeSet::new();
        let mut terms = Vec::new();
        for (at, column) in table.columns.columns.iter().enumerate() {
            let value = ScalarValue::try_from_array(row.column(at), 0)?;
            if terms.len() < COMPARED_MAX
                && value_of(&value).is_some()
                && !value.data_type().is_floating()
            {
                compared.insert(at);
                terms.push(ident(&column.name).eq(lit(value)));
            }
        }
        let source = Arc::clone(&StoredTable::definition(table).source);
        let scan =
            LogicalPlanBuilder::scan(TableReference::bare(table.name.as_str()), source, None)?;
        let plan = scan.filter(conjunction(terms).unwrap_or_else(|| lit(true)))?.build()?;
        let found = query_task::execute(&frame.ctx, plan).await?;
        let mut found = stream_in_types_of(table, (0..row.num_columns()).collect(), found);
        let memory =
            MemoryConsumer::new("the rows of a trigger").register(frame.ctx.task().memory_pool());
        let mut others = Vec::new();
        let mut is_present = false;
        while let Some(rows) = found.try_next().await? {
            memory.try_grow(bytes_of(&rows))?;
            let count = rows.num_rows();
            match (0..count).find(|at| !is_present && rows.slice(*at, 1).columns() == row.columns())
            {
                Some(at) => {
                    is_present = true;
                    others.extend([rows.slice(0, at), rows.slice(at + 1, count - at - 1)]);
                }
                None => others.push(rows),
            }
        }
        if !is_present {
            let message = "tuple to be updated was already modified by an operation triggered by the current command";
            return Err(Error::of(TRIGGERED_DATA_CHANGE_VIOLATION, message)
                .with_hint("Change other rows in an AFTER trigger."));
        }
        others.retain(|rows| rows.num_rows() > 0);
        Ok(Self { by: identifying_columns(table, &compared, false)?, others })
    }
}

impl Frame {
    /// Returns a frame with the same snapshot that also sees all that the transaction has written by now.
    pub(crate) async fn with_writes_of(&self, writer: &mut Writer) -> Result<Self, Error> {
        let image = writer.flush_for_reading(self.deadline).await?;
        let mut frame = self.clone();
        frame.ctx = self.ctx.with_written_rows(writer.written(), Arc::clone(&image));
        frame.snapshot.view.get_or_insert_with(|| Arc::clone(&self.snapshot.image));
        frame.snapshot.image = image;
        frame.snapshot.own = writer.written();
        Ok(frame)
    }
}
