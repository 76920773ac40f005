//! Moves single replicas so that data nodes hold about the same number of bytes and receive about the same number of
//! rows. A chunk leaves its bucket only if no other chunk helps.
//!
//! Bytes are balanced first, preferably by moving chunks that receive no rows. Then rows are balanced without
//! unbalancing the bytes: a large chunk that receives rows changes places with one that does not. Moves in progress
//! count as completed, so that several can run at once and none is planned twice. A move names the replica that is to
//! be removed afterwards ([`Wish::source`]); choosing the surplus replica again later could give a different result.
//!
//! As long as the sizes and rates of the chunks stay the same, moving ends, because no move undoes what another one
//! achieved:
//!
//! - A move is planned only if all earlier ones have begun. If the first half of an exchange had to wait for a free
//!   node, the second half alone would unbalance the bytes, and the next round would move the chunk back, for ever.
//! - While the bytes are unbalanced, moves of rows do not widen the difference between the two nodes. Once they are
//!   balanced, they stay so.
//!
//! A round visits the data nodes and the chunks that receive rows. While the nodes are uneven, it also visits the groups
//! of chunks ([`ChunkGroup`]) on the heaviest or the lightest node, and in them only the chunks of a size that helps.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use hypertide_proto::ids::{ChunkId, NodeId, Rid};

use super::{
    chunk_sizes::{ChunkGroup, ChunksBySize},
    node_loads::{NodeBalance, NodeLoads, TOLERATED_BYTES, TOLERATED_RATES},
};
use crate::{
    catalog::{Chunk, ChunkState},
    reconcile::{
        chunk_index::ChunkIndex,
        plan::{COPIES_PER_NODE, Reason, Scene, Wish, is_damaged},
    },
};

/// Shares are fractions of the total, in units of 1/`WHOLE`.
const WHOLE: u64 = 1 << 32;
/// Maximum number of moves in progress.
const MOVES_MAX: usize = 4;

/// Returns the weight of each data node: its share of all bytes plus its share of the rows written now.
pub(crate) fn loads(scene: &Scene<'_>, index: &ChunkIndex) -> BTreeMap<NodeId, u64> {
    let weights = Weights { scene, index };
    let [bytes, rows] = [Kind::Bytes, Kind::Rows].map(|kind| weights.loads(kind));
    let [all_bytes, all_rows] = [Kind::Bytes, Kind::Rows].map(|kind| weights.held(kind).total());
    let load = |node| share(bytes.of(node), all_bytes) + share(rows.of(node), all_rows);
    scene.catalog.data_nodes().map(|node| (node.id(), load(node.id()))).collect()
}

/// Returns the moves that balance the nodes best, as far as they are worthwhile and can begin now.
pub(super) fn moves(scene: &Scene<'_>, index: &ChunkIndex) -> Vec<Wish> {
    let weights = Weights { scene, index };
    if weights.has_ending_copy() {
        return Vec::new();
    }
    let copies = scene.running.iter().flat_map(|((_, target), source)| [*target, *source]);
    let mut round = Round {
        scene,
        index,
        bytes: weights.loads(Kind::Bytes),
        rows: weights.loads(Kind::Rows),
        weights,
        moving: scene.running.keys().map(|(chunk, _)| *chunk).collect(),
        copies: copies.collect(),
        wishes: Vec::new(),
    };
    while scene.running.len() + round.wishes.len() < MOVES_MAX {
        let mut next = round.even_bytes(false);
        // If the nodes are uneven only because of pins, further pins would be released at once.
        if next.is_empty()
            && round.is_uneven(&index.sizes.buckets.gathered_bytes)
            && index.sizes.buckets.assigned_bytes.total() > 0
        {
            next = round.even_bytes(true);
        }
        if next.is_empty() {
            next = round.even_rows();
        }
        if next.is_empty() || !round.can_begin(&next) {
            break;
        }
        next.into_iter().for_each(|one| round.begin(one));
    }
    round.wishes
}

/// A replica's move from one node to another.
#[derive(Clone, Copy, Debug)]
struct Move {
    chunk: ChunkId,
    from: Rid,
    to: Rid,
}

/// The quantity to be balanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Bytes,
    Rows,
}

