//! Reads the rows that are still in memory, in the order of their parts.
//!
//! The few rows that an index finds in each part, and the rows of small parts, are gathered into one batch. Other parts are read
//! in slices, without a copy. So are spilled parts, one at a time.

mod gather;
mod search;

use std::sync::Arc;

use arrow::array::RecordBatch;
use hypertide_proto::{ids::Csn, predicate::Term};

use self::{gather::GatheredRows, search::RowSearch};
use super::Scan;
use crate::{Error, chunk::Rows, segment::BLOCK_ROWS};

/// Rows from memory that may pass the predicate.
#[derive(Debug)]
pub(super) struct RecentSlice {
    /// Has at least those columns of its parts that the scan still needs.
    pub(super) rows: RecordBatch,
    /// Commit of each row, or a single one for all.
    commits: Vec<u64>,
    /// Positions of the predicate's terms that all rows pass.
    pub(super) passed_terms: Vec<usize>,
}

impl RecentSlice {
    /// Returns the commit of each row.
    pub(super) fn commits(&self) -> impl Iterator<Item = u64> {
        self.commits.iter().copied().cycle().take(self.rows.num_rows())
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
            let found =
                if *sliced_rows == 0 && !batch.is_spilled { search.find_rows(batch) } else { None };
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
                false if is_first => return Ok(Some(next_slice(batch, sliced_rows))),
                false => break,
            }
        }
        let Some((gathered, passed_terms)) = gathered else { return Ok(None) };
        let (rows, commits) = gathered
            .finish()
            .map_err(|error| Error::Invalid(format!("cannot copy rows: {error}")))?;
        Ok(Some(RecentSlice { rows, commits, passed_terms }))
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
fn next_slice(batch: &mut PartBatch, start: &mut usize) -> RecentSlice {
    let count = batch.rows().num_rows();
    let rows = batch.rows().slice(*start, BLOCK_ROWS.min(count - *start));
    *start += rows.num_rows();
    if *start == count {
        *start = 0;
        batch.number += 1;
    }
    RecentSlice { rows, commits: vec![batch.commit.0], passed_terms: Vec::new() }
}
