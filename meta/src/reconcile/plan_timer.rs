//! Decides when the leader plans. A plan visits all chunks, so a large cluster in good order is planned rarely.
//!
//! The leader is *alert* while a node is away, while copies run, and for some time after any action or any change of the
//! catalog other than commits and complete new chunks. It then plans as often as [`WALK_PAUSE`] allows. Otherwise it visits
//! [`CALM_CHUNKS_PER_SECOND`], which suffices to notice nodes that have grown uneven.

use std::time::{Duration, Instant};

use imbl::ordmap::DiffItem;

use crate::{
    catalog::{Catalog, Chunk},
    fleet::WALK_PAUSE,
};

/// Time for which the leader stays alert. It covers the waits of the planner, such as the one before it compresses.
const ALERT_FOR: Duration = Duration::from_secs(30);
/// Average number of chunks that plans visit in a second while the leader is not alert.
const CALM_CHUNKS_PER_SECOND: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct PlanTimer {
    /// The catalog of the last observation.
    catalog: Option<Catalog>,
    alert_until: Option<Instant>,
    /// End and duration of the last plan.
    planned: Option<(Instant, Duration)>,
}

impl PlanTimer {
    /// Compares the catalog with that of the last call. Visits all data nodes, and the chunks and tables that changed.
    pub(super) fn observe(&mut self, catalog: &Catalog, now: Instant) {
        let before = self.catalog.replace(catalog.clone());
        if before.is_none_or(|before| needs_plan(&before, catalog)) {
            self.alert(now);
        }
    }

    /// Makes the leader alert.
    pub(super) fn alert(&mut self, now: Instant) {
        self.alert_until = Some(now + ALERT_FOR);
    }

    /// Records a plan.
    pub(super) fn note_plan(&mut self, began: Instant, ended: Instant) {
        self.planned = Some((ended, ended - began));
    }

    /// Returns true if the pause after the last plan is over.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let (Some((ended, took)), Some(catalog)) = (self.planned, &self.catalog) else {
            return true;
        };
        let calm = match self.alert_until.is_some_and(|until| now < until) {
            true => Duration::ZERO,
            false => {
                Duration::from_millis(catalog.chunks.len() as u64 * 1000 / CALM_CHUNKS_PER_SECOND)
            }
        };
        now >= ended + calm.max(took * WALK_PAUSE)
    }
}

/// Returns true unless all nodes are in order and the catalog has only had commits, new chunks and dropped ones.
fn needs_plan(before: &Catalog, catalog: &Catalog) -> bool {
    let is_harmless = |change: DiffItem<'_, '_, _, Chunk>| match change {
        DiffItem::Add(_, chunk) => {
            let wanted = catalog.table(chunk.table).map(|table| catalog.replicas_wanted(table));
            wanted == Some(chunk.in_sync.len()) && chunk.left.is_empty() && chunk.asked.is_none()
        }
        DiffItem::Update { old: (_, old), new: (_, new) } => {
            (&old.in_sync, &old.joining, &old.left, old.state, old.asked)
                == (&new.in_sync, &new.joining, &new.left, new.state, new.asked)
        }
        DiffItem::Remove(..) => true,
    };
    catalog.data_nodes().any(|node| !node.takes_rows() || node.draining)
        || catalog.orders().next().is_some()
        || !before.has_definitions_of(catalog)
        || !before.chunks.diff(&catalog.chunks).all(is_harmless)
}

#[cfg(test)]
mod tests {
    use hypertide_proto::ids::{ChunkId, Csn, Epoch, Generation, TableId};

    use super::*;
    use crate::catalog::ChunkState;

    fn chunk(id: u64) -> (ChunkId, Chunk) {
        let chunk = Chunk {
            id: ChunkId(id),
            table: TableId(1),
            name: String::new(),
            slices: Vec::new(),
            generation: Generation::default(),
            state: ChunkState::Open,
            epoch: Epoch(1),
            in_sync: Vec::new(),
            joining: Vec::new(),
            left: Vec::new(),
            last_csn: Csn(0),
            chain: 0,
            rows: 0,
            created_ms: 0,
            compressed: None,
            asked: None,
            lost: Vec::new(),
        };
        (chunk.id, chunk)
    }

    #[test]
    fn commits_do_not_cause_plans_of_a_large_catalog_but_other_changes_do() {
        let mut catalog =
            Catalog { chunks: (0..20_000).map(chunk).collect(), ..Catalog::default() };
        let (mut timer, start) = (PlanTimer::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        timer.observe(&catalog, start);
        timer.note_plan(at(0), at(1));
        assert_eq!([4, 5].map(|second| timer.is_due(at(second))), [false, true]);

        timer.note_plan(at(40), at(41));
        catalog.chunks.get_mut(&ChunkId(7)).unwrap().last_csn = Csn(9);
        catalog.chunks.remove(&ChunkId(8));
        timer.observe(&catalog, at(45));
        assert_eq!([50, 51].map(|second| timer.is_due(at(second))), [false, true]);

        catalog.chunks.get_mut(&ChunkId(9)).unwrap().left.push(Default::default());
        timer.observe(&catalog, at(46));
        assert!(timer.is_due(at(46)));
    }
}
