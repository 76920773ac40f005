//! Coverage of a continuous aggregate, and the split of a read between its store and the chunks of its source.

use hypertide_proto::{ids::Csn, time::TimeRange};
use serde::{Deserialize, Serialize};

use super::{CaggView, RangeLog};
use crate::catalog::{Catalog, Chunk};

/// The share of the source's rows that the store of a continuous aggregate holds.
///
/// - The covered ranges consist of whole buckets, are disjoint and ascend.
/// - For a live chunk and a bucket that is covered up to `c`, the store's rows merge to the partial of the chunk's rows that
///   were visible at `c`.
/// - In a bucket that is not covered, the store's rows of live chunks mean nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Coverage {
    pub(super) covered: Vec<(TimeRange, Csn)>,
    /// Buckets whose partials were written or dropped lately. A fold with an older snapshot must not commit there.
    pub(super) rewritten: RangeLog<64>,
}

/// Buckets for which a chunk of the source has to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketRead {
    /// Whole buckets; they may reach beyond the chunk.
    pub buckets: TimeRange,
    /// The rows committed after this CSN add to the chunk's partials in the store. With `None`, all rows replace them.
    pub since: Option<Csn>,
}

/// Uncommitted changes of the reading transaction to one chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnChanges {
    /// True if it has written rows.
    pub has_rows: bool,
    /// Bounds of the times of the rows that it has deleted.
    pub erased: Option<TimeRange>,
}

/// The coverage of a continuous aggregate without a row for it.
pub(super) static NO_COVERAGE: Coverage =
    Coverage { covered: Vec::new(), rewritten: RangeLog::new() };

impl Coverage {
    /// Returns the covered ranges in order, each with the CSN up to which it is covered.
    #[must_use]
    pub fn ranges(&self) -> &[(TimeRange, Csn)] {
        &self.covered
    }

    /// Splits a range into ascending pieces, each with the CSN up to which it is covered.
    #[must_use]
    pub fn split_range(&self, range: TimeRange) -> Vec<(TimeRange, Option<Csn>)> {
        let first = self.covered.partition_point(|(covered, _)| covered.end() <= range.start());
        let mut pieces = Vec::new();
        let mut next = range.start();
        for (covered, csn) in self.covered.iter().skip(first) {
            let Some(common) = covered.intersection(&range) else { break };
            pieces.extend(TimeRange::new(next, common.start()).map(|gap| (gap, None)));
            pieces.push((common, Some(*csn)));
            next = common.end();
        }
        pieces.extend(TimeRange::new(next, range.end()).map(|gap| (gap, None)));
        pieces
    }

    /// Covers a range up to `csn`.
    pub(super) fn cover(&mut self, range: TimeRange, csn: Csn) {
        self.uncover(range);
        self.covered.push((range, csn));
        self.covered.sort_unstable();
    }

    /// Ends the coverage of whole buckets.
    pub(super) fn uncover(&mut self, range: TimeRange) {
        let outside = self.covered.iter().flat_map(|(old, csn)| {
            let before = TimeRange::new(old.start(), old.end().min(range.start()));
            let after = TimeRange::new(old.start().max(range.end()), old.end());
            before.into_iter().chain(after).map(|rest| (rest, *csn))
        });
        self.covered = outside.collect();
    }

    pub(crate) fn is_valid(&self) -> bool {
        let ascends = self.covered.is_sorted_by(|one, next| one.0.end() <= next.0.start());
        ascends && self.rewritten.is_valid()
    }
}

