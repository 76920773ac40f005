//! The queries of a fold: the rows to remove from the store, and those to add.

use std::{collections::BTreeSet, sync::Arc};

use hypertide_proto::time::TimeRange;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{ColumnId, Comparison, Relation, Scalar, ScalarKind},
    pg_types::pg_type::PgType,
};

use super::{
    cagg_state::{CaggState, ChunkRead, times_of},
    cagg_table::{BoundCagg, CaggReading},
    finer_cagg::derive_partials,
    group_sample::GroupSample,
    kept_history::REPLACEABLE,
    partials::aggregate,
    range_set::RangeSet,
    tree_builder::{
        ORIGIN, ROW_COUNT, STORE_CHUNK, TypedId, bigint, compare, filter, group, map, negate, plan,
        union,
    },
};
use crate::query_plan::QueryPlan;

/// Number of rows for one group and chunk beyond which they are merged.
const GROUP_ROWS_MAX: i64 = 8;
/// Number of rows in chunks of the store up to which a fold counts all groups of the sampled buckets.
const COUNTED_ROWS_MAX: u64 = 10_000;

/// The work of one fold.
#[derive(Clone, Debug)]
pub struct FoldTask {
    /// Whole buckets.
    pub buckets: TimeRange,
    /// True to compute the buckets again from the chunks that the source has.
    pub force: bool,
    /// True to keep the stored groups whose rows were all deleted.
    pub keeps_groups: bool,
    /// Buckets whose stored rows are merged.
    pub tidied: RangeSet,
}

/// The queries of one fold.
#[derive(Debug)]
pub struct FoldPlan {
    /// Distinct values of `bucket` and `chunk` of the rows to remove, and the chunk of the store that has them.
    pub removed: Option<Arc<QueryPlan>>,
    /// Rows to add, with the columns of the store.
    pub added: Option<Arc<QueryPlan>>,
    /// Buckets that keep their values although their rows have changed.
    pub ignored: RangeSet,
    /// Buckets that lose groups despite [`FoldTask::keeps_groups`].
    pub thinned: RangeSet,
}

