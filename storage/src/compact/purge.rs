//! Purges deleted rows that lie in few segments: replaces only these, inside the chunk's file and in one transaction.
//!
//! Compressed segments have the numbers below a bound. A replaced one gets a new number and raises that bound, so the
//! uncompressed segments must then be replaced, too.

use std::sync::{Arc, PoisonError};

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

/// A purge replaces at most one in this number of a chunk's bytes. Beyond that, a new file costs little more, and is compact.
const REPLACED_SHARE: u64 = 2;

impl Work<'_> {
    /// Returns false if the whole file must be rewritten instead.
    pub(super) fn purge_in_place(&self) -> Result<bool, Error> {
        let header = self.file.header();
        let Some(chosen) = self.choose_segments(&header)? else { return Ok(false) };
        let memory = self.inner.memory();
        self.inner.check_free(
            FLUSH_RESERVE_BYTES + chosen.iter().map(|own| own.encoded_bytes()).sum::<u64>(),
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
        for segment in &chosen {
            let compression =
                header.compression.as_ref().filter(|own| segment.key().segment < own.below);
            let spec = compression.map(|own| &own.spec);
            let mut bytes = 0;
            let rows = self.encode(vec![Arc::clone(segment)], spec, &mut next, |_, encoded| {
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
        let replaced = chosen.iter().map(|segment| segment.key().segment).collect();
        let first = Some(self.numbers.0);
        let write = Write { first, added, replaced, ..Write::to(header.manifest.flushed) };
        self.replace_segments(write, purged)?;
        Ok(true)
    }

    /// Returns the segments to replace, in the order of their numbers; `None` if they are too large.
    fn choose_segments(&self, header: &FileHeader) -> Result<Option<Vec<Arc<Segment>>>, Error> {
        let below = header.compression.as_ref().map_or(0, |own| own.below);
        let deletes = Deletes::at(self.purged, [self.file.deletes()]);
        let mut room =
            (header.manifest.bytes / REPLACED_SHARE).min(sorted_bytes_max(self.inner.memory()));
        let (mut chosen, mut raises_bound) = (Vec::new(), false);
        for segment in self.segments.iter() {
            let is_compressed = segment.key().segment < below;
            if (raises_bound && !is_compressed) || self.has_deleted_rows(segment, &deletes)? {
                raises_bound |= is_compressed;
                let Some(left) = room.checked_sub(segment.encoded_bytes()) else { return Ok(None) };
                room = left;
                chosen.push(Arc::clone(segment));
            }
        }
        Ok(Some(chosen))
    }

    fn has_deleted_rows(&self, segment: &Segment, deletes: &Deletes) -> Result<bool, Error> {
        self.inner.check_open()?;
        let mut reader = BlockReader::of(&self.file, self.chunk);
        for block in
            (0..segment.block_count()).filter(|block| deletes.concern_block(segment, *block))
        {
            let csns = reader.csns(segment, block)?;
            let column = |name: &str| {
                let position = segment.schema().index_of(name).ok();
                position.map(|at| reader.column(segment, block, at)).transpose()
            };
            if deletes.kept(&csns, None, column)?.is_some() {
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
