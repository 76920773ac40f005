//! Sizes of the buckets, and the chunks that lie apart from them.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::{ChunkId, TableId};

use super::node_loads::NodeLoads;
use crate::catalog::{BucketId, Catalog, Chunk};

/// Sums over all chunks. A chunk is removed with the catalog and the size with which it was added.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BucketIndex {
    /// Size of one replica of a bucket in a table. No entry is zero.
    pub(super) bytes: BTreeMap<(BucketId, TableId), u64>,
    /// Size of the buckets that are assigned to each node, wherever their chunks are.
    pub(super) assigned_bytes: NodeLoads,
    /// Size of each node if all chunks were with their buckets: `assigned_bytes` and the chunks without a bucket.
    pub(super) gathered_bytes: NodeLoads,
    /// Chunks without a pin that have a replica outside of their bucket's nodes.
    pub(super) strays: BTreeSet<ChunkId>,
    /// Pinned chunks that have a bucket.
    pub(super) pinned: BTreeSet<ChunkId>,
}

impl BucketIndex {
    pub(super) fn add_chunk(&mut self, catalog: &Catalog, chunk: &Chunk, bytes: u64) {
        let Some((bucket, nodes)) = catalog.bucket_of(chunk) else {
            chunk.in_sync.iter().for_each(|rid| self.gathered_bytes.add(bytes, rid.node));
            return;
        };
        for node in nodes {
            self.assigned_bytes.add(bytes, *node);
            self.gathered_bytes.add(bytes, *node);
        }
        if bytes > 0 {
            *self.bytes.entry((bucket, chunk.table)).or_default() += bytes;
        }
        if chunk.pin.is_some() {
            self.pinned.insert(chunk.id);
        } else if chunk.in_sync.iter().any(|rid| !nodes.contains(&rid.node)) {
            self.strays.insert(chunk.id);
        }
    }

    pub(super) fn remove_chunk(&mut self, catalog: &Catalog, chunk: &Chunk, bytes: u64) {
        let Some((bucket, nodes)) = catalog.bucket_of(chunk) else {
            chunk.in_sync.iter().for_each(|rid| self.gathered_bytes.subtract(bytes, rid.node));
            return;
        };
        for node in nodes {
            self.assigned_bytes.subtract(bytes, *node);
            self.gathered_bytes.subtract(bytes, *node);
        }
        let key = (bucket, chunk.table);
        if let Some(sum) = self.bytes.remove(&key).filter(|sum| *sum != bytes) {
            self.bytes.insert(key, sum.checked_sub(bytes).expect("the chunk was added"));
        }
        self.pinned.remove(&chunk.id);
        self.strays.remove(&chunk.id);
    }
}
