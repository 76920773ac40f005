//! Assigns whole buckets to other nodes: to balance the bytes, and to vacate nodes that are drained or lost.
//!
//! Each step moves one bucket, or exchanges two, and narrows the difference between two nodes. That lowers the sum of the
//! squared loads, so no assignment recurs while the sizes stay the same.
//!
//! Balanced nodes cost one visit each. Otherwise a step visits the buckets of all tables up to six times for each node.

use std::{cmp::Reverse, collections::BTreeMap};

use hypertide_proto::ids::NodeId;

use super::node_loads::{BALANCED_BYTES, NodeBalance, NodeLoads, TOLERATED_BYTES};
use crate::{
    catalog::{BucketId, BucketMove, Health, Hypertable, Table},
    reconcile::{
        chunk_index::ChunkIndex,
        plan::{Action, Reason, Scene},
    },
};

/// Number of moves after which a plan ends.
const MOVES_MAX: usize = 1_024;
/// Number of the largest buckets of a node that are considered for an exchange.
const EXCHANGE_CANDIDATES: usize = 32;
/// Greatest number of bytes that a step may copy for each byte by which it narrows a difference.
const COPIED_PER_GAIN_MAX: u64 = 16;

/// Returns the moves that balance the buckets; none if they gain too little together.
pub(super) fn balance_buckets(scene: &Scene<'_>, index: &ChunkIndex) -> Vec<BucketMove> {
    let balance = NodeBalance::of(scene, &index.sizes.buckets.assigned_bytes);
    if !balance.exceeds(TOLERATED_BYTES) {
        return Vec::new();
    }
    let mut layout = BucketLayout::new(scene, index);
    let mut gain = 0;
    while layout.moves.len() < MOVES_MAX
        && let Some(step) = layout.find_step(index)
        // Small tables do not move merely because a large one does.
        && step.gain >= gain / MOVES_MAX as u64
    {
        gain += step.gain;
        layout.apply(step.there);
        step.back.into_iter().for_each(|back| layout.apply(back));
    }
    if gain >= balance.gain_min(TOLERATED_BYTES) { layout.moves } else { Vec::new() }
}

/// Gives the buckets of drained and lost nodes to the lightest nodes, so that the copies of their chunks stay together.
pub(crate) fn vacate_nodes(scene: &Scene<'_>, index: &ChunkIndex) -> Option<Action> {
    let leaving = scene.catalog.data_nodes().filter(|node| {
        let is_lost = node.health == Health::Down && scene.lost.contains(&node.id());
        (node.draining || is_lost) && index.sizes.buckets.assigned_bytes.of(node.id()) > 0
    });
    let mut layout = None;
    // One plan serves a whole zone: repairs wait for it, and each plan visits all their chunks.
    for node in leaving {
        layout.get_or_insert_with(|| BucketLayout::new(scene, index)).vacate_node(node.id());
    }
    let moves = layout?.moves;
    (!moves.is_empty()).then_some(Action::MoveBuckets { moves, reason: Reason::Drain })
}

/// The assignment of the buckets that hold rows, after the moves planned so far.
struct BucketLayout<'a> {
    scene: &'a Scene<'a>,
    buckets: BTreeMap<BucketId, Vec<TableBucket<'a>>>,
    loads: NodeLoads,
    moves: Vec<BucketMove>,
}

/// A bucket in one table.
struct TableBucket<'a> {
    table: &'a Hypertable,
    nodes: Vec<NodeId>,
    bytes: u64,
}

/// A move, or an exchange of two buckets.
struct BalanceStep {
    there: BucketMove,
    back: Option<BucketMove>,
    /// Bytes by which the difference between the two nodes shrinks.
    gain: u64,
}

impl<'a> BucketLayout<'a> {
    fn new(scene: &'a Scene<'a>, index: &ChunkIndex) -> Self {
        let mut buckets = BTreeMap::<_, Vec<_>>::new();
        for (&(bucket, table), &bytes) in &index.sizes.buckets.bytes {
            index.count_visit();
            let table = scene.catalog.table(table).and_then(Table::hypertable);
            let table = table.expect("only hypertables have buckets");
            let nodes = table.nodes_of(bucket).expect("the index is up to date").to_vec();
            buckets.entry(bucket).or_default().push(TableBucket { table, nodes, bytes });
        }
        let loads = index.sizes.buckets.assigned_bytes.clone();
        Self { scene, buckets, loads, moves: Vec::new() }
    }

