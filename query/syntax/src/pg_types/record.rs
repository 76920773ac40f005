//! The fields of records. Where a record is NULL, Arrow leaves any value in them.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, StructArray},
    compute::{is_null, nullif},
    error::ArrowError,
};

/// Returns one of the fields of these records, with NULL for each record that is NULL.
pub fn field_values(records: &StructArray, field: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match records.null_count() {
        0 => Ok(Arc::clone(field)),
        _ => nullif(field, &is_null(records)?),
    }
}
