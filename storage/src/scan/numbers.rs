//! The values of a column by which a scan orders rows, as integers.

use arrow::{
    array::{Array, AsArray},
    buffer::{BooleanBuffer, NullBuffer, ScalarBuffer},
    datatypes::{
        DataType, Date32Type, Decimal128Type, Int16Type, Int32Type, Int64Type,
        TimestampMicrosecondType,
    },
};

/// The values of an integer, decimal, timestamp or date column. In columns of other types, all rows count as null.
#[derive(Debug)]
pub(super) struct NumberColumn {
    values: NumberBuffer,
    nulls: Option<NullBuffer>,
}

#[derive(Debug)]
enum NumberBuffer {
    Narrow(ScalarBuffer<i64>),
    Wide(ScalarBuffer<i128>),
}

impl NumberColumn {
    pub(super) fn of(array: &dyn Array) -> Self {
        use NumberBuffer::{Narrow, Wide};
        let values = match array.data_type() {
            DataType::Int16 => widened(array.as_primitive::<Int16Type>().values()),
            DataType::Int32 => widened(array.as_primitive::<Int32Type>().values()),
            DataType::Date32 => widened(array.as_primitive::<Date32Type>().values()),
            DataType::Int64 => Narrow(array.as_primitive::<Int64Type>().values().clone()),
            DataType::Timestamp(..) => {
                Narrow(array.as_primitive::<TimestampMicrosecondType>().values().clone())
            }
            DataType::Decimal128(..) => {
                Wide(array.as_primitive::<Decimal128Type>().values().clone())
            }
            _ => {
                let values = Narrow(vec![0; array.len()].into());
                return Self { values, nulls: Some(NullBuffer::new_null(array.len())) };
            }
        };
        Self { values, nulls: array.nulls().cloned() }
    }

    /// Returns those of the rows that are not null.
    pub(super) fn present(&self, rows: &BooleanBuffer) -> BooleanBuffer {
        self.nulls.as_ref().map_or_else(|| rows.clone(), |nulls| rows & nulls.inner())
    }

    /// Returns the value of a row that is not null.
    #[expect(clippy::indexing_slicing, reason = "callers pass rows of this column")]
    pub(super) fn value(&self, row: usize) -> i128 {
        match &self.values {
            NumberBuffer::Narrow(values) => values[row].into(),
            NumberBuffer::Wide(values) => values[row],
        }
    }

    /// Returns the value of a row; `None` if it is null.
    pub(super) fn get(&self, row: usize) -> Option<i128> {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)).then(|| self.value(row))
    }
}

fn widened<T: Copy + Into<i64>>(values: &[T]) -> NumberBuffer {
    NumberBuffer::Narrow(values.iter().map(|value| (*value).into()).collect())
}