impl CaggView<'_> {
    /// Returns the buckets for which a chunk of the source has to be read, disjoint and ascending. For all other buckets, the
    /// store's rows of that chunk are complete. Buckets that start below the floor are left out.
    ///
    /// `widen` extends a range to whole buckets. It is not called for a chunk that is folded completely.
    pub fn chunk_reads<E>(
        &self,
        chunk: &Chunk,
        own: OwnChanges,
        widen: impl Fn(TimeRange) -> Result<TimeRange, E>,
    ) -> Result<Vec<BucketRead>, E> {
        if own == OwnChanges::default() && self.has_folded(chunk, TimeRange::ALL) {
            return Ok(Vec::new());
        }
        let all = widen(chunk.time())?;
        let hidden = self.cagg.floor.and_then(|floor| TimeRange::new(all.start(), floor));
        let start = hidden.map(&widen).transpose()?.map_or(all.start(), |hidden| hidden.end());
        let shown = TimeRange::new(start, all.end());
        let mut reads = Vec::new();
        for (buckets, since) in shown.into_iter().flat_map(|shown| self.coverage.split_range(shown))
        {
            let Some(csn) = since else {
                reads.push(BucketRead { buckets, since });
                continue;
            };
            let own_erased = own.erased.and_then(|erased| erased.intersection(&buckets));
            let erased = chunk.erased.changed_after(buckets, csn).chain(own_erased);
            let erased = erased.map(&widen).collect::<Result<_, E>>()?;
            let has_new_rows = own.has_rows || chunk.last_csn > csn;
            let pieces = split_at_erased(buckets, csn, erased).into_iter();
            reads.extend(pieces.filter(|read| has_new_rows || read.since.is_none()));
        }
        Ok(reads)
    }

    /// Returns true if the store holds every commit of a chunk of the source, as far as the times of `within` go.
    #[must_use]
    pub fn has_folded(&self, chunk: &Chunk, within: TimeRange) -> bool {
        let pieces = chunk.time().intersection(&within).map(|range| self.split_shown(range));
        let mut pieces = pieces.into_iter().flatten();
        pieces.all(|(range, csn)| !chunk.has_changed(range, csn.unwrap_or(Csn(0))))
    }

    /// Like [`Coverage::split_range`], without the times below the floor.
    pub(super) fn split_shown(&self, range: TimeRange) -> Vec<(TimeRange, Option<Csn>)> {
        let start = self.cagg.floor.map_or(range.start(), |floor| floor.max(range.start()));
        let shown = TimeRange::new(start, range.end());
        shown.map_or_else(Vec::new, |shown| self.coverage.split_range(shown))
    }
}

impl Catalog {
    /// Returns true if a store may have the results of deleted rows, which the next refresh would remove.
    #[must_use]
    pub fn may_store_deleted_rows(&self, view: CaggView<'_>) -> bool {
        let source = view.cagg.source;
        let is_erased = |chunk: &Chunk| {
            view.split_shown(chunk.time()).into_iter().any(|(range, csn)| {
                csn.is_some_and(|csn| chunk.erased.changed_after(range, csn).next().is_some())
            })
        };
        view.cagg.history.has_orphans
            || self.table(source).is_some_and(|table| table.replaced_up_to.is_some())
            || self.chunks_of(source).any(is_erased)
            || self.cagg_stored_in(source).is_some_and(|lower| self.may_store_deleted_rows(lower))
    }
}

impl Chunk {
    /// Returns true if rows of these times may have changed after `csn`. An accepted loss erases rows without a commit.
    pub(super) fn has_changed(&self, range: TimeRange, csn: Csn) -> bool {
        self.last_csn > csn || self.erased.changed_after(range, csn).next().is_some()
    }
}

/// Splits buckets that are covered up to `csn` into the erased ones and the others.
fn split_at_erased(all: TimeRange, csn: Csn, mut erased: Vec<TimeRange>) -> Vec<BucketRead> {
    erased.sort_unstable();
    let mut reads = Vec::new();
    let mut next = all.start();
    let mut read_until = |end: i64, since| {
        if let Some(buckets) = TimeRange::new(next, end.min(all.end())) {
            reads.push(BucketRead { buckets, since });
            next = buckets.end();
        }
    };
    for range in erased {
        read_until(range.start(), Some(csn));
        read_until(range.end(), None);
    }
    read_until(all.end(), Some(csn));
    reads
}
