//! Purges deleted rows that lie in few segments, or fill whole ones: replaces only these, inside the chunk's file and in one transaction.
//!
//! In a table that changes all the time, the old segments have only deleted rows and the young ones none. So its purges drop
//! the former, and the latter keep their indexes and what scans have found out about them.
//!
//! Compressed segments have the numbers below a bound. A replaced one gets a new number and raises that bound, so the
//! uncompressed segments must then be replaced, too.

use std::sync::{Arc, PoisonError};

use hypertide_proto::ids::Csn;

use super::{
    merge::write_in_place,
    rewrite::{Work, sorted_bytes_max},
};
use crate::{
    Error,
    segment::Segment,
    store::{
        block_reader::BlockReader,
        file::{PurgedRows, Write, encoded_bytes},
        flush::FLUSH_RESERVE_BYTES,
    },
    tables::{Compressed, Compression, FileHeader},
    tombstone::{Deletes, RemainingDeletes},
};

/// A purge encodes again at most one in this number of a chunk's bytes. Beyond that, a new file costs little more, and is compact.
const REPLACED_SHARE: u64 = 2;

/// A segment that a purge replaces.
struct ReplacedSegment {
    segment: Arc<Segment>,
    /// True if it is dropped without being read again, since none of its rows remains.
    is_dead: bool,
}

impl ReplacedSegment {
    /// Returns the size of what has to be encoded again, in bytes.
    fn live_bytes(&self) -> u64 {
        if self.is_dead { 0 } else { self.segment.encoded_bytes() }
    }
}

impl Work<'_> {
    /// Returns false if the whole file must be rewritten instead.
    pub(super) fn purge_in_place(&self) -> Result<bool, Error> {
        let header = self.file.header();
        let Some(chosen) = self.choose_segments(&header)? else { return Ok(false) };
        let memory = self.inner.memory();
        self.inner.check_free(
            FLUSH_RESERVE_BYTES + chosen.iter().map(ReplacedSegment::live_bytes).sum::<u64>(),
        )?;
        let mut purged = PurgedRows {
            horizon: self.file.deletes().last_up_to(self.purged).unwrap_or(header.manifest.horizon),
            count: 0,
            compression: header.compression.clone(),
            compressed: header.manifest.compressed,
            remaining: RemainingDeletes::default(),
        };
        let (mut added, mut charges) = (Vec::new(), Vec::new());
        let mut next = self.numbers.0;
        for ReplacedSegment { segment, is_dead } in &chosen {
            let compression =
                header.compression.as_ref().filter(|own| segment.key().segment < own.below);
            let spec = compression.map(|own| &own.spec);
            let mut bytes = 0;
            let live = if *is_dead { Vec::new() } else { vec![Arc::clone(segment)] };
            let rows = self.encode(live, spec, &mut next, |_, encoded| {
                bytes += encoded_bytes(&encoded);
                added.push(encoded);
                Ok(())
            })?;
            charges.push(memory.take(bytes as usize));
            let removed = segment.rows() - rows;
            purged.count += removed;
            if let Some(spec) = spec {
                purged.compression = Some(Compression { spec: spec.clone(), below: next });
                purged.compressed = purged.compressed.map(|own| Compressed {
                    rows: own.rows - removed,
                    after: (own.after + bytes).saturating_sub(segment.encoded_bytes()),
                    ..own
                });
            }
        }
        let replaced = chosen.iter().map(|own| own.segment.key().segment).collect();
        let first = Some(self.numbers.0);
        let write = Write { first, added, replaced, ..Write::to(header.manifest.flushed) };
        self.replace_segments(write, purged)?;
        Ok(true)
    }

    /// Returns the segments to replace, in the order of their numbers; `None` if they are too large.
    fn choose_segments(&self, header: &FileHeader) -> Result<Option<Vec<ReplacedSegment>>, Error> {
        let below = header.compression.as_ref().map_or(0, |own| own.below);
        let log = self.file.deletes();
        let last_deleted = log.last_snapshot_up_to(self.purged);
        // If no purge follows, dead segments count like others, so that a file with many of them is replaced at once.
        let is_last = log.last_up_to(Csn(u64::MAX)) == log.last_up_to(self.purged);
        let deletes = Deletes::at(self.purged, [log]);
        let mut room =
            (header.manifest.bytes / REPLACED_SHARE).min(sorted_bytes_max(self.inner.memory()));
        let (mut chosen, mut raises_bound) = (Vec::new(), false);
        for segment in self.segments.iter() {
            let is_compressed = segment.key().segment < below;
            let has_deleted_rows = segment.csn_range().0 <= last_deleted
                && self.has_deleted_rows(segment, &deletes)?;
            if has_deleted_rows || (raises_bound && !is_compressed) {
                raises_bound |= is_compressed;
                let is_dead =
                    has_deleted_rows && !is_last && !self.has_remaining_rows(segment, &deletes)?;
                let replaced = ReplacedSegment { segment: Arc::clone(segment), is_dead };
                let Some(left) = room.checked_sub(replaced.live_bytes()) else { return Ok(None) };
                room = left;
                chosen.push(replaced);
            }
        }
        Ok(Some(chosen))
    }

    fn has_deleted_rows(&self, segment: &Segment, deletes: &Deletes) -> Result<bool, Error> {
        self.inner.check_open()?;
        let mut reader = BlockReader::of(&self.file, self.chunk);
        for block in 0..segment.block_count() {
            if reader.kept(segment, block, deletes)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_remaining_rows(&self, segment: &Segment, deletes: &Deletes) -> Result<bool, Error> {
        let mut reader = BlockReader::of(&self.file, self.chunk);
        // They are most likely among the youngest.
        for block in (0..segment.block_count()).rev() {
            if reader.kept(segment, block, deletes)?.is_none_or(|kept| kept.true_count() > 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Writes the new segments together with the deletes that remain.
    fn replace_segments(&self, write: Write, purged: PurgedRows) -> Result<(), Error> {
        let Self { inner, chunk, ref file, .. } = *self;
        let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let segments = file.segments();
        let staying = segments.iter().map(|segment| segment.key());
        let staying = staying.filter(|key| !write.replaced.contains(&key.segment));
        let remaining = file.deletes().remaining_after(self.purged, staying)?;
        let purged = Some(PurgedRows { remaining, ..purged });
        write_in_place(inner, chunk, file, Write { purged, ..write })
    }
}
