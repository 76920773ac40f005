//! Lines: the copies of a chunk in the archive. A line is a whole copy, its *base*, and the deltas that continue it.
//!
//! A chunk has at most one line that is not retired, and this has the greatest id.

use hypertide_proto::ids::{ChunkId, Csn, Rid};
use serde::{Deserialize, Serialize};

use super::Moment;
use crate::catalog::{Catalog, Chunk, Held, RowKey, apply::Step};

/// A line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line {
    /// The log index at which its base was requested.
    pub id: u64,
    /// It can restore the chunk at each commit from this one on.
    pub first: Csn,
    /// The last commit of its base.
    pub base: Csn,
    /// The chunk, and the last commit of the line.
    pub end: Held,
    /// Id of its last layer.
    pub tip: u64,
    /// Number of its layers.
    pub layers: u64,
    /// Their size.
    pub bytes: u64,
    /// Size of the base.
    pub base_bytes: u64,
    /// True if the base has rows.
    pub has_rows: bool,
    /// Time of the request to compress or decompress that its base follows.
    pub asked_ms: Option<u64>,
    /// Time at which it got its first delete whose rows it holds.
    pub deleted_ms: Option<u64>,
    /// Log index at which it entered the catalog.
    pub recorded: u64,
    /// Log index from which on no moment needs it.
    pub retired: Option<u64>,
}

/// A base or a delta that a data node has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Layer {
    /// Id of its line.
    pub line: u64,
    /// Random number other than 0.
    pub id: u64,
    /// The layer that it continues; 0 for a base.
    pub parent: u64,
    /// For a base, [`Line::first`].
    pub first: Csn,
    /// The chunk, and the last commit of the layer.
    pub end: Held,
    /// Size.
    pub bytes: u64,
    /// For a base, [`Line::asked_ms`].
    pub asked_ms: Option<u64>,
    /// True if it holds deletes.
    pub has_deletes: bool,
    /// For a base, [`Line::has_rows`].
    pub has_rows: bool,
}

/// A dropped chunk whose last commits the archive lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DroppedChunk {
    end: Held,
    disks: Vec<Rid>,
    at: Moment,
}

/// Commits that the archive lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueUpload {
    /// The chunk, and its last commit.
    pub end: Held,
    /// The disks that have them.
    pub disks: Vec<Rid>,
    /// Time at which the chunk was dropped.
    pub dropped_ms: Option<u64>,
}

impl Chunk {
    /// Returns the position after its last commit.
    #[must_use]
    pub const fn end(&self) -> Held {
        Held { chunk: self.id, csn: self.last_csn, chain: self.chain }
    }
}

impl Catalog {
    /// Returns all lines.
    pub fn lines(&self) -> impl Iterator<Item = &Line> {
        self.lines.values()
    }

    pub(super) fn lines_of(&self, chunk: ChunkId) -> impl DoubleEndedIterator<Item = &Line> {
        self.lines.range((chunk, 0)..=(chunk, u64::MAX)).map(|(_, line)| line)
    }

    /// Returns the line of a chunk that is not retired.
    #[must_use]
    pub fn current_line(&self, chunk: ChunkId) -> Option<&Line> {
        self.lines_of(chunk).next_back().filter(|line| line.retired.is_none())
    }

    /// Returns the line that restores a chunk of the catalog at an earlier index.
    #[must_use]
    pub fn line_at(&self, chunk: &Chunk, index: u64) -> Option<&Line> {
        self.lines_of(chunk.id).find(|line| {
            line.retired.is_none_or(|at| index < at)
                && (line.first..=line.end.csn).contains(&chunk.last_csn)
        })
    }

    /// Returns true if the objects of a line may be deleted, now and for ever.
    #[must_use]
    pub fn is_garbage_line(&self, chunk: ChunkId, line: u64) -> bool {
        let floor = self.own_archive().and_then(super::Archive::deletion_floor);
        floor.is_some_and(|floor| line < floor.at.index) && !self.lines.contains_key(&(chunk, line))
    }

    /// Returns true if the archive still needs a chunk's commits up to this one. It needs none that were given up.
    #[must_use]
    pub fn lacks_in_archive(&self, end: Held) -> bool {
        let last = self
            .chunk(end.chunk)
            .map(Chunk::end)
            .or_else(|| self.dropped_chunks.get(&end.chunk).map(|own| own.end));
        last.is_some_and(|last| self.archived_csn(end.chunk) < end.csn.min(last.csn))
    }

    fn archived_csn(&self, chunk: ChunkId) -> Csn {
        self.current_line(chunk).map_or(Csn(0), |line| line.end.csn)
    }

    /// Returns the commits that the archive lacks. Visits all chunks.
    #[must_use]
    pub fn due_uploads(&self) -> Vec<DueUpload> {
        let dropped = self.dropped_chunks.values().map(|own| DueUpload {
            end: own.end,
            disks: own.disks.clone(),
            dropped_ms: Some(own.at.time_ms),
        });
        let changed = self.chunks.values().filter(|chunk| self.is_ahead_of_archive(chunk));
        dropped
            .chain(changed.map(|chunk| DueUpload {
                end: chunk.end(),
                disks: chunk.in_sync.clone(),
                dropped_ms: None,
            }))
            .collect()
    }

