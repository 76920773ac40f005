//! Scans with a list of blocks prepared in advance: read in a given order, or without the blocks that zone maps answer.

use std::{cmp::Ordering, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch},
    buffer::BooleanBuffer,
    compute::filter_record_batch,
    datatypes::SchemaRef,
};
use hypertide_proto::predicate::{Term, Value};
use serde::{Deserialize, Serialize};

use super::{
    BLOCKS_A_CALL, Candidate, Progress, Scan,
    blocks::{RowChoice as _, requested},
    latest::Use,
    since::PassingShare,
    top::{self, BestRows},
};
use crate::{Error, exact, segment::Segment};

/// Statistics requested for a column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// Name of the column.
    pub column: String,
    /// True to request the least and the greatest value.
    pub extremes: bool,
    /// True to request the sum.
    pub sum: bool,
}

/// Statistics of the rows that zone maps answered.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// Number of rows.
    pub rows: u64,
    /// Statistics of the requested columns, in the order of the request.
    pub columns: Vec<ColumnAnswer>,
}

/// Statistics of one column.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ColumnAnswer {
    /// Number of null rows.
    pub nulls: u64,
    /// Least value; `None` if all rows are null or it was not requested.
    pub min: Option<Value>,
    /// Greatest value; `None` if all rows are null or it was not requested.
    pub max: Option<Value>,
    /// Sum; 0 if it was not requested.
    pub sum: i128,
}

impl Scan {
    /// Reads the blocks in order of the best value that they may hold of a column, after the recent rows. The rows
    /// themselves are not sorted: the reader sorts them, and uses [`Scan::narrow`] to exclude rows that are no longer
    /// useful. Call this before taking the first batch.
    #[must_use]
    pub fn ordered(mut self, column: &str, descending: bool) -> Self {
        let blocks = self.blocks_of_interest();
        self.progress = Progress::Listed(top::ranked(blocks, column, descending));
        if descending {
            // Later commits usually hold later times.
            self.recent.as_mut_slice().reverse();
        }
        self
    }

    /// Excludes rows that fail one of these terms from now on, and skips blocks with only such rows. Replaces the terms
    /// of earlier calls.
    pub fn narrow(&mut self, terms: Vec<Term>) {
        self.narrowed = terms;
    }

    /// Sets the definitions of the predicate's columns: their types and the values of older rows. With them the
    /// predicate is exact even for segments that lack a column.
    #[must_use]
    pub fn knowing(mut self, columns: SchemaRef) -> Self {
        self.blocks.know(columns);
        self
    }

    /// Removes all blocks from the scan that zone maps answer completely, and returns their statistics. These are the
    /// blocks whose rows are all visible, not deleted and pass the predicate, and whose requested statistics are exact.
    /// Call this before taking the first batch.
    pub fn answer(&mut self, asked: &[Asked]) -> Answer {
        let columns = vec![ColumnAnswer::default(); asked.len()];
        let mut answer = Answer { rows: 0, columns };
        let mut left = Vec::new();
        for (candidate, block) in self.blocks_of_interest() {
            let segment = &candidate.segment;
            let told = if self.passes_whole(segment, block) {
                asked.iter().map(|asked| told(segment, block, asked)).collect::<Option<Vec<_>>>()
            } else {
                None
            };
            match told.and_then(|told| answer.with(told)) {
                Some(wider) => {
                    let rows = segment.block_rows(block);
                    answer = Answer { rows: answer.rows + rows.end - rows.start, ..wider };
                    self.pass_over(segment, block);
                }
                None => left.push((None, candidate, block)),
            }
        }
        // The last block in the list is read first.
        left.reverse();
        self.progress = Progress::Listed(left);
        answer
    }

    /// Returns true if all rows of a block are visible, not deleted, and pass the predicate.
    fn passes_whole(&self, segment: &Segment, block: usize) -> bool {
        let snapshot = self.request.snapshot;
        let visible = segment.block_csn_range(block).is_some_and(|(_, max)| max <= snapshot);
        let passes = |term: &Term| {
            let zone = segment.block_zone(block, &term.column);
            zone.is_some_and(|zone| exact::all_pass(&term.test, zone))
        };
        visible
            && self.blocks.share_since(segment, Some(block)) == PassingShare::All
            && self.blocks.text_filters.is_empty()
            && !self.blocks.may_delete(segment, block)
            && self.request.predicate.terms.iter().all(passes)
    }

