//! Planner: compares the wanted state of all replicas with the reported one, and returns the actions that bring them
//! together.
//!
//! Every action may be performed twice or late, because the catalog checks each command when it is applied. The choices
//! made here affect only how soon the cluster is in the wanted state, never its correctness.
//!
//! In order of urgency:
//!
//! - Replicas on dead disks, and on disks that take no rows, leave the write sets, and damaged replicas are removed.
//! - Replicas that missed no commit return.
//! - Chunks that cannot be written, and those that receive rows and lack replicas, are sealed, so that their next
//!   generation is created on healthy nodes. So are chunks that would grow too large to move.
//! - Copies are made: for nodes that returned, chunks with too few replicas or zones, orders, drained nodes, and rebalancing.
//! - Surplus replicas are removed.
//!
//! Independently of this, replicas are compressed or decompressed as requested.
//!
//! A plan visits each data node, the orders, and the chunks that changed since the last plan, receive rows, or have
//! unfinished work ([`ChunkIndex`]). It visits all chunks only at first and after a data node has changed.

mod action;

use std::{
    cell::OnceCell,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use hypertide_proto::ids::{ChunkId, Csn, NodeId, Rid};
use imbl::OrdMap;

pub use self::action::{Action, Reason};
use super::{
    chunk_index::ChunkIndex,
    compression,
    rebalance::{self, MovePacing},
};
use crate::{
    catalog::{Catalog, Chunk, ChunkState, DataNode, DiskState, Health, Held, Order, Table},
    placement::{self, Candidate, Zones},
};

/// Maximum number of copies in which a node takes part at the same time, as source or target.
pub const COPIES_PER_NODE: usize = 2;
/// Maximum number of chunks in one command.
pub(super) const CHUNKS_PER_COMMAND: usize = 4_096;
/// Maximum number of chunks sealed in one round. Those that receive rows come first, then the newest.
const SEALS_PER_ROUND: usize = 64;
/// Size of a replica from which new rows go to the next generation. A copy of it takes 41 s at the default rate.
pub(super) const CHUNK_BYTES_MAX: u64 = 4 << 30;
/// Time for which a dead node is awaited before its replicas are copied elsewhere, in milliseconds.
pub const DEAD_AFTER_MS: u64 = 5 * 60 * 1000;

/// The latest report of a data node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeenNode {
    /// The disk that reported.
    pub rid: Rid,
    /// Its chunks. Successive reports share the unchanged ones, which makes comparing them cheap.
    pub chunks: OrdMap<ChunkId, SeenChunk>,
    /// Chunks with corrupt data, and chunks that the node should hold but has deleted.
    pub damaged: BTreeSet<ChunkId>,
    /// Number of chunks that it can rewrite at once; 0 stands for 1.
    pub workers: usize,
}

/// A replica as its node reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeenChunk {
    /// Every commit up to this one is durable.
    pub csn: Csn,
    /// The running hash at this commit.
    pub chain: u128,
    /// Size on disk.
    pub bytes: u64,
    /// Size of the rows in the journal that are not in a segment yet.
    pub recent_bytes: u64,
    /// Number of these rows.
    pub recent_rows: u64,
    /// Number of rows.
    pub rows: u64,
    /// Compression state; `None` if nothing is compressed.
    pub compression: Option<SeenCompression>,
    /// The line of the archive from which it reads; 0 for none.
    pub cold_line: u64,
}

/// Compression state of a replica as its node reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeenCompression {
    /// All rows up to this commit are compressed.
    pub csn: Csn,
    /// Encoded size of the compressed rows, before and after.
    pub bytes: (u64, u64),
}

/// Input of the planner.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// The wanted state.
    pub catalog: &'a Catalog,
    /// The latest reports, by node.
    pub seen: &'a BTreeMap<NodeId, SeenNode>,
    /// Copies in progress, with their source nodes.
    pub running: &'a BTreeMap<(ChunkId, NodeId), NodeId>,
    /// Copies that failed recently and must not be retried yet.
    pub failed: &'a BTreeSet<(ChunkId, NodeId)>,
    /// Replicas that are being rewritten (true), or were recently and must not be rewritten yet (false).
    pub compressing: &'a BTreeMap<(ChunkId, NodeId), bool>,
    /// Replicas that a move has replaced and that are to be removed.
    pub leaving: &'a BTreeMap<ChunkId, NodeId>,
    /// Write rates of the chunks that receive rows, in rows per 1,000 seconds.
    pub hot: &'a BTreeMap<ChunkId, u64>,
    /// Log time now: milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Nodes that have been down, or without a usable disk, for so long that they are no longer awaited.
    pub lost: &'a BTreeSet<NodeId>,
    /// Recent moves, which rebalancing must not undo.
    pub pacing: &'a MovePacing,
}

