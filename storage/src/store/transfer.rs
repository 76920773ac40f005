//! Copies replicas from one data node to another.
//!
//! The receiver sends its position. The sender replies with the commits that follow it (a delta), or with the whole
//! chunk if the position is not in its history or too old. Both use the same pieces:
//!
//! ```text
//! start       chunk, whole copy or delta, first and last position, deletes
//! deletes     further deletes, if there are too many for one message
//! commits     number, transaction, hash and row count of each commit, in order; they continue the chain
//! segment     header, followed by its extents. Segments of a whole copy are sent as stored, without decoding; segments
//! extent      of a delta that also hold older rows are re-encoded without them
//! end         number of pieces, and a digest over all of them
//! ```
//!
//! - The receiver verifies every piece (frames of headers and blocks), the whole (digest), and the chain against the
//!   sender's and the catalog's. Its replica does not change until everything is verified.
//! - A delta is added to the chunk's file in one transaction. A whole copy is a new file, which replaces the chunk's
//!   file once the manifest names it; a restart in between completes the replacement (`store/files/swap.rs`).
//! - If the sender has purged rows that the receiver may still have, the whole chunk is sent.
//! - Applied commits are never undone: a copy that ends before the receiver's position is refused. Pending parts stay,
//!   and commits that arrived during the copy continue from its end.

use std::sync::Arc;

use bytes::Bytes;
use hypertide_proto::ids::{ChunkId, Csn};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::{ChunkStore, Inner, history::History};
use crate::{
    ChunkSpec, Error,
    chunk::Standing,
    segment::SegmentKey,
    tables::{self, CommitRow, Heritage, Point},
};

mod build;
mod incoming;
mod layer;
mod line_install;
mod outgoing;
#[cfg(test)]
mod tests;

pub(crate) use incoming::{Incoming, Installed};
pub use layer::LineTip;
pub(crate) use line_install::{InstallForm, LineInstall};
pub(crate) use outgoing::Outgoing;

/// Maximum number of commits in one piece.
const PIECE_COMMITS: usize = 4096;
/// Maximum encoded size of the deletes in one piece. Only a single predicate or list of a few MiB exceeds it. Messages end
/// at [`MESSAGE_BYTES_MAX`](hypertide_proto::client::MESSAGE_BYTES_MAX).
const PIECE_DELETES_BYTES: usize = 16 << 20;
/// Maximum encoded size of a delta, which is collected in memory. Beyond it the whole chunk is sent.
const DELTA_BYTES_MAX: u64 = 128 << 20;

/// One message of a transfer.
#[expect(
    clippy::large_enum_variant,
    reason = "a transfer has one start, and the pieces are not collected"
)]
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Piece {
    Start(Start),
    /// An encoded [`DeleteRun`](crate::tombstone::DeleteRun).
    Deletes(Bytes),
    Commits(Vec<CommitRow>),
    Segment(SegmentKey, Bytes),
    Extent(Bytes),
    End(End),
}

/// First piece of a transfer: describes what follows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) whole: bool,
    pub(crate) chunk: ChunkId,
    /// Position before the first commit sent. A whole copy also has the rows of earlier commits.
    pub(crate) from: Point,
    pub(crate) to: Point,
    /// Approximate number of encoded bytes that follow.
    pub(crate) bytes: u64,
    /// For a delta, contains only the deletes of its own commits. Further deletes follow in pieces of their own.
    pub(crate) heritage: Heritage,
}

/// Last piece of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// Number of pieces before this one.
    pub(crate) pieces: u64,
    /// [`Digest`] over the pieces before this one.
    pub(crate) digest: u128,
}

impl Piece {
    /// Returns the approximate size of the piece on the wire, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = match self {
            Self::Start(_) | Self::End(_) => 64,
            Self::Commits(commits) => commits.len() * size_of::<CommitRow>(),
            Self::Deletes(bytes) | Self::Segment(_, bytes) | Self::Extent(bytes) => bytes.len(),
        };
        bytes as u64
    }
}

