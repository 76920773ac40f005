//! Drops of chunks that keep the history of continuous aggregates: what they lack is folded first.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hypertide_meta::catalog::{
    CaggAmendment, CaggChange, Catalog, Command, DropSurvey, Outcome, RelationChange,
};
use hypertide_planner::cagg::{cagg_state::CaggState, cagg_table::BoundCagg, range_set::RangeSet};
use hypertide_proto::{
    ids::{ChunkId, TableId},
    time::TimeRange,
    version::ClusterVersion,
};
use hypertide_runtime::Error;
use hypertide_system_catalog::views::caggs::describe_buckets;

use crate::{
    Session,
    caggs::{RefreshRequest, WindowRounding, amend_apart, newest_frame, refresh},
    session::{Frame, bound_caggs::bind_cagg},
};

/// Number of times that a drop folds the rows which others keep writing to its chunks.
const ATTEMPTS_MAX: u32 = 8;
/// Number of ranges of buckets beyond which a drop also freezes the empty buckets between the oldest.
const SURVEYED_RANGES_MAX: usize = 256;
const ACTIVE_SQL_TRANSACTION: &str = "25001";
const SERIALIZATION_FAILURE: &str = "40001";

/// A call of `drop_chunks`.
pub(crate) struct ChunkDrop {
    pub(crate) table: TableId,
    pub(crate) chunks: Vec<ChunkId>,
    /// True to drop at once, whatever continuous aggregates lack.
    pub(crate) force: bool,
    /// True if the call drops everything before some time. A continuous aggregate then loses these buckets for good.
    pub(crate) drops_oldest: bool,
}

impl ChunkDrop {
    /// Drops the chunks.
    pub(crate) async fn run(&self, session: &mut Session, frame: &Frame) -> Result<Outcome, Error> {
        let image = session.engine.catalog.image();
        let has_caggs = image.catalog.caggs_of(self.table).next().is_some();
        // Without continuous aggregates, the command stays one that every cluster version has.
        let force = self.force && has_caggs;
        let command = Command::DropChunks { table: self.table, chunks: self.chunks.clone(), force };
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.force {
                true => self.warn_of_losses(session, &image.catalog),
                false => fold_before_drop(session, &self.chunks).await?,
            }
            self.check_snapshot(frame)?;
            let frozen = match has_caggs {
                true => Box::pin(survey_drop(session, self.table, &self.chunks, force)).await?,
                false => Vec::new(),
            };
            self.raise_floor(session, &image.catalog).await?;
            let may_retry = has_caggs && !force && attempts < ATTEMPTS_MAX;
            match session.propose(command.clone()).await {
                Err(error) if may_retry && error.state.0 == SERIALIZATION_FAILURE => {
                    session.engine.catalog.barrier(session.commit_deadline()).await?;
                }
                result => {
                    return result
                        .inspect(|_| self.warn_of_frozen(session, &image.catalog, &frozen));
                }
            }
        }
    }

    /// Refuses the drop in a REPEATABLE READ block that would see neither the rows nor their partials afterwards.
    fn check_snapshot(&self, frame: &Frame) -> Result<(), Error> {
        let Some(view) = frame.snapshot.view.as_ref().filter(|_| !self.force) else {
            return Ok(());
        };
        let mut chunks = self.chunks.iter().filter_map(|id| view.catalog.chunk(*id));
        if chunks.all(|chunk| view.catalog.caggs_lacking(chunk).is_empty()) {
            return Ok(());
        }
        let message = "could not serialize access: the continuous aggregates of the chunks were refreshed after the snapshot";
        Err(Error::of(SERIALIZATION_FAILURE, message).with_hint("Run the transaction again."))
    }

    async fn raise_floor(&self, session: &mut Session, catalog: &Catalog) -> Result<(), Error> {
        if self.drops_oldest
            && let Some(stored) = catalog.cagg_stored_in(self.table)
            && let Some(floor) = end_of(catalog, &self.chunks)
        {
            let change = CaggChange::RaiseFloor { view: stored.view.id, floor };
            session
                .propose(Command::ChangeRelation(Box::new(RelationChange::Cagg(change))))
                .await?;
        }
        Ok(())
    }

    /// Names the frozen buckets that may still get rows: all but those that have expired whole.
    fn warn_of_frozen(
        &self,
        session: &mut Session,
        catalog: &Catalog,
        frozen: &[(Arc<BoundCagg>, RangeSet)],
    ) {
        let expired = end_of(catalog, &self.chunks).filter(|_| self.drops_oldest);
        for (cagg, buckets) in frozen {
            let start = expired.map_or(i64::MIN, |end| cagg.query.grid.edge_before(end));
            if let Some(buckets) = describe_buckets(
                &cagg.store,
                &buckets.intersection(&RangeSet::between(start, i64::MAX)),
            ) {
                let message = format!(
                    "continuous aggregate \"{}\" freezes the buckets in {buckets}, and will ignore changes of their rows",
                    cagg.name
                );
                session.notice("WARNING", "01000", message);
            }
        }
    }

    fn warn_of_losses(&self, session: &mut Session, catalog: &Catalog) {
        for chunk in self.chunks.iter().filter_map(|id| catalog.chunk(*id)) {
            for cagg in catalog.caggs_lacking(chunk) {
                let message = format!(
                    "continuous aggregate \"{}\" loses the changes of chunk \"{}\" since its last refresh",
                    cagg.view.header.name, chunk.name
                );
                session.notice("WARNING", "01000", message);
            }
        }
    }
}

