//! Timing of rebalancing: the delay before the first move, and the rest after each.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hypertide_proto::ids::{ChunkId, NodeId};

use crate::{
    catalog::{BucketId, Catalog},
    reconcile::plan::{Action, Reason},
};

/// Time for which plans must ask for moves before the first one starts. Nodes report a large commit at different moments,
/// and many tables live only for seconds.
const START_DELAY: Duration = Duration::from_secs(5);
/// Time without a planned move or a copy after which the next move is a first one again.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Time after a move in which the chunk or bucket neither leaves its new node nor returns to the old one.
const REST: Duration = Duration::from_secs(10 * 60);

/// The recent moves of one leader. Times are measured from any fixed moment, by a clock that never jumps.
#[derive(Debug, Default)]
pub struct MovePacing {
    /// Ends of the rests.
    chunks: BTreeMap<(ChunkId, NodeId), Duration>,
    buckets: BTreeMap<(BucketId, NodeId), Duration>,
    /// The nodes that are neither drained nor lost.
    members: Vec<NodeId>,
    /// First and last time of the present series of plans with moves.
    wanted: Option<(Duration, Duration)>,
}

impl MovePacing {
    /// Ends the rests that are over. A node that is added, drained or lost ends all of them, since it changes the goal.
    pub(crate) fn end_rests(&mut self, catalog: &Catalog, lost: &BTreeSet<NodeId>, now: Duration) {
        let members = catalog.data_nodes().filter(|node| !node.draining).map(|node| node.id());
        let members: Vec<NodeId> = members.filter(|node| !lost.contains(node)).collect();
        if members != self.members {
            *self = Self { members, ..Self::default() };
        }
        self.chunks.retain(|_, end| *end > now);
        self.buckets.retain(|_, end| *end > now);
    }

    /// Removes the moves from a plan, unless plans have asked for moves for long enough.
    pub(crate) fn delay_moves(
        &mut self,
        actions: &mut Vec<Action>,
        is_copying: bool,
        now: Duration,
    ) {
        if !is_copying && !actions.iter().any(is_move) {
            self.wanted = self.wanted.filter(|(_, last)| now < *last + IDLE_AFTER);
            return;
        }
        let first = self.wanted.map_or(now, |(first, _)| first);
        self.wanted = Some((first, now));
        if now < first + START_DELAY {
            actions.retain(|action| !is_move(action));
        }
    }

    /// Starts the rest after an action, if it is a copy for rebalancing. A bucket rests once a chunk follows it; until
    /// then, another assignment wastes nothing.
    pub(crate) fn start_rest(&mut self, catalog: &Catalog, action: &Action, now: Duration) {
        let Action::Join { chunk, target, source, reason: Reason::Rebalance } = *action else {
            return;
        };
        let bucket = catalog.chunk(chunk).and_then(|chunk| catalog.bucket_of(chunk));
        for node in [source.node, target.node] {
            self.chunks.insert((chunk, node), now + REST);
            self.buckets.extend(bucket.map(|(bucket, _)| ((bucket, node), now + REST)));
        }
    }

    /// Returns true if the chunk has recently moved from or to the node.
    pub(super) fn chunk_rests(&self, chunk: ChunkId, node: NodeId) -> bool {
        self.chunks.contains_key(&(chunk, node))
    }

    /// Returns true if a chunk of the bucket has recently moved from or to the node.
    pub(super) fn bucket_rests(&self, bucket: BucketId, node: NodeId) -> bool {
        self.buckets.contains_key(&(bucket, node))
    }
}

fn is_move(action: &Action) -> bool {
    matches!(
        action,
        Action::Pin { .. }
            | Action::Join { reason: Reason::Rebalance, .. }
            | Action::MoveBuckets { reason: Reason::Rebalance, .. }
    )
}
