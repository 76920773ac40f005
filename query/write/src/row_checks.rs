//! Checks the constraints that every row of a table must satisfy before it is written.

use arrow::{
    array::{Array, AsArray, RecordBatch},
    datatypes::{DataType, Date32Type, TimestampMicrosecondType},
};
use hypertide_meta::catalog::{Rule, Table, TableKind};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{
    calendar::{DATE_END, DATE_MIN},
    datetime_parse,
    pg_type::PgType,
    text_input::fit_text,
};

/// Checks rows whose columns are exactly the table's.
pub fn check_rows(table: &Table, rows: &RecordBatch) -> Result<(), Error> {
    for (column, array) in table.columns.columns.iter().zip(rows.columns()) {
        if array.null_count() > 0 && (!column.nullable || is_time(table, &column.name)) {
            return Err(null_in(table, &column.name));
        }
        check_values(column, array.as_ref())?;
    }
    Ok(())
}

fn is_time(table: &Table, column: &str) -> bool {
    let TableKind::Hypertable(hypertable) = &table.kind else { return false };
    let rule = |rule: &Rule| matches!(rule, Rule::Time { .. });
    hypertable
        .dimensions
        .iter()
        .any(|dimension| rule(&dimension.rule) && dimension.column == column)
}

/// Returns the error for a NULL in a column that does not allow it.
pub fn null_in(table: &Table, column: &str) -> Error {
    if is_time(table, column) {
        let message =
            format_args!("null value in column \"{column}\" violates not-null constraint");
        return Error::of("23502", message)
            .on_column(table, column)
            .with_hint("Columns used for time partitioning cannot be NULL.");
    }
    let name = &table.name;
    let message = format_args!(
        "null value in column \"{column}\" of relation \"{name}\" violates not-null constraint"
    );
    Error::of("23502", message).on_column(table, column)
}

/// Checks constraints of a type that its Arrow type does not express.
fn check_values(column: &Column, array: &dyn Array) -> Result<(), Error> {
    match (column.column_type.without_precision(), array.data_type()) {
        (ColumnType::Varchar(length), DataType::Utf8) => {
            let array = array.as_string::<i32>();
            // If all texts together are short enough, each of them is.
            if array.value_data().len() > length as usize {
                for text in array.iter().flatten() {
                    fit_text(text, PgType::of_column(column.column_type), false)?;
                }
            }
        }
        (ColumnType::Timestamp | ColumnType::TimestampTz, DataType::Timestamp(..)) => {
            let array = array.as_primitive::<TimestampMicrosecondType>();
            for micros in
                array.iter().flatten().filter(|micros| !matches!(*micros, i64::MIN | i64::MAX))
            {
                datetime_parse::in_range(micros)
                    .map_err(|_| Error::of("22008", "timestamp out of range"))?;
            }
        }
        (ColumnType::Date, DataType::Date32) => {
            let in_range = |days: i32| {
                (DATE_MIN..DATE_END).contains(&days) || matches!(days, i32::MIN | i32::MAX)
            };
            if !array.as_primitive::<Date32Type>().iter().flatten().all(in_range) {
                return Err(Error::of("22008", "date out of range"));
            }
        }
        _ => {}
    }
    Ok(())
}
