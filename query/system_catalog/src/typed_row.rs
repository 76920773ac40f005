//! Typed rows of system tables and of the results of admin functions. A missing or mistyped cell does not compile.
//!
//! ```text
//! typed_row! {
//!     /// Row of `pg_tablespace`.
//!     pub(crate) struct TablespaceRow {
//!         oid: Oid,
//!         spcname: Name,
//!         spcowner: Oid = oid::ROLE,      // equal in all rows, so it is no field of the struct
//!         spcoptions: Option<TextArray>,
//!     }
//! }
//!
//! let row = TablespaceRow { oid: 1663, spcname: "pg_default".into(), spcoptions: None };
//! let batch: RecordBatch = TablespaceRow::batch(&[row])?;
//! let columns: &[TypedColumn] = TablespaceRow::COLUMNS;
//! ```
//!
//! The types of columns are those of [`cell_types`] and need no import. Only an `Option` can be NULL. The code for each row
//! type is one call for each column; all else is shared.

pub mod cell_types;

use std::sync::Arc;

use arrow::{
    array::{ArrayBuilder, RecordBatch, make_builder},
    datatypes::{Field, Schema},
};
use cell_types::{CellType, OutOfRange};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};

/// SQLSTATE for a number that does not fit into its column.
const NUMERIC_VALUE_OUT_OF_RANGE: &str = "22003";

