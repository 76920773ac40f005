//! Drops of chunks that keep the history of continuous aggregates: what they lack is folded first.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{CaggChange, Catalog, ChunkState, Command, Outcome, RelationChange};
use hypertide_proto::{
    ids::{ChunkId, TableId},
    time::TimeRange,
};

use crate::{
    Error, Session,
    caggs::{RefreshRequest, WindowRounding, refresh},
    session::Frame,
};

/// Number of times that a drop folds the rows which others keep writing to its chunks.
const ATTEMPTS_MAX: u32 = 8;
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
            self.raise_floor(session, &image.catalog).await?;
            let may_retry = has_caggs && !force && attempts < ATTEMPTS_MAX;
            match session.propose(command.clone()).await {
                Err(error) if may_retry && error.state.0 == SERIALIZATION_FAILURE => {
                    session.engine.catalog.barrier(session.commit_deadline()).await?;
                }
                result => return result,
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
pub(crate) async fn fold_before_drop(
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
        refresh(session, view, &RefreshRequest::of(times, WindowRounding::Outward)).await?;
    }
    Ok(())
}

/// Returns the continuous aggregates and times to fold before chunks of one table are dropped, in order.
fn needed_folds(catalog: &Catalog, ids: &[ChunkId]) -> Vec<(TableId, TimeRange)> {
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
        let freezes = chunk.rows > 0 && chunk.state != ChunkState::Damaged;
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
