//! The relations by which queries read a continuous aggregate. Each is `None` if it has no rows for certain.

use hypertide_proto::self_check::SELF_CHECKS;
use hypertide_runtime::Error;
use hypertide_sql::binder::tree::{Comparison, Relation, Scalar, ScalarKind};

use super::{
    bucketed_query::scan_below,
    cagg_state::{CaggState, ChunkRead, times_of},
    cagg_table::{CaggReading, CaggTable},
    kept_history::REPLACEABLE,
    range_set::RangeSet,
    tree_builder::{ORIGIN, TypedId, bigint, boolean, compare, filter, group, map, negate, union},
};

/// Number of stored rows from which the folded buckets get a branch of their own. Data nodes can then finish their groups, which
/// is worth the longer planning.
const OWN_BRANCH_ROWS: u64 = 10_000;
/// Number of rows, in the chunks of the store whose times have changed, from which a query first asks for the changed buckets. The
/// catalog knows only the chunks of new rows, and the access node would merge all their buckets. Debug builds ask earlier, so
/// that small tests reach this plan.
const SEARCH_ROWS: u64 = if SELF_CHECKS { OWN_BRANCH_ROWS } else { 100_000 };

impl CaggState<'_> {
    /// Returns the groups as of their last folds.
    pub(super) fn stored_groups(&self, window: &RangeSet) -> Option<Relation> {
        let is_merged = self.query.partials.is_some() && self.query.joins.is_none();
        Some(self.query.finish(self.scan_groups(&self.above_floor(window), is_merged)?))
    }

    /// Returns the groups at the snapshot. `has_all_keys` is false if a filter will choose among the keys.
    pub(super) async fn exact_groups(
        &self,
        window: &RangeSet,
        has_all_keys: bool,
    ) -> Result<Option<Relation>, Error> {
        let window = self.above_floor(window);
        if self.query.is_incremental() {
            let reads = self.unfolded_reads(&window, false);
            let mixed = self.mixed_buckets(&window, &reads, has_all_keys).await?;
            let state = self.superseding_reads(&window, &reads).await?;
            return Ok(state.merged_groups(&window, &reads, &mixed));
        }
        let stale = self.find_stale(&window, &self.unfolded_below(&window)?).await?;
        let reading =
            self.query.lower.as_ref().map_or(CaggReading::Exact, |lower| lower.view_reading());
        let computed = self.source_rows(&stale, reading).map(|rows| self.group_source(rows, None));
        let state = self.superseding(&stale, || self.source_rows(&stale, reading)).await?;
        let history = self
            .is_history()
            .and_then(|condition| Some(filter(state.scan_store(&stale)?, [condition])));
        let sides = [self.scan_store(&window.difference(&stale)), history, computed];
        Ok(union(sides, &self.query.value_columns()).map(|rows| self.query.finish(rows)))
    }

    /// Returns the buckets whose stored partials are merged with the rows of reads; at least those that the reads change.
    async fn mixed_buckets(
        &self,
        window: &RangeSet,
        reads: &[ChunkRead<'_>],
        has_all_keys: bool,
    ) -> Result<RangeSet, Error> {
        let times = times_of(reads);
        Ok(if !reads.is_empty() && self.stored_rows(window) < OWN_BRANCH_ROWS {
            window.clone()
        } else if has_all_keys && self.stored_rows(&times) >= SEARCH_ROWS {
            self.find_changed(reads).await?.intersection(&times)
        } else {
            times
        })
    }

    fn merged_groups(
        &self,
        window: &RangeSet,
        reads: &[ChunkRead<'_>],
        mixed: &RangeSet,
    ) -> Option<Relation> {
        let unfolded = self.scan_source(reads).map(|rows| self.group_source(rows, None));
        let partials =
            union([self.valid_partials(mixed, reads), unfolded], &self.query.value_columns());
        let sides = [
            self.stored_groups(&window.difference(mixed)),
            partials.map(|rows| self.query.finish(rows)),
        ];
        union(sides, &self.query.result_columns())
    }

    /// Returns partials of exactly the rows that the source has in a window. Cut and dropped buckets come from the source.
    pub(super) fn live_partials(&self, window: &RangeSet) -> Option<Relation> {
        let whole = self.whole_buckets(window);
        let mut reads = self.unfolded_reads(&whole, false);
        let stored = self
            .valid_partials(&whole, &reads)
            .map(|rows| filter(rows, [self.has_live_origin(&whole)]));
        reads.extend(self.whole_reads(self.query.source.id, &window.difference(&whole)));
        let unfolded =
            self.scan_source(&reads).map(|rows| self.group_source(rows, Some(ORIGIN.value())));
        union([stored, unfolded], &self.query.store_columns())
    }

    /// Returns [`Self::live_partials`], merged into one row for each group. Data nodes merge those of the unchanged buckets.
    pub(super) async fn live_groups(
        &self,
        window: &RangeSet,
        has_all_keys: bool,
    ) -> Result<Option<Relation>, Error> {
        let whole = self.whole_buckets(window);
        let reads = self.unfolded_reads(&whole, false);
        let folded = whole.difference(&self.mixed_buckets(&whole, &reads, has_all_keys).await?);
        let stored = self
            .scan_groups(&folded, true)
            .map(|rows| filter(rows, [self.has_live_origin(&folded)]));
        let merge = |rows| {
            let keys = self.query.source_keys().into_iter().map(|key| TypedId::of_key(&key).key());
            let merges = self.query.partials.as_ref().expect("it is incremental").merges();
            map(group(rows, keys.collect(), merges), vec![(ORIGIN.id, bigint(0))])
        };
        let sides = [stored, self.live_partials(&window.difference(&folded))];
        Ok(union(sides.map(|rows| rows.map(merge)), &self.query.store_columns()))
    }

    /// Returns the buckets that lie within a window and were not dropped.
    fn whole_buckets(&self, window: &RangeSet) -> RangeSet {
        self.above_floor(
            &window.ranges().filter_map(|range| self.query.grid.narrow(range)).collect(),
        )
    }

    /// Returns the rows of the store that reads of the source do not replace.
    pub(super) fn valid_partials(
        &self,
        window: &RangeSet,
        reads: &[ChunkRead<'_>],
    ) -> Option<Relation> {
        Some(filter(self.scan_store(window)?, self.replaced_by(reads).map(negate)))
    }

    /// Computes rows of the store's form from rows of the source; with `origin`, apart for each value of the column `chunk`.
    pub(super) fn group_source(&self, rows: Relation, origin: Option<Scalar>) -> Relation {
        let mut keys = self.query.source_keys();
        keys.extend(origin.map(|origin| (ORIGIN.id, origin)));
        group(rows, keys, self.query.source_calls())
    }

    /// Returns all rows to group in a window. `reading` applies to a lower continuous aggregate.
    pub(super) fn source_rows(&self, window: &RangeSet, reading: CaggReading) -> Option<Relation> {
        let query = self.query;
        let Some(lower) = &query.lower else {
            return self.scan_source(&self.whole_reads(query.source.id, window));
        };
        let start = self.entry.cagg.history.source_floor.unwrap_or(i64::MIN);
        let window = &window.intersection(&RangeSet::between(start, i64::MAX));
        // The edges of both grids differ if their time zones do.
        let widened = lower.query.grid.widen_all(window);
        let within = window.ranges().map(|range| query.lies_in(query.time, range));
        let within = (widened != *window).then(|| boolean(ScalarKind::Or(within.collect())));
        let mut rows = query.rows.clone();
        scan_below(&mut rows).table = CaggTable::definition(lower, reading, widened);
        (!window.is_empty()).then(|| filter(rows, within))
    }

    /// Returns the condition for the stored rows that stay when their bucket is computed again: replaceable ones, and the
    /// partials of buckets that the lower continuous aggregate has dropped.
    pub(super) fn is_history(&self) -> Option<Scalar> {
        let floor = self.lower_floor().filter(|_| self.query.partials.is_some());
        let is_dropped = floor.map(|floor| compare(ORIGIN, Comparison::Less, floor.into()));
        let is_kept =
            self.may_keep_rows().then(|| compare(ORIGIN, Comparison::Equal, REPLACEABLE.into()));
        is_dropped
            .into_iter()
            .chain(is_kept)
            .reduce(|one, other| boolean(ScalarKind::Or(vec![one, other])))
    }
}