/// Running hash over pieces.
#[derive(Default)]
struct Digest {
    pieces: u64,
    hash: Xxh3,
}

impl Digest {
    fn add(&mut self, piece: &Piece) {
        self.pieces += 1;
        let mut put = |kind: u8, head: &[u8], body: &[u8]| {
            self.hash.update(&[kind]);
            self.hash.update(&(head.len() as u64 + body.len() as u64).to_be_bytes());
            self.hash.update(head);
            self.hash.update(body);
        };
        match piece {
            Piece::Start(start) => put(0, &[], &tables::pack(start)),
            Piece::Commits(commits) => put(1, &[], &tables::pack(commits)),
            Piece::Segment(key, header) => {
                let name = [key.file.as_slice(), &key.segment.to_be_bytes()].concat();
                put(2, &name, header);
            }
            Piece::Extent(blocks) => put(3, &[], blocks),
            Piece::Deletes(run) => put(4, &[], run),
            Piece::End(_) => {}
        }
    }

    fn end(&self) -> End {
        End { pieces: self.pieces, digest: self.hash.digest128() }
    }
}

/// Request of a receiver.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) chunk: ChunkId,
    /// Commit number and chain at the receiver's position; `None` if its replica cannot be continued.
    pub(crate) from: Option<(Csn, u128)>,
    /// The copy must reach at least this commit.
    pub(crate) to: Csn,
    /// The catalog's chain at `to`, if known.
    pub(crate) chain: Option<u128>,
}

impl ChunkStore {
    /// Returns the state of a chunk's replica; `None` if nothing of it is here.
    pub(crate) fn standing(&self, chunk: ChunkId) -> Option<Standing> {
        self.inner.replicas().standing(chunk)
    }

    /// Returns the position at a commit of the chunk; `None` if it is not applied or no longer in the history.
    /// Blocking.
    pub(crate) fn point_at(&self, chunk: ChunkId, csn: Csn) -> Result<Option<Point>, Error> {
        let inner = &self.inner;
        inner.check_open()?;
        let Some(standing) = inner.replicas().standing(chunk) else { return Ok(None) };
        if standing.applied.csn == csn {
            return Ok(Some(standing.applied));
        }
        Ok(inner.history(chunk, &standing, csn)?.and_then(|history| history.point_at(csn)))
    }

    /// Prepares the transfer for a receiver; `None` if the requested commits are not applied here yet. Blocking.
    pub(crate) fn outgoing(&self, wanted: Wanted) -> Result<Option<Outgoing>, Error> {
        self.inner.check_open()?;
        outgoing::prepare(&self.inner, wanted, PIECE_DELETES_BYTES, DELTA_BYTES_MAX)
    }

    /// The same for the archive, whose deltas may have any size.
    pub(crate) fn outgoing_layer(&self, wanted: Wanted) -> Result<Option<Outgoing>, Error> {
        outgoing::prepare(&self.inner, wanted, usize::MAX, u64::MAX)
    }

    /// Starts to receive a transfer for `wanted`; `spec` describes the chunk. Blocking.
    pub(crate) fn incoming(
        &self,
        spec: ChunkSpec,
        wanted: Wanted,
        start: Start,
    ) -> Result<Incoming, Error> {
        self.inner.check_open()?;
        Incoming::new(Arc::clone(&self.inner), (spec, wanted), start)
    }
}

impl Inner {
    /// Returns the commits after `from` up to the last applied one, or as many of them as are known.
    fn history(
        &self,
        chunk: ChunkId,
        standing: &Standing,
        from: Csn,
    ) -> Result<Option<History>, Error> {
        let flushed = standing.stored.flushed;
        let stored = match self.file(chunk)? {
            Some(file) if flushed.csn > Csn(0) => file.history(from, flushed)?,
            _ => None,
        };
        let mut history = stored.unwrap_or_else(|| History::at(flushed));
        history.extend(standing.recent.iter().map(crate::chunk::Commit::row));
        let end = history.end();
        let (known, found) = ((standing.applied.csn, standing.applied.chain), (end.csn, end.chain));
        Ok((known == found).then_some(history))
    }
}
