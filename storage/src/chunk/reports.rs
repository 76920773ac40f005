//! Reports on replicas, for heartbeats and statistics. Replicas that the catalog has removed are not reported.

use hypertide_proto::ids::{ChunkId, Csn};

use super::{Replica, Replicas, StoreVersion};
use crate::{ChunkReport, ChunkState};

impl Replicas {
    /// Reports these chunks; all if the list is empty.
    pub(crate) fn report(&self, chunks: &[ChunkId]) -> Vec<ChunkReport> {
        match chunks {
            [] => self.report_changes(StoreVersion::default()).0,
            chunks => self.report_each(chunks),
        }
    }

    /// Reports the chunks that may have changed after a version, in order, and returns the current version.
    pub(crate) fn report_changes(&self, since: StoreVersion) -> (Vec<ChunkReport>, StoreVersion) {
        let (mut chunks, version) = self.chunks.changed_since(since);
        chunks.sort_unstable();
        (self.report_each(&chunks), version)
    }

    /// Counts these chunks as changed.
    pub(crate) fn report_again(&mut self, chunks: &[ChunkId]) {
        for chunk in chunks {
            self.chunks.get_mut(chunk);
        }
    }

    fn report_each(&self, chunks: &[ChunkId]) -> Vec<ChunkReport> {
        let reports = chunks.iter().filter_map(|chunk| {
            let replica = self.chunks.get(chunk).filter(|replica| replica.removed.is_none())?;
            Some(replica.report(*chunk))
        });
        reports.collect()
    }
}

impl Replica {
    fn report(&self, chunk: ChunkId) -> ChunkReport {
        let recent_rows: u64 = self.commits.values().map(|commit| commit.rows).sum();
        let recent = self.commits.values().flat_map(|commit| &commit.parts);
        let recent_bytes = recent.map(|rows| rows.journal_bytes).sum();
        let stored_rows = self.stored.flushed.rows - self.stored.removed;
        let state = match self.stored.compressed {
            None => ChunkState::Plain,
            Some(compressed) if compressed.rows == stored_rows && recent_rows == 0 => {
                ChunkState::Compressed
            }
            Some(_) => ChunkState::Partial,
        };
        ChunkReport {
            chunk,
            rows: stored_rows + recent_rows,
            state,
            compressed_csn: match state {
                ChunkState::Compressed => self.applied.csn,
                _ => self.stored.compressed.map_or(Csn(0), |compressed| compressed.csn),
            },
            before_bytes: self.stored.compressed.map_or(0, |compressed| compressed.before),
            after_bytes: self.stored.compressed.map_or(0, |compressed| compressed.after),
            segment_bytes: self.stored.bytes.saturating_sub(self.stored.cold.bytes),
            cold_line: self.stored.cold.line,
            segments: self.stored.segments,
            recent_rows,
            recent_bytes,
            applied_csn: self.applied.csn,
            chain: self.applied.chain,
        }
    }
}
