//! The first row of each group in an order, kept in Arrow arrays. A million groups then need no allocation each.

use std::{cmp::Ordering, sync::Arc};

use arrow::{
    array::{
        Array as _, ArrayRef, AsArray as _, BooleanArray, DynComparator, UInt64Array,
        make_comparator, new_null_array,
    },
    buffer::BooleanBuffer,
    compute::{SortOptions, interleave, take_arrays},
    datatypes::DataType,
};

use crate::{
    Error,
    functions::aggregate::{fold::wrong_arguments, group_states::GroupStates},
};

/// The number of a piece, and that of a row in it.
type RowPlace = (usize, usize);

/// Place of the groups that have no row.
const NO_ROW: RowPlace = (0, 0);
/// Rows that a piece counts as at least, so that many small ones are combined.
const PIECE_ROWS_MIN: usize = 64;
/// Rows that the pieces may have beyond two for each group.
const SPARE_ROWS: usize = 512;

/// States that consist of the leading row of each group. Of rows that tie, the one that arrives first leads.
///
/// - The first piece is one row of NULLs. Each other piece holds the rows of a batch that led their groups at its end.
/// - Rows that have lost the lead are dropped when they are the majority.
pub(super) struct LeadingRows {
    /// The columns to sort by.
    order: Vec<(usize, SortOptions)>,
    /// True if a further column of the states tells which groups have a row. Without it, rows whose last column is NULL do
    /// not count.
    has_flag: bool,
    pieces: Vec<Vec<ArrayRef>>,
    piece_rows: usize,
    piece_bytes: usize,
    /// The leading row of each group.
    places: Vec<RowPlace>,
}

#[expect(
    clippy::indexing_slicing,
    reason = "groups, pieces and columns are numbered below their counts"
)]
impl LeadingRows {
    /// Creates states without groups; `None` for lists and records, whose types may differ from batch to batch in details.
    pub(super) fn new(types: &[DataType], order: Vec<(usize, SortOptions)>) -> Option<Self> {
        let is_flat = |own: &DataType| !own.is_nested() && !own.is_null();
        let nulls = || types.iter().map(|own| new_null_array(own, 1)).collect();
        types.iter().all(is_flat).then(|| Self::empty(nulls(), order))
    }

    fn empty(nulls: Vec<ArrayRef>, order: Vec<(usize, SortOptions)>) -> Self {
        let pieces = vec![nulls];
        Self { order, has_flag: false, pieces, piece_rows: 0, piece_bytes: 0, places: Vec::new() }
    }

    /// Lets all rows count, and adds the flag to the states.
    pub(super) fn with_flag(self) -> Self {
        Self { has_flag: true, ..self }
    }

    /// Adds the rows whose bit is set in `counted`, or all.
    fn offer_rows(
        &mut self,
        columns: &[ArrayRef],
        groups: &[usize],
        counted: Option<&BooleanBuffer>,
    ) -> Result<(), Error> {
        let own = self.pieces.len();
        let mut comparators: Vec<Option<DynComparator>> = (0..=own).map(|_| None).collect();
        let mut changed = Vec::new();
        for (row, group) in groups.iter().copied().enumerate() {
            if counted.is_some_and(|counted| !counted.value(row)) {
                continue;
            }
            let (piece, leader) = self.places[group];
            if (piece, leader) != NO_ROW {
                if self.order.is_empty() {
                    continue;
                }
                let compare = match &mut comparators[piece] {
                    Some(compare) => compare,
                    none => {
                        let others = self.pieces.get(piece).map_or(columns, Vec::as_slice);
                        none.insert(self.comparator(columns, others)?)
                    }
                };
                if compare(row, leader).is_ge() {
                    continue;
                }
            }
            if piece != own {
                changed.push(group);
            }
            self.places[group] = (own, row);
        }
        self.keep_leaders(columns, &changed)
    }

    fn comparator(&self, one: &[ArrayRef], other: &[ArrayRef]) -> Result<DynComparator, Error> {
        let keys = self
            .order
            .iter()
            .map(|(at, options)| make_comparator(&one[*at], &other[*at], *options));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        Ok(Box::new(move |a, b| {
            keys.iter().map(|key| key(a, b)).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        }))
    }

    /// Copies the rows of a batch that lead these groups into a new piece.
    fn keep_leaders(&mut self, columns: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        if groups.is_empty() {
            return Ok(());
        }
        let rows = groups.iter().enumerate();
        let rows =
            rows.map(|(new, group)| std::mem::replace(&mut self.places[*group].1, new) as u64);
        let piece = take_arrays(columns, &UInt64Array::from_iter_values(rows), None)?;
        self.push_piece(piece);
        self.drop_overtaken()
    }

