//! Collects the values of a group as a list, for functions such as `array_agg`, `string_agg` and `percentile_cont`.

use std::{cmp::Ordering, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, ListArray, UInt64Array, make_comparator, new_empty_array},
    buffer::{NullBuffer, OffsetBuffer, ScalarBuffer},
    compute::{SortOptions, cast, concat, take},
    datatypes::{DataType, Field, Float64Type, Int64Type},
};

use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::Error;

/// Rows of all groups, in the order in which they came.
pub(super) struct Collected {
    /// Arrow types of the arguments: the values, and the key by which they are ordered, if there is one.
    types: Vec<DataType>,
    /// True if only one of several rows with the same key counts.
    distinct: bool,
    /// Arguments, batch by batch.
    batches: Vec<Vec<ArrayRef>>,
    /// Group of each row.
    groups: Vec<usize>,
    count: usize,
}

impl Collected {
    /// Creates states without groups.
    pub(super) const fn new(types: Vec<DataType>, distinct: bool) -> Self {
        Self { types, distinct, batches: Vec::new(), groups: Vec::new(), count: 0 }
    }

    /// Returns all rows of an argument.
    fn column(&self, at: usize) -> Result<ArrayRef, Error> {
        let parts = self.batches.iter().filter_map(|batch| batch.get(at));
        let parts: Vec<&dyn Array> = parts.map(AsRef::as_ref).collect();
        Ok(match (parts.as_slice(), self.types.get(at)) {
            ([], Some(data_type)) => new_empty_array(data_type),
            _ => concat(&parts)?,
        })
    }

    /// Returns the positions of the rows of the first groups, group by group, and the number of rows of each.
    fn rows_by_group(&self, count: usize) -> (Vec<u64>, Vec<usize>) {
        let own = || self.groups.iter().enumerate().filter(|(_, group)| **group < count);
        let mut lengths = vec![0; count];
        for (_, group) in own() {
            lengths.get_mut(*group).into_iter().for_each(|length| *length += 1);
        }
        let mut next: Vec<usize> = lengths
            .iter()
            .scan(0, |start, length| Some(std::mem::replace(start, *start + length)))
            .collect();
        let mut rows = vec![0; lengths.iter().sum()];
        for (row, group) in own() {
            if let Some(place) = next.get_mut(*group) {
                rows.get_mut(*place).into_iter().for_each(|slot| *slot = row as u64);
                *place += 1;
            }
        }
        (rows, lengths)
    }
}

/// Orders the rows of each group by their keys. With `distinct`, only the first of equal ones remains.
fn sort_rows(
    rows: Vec<u64>,
    lengths: &mut [usize],
    keys: &ArrayRef,
    distinct: bool,
) -> Result<Vec<u64>, Error> {
    if let Some(ranks) = ranks_of(keys)? {
        let ranked = |row: u64| (*ranks.get(row as usize).expect("each row has a key"), row);
        return Ok(sort_groups(rows.into_iter().map(ranked), lengths, distinct, |a, b| {
            a.0.cmp(&b.0)
        }));
    }
    let order = make_comparator(keys, keys, SortOptions { descending: false, nulls_first: false })?;
    let compare = |a: &((), u64), b: &((), u64)| order(a.1 as usize, b.1 as usize);
    Ok(sort_groups(rows.into_iter().map(|row| ((), row)), lengths, distinct, compare))
}

/// Returns integers in the order of keys that are numbers or times, and never NULL. They sort several times faster.
fn ranks_of(keys: &ArrayRef) -> Result<Option<ScalarBuffer<i64>>, Error> {
    let own = keys.data_type();
    Ok(if keys.null_count() > 0 {
        None
    } else if own.is_floating() {
        // This is the order of `f64::total_cmp`, as Arrow has it.
        let rank = |bits: i64| if bits < 0 { bits ^ i64::MAX } else { bits };
        let floats = cast(keys, &DataType::Float64)?;
        let floats = floats.as_primitive::<Float64Type>().values().iter();
        Some(floats.map(|float| rank(float.to_bits().cast_signed())).collect())
    } else if own.is_signed_integer() || matches!(own, DataType::Timestamp(..) | DataType::Date32) {
        Some(cast(keys, &DataType::Int64)?.as_primitive::<Int64Type>().values().clone())
    } else {
        None
    })
}

