//! The rows OLD and NEW of triggers, in batches.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch, new_null_array},
    compute::filter_record_batch,
    datatypes::{Field, Schema},
};
use datafusion::common::HashMap;
use hypertide_meta::catalog::Table;
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;

/// Rows before and after a change.
///
/// - Both batches have exactly the columns of the table, and the same number of rows.
/// - The side that the event lacks is all NULL.
#[derive(Clone, Debug)]
pub(crate) struct RowVersions {
    pub(crate) event: TriggerEvent,
    pub(crate) old: RecordBatch,
    pub(crate) new: RecordBatch,
}

impl RowVersions {
    pub(crate) fn inserted(new: RecordBatch) -> Result<Self, Error> {
        Ok(Self { event: TriggerEvent::Insert, old: null_rows(&new, new.num_rows())?, new })
    }

    pub(crate) const fn updated(old: RecordBatch, new: RecordBatch) -> Self {
        Self { event: TriggerEvent::Update, old, new }
    }

    pub(crate) fn deleted(old: RecordBatch) -> Result<Self, Error> {
        Ok(Self { event: TriggerEvent::Delete, new: null_rows(&old, old.num_rows())?, old })
    }

    pub(crate) fn count(&self) -> usize {
        self.new.num_rows()
    }

    /// Returns `None` for an INSERT.
    pub(crate) fn old_rows(&self) -> Option<&RecordBatch> {
        (self.event != TriggerEvent::Insert).then_some(&self.old)
    }

    /// Returns `None` for a DELETE.
    pub(crate) fn new_rows(&self) -> Option<&RecordBatch> {
        (self.event != TriggerEvent::Delete).then_some(&self.new)
    }

    pub(crate) fn slice(&self, start: usize, count: usize) -> Self {
        Self {
            event: self.event,
            old: self.old.slice(start, count),
            new: self.new.slice(start, count),
        }
    }

    pub(super) fn filter(&self, kept: &BooleanArray) -> Result<Self, Error> {
        let old = filter_record_batch(&self.old, kept)?;
        Ok(Self { event: self.event, old, new: filter_record_batch(&self.new, kept)? })
    }

    /// Sets the generated columns of NEW to NULL. They get their values after the BEFORE triggers.
    pub(super) fn clear_generated(&mut self, table: &Table) -> Result<(), Error> {
        let columns = table.columns.columns.iter().zip(self.new.columns()).map(
            |(column, values)| match column.generation_expression() {
                Some(_) => new_null_array(values.data_type(), values.len()),
                None => Arc::clone(values),
            },
        );
        self.new = RecordBatch::try_new(self.new.schema(), columns.collect())?;
        Ok(())
    }

    /// Returns the columns of NEW, those of OLD, and `others`.
    pub(super) fn side_by_side(&self, others: &[ArrayRef]) -> Result<RecordBatch, Error> {
        let columns = [self.new.columns(), self.old.columns(), others].concat();
        let fields = columns.iter().map(|array| Field::new("", array.data_type().clone(), true));
        Ok(RecordBatch::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), columns)?)
    }
}

/// Returns the positions of the columns in which any row has changed.
pub(crate) fn differing_columns(old: &RecordBatch, new: &RecordBatch) -> Vec<usize> {
    (0..new.num_columns()).filter(|at| old.column(*at) != new.column(*at)).collect()
}

/// Returns rows of NULLs with the columns of `model`.
pub(super) fn null_rows(model: &RecordBatch, count: usize) -> Result<RecordBatch, Error> {
    let mut by_type = HashMap::new();
    let columns = model.columns().iter().map(|array| {
        let nulls = by_type.entry(array.data_type());
        Arc::clone(nulls.or_insert_with(|| new_null_array(array.data_type(), count)))
    });
    Ok(RecordBatch::try_new(model.schema(), columns.collect())?)
}
