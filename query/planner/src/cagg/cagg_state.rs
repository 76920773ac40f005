//! A continuous aggregate at one snapshot: the changes of its source that its store lacks, and scans of both.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::LazyLock,
};

use arrow::array::RecordBatch;
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{BucketRead, CaggView, Catalog, Chunk, Coverage, OwnChanges};
use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    time::TimeRange,
};
use hypertide_runtime::Error;
use hypertide_sql::binder::tree::{Comparison, Relation, Scalar, ScalarKind, TableScan};
use hypertide_storage::RowsSince;

use super::{
    bucket_grid::point_of,
    bucketed_query::{BucketedQuery, dimension_position, scan_below},
    cagg_table::BoundCagg,
    closed_rows::{closed_position, stored_order},
    kept_history::PINNED,
    range_set::RangeSet,
    tree_builder::{ORIGIN, STORE_CHUNK, bigint, boolean, compare, filter, group, negate, plan},
};
use crate::{
    chosen_chunks::{ChosenChunks, ChunkRows},
    context::QueryContext,
};

static NOT_COVERED: LazyLock<Coverage> = LazyLock::new(Coverage::default);

/// A continuous aggregate at the snapshot of a statement.
#[derive(Clone, Debug)]
pub struct CaggState<'a> {
    pub(super) cagg: &'a BoundCagg,
    pub query: &'a BucketedQuery,
    pub(super) ctx: &'a QueryContext,
    /// The catalog of the snapshot, which in REPEATABLE READ is not the newest.
    pub(super) catalog: &'a Catalog,
    pub entry: CaggView<'a>,
    /// The condition for the kept rows that rows of the source replace. Scans of the store leave them out.
    pub(super) superseded: Option<Scalar>,
}

/// Rows to read of a chunk.
#[derive(Clone, Copy, Debug)]
pub struct ChunkRead<'a> {
    pub chunk: &'a Chunk,
    pub(crate) times: TimeRange,
    /// The rows committed after this CSN add to the chunk's partials. With `None`, all rows replace them.
    pub since: Option<Csn>,
}

impl<'a> CaggState<'a> {
    pub fn new(cagg: &'a BoundCagg, ctx: &'a QueryContext) -> Result<Self, Error> {
        let statement = ctx.statement();
        let snapshot = &statement.snapshot;
        if let Some(reads) = &statement.block_reads {
            reads.note_read(&cagg.query.source, snapshot.csn);
        }
        let catalog = &snapshot.view.as_ref().unwrap_or(&snapshot.image).catalog;
        let has_columns = |catalog: &Catalog| {
            catalog.table(cagg.store.id).is_some_and(|store| {
                let folded =
                    store.columns.columns.iter().filter(|column| closed_position(column).is_none());
                folded.count() >= cagg.query.store_columns().len()
            })
        };
        // A view that was created or extended after the snapshot has folded nothing that the snapshot sees.
        let newer = || {
            snapshot
                .image
                .catalog
                .cagg(cagg.view)
                .map(|entry| CaggView { coverage: &NOT_COVERED, ..entry })
        };
        let entry = catalog.cagg(cagg.view).filter(|_| has_columns(catalog)).or_else(newer);
        let entry = entry.ok_or_else(|| Error::no_relation(&cagg.name))?;
        Ok(Self { cagg, query: &cagg.query, ctx, catalog, entry, superseded: None })
    }

    /// Leaves out the buckets that were dropped from the continuous aggregate.
    pub fn above_floor(&self, window: &RangeSet) -> RangeSet {
        let start =
            self.entry.cagg.floor.map_or(i64::MIN, |floor| self.query.grid.edge_after(floor));
        window.intersection(&RangeSet::between(start, i64::MAX))
    }

    /// Returns the part of a window that was never folded.
    pub fn uncovered(&self, window: &RangeSet) -> RangeSet {
        window.difference(&self.entry.coverage.ranges().iter().map(|(range, _)| *range).collect())
    }