impl Scene<'_> {
    /// Returns true if a copy of the chunk is in progress.
    pub(super) fn is_copying(&self, chunk: ChunkId) -> bool {
        self.running.range((chunk, NodeId(0))..=(chunk, NodeId(u64::MAX))).next().is_some()
    }
}

/// Returns the next actions. They depend on the scene alone: `index` is kept from one call to the next only to save work.
#[must_use]
pub fn plan(scene: &Scene<'_>, index: &mut ChunkIndex) -> Vec<Action> {
    index.update(scene);
    plan_unsettled(scene, index, COPIES_PER_NODE)
}

/// Returns the next actions, given an index that is up to date.
pub(super) fn plan_unsettled(
    scene: &Scene<'_>,
    index: &ChunkIndex,
    copies_max: usize,
) -> Vec<Action> {
    let planner = Planner {
        scene: *scene,
        index,
        dead: dead_nodes(scene),
        loads: OnceCell::new(),
        zones: scene.catalog.all_zones(),
    };
    let (mut actions, mut joins) = (planner.shrinks(), Vec::new());
    let mut returns = BTreeMap::<Rid, Vec<Held>>::new();
    let mut seals: Vec<&Chunk> = Vec::new();
    for chunk in index.unsettled_chunks().filter(|chunk| chunk.state != ChunkState::Damaged) {
        let Some(table) = scene.catalog.table(chunk.table) else { continue };
        if index.is_at_rest(scene, chunk) {
            continue;
        }
        actions.extend(planner.demotions(chunk));
        if planner.seals(chunk, table) {
            seals.push(chunk);
        } else if chunk.state == ChunkState::Sealing {
            actions.push(Action::Seal { chunk: chunk.id, epoch: chunk.epoch });
        }
        let complete = planner.complete(chunk, table);
        for (rid, held) in &complete {
            returns.entry(*rid).or_default().push(*held);
        }
        if complete.is_empty() {
            joins.extend(planner.joins(chunk, table));
            actions.extend(planner.excess(chunk, table));
        }
    }
    seals.extend(planner.full_chunks());
    seals.sort_by_key(|chunk| (!scene.hot.contains_key(&chunk.id), Reverse(chunk.id)));
    let seals = seals.into_iter().take(SEALS_PER_ROUND);
    actions.extend(seals.map(|chunk| Action::Seal { chunk: chunk.id, epoch: chunk.epoch }));
    for (rid, held) in returns {
        let parts = held.chunks(CHUNKS_PER_COMMAND);
        actions.extend(parts.map(|part| Action::Return { rid, held: part.to_vec() }));
    }
    for order in scene.catalog.orders() {
        planner.order(order, &mut actions, &mut joins);
    }
    if let Some(action) = rebalance::vacate_nodes(scene, index) {
        // The next plan knows the new nodes of the buckets.
        joins.retain(|wish| !matches!(wish.reason, Reason::Repair | Reason::Drain));
        actions.push(action);
    } else if joins.is_empty() && scene.catalog.rebalancing().enabled {
        joins = rebalance::plan_moves(scene, index, &mut actions);
    }
    actions.extend(planner.admit(joins, copies_max));
    actions.extend(compression::actions(scene, index.unsettled_chunks()));
    actions
}

/// A copy that should be made, before its source and time are chosen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wish {
    pub(super) chunk: ChunkId,
    pub(super) target: Rid,
    pub(super) reason: Reason,
    /// The preferred source; without one, the least busy node is used.
    pub(super) source: Option<Rid>,
}

/// Returns the nodes that do not serve. The value is true if a node has been down for so long that it is no longer
/// awaited.
fn dead_nodes(scene: &Scene<'_>) -> BTreeMap<NodeId, bool> {
    let away = scene.catalog.data_nodes().filter(|node| !node.serves());
    away.map(|node| (node.id(), scene.lost.contains(&node.id()))).collect()
}

/// Returns true if the replica has corrupt data or is missing, according to the latest report of its node.
pub(super) fn is_damaged(scene: &Scene<'_>, chunk: &Chunk, rid: Rid) -> bool {
    let Some(seen) = scene.seen.get(&rid.node).filter(|seen| seen.rid == rid) else {
        return false;
    };
    // At the same commit, all replicas have the same chain, however old the report is.
    let differs = |at: &SeenChunk| at.csn == chunk.last_csn && at.chain != chunk.chain;
    seen.damaged.contains(&chunk.id) || seen.chunks.get(&chunk.id).is_some_and(differs)
}