/// Folds chunks of one table for all continuous aggregates that lack some of their rows. The folds commit by themselves, also
/// in a transaction block.
pub(super) async fn fold_before_drop(
    session: &mut Session,
    chunks: &[ChunkId],
) -> Result<(), Error> {
    let image = session.engine.catalog.image();
    let committed = session.engine.staged.as_ref().map(|staged| staged.replicated().image());
    for (view, times) in needed_folds(&image.catalog, chunks) {
        if committed.as_ref().is_some_and(|image| image.catalog.cagg(view).is_none()) {
            let message = "cannot drop chunks in the transaction block that created a continuous aggregate on them";
            return Err(Error::of(ACTIVE_SQL_TRANSACTION, message));
        }
        let request = RefreshRequest {
            precedes_drop: true,
            ..RefreshRequest::of(times, WindowRounding::Outward)
        };
        refresh(session, view, &request).await?;
    }
    Ok(())
}

/// Returns the buckets that a drop of chunks freezes, and tells the catalog. Unless the chunks can be read, these are all
/// buckets that their slices touch.
pub(super) async fn survey_drop(
    session: &mut Session,
    table: TableId,
    ids: &[ChunkId],
    force: bool,
) -> Result<Vec<(Arc<BoundCagg>, RangeSet)>, Error> {
    let frame = &newest_frame(session).await?;
    let catalog = &frame.snapshot.image.catalog;
    let written: Vec<_> =
        ids.iter().filter_map(|id| catalog.chunk(*id)).filter(|chunk| chunk.rows > 0).collect();
    let chunks: BTreeSet<ChunkId> = written.iter().map(|chunk| chunk.id).collect();
    let slices: RangeSet = written.iter().map(|chunk| chunk.time()).collect();
    let reads_rows = !force
        && !written.is_empty()
        && catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
        && written.iter().all(|chunk| !catalog.is_lost(chunk));
    let views = match bind_freezing(frame, table).await {
        // A forced drop is the way past a broken view.
        Err(error) if force => {
            session.notice("WARNING", error.state.0, &error.message);
            Vec::new()
        }
        views => views?,
    };
    let mut frozen = Vec::new();
    for cagg in views {
        let mut buckets = cagg.query.grid.widen_all(&slices);
        if reads_rows {
            buckets = CaggState::new(&cagg, &frame.ctx)?
                .find_occupied(&chunks, &slices)
                .await?
                .coarsened(SURVEYED_RANGES_MAX);
            let survey = DropSurvey {
                chunks: chunks.clone(),
                snapshot: frame.snapshot.csn,
                buckets: buckets.to_vec(),
            };
            amend_apart(session, frame, cagg.view, CaggAmendment::Survey(survey)).await?;
        }
        frozen.push((cagg, buckets));
    }
    Ok(frozen)
}

/// Binds the continuous aggregates of a table that have no partials.
pub(super) async fn bind_freezing(
    frame: &Frame,
    table: TableId,
) -> Result<Vec<Arc<BoundCagg>>, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let views: Vec<_> = catalog
        .caggs_of(table)
        .filter(|found| !found.cagg.incremental)
        .map(|found| found.view.id)
        .collect();
    let mut caggs = Vec::new();
    for view in views {
        caggs.push(bind_cagg(frame, view).await?);
    }
    caggs.retain(|cagg| cagg.query.partials.is_none());
    Ok(caggs)
}

/// Returns the continuous aggregates and times to fold before chunks of one table are dropped, in order.
pub(super) fn needed_folds(catalog: &Catalog, ids: &[ChunkId]) -> Vec<(TableId, TimeRange)> {
    let chunks = || ids.iter().filter_map(|id| catalog.chunk(*id));
    // The floor of a store also hides the older rows that it has not folded yet. Its readers need them all.
    if let Some(stored) = chunks().next().and_then(|chunk| catalog.cagg_stored_in(chunk.table))
        && let Some(older) = end_of(catalog, ids).and_then(|end| TimeRange::new(i64::MIN, end))
    {
        return catalog.caggs_of(stored.cagg.store).map(|cagg| (cagg.view.id, older)).collect();
    }
    let mut lacking: BTreeMap<TableId, Vec<TimeRange>> = BTreeMap::new();
    for chunk in chunks() {
        // Without partials, the drop freezes whole buckets, whose other chunks may have changed.
        let freezes = chunk.rows > 0 && !catalog.is_lost(chunk);
        let frozen =
            catalog.caggs_of(chunk.table).filter(|found| freezes && !found.cagg.incremental);
        for cagg in catalog.caggs_lacking(chunk).into_iter().chain(frozen) {
            lacking.entry(cagg.view.id).or_default().push(chunk.time());
        }
    }
    let joined =
        |(view, slices)| TimeRange::union(slices).into_iter().map(move |times| (view, times));
    lacking.into_iter().flat_map(joined).collect()
}

fn end_of(catalog: &Catalog, chunks: &[ChunkId]) -> Option<i64> {
    chunks.iter().filter_map(|id| Some(catalog.chunk(*id)?.time().end())).max()
}