    fn push_piece(&mut self, piece: Vec<ArrayRef>) {
        self.piece_rows += piece[0].len().max(PIECE_ROWS_MIN);
        self.piece_bytes +=
            piece.iter().map(|column| column.get_array_memory_size()).sum::<usize>();
        self.pieces.push(piece);
    }

    /// Combines the leading rows into one piece, if most rows are others.
    fn drop_overtaken(&mut self) -> Result<(), Error> {
        if !self.places.is_empty() && self.piece_rows <= 2 * self.places.len() + SPARE_ROWS {
            return Ok(());
        }
        let leaders = self.gather_rows(self.places.len())?;
        self.pieces.truncate(1);
        self.piece_rows = 0;
        self.piece_bytes = 0;
        self.push_piece(leaders);
        let places = self.places.iter_mut().enumerate();
        places.filter(|(_, place)| **place != NO_ROW).for_each(|(row, place)| *place = (1, row));
        Ok(())
    }

    fn gather_rows(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        (0..self.pieces[0].len()).map(|column| self.gather_column(column, count)).collect()
    }

    /// Returns one column of the first groups.
    fn gather_column(&self, column: usize, count: usize) -> Result<ArrayRef, Error> {
        let pieces: Vec<_> = self.pieces.iter().map(|piece| piece[column].as_ref()).collect();
        Ok(interleave(&pieces, &self.places[..count])?)
    }
}

impl GroupStates for LeadingRows {
    fn fresh(&self) -> Box<dyn GroupStates> {
        let nulls = self.pieces.first().expect("the row of NULLs stays").clone();
        Box::new(Self { has_flag: self.has_flag, ..Self::empty(nulls, self.order.clone()) })
    }

    fn count(&self) -> usize {
        self.places.len()
    }

    fn resize(&mut self, count: usize) {
        self.places.resize(count, NO_ROW);
    }

    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let nulls = arguments.last().ok_or_else(wrong_arguments)?.nulls();
        self.offer_rows(
            arguments,
            groups,
            nulls.filter(|_| !self.has_flag).map(|nulls| nulls.inner()),
        )
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        if !self.has_flag {
            return self.update(states, groups);
        }
        let (flags, columns) = states.split_last().ok_or_else(wrong_arguments)?;
        let flags = flags.as_boolean_opt().ok_or_else(wrong_arguments)?;
        self.offer_rows(columns, groups, Some(flags.values()))
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        let mut columns = self.gather_rows(count)?;
        if self.has_flag {
            let flags = self.places.iter().take(count).map(|place| *place != NO_ROW);
            columns.push(Arc::new(BooleanArray::new(flags.collect(), None)));
        }
        Ok(columns)
    }

    fn results(&self, count: usize) -> Result<ArrayRef, Error> {
        self.gather_column(0, count)
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.places.drain(..count);
        // An aggregate that spills relies on getting its memory back.
        self.places.shrink_to(2 * self.places.len());
        self.drop_overtaken()
    }

    fn row_states(&self, arguments: &[ArrayRef]) -> Option<Vec<ArrayRef>> {
        (!self.has_flag).then(|| arguments.to_vec())
    }

    fn size(&self) -> usize {
        self.piece_bytes + self.places.capacity() * size_of::<RowPlace>()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, StringArray};
    use proptest::{collection::vec, option, prelude::*};

    use super::*;
    use crate::functions::aggregate::first_last::{BestRows, End};

    const GROUPS: usize = 30;

    proptest! {
        #[test]
        fn arrays_hold_the_same_rows_as_single_values(
            batches in vec(vec((0..GROUPS, option::of("[ab]{0,2}"), option::of(0..9_i64)), 0..12), 0..40),
            is_last: bool,
        ) {
            let end = if is_last { End::Last } else { End::First };
            let mut single = BestRows::new(end, (DataType::Utf8, DataType::Int64)).unwrap();
            let mut arrays = single.for_many_groups().unwrap();
            for (number, rows) in batches.iter().enumerate() {
                let groups: Vec<usize> = rows.iter().map(|row| row.0).collect();
                let values: StringArray = rows.iter().map(|row| row.1.clone()).collect();
                let times: Int64Array = rows.iter().map(|row| row.2).collect();
                let columns: [ArrayRef; 2] = [Arc::new(values), Arc::new(times)];
                for states in [&mut single as &mut dyn GroupStates, arrays.as_mut()] {
                    states.resize(GROUPS);
                    states.update(&columns, &groups).unwrap();
                    states.remove(number % 3).unwrap();
                }
                let count = single.count();
                prop_assert_eq!(arrays.states(count).unwrap(), single.states(count).unwrap());
            }
        }
    }
}