    /// Returns all blocks that may hold a matching row.
    pub(super) fn blocks_of_interest(&mut self) -> Vec<(Candidate, usize)> {
        let segments: Vec<Arc<Segment>> = self.segments.iter().map(Arc::clone).collect();
        let mut found = Vec::new();
        for segment in segments {
            let Some(candidate) = self.candidate(segment) else { continue };
            for block in 0..candidate.segment.block_count() {
                if self.may_hold(&candidate, block) {
                    found.push((candidate.clone(), block));
                }
            }
        }
        found
    }

    /// Prepares the list of blocks, in their natural order.
    pub(super) fn listed(mut self) -> Self {
        let blocks = self.blocks_of_interest().into_iter().rev();
        self.progress =
            Progress::Listed(blocks.map(|(candidate, block)| (None, candidate, block)).collect());
        self
    }

    /// Returns the next rows of a scan with a prepared list of blocks.
    pub(super) fn advance_listed(&mut self) -> Result<Option<RecordBatch>, Error> {
        for _ in 0..BLOCKS_A_CALL {
            let terms = self.useful_terms();
            let read = match self.next_recent_slice(&terms)? {
                Some(slice) => {
                    let rows = self.blocks.select(&slice, &terms, &mut self.stats)?;
                    self.of_use(rows)?
                }
                None => {
                    let Progress::Listed(blocks) = &mut self.progress else { return Ok(None) };
                    let Some((_, candidate, block)) = blocks.pop() else { return Ok(None) };
                    self.read_listed(&candidate, block)?
                }
            };
            if read.is_some() {
                return Ok(read);
            }
        }
        Ok(Some(RecordBatch::new_empty(Arc::clone(&self.request.columns))))
    }

    fn read_listed(
        &mut self,
        candidate: &Candidate,
        block: usize,
    ) -> Result<Option<RecordBatch>, Error> {
        if !self.may_hold_narrowed(candidate, block) {
            return Ok(None);
        }
        let place = candidate.at(block);
        let terms = self.useful_terms();
        if let Some(best) = &mut self.best {
            return self.blocks.read_chosen(&place, &terms, Some(best), &mut self.stats);
        }
        let use_of = match &mut self.finder {
            Some(finder) => finder.use_of(&place, &mut self.blocks, &mut self.stats)?,
            None => Use::Unknown,
        };
        match use_of {
            Use::None => {
                self.pass_over(&candidate.segment, block);
                Ok(None)
            }
            Use::Runs(mut runs) if self.row_test.is_none() => {
                self.blocks.read_chosen(&place, &terms, Some(&mut runs), &mut self.stats)
            }
            Use::Runs(_) | Use::Unknown => {
                let rows = self.blocks.read(&place, &terms, &mut self.stats)?;
                self.of_use(rows)
            }
        }
    }

    /// Returns the terms beside the predicate that a row must pass to be useful.
    fn useful_terms(&self) -> Vec<Term> {
        self.narrowed.iter().cloned().chain(self.best.as_ref().and_then(BestRows::term)).collect()
    }

    /// Selects the useful rows, if the scan looks for the first rows of an order or for the last rows of each key.
    fn of_use(&mut self, rows: Option<RecordBatch>) -> Result<Option<RecordBatch>, Error> {
        let rows = match (rows, &self.row_test) {
            (Some(rows), Some(test)) => select_rows(&rows, test(&rows)?)?,
            (rows, _) => rows,
        };
        let Some(rows) = rows else { return Ok(None) };
        let useful = match (&self.finder, &mut self.best) {
            (Some(finder), _) => finder.useful(&rows)?,
            (None, Some(best)) => {
                let values = best.by().map(|name| requested(&rows, name)).transpose()?;
                Some(best.useful(&BooleanBuffer::new_set(rows.num_rows()), values))
            }
            (None, None) => None,
        };
        let Some(useful) = useful else { return Ok(Some(rows)) };
        select_rows(&rows, useful)
    }

