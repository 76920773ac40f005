//! Estimates of the sizes that chunks have once all their rows are in segments.
//!
//! Rows take many times more space in the journal, and each replica flushes at its own time, for example when it is copied.
//! Counting the journal's bytes, or leaving them out, would make equal chunks look different. So rows in the journal count
//! with the mean size of their table's rows in uncompressed segments.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::{ChunkId, NodeId, TableId};

use crate::{
    catalog::Chunk,
    reconcile::plan::{Scene, SeenChunk},
};

/// The reported sizes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SizeEstimates {
    /// Size of every reported replica, in sync or not.
    reported: BTreeMap<(ChunkId, NodeId), ReportedSize>,
    /// Bytes and rows of the uncompressed segments of each table that has any.
    segments: BTreeMap<TableId, (u64, u64)>,
    /// Chunks with rows in the journal, whose estimates depend on other chunks.
    pub(super) unflushed: BTreeSet<ChunkId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReportedSize {
    segment_bytes: u64,
    recent_rows: u64,
    recent_bytes: u64,
    /// Number of rows in the segments; 0 if these are compressed.
    plain_rows: u64,
}

impl SizeEstimates {
    /// Updates a chunk whose row was `before`, and about which `reporters` report something new.
    pub(super) fn update(
        &mut self,
        scene: &Scene<'_>,
        id: ChunkId,
        before: Option<&Chunk>,
        reporters: impl Iterator<Item = NodeId>,
    ) {
        let is_plain = |(_, size): &(&Chunk, ReportedSize)| size.plain_rows > 0;
        if let Some((chunk, size)) = before.zip(self.largest_replica(id)).filter(is_plain) {
            let (bytes, rows) = self.segments.remove(&chunk.table).expect("the chunk was added");
            if rows > size.plain_rows {
                self.segments
                    .insert(chunk.table, (bytes - size.segment_bytes, rows - size.plain_rows));
            }
        }
        for node in reporters {
            match scene.seen.get(&node).and_then(|seen| seen.chunks.get(&id)) {
                Some(seen) => self.reported.insert((id, node), ReportedSize::of(seen)),
                None => self.reported.remove(&(id, node)),
            };
        }
        let after = scene.catalog.chunk(id).zip(self.largest_replica(id));
        if let Some((chunk, size)) = after.filter(is_plain) {
            let (bytes, rows) = self.segments.entry(chunk.table).or_default();
            *bytes += size.segment_bytes;
            *rows += size.plain_rows;
        }
        self.unflushed.remove(&id);
        self.unflushed.extend(after.filter(|(_, size)| size.recent_rows > 0).map(|_| id));
    }

    /// Returns the size of one replica; `None` if no node reports the chunk.
    pub(super) fn estimate_bytes(&self, chunk: &Chunk) -> Option<u64> {
        let size = self.largest_replica(chunk.id)?;
        let recent_bytes = match self.segments.get(&chunk.table) {
            _ if size.recent_rows == 0 => 0,
            Some((bytes, rows)) => (size.recent_rows as f64 * *bytes as f64 / *rows as f64) as u64,
            None => size.recent_bytes,
        };
        Some(size.segment_bytes + recent_bytes)
    }

    /// Returns the largest report, because a new replica may be incomplete.
    fn largest_replica(&self, id: ChunkId) -> Option<ReportedSize> {
        let replicas = self.reported.range((id, NodeId(0))..=(id, NodeId(u64::MAX)));
        replicas.map(|(_, size)| *size).max()
    }
}

impl ReportedSize {
    fn of(seen: &SeenChunk) -> Self {
        let SeenChunk { bytes, rows, recent_rows, recent_bytes, compression, .. } = *seen;
        let plain_rows = if compression.is_some() { 0 } else { rows.saturating_sub(recent_rows) };
        Self { segment_bytes: bytes, recent_rows, recent_bytes, plain_rows }
    }
}