/// Declares a struct whose fields are columns, and implements [`TypedRow`] for it.
#[macro_export]
macro_rules! typed_row {
    ($(#[$meta:meta])* $vis:vis struct $name:ident { $($columns:tt)* }) => {
        typed_row!(@next [$(#[$meta])* $vis struct $name] [] [] $($columns)*);
    };
    // The two lists collect the fields, and all columns with references to their values.
    (@next $head:tt $fields:tt [$($all:tt)*]
        $column:ident: $kind:ident $(<$inner:ident>)? = $value:expr $(, $($rest:tt)*)?
    ) => {
        typed_row!(@next $head $fields
            [$($all)* ($column, typed_row!(@type $kind $($inner)?), &$value)] $($($rest)*)?);
    };
    (@next $head:tt [$($fields:tt)*] [$($all:tt)*]
        $(#[$doc:meta])* $column:ident: $kind:ident $(<$inner:ident>)? $(, $($rest:tt)*)?
    ) => {
        typed_row!(@next $head
            [$($fields)* ($(#[$doc])* $column, typed_row!(@type $kind $($inner)?))]
            [$($all)* ($column, typed_row!(@type $kind $($inner)?), $column)] $($($rest)*)?);
    };
    (@next [$(#[$meta:meta])* $vis:vis struct $name:ident]
        [$(($(#[$doc:meta])* $field:ident, $field_type:ty))*]
        [$(($column:ident, $column_type:ty, $value:expr))*]
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[$doc])* $vis $field: $crate::typed_row::CellValue<$field_type>,)*
        }

        impl $crate::typed_row::TypedRow for $name {
            const COLUMNS: &[$crate::typed_row::TypedColumn] = &[$(
                $crate::typed_row::TypedColumn::new::<$column_type>(stringify!($column))
            ),*];

            fn append_to(&self, batch: &mut $crate::typed_row::TypedBatchBuilder) {
                let Self { $($field),* } = self;
                $(batch.append_cell::<$column_type>($value);)*
            }
        }
    };
    (@type Option $kind:ident) => { Option<typed_row!(@type $kind)> };
    (@type $kind:ident) => { $crate::typed_row::cell_types::$kind };
}

pub use typed_row;

/// Rust type of the values in a column of type `T`.
pub type CellValue<T> = <T as CellType>::Value;

/// A row that [`typed_row!`] declared.
pub trait TypedRow: Sized {
    /// The columns, in order.
    const COLUMNS: &[TypedColumn];

    /// Appends one cell for each column, in order.
    fn append_to(&self, batch: &mut TypedBatchBuilder);

    /// Converts rows to a record batch. Fails if a number does not fit into its column.
    fn batch(rows: &[Self]) -> Result<RecordBatch, Error> {
        let mut batch = TypedBatchBuilder::new(Self::COLUMNS, rows.len());
        for row in rows {
            row.append_to(&mut batch);
        }
        batch.finish()
    }
}

/// Name and type of a column.
#[derive(Clone, Copy, Debug)]
pub struct TypedColumn {
    pub name: &'static str,
    pub pg_type: PgType,
    /// See [`CellType::IS_DEFINITION`].
    pub is_definition: bool,
}

impl TypedColumn {
    pub const fn new<T: CellType>(name: &'static str) -> Self {
        Self { name, pg_type: T::PG_TYPE, is_definition: T::IS_DEFINITION }
    }

    /// Returns the Arrow field. Its metadata holds PostgreSQL's type if Arrow's does not imply it, as for `name`.
    pub fn field(&self) -> Field {
        let plain = Field::new(self.name, catalog().arrow_type(self.pg_type), true);
        match PgType::of_arrow_field(&plain) == self.pg_type {
            true => plain,
            false => self.pg_type.field(self.name, plain.data_type().clone()),
        }
    }
}

/// Builds a record batch row by row, from cells in the order of the columns.
pub struct TypedBatchBuilder {
    schema: Schema,
    columns: Vec<Box<dyn ArrayBuilder>>,
    /// Position of the column of the next cell.
    next: usize,
    /// The first number that did not fit, with the position of its column.
    overflow: Option<(usize, OutOfRange)>,
}

impl TypedBatchBuilder {
    /// Creates a builder with room for so many rows.
    pub fn new(columns: &[TypedColumn], rows: usize) -> Self {
        let fields: Vec<Field> = columns.iter().map(TypedColumn::field).collect();
        let columns = fields.iter().map(|field| make_builder(field.data_type(), rows)).collect();
        Self { schema: Schema::new(fields), columns, next: 0, overflow: None }
    }

    /// Appends a value to the next column, whose type must be `T`.
    pub fn append_cell<T: CellType>(&mut self, value: &T::Value) {
        let column = self.columns.get_mut(self.next).expect("the position wraps around");
        if let Err(number) = T::append(Some(value), column.as_mut()) {
            self.overflow.get_or_insert((self.next, number));
        }
        self.next = (self.next + 1) % self.columns.len();
    }

    /// Returns the batch. Fails if a number did not fit into its column.
    pub fn finish(mut self) -> Result<RecordBatch, Error> {
        if let Some((at, OutOfRange(number))) = self.overflow {
            let name = self.schema.field(at).name();
            let message = format_args!("value {number} is out of range for column \"{name}\"");
            return Err(Error::of(NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let arrays = self.columns.iter_mut().map(ArrayBuilder::finish).collect();
        Ok(RecordBatch::try_new(Arc::new(self.schema), arrays)?)
    }
}

/// Converts a count, size or id to the value of an integer cell. SQL has no greater integers than those of `bigint`, so a
/// greater number appears as its maximum.
pub fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use arrow::util::display::{ArrayFormatter, FormatOptions};

    use super::*;

    typed_row! {
        struct SampleRow {
            name: Name,
            kind: Char = 'r',
            width: Option<Int2>,
            keys: Option<Int2Array>,
        }
    }

    #[test]
    fn fields_and_constants_fill_their_columns() {
        let rows = [
            SampleRow { name: "a".into(), width: Some(7), keys: None },
            SampleRow { name: "b".into(), width: None, keys: Some(vec![1, 2]) },
        ];
        let batch = SampleRow::batch(&rows).unwrap();
        let options = FormatOptions::new().with_null("NULL");
        let columns = batch.schema_ref().fields().iter().zip(batch.columns());
        let shown = columns.map(|(field, column)| {
            let cells = ArrayFormatter::try_new(column, &options).unwrap();
            let oid = PgType::of_arrow_field(field).oid;
            format!("{} {oid}: {} {}", field.name(), cells.value(0), cells.value(1))
        });
        assert_eq!(
            shown.collect::<Vec<_>>(),
            ["name 19: a b", "kind 18: r r", "width 21: 7 NULL", "keys 1005: NULL [1, 2]"]
        );
    }

    #[test]
    fn a_number_that_does_not_fit_is_an_error() {
        for (width, keys, column) in
            [(Some(32_768), None, "width"), (None, Some(vec![32_768]), "keys")]
        {
            let error =
                SampleRow::batch(&[SampleRow { name: "a".into(), width, keys }]).unwrap_err();
            let expected = format!("value 32768 is out of range for column \"{column}\"");
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }
}