    /// Counts a skipped block.
    fn pass_over(&mut self, segment: &Segment, block: usize) {
        self.stats.blocks_skipped += 1;
        self.stats.bytes_skipped += self.blocks.bytes_of(segment, block);
    }

    /// Returns true if a block may still hold a useful row; otherwise counts it as skipped.
    pub(super) fn may_hold_narrowed(&mut self, candidate: &Candidate, block: usize) -> bool {
        let segment = &candidate.segment;
        let passes = |term: &Term| {
            let zone = segment.block_zone(block, &term.column);
            zone.is_none_or(|zone| term.test.may_pass(zone))
        };
        let may = self.useful_terms().iter().all(passes);
        if !may {
            self.pass_over(segment, block);
        }
        may
    }
}

/// Returns the rows whose bit is set, if there are any.
fn select_rows(rows: &RecordBatch, selected: BooleanBuffer) -> Result<Option<RecordBatch>, Error> {
    let kept = (selected.count_set_bits() > 0)
        .then(|| filter_record_batch(rows, &BooleanArray::new(selected, None)));
    kept.transpose().map_err(|error| Error::Invalid(format!("cannot select rows: {error}")))
}

/// Returns the requested statistics from a block's zone map; `None` if they are not all exact.
fn told(segment: &Segment, block: usize, asked: &Asked) -> Option<ColumnAnswer> {
    let zone = segment.block_zone(block, &asked.column)?;
    let mut told = ColumnAnswer { nulls: zone.nulls, ..ColumnAnswer::default() };
    if asked.extremes && zone.nulls < zone.rows {
        let (min, max) = segment.block_extremes(block, &asked.column)?;
        if [min, max].into_iter().any(is_ambiguous) {
            return None;
        }
        told.min = Some(min.clone());
        told.max = Some(max.clone());
    }
    if asked.sum {
        told.sum = segment.block_sum(block, &asked.column)?;
    }
    Some(told)
}

/// Returns true if a value is equal to others with different bits: zeros and NaN.
fn is_ambiguous(value: &Value) -> bool {
    matches!(value, Value::Float(float) if float.is_nan() || *float == 0.0)
}

impl Answer {
    /// Adds the statistics of more rows; `None` if they cannot be combined.
    fn with(&self, told: Vec<ColumnAnswer>) -> Option<Self> {
        let columns = self.columns.iter().zip(told).map(|(all, more)| all.with(more));
        Some(Self { rows: self.rows, columns: columns.collect::<Option<_>>()? })
    }

    /// Combines the statistics of two sets of rows; `None` if a sum overflows 128 bits.
    #[must_use]
    pub fn and(self, other: Self) -> Option<Self> {
        if self.columns.is_empty() {
            return Some(Self { rows: self.rows + other.rows, ..other });
        }
        if other.columns.is_empty() {
            return Some(Self { rows: self.rows + other.rows, ..self });
        }
        let rows = self.rows + other.rows;
        Some(Self { rows, ..self.with(other.columns)? })
    }
}

impl ColumnAnswer {
    fn with(&self, more: Self) -> Option<Self> {
        Some(Self {
            nulls: self.nulls + more.nulls,
            min: edge(self.min.as_ref(), more.min, Ordering::is_lt)?,
            max: edge(self.max.as_ref(), more.max, Ordering::is_gt)?,
            sum: self.sum.checked_add(more.sum)?,
        })
    }
}

/// Returns the winner of two values; `None` if they cannot be compared.
fn edge(
    one: Option<&Value>,
    other: Option<Value>,
    wins: fn(Ordering) -> bool,
) -> Option<Option<Value>> {
    let (Some(one), Some(candidate)) = (one, &other) else {
        return Some(one.cloned().or(other));
    };
    let other_wins = wins(candidate.compare(one)?);
    Some(if other_wins { other } else { Some(one.clone()) })
}
