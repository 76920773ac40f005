//! Sizes of the chunks and their sums for each data node, which rebalancing reads instead of visiting all chunks.
//!
//! An update visits the chunks that changed, and those with rows in the journal.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::{ChunkId, NodeId, Rid, TableId};

use super::{bucket_index::BucketIndex, node_loads::NodeLoads, size_estimates::SizeEstimates};
use crate::{
    catalog::{Catalog, Chunk},
    reconcile::plan::Scene,
};

/// Chunks with their sizes in bytes, the smallest first.
pub(super) type ChunksBySize = BTreeSet<(u64, ChunkId)>;

/// The sizes.
///
/// - `node_bytes` and `groups` count each in-sync replica once, with the size that [`Self::bytes_of`] returns.
/// - No sum is zero, and no group is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ChunkSizes {
    estimates: SizeEstimates,
    /// Size of one replica of each chunk that a node reports.
    bytes: BTreeMap<ChunkId, u64>,
    node_bytes: NodeLoads,
    pub(super) buckets: BucketIndex,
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
    /// True if the chunks have a bucket and no pin.
    pub(super) follows_bucket: bool,
}

impl ChunkSizes {
    /// Updates the chunks that changed since the catalog `before`. `reports` names the replicas with a new report.
    pub(crate) fn update(
        &mut self,
        scene: &Scene<'_>,
        before: &Catalog,
        changed: &BTreeSet<ChunkId>,
        reports: &BTreeSet<(ChunkId, NodeId)>,
    ) {
        for &id in changed {
            let reporters = reports.range((id, NodeId(0))..=(id, NodeId(u64::MAX)));
            self.estimates.update(scene, id, before.chunk(id), reporters.map(|(_, node)| *node));
        }
        for id in changed | &self.estimates.unflushed {
            let bytes_before = self.bytes.remove(&id);
            if let Some(chunk) = before.chunk(id) {
                self.remove_replicas(before, chunk, bytes_before.unwrap_or(0));
            }
            if let Some(chunk) = scene.catalog.chunk(id) {
                let bytes = self.estimates.estimate_bytes(chunk);
                self.bytes.extend(bytes.map(|bytes| (id, bytes)));
                self.add_replicas(scene.catalog, chunk, bytes.unwrap_or(0));
            }
        }
    }

    /// Returns the size of one replica; `None` if no node reports the chunk.
    pub(crate) fn bytes_of(&self, id: ChunkId) -> Option<u64> {
        self.bytes.get(&id).copied()
    }

    /// Returns the size of the in-sync replicas on each node.
    pub(super) fn node_bytes(&self) -> &NodeLoads {
        &self.node_bytes
    }

    /// Returns true if the node holds less than nine tenths of the size of its buckets, as a new one does.
    pub(super) fn is_filling(&self, node: NodeId) -> bool {
        self.node_bytes.of(node) < self.buckets.assigned_bytes.of(node) / 10 * 9
    }

    /// Returns the chunks of hypertables that have an in-sync replica on the node.
    pub(super) fn groups_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (&ChunkGroup, &ChunksBySize)> {
        let groups = self.groups.range((node, ChunkGroup::default())..);
        groups.map_while(move |((on, group), chunks)| (*on == node).then_some((group, chunks)))
    }

    fn add_replicas(&mut self, catalog: &Catalog, chunk: &Chunk, bytes: u64) {
        self.buckets.add_chunk(catalog, chunk, bytes);
        for node in chunk.in_sync.iter().map(|rid| rid.node) {
            self.node_bytes.add(bytes, node);
            if let Some(group) = ChunkGroup::of(catalog, chunk) {
                self.groups.entry((node, group)).or_default().insert((bytes, chunk.id));
            }
        }
    }

    fn remove_replicas(&mut self, catalog: &Catalog, chunk: &Chunk, bytes: u64) {
        self.buckets.remove_chunk(catalog, chunk, bytes);
        for node in chunk.in_sync.iter().map(|rid| rid.node) {
            self.node_bytes.subtract(bytes, node);
            if let Some(group) = ChunkGroup::of(catalog, chunk) {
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
    pub(super) fn of(catalog: &Catalog, chunk: &Chunk) -> Option<Self> {
        (!chunk.slices.is_empty()).then(|| {
            let mut in_sync = chunk.in_sync.clone();
            in_sync.sort_unstable();
            Self { table: chunk.table, in_sync, follows_bucket: catalog.follows_bucket(chunk) }
        })
    }
}
