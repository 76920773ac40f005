//! The state of a replica, as a data node reports it.

use hypertide_proto::ids::{ChunkId, Csn};

/// Compression state of a chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ChunkState {
    /// The chunk is not compressed.
    #[default]
    Plain,
    /// All rows are compressed.
    Compressed,
    /// All rows are compressed except for those that arrived since the compression.
    Partial,
}

/// Size and progress of a chunk's replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkReport {
    /// The chunk.
    pub chunk: ChunkId,
    /// Committed rows, without deleted rows that have been purged.
    pub rows: u64,
    /// Compression state.
    pub state: ChunkState,
    /// All rows up to this commit are compressed; 0 if the chunk is not compressed.
    pub compressed_csn: Csn,
    /// Encoded size of the compressed rows before compression, in bytes.
    pub before_bytes: u64,
    /// Encoded size of the compressed rows now, in bytes.
    pub after_bytes: u64,
    /// Encoded size of the segments that are not cold, in bytes.
    pub segment_bytes: u64,
    /// The line of the archive that has the cold ones; 0 if there are none.
    pub cold_line: u64,
    /// Number of segments.
    pub segments: u64,
    /// Committed rows that are not in a segment yet.
    pub recent_rows: u64,
    /// Encoded size of these rows in the journal, in bytes.
    pub recent_bytes: u64,
    /// The last applied commit: this one and all earlier ones are durable.
    pub applied_csn: Csn,
    /// Running hash over the commits up to `applied_csn`.
    pub chain: u128,
}