/// State of one planning round, including the moves planned so far.
struct Round<'a> {
    scene: &'a Scene<'a>,
    index: &'a ChunkIndex,
    weights: Weights<'a>,
    bytes: NodeLoads,
    rows: NodeLoads,
    moving: BTreeSet<ChunkId>,
    /// The nodes that take part in copies, once for each.
    copies: Vec<NodeId>,
    wishes: Vec<Wish>,
}

impl Round<'_> {
    /// Returns a move that balances bytes, if there is one. Only with `splits_buckets` may a chunk leave its bucket.
    fn even_bytes(&self, splits_buckets: bool) -> Vec<Move> {
        // The zones may forbid every move between the heaviest and the lightest of all nodes.
        let balances = NodeBalance::of(self.scene, &self.bytes).with_zones(self.scene);
        Vec::from_iter(balances.iter().find_map(|own| self.narrow_gap(own, splits_buckets)))
    }

    fn narrow_gap(&self, balance: &NodeBalance, splits_buckets: bool) -> Option<Move> {
        let (heavy, light, gap) = balance.find_gap(TOLERATED_BYTES)?;
        // At most half of the difference; otherwise the heavy and the light node would change roles.
        let best = self.movable_groups(heavy, light, splits_buckets).flat_map(|chunks| {
            let small = chunks.range(..=(gap / 2, ChunkId(u64::MAX)));
            small.rev().take_while(|(bytes, _)| *bytes > 0)
        });
        let best = best.map(|(_, id)| self.index.visit(*id));
        let best = best.filter(|chunk| self.is_free(chunk, heavy, light));
        let best = self.worthwhile_chunks(best, Kind::Bytes, balance.gain_min(TOLERATED_BYTES));
        // Prefer chunks that receive no rows, so that the balance of rows is kept.
        let best = best.into_iter().max_by_key(|chunk| {
            let (rows, bytes) = self.weights.both(chunk.id);
            (rows == 0, bytes, Reverse(rows), chunk.id)
        });
        best.map(|chunk| Move { chunk: chunk.id, from: heavy, to: light })
    }

    /// Returns a move that balances rows, and a second one in the other direction if the first would unbalance the
    /// bytes. Returns none if there is no such pair.
    fn even_rows(&self) -> Vec<Move> {
        let balance = NodeBalance::of(self.scene, &self.rows);
        let Some((heavy, light, gap)) = balance.find_gap(TOLERATED_RATES) else {
            return Vec::new();
        };
        let best = self.weights.hot_chunks().filter(|chunk| {
            let weight = self.weights.weigh(Kind::Rows, chunk.id);
            (1..=gap / 2).contains(&weight)
                && ChunkGroup::of(self.scene.catalog, chunk)
                    .is_some_and(|group| self.is_movable(&group, heavy, light))
                && self.is_free(chunk, heavy, light)
        });
        let best = self.worthwhile_chunks(best, Kind::Rows, balance.gain_min(TOLERATED_RATES));
        let best = best.into_iter().max_by_key(|chunk| {
            (
                !self.scene.catalog.follows_bucket(chunk),
                self.weights.weigh(Kind::Rows, chunk.id),
                chunk.id,
            )
        });
        let Some(best) = best.map(|chunk| chunk.id) else { return Vec::new() };
        let there = Move { chunk: best, from: heavy, to: light };
        let mut after = self.bytes.clone();
        after.shift(self.weights.weigh(Kind::Bytes, best), heavy.node, light.node);
        if self.keeps_bytes(&after, heavy, light) {
            return vec![there];
        }
        self.find_move_back(there, &after).map_or_else(Vec::new, |back| vec![there, back])
    }

    /// Returns the candidates that are worth a move: none if all together gain too little, and none that is negligible beside
    /// the heaviest.
    fn worthwhile_chunks<'c>(
        &self,
        candidates: impl Iterator<Item = &'c Chunk>,
        kind: Kind,
        gain_min: u64,
    ) -> Vec<&'c Chunk> {
        let mut chunks: Vec<&Chunk> = candidates.collect();
        // One node loses the weight, and the other receives it.
        let gain = |chunk: &&Chunk| 2 * self.weights.weigh(kind, chunk.id);
        let total: u64 = chunks.iter().map(gain).sum();
        let least = chunks.iter().map(gain).max().map_or(0, |best| (best / 2).min(gain_min));
        chunks.retain(|chunk| total >= gain_min && gain(chunk) >= least);
        chunks
    }

    /// Finds a chunk of about the same size that receives few rows, for the other direction. `after` has the bytes after
    /// the first move.
    fn find_move_back(&self, there: Move, after: &NodeLoads) -> Option<Move> {
        let Move { chunk, from: heavy, to: light } = there;
        let (rows, weight) = self.weights.both(chunk);
        let keeps_bytes = |(bytes, _): &&(u64, ChunkId)| {
            let mut swapped = after.clone();
            // A chunk that is leaving the node is no longer part of its load.
            swapped.shift(after.of(light.node).min(*bytes), light.node, heavy.node);
            self.keeps_bytes(&swapped, heavy, light)
        };
        // An exchange of equal sizes changes nothing, so the sizes that keep the balance are a range around this one.
        let equal = (weight, ChunkId(0));
        let back = self.movable_groups(light, heavy, false).flat_map(|chunks| {
            let smaller = chunks.range(..equal).rev().take_while(keeps_bytes);
            smaller.chain(chunks.range(equal..).take_while(keeps_bytes))
        });
        let back = back.map(|(_, id)| self.index.visit(*id)).filter(|chunk| {
            self.weights.weigh(Kind::Rows, chunk.id) <= rows / 4
                && self.is_free(chunk, light, heavy)
        });
        let back = back.min_by_key(|chunk| {
            let (its_rows, its_bytes) = self.weights.both(chunk.id);
            (its_bytes.abs_diff(weight), its_rows, chunk.id)
        });
        back.map(|chunk| Move { chunk: chunk.id, from: light, to: heavy })
    }

    /// Returns true if moves between two nodes that balance rows may change the bytes to `after`.
    fn keeps_bytes(&self, after: &NodeLoads, one: Rid, other: Rid) -> bool {
        if !self.is_uneven(&self.bytes) {
            return !self.is_uneven(after);
        }
        let gap = |loads: &NodeLoads| loads.of(one.node).abs_diff(loads.of(other.node));
        gap(after) <= gap(&self.bytes)
    }

    fn is_uneven(&self, bytes: &NodeLoads) -> bool {
        NodeBalance::of(self.scene, bytes).exceeds(TOLERATED_BYTES)
    }

    /// Returns the groups of chunks whose replicas on `from` could be on `to` instead.
    fn movable_groups(
        &self,
        from: Rid,
        to: Rid,
        splits_buckets: bool,
    ) -> impl Iterator<Item = &ChunksBySize> {
        let groups = self.index.sizes.groups_on(from.node).inspect(|_| self.index.count_visit());
        let groups = groups.filter(move |(group, _)| splits_buckets || !group.follows_bucket);
        groups.filter(move |(group, _)| self.is_movable(group, from, to)).map(|(_, chunks)| chunks)
    }

    /// Returns true if the group's replicas on `from` could be on `to` instead.
    fn is_movable(&self, group: &ChunkGroup, from: Rid, to: Rid) -> bool {
        let catalog = self.scene.catalog;
        let table = catalog.table(group.table).and_then(|table| table.hypertable());
        let target = catalog.data_node(to.node);
        group.in_sync.contains(&from)
            && group.in_sync.iter().all(|rid| rid.node != to.node)
            && catalog.keeps_zones(
                &Vec::from_iter(group.in_sync.iter().map(|rid| rid.node)),
                from.node,
                to.node,
            )
            && table.zip(target).is_some_and(|(made, target)| catalog.takes_chunks_of(made, target))
    }

    /// Returns true if no damage, copy, operator or rest keeps a chunk of a movable group from moving now.
    fn is_free(&self, chunk: &Chunk, from: Rid, to: Rid) -> bool {
        chunk.state != ChunkState::Damaged
            && !is_damaged(self.scene, chunk, from)
            && chunk.joining.is_empty()
            && !self.scene.leaving.contains_key(&chunk.id)
            && !chunk.has_operator_pin(self.scene.catalog.time_ms())
            && !self.scene.catalog.has_order(chunk.id)
            && [from, to].iter().all(|rid| !self.scene.pacing.chunk_rests(chunk.id, rid.node))
            && !self.moving.contains(&chunk.id)
            && !self.scene.failed.contains(&(chunk.id, to.node))
    }

    /// Returns true if the nodes can take part in all these moves at once.
    fn can_begin(&self, moves: &[Move]) -> bool {
        let added = || moves.iter().flat_map(|one| [one.from.node, one.to.node]);
        let copies = |node: NodeId| {
            self.copies.iter().copied().chain(added()).filter(|other| *other == node).count()
        };
        added().all(|node| copies(node) <= COPIES_PER_NODE)
    }

    fn begin(&mut self, Move { chunk, from, to }: Move) {
        let (rows, bytes) = self.weights.both(chunk);
        self.bytes.shift(bytes, from.node, to.node);
        self.rows.shift(rows, from.node, to.node);
        self.moving.insert(chunk);
        self.copies.extend([from.node, to.node]);
        self.wishes.push(Wish { chunk, target: to, reason: Reason::Rebalance, source: Some(from) });
    }
}

