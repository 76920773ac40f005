//! Stored rows that outlive the rows of the source. Marks in the column `chunk` tell their kinds apart.

use std::collections::BTreeSet;

use hypertide_proto::{ids::ChunkId, time::TimeRange};
use hypertide_runtime::Error;
use hypertide_sql::binder::tree::{Comparison, Relation, ScalarKind};

use super::{
    cagg_state::{CaggState, ChunkRead, times_of},
    cagg_table::CaggReading,
    range_set::RangeSet,
    tree_builder::{
        ORIGIN, boolean, compare, filter, group, negate, union, with_origin, without_groups,
    },
};

/// Marks a final row that a user has given. It hides the computed row of its group.
pub const CLOSED: i64 = i64::MAX;
/// Marks the results of a group that stays frozen in a thawed bucket. It hides the computed row, too.
pub(crate) const PINNED: i64 = i64::MAX - 1;
/// Marks a row that stays until a fold finds rows of the source in its bucket.
pub const REPLACEABLE: i64 = i64::MAX - 2;
/// Marks a partial of deleted rows, whose chunk ALTER TABLE has replaced. The next refresh removes it. This is the least mark.
pub const ORPHANED: i64 = i64::MAX - 3;

impl<'a> CaggState<'a> {
    /// Returns true if the store may have replaceable or orphaned rows.
    pub(super) const fn may_keep_rows(&self) -> bool {
        self.entry.cagg.materialized_only || self.entry.cagg.history.was_materialized_only
    }

    /// Like [`Self::superseding`], for the unfolded reads of a window.
    pub(super) async fn superseding_reads(
        &self,
        window: &RangeSet,
        reads: &[ChunkRead<'_>],
    ) -> Result<CaggState<'a>, Error> {
        let buckets = times_of(reads).union(&self.uncovered(window));
        self.superseding(&buckets, || self.scan_source(reads)).await
    }

    /// Returns the state without the kept rows of these buckets that rows of the source replace.
    pub(super) async fn superseding(
        &self,
        buckets: &RangeSet,
        source: impl FnOnce() -> Option<Relation>,
    ) -> Result<CaggState<'a>, Error> {
        let Some(stored) = self.may_keep_rows().then(|| self.scan_store(buckets)).flatten() else {
            return Ok(self.clone());
        };
        let kept = filter(stored, [compare(ORIGIN, Comparison::GreaterOrEqual, ORPHANED.into())]);
        let kept = self
            .collect_buckets(group(kept, vec![self.query.bucket_column().key()], Vec::new()))
            .await?;
        if kept.is_empty() {
            return Ok(self.clone());
        }
        let loaded = self.find_starts(source()).await?;
        // Each range reaches to the next kept bucket, so that neighbours join.
        let ends = kept.iter().copied().skip(1).chain([i64::MAX]);
        let ranges = kept.iter().copied().zip(ends).filter(|(start, _)| loaded.contains(start));
        let replaced: RangeSet =
            ranges.filter_map(|(start, end)| TimeRange::new(start, end)).collect();
        let is_marked = |mark: i64, times: &RangeSet| {
            boolean(ScalarKind::And(vec![
                compare(ORIGIN, Comparison::Equal, mark.into()),
                self.query.starts_in(times),
            ]))
        };
        let kinds = vec![
            is_marked(ORPHANED, buckets),
            is_marked(REPLACEABLE, &replaced.intersection(buckets)),
        ];
        Ok(Self { superseded: Some(boolean(ScalarKind::Or(kinds))), ..self.clone() })
    }

    /// Returns the rows that [`Self::superseding`] has left out.
    pub(super) fn superseded_rows(&self, window: &RangeSet) -> Option<Relation> {
        let condition = self.superseded.clone()?;
        Some(filter(self.scan_all(window, false)?, [condition]))
    }

    /// Returns those outdated rows whose groups have no rows in the source, marked as replaceable. A bucket that has gained a
    /// group keeps none, since an UPDATE may have moved their rows there; the second result has these buckets.
    pub(super) async fn keep_vanished_groups(
        &self,
        outdated: [Option<Relation>; 2],
        window: &RangeSet,
    ) -> Result<(Option<Relation>, RangeSet), Error> {
        let Some(outdated) = union(outdated, &self.query.store_columns()) else {
            return Ok((None, RangeSet::default()));
        };
        let keys = self.query.key_columns();
        let bucket = self.query.bucket_column();
        let live = self
            .source_rows(window, CaggReading::Stored)
            .map(|rows| group(rows, self.query.source_keys(), Vec::new()));
        let vanished = without_groups(outdated, live.clone(), &keys);
        let mut discarded = RangeSet::default();
        if let Some(live) = live.filter(|_| keys.len() > 1) {
            let buckets_of = |rows| group(rows, vec![bucket.key()], Vec::new());
            let thinned = self.collect_buckets(buckets_of(vanished.clone())).await?;
            if !thinned.is_empty() {
                let gained = without_groups(live, self.scan_all(window, false), &keys);
                let gained = self.collect_buckets(buckets_of(gained)).await?;
                discarded = self.query.grid.buckets_at(thinned.intersection(&gained).copied());
            }
        }
        let is_kept = (!discarded.is_empty()).then(|| negate(self.query.starts_in(&discarded)));
        Ok((Some(with_origin(filter(vanished, is_kept), REPLACEABLE)), discarded))
    }

    /// Finds the buckets of a window that keep their values although their rows have changed since their folds.
    pub(super) async fn find_ignored(&self, window: &RangeSet) -> Result<RangeSet, Error> {
        // Below this time, the lower view only regains what it had dropped.
        let start = self
            .entry
            .cagg
            .history
            .source_floor
            .map_or(i64::MIN, |floor| self.query.grid.edge_after(floor));
        let covered = window
            .difference(&self.uncovered(window))
            .intersection(&RangeSet::between(start, i64::MAX));
        let kept = self.frozen(&covered).union(&self.fixed_buckets(&covered));
        let reads = self.unfolded_reads(&kept, false);
        Ok(self.find_changed(&reads).await?.intersection(&kept))
    }

    /// Finds the buckets to which these chunks of the source contribute rows. `slices` are their times.
    pub async fn find_occupied(
        &self,
        chunks: &BTreeSet<ChunkId>,
        slices: &RangeSet,
    ) -> Result<RangeSet, Error> {
        if self.query.lower.is_some() {
            // The new floor of the lower view hides all older rows, whatever their chunks.
            let older =
                RangeSet::between(i64::MIN, slices.hull().map_or(i64::MIN, |all| all.end()));
            let reads = self.whole_reads(self.query.source.id, &older);
            return Ok(self.query.grid.buckets_at(self.find_buckets(&reads).await?));
        }
        let mut reads = self.whole_reads(self.query.source.id, slices);
        reads.retain(|read| chunks.contains(&read.chunk.id));
        let starts = self.find_starts(self.scan_source(&reads)).await?;
        Ok(self.query.grid.buckets_at(starts))
    }

    /// Finds the starts of the buckets of rows of the source.
    async fn find_starts(&self, rows: Option<Relation>) -> Result<BTreeSet<i64>, Error> {
        let Some(rows) = rows else { return Ok(BTreeSet::new()) };
        self.collect_buckets(group(rows, vec![self.query.bucket.clone()], Vec::new())).await
    }
}
