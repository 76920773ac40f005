//! Segments whose extents are in a chunk's file before they belong to the chunk.
//!
//! The file's header lists them as garbage. So the first write after a crash, or after their owner has dropped them, deletes them.

use std::sync::Arc;

use redb::Durability;

use super::{ChunkFile, garbage_of, put_extents};
use crate::{
    Error,
    segment::{EncodedSegment, Segment},
    tables,
};

/// A segment that a later [`Write`](super::Write) can adopt.
#[derive(Debug)]
pub(crate) struct StagedSegment {
    pub(super) segment: Arc<Segment>,
    pub(super) header: Vec<u8>,
}

impl ChunkFile {
    /// Writes the extents of segments with reserved numbers from `first` on. The caller holds the write lock.
    pub(crate) fn stage(
        &self,
        first: u64,
        encoded: Vec<EncodedSegment>,
    ) -> Result<Vec<StagedSegment>, Error> {
        let segments = self.open_added(first, &encoded)?;
        let mut header = self.header();
        header.garbage.extend(segments.iter().map(|segment| garbage_of(segment)));
        self.handle.write(|database| {
            let mut txn = database.begin_write()?;
            txn.set_durability(Durability::Immediate)?;
            txn.set_quick_repair(true);
            for (segment, encoded) in (first..).zip(&encoded) {
                put_extents(&txn, segment, encoded)?;
            }
            let body = tables::pack(&header);
            tables::put(&mut txn.open_table(tables::HEADER)?, tables::HEADER_KEY, &[&body])?;
            Ok(txn.commit()?)
        })?;
        let mut state = self.lock();
        state.header = header;
        state.garbage.extend_from_slice(&segments);
        let staged = segments.into_iter().zip(encoded);
        Ok(staged
            .map(|(segment, encoded)| StagedSegment { segment, header: encoded.header })
            .collect())
    }
}