/// Weights of the replicas: their sizes in bytes, and their write rates.
#[derive(Clone, Copy)]
struct Weights<'a> {
    scene: &'a Scene<'a>,
    index: &'a ChunkIndex,
}

impl Weights<'_> {
    /// Returns true if a replica is in sync, but its copy has not ended yet: it is not known that the source is to be
    /// removed.
    fn has_ending_copy(&self) -> bool {
        self.scene.running.keys().any(|(id, target)| {
            let chunk = self.scene.catalog.chunk(*id);
            chunk.is_some_and(|chunk| chunk.in_sync.iter().any(|rid| rid.node == *target))
        })
    }

    /// Returns the weights of one replica: rows and bytes.
    fn both(&self, chunk: ChunkId) -> (u64, u64) {
        (self.weigh(Kind::Rows, chunk), self.weigh(Kind::Bytes, chunk))
    }

    fn weigh(&self, kind: Kind, chunk: ChunkId) -> u64 {
        let weight = match kind {
            Kind::Bytes => self.index.sizes.bytes_of(chunk),
            Kind::Rows => self.scene.hot.get(&chunk).copied(),
        };
        weight.unwrap_or(0)
    }

    /// Returns the chunks that receive rows, except for those dropped since the rates were measured.
    fn hot_chunks(&self) -> impl Iterator<Item = &Chunk> {
        let ids = self.scene.hot.keys().inspect(|_| self.index.count_visit());
        ids.filter_map(|id| self.scene.catalog.chunk(*id))
    }

    /// Returns the weight of the in-sync replicas on each node.
    fn held(&self, kind: Kind) -> NodeLoads {
        if kind == Kind::Bytes {
            return self.index.sizes.node_bytes().clone();
        }
        let mut loads = NodeLoads::default();
        for chunk in self.hot_chunks() {
            let weight = self.weigh(kind, chunk.id);
            chunk.in_sync.iter().for_each(|rid| loads.add(weight, rid.node));
        }
        loads
    }

    /// Returns the weights of the nodes after all copies in progress are complete and have replaced their sources.
    fn loads(&self, kind: Kind) -> NodeLoads {
        let scene = self.scene;
        let mut loads = self.held(kind);
        let holds = |id: ChunkId, node: NodeId| {
            let chunk = scene.catalog.chunk(id);
            chunk.is_some_and(|chunk| chunk.in_sync.iter().any(|rid| rid.node == node))
        };
        let mut replaced: BTreeSet<_> =
            scene.leaving.iter().map(|(id, node)| (*id, *node)).collect();
        for (&(id, target), &source) in scene.running {
            if scene.catalog.chunk(id).is_some() && !holds(id, target) {
                loads.add(self.weigh(kind, id), target);
                replaced.insert((id, source));
            }
        }
        for (id, node) in replaced.into_iter().filter(|(id, node)| holds(*id, *node)) {
            loads.subtract(self.weigh(kind, id), node);
        }
        loads
    }
}

fn share(part: u64, whole: u64) -> u64 {
    let share = u128::from(part) * u128::from(WHOLE) / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or(WHOLE)
}
