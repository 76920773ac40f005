//! Aggregates that combine two values to one again and again: sums, AND, OR.

use std::mem::size_of;

use arrow::{
    array::{Array, ArrayRef},
    datatypes::DataType,
};

use super::group_states::GroupStates;
use crate::{
    Error,
    functions::{Output, Value},
};

/// Value so far of each group; `None` for a group without values.
pub(super) struct Fold<T, F> {
    values: Vec<Option<T>>,
    combine: F,
    /// Arrow type of arguments, states and results.
    data_type: DataType,
}

/// A value that can be folded.
pub(super) trait Folded: for<'a> Value<'a> + Output + Clone + Send + Sync + 'static {}

impl<T: for<'a> Value<'a> + Output + Clone + Send + Sync + 'static> Folded for T {}

impl<T: Folded, F> Fold<T, F> {
    /// Creates states without groups.
    pub(super) const fn new(data_type: DataType, combine: F) -> Self {
        Self { values: Vec::new(), combine, data_type }
    }
}

impl<T: Folded, F> GroupStates for Fold<T, F>
where
    F: Fn(T, T) -> Result<T, Error> + Clone + Send + Sync + 'static,
{
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self::new(self.data_type.clone(), self.combine.clone()))
    }

    fn count(&self) -> usize {
        self.values.len()
    }

    fn resize(&mut self, count: usize) {
        self.values.resize(count, None);
    }

    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let [column] = arguments else { return Err(wrong_arguments()) };
        let values = T::open(column.as_ref()).ok_or_else(wrong_arguments)?;
        let nulls = column.logical_nulls();
        // Chunks are sorted by series and time, so a group mostly has many rows in sequence. Their total stays in a register.
        let mut next = 0;
        for run in groups.chunk_by(usize::eq) {
            let rows = next..next + run.len();
            next = rows.end;
            let present =
                rows.filter(|row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row)));
            let mut present = present.map(|row| T::value(&values, row, false));
            let total = &mut self.values[run[0]];
            if let Some(first) = total.take().or_else(|| present.next()) {
                *total = Some(present.try_fold(first, &self.combine)?);
            }
        }
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.update(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        let mut builder = T::builder(count);
        for value in self.values.iter().take(count) {
            T::append(&mut builder, value.clone());
        }
        Ok(vec![T::finish(builder, &self.data_type)?])
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.values.drain(..count);
        Ok(())
    }

    fn row_states(&self, arguments: &[ArrayRef]) -> Option<Vec<ArrayRef>> {
        Some(arguments.to_vec())
    }

    fn size(&self) -> usize {
        self.values.capacity() * size_of::<Option<T>>()
    }
}

/// Error for a plan that calls an aggregate function with other types than it was made for.
pub(super) fn wrong_arguments() -> Error {
    Error::of("XX000", "an aggregate function has arguments of a wrong type")
}
