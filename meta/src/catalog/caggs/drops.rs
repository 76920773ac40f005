//! Effects of dropped chunks, TRUNCATE and lost commits on continuous aggregates.
//!
//! | Event | Of the source | Of the store |
//! |---|---|---|
//! | dropped chunk | must be folded; its partials stay | its buckets are no longer covered, unless they lie below the floor |
//! | TRUNCATE | truncates the store, unless the view is `materialized_only` | ends all coverage, and removes the floor |
//! | replaced chunks | ends all coverage; their partials pass to the new chunks | refused |
//! | accepted loss | erases the whole slice | its buckets are no longer covered |

use std::collections::BTreeSet;

use hypertide_proto::{
    ids::{ChunkId, TableId},
    time::TimeRange,
    version::ClusterVersion,
};

use super::{Cagg, CaggHistory, CaggView};
use crate::catalog::{Catalog, Chunk, Reject, apply::Step};

impl Catalog {
    /// Returns the continuous aggregates that have to fold the times of a chunk before it can be dropped. Nobody can read a
    /// lost chunk, so none waits for it.
    #[must_use]
    pub fn caggs_lacking(&self, chunk: &Chunk) -> Vec<CaggView<'_>> {
        if self.is_lost(chunk) {
            return Vec::new();
        }
        self.caggs_of(chunk.table).filter(|cagg| !cagg.has_folded(chunk, TimeRange::ALL)).collect()
    }

    /// Refuses to drop chunks whose rows a continuous aggregate would lose or count twice.
    pub(crate) fn check_droppable(&self, chunks: &[ChunkId], force: bool) -> Result<(), Reject> {
        for chunk in chunks.iter().filter_map(|id| self.chunk(*id)) {
            // The reader would keep the dropped partials, and add those of the next fold.
            if let Some(stored) = self.cagg_showing(chunk)
                && let Some(reader) = self.caggs_of(chunk.table).next()
            {
                return Err(Reject::NotSupported(format!(
                    "only the oldest chunks of continuous aggregate \"{}\" can be dropped, because \"{}\" reads it",
                    stored.view.header.name, reader.view.header.name
                )));
            }
            if !force && let Some(cagg) = self.caggs_lacking(chunk).first() {
                let cagg = cagg.view.header.name.clone();
                return Err(Reject::Unfolded { cagg, chunk: chunk.name.clone() });
            }
        }
        Ok(())
    }

    /// Returns the floor after these chunks of a store are dropped: the end of the last one that is older than all others.
    #[must_use]
    pub fn floor_after_drop(&self, store: TableId, chunks: &[ChunkId]) -> Option<i64> {
        let ids: BTreeSet<_> = chunks.iter().collect();
        let mut oldest_first = self.chunks_overlapping(store, &TimeRange::ALL);
        let kept = oldest_first.find(|chunk| !ids.contains(&chunk.id));
        let ends = chunks.iter().filter_map(|id| Some(self.chunk(*id)?.time().end()));
        ends.filter(|end| kept.is_none_or(|kept| *end <= kept.time().start())).max()
    }

    /// Drops the expired chunks of a retention policy, except those that are not folded. The buckets of a store go for good.
    pub(crate) fn expire_chunks(&mut self, table: TableId, chunks: &[ChunkId], step: &mut Step) {
        let mut ids = chunks.to_vec();
        ids.retain(|id| self.chunk(*id).is_some_and(|chunk| self.caggs_lacking(chunk).is_empty()));
        if let Some(cagg) = self.cagg_stored_in(table).map(|cagg| cagg.view.id) {
            let floor = self.floor_after_drop(table, &ids);
            self.update_cagg(cagg, step, |cagg| cagg.floor = cagg.floor.max(floor));
            ids.retain(|id| {
                self.chunk(*id).is_some_and(|chunk| self.cagg_showing(chunk).is_none())
            });
        }
        self.remove_keeping_history(table, &ids, step);
    }

    /// Removes chunks of a table, whose partials stay in the stores of its continuous aggregates.
    pub(crate) fn remove_keeping_history(
        &mut self,
        table: TableId,
        ids: &[ChunkId],
        step: &mut Step,
    ) {
        let written = ids.iter().filter_map(|id| self.chunk(*id)).filter(|chunk| chunk.rows > 0);
        let written: Vec<Chunk> = written.cloned().collect();
        let slices: Vec<_> = written.iter().map(|chunk| (chunk.id, chunk.time())).collect();
        ids.iter().for_each(|id| self.uncover_stored(*id, step));
        self.remove_chunks(ids, step);
        for cagg in self.caggs_of(table).map(|cagg| cagg.view.id).collect::<Vec<_>>() {
            let live = TimeRange::union(self.chunks_of(table).map(|chunk| chunk.time()).collect());
            self.update_cagg(cagg, step, |cagg| cagg.add_dropped(&written, &live));
        }
        if self.cluster_version() >= ClusterVersion::LOCKS && !slices.is_empty() {
            for cagg in self.caggs_of(table).map(|cagg| cagg.view.id).collect::<Vec<_>>() {
                let live = self.chunks_of(table).map(|chunk| chunk.id).collect();
                self.update_cagg(cagg, step, |cagg| cagg.add_dropped_ids(&slices, &live));
            }
        }
    }

    /// Returns the continuous aggregate whose store has this chunk, unless the chunk lies below its floor.
    fn cagg_showing(&self, chunk: &Chunk) -> Option<CaggView<'_>> {
        self.cagg_stored_in(chunk.table).filter(|found| found.cagg.floor < Some(chunk.time().end()))
    }

    /// Shows a block with an older snapshot what its drop of a chunk has done to continuous aggregates.
    pub(crate) fn follow_staged_drop(&mut self, chunk: ChunkId, staged: &Self, step: &mut Step) {
        let concerned = self.chunk(chunk).into_iter().flat_map(|of| self.caggs_using(of.table));
        for new in concerned.filter_map(|old| staged.cagg(old.view.id)).collect::<Vec<_>>() {
            self.update_cagg(new.view.id, step, |cagg| {
                cagg.floor = new.cagg.floor;
                cagg.dropped.clone_from(&new.cagg.dropped);
                cagg.history.clone_from(&new.cagg.history);
            });
            if Some(chunk) <= staged.table(new.cagg.source).and_then(|of| of.replaced_up_to) {
                self.uncover(new.view.id, TimeRange::ALL, step);
            }
        }
        self.uncover_stored(chunk, step);
    }

    /// Records that an operator has accepted the loss of commits of a chunk.
    pub(crate) fn note_lost_rows(&mut self, chunk: ChunkId, step: &mut Step) {
        self.erase_times(chunk, TimeRange::ALL, step);
        self.uncover_stored(chunk, step);
    }

    /// Ends the coverage of the buckets in a chunk, if it belongs to a store. Whole ranges go, because the edges of the chunk
    /// need not be edges of buckets.
    fn uncover_stored(&mut self, chunk: ChunkId, step: &mut Step) {
        if let Some(chunk) = self.chunk(chunk)
            && let Some(cagg) = self.cagg_showing(chunk)
        {
            self.uncover(cagg.view.id, chunk.time(), step);
        }
    }

    pub(crate) fn uncover(&mut self, cagg: TableId, range: TimeRange, step: &mut Step) {
        let mut coverage = self.coverage.get(&cagg).cloned().unwrap_or_default();
        let ended = coverage.covered.extract_if(.., |(covered, _)| covered.overlaps(&range));
        let ended = ended.fold(range, |hull, (covered, _)| hull.hull(&covered));
        coverage.rewritten.record(ended, step.csn);
        self.put_coverage(cagg, coverage, step);
    }

    /// Returns these tables, and the stores that TRUNCATE empties with them.
    #[must_use]
    pub fn with_derived_stores(&self, tables: &[TableId]) -> Vec<TableId> {
        let keeps_history = self.cluster_version() >= ClusterVersion::SAFE_DEFAULTS;
        let mut all = tables.to_vec();
        let mut visited = 0;
        while let Some(&table) = all.get(visited) {
            let emptied = self
                .caggs_of(table)
                .filter(|found| !(keeps_history && found.cagg.materialized_only));
            all.extend(emptied.map(|found| found.cagg.store));
            visited += 1;
        }
        all
    }

    /// Returns the continuous aggregates that keep their stores while these tables, with their sources, are emptied.
    #[must_use]
    pub fn caggs_outliving(&self, emptied: &[TableId]) -> Vec<CaggView<'_>> {
        let sources: BTreeSet<TableId> = emptied.iter().copied().collect();
        let readers = sources.into_iter().flat_map(|table| self.caggs_of(table));
        readers.filter(|found| !emptied.contains(&found.cagg.store)).collect()
    }

    /// Prepares [`Self::caggs_outliving`] for a TRUNCATE. The same transaction marks their stored rows, which new rows of the
    /// source then replace, so no bucket stays frozen.
    pub(crate) fn keep_outliving_caggs(&mut self, emptied: &[TableId], step: &mut Step) {
        let kept = self
            .caggs_outliving(emptied)
            .into_iter()
            .map(|found| (found.view.id, found.cagg.source));
        for (view, source) in kept.collect::<Vec<_>>() {
            let written: Vec<Chunk> =
                self.chunks_of(source).filter(|chunk| chunk.rows > 0).cloned().collect();
            let slices: Vec<_> = written.iter().map(|chunk| (chunk.id, chunk.time())).collect();
            self.update_cagg(view, step, |cagg| {
                cagg.add_dropped(&written, &[]);
                cagg.add_dropped_ids(&slices, &BTreeSet::new());
                cagg.history.lost = Some(Vec::new());
                cagg.history.ignored.clear();
                cagg.history.source_floor = None;
            });
            self.uncover(view, TimeRange::ALL, step);
        }
    }

    /// Resets the continuous aggregate of a truncated table, if that is a store.
    pub(crate) fn reset_stored_cagg(&mut self, table: TableId, step: &mut Step) {
        if let Some(cagg) = self.cagg_stored_in(table).map(|cagg| cagg.view.id) {
            self.update_cagg(cagg, step, |cagg| {
                cagg.floor = None;
                cagg.dropped.clear();
                cagg.dropped_ids.clear();
                cagg.history = CaggHistory::default();
            });
            self.uncover(cagg, TimeRange::ALL, step);
        }
    }
}

impl Cagg {
    /// Returns true if the store holds the history of this dropped chunk of the source.
    pub(crate) fn has_dropped(&self, chunk: ChunkId, slice: TimeRange) -> bool {
        self.dropped_ids.iter().any(|(first, last)| (*first..=*last).contains(&chunk))
            && self.dropped.iter().any(|range| range.overlaps(&slice))
    }

    fn add_dropped_ids(&mut self, chunks: &[(ChunkId, TimeRange)], live: &BTreeSet<ChunkId>) {
        self.dropped_ids.extend(chunks.iter().map(|(id, _)| (*id, *id)));
        self.dropped_ids.sort_unstable();
        self.dropped_ids.dedup_by(|next, range| {
            let joins = live.range(range.1..).next().is_none_or(|id| *id > next.0);
            if joins {
                range.1 = range.1.max(next.1);
            }
            joins
        });
    }
}
