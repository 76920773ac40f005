//! Rules of a commit for continuous aggregates: a fold advances the coverage, and a delete records its times.
//!
//! An append costs nothing here. A fold visits the chunks of its buckets, and those of older ranges when it joins them.

use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    time::TimeRange,
};
use serde::{Deserialize, Serialize};

use super::{CaggView, Coverage};
use crate::catalog::{Catalog, CommitRecord, Reject, RowKey, apply::Step};

/// Number of covered ranges above which a fold tries to join them.
const UNJOINED_RANGES_MAX: usize = 4;

/// The claim of a commit that its rows bring buckets of a continuous aggregate up to a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fold {
    /// The view of the continuous aggregate.
    pub cagg: TableId,
    /// Whole buckets.
    pub buckets: TimeRange,
    /// The snapshot at which the transaction read the coverage, the source and the store.
    pub snapshot: Csn,
}

impl Catalog {
    /// Refuses a fold if the partials of its buckets have changed since its snapshot: rows would count twice.
    pub(crate) fn check_fold(&self, fold: &Fold) -> Result<(), Reject> {
        let cagg = self.existing_cagg(fold.cagg)?;
        match cagg.coverage.rewritten.changed_after(fold.buckets, fold.snapshot).next() {
            Some(_) => Err(Reject::StaleFold(cagg.view.header.name.clone())),
            None => Ok(()),
        }
    }

    /// Applies a checked fold.
    pub(crate) fn apply_fold(&mut self, fold: &Fold, step: &mut Step) {
        let cagg = self.cagg(fold.cagg).expect("the fold was checked");
        let source = cagg.cagg.source;
        let mut coverage = cagg.coverage.clone();
        coverage.cover(fold.buckets, fold.snapshot);
        coverage.rewritten.record(fold.buckets, step.csn);
        if coverage.covered.len() > UNJOINED_RANGES_MAX {
            self.join_quiet_ranges(source, &mut coverage);
        }
        self.put_coverage(fold.cagg, coverage, step);
        self.trim_erased(source, fold.buckets, step);
    }

    /// Joins adjacent ranges under the later CSN where nothing has changed since the earlier one.
    fn join_quiet_ranges(&self, source: TableId, coverage: &mut Coverage) {
        let is_quiet = |(range, csn): (TimeRange, Csn)| {
            !self.chunks_overlapping(source, &range).any(|chunk| chunk.has_changed(range, csn))
        };
        let mut joined: Vec<(TimeRange, Csn, bool)> = Vec::new();
        for &(range, csn) in &coverage.covered {
            let quiet = is_quiet((range, csn));
            match joined.last_mut() {
                Some((last, last_csn, last_quiet))
                    if last.end() == range.start()
                        && (*last_quiet || *last_csn >= csn)
                        && (quiet || csn >= *last_csn) =>
                {
                    *last = last.hull(&range);
                    *last_csn = csn.max(*last_csn);
                    *last_quiet &= quiet;
                }
                Some(_) | None => joined.push((range, csn, quiet)),
            }
        }
        coverage.covered = joined.into_iter().map(|(range, csn, _)| (range, csn)).collect();
    }

    /// Records the times in which a commit deletes rows.
    pub(crate) fn record_erases(&mut self, record: &CommitRecord, step: &mut Step) {
        #[cfg(feature = "bug_forget_erases")]
        if hypertide_proto::planted::shown("bug_forget_erases") {
            return;
        }
        for part in record.parts.iter().filter(|part| part.keyed) {
            let range = match &record.erases {
                Some(erases) => erases.get(&part.chunk).copied(),
                None => Some(TimeRange::ALL),
            };
            range.into_iter().for_each(|range| self.erase_times(part.chunk, range, step));
        }
    }

    /// Records that an existing chunk has lost rows of these times, if its table has continuous aggregates.
    pub(super) fn erase_times(&mut self, id: ChunkId, range: TimeRange, step: &mut Step) {
        let chunk = self.chunk(id).expect("the caller has checked the chunk");
        if self.caggs_of(chunk.table).next().is_some()
            && let Some(range) = range.intersection(&chunk.time())
        {
            self.chunks.get_mut(&id).expect("it was just read").erased.record(range, step.csn);
            step.changes.touch(RowKey::Chunk(id));
        }
    }

    /// Forgets the erased ranges that all continuous aggregates have folded, in the chunks that overlap `within`.
    pub(super) fn trim_erased(&mut self, source: TableId, within: TimeRange, step: &mut Step) {
        let lacks = |cagg: CaggView<'_>, range, csn| {
            cagg.split_shown(range).iter().any(|(_, covered)| *covered < Some(csn))
        };
        let trimmed = self.chunks_overlapping(source, &within).filter_map(|chunk| {
            let mut erased = chunk.erased.clone();
            erased.retain(|range, csn| self.caggs_of(source).any(|cagg| lacks(cagg, range, csn)));
            (erased != chunk.erased).then_some((chunk.id, erased))
        });
        for (id, erased) in trimmed.collect::<Vec<_>>() {
            self.chunks.get_mut(&id).expect("it was just read").erased = erased;
            step.changes.touch(RowKey::Chunk(id));
        }
    }

    pub(super) fn put_coverage(&mut self, cagg: TableId, coverage: Coverage, step: &mut Step) {
        self.coverage.insert(cagg, coverage);
        step.changes.touch(RowKey::Coverage(cagg));
    }
}