    fn is_ahead_of_archive(&self, chunk: &Chunk) -> bool {
        self.archived_csn(chunk.id) < chunk.last_csn && !self.is_temporary(chunk.table)
    }

    /// Records a layer, unless it no longer fits.
    pub(super) fn add_layer(&mut self, layer: &Layer, step: &mut Step) {
        let Layer { line: id, first, end, bytes, asked_ms, .. } = *layer;
        let is_wanted = match self.chunk(end.chunk) {
            Some(chunk) => {
                !chunk.lost.iter().any(|loss| loss.after < end.csn && end.csn <= loss.up_to)
            }
            None => self.dropped_chunks.get(&end.chunk).is_some_and(|own| own.end == end),
        };
        let floor = self
            .archive()
            .and_then(|own| own.timeline.checkpoints.first())
            .map_or(0, |own| own.at.index);
        let is_new =
            id >= floor && self.lines_of(end.chunk).next_back().is_none_or(|last| last.id < id);
        let deleted_ms = layer.has_deletes.then_some(step.at_ms);
        let line = match self.current_line(end.chunk).copied() {
            _ if !is_wanted => return,
            Some(own) if (own.id, own.tip) == (id, layer.parent) => Line {
                end,
                tip: layer.id,
                layers: own.layers + 1,
                bytes: own.bytes + bytes,
                deleted_ms: own.deleted_ms.or(deleted_ms),
                ..own
            },
            _ if layer.parent == 0 && is_new => {
                if first > self.archived_csn(end.chunk) {
                    self.note_gap(first.index(), step);
                }
                self.retire_line(end.chunk, step);
                Line {
                    id,
                    first,
                    base: end.csn,
                    end,
                    tip: layer.id,
                    layers: 1,
                    bytes,
                    base_bytes: bytes,
                    has_rows: layer.has_rows,
                    asked_ms,
                    deleted_ms,
                    recorded: step.csn.index(),
                    retired: None,
                }
            }
            _ => return,
        };
        self.put_line(line, step);
        self.end_dropped(end.chunk, step);
    }

    /// Keeps what the archive must know of a chunk that was just removed.
    pub(in crate::catalog) fn archive_drop(&mut self, chunk: &Chunk, step: &mut Step) {
        self.end_tiering(chunk.id, step);
        if self.own_archive().is_none() {
            return self.forget_source_line(chunk.id, step);
        }
        if !self.is_ahead_of_archive(chunk) {
            return self.retire_line(chunk.id, step);
        }
        self.dropped_chunks.insert(
            chunk.id,
            DroppedChunk { end: chunk.end(), disks: chunk.in_sync.clone(), at: Moment::of(step) },
        );
        step.changes.touch(RowKey::Dropped(chunk.id));
    }

    /// Follows the loss of a chunk's commits after `kept`, up to `last`.
    pub(in crate::catalog) fn archive_loss(
        &mut self,
        chunk: ChunkId,
        kept: Csn,
        last: Csn,
        step: &mut Step,
    ) {
        if self.own_archive().is_some() && kept < last {
            self.note_gap(step.csn.index(), step);
            if self.archived_csn(chunk) > kept {
                self.retire_line(chunk, step);
            }
        }
    }

    pub(super) fn abandon_dropped(&mut self, chunk: ChunkId, step: &mut Step) {
        if let Some(dropped) = self.end_dropped(chunk, step) {
            self.note_gap(dropped.at.index, step);
        }
    }

    fn end_dropped(&mut self, chunk: ChunkId, step: &mut Step) -> Option<DroppedChunk> {
        let dropped = self.dropped_chunks.remove(&chunk)?;
        step.changes.touch(RowKey::Dropped(chunk));
        self.retire_line(chunk, step);
        Some(dropped)
    }

    fn note_gap(&mut self, end: u64, step: &mut Step) {
        let archive = self.archive_mut(step);
        archive.whole_from = archive.whole_from.max(end);
    }

    fn retire_line(&mut self, chunk: ChunkId, step: &mut Step) {
        if let Some(line) = self.current_line(chunk) {
            self.put_line(Line { retired: Some(step.csn.index()), ..*line }, step);
        }
    }

    pub(super) fn put_line(&mut self, line: Line, step: &mut Step) {
        step.changes.touch(RowKey::Line(line.end.chunk, line.id));
        self.lines.insert((line.end.chunk, line.id), line);
    }

    /// Visits all lines.
    pub(super) fn remove_lines(
        &mut self,
        is_chosen: impl Fn(&Self, &Line) -> bool,
        step: &mut Step,
    ) {
        for (&(chunk, id), line) in &self.lines.clone() {
            if is_chosen(self, line) {
                self.lines.remove(&(chunk, id));
                step.changes.touch(RowKey::Line(chunk, id));
            }
        }
    }
}
