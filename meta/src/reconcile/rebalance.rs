//! Rebalancing: gives the data nodes about equal loads, and keeps the chunks of each bucket on the same nodes.
//!
//! A plan takes the first of these steps that has something to do:
//!
//! 1. Whole buckets get other nodes ([`bucket_moves`]). Only their sizes cause this, not the places of their chunks.
//! 2. Chunks follow their buckets: after step 1, a change of the attached nodes, a seal or a repair.
//! 3. Pinned chunks are released if the nodes are balanced without the pins.
//! 4. Single chunks move for what remains ([`chunk_moves`]). A chunk that leaves its bucket is pinned, so that step 2 does
//!    not undo the move.
//!
//! Sizes and rates fluctuate. So moves need a least gain ([`node_loads`]), and [`MovePacing`] delays their start and
//! forbids their reversal for a while.

mod bucket_index;
mod bucket_moves;
mod chunk_moves;
mod chunk_sizes;
mod move_pacing;
mod node_loads;
mod size_estimates;

pub(super) use bucket_moves::vacate_nodes;
pub(super) use chunk_moves::loads;
pub(super) use chunk_sizes::ChunkSizes;
use hypertide_proto::ids::{ChunkId, Epoch, Rid};
pub use move_pacing::MovePacing;
use node_loads::{BALANCED_BYTES, NodeBalance};

use super::{
    chunk_index::ChunkIndex,
    plan::{Action, CHUNKS_PER_COMMAND, Reason, Scene, Wish, is_damaged},
};
use crate::catalog::{Chunk, DataNode, Health, Table};

/// Adds the next changes of the catalog to `actions`, and returns the copies that follow them.
pub(super) fn plan_moves(
    scene: &Scene<'_>,
    index: &ChunkIndex,
    actions: &mut Vec<Action>,
) -> Vec<Wish> {
    let knows_loads = knows_loads(scene, index);
    let moves = if knows_loads { bucket_moves::balance_buckets(scene, index) } else { Vec::new() };
    if !moves.is_empty() {
        actions.push(Action::MoveBuckets { moves, reason: Reason::Rebalance });
        return Vec::new();
    }
    let strays = index.sizes.buckets.strays.iter();
    let mut following: Vec<Wish> =
        strays.filter_map(|id| follow_bucket(scene, index, index.visit(*id))).collect();
    // While a surplus replica is left, the final load of the nodes is unknown.
    let removes = actions.iter().any(|action| matches!(action, Action::Remove { .. }));
    if !following.is_empty() || removes || !knows_loads {
        following.retain(|wish| !scene.is_copying(wish.chunk));
        // Moves between the other nodes would occupy the sources of a new node.
        let fills = |wish: &Wish| index.sizes.is_filling(wish.target.node);
        let has_failed = |node| scene.failed.iter().any(|(_, target)| *target == node);
        if following.iter().any(|wish| fills(wish) && !has_failed(wish.target.node)) {
            following.retain(fills);
        }
        return following;
    }
    let chunks = find_needless_pins(scene, index);
    if !chunks.is_empty() {
        actions.push(Action::Pin { chunks, pinned: false });
        return Vec::new();
    }
    let wishes = chunk_moves::moves(scene, index);
    let moved = wishes.iter().map(|wish| wish.chunk);
    let chunks: Vec<ChunkId> =
        moved.filter(|id| scene.catalog.follows_bucket(index.visit(*id))).collect();
    if !chunks.is_empty() {
        actions.push(Action::Pin { chunks, pinned: true });
    }
    wishes
}

/// Returns true if the load of every node is known and will last. Otherwise a node would look too light or too heavy, and
/// the chunks that it is given would have to leave it again.
fn knows_loads(scene: &Scene<'_>, index: &ChunkIndex) -> bool {
    let is_awaited = |node: &DataNode| {
        let reports = node.health == Health::Up && scene.seen.contains_key(&node.id());
        !reports && !scene.lost.contains(&node.id())
    };
    // The only replica has just been moved, and its new node has not reported it yet. New chunks do not count: under a
    // heavy load, there always is one.
    let is_unreported = |(id, rid): &(ChunkId, Rid)| {
        let chunk = index.visit(*id);
        let newest = scene.seen.get(&rid.node).and_then(|seen| seen.chunks.get_max());
        let is_new = chunk.epoch == Epoch(0) && newest.is_none_or(|(newest, _)| newest < id);
        index.sizes.bytes_of(*id).is_none() && !is_new && !is_damaged(scene, chunk, *rid)
    };
    !scene.catalog.data_nodes().any(is_awaited) && !index.unlisted.iter().any(is_unreported)
}

/// Returns the move of a replica to a node of the chunk's bucket; `None` if no such move is possible now.
fn follow_bucket(scene: &Scene<'_>, index: &ChunkIndex, chunk: &Chunk) -> Option<Wish> {
    let catalog = scene.catalog;
    if !index.is_at_rest(scene, chunk) || catalog.has_order(chunk.id) {
        return None;
    }
    let (_, nodes) = catalog.bucket_of(chunk)?;
    let table = catalog.table(chunk.table).and_then(Table::hypertable)?;
    let present: Vec<_> = chunk.nodes().collect();
    let (source, target) =
        chunk.in_sync.iter().filter(|rid| !nodes.contains(&rid.node)).find_map(|source| {
            let target = nodes.iter().filter_map(|node| catalog.data_node(*node)).find(|node| {
                !chunk.has_member(node.rid)
                    && catalog.takes_chunks_of(table, node)
                    && catalog.keeps_zones(&present, source.node, node.id())
            });
            Some(*source).zip(target)
        })?;
    Some(Wish {
        chunk: chunk.id,
        target: target.rid,
        reason: Reason::Rebalance,
        source: Some(source),
    })
}

/// Returns the pinned chunks that may return to their buckets.
fn find_needless_pins(scene: &Scene<'_>, index: &ChunkIndex) -> Vec<ChunkId> {
    let buckets = &index.sizes.buckets;
    if NodeBalance::of(scene, &buckets.gathered_bytes).exceeds(BALANCED_BYTES) {
        return Vec::new();
    }
    let needless = buckets.pinned.iter().map(|id| index.visit(*id)).filter(|chunk| {
        // The pin of a chunk that receives rows may balance the write rates.
        !scene.hot.contains_key(&chunk.id)
            && !chunk.has_operator_pin(scene.catalog.time_ms())
            && !scene.is_copying(chunk.id)
            && chunk.nodes().all(|node| !scene.pacing.chunk_rests(chunk.id, node))
    });
    needless.map(|chunk| chunk.id).take(CHUNKS_PER_COMMAND).collect()
}