/// Returns true if commits do not wait for the node: it is down, or an operator took it out of service.
pub(super) fn is_gone(node: &DataNode) -> bool {
    node.unavailable || node.health == Health::Down
}

struct Planner<'a> {
    scene: Scene<'a>,
    index: &'a ChunkIndex,
    /// Nodes that do not serve; true if they are no longer awaited.
    dead: BTreeMap<NodeId, bool>,
    zones: Zones<'a>,
    /// Weight of each node, computed on first use.
    loads: OnceCell<BTreeMap<NodeId, u64>>,
}

impl Planner<'_> {
    fn serves(&self, node: NodeId) -> bool {
        !self.dead.contains_key(&node) && self.scene.catalog.data_node(node).is_some()
    }

    /// Returns true if commits can wait for the node: it serves, and its disk takes rows.
    fn takes_rows(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(DataNode::takes_rows)
    }

    fn node(&self, id: NodeId) -> Option<&DataNode> {
        self.scene.catalog.data_node(id)
    }

    fn draining(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|node| node.draining)
    }

    /// Returns the number of replicas that each chunk of the table should have.
    fn wanted(&self, table: &Table) -> usize {
        self.index.replicas_wanted(self.scene.catalog, table)
    }

    fn damaged(&self, chunk: &Chunk, rid: Rid) -> bool {
        is_damaged(&self.scene, chunk, rid)
    }

    /// Returns the in-sync replicas that can be read and copied.
    fn sound<'c>(&'c self, chunk: &'c Chunk) -> impl Iterator<Item = Rid> + 'c {
        let sound = |rid: &Rid| self.serves(rid.node) && !self.damaged(chunk, *rid);
        chunk.in_sync.iter().copied().filter(sound)
    }

    /// Removes dead disks from write sets in which another replica serves. Without one, the chunk cannot be written
    /// anyway. A disk that takes no rows leaves only where the others suffice for commits: it can still be read.
    fn shrinks(&self) -> Vec<Action> {
        let blocks = |node: &&DataNode| is_gone(node) || node.disk_state != DiskState::Ready;
        let mut actions = Vec::new();
        for node in self.scene.catalog.data_nodes().filter(blocks) {
            let rid = node.rid;
            let dispensable = |chunk: &Chunk| match is_gone(node) {
                true => chunk.in_sync.iter().any(|other| self.serves(other.node)),
                false => self.writable(chunk) >= self.min_in_sync(chunk),
            };
            let goes = |chunk: &&Chunk| {
                let joins = chunk.joining.iter().any(|joiner| joiner.rid == rid);
                joins || (chunk.in_sync.contains(&rid) && dispensable(chunk))
            };
            let chunks = self.index.unsettled_chunks().filter(goes).map(|chunk| chunk.id);
            let chunks: Vec<ChunkId> = chunks.collect();
            let parts = chunks.chunks(CHUNKS_PER_COMMAND);
            actions.extend(parts.map(|part| Action::Shrink { rid, chunks: part.to_vec() }));
        }
        actions
    }

    fn demotions(&self, chunk: &Chunk) -> Option<Action> {
        let damaged = chunk.in_sync.iter().copied().find(|rid| self.damaged(chunk, *rid))?;
        self.sound(chunk).next()?;
        Some(Action::Remove { chunk: chunk.id, rid: damaged, damaged: true })
    }

    /// Returns true if sealing the chunk helps. Enough nodes must be able to hold a new generation, and either the chunk
    /// cannot be written until a node returns, or it receives rows and lacks a replica whose node is awaited.
    fn seals(&self, chunk: &Chunk, table: &Table) -> bool {
        let Some(made) = table.hypertable() else { return false };
        if chunk.state != ChunkState::Open {
            return false;
        }
        let takes = |node: &&DataNode| self.scene.catalog.takes_chunks_of(made, node);
        let takers = || self.scene.catalog.data_nodes().filter(takes).count();
        // A suspect node may answer again at any moment.
        let lost = |rid: &Rid| {
            self.node(rid.node)
                .is_none_or(|node| is_gone(node) || node.disk_state == DiskState::Full)
                || self.damaged(chunk, *rid)
        };
        let left = chunk.in_sync.iter().filter(|rid| !lost(rid)).count();
        let awaited = chunk.left.iter().any(|(rid, _)| !self.takes_rows(rid.node));
        if left < self.min_in_sync(chunk) && (left == 0 || awaited) {
            // A chunk that nobody can write never becomes hot.
            return takers() >= self.min_in_sync(chunk);
        }
        let lacks = self.sound(chunk).count() < self.wanted(table);
        let hot = self.scene.hot.contains_key(&chunk.id);
        hot && lacks && awaited && takers() >= self.wanted(table)
    }

    /// Returns the large chunks that receive rows, if their next generation can have all replicas.
    fn full_chunks(&self) -> impl Iterator<Item = &Chunk> {
        let catalog = self.scene.catalog;
        let large = self
            .scene
            .hot
            .keys()
            .filter(|id| self.index.sizes.bytes_of(**id) >= Some(CHUNK_BYTES_MAX));
        large.map(|id| self.index.visit(*id)).filter(move |chunk| {
            let table = catalog.table(chunk.table).expect("every chunk has a table");
            chunk.state == ChunkState::Open
                && table.hypertable().is_some()
                && self.index.is_at_rest(&self.scene, chunk)
                && catalog
                    .data_nodes()
                    .filter(|node| catalog.takes_replicas_of(table, node))
                    .count()
                    >= self.wanted(table)
        })
    }

    /// Returns the number of in-sync replicas that can take rows now.
    fn writable(&self, chunk: &Chunk) -> usize {
        self.sound(chunk).filter(|rid| self.takes_rows(rid.node)).count()
    }

    /// Returns the number of in-sync replicas that a commit needs.
    fn min_in_sync(&self, chunk: &Chunk) -> usize {
        let table = self.scene.catalog.table(chunk.table);
        table.and_then(Table::hypertable).map_or(1, |made| usize::from(made.min_in_sync).max(1))
    }

    /// Returns the replicas that left but hold the last commit. They may return without a copy. One on a disk that takes
    /// no rows returns only to serve reads, if no other replica does.
    fn complete(&self, chunk: &Chunk, table: &Table) -> Vec<(Rid, Held)> {
        let lacking = self.wanted(table).saturating_sub(chunk.members().count());
        let alone = self.sound(chunk).next().is_none();
        let returns = chunk.left.iter().filter_map(|(rid, _)| {
            let seen = self.scene.seen.get(&rid.node).filter(|seen| seen.rid == *rid)?;
            let at = seen.chunks.get(&chunk.id)?;
            let held = Held { chunk: chunk.id, csn: at.csn, chain: at.chain };
            let ends = (at.csn, at.chain) == (chunk.last_csn, chunk.chain);
            let of_use = self.takes_rows(rid.node) || (alone && self.serves(rid.node));
            let fit = of_use && !chunk.has_member(*rid) && !self.damaged(chunk, *rid);
            (ends && fit).then_some((*rid, held))
        });
        returns.take(lacking).collect()
    }

    /// Returns true if a replica that left is awaited, false if it is no longer, and `None` if its node takes rows.
    fn is_awaited(&self, chunk: &Chunk, (rid, last): (Rid, Csn)) -> Option<bool> {
        match self.dead.get(&rid.node) {
            Some(long) => Some(!long),
            None if self.takes_rows(rid.node) => None,
            // The disk is full or slow. Its replicas are copied only if they are incomplete, because copies of all of
            // them could fill the next disk.
            None => Some(last == chunk.last_csn || !self.scene.lost.contains(&rid.node)),
        }
    }

    /// Returns the copies that the chunk needs.
    fn joins(&self, chunk: &Chunk, table: &Table) -> Vec<Wish> {
        let wish =
            |target: Rid, reason: Reason| Wish { chunk: chunk.id, target, reason, source: None };
        // A join whose leader was lost is started again.
        let begun = chunk.joining.iter().filter(|joiner| self.serves(joiner.rid.node));
        let mut wishes: Vec<Wish> = begun.map(|joiner| wish(joiner.rid, Reason::Return)).collect();
        let staying = chunk.members().filter(|rid| !self.draining(rid.node)).count();
        let mut lacking = self.wanted(table).saturating_sub(staying);
        let away = |rid: Rid| !chunk.has_member(rid);
        for (rid, last) in chunk.left.iter().filter(|(rid, _)| away(*rid)) {
            match self.is_awaited(chunk, (*rid, *last)) {
                Some(true) => lacking = lacking.saturating_sub(1),
                Some(false) => {}
                None if lacking > 0 && !self.draining(rid.node) => {
                    lacking -= 1;
                    wishes.push(wish(*rid, Reason::Return));
                }
                None => {}
            }
        }
        let drains = chunk.in_sync.iter().any(|rid| self.draining(rid.node));
        let is_settled = !drains
            && chunk.joining.is_empty()
            && staying == self.wanted(table)
            && self.writable(chunk) == staying;
        // The new replica makes one in the crowded zone surplus.
        lacking += usize::from(
            is_settled
                && !self.scene.is_copying(chunk.id)
                && self.scene.catalog.is_crowded(chunk, table),
        );
        let reason = if drains { Reason::Drain } else { Reason::Repair };
        let targets = self.targets(chunk, table, &wishes, lacking);
        wishes.extend(targets.into_iter().map(|target| wish(target, reason)));
        wishes
    }

    /// Chooses nodes for new replicas: see [`placement::choose`].
    fn targets(&self, chunk: &Chunk, table: &Table, wishes: &[Wish], count: usize) -> Vec<Rid> {
        if count == 0 {
            return Vec::new();
        }
        let free = |node: &&DataNode| {
            let wished = wishes.iter().any(|wish| wish.target.node == node.id());
            self.scene.catalog.takes_replicas_of(table, node)
                && !wished
                && chunk.members().all(|rid| rid.node != node.id())
        };
        let replicas = |node| self.scene.catalog.replicas(table.id, node);
        let hash = chunk.slices.get(1).map(|slice| slice.start().max(0));
        let preferred = self.scene.catalog.preferred_nodes(table, hash);
        let taken =
            chunk.members().chain(wishes.iter().map(|wish| wish.target)).map(|rid| rid.node);
        let taken: BTreeSet<NodeId> = taken.filter(|node| !self.draining(*node)).collect();
        let taken = Vec::from_iter(taken);
        let choose = |nodes: &mut dyn Iterator<Item = &DataNode>| {
            let candidates = nodes
                .filter(free)
                .map(|node| Candidate { node: node.id(), replicas: replicas(node.id()) });
            placement::choose(&preferred, &Vec::from_iter(candidates), count, &taken, &self.zones)
        };
        // Mostly the bucket's nodes suffice, which spares a visit to all others for each chunk.
        let mut chosen = choose(&mut preferred.iter().filter_map(|id| self.node(*id)));
        let all = [&taken[..], &chosen].concat();
        if chosen.len() < count
            || chosen.iter().any(|node| self.zones.count_neighbours(*node, &all) > 0)
        {
            chosen = choose(&mut self.scene.catalog.data_nodes());
        }
        chosen.into_iter().filter_map(|id| self.node(id)).map(|node| node.rid).collect()
    }

    /// Returns the removal of a surplus replica, or of an entry in `left` that is no longer needed.
    fn excess(&self, chunk: &Chunk, table: &Table) -> Option<Action> {
        let id = chunk.id;
        let remove = |rid: Rid| Some(Action::Remove { chunk: id, rid, damaged: false });
        if self.scene.is_copying(id)
            || !chunk.joining.is_empty()
            || self.scene.catalog.has_order(id)
        {
            return None;
        }
        let (wanted, sound) = (self.wanted(table), self.sound(chunk).count());
        let staying = self.sound(chunk).filter(|rid| !self.draining(rid.node)).count();
        // While its node is down, the entry costs nothing, and the replica may turn out to be the only complete one.
        let needless = |rid: &Rid| self.dead.get(&rid.node).is_none_or(|long| *long);
        let trace = chunk.left.iter().map(|(rid, _)| *rid).find(needless);
        if sound >= wanted
            && staying >= wanted.min(1)
            && let Some(rid) = trace
        {
            return remove(rid);
        }
        if sound <= wanted || sound < 2 {
            return self.find_stranded(chunk, table).and_then(remove);
        }
        let made = table.hypertable();
        let hash = chunk.slices.get(1).map(|slice| slice.start().max(0));
        let bucket = made.map_or(&[][..], |made| made.bucket_nodes(hash));
        let detached = |rid: &Rid| made.is_some_and(|made| !made.data_nodes.contains(&rid.node));
        let loads = self.loads.get_or_init(|| rebalance::loads(&self.scene, self.index));
        let load = |rid: &Rid| loads.get(&rid.node).copied().unwrap_or(0);
        let nodes: Vec<NodeId> = self.sound(chunk).map(|rid| rid.node).collect();
        let worst = self.sound(chunk).max_by_key(|rid| {
            let leaves = self.draining(rid.node) || detached(rid) || !self.takes_rows(rid.node);
            let moved = self.scene.leaving.get(&id) == Some(&rid.node);
            let strays = self.scene.catalog.follows_bucket(chunk) && !bucket.contains(&rid.node);
            // Reference tables stay together on the oldest nodes.
            let age = table.copies.map(|_| rid.node);
            (
                leaves,
                self.zones.count_neighbours(rid.node, &nodes),
                age,
                strays,
                moved,
                load(rid),
                !bucket.contains(&rid.node),
                rid.node,
            )
        });
        worst.and_then(remove)
    }

    /// Returns a replica on a draining node that no other node can take, if the chunk may do without it: a default
    /// replication factor never blocks a drain.
    fn find_stranded(&self, chunk: &Chunk, table: &Table) -> Option<Rid> {
        let leaving = self.sound(chunk).find(|rid| self.draining(rid.node))?;
        let made = table.hypertable().filter(|_| self.scene.catalog.has_default_factor(table))?;
        let may_take = |node: &DataNode| {
            let is_blocked = node.block_new_chunks || made.blocked.contains(&node.id());
            let is_away = node.unavailable || self.scene.lost.contains(&node.id());
            !(node.draining || is_blocked || is_away)
                && self.sound(chunk).all(|rid| rid != node.rid)
        };
        let has_target = made.data_nodes.iter().filter_map(|id| self.node(*id)).any(may_take);
        let stays = |rid: &Rid| !self.draining(rid.node) && self.takes_rows(rid.node);
        let can_commit = self.sound(chunk).filter(stays).count() >= self.min_in_sync(chunk);
        (can_commit && !has_target).then_some(leaving)
    }

    /// Adds the next step of an order.
    fn order(&self, order: &Order, actions: &mut Vec<Action>, wishes: &mut Vec<Wish>) {
        let (Some(chunk), Some(target)) =
            (self.scene.catalog.chunk(order.chunk), self.node(order.target))
        else {
            return;
        };
        let source = order.source.and_then(|source| self.node(source)).map(|node| node.rid);
        if !chunk.in_sync.contains(&target.rid) {
            let (chunk, target) = (chunk.id, target.rid);
            let wish = Wish { chunk, target, reason: Reason::Order, source: None };
            if self.serves(target.node) && wishes.iter().all(|other| !other.same(&wish)) {
                wishes.push(wish);
            }
        } else if let Some(source) = source.filter(|_| self.serves(target.id()))
            && !self.scene.running.contains_key(&(chunk.id, target.id()))
        {
            let there = chunk.in_sync.contains(&source);
            actions.push(if there {
                Action::Remove { chunk: chunk.id, rid: source, damaged: false }
            } else {
                Action::Done { operation: order.operation.clone() }
            });
        }
    }

    /// Chooses a source for each copy, the most urgent ones and those of the busiest chunks first, within the limit of
    /// each node.
    fn admit(&self, mut wishes: Vec<Wish>, copies_max: usize) -> Vec<Action> {
        let heat = |chunk: &ChunkId| self.scene.hot.get(chunk).copied().unwrap_or(0);
        wishes.sort_by_key(|wish| (wish.reason, Reverse(heat(&wish.chunk)), wish.chunk));
        let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
        for ((_, target), source) in self.scene.running {
            *load.entry(*target).or_default() += 1;
            *load.entry(*source).or_default() += 1;
        }
        let mut actions = Vec::new();
        for Wish { chunk, target, reason, source: wanted } in wishes {
            let key = (chunk, target.node);
            let under_way =
                self.scene.running.contains_key(&key) || self.scene.failed.contains(&key);
            let busy = |node: NodeId| load.get(&node).copied().unwrap_or(0);
            if under_way || busy(target.node) >= copies_max {
                continue;
            }
            let Some(row) = self.scene.catalog.chunk(chunk) else { continue };
            let sources = self.sound(row).filter(|rid| rid.node != target.node);
            let source = sources.min_by_key(|rid| (Some(*rid) != wanted, busy(rid.node), rid.node));
            let Some(source) = source else {
                continue;
            };
            if busy(source.node) >= copies_max {
                continue;
            }
            *load.entry(target.node).or_default() += 1;
            *load.entry(source.node).or_default() += 1;
            actions.push(Action::Join { chunk, target, source, reason });
        }
        actions
    }
}

impl Wish {
    fn same(&self, other: &Self) -> bool {
        (self.chunk, self.target) == (other.chunk, other.target)
    }
}