impl CaggState<'_> {
    /// Plans a fold; `None` if it would change nothing. `others` are continuous aggregates of the same source.
    pub async fn plan_fold(
        &self,
        task: &FoldTask,
        others: &[Arc<BoundCagg>],
    ) -> Result<Option<FoldPlan>, Error> {
        let all = RangeSet::from(task.buckets);
        let chunks = self.whole_reads(self.query.source.id, &all);
        let is_folded = chunks.iter().all(|read| self.entry.has_folded(read.chunk, task.buckets));
        let window = self.above_floor(&all);
        if is_folded && !task.force && task.tidied.is_empty() && self.uncovered(&window).is_empty()
        {
            return Ok(None);
        }
        let plan = if self.query.is_incremental() {
            let reads = self.unfolded_reads(&window, task.force);
            self.superseding_reads(&window, &reads)
                .await?
                .plan_increment(task, &window, reads, others)
                .await?
        } else {
            let forced = if task.force { window.clone() } else { RangeSet::default() };
            let stale = self.find_stale(&window, &forced).await?;
            let state =
                self.superseding(&stale, || self.source_rows(&stale, CaggReading::Stored)).await?;
            state.plan_whole_buckets(task, &stale).await?
        };
        Ok(Some(FoldPlan { ignored: self.find_ignored(&window).await?, ..plan }))
    }

    async fn plan_whole_buckets(
        &self,
        task: &FoldTask,
        stale: &RangeSet,
    ) -> Result<FoldPlan, Error> {
        let replaced =
            self.scan_store(stale).map(|rows| filter(rows, self.is_history().map(negate)));
        let outdated = [replaced, self.superseded_rows(stale)];
        let (kept, thinned) = match task.keeps_groups {
            true => self.keep_vanished_groups(outdated.clone(), stale).await?,
            false => Default::default(),
        };
        let added = union([self.computed_rows(stale), kept], &self.query.store_columns());
        self.plan_queries(union(outdated, &self.naming_columns()), added, thinned)
    }

    /// Computes the stored rows of whole buckets, for a view that is not incremental.
    pub(super) fn computed_rows(&self, buckets: &RangeSet) -> Option<Relation> {
        let rows = self.source_rows(buckets, CaggReading::Stored)?;
        Some(match self.query.partials {
            Some(_) => self.group_source(rows, Some(self.slice_start(buckets))),
            None => map(self.group_source(rows, None), vec![(ORIGIN.id, bigint(0))]),
        })
    }

    async fn plan_increment(
        &self,
        task: &FoldTask,
        window: &RangeSet,
        mut reads: Vec<ChunkRead<'_>>,
        others: &[Arc<BoundCagg>],
    ) -> Result<FoldPlan, Error> {
        let is_first = !task.force && !reads.is_empty() && self.uncovered(window) == *window;
        let derived =
            is_first.then(|| derive_partials(self.query, others, window, Some(ORIGIN))).flatten();
        let new = derived
            .or_else(|| Some(self.group_source(self.scan_source(&reads)?, Some(ORIGIN.value()))));

        reads.retain(|read| read.since.is_none());
        let replaced = self
            .replaced_by(&reads)
            .and_then(|condition| Some(filter(self.scan_store(&times_of(&reads))?, [condition])));
        let tidied = task.tidied.intersection(window);
        let merges = self.query.partials.as_ref().expect("it is incremental").merges();
        let merged = self
            .valid_partials(&tidied, &reads)
            .map(|rows| group(rows, self.tidy_keys(&tidied), merges));
        let outdated = [replaced, self.superseded_rows(window)];
        let (kept, thinned) = match task.keeps_groups {
            true => self.keep_vanished_groups(outdated.clone(), window).await?,
            false => Default::default(),
        };
        let removed =
            union(outdated.into_iter().chain([self.scan_store(&tidied)]), &self.naming_columns());
        self.plan_queries(removed, union([new, merged, kept], &self.query.store_columns()), thinned)
    }

    fn plan_queries(
        &self,
        removed: Option<Relation>,
        added: Option<Relation>,
        thinned: RangeSet,
    ) -> Result<FoldPlan, Error> {
        let removed = removed.map(|rows| self.plan_removal(rows));
        let added = added.map(|rows| plan(rows, &self.query.store_columns()));
        Ok(FoldPlan {
            removed: removed.transpose()?,
            added: added.transpose()?,
            ignored: RangeSet::default(),
            thinned,
        })
    }

    /// Plans [`FoldPlan::removed`] for rows of the store.
    pub fn plan_removal(&self, rows: Relation) -> Result<Arc<QueryPlan>, Error> {
        let names = self.naming_columns();
        plan(group(rows, names.map(TypedId::key).into(), Vec::new()), &names)
    }

    const fn naming_columns(&self) -> [TypedId; 3] {
        [self.query.bucket_column(), ORIGIN, STORE_CHUNK]
    }

    /// Returns the buckets of a sample in which one more row makes a group have too many.
    pub async fn find_crowded(&self, sample: &GroupSample) -> Result<RangeSet, Error> {
        let buckets = self.query.grid.buckets_at(sample.groups().map(|(bucket, _)| bucket));
        let buckets = buckets.difference(&self.uncovered(&buckets));
        let Some(rows) = self.scan_store(&buckets) else { return Ok(RangeSet::default()) };
        let is_large = self.stored_rows(&buckets) > COUNTED_ROWS_MAX;
        let rows = filter(rows, sample.key_condition().filter(|_| is_large));
        let count = (ROW_COUNT.id, aggregate("count", Vec::new(), PgType::INT8));
        let groups = group(rows, self.tidy_keys(&buckets), vec![count]);
        let crowded =
            filter(groups, [compare(ROW_COUNT, Comparison::GreaterOrEqual, GROUP_ROWS_MAX.into())]);
        let crowded = group(crowded, vec![self.query.bucket_column().key()], Vec::new());
        Ok(self.query.grid.buckets_at(self.collect_buckets(crowded).await?))
    }

    /// Returns the keys by which stored rows are merged. Those of all dropped chunks gather under chunk 0.
    fn tidy_keys(&self, buckets: &RangeSet) -> Vec<(ColumnId, Scalar)> {
        let kind = ScalarKind::Case(
            vec![
                (self.has_live_origin(buckets), ORIGIN.value()),
                (compare(ORIGIN, Comparison::Equal, REPLACEABLE.into()), ORIGIN.value()),
            ],
            Some(Box::new(bigint(0))),
        );
        let keys = self.query.source_keys().into_iter().map(|key| TypedId::of_key(&key).key());
        keys.chain([(ORIGIN.id, Scalar { kind, pg_type: PgType::INT8 })]).collect()
    }

    /// Returns the start of the time slice in which the lower store has a row. Partials stay apart by it, so that they remain
    /// when that slice is dropped.
    fn slice_start(&self, buckets: &RangeSet) -> Scalar {
        let floor = self.lower_floor().unwrap_or(i64::MIN);
        let reads = self.whole_reads(self.query.source.id, buckets);
        let mut slices: BTreeSet<TimeRange> = reads.iter().map(|read| read.chunk.time()).collect();
        let start = |slice: TimeRange| bigint(slice.start().max(floor));
        let last = start(slices.pop_last().unwrap_or(TimeRange::ALL));
        if slices.is_empty() {
            return last;
        }
        let branches = slices
            .into_iter()
            .map(|slice| (self.query.lies_in(self.query.time, slice), start(slice)));
        Scalar {
            kind: ScalarKind::Case(branches.collect(), Some(Box::new(last))),
            pg_type: PgType::INT8,
        }
    }
}
