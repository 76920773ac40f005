//! Cold segments: their headers are in the chunk's file, and their extents in the archive.
//!
//! They are the first segments of their file. Everything above `ChunkFile::raw_extent` treats them like others, so a rewrite brings their
//! rows back. A fault of the archive is an error of the reader alone, and does not mark the replica as damaged.

use std::{
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use hypertide_archive::{BundleBody, Error as ArchiveError, StoreCache};
use hypertide_proto::ids::{ChunkId, Csn};
use serde::{Deserialize, Serialize};

use super::{ChunkStore, cache::StoreCaches};
use crate::{
    Error,
    compact::Goal,
    segment::{Segment, SegmentKey},
};

/// A request also takes the following extents of the segment into the cache, up to this size in all.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// The place of the extents of a segment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ColdSegment {
    pub(super) location: String,
    pub(super) body: BundleBody,
    pub(super) offset: u64,
    /// The name under which its blocks are framed there.
    pub(super) file: [u8; 16],
    pub(super) segment: u64,
}

/// A store's ties to the archive.
#[derive(Debug)]
pub(crate) struct ArchiveLink {
    pub(crate) stores: StoreCache,
    /// The snapshot after which the archive lacks commits; the greatest if it needs none.
    lease: AtomicU64,
    reads: AtomicU64,
}

impl ArchiveLink {
    pub(super) fn new(dir: &Path) -> Self {
        Self { stores: StoreCache::new(dir), lease: u64::MAX.into(), reads: 0.into() }
    }

    pub(super) fn lease(&self) -> Csn {
        Csn(self.lease.load(Ordering::Relaxed))
    }

    pub(crate) fn set_lease(&self, snapshot: Option<Csn>) {
        self.lease.store(snapshot.map_or(u64::MAX, |csn| csn.0), Ordering::Relaxed);
    }

    /// Returns a verified extent of a cold segment.
    pub(super) fn read_extent(
        &self,
        cold: &ColdSegment,
        segment: &Segment,
        first: usize,
        caches: &StoreCaches,
    ) -> Result<Bytes, Error> {
        let name = |extent| (segment.key().file, segment.key().segment, extent);
        if let Some(bytes) = caches.extents.get(&name(first)) {
            return Ok(bytes);
        }
        let (before, rest) = segment.extent_bytes().split_at(first);
        let start = cold.offset + before.iter().sum::<u64>();
        let (mut length, mut sizes) = (0, Vec::new());
        for size in rest {
            if length > 0 && length + size > READ_AHEAD_BYTES {
                break;
            }
            length += size;
            sizes.push(*size as usize);
        }
        self.reads.fetch_add(1, Ordering::Relaxed);
        let mut bytes = Bytes::from(
            cold.body.read_range(&self.stores.open(&cold.location)?, start..start + length)?,
        );
        let mut wanted = None;
        for (extent, size) in (first..).zip(sizes) {
            let renamed = segment.adopt_extent(
                SegmentKey { file: cold.file, segment: cold.segment },
                extent,
                &bytes.split_to(size),
            );
            let renamed = Bytes::from(renamed.map_err(|error| {
                ArchiveError::Damaged(cold.body.name.clone(), error.to_string())
            })?);
            caches.extents.put(name(extent), renamed.clone(), size);
            wanted.get_or_insert(renamed);
        }
        Ok(wanted.expect("readers ask for extents that the header lists"))
    }
}

impl ChunkStore {
    pub(crate) fn archive(&self) -> &ArchiveLink {
        self.inner.files.archive()
    }

    /// Returns the number of requests for extents of cold segments.
    #[must_use]
    pub fn cold_reads(&self) -> u64 {
        self.archive().reads.load(Ordering::Relaxed)
    }

    /// Brings the extents of a chunk back into its file. Blocking.
    pub(crate) fn warm(&self, chunk: ChunkId) -> Result<(), Error> {
        match self.inner.node.manifest(chunk).and_then(|manifest| manifest.cold) {
            Some(_) => self.rewrite(chunk, Goal::Shrink).map(drop),
            None => Ok(()),
        }
    }
}
