//! Applies the predicate and the deletes of a scan to rows in memory.

use std::sync::Arc;

use arrow::{array::RecordBatch, buffer::BooleanBuffer};
use hypertide_proto::{ids::Csn, predicate::Term};

use super::{
    Blocks,
    columns::{assemble, older},
    selection::RowSelection,
};
use crate::{
    Error, exact,
    scan::{ScanStats, recent::RecentSlice},
};

impl Blocks {
    /// Returns true if [`Blocks::select`] reads this column of rows that pass some terms already.
    pub(in crate::scan) fn needs_column(
        &self,
        name: &str,
        passed: &[usize],
        more: &[Term],
    ) -> bool {
        self.deletes.is_some()
            || self.columns.column_with_name(name).is_some()
            || self.terms_except(passed).chain(more).any(|term| term.column == name)
            || self.text_filters.iter().any(|filter| filter.column.name() == name)
            || self.since.as_ref().is_some_and(|since| since.column == name)
    }

    fn terms_except(&self, passed: &[usize]) -> impl Iterator<Item = &Term> {
        let terms = self.terms.iter().enumerate();
        terms.filter(|(at, _)| !passed.contains(at)).map(|(_, term)| term)
    }

    /// Returns the rows of an in-memory batch that are not deleted and pass the predicate and `more`; `None` if there
    /// are none.
    pub(in crate::scan) fn select(
        &self,
        slice: &RecentSlice,
        more: &[Term],
        stats: &mut ScanStats,
    ) -> Result<Option<RecordBatch>, Error> {
        let batch = &slice.rows;
        let rows = batch.num_rows();
        let mut left = RowSelection::all(rows);
        slice.alive.iter().for_each(|alive| left.and(alive));
        for term in self.terms_except(&slice.passed_terms).chain(more) {
            match batch.column_by_name(&term.column) {
                Some(array) => left.and(exact::passing(&term.test, array).values()),
                None if !self.older_pass(term)? => left.and(&BooleanBuffer::new_unset(rows)),
                None => {}
            }
        }
        if let Some(since) = self.since.as_ref().filter(|_| left.count() > 0) {
            let times = batch.column_by_name(&since.column).ok_or_else(|| since.no_time())?;
            left.and(&since.passing(times, slice.commits().map(Csn))?);
        }
        if let Some(deletes) = self.deletes.as_ref().filter(|_| left.count() > 0) {
            let column = |name: &str| Ok(batch.column_by_name(name).map(Arc::clone));
            let kept =
                deletes.kept(&slice.commits().collect::<Vec<_>>(), Some(&left.bits()), column)?;
            if let Some(kept) = kept {
                slice.count_deleted(deletes, &(&left.bits() & &!kept.values()))?;
                left.and(kept.values());
            }
        }
        self.filter_recent_texts(batch, &mut left)?;
        stats.rows_skipped += (rows - left.count()) as u64;
        if left.count() == 0 {
            return Ok(None);
        }
        let (rows, filter) = (left.count(), left.filter());
        let arrays = self.columns.fields().iter().map(|field| {
            let found = batch.column_by_name(field.name());
            found.map_or_else(|| older(field, rows), |array| filter.apply(array))
        });
        assemble(self.chunk, &self.columns, arrays.collect::<Result<_, _>>()?, rows).map(Some)
    }
}
