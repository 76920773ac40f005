//! The rows of a block that a reader needs.

use arrow::buffer::BooleanBuffer;

/// Number of rows in a run, which decoders read or skip together.
pub(super) const RUN: usize = u128::BITS as usize;

/// A selection among the rows of a block.
#[derive(Debug)]
pub(super) struct RowMask {
    rows: usize,
    selected: usize,
    /// One bit for each row, the lowest first. Bits after the last row are 0.
    runs: Vec<u128>,
}

/// The part of a [`RowMask`] for up to [`RUN`] rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunMask {
    pub(super) rows: usize,
    bits: u128,
}

impl RowMask {
    /// Selects all rows.
    pub(super) fn all(rows: usize) -> Self {
        let runs = (0..rows).step_by(RUN).map(|start| first_bits(rows - start)).collect();
        Self { rows, selected: rows, runs }
    }

    /// Selects the rows whose bit is set.
    pub(super) fn of(bits: &BooleanBuffer) -> Self {
        let chunks = bits.bit_chunks();
        let mut words = chunks.iter_padded().map(u128::from);
        let mut next = || words.next().unwrap_or(0);
        let runs = (0..bits.len().div_ceil(RUN)).map(|_| next() | next() << u64::BITS).collect();
        Self { rows: bits.len(), selected: bits.count_set_bits(), runs }
    }

    /// Returns the number of rows, selected or not.
    pub(super) const fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the number of selected rows.
    pub(super) const fn selected(&self) -> usize {
        self.selected
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = RunMask> {
        let run = |(at, &bits)| RunMask { rows: RUN.min(self.rows - at * RUN), bits };
        self.runs.iter().enumerate().map(run)
    }

    /// Returns the position of a row among the selected ones; `None` if it is not selected.
    pub(super) fn position_of(&self, row: usize) -> Option<usize> {
        if self.selected == self.rows {
            return (row < self.rows).then_some(row);
        }
        let (earlier, rest) = self.runs.split_at_checked(row / RUN)?;
        let own = rest.first().filter(|bits| *bits >> (row % RUN) & 1 == 1)?;
        let before = earlier.iter().copied().chain([own & first_bits(row % RUN)]);
        Some(before.map(|bits| bits.count_ones() as usize).sum())
    }

    /// Returns the selected ones among the values of all rows.
    pub(super) fn filter<T: Copy>(&self, all: Vec<T>) -> Vec<T> {
        if self.selected == self.rows {
            return all;
        }
        let mut selected = Vec::with_capacity(all.len().min(self.selected + RUN));
        for (run, values) in self.runs().zip(all.chunks(RUN)).filter(|(run, _)| !run.is_empty()) {
            selected.extend_from_slice(values);
            run.filter_last(&mut selected);
        }
        selected
    }
}

impl RunMask {
    pub(super) const fn is_empty(self) -> bool {
        self.bits == 0
    }

    /// Removes the rows that are not selected from `values`, which must end with the values of this run.
    #[expect(clippy::indexing_slicing, reason = "no bit is set after the last row")]
    pub(super) fn filter_last<T: Copy>(self, values: &mut Vec<T>) {
        if self.bits == first_bits(self.rows) {
            return;
        }
        let start = values.len() - self.rows;
        let (mut bits, mut end) = (self.bits, start);
        while bits != 0 {
            values[end] = values[start + bits.trailing_zeros() as usize];
            bits &= bits - 1;
            end += 1;
        }
        values.truncate(end);
    }
}

/// Returns the bits that select the first `rows` rows of a run.
const fn first_bits(rows: usize) -> u128 {
    if rows >= RUN { u128::MAX } else { (1 << rows) - 1 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_mask_selects_the_rows_of_its_bits(
            runs in prop::collection::vec((any::<bool>(), 1..200_usize), 1..8),
            offset in 0..70_usize,
        ) {
            let bits = runs.iter().flat_map(|(bit, times)| vec![*bit; *times]);
            let bits: BooleanBuffer = vec![true; offset].into_iter().chain(bits).chain([true]).collect();
            let bits = bits.slice(offset, bits.len() - offset - 1);
            let (mask, expected) = (RowMask::of(&bits), Vec::from_iter(bits.set_indices()));
            for row in 0..bits.len() + 2 * RUN {
                prop_assert_eq!(mask.position_of(row), expected.binary_search(&row).ok());
            }
            prop_assert_eq!(mask.filter((0..bits.len()).collect()), expected);
        }
    }
}
