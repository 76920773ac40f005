//! Converts rows to the form in which chunk stores keep them.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::{Field, Schema},
};
use hypertide_proto::schema::stored_type;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::stored_form::to_stored;

/// Converts the columns that chunk stores keep in another type. The names of columns and dictionaries of texts stay.
pub fn stored_rows(rows: &RecordBatch) -> Result<RecordBatch, Error> {
    let schema = rows.schema();
    let is_stored = |field: &Arc<Field>| stored_type(field.data_type()) == *field.data_type();
    if schema.fields().iter().all(is_stored) {
        return Ok(rows.clone());
    }
    let columns = rows.columns().iter().map(to_stored).collect::<Result<Vec<_>, _>>()?;
    let fields = schema.fields().iter().zip(&columns);
    let fields = fields
        .map(|(field, column)| field.as_ref().clone().with_data_type(column.data_type().clone()));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(schema, columns, &options)?)
}
