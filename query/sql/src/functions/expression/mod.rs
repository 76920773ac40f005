//! Expressions that PostgreSQL's catalog does not list as functions: ARRAY[...], elements, fields, ANY and ALL over arrays,
//! GREATEST and LEAST, and the check of scalar subqueries.
//!
//! The planner calls them by name. They are kernels like all others, so that data nodes compute them as well.

mod extreme;
mod list;
mod quantified;

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use arrow::array::{ArrayRef, AsArray, Int64Array};

use super::{Arguments, Function};
use crate::{Error, pg_types::record::field_values};

/// Tables of the family, one a file.
pub(super) const FUNCTIONS: &[&[Function]] =
    &[FIELD_AND_ROW, extreme::FUNCTIONS, list::FUNCTIONS, quantified::FUNCTIONS];

const FIELD_AND_ROW: &[Function] = &[
    Function::new("record_field", record_field).takes_null(),
    Function::new("single_row", single_row).takes_null(),
    // The result of a function has no field metadata, unlike a column.
    Function::new("without_metadata", |args| args.array(0)).takes_null(),
    Function::new("row_count", row_count),
    // Fails with its argument as the message.
    Function::new("refuse_null", |args| {
        args.unary(|message: &str| Err::<bool, _>(Error::of("22004", message)))
    })
    .volatile(),
    Function::new("row_serial", row_serial).volatile(),
];

/// Returns rising numbers that no other row has. Unlike `row_number`, it lets filters pass and needs no single stream.
fn row_serial(args: &Arguments) -> Result<ArrayRef, Error> {
    static NEXT: AtomicI64 = AtomicI64::new(0);
    let rows = args.rows() as i64;
    let first = NEXT.fetch_add(rows, Ordering::Relaxed);
    Ok(Arc::new(Int64Array::from_iter_values(first..first + rows)))
}

/// Returns a field of a record; the second argument is its position, from 0.
fn record_field(args: &Arguments) -> Result<ArrayRef, Error> {
    let record = args.array(0)?;
    let at = args.reader::<i32>(1)?.value(0);
    let field = record
        .as_struct_opt()
        .and_then(|records| Some((records, records.columns().get(usize::try_from(at).ok()?)?)));
    let Some((records, field)) = field else {
        return Err(Error::of("XX000", format_args!("record has no field {at}")));
    };
    Ok(field_values(records, field)?)
}

/// Returns the first argument, the value of a scalar subquery, if the subquery has no more than one row. The second argument
/// is the number of its rows.
fn single_row(args: &Arguments) -> Result<ArrayRef, Error> {
    let rows = args.reader::<Option<i64>>(1)?;
    match (0..args.rows()).any(|row| rows.value(row).is_some_and(|rows| rows > 1)) {
        true => Err(Error::of(
            "21000",
            "more than one row returned by a subquery used as an expression",
        )),
        false => args.array(0),
    }
}

/// Returns a number of rows, the value of a clause such as LIMIT. The second argument is the name of the clause.
fn row_count(args: &Arguments) -> Result<ArrayRef, Error> {
    let clause = args.reader::<&str>(1)?.value(0);
    args.unary(|rows: i64| match rows {
        0.. => Ok(rows),
        _ => {
            let state = if clause == "LIMIT" { "2201W" } else { "2201X" };
            Err(Error::of(state, format_args!("{clause} must not be negative")))
        }
    })
}

#[cfg(test)]
mod tests;
