//! The kernel that computes `ctid`.
//!
//! Rows have no lasting place in a chunk store, so an address is a hash of the row. It is a cryptographic one, because a collision
//! would let a DELETE take a wrong row.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, StringArray},
    row::{RowConverter, SortField},
};
use sha2::{Digest as _, Sha256};

use super::enum_labels::conversion;
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::catalog::Procedure,
};

/// `(number among identical rows, column, …)`: a text of the form `(a,b)`, which differs if any byte of an argument does.
pub(crate) static ROW_ADDRESS: Procedure = conversion(9201, "row_address", 'i');

pub(super) const FUNCTIONS: &[Function] = &[Function::new("row_address", row_address).takes_null()];

fn row_address(args: &Arguments) -> Result<ArrayRef, Error> {
    let columns = (0..args.count()).map(|at| args.array(at)).collect::<Result<Vec<_>, _>>()?;
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
    let rows = RowConverter::new(fields.collect())?.convert_columns(&columns)?;
    let addresses = rows.iter().map(|row| {
        let hash = Sha256::digest(row.as_ref());
        let ([first, second, ..], _) = hash.as_chunks() else { unreachable!("it has 32 bytes") };
        format!("({},{})", u64::from_be_bytes(*first), u64::from_be_bytes(*second))
    });
    Ok(Arc::new(StringArray::from_iter_values(addresses)))
}
