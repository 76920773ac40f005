//! Cold chunks: their replicas keep the headers of their segments, and read the extents from the base of a line.

use hypertide_proto::ids::{ChunkId, Csn, Epoch};
use serde::{Deserialize, Serialize};

use super::Line;
use crate::catalog::{Catalog, Chunk, Reject, RowKey, apply::Step};

/// Least time between two requests of a policy for one chunk. Each copies all its rows.
const RETIER_PAUSE_MS: u64 = 24 * 3600 * 1000;

/// The row of a chunk whose replicas should read from the archive, or still may.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tiering {
    /// The rows up to this commit should leave the disks; `None` if all should return.
    pub up_to: Option<Csn>,
    /// The last line from which all replicas have read. They read from no earlier one.
    pub line: Option<u64>,
    /// Time of the last request.
    pub asked_ms: u64,
}

impl Catalog {
    /// Returns the row of a chunk that is cold, or on its way there or back.
    #[must_use]
    pub fn tiering(&self, chunk: ChunkId) -> Option<Tiering> {
        self.tierings.get(&chunk).copied()
    }

    /// Returns true if rows of the chunk have left all disks, and are not known to be back.
    #[must_use]
    pub fn is_cold(&self, chunk: ChunkId) -> bool {
        self.tiering(chunk).is_some_and(|own| own.line.is_some())
    }

    /// Returns the number of cold chunks.
    #[must_use]
    pub fn cold_chunk_count(&self) -> usize {
        self.tierings.values().filter(|own| own.line.is_some()).count()
    }

    /// Returns the line from which the replicas of a chunk should read, once there is one. The archived log must record it, or a
    /// copy of the cluster that has won the archive would delete it.
    #[must_use]
    pub fn cold_line(&self, chunk: &Chunk) -> Option<&Line> {
        let logged = self.own_archive()?.timeline.replayable_to;
        self.current_line(chunk.id)
            .filter(|line| self.suits_tiering(chunk, line) && line.recorded <= logged)
    }

    /// Returns true if a chunk should be cold, and the base of a line has its rows in the form that a replica would keep.
    pub(crate) fn suits_tiering(&self, chunk: &Chunk, line: &Line) -> bool {
        let up_to = self.tiering(chunk.id).and_then(|own| own.up_to);
        up_to.is_some_and(|csn| csn.min(chunk.last_csn) <= line.base)
            && line.deleted_ms.is_none()
            && line.asked_ms == chunk.asked.map(|own| own.at_ms)
    }

    /// Returns true if a policy should ask for the rows that a chunk has on the disks.
    pub(in crate::catalog) fn is_due_for_tiering(&self, chunk: &Chunk) -> bool {
        let has_late_rows = |own: Tiering| {
            own.up_to < Some(chunk.last_csn) && own.asked_ms + RETIER_PAUSE_MS <= self.time_ms()
        };
        chunk.last_csn > Csn(0) && self.tiering(chunk.id).is_none_or(has_late_rows)
    }

    /// Returns the lines that stay because replicas of a chunk may read from them.
    pub(crate) fn readable_lines(&self, chunk: ChunkId) -> impl Iterator<Item = &Line> {
        self.lines_of(chunk).filter(|line| self.may_read_line(line))
    }

    /// Returns the current line of a chunk that should stay cold, if its replicas have verified it.
    pub(crate) fn verified_line(&self, chunk: ChunkId) -> Option<&Line> {
        let read = self.tiering(chunk).and_then(|own| own.up_to.and(own.line));
        self.current_line(chunk).filter(|line| Some(line.id) == read)
    }

    pub(super) fn may_read_line(&self, line: &Line) -> bool {
        self.tiering(line.end.chunk).is_some_and(|own| own.line <= Some(line.id))
    }

    /// Asks to make chunks cold, compressed if their table has the settings, or to bring them back.
    pub(in crate::catalog) fn ask_tiering(
        &mut self,
        ids: &[ChunkId],
        is_wanted: bool,
        step: &mut Step,
    ) -> Result<(), Reject> {
        self.require_archive()?;
        let chunks: Vec<Chunk> =
            ids.iter().map(|id| self.existing_chunk(*id).cloned()).collect::<Result<_, _>>()?;
        if chunks.iter().any(|chunk| self.is_temporary(chunk.table)) {
            return Err(Reject::NotSupported("the archive holds no temporary tables".to_owned()));
        }
        for chunk in chunks {
            let before = self.tiering(chunk.id).unwrap_or_default();
            let up_to = Some(chunk.last_csn).filter(|csn| is_wanted && *csn > Csn(0));
            if up_to == before.up_to {
                continue;
            }
            let compresses = self
                .table(chunk.table)
                .and_then(|own| own.hypertable())
                .is_some_and(|own| own.compression.is_some());
            if compresses && chunk.asked.and_then(|own| own.up_to) < up_to {
                self.ask_compression(&[chunk.id], true, step)
                    .expect("the chunk and the settings exist");
            }
            self.tierings.insert(chunk.id, Tiering { up_to, asked_ms: step.at_ms, ..before });
            step.changes.touch(RowKey::Tiering(chunk.id));
            self.hurry_archive(step);
        }
        Ok(())
    }

    pub(super) fn settle_tiering(
        &mut self,
        id: ChunkId,
        epoch: Epoch,
        line: Option<u64>,
        step: &mut Step,
    ) {
        // A replica that has left may return with any line.
        let are_all = self
            .chunk(id)
            .is_some_and(|own| own.epoch == epoch && own.joining.is_empty() && own.left.is_empty());
        let Some(tiering) = self.tiering(id).filter(|_| are_all) else { return };
        if line.is_none() && tiering.up_to.is_none() {
            self.end_tiering(id, step);
        } else if line > tiering.line {
            self.end_tiering(id, step);
            self.tierings.insert(id, Tiering { line, ..tiering });
        }
    }

    /// Removes the row. The lines that it has kept count as retired now, since running scans may read them.
    pub(super) fn end_tiering(&mut self, chunk: ChunkId, step: &mut Step) {
        for line in Vec::from_iter(self.readable_lines(chunk).copied()) {
            self.put_line(Line { retired: line.retired.and(Some(step.csn.index())), ..line }, step);
        }
        if self.tierings.remove(&chunk).is_some() {
            step.changes.touch(RowKey::Tiering(chunk));
        }
    }
}
