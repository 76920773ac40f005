//! Conditions that the chunk store tests: those on one text column once for each distinct text of a block, others for the last rows of series.

use std::{collections::BTreeSet, iter::zip, sync::Arc};

use arrow::{
    array::{Array as _, ArrayRef, RecordBatch},
    buffer::BooleanBuffer,
    datatypes::{Schema, SchemaRef},
};
use datafusion::{common::cast::as_boolean_array, error::Result, physical_expr::PhysicalExprRef};
use hypertide_proto::schema::Column;
use hypertide_sql::pg_types::stored_form::from_stored;
use hypertide_storage::{Error, RowTest, TextFilter, with_wanted_members};

use super::scanned_field;

/// A part of WHERE that reads only one text column.
#[derive(Clone, Debug)]
pub struct TextCondition {
    pub column: Column,
    /// The condition over rows that consist of this column.
    pub condition: PhysicalExprRef,
    /// For JSON, the only keys that it reads.
    pub members: Option<BTreeSet<String>>,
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
        let column = self.column.to_stored_field().with_name(self.column.stored_name());
        TextFilter {
            column: self.members.iter().fold(column, with_wanted_members),
            test: Box::new(move |texts| passing_rows(&condition, &schema, &[texts])),
        }
    }
}

/// Returns a condition over the output of a scan in the form of the chunk store.
pub(super) fn row_test(condition: PhysicalExprRef, schema: SchemaRef) -> Box<RowTest> {
    Box::new(move |rows| passing_rows(&condition, &schema, rows.columns()))
}

fn passing_rows(
    condition: &PhysicalExprRef,
    schema: &SchemaRef,
    stored: &[ArrayRef],
) -> Result<BooleanBuffer, Error> {
    let test = || -> Result<_> {
        let columns = zip(stored, schema.fields())
            .map(|(values, field)| from_stored(values, field.data_type()));
        let rows = RecordBatch::try_new(Arc::clone(schema), columns.collect::<Result<_, _>>()?)?;
        let outcomes = condition.evaluate(&rows)?.into_array_of_size(rows.num_rows())?;
        let outcomes = as_boolean_array(&outcomes)?;
        Ok(match outcomes.nulls() {
            Some(nulls) => outcomes.values() & nulls.inner(),
            None => outcomes.values().clone(),
        })
    };
    test().map_err(|error| Error::Filter(Box::new(error)))
}