    /// Moves the buckets of a node away, the largest first.
    fn vacate_node(&mut self, from: NodeId) {
        let held = self.buckets.iter().map(|(bucket, parts)| {
            let parts = parts.iter().filter(|part| part.nodes.contains(&from));
            (Reverse(parts.map(|part| part.bytes).sum::<u64>()), *bucket)
        });
        let mut held: Vec<_> = held.filter(|(bytes, _)| bytes.0 > 0).collect();
        held.sort_unstable();
        for (_, bucket) in held.into_iter().take(MOVES_MAX - self.moves.len()) {
            let balance = NodeBalance::of(self.scene, &self.loads);
            let moves = balance.nodes().map(|to| BucketMove { bucket, from, to });
            // The lightest of the nodes that can take the most of it. Those in the same zone come last, since any bucket fits them.
            let zone = |node| self.scene.catalog.data_node(node).map(|own| &own.zone);
            let best = moves.min_by_key(|one| {
                (Reverse(self.weigh_move(*one)), self.loads.of(one.to), zone(one.to) == zone(from))
            });
            if let Some(one) = best.filter(|one| self.weigh_move(*one) > 0) {
                self.apply(one);
            }
        }
    }

    /// Returns the best step that relieves the heaviest node or fills the lightest.
    fn find_step(&self, index: &ChunkIndex) -> Option<BalanceStep> {
        let balance = NodeBalance::of(self.scene, &self.loads);
        let (heavy, light, _) = balance.find_gap(BALANCED_BYTES)?;
        let pairs = || balance.nodes().flat_map(|node| [(heavy.node, node), (node, light.node)]);
        let moves = pairs().filter_map(|(from, to)| self.find_move(from, to));
        let exchanges = pairs().filter_map(|(from, to)| self.find_exchange(from, to));
        moves.chain(exchanges).max_by_key(|step| {
            // Buckets that a node has not received yet can be chosen anew without further copies.
            let is_cheap =
                [step.there.from, step.there.to].iter().any(|node| index.sizes.is_filling(*node));
            // An exchange copies about twice as much as a move.
            (is_cheap, step.gain / if step.back.is_some() { 2 } else { 1 })
        })
    }

    fn find_move(&self, from: NodeId, to: NodeId) -> Option<BalanceStep> {
        let steps = self.movable_buckets(from, to).into_iter().filter_map(|(bytes, there)| {
            Some(BalanceStep { there, back: None, gain: self.compute_gain(there, bytes, 0)? })
        });
        steps.max_by_key(|step| step.gain)
    }

    fn find_exchange(&self, from: NodeId, to: NodeId) -> Option<BalanceStep> {
        let backs = self.movable_buckets(to, from);
        let theres = self.movable_buckets(from, to).into_iter().take(EXCHANGE_CANDIDATES);
        let steps = theres.flat_map(|(bytes, there)| {
            backs.iter().take(EXCHANGE_CANDIDATES).filter_map(move |&(bytes_back, back)| {
                let gain = self.compute_gain(there, bytes, bytes_back)?;
                (back.bucket != there.bucket).then_some(BalanceStep {
                    there,
                    back: Some(back),
                    gain,
                })
            })
        });
        steps.max_by_key(|step| step.gain)
    }

    /// Returns the gain of a step that moves `bytes` there and `bytes_back` back; `None` if it is not worth these copies.
    fn compute_gain(&self, there: BucketMove, bytes: u64, bytes_back: u64) -> Option<u64> {
        let gap = self.loads.of(there.from).checked_sub(self.loads.of(there.to))?;
        let gain = gap.checked_sub(gap.abs_diff(2 * bytes.checked_sub(bytes_back)?))?;
        (gain * COPIED_PER_GAIN_MAX >= bytes + bytes_back).then_some(gain)
    }

    /// Returns the possible moves between two nodes with their sizes, the largest first.
    fn movable_buckets(&self, from: NodeId, to: NodeId) -> Vec<(u64, BucketMove)> {
        let rests =
            |bucket| [from, to].iter().any(|node| self.scene.pacing.bucket_rests(bucket, *node));
        let moves = self.buckets.keys().filter(|bucket| !rests(**bucket));
        let moves = moves.map(|&bucket| BucketMove { bucket, from, to });
        let moves = moves.map(|one| (self.weigh_move(one), one)).filter(|(bytes, _)| *bytes > 0);
        let mut moves: Vec<_> = moves.collect();
        moves.sort_by_key(|(bytes, _)| Reverse(*bytes));
        moves
    }

    /// Returns the size of the bucket in the tables that the move fits.
    fn weigh_move(&self, one: BucketMove) -> u64 {
        let parts = self.buckets.get(&one.bucket).expect("moves name known buckets").iter();
        let moved = parts.filter(|part| one.fits(self.scene.catalog, part.table, &part.nodes));
        moved.map(|part| part.bytes).sum()
    }

    fn apply(&mut self, one: BucketMove) {
        for part in self.buckets.get_mut(&one.bucket).expect("moves name known buckets") {
            if one.fits(self.scene.catalog, part.table, &part.nodes) {
                one.replace_node(&mut part.nodes);
                self.loads.shift(part.bytes, one.from, one.to);
            }
        }
        self.moves.push(one);
    }
}
