//! `first(value, time)` and `last(value, time)`: the value at the earliest and at the latest time.
//!
//! Rows without a time are ignored. If several rows have the same time, `first` returns the least value and `last`
//! the greatest, so that the result does not depend on the order of rows. With a key in place of the time, they are also the
//! least and the greatest value of types whose order is not Arrow's.

pub(super) mod first_value;
mod leading_rows;

use std::{cmp::Ordering, mem::size_of};

use arrow::{
    array::{Array, ArrayRef, new_empty_array},
    compute::SortOptions,
    datatypes::DataType,
};
use datafusion::common::ScalarValue;

use self::leading_rows::LeadingRows;
use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::Error;

/// Direction in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The earliest time.
    First,
    /// The latest time.
    Last,
}

impl End {
    /// Returns true if a row replaces the current best, given their order by time and then by value.
    fn wins(self, order: Ordering) -> bool {
        match self {
            Self::First => order.is_lt(),
            Self::Last => order.is_gt(),
        }
    }
}

/// Best row so far; its time is NULL if there is none.
#[derive(Clone, Debug)]
struct BestRow {
    value: ScalarValue,
    time: ScalarValue,
}

impl BestRow {
    fn none((value, time): &(DataType, DataType)) -> Result<Self, Error> {
        Ok(Self { value: ScalarValue::try_from(value)?, time: ScalarValue::try_from(time)? })
    }

    fn bytes(&self) -> usize {
        self.value.size() + self.time.size()
    }

    fn offer(&mut self, end: End, columns: &ValuesAndTimes<'_>, row: usize) -> Result<(), Error> {
        let time = ScalarValue::try_from_array(columns.times, row)?;
        let order = if self.time.is_null() { None } else { time.partial_cmp(&self.time) };
        match order {
            Some(Ordering::Equal) => {
                let value = ScalarValue::try_from_array(columns.values, row)?;
                // At equal times, any value replaces NULL, for both functions.
                let better = match value.partial_cmp(&self.value) {
                    _ if value.is_null() => false,
                    _ if self.value.is_null() => true,
                    Some(order) => end.wins(order),
                    None => false,
                };
                if better {
                    self.value = value;
                }
            }
            Some(order) if !end.wins(order) => {}
            _ => {
                self.value = ScalarValue::try_from_array(columns.values, row)?;
                self.time = time;
            }
        }
        // Lists and records would keep the whole batch in memory.
        self.value.compact();
        Ok(())
    }
}

/// Value and time columns of a batch.
struct ValuesAndTimes<'a> {
    values: &'a ArrayRef,
    times: &'a ArrayRef,
}

impl<'a> ValuesAndTimes<'a> {
    fn of(arrays: &'a [ArrayRef]) -> Result<Self, Error> {
        let [values, times] = arrays else { return Err(wrong_arguments()) };
        Ok(Self { values, times })
    }

    /// Returns a comparison of rows by time and then by value, in which NULL values always lose.
    fn order(&self, end: End) -> Result<impl Fn(usize, usize) -> Ordering + use<'_>, Error> {
        let by = |array: &dyn Array| {
            let nulls_first = end == End::Last;
            let options = SortOptions { descending: false, nulls_first };
            arrow::array::make_comparator(array, array, options)
        };
        let (times, values) = (by(self.times)?, by(self.values).ok());
        Ok(move |a, b| {
            let tie = || values.as_ref().map_or(Ordering::Equal, |values| values(a, b));
            times(a, b).then_with(tie)
        })
    }
}

/// Best row of each group. To save copies, only the best row of each group in a batch is converted to a value.
pub(super) struct BestRows {
    end: End,
    /// Arrow types of value and time.
    types: (DataType, DataType),
    none: BestRow,
    groups: Vec<BestRow>,
    /// Size of the values.
    bytes: usize,
    /// Best row of each group in the current batch.
    rows: Vec<Option<usize>>,
    /// Groups that have one.
    touched: Vec<usize>,
}

impl BestRows {
    /// Creates states without groups.
    pub(super) fn new(end: End, types: (DataType, DataType)) -> Result<Self, Error> {
        let (none, groups, rows, touched) = (BestRow::none(&types)?, vec![], vec![], vec![]);
        Ok(Self { end, types, none, groups, bytes: 0, rows, touched })
    }
}

impl GroupStates for BestRows {
    fn fresh(&self) -> Box<dyn GroupStates> {
        let (types, none) = (self.types.clone(), self.none.clone());
        let (groups, rows, touched) = (vec![], vec![], vec![]);
        Box::new(Self { end: self.end, types, none, groups, bytes: 0, rows, touched })
    }

    fn for_many_groups(&self) -> Option<Box<dyn GroupStates>> {
        let (value, time) = self.types.clone();
        let options = SortOptions { descending: self.end == End::Last, nulls_first: false };
        let rows = LeadingRows::new(&[value, time], vec![(1, options), (0, options)])?;
        Some(Box::new(rows))
    }

    fn count(&self) -> usize {
        self.groups.len()
    }

    fn resize(&mut self, count: usize) {
        self.groups.resize(count, self.none.clone());
        self.rows.resize(count, None);
    }

    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let columns = ValuesAndTimes::of(arguments)?;
        let order = columns.order(self.end)?;
        let timed = groups.iter().enumerate().filter(|(row, _)| columns.times.is_valid(*row));
        for (row, group) in timed {
            match &mut self.rows[*group] {
                Some(best) if !self.end.wins(order(row, *best)) => {}
                Some(best) => *best = row,
                none => {
                    *none = Some(row);
                    self.touched.push(*group);
                }
            }
        }
        for group in self.touched.drain(..) {
            let Some(row) = self.rows[group].take() else { continue };
            let best = &mut self.groups[group];
            let before = best.bytes();
            best.offer(self.end, &columns, row)?;
            self.bytes = (self.bytes + best.bytes()).saturating_sub(before);
        }
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.update(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        if count == 0 {
            let (value, time) = &self.types;
            return Ok(vec![new_empty_array(value), new_empty_array(time)]);
        }
        let column = |of: fn(&BestRow) -> &ScalarValue| {
            ScalarValue::iter_to_array(self.groups.iter().take(count).map(|best| of(best).clone()))
        };
        Ok(vec![column(|best| &best.value)?, column(|best| &best.time)?])
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        let gone: usize = self.groups.drain(..count).map(|best| best.bytes()).sum();
        self.bytes = self.bytes.saturating_sub(gone);
        self.rows.truncate(self.groups.len());
        Ok(())
    }

    fn row_states(&self, arguments: &[ArrayRef]) -> Option<Vec<ArrayRef>> {
        Some(arguments.to_vec())
    }

    fn size(&self) -> usize {
        self.bytes + self.rows.capacity() * size_of::<Option<usize>>()
    }
}
