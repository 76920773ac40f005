//! Conditions on one text column, which the chunk store tests once for each distinct text of a block.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, RecordBatch},
    buffer::BooleanBuffer,
    datatypes::Schema,
};
use datafusion::{common::cast::as_boolean_array, error::Result, physical_expr::PhysicalExprRef};
use hypertide_proto::schema::Column;
use hypertide_storage::{Error, TextFilter};

use super::scanned_field;

/// A part of WHERE that reads only one text column.
#[derive(Clone, Debug)]
pub struct TextCondition {
    pub column: Column,
    /// The condition over rows that consist of this column.
    pub condition: PhysicalExprRef,
}

impl PartialEq for TextCondition {
    fn eq(&self, other: &Self) -> bool {
        self.column == other.column && *self.condition == *other.condition
    }
}

impl TextCondition {
    /// Returns the condition in the form of the chunk store.
    pub(super) fn to_filter(&self) -> TextFilter {
        let schema = Arc::new(Schema::new(vec![scanned_field(&self.column)]));
        let condition = Arc::clone(&self.condition);
        let test = move |texts: ArrayRef| -> Result<BooleanBuffer> {
            let rows = RecordBatch::try_new(Arc::clone(&schema), vec![texts])?;
            let outcomes = condition.evaluate(&rows)?.into_array_of_size(rows.num_rows())?;
            let outcomes = as_boolean_array(&outcomes)?;
            Ok(match outcomes.nulls() {
                Some(nulls) => outcomes.values() & nulls.inner(),
                None => outcomes.values().clone(),
            })
        };
        TextFilter {
            column: self.column.to_stored_field().with_name(self.column.stored_name()),
            test: Box::new(move |texts| {
                test(texts).map_err(|error| Error::Filter(Box::new(error)))
            }),
        }
    }
}