/// Does the work of [`sort_rows`] for rows that come with a key each.
fn sort_groups<K>(
    mut rows: impl ExactSizeIterator<Item = (K, u64)>,
    lengths: &mut [usize],
    distinct: bool,
    compare: impl Fn(&(K, u64), &(K, u64)) -> Ordering,
) -> Vec<u64> {
    let (mut sorted, mut own) = (Vec::with_capacity(rows.len()), Vec::new());
    for length in lengths {
        own.extend(rows.by_ref().take(*length));
        own.sort_by(&compare);
        if distinct {
            own.dedup_by(|a, b| compare(a, b).is_eq());
        }
        *length = own.len();
        sorted.extend(own.drain(..).map(|(_, row)| row));
    }
    sorted
}

impl GroupStates for Collected {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self::new(self.types.clone(), self.distinct))
    }

    fn count(&self) -> usize {
        self.count
    }

    fn resize(&mut self, count: usize) {
        self.count = count;
    }

    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        if arguments.len() != self.types.len() {
            return Err(wrong_arguments());
        }
        self.batches.push(arguments.to_vec());
        self.groups.extend_from_slice(groups);
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let mut columns = Vec::with_capacity(states.len());
        for (at, state) in states.iter().enumerate() {
            let lists = state.as_list_opt::<i32>().ok_or_else(wrong_arguments)?;
            let (mut parts, mut owners) = (Vec::new(), Vec::new());
            for (row, group) in groups.iter().enumerate().filter(|(row, _)| lists.is_valid(*row)) {
                let Range { start, end } = bounds(lists, row);
                parts.extend(start as u64..end as u64);
                owners.extend(std::iter::repeat_n(*group, end - start));
            }
            columns.push(take(lists.values(), &UInt64Array::from(parts), None)?);
            if at == 0 {
                self.groups.append(&mut owners);
            }
        }
        self.batches.push(columns);
        Ok(())
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        let (mut rows, mut lengths) = self.rows_by_group(count);
        let columns = (0..self.types.len()).map(|at| self.column(at));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        if let Some(keys) = columns.get(1) {
            rows = sort_rows(rows, &mut lengths, keys, self.distinct)?;
        }
        let rows = UInt64Array::from(rows);
        let offsets = OffsetBuffer::from_lengths(lengths.iter().copied());
        let nulls = NullBuffer::from_iter(lengths.iter().map(|length| *length > 0));
        let lists = columns.iter().map(|column| {
            let field = Arc::new(Field::new_list_field(column.data_type().clone(), true));
            let values = take(column, &rows, None)?;
            let lists = ListArray::try_new(field, offsets.clone(), values, Some(nulls.clone()))?;
            Ok(Arc::new(lists) as ArrayRef)
        });
        lists.collect()
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.count -= count;
        if self.count == 0 {
            self.batches.clear();
            self.groups.clear();
            return Ok(());
        }
        let kept = self.groups.iter().enumerate().filter(|(_, group)| **group >= count);
        let rows = UInt64Array::from_iter_values(kept.map(|(row, _)| row as u64));
        let columns = (0..self.types.len()).map(|at| Ok(take(&self.column(at)?, &rows, None)?));
        self.batches = vec![columns.collect::<Result<_, Error>>()?];
        self.groups.retain(|group| *group >= count);
        self.groups.iter_mut().for_each(|group| *group -= count);
        Ok(())
    }

    fn size(&self) -> usize {
        let arrays = self.batches.iter().flatten().map(|array| array.get_array_memory_size());
        arrays.sum::<usize>() + self.groups.capacity() * size_of::<usize>()
    }
}

/// Returns the positions of a list's elements.
fn bounds(lists: &ListArray, row: usize) -> Range<usize> {
    let start = lists.value_offsets().get(row).map_or(0, |start| start.unsigned_abs() as usize);
    start..start + lists.value_length(row).unsigned_abs() as usize
}

#[cfg(test)]
mod tests {
    use arrow::array::Float64Array;
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn ranks_have_the_order_of_their_keys(floats in vec(prop::num::f64::ANY, 2), kind in 0..4_usize) {
            let kinds = [DataType::Float64, DataType::Float32, DataType::Int16, DataType::Int64];
            let keys = cast(&Float64Array::from(floats), &kinds[kind]).unwrap();
            let order = make_comparator(&keys, &keys, SortOptions::default()).unwrap();
            let expected = (keys.null_count() == 0).then(|| order(0, 1));
            prop_assert_eq!(ranks_of(&keys).unwrap().map(|ranks| ranks[0].cmp(&ranks[1])), expected);
        }
    }
}
