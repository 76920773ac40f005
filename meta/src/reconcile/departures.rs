//! Delays the removal of an in-sync replica until the other replicas have the reservations of its [holders](super::holders).
//!
//! The leader that removes a replica need not be the one that copied it, so it asks the replica itself. That costs one call for
//! each command of removals, and a task for each chunk with holders.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::{
    ids::{ChunkId, Epoch, Rid},
    version::ClusterVersion,
};

use super::{
    holders::{hand_over, list_holders},
    plan::is_gone,
    run::is_leader,
};
use crate::{
    catalog::{Catalog, Chunk},
    node::{CatalogWriter, MetaNode},
};

/// Longest time that a removal waits for reservations to reach the other replicas, and the pause between two attempts.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Time for which the control loop waits for the list of holders.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);

/// A replica that is to leave its chunk in this epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Departure {
    chunk: ChunkId,
    epoch: Epoch,
    rid: Rid,
}

impl Departure {
    /// Returns the chunk, unless its replicas have changed.
    pub(super) fn find_chunk(self, catalog: &Catalog) -> Option<&Chunk> {
        catalog.chunk(self.chunk).filter(|chunk| chunk.epoch == self.epoch)
    }
}

/// Returns the chunks that a disk may leave now, and starts handovers for the others. A later plan repeats their removal.
pub(super) async fn clear_departures(
    node: &Arc<MetaNode>,
    catalog: &Catalog,
    rid: Rid,
    chunks: Vec<ChunkId>,
) -> Vec<ChunkId> {
    if catalog.cluster_version() < ClusterVersion::DATABASES
        || catalog.data_node(rid.node).is_none_or(is_gone)
    {
        return chunks;
    }
    let mut cleared = Vec::new();
    let mut unknown = Vec::new();
    for chunk in chunks.into_iter().filter_map(|chunk| catalog.chunk(chunk)) {
        let departure = Departure { chunk: chunk.id, epoch: chunk.epoch, rid };
        match node.jobs().departures.get(&departure) {
            None if chunk.in_sync.contains(&rid) => unknown.push(departure),
            None | Some(true) => cleared.push(chunk.id),
            Some(false) => {}
        }
    }
    if unknown.is_empty() {
        return cleared;
    }
    let asked: Vec<ChunkId> = unknown.iter().map(|departure| departure.chunk).collect();
    // After an error, the tasks ask again.
    let holders = list_holders(node, rid, &asked, LIST_TIMEOUT).await;
    for (at, departure) in unknown.into_iter().enumerate() {
        if holders.as_ref().is_ok_and(|holders| holders.get(at).is_some_and(Vec::is_empty)) {
            cleared.push(departure.chunk);
        } else {
            node.jobs().departures.insert(departure, false);
            node.spawn(prepare_departure(Arc::clone(node), departure));
        }
    }
    cleared
}

async fn prepare_departure(node: Arc<MetaNode>, departure: Departure) {
    let Departure { chunk, rid, .. } = departure;
    let deadline = Instant::now() + DEPARTURE_TIMEOUT;
    let mut reached = vec![rid];
    let next_target = |reached: &[Rid]| {
        let image = node.image();
        let row = departure.find_chunk(&image.catalog)?;
        row.in_sync.iter().copied().find(|other| !reached.contains(other))
    };
    while let Some(target) = next_target(&reached) {
        if !is_leader(&node) {
            node.jobs().departures.remove(&departure);
            return;
        }
        match hand_over(
            &node,
            chunk,
            rid,
            target,
            deadline.saturating_duration_since(Instant::now()),
        )
        .await
        {
            Ok(()) => reached.push(target),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
            Err(error) => {
                tracing::warn!(
                    "{rid} leaves chunk {chunk}, though {target} lacks reservations of open transactions: {error}"
                );
                break;
            }
        }
    }
    let mut jobs = node.jobs();
    jobs.departures.insert(departure, true);
    jobs.advanced.notify_one();
}
