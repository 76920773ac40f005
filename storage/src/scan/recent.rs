//! Reads the rows that are still in memory, in the order of their parts.
//!
//! The few rows that an index finds in each part, and the rows of small parts, are gathered into one batch. Other parts are read
//! in slices, without a copy. So are spilled parts, one at a time. Rows that earlier scans found deleted are left out.

mod gather;
mod search;

use std::sync::Arc;

use arrow::{array::RecordBatch, buffer::BooleanBuffer};
use hypertide_proto::{ids::Csn, predicate::Term};

use self::{gather::GatheredRows, search::RowSearch};
use super::Scan;
use crate::{Error, chunk::Rows, segment::BLOCK_ROWS, tombstone::Deletes};

/// Rows from memory that may pass the predicate.
#[derive(Debug)]
pub(super) struct RecentSlice {
    /// Has at least those columns of its parts that the scan still needs.
    pub(super) rows: RecordBatch,
    /// The batches from which the rows come, in order, each with the number of its rows.
    origins: Vec<(PartBatch, usize)>,
    /// The rows that are not known to be deleted; `None` for all.
    pub(super) alive: Option<BooleanBuffer>,
    /// Positions of the predicate's terms that all rows pass.
    pub(super) passed_terms: Vec<usize>,
}

impl RecentSlice {
    /// Returns the commit of each row.
    pub(super) fn commits(&self) -> impl Iterator<Item = u64> {
        self.origins.iter().flat_map(|(batch, count)| std::iter::repeat_n(batch.commit.0, *count))
    }

    /// Counts the rows that the scan has found `deleted` against their batches.
    pub(super) fn count_deleted(
        &self,
        deletes: &Deletes,
        deleted: &BooleanBuffer,
    ) -> Result<(), Error> {
        let mut start = 0;
        for (batch, rows) in &self.origins {
            let count = deleted.slice(start, *rows).count_set_bits();
            start += rows;
            if count > 0 && batch.keeps_finding() {
                let finding = batch.part.start_finding(batch.number);
                deletes.count_in_batch((batch.rows(), batch.commit), finding, count)?;
            }
        }
        Ok(())
    }
}

/// Position of a scan in the parts in memory.
#[derive(Debug, Default)]
pub(super) struct RecentCursor {
    /// Prepared for the first part.
    search: Option<RowSearch>,
    /// The current batch; it may lie past the end of its part.
    batch: Option<PartBatch>,
    /// Number of its rows that were returned in slices.
    sliced_rows: usize,
}

/// One batch of a part.
#[derive(Clone, Debug)]
struct PartBatch {
    commit: Csn,
    part: Arc<Rows>,
    number: usize,
    /// True if the rows were read from a file for this scan. Gathering some would keep all of them in memory.
    is_spilled: bool,
}

impl PartBatch {
    fn rows(&self) -> &RecordBatch {
        self.part.batches.get(self.number).expect("the cursor has checked the number")
    }

    /// Returns false for the reader's own rows, whose commit is not known yet, and for rows that only this scan has in memory.
    fn keeps_finding(&self) -> bool {
        self.commit < Csn(u64::MAX) && !self.is_spilled
    }

    /// Returns the rows that are not known to be deleted; `None` for all.
    fn alive(&self, deletes: Option<&Deletes>) -> Option<BooleanBuffer> {
        deletes?.alive_in_batch(self.part.finding(self.number).filter(|_| self.keeps_finding())?)
    }
}

impl Scan {
    /// Returns the next rows from memory, with the columns for the predicate and for `more` terms.
    pub(super) fn next_recent_slice(
        &mut self,
        more: &[Term],
    ) -> Result<Option<RecentSlice>, Error> {
        let RecentCursor { search, batch, sliced_rows } = &mut self.cursor;
        let mut gathered: Option<(GatheredRows, Vec<usize>)> = None;
        let terms = [self.request.predicate.terms.as_slice(), more];
        if batch.is_none() && self.recent.as_slice().is_empty() {
            return Ok(None);
        }
        let search = &*search.get_or_insert_with(|| RowSearch::new(&self.request.predicate.terms));
        let mut parts =
            self.recent.by_ref().filter(|(_, part)| part.has_rows() && search.may_find_in(part));
        while let Some(batch) = current_batch(batch, &mut parts, &terms)? {
            let alive = batch.alive(self.blocks.deletes());
            let is_searched = *sliced_rows == 0 && !batch.is_spilled;
            let found = if is_searched { search.find_rows(batch, alive.as_ref()) } else { None };
            let is_first = gathered.is_none();
            let is_done = found.is_some_and(|found| {
                let start = || {
                    let passed = search.decided_terms(batch);
                    let is_needed = |name: &str| self.blocks.needs_column(name, &passed, more);
                    (GatheredRows::like(batch, is_needed), passed)
                };
                found.is_empty() || gathered.get_or_insert_with(start).0.add_rows(batch, &found)
            });
            match is_done {
                true => batch.number += 1,
                false if is_first => return Ok(Some(next_slice(batch, sliced_rows, alive))),
                false => break,
            }
        }
        let Some((gathered, passed_terms)) = gathered else { return Ok(None) };
        let (rows, origins) = gathered
            .finish()
            .map_err(|error| Error::Invalid(format!("cannot copy rows: {error}")))?;
        Ok(Some(RecentSlice { rows, origins, alive: None, passed_terms }))
    }
}

/// Returns the current batch, which is the first of a later part after the end of its own.
fn current_batch<'a>(
    batch: &'a mut Option<PartBatch>,
    parts: &mut impl Iterator<Item = (Csn, Arc<Rows>)>,
    terms: &[&[Term]],
) -> Result<Option<&'a mut PartBatch>, Error> {
    batch.take_if(|batch| batch.number == batch.part.batches.len());
    while batch.is_none()
        && let Some((commit, part)) = parts.next()
    {
        let is_spilled = part.spilled.is_some();
        let part = match &part.spilled {
            Some(spilled) => spilled.read_for(terms)?.map(|rows| part.with_batches(vec![rows])),
            None => Some(part),
        };
        *batch = part.map(|part| PartBatch { commit, part, number: 0, is_spilled });
    }
    Ok(batch.as_mut())
}

/// Returns the rows of a batch from `start` on, at most as many as a block has, and moves past them.
fn next_slice(
    batch: &mut PartBatch,
    start: &mut usize,
    alive: Option<BooleanBuffer>,
) -> RecentSlice {
    let count = batch.rows().num_rows();
    let rows = batch.rows().slice(*start, BLOCK_ROWS.min(count - *start));
    let alive = alive.map(|alive| alive.slice(*start, rows.num_rows()));
    let origins = vec![(batch.clone(), rows.num_rows())];
    *start += rows.num_rows();
    if *start == count {
        *start = 0;
        batch.number += 1;
    }
    RecentSlice { rows, origins, alive, passed_terms: Vec::new() }
}
