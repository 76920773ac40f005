//! Sizes of the chunks and their sums for each data node, which rebalancing reads instead of visiting all chunks.
//!
//! An update costs as much as the chunk has replicas.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::{ChunkId, NodeId, Rid, TableId};

use super::plan::Scene;
use crate::catalog::Chunk;

/// Chunks with their sizes in bytes, the smallest first.
pub(super) type ChunksBySize = BTreeSet<(u64, ChunkId)>;

/// The sizes.
///
/// - `node_bytes` and `groups` count each in-sync replica once, with the size that [`Self::bytes_of`] returns.
/// - No sum is zero, and no group is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ChunkSizes {
    /// Size of every reported replica, in sync or not.
    reported: BTreeMap<(ChunkId, NodeId), u64>,
    node_bytes: BTreeMap<NodeId, u64>,
    /// The chunks of hypertables on each node.
    groups: BTreeMap<(NodeId, ChunkGroup), ChunksBySize>,
}

/// Chunks of one table on the same disks. A node that may not take one of them may take none, so a search for a chunk to
/// move skips them together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChunkGroup {
    pub(super) table: TableId,
    /// The in-sync set, sorted.
    pub(super) in_sync: Vec<Rid>,
}

impl ChunkSizes {
    /// Updates a chunk whose row was `before`, and about which `reporters` report something new.
    pub(super) fn update(
        &mut self,
        scene: &Scene<'_>,
        id: ChunkId,
        before: Option<&Chunk>,
        reporters: impl Iterator<Item = NodeId>,
    ) {
        let bytes_before = self.bytes_of(id).unwrap_or(0);
        for node in reporters {
            match scene.seen.get(&node).and_then(|seen| seen.chunks.get(&id)) {
                Some(seen) => self.reported.insert((id, node), seen.bytes),
                None => self.reported.remove(&(id, node)),
            };
        }
        let bytes = self.bytes_of(id).unwrap_or(0);
        let after = scene.catalog.chunk(id);
        if bytes == bytes_before && before == after {
            return;
        }
        if let Some(chunk) = before {
            self.remove_replicas(chunk, bytes_before);
        }
        if let Some(chunk) = after {
            self.add_replicas(chunk, bytes);
        }
    }

    /// Returns the size of one replica: the largest reported value, because a new replica has not reported yet. `None` if
    /// no node reports the chunk.
    pub(super) fn bytes_of(&self, id: ChunkId) -> Option<u64> {
        let replicas = self.reported.range((id, NodeId(0))..=(id, NodeId(u64::MAX)));
        replicas.map(|(_, bytes)| *bytes).max()
    }

    /// Returns the size of the in-sync replicas on each node that holds any bytes.
    pub(super) fn node_bytes(&self) -> &BTreeMap<NodeId, u64> {
        &self.node_bytes
    }

    /// Returns the chunks of hypertables that have an in-sync replica on the node.
    pub(super) fn groups_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (&ChunkGroup, &ChunksBySize)> {
        let groups = self.groups.range((node, ChunkGroup::default())..);
        groups.map_while(move |((on, group), chunks)| (*on == node).then_some((group, chunks)))
    }

    fn add_replicas(&mut self, chunk: &Chunk, bytes: u64) {
        for node in chunk.in_sync.iter().map(|rid| rid.node) {
            if bytes > 0 {
                *self.node_bytes.entry(node).or_default() += bytes;
            }
            if let Some(group) = ChunkGroup::of(chunk) {
                self.groups.entry((node, group)).or_default().insert((bytes, chunk.id));
            }
        }
    }

    fn remove_replicas(&mut self, chunk: &Chunk, bytes: u64) {
        for node in chunk.in_sync.iter().map(|rid| rid.node) {
            let sum = self.node_bytes.entry(node).or_default();
            *sum = sum.checked_sub(bytes).expect("the replica was added with this size");
            if *sum == 0 {
                self.node_bytes.remove(&node);
            }
            if let Some(group) = ChunkGroup::of(chunk) {
                let key = (node, group);
                let chunks = self.groups.get_mut(&key).expect("the replica was added");
                chunks.remove(&(bytes, chunk.id));
                if chunks.is_empty() {
                    self.groups.remove(&key);
                }
            }
        }
    }
}

impl ChunkGroup {
    /// Returns the group of a chunk; `None` for the chunk of a reference table, which never moves.
    pub(super) fn of(chunk: &Chunk) -> Option<Self> {
        (!chunk.slices.is_empty()).then(|| {
            let mut in_sync = chunk.in_sync.clone();
            in_sync.sort_unstable();
            Self { table: chunk.table, in_sync }
        })
    }
}
