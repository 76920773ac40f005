//! The lookup cache: the replies that an access node has got from tables which do not change at the moment.
//!
//! A reply depends only on the shape, the wanted rows and the content of the chunk. The catalog has the last commit of each chunk, and so the
//! catalog of a statement tells exactly whether a reply is still right. Nothing is ever invalidated.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use hypertide_proto::{
    error::RpcError,
    ids::{ChunkId, Csn, Epoch},
    wire::query::ExecuteReply,
};
use hypertide_storage::{CacheStats, LruCache};

use super::{WantedRows, internal};
use crate::{Snapshot, route::Fragment};

/// The cache takes the memory for queries divided by this number.
const MEMORY_SHARE: usize = 128;
/// Greatest size of an entry, in bytes. A larger one would displace many that save as much.
const ENTRY_BYTES_MAX: usize = 16 << 10;

/// Number of the next shape.
static NEXT_SHAPE: AtomicU64 = AtomicU64::new(0);

/// The latest replies of all sessions.
#[derive(Debug)]
pub struct LookupCache(LruCache<RequestName, CachedReply>);

/// The part of a lookup's shape that belongs to the cache.
#[derive(Debug)]
pub(super) struct CachedShape {
    /// No other shape has it. DDL leads to new shapes.
    number: u64,
    /// The last commit of the chunk at the previous request.
    previous: AtomicU64,
}

/// The place of one reply in the cache.
pub(super) struct ReplyPlace<'a> {
    cache: &'a LookupCache,
    name: RequestName,
    content: ChunkContent,
    /// False if the chunk has changed since the previous request. A table that does so all the time would only displace the others.
    is_calm: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RequestName {
    shape: u64,
    /// The encoded tests. A hash would be smaller, but a client could craft a collision that gives others wrong rows.
    wanted: Bytes,
}

#[derive(Clone, Debug)]
struct CachedReply {
    content: ChunkContent,
    header: Bytes,
    body: Bytes,
}

/// Unique name of the rows of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ChunkContent {
    chunk: ChunkId,
    /// An accepted loss takes rows away without a commit, but in a new epoch.
    epoch: Epoch,
    last: Csn,
}

impl LookupCache {
    /// Creates the cache of an access node that has this much memory for queries.
    pub fn new(memory_bytes: usize) -> Self {
        Self(LruCache::new(memory_bytes / MEMORY_SHARE))
    }

    /// Returns its counters. An outdated entry counts as a hit.
    pub fn stats(&self) -> CacheStats {
        self.0.stats()
    }

    /// Returns `None` unless the snapshot sees exactly the commits of the fragment's only chunk.
    pub(super) fn place_of(
        &self,
        shape: &CachedShape,
        wanted: &WantedRows,
        fragment: &Fragment,
        snapshot: &Snapshot,
    ) -> Result<Option<ReplyPlace<'_>>, RpcError> {
        let Some(content) = ChunkContent::of(fragment, snapshot) else { return Ok(None) };
        let wanted = rmp_serde::to_vec(wanted).map_err(internal)?.into_boxed_slice().into();
        Ok(Some(ReplyPlace {
            cache: self,
            name: RequestName { shape: shape.number, wanted },
            content,
            is_calm: shape.previous.swap(content.last.0, Ordering::Relaxed) == content.last.0,
        }))
    }
}

impl Default for CachedShape {
    fn default() -> Self {
        Self { number: NEXT_SHAPE.fetch_add(1, Ordering::Relaxed), previous: AtomicU64::new(0) }
    }
}

impl ReplyPlace<'_> {
    /// Returns the rows as a reply without metrics.
    pub(super) fn find(&self) -> Option<ExecuteReply> {
        let found = self.cache.0.get(&self.name).filter(|found| found.content == self.content)?;
        Some(ExecuteReply { header: found.header, body: found.body, ..ExecuteReply::default() })
    }

    /// Keeps the rows of a reply, in place of those from an earlier content.
    pub(super) fn keep(self, reply: &ExecuteReply) {
        let bytes = self.name.wanted.len()
            + reply.header.len()
            + reply.body.len()
            + 2 * size_of::<(RequestName, CachedReply)>();
        if self.is_calm && bytes <= ENTRY_BYTES_MAX {
            // The reply shares its buffer with other messages.
            let [header, body] =
                [&reply.header, &reply.body].map(|own| Bytes::copy_from_slice(own));
            self.cache.0.put(self.name, CachedReply { content: self.content, header, body }, bytes);
        }
    }
}

impl ChunkContent {
    fn of(fragment: &Fragment, snapshot: &Snapshot) -> Option<Self> {
        let [read] = fragment.chunks.as_slice() else { return None };
        let chunk = snapshot.image.catalog.chunk(read.id)?;
        let has_own_parts =
            snapshot.own.as_ref().is_some_and(|own| own.of_chunk(read.id).parts > 0);
        (chunk.last_csn <= snapshot.csn && !has_own_parts).then_some(Self {
            chunk: chunk.id,
            epoch: chunk.epoch,
            last: chunk.last_csn,
        })
    }
}
