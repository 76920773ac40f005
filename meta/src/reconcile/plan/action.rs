//! The actions that a plan consists of.

use hypertide_proto::ids::{ChunkId, Epoch, Rid};

use super::SeenCompression;
use crate::catalog::{BucketMove, Held};

/// Reason for a copy, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A replica was unreachable and catches up.
    Return,
    /// The chunk lacks replicas.
    Repair,
    /// An operator ordered it.
    Order,
    /// The node of a replica is being drained.
    Drain,
    /// The nodes are being balanced.
    Rebalance,
}

/// An action of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Removes a dead disk from the write sets of chunks.
    Shrink {
        /// The disk.
        rid: Rid,
        /// The chunks.
        chunks: Vec<ChunkId>,
    },
    /// Returns replicas that missed no commit to the in-sync sets.
    Return {
        /// Their disk.
        rid: Rid,
        /// The positions that it holds.
        held: Vec<Held>,
    },
    /// Removes a replica from a chunk.
    Remove {
        /// The chunk.
        chunk: ChunkId,
        /// The replica's disk.
        rid: Rid,
        /// True if the replica has corrupt data, false if it is surplus.
        damaged: bool,
    },
    /// Seals a chunk, so that new rows go to a new generation.
    Seal {
        /// The chunk.
        chunk: ChunkId,
        /// Its epoch.
        epoch: Epoch,
    },
    /// Copies a replica to a node and joins it.
    Join {
        /// The chunk.
        chunk: ChunkId,
        /// The target disk.
        target: Rid,
        /// The source disk.
        source: Rid,
        /// The reason.
        reason: Reason,
    },
    /// Assigns buckets to other nodes.
    MoveBuckets {
        /// The moves, in order.
        moves: Vec<BucketMove>,
        /// The reason.
        reason: Reason,
    },
    /// Keeps chunks from following their buckets, or lets them follow again.
    Pin {
        /// The chunks.
        chunks: Vec<ChunkId>,
        /// True to pin them, false to unpin them.
        pinned: bool,
    },
    /// Compresses or decompresses a replica as requested.
    Compress {
        /// The chunk.
        chunk: ChunkId,
        /// The replica's disk.
        rid: Rid,
    },
    /// Records in the catalog that all replicas of a chunk are compressed.
    NoteCompressed {
        /// The chunk.
        chunk: ChunkId,
        /// The last commit that is compressed on all replicas, and the size of one before and after.
        seen: SeenCompression,
    },
    /// Removes the row of a completed order.
    Done {
        /// Name of the operation.
        operation: String,
    },
}
