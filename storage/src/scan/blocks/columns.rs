//! The requested columns of a scan: their types, and their values in rows that are older than the column.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, BinaryArray, Int32Array, RecordBatch, RecordBatchOptions, StringArray,
        new_null_array,
    },
    compute,
    datatypes::{DataType, Field, SchemaRef},
};
use hypertide_proto::{
    ids::ChunkId,
    schema::{OLDER_BYTES_KEY, OLDER_ROWS_KEY},
};

use crate::{Error, batch};

/// Returns a column by which a scan chooses among rows.
pub(in crate::scan) fn requested<'a>(
    rows: &'a RecordBatch,
    name: &str,
) -> Result<&'a ArrayRef, Error> {
    rows.column_by_name(name).ok_or_else(|| not_requested(name))
}

pub(super) fn not_requested(column: &str) -> Error {
    Error::Invalid(format!("column \"{column}\" orders the rows but was not requested"))
}

/// Returns the result type of a column: a dictionary of the stored type if requested.
pub(super) fn wanted_type(field: &Field, stored: &DataType) -> DataType {
    match field.data_type() {
        DataType::Dictionary(key, value) if **key == DataType::Int32 && **value == *stored => {
            field.data_type().clone()
        }
        _ => stored.clone(),
    }
}

pub(super) fn as_dictionary(stored: &DataType) -> DataType {
    match stored {
        DataType::Utf8 | DataType::Binary => {
            DataType::Dictionary(Box::new(DataType::Int32), Box::new(stored.clone()))
        }
        other => other.clone(),
    }
}

/// Returns the column for rows that were written before it was added: null, or the declared value for older rows.
pub(crate) fn older(field: &Field, rows: usize) -> Result<ArrayRef, Error> {
    let name = field.name();
    if let Some(text) = field.metadata().get(OLDER_BYTES_KEY) {
        let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
        let bytes = bytes.map_err(|_| {
            Error::Invalid(format!("column \"{name}\": invalid bytes for older rows"))
        })?;
        return Ok(Arc::new(BinaryArray::new_repeated(bytes, rows)));
    }
    let Some(text) = field.metadata().get(OLDER_ROWS_KEY) else {
        return Ok(new_null_array(field.data_type(), rows));
    };
    let failed = |error| {
        Error::Invalid(format!(
            "column \"{name}\": cannot convert the value of older rows: {error}"
        ))
    };
    let one = compute::cast(&StringArray::from(vec![text.as_str()]), field.data_type());
    let one = one.map_err(failed)?;
    if one.null_count() > 0 {
        let what = format!("column \"{name}\": invalid value for older rows: {text}");
        return Err(Error::Invalid(what));
    }
    compute::take(&one, &Int32Array::from_value(0, rows), None).map_err(failed)
}

/// Builds a batch with exactly the requested schema.
pub(super) fn assemble(
    chunk: ChunkId,
    columns: &SchemaRef,
    mut arrays: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch, Error> {
    for (field, array) in columns.fields().iter().zip(&mut arrays) {
        let (stored, wanted) = (array.data_type(), field.data_type());
        if stored == wanted {
            continue;
        }
        if *wanted == wanted_type(field, batch::plain_type(stored)) {
            *array = compute::cast(array, wanted)
                .map_err(|error| Error::Invalid(format!("chunk {chunk}: {error}")))?;
            continue;
        }
        let column = field.name();
        return Err(Error::Invalid(format!(
            "chunk {chunk} stores column \"{column}\" as {stored}, but {wanted} was requested"
        )));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::clone(columns), arrays, &options)
        .map_err(|error| Error::Invalid(format!("chunk {chunk}: {error}")))
}