    /// Returns the chunks of a table in a range, with those that the transaction has created after its snapshot.
    fn chunks(&self, table: TableId, range: TimeRange) -> Vec<&'a Chunk> {
        let snapshot = &self.ctx.statement().snapshot;
        let mut chunks: Vec<&Chunk> = self
            .catalog
            .chunks_overlapping(table, &range)
            .map(|chunk| chunk.id)
            .filter_map(|id| self.catalog.chunk(id))
            .collect();
        if snapshot.view.is_some() && snapshot.own.is_some() {
            let newest = &snapshot.image.catalog;
            let ids = newest.chunks_overlapping(table, &range).map(|chunk| chunk.id);
            let own = ids
                .filter(|id| self.catalog.chunk(*id).is_none() && self.own_changes(*id).has_rows);
            chunks.extend(own.filter_map(|id| newest.chunk(id)));
        }
        chunks
    }

    fn own_changes(&self, chunk: ChunkId) -> OwnChanges {
        self.ctx
            .statement()
            .snapshot
            .own
            .as_ref()
            .map_or_else(OwnChanges::default, |own| own.changes(chunk))
    }

    /// Returns all rows of a table in a window.
    pub(crate) fn whole_reads(&self, table: TableId, window: &RangeSet) -> Vec<ChunkRead<'a>> {
        let chunks = window.hull().into_iter().flat_map(|hull| self.chunks(table, hull));
        chunks
            .flat_map(|chunk| {
                window.within(chunk.time()).map(move |times| ChunkRead {
                    chunk,
                    times,
                    since: None,
                })
            })
            .collect()
    }

    /// Returns the rows of the source in a window of whole buckets that the store lacks. `force` distrusts the store.
    pub fn unfolded_reads(&self, window: &RangeSet, force: bool) -> Vec<ChunkRead<'a>> {
        let entry =
            if force { CaggView { coverage: &NOT_COVERED, ..self.entry } } else { self.entry };
        let widen = |range| Ok::<_, Infallible>(self.query.grid.widen(range));
        let mut reads = Vec::new();
        for chunk in
            window.hull().into_iter().flat_map(|hull| self.chunks(self.query.source.id, hull))
        {
            let Ok(pieces) = entry.chunk_reads(chunk, self.own_changes(chunk.id), widen);
            for BucketRead { buckets, since } in pieces {
                reads.extend(window.within(buckets).map(|times| ChunkRead { chunk, times, since }));
            }
        }
        reads
    }

    /// Scans the store, without closed and pinned rows. The rows have its columns and [`STORE_CHUNK`]; `None` if it has no chunk in the window.
    pub(super) fn scan_store(&self, window: &RangeSet) -> Option<Relation> {
        self.scan_groups(window, false)
    }

    /// Like [`Self::scan_store`]. `has_single_groups` tells data nodes that the aggregate above has all keys of the store.
    pub(super) fn scan_groups(
        &self,
        window: &RangeSet,
        has_single_groups: bool,
    ) -> Option<Relation> {
        let is_folded = (!self.fixed_buckets(window).is_empty())
            .then(|| compare(ORIGIN, Comparison::Less, PINNED.into()));
        let conditions = is_folded.into_iter().chain(self.superseded.clone().map(negate));
        Some(filter(self.scan_all(window, has_single_groups)?, conditions))
    }

    /// Like [`Self::scan_groups`], with all rows.
    pub(super) fn scan_all(&self, window: &RangeSet, has_single_groups: bool) -> Option<Relation> {
        let rows = choose_rows(&self.whole_reads(self.cagg.store.id, window))?;
        let mut chosen = ChosenChunks::new(&self.cagg.store, rows);
        chosen.has_single_groups = has_single_groups;
        let ids = self.cagg.stored_columns().into_iter().map(|column| column.id);
        let mut columns: Vec<_> =
            ids.zip(stored_order(&self.cagg.store).map(|(at, _)| at)).collect();
        columns.push((STORE_CHUNK.id, columns.len()));
        Some(Relation::Table(TableScan { table: chosen.into_definition(), columns }))
    }

    /// Returns the number of rows in the chunks of the store that a window touches.
    pub(super) fn stored_rows(&self, window: &RangeSet) -> u64 {
        let mut reads = self.whole_reads(self.cagg.store.id, window);
        reads.dedup_by_key(|read| read.chunk.id);
        reads.iter().map(|read| read.chunk.rows).sum()
    }

    /// Returns the rows to group of a source that is a hypertable, with [`ORIGIN`]; `None` without reads.
    pub(super) fn scan_source(&self, reads: &[ChunkRead<'_>]) -> Option<Relation> {
        let mut rows = self.query.rows.clone();
        let scan = scan_below(&mut rows);
        scan.table = ChosenChunks::definition(&self.query.source, choose_rows(reads)?);
        scan.columns.push((ORIGIN.id, self.query.source.columns.columns.len()));
        Some(rows)
    }

    /// Returns the condition for the rows of the store that reads replace; `None` if there can be none.
    pub(super) fn replaced_by(&self, reads: &[ChunkRead<'_>]) -> Option<Scalar> {
        let mut chunks: BTreeMap<TimeRange, BTreeSet<ChunkId>> = BTreeMap::new();
        for read in reads.iter().filter(|read| read.since.is_none()) {
            if self.catalog.chunks_overlapping(self.cagg.store.id, &read.times).next().is_some() {
                let times = if read.is_whole() { TimeRange::ALL } else { read.times };
                chunks.entry(times).or_default().insert(read.chunk.id);
            }
        }
        let replaced = chunks.iter().map(|(times, chunks)| {
            boolean(ScalarKind::And(vec![
                self.query.lies_in(self.query.bucket_column(), *times),
                comes_from(chunks),
            ]))
        });
        (!chunks.is_empty()).then(|| boolean(ScalarKind::Or(replaced.collect())))
    }

    /// Returns the condition that a row of the store belongs to a chunk that the source still has.
    pub(super) fn has_live_origin(&self, window: &RangeSet) -> Scalar {
        comes_from(
            &self
                .whole_reads(self.query.source.id, window)
                .iter()
                .map(|read| read.chunk.id)
                .collect(),
        )
    }

    /// Asks the data nodes for the starts of the buckets in which reads find rows.
    pub async fn find_buckets(&self, reads: &[ChunkRead<'_>]) -> Result<BTreeSet<i64>, Error> {
        let Some(chosen) = choose_rows(reads) else { return Ok(BTreeSet::new()) };
        let query = self.query;
        let time = dimension_position(&query.source, 0).expect("the source is a hypertable");
        let table = ChosenChunks::definition(&query.source, chosen);
        let rows = Relation::Table(TableScan { table, columns: vec![(query.time.id, time)] });
        self.collect_buckets(group(rows, vec![query.bucket.clone()], Vec::new())).await
    }

    /// Runs a relation, and returns the starts of its buckets.
    pub(super) async fn collect_buckets(&self, rows: Relation) -> Result<BTreeSet<i64>, Error> {
        let mut starts = BTreeSet::new();
        for batch in plan(rows, &[self.query.bucket_column()])?.collect(self.ctx).await? {
            add_buckets(&batch, &mut starts)?;
        }
        Ok(starts)
    }

    /// Finds the buckets in which reads replace partials or have new rows.
    pub(super) async fn find_changed(&self, reads: &[ChunkRead<'_>]) -> Result<RangeSet, Error> {
        let (erased, grown): (Vec<ChunkRead<'_>>, Vec<_>) =
            reads.iter().partition(|read| read.since.is_none());
        let grown = self.query.grid.buckets_at(self.find_buckets(&grown).await?);
        Ok(grown.union(&times_of(&erased)))
    }

    /// Finds the buckets of a window whose rows have changed since their folds, beside those of `assumed`. Frozen ones
    /// are left out.
    pub(super) async fn find_stale(
        &self,
        window: &RangeSet,
        assumed: &RangeSet,
    ) -> Result<RangeSet, Error> {
        let known = self.uncovered(window).union(assumed);
        let reads = self.unfolded_reads(&window.difference(&known), false);
        let stale = self.find_changed(&reads).await?.union(&known).intersection(window);
        Ok(stale.difference(&self.frozen(&stale)))
    }

    /// Returns the buckets of a window whose results cannot be computed again.
    pub fn frozen(&self, window: &RangeSet) -> RangeSet {
        if self.query.partials.is_some() {
            return RangeSet::default();
        }
        let grid = &self.query.grid;
        // The floor of a lower view also hides the chunks that the fold before its drop has created.
        let hidden_end = self.lower_floor().map_or(i64::MIN, |floor| grid.edge_before(floor));
        let lost = grid.widen_all(&RangeSet::of(self.entry.cagg.lost()).intersection(window));
        lost.union(&RangeSet::between(i64::MIN, hidden_end)).intersection(window)
    }

    /// Returns the buckets in which a lower continuous aggregate may show other rows than its store has.
    pub(super) fn unfolded_below(&self, window: &RangeSet) -> Result<RangeSet, Error> {
        let Some(lower) = self.query.lower.as_ref().filter(|lower| !lower.materialized_only) else {
            return Ok(RangeSet::default());
        };
        let state = CaggState::new(lower, self.ctx)?;
        let window = state.above_floor(&lower.query.grid.widen_all(window));
        let unfolded =
            times_of(&state.unfolded_reads(&window, false)).union(&state.unfolded_below(&window)?);
        Ok(self.query.grid.widen_all(&unfolded))
    }

    /// Returns the time below which the lower continuous aggregate has dropped its buckets.
    pub(super) fn lower_floor(&self) -> Option<i64> {
        self.catalog
            .cagg(self.query.lower.as_ref()?.view)?
            .cagg
            .floor
            .max(self.entry.cagg.history.source_floor)
    }
}

impl ChunkRead<'_> {
    fn is_whole(&self) -> bool {
        self.since.is_none()
            && self.times.intersection(&self.chunk.time()) == Some(self.chunk.time())
    }
}

/// Returns the times of all reads.
pub(crate) fn times_of(reads: &[ChunkRead<'_>]) -> RangeSet {
    reads.iter().map(|read| read.times).collect()
}

/// Adds the times in the first column of a batch.
fn add_buckets(batch: &RecordBatch, starts: &mut BTreeSet<i64>) -> Result<(), Error> {
    for row in 0..batch.num_rows() {
        starts.insert(
            point_of(&ScalarValue::try_from_array(batch.column(0), row)?)
                .expect("a bucket is never NULL"),
        );
    }
    Ok(())
}

fn comes_from(chunks: &BTreeSet<ChunkId>) -> Scalar {
    if chunks.is_empty() {
        return boolean(ScalarKind::Constant(false.into()));
    }
    let ids = chunks.iter().map(|chunk| bigint(chunk.0.cast_signed()));
    boolean(ScalarKind::InList(Box::new(ORIGIN.value()), ids.collect()))
}

fn choose_rows(reads: &[ChunkRead<'_>]) -> Option<BTreeMap<ChunkId, ChunkRows>> {
    let mut chosen = BTreeMap::new();
    for read in reads {
        let rows = chosen.entry(read.chunk.id).or_insert(ChunkRows::Since(Vec::new()));
        if read.is_whole() {
            *rows = ChunkRows::All;
        } else if let ChunkRows::Since(ranges) = rows {
            let at = ranges.partition_point(|known| known.time < read.times);
            ranges.insert(at, RowsSince { time: read.times, after: read.since.unwrap_or(Csn(0)) });
        }
    }
    (!chosen.is_empty()).then_some(chosen)
}
