//! Reads the extents of a chunk from the cache, its file or the archive.

use bytes::Bytes;

use super::ChunkFile;
use crate::{
    Error,
    store::{cache::StoreCaches, check},
    tables,
};

/// Maximum number of corrupt blocks that an error message lists.
const FAULTS_SHOWN: usize = 3;

/// Result of reading an extent without failing on corruption.
#[derive(Debug)]
pub(crate) enum RawExtent {
    /// The checksum matches.
    Whole(Bytes),
    /// The checksum does not match.
    Wrong(Bytes),
    /// The extent does not exist.
    Missing,
}

impl ChunkFile {
    /// Returns a verified extent of a segment, and true if the cache had it.
    pub(crate) fn extent(&self, segment: u64, extent: usize) -> Result<(Bytes, bool), Error> {
        let name = (self.lock().header.manifest.file, segment, extent);
        if let Some(bytes) = self.caches().extents.get(&name) {
            return Ok((bytes, true));
        }
        let bytes = self.read_extent(segment, extent)?;
        self.caches().extents.put(name, bytes.clone(), bytes.len());
        Ok((bytes, false))
    }

    /// Returns the caches that all files of the store share.
    pub(crate) fn caches(&self) -> &StoreCaches {
        &self.limits.caches
    }

    /// Reads an extent from the file and verifies it.
    pub(crate) fn read_extent(&self, segment: u64, extent: usize) -> Result<Bytes, Error> {
        let what = match self.raw_extent(segment, extent)? {
            RawExtent::Whole(bytes) => return Ok(bytes),
            RawExtent::Wrong(bytes) => {
                let blocks = self.wrong_blocks(segment, extent, &bytes);
                format!("is corrupt{blocks}")
            }
            RawExtent::Missing => "is missing".to_owned(),
        };
        let what = format!("segment {segment}, extent {extent} {what}");
        Err(Error::Damaged { chunk: self.chunk, what })
    }

    /// Reads an extent even if it is corrupt.
    pub(crate) fn raw_extent(&self, segment: u64, extent: usize) -> Result<RawExtent, Error> {
        let number = u32::try_from(extent).unwrap_or(u32::MAX);
        let key = tables::extent_key(segment, number);
        let local = self.handle.read(|txn| {
            let row = txn.open_table(tables::EXTENTS)?.get_owned(key.as_slice())?;
            Ok(row.map_or(RawExtent::Missing, |row| match tables::unframe(&key, row.value()) {
                Some(bytes) => RawExtent::Whole(Bytes::copy_from_slice(bytes)),
                None => RawExtent::Wrong(Bytes::copy_from_slice(tables::body_of(row.value()))),
            }))
        })?;
        if matches!(local, RawExtent::Missing) {
            self.cold_extent(segment, extent)
        } else {
            Ok(local)
        }
    }

    /// Reads an extent from the archive, if its segment is cold. Holds no lock meanwhile.
    fn cold_extent(&self, segment: u64, extent: usize) -> Result<RawExtent, Error> {
        let key = segment.to_be_bytes();
        let cold = self.handle.read(|txn| match txn.open_table(tables::COLD) {
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(table?
                .get_owned(key.as_slice())?
                .and_then(|row| tables::unpack(&key, row.value()))),
        })?;
        let header = {
            let state = self.lock();
            state
                .segments
                .iter()
                .chain(&state.garbage)
                .find(|own| own.key().segment == segment)
                .cloned()
        };
        let Some((cold, header)) = cold.zip(header) else { return Ok(RawExtent::Missing) };
        self.limits.archive.read_extent(&cold, &header, extent, self.caches()).map(RawExtent::Whole)
    }

    /// Lists the corrupt blocks of a corrupt extent, as text for an error message.
    fn wrong_blocks(&self, segment: u64, extent: usize, bytes: &[u8]) -> String {
        let segments = self.segments();
        let Some(segment) = segments.iter().find(|known| known.key().segment == segment) else {
            return String::new();
        };
        let faults = check::faults_of_extent(segment, extent, bytes);
        let shown = faults.iter().take(FAULTS_SHOWN).map(|fault| format!("; {}", fault.place()));
        shown.collect()
    }
}
