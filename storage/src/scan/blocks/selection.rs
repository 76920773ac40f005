//! The rows of a block or batch that no test has excluded so far.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, BooleanArray, BooleanBufferBuilder},
    buffer::BooleanBuffer,
    compute::{FilterBuilder, FilterPredicate},
};
use hypertide_proto::predicate::Test;

use crate::{Error, exact};

/// The remaining rows of a batch.
#[derive(Debug)]
pub(super) struct RowSelection {
    pub(super) rows: usize,
    /// One bit per row; `None` if all rows remain.
    mask: Option<BooleanBuffer>,
    /// Number of remaining rows. Each step of a scan asks for it.
    count: usize,
}

impl RowSelection {
    pub(super) const fn all(rows: usize) -> Self {
        Self { rows, mask: None, count: rows }
    }

    pub(super) fn and(&mut self, mask: &BooleanBuffer) {
        let joined = match self.mask.take() {
            Some(before) => &before & mask,
            None => mask.clone(),
        };
        self.count = joined.count_set_bits();
        // A mask that excludes nothing only costs time.
        self.mask = (self.count < self.rows).then_some(joined);
    }

    /// Excludes the rows whose value fails a test. Looks only at the remaining ones, which pays if they are few.
    pub(super) fn test_each(&mut self, test: &Test, values: &ArrayRef) -> Result<(), Error> {
        let passed = exact::passing(test, &self.filter().apply(values)?);
        if passed.false_count() > 0 {
            let bits = self.bits();
            let kept = bits.set_indices().zip(passed.values()).filter(|(_, passes)| *passes);
            let kept: Vec<_> = kept.map(|(row, _)| row..row + 1).collect();
            self.and(&mask_of(self.rows, &kept));
        }
        Ok(())
    }

    /// Returns one bit per row, set if the row remains.
    pub(super) fn bits(&self) -> BooleanBuffer {
        self.mask.clone().unwrap_or_else(|| BooleanBuffer::new_set(self.rows))
    }

    pub(super) const fn count(&self) -> usize {
        self.count
    }

    /// Prepares taking the remaining rows from each column.
    pub(super) fn filter(&self) -> RowFilter {
        let Some(mask) = &self.mask else { return RowFilter::Adjacent(0..self.rows) };
        if let Some((start, end)) = mask.set_slices().next()
            && end - start == self.count
        {
            return RowFilter::Adjacent(start..end);
        }
        let mask = BooleanArray::new(mask.clone(), None);
        RowFilter::Scattered(FilterBuilder::new(&mask).optimize().build())
    }
}

/// The rows to take from columns.
#[derive(Debug)]
pub(super) enum RowFilter {
    /// These are taken without copying.
    Adjacent(Range<usize>),
    Scattered(FilterPredicate),
}

impl RowFilter {
    pub(super) fn apply(&self, array: &ArrayRef) -> Result<ArrayRef, Error> {
        match self {
            Self::Adjacent(rows) if rows.len() == array.len() => Ok(Arc::clone(array)),
            Self::Adjacent(rows) => Ok(array.slice(rows.start, rows.len())),
            Self::Scattered(filter) => filter
                .filter(array)
                .map_err(|error| Error::Invalid(format!("cannot filter rows: {error}"))),
        }
    }
}

/// Returns one bit per row, set within these sorted ranges.
pub(super) fn mask_of(rows: usize, ranges: &[Range<usize>]) -> BooleanBuffer {
    let mut bits = BooleanBufferBuilder::new(rows);
    for range in ranges {
        bits.append_n(range.start.saturating_sub(bits.len()), false);
        bits.append_n(range.len(), true);
    }
    bits.append_n(rows.saturating_sub(bits.len()), false);
    bits.finish()
}
