//! The values of a column by which a scan orders rows, as integers.

use std::{collections::BinaryHeap, ops::BitXor};

use arrow::{
    array::{Array, AsArray},
    buffer::{BooleanBuffer, NullBuffer, ScalarBuffer},
    datatypes::{
        DataType, Date32Type, Decimal128Type, Int16Type, Int32Type, Int64Type,
        TimestampMicrosecondType,
    },
};

use crate::exact::mask_of;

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

    /// Returns the value with this rank among the rows, counted from 1; `None` if there are fewer rows. No row may be null.
    pub(super) fn nth_best(
        &self,
        rows: &BooleanBuffer,
        rank: usize,
        descending: bool,
    ) -> Option<i128> {
        // Inverting all bits reverses the order.
        let flip = if descending { -1 } else { 0 };
        match &self.values {
            NumberBuffer::Narrow(values) => nth_least(values, rows, rank, flip).map(i128::from),
            NumberBuffer::Wide(values) => nth_least(values, rows, rank, flip.into()),
        }
    }

    /// Returns a bit for each row that is set if its value is at least as good as this one. It is arbitrary for nulls.
    pub(super) fn reaching(&self, worst: i128, descending: bool) -> BooleanBuffer {
        let reaches = |value: i128| if descending { value >= worst } else { value <= worst };
        match &self.values {
            NumberBuffer::Narrow(values) => mask_of(values, |value| reaches(value.into())),
            NumberBuffer::Wide(values) => mask_of(values, reaches),
        }
    }

    /// Returns the value of a row; `None` if it is null.
    pub(super) fn get(&self, row: usize) -> Option<i128> {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)).then(|| self.value(row))
    }
}

/// Returns the value that has this rank if each is combined with `flip` by XOR.
#[expect(clippy::indexing_slicing, reason = "the rows are those of the values")]
fn nth_least<T>(values: &[T], rows: &BooleanBuffer, rank: usize, flip: T) -> Option<T>
where
    T: Copy + Ord + Default + BitXor<Output = T>,
{
    let mut least = BinaryHeap::new();
    let mut offer = |value: &T| {
        let key = *value ^ flip;
        if least.len() < rank {
            least.push(key);
        } else if let Some(mut worst) = least.peek_mut().filter(|worst| key < **worst) {
            *worst = key;
        }
    };
    for (start, end) in rows.set_slices() {
        // Values mostly ascend. If the best come first, few enter the heap.
        match flip == T::default() {
            true => values[start..end].iter().for_each(&mut offer),
            false => values[start..end].iter().rev().for_each(&mut offer),
        }
    }
    least.peek().filter(|_| least.len() == rank).map(|key| *key ^ flip)
}

fn widened<T: Copy + Into<i64>>(values: &[T]) -> NumberBuffer {
    NumberBuffer::Narrow(values.iter().map(|value| (*value).into()).collect())
}
