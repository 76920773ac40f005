//! Result types of administrative functions: one value or row, or a set of them.

use std::marker::PhantomData;

use arrow::array::RecordBatch;
use hypertide_runtime::Error;
use hypertide_system_catalog::typed_row::{
    TypedBatchBuilder, TypedColumn, TypedRow,
    cell_types::{CellType, Text},
};

/// Result type of a function in SQL, with the Rust type that its implementation returns.
pub(crate) trait ResultShape {
    type Output;
    /// True if the result can have any number of rows.
    const IS_SET: bool;

    /// Returns the columns. A single one has the name of the function.
    fn columns(function: &'static str) -> Vec<TypedColumn>;

    /// Converts the result of one call.
    fn batch(function: &'static str, output: Self::Output) -> Result<RecordBatch, Error>;
}

/// An empty text, for a function that has nothing to report.
pub(crate) enum EmptyText {}
/// One value of a [`CellType`].
pub(crate) struct OneValue<T>(PhantomData<T>);
/// Any number of values of a [`CellType`].
pub(crate) struct ValueSet<T>(PhantomData<T>);
/// One [`TypedRow`].
pub(crate) struct OneRow<T>(PhantomData<T>);
/// Any number of [`TypedRow`]s.
pub(crate) struct RowSet<T>(PhantomData<T>);

impl ResultShape for EmptyText {
    type Output = ();
    const IS_SET: bool = false;

    fn columns(function: &'static str) -> Vec<TypedColumn> {
        OneValue::<Text>::columns(function)
    }

    fn batch(function: &'static str, (): ()) -> Result<RecordBatch, Error> {
        OneValue::<Text>::batch(function, String::new())
    }
}

impl<T: CellType> ResultShape for OneValue<T> {
    type Output = T::Value;
    const IS_SET: bool = false;

    fn columns(function: &'static str) -> Vec<TypedColumn> {
        vec![TypedColumn::new::<T>(function)]
    }

    fn batch(function: &'static str, output: Self::Output) -> Result<RecordBatch, Error> {
        ValueSet::<T>::batch(function, vec![output])
    }
}

impl<T: CellType> ResultShape for ValueSet<T> {
    type Output = Vec<T::Value>;
    const IS_SET: bool = true;

    fn columns(function: &'static str) -> Vec<TypedColumn> {
        vec![TypedColumn::new::<T>(function)]
    }

    fn batch(function: &'static str, output: Self::Output) -> Result<RecordBatch, Error> {
        let mut batch = TypedBatchBuilder::new(&Self::columns(function), output.len());
        for value in &output {
            batch.append_cell::<T>(value);
        }
        batch.finish()
    }
}

impl<T: TypedRow> ResultShape for OneRow<T> {
    type Output = T;
    const IS_SET: bool = false;

    fn columns(_function: &'static str) -> Vec<TypedColumn> {
        T::COLUMNS.to_vec()
    }

    fn batch(_function: &'static str, output: Self::Output) -> Result<RecordBatch, Error> {
        T::batch(&[output])
    }
}

impl<T: TypedRow> ResultShape for RowSet<T> {
    type Output = Vec<T>;
    const IS_SET: bool = true;

    fn columns(_function: &'static str) -> Vec<TypedColumn> {
        T::COLUMNS.to_vec()
    }

    fn batch(_function: &'static str, output: Self::Output) -> Result<RecordBatch, Error> {
        T::batch(&output)
    }
}
