//! The memory and the parts of a transaction, for the tests of the engine.

use super::{Members, Writer};

/// The figures of a [`Writer`] at one moment.
#[derive(Debug)]
pub struct WriterFootprint {
    /// Bytes that it has reserved in the memory pool.
    pub reserved_bytes: usize,
    /// Bytes of its buffered appends.
    pub buffered_bytes: usize,
    /// Bytes of its encoded parts.
    pub kept_bytes: usize,
    /// Bytes of its lists of deleted rows.
    pub listed_bytes: usize,
    /// Numbers of parts and rows in each chunk.
    pub shares: Vec<(u32, u64)>,
    /// Number of acknowledgements of parts that the commit still needs.
    pub lacking_parts: usize,
    /// Number of rows that their lookup has reserved.
    pub rows_taken_by_lookups: u64,
}

impl Writer {
    /// Returns the present figures.
    pub fn footprint(&self) -> WriterFootprint {
        WriterFootprint {
            reserved_bytes: self.memory.size(),
            buffered_bytes: self.buffer.bytes(),
            kept_bytes: self.kept_bytes,
            listed_bytes: self.lists.bytes,
            shares: self.shares.values().map(|share| (share.count(), share.rows)).collect(),
            lacking_parts: self.missing(Members::All).values().map(Vec::len).sum(),
            rows_taken_by_lookups: self.rows_taken_by_lookups,
        }
    }
}
