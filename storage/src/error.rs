//! Errors of the chunk store.

use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn, TxnId},
};

/// Error of the chunk store. Every variant maps to the [`Code`] that tells a remote caller whether and where to retry.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on the disk or on one of the store's files failed.
    #[error("cannot {action}: {cause}")]
    Disk {
        /// The attempted action as a verb phrase, such as "open journal.redb".
        action: String,
        /// The cause. A field named `source` would appear twice in messages that print the chain of errors.
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Stored bytes are corrupt.
    #[error("chunk {chunk}: {what}")]
    Damaged {
        /// The chunk.
        chunk: ChunkId,
        /// The place (segment, column, offset) and the fault found there.
        what: String,
    },
    /// A chunk's file was written by another version of the program, which this one cannot read.
    #[error("chunk {chunk}: {what}")]
    Unsupported {
        /// The chunk.
        chunk: ChunkId,
        /// The format version found, and the ones that are supported.
        what: String,
    },
    /// The request is malformed.
    #[error("{0}")]
    Invalid(String),
    /// The function of a [`TextFilter`](crate::TextFilter) failed, with an error of the scan's reader.
    #[error("{0}")]
    Filter(Box<dyn std::error::Error + Send + Sync>),
    /// A part was sent again under the same transaction, chunk and number, but with other bytes.
    #[error(
        "part {number} of {txn} for chunk {chunk} was already prepared with different contents"
    )]
    Conflict {
        /// The transaction.
        txn: TxnId,
        /// The chunk.
        chunk: ChunkId,
        /// The number of the part.
        number: u32,
    },
    /// Another pending transaction has reserved the same rows or keys. It may still be aborted.
    #[error("chunk {chunk}: {what}")]
    Reserved {
        /// The chunk.
        chunk: ChunkId,
        /// The conflicting transaction.
        what: String,
    },
    /// A commit after this transaction's snapshot changed the same rows or keys.
    #[error("chunk {chunk}: {what}")]
    Contended {
        /// The chunk.
        chunk: ChunkId,
        /// The conflicting commit.
        what: String,
    },
    /// Deleted rows that the snapshot would still see have been purged.
    #[error(
        "snapshot {snapshot} of chunk {chunk} is too old: the oldest readable one is {horizon}"
    )]
    SnapshotTooOld {
        /// The chunk.
        chunk: ChunkId,
        /// The oldest snapshot that can be read.
        horizon: Csn,
        /// The requested snapshot.
        snapshot: Csn,
    },
    /// The replica lacks a commit that the catalog has for the chunk, so its rows would be incomplete.
    #[error(
        "this replica of chunk {chunk} is incomplete: it ends at commit {held}, the chunk at {last}"
    )]
    Incomplete {
        /// The chunk.
        chunk: ChunkId,
        /// The last commit up to which the replica has all of them.
        held: Csn,
        /// The chunk's last commit that the reader knows.
        last: Csn,
    },
    /// At the requested snapshot the catalog has no replica of the chunk on this node.
    #[error("chunk {0} was removed from this node")]
    Removed(ChunkId),
    /// A temporary shortage: the memory for rows is full, no file handle is free, or the same work is already running.
    #[error("{0}")]
    Overloaded(String),
    /// The uncommitted rows of one transaction exceed the memory for rows.
    #[error(
        "transaction too large: its rows take more than the {} MiB that the data node has for them; write them in several \
         transactions, or raise memory-mib",
        limit >> 20
    )]
    TransactionTooLarge {
        /// The memory for rows, in bytes.
        limit: usize,
    },
    /// The disk is full.
    #[error("{0}")]
    DiskFull(String),
    /// The directory belongs to another node or cluster or has a newer format, or the cluster refuses the node. Another
    /// start fails in the same way.
    #[error("{0}")]
    Identity(String),
    /// The start failed for a reason that may pass, such as another process that uses the directory.
    #[error("{0}")]
    StartFailed(String),
    /// The store was closed, or poisoned by a failed fsync.
    #[error("chunk store is closed: {0}")]
    Closed(String),
    /// Another node refused a request.
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

impl From<hypertide_archive::Error> for Error {
    fn from(error: hypertide_archive::Error) -> Self {
        Self::Rpc(error.into())
    }
}

impl From<Error> for RpcError {
    fn from(error: Error) -> Self {
        let code = match &error {
            // Another replica can serve the request, and so can this one once its disk works again.
            Error::Disk { .. } => Code::Unavailable,
            Error::Damaged { .. } | Error::Incomplete { .. } => Code::Damaged,
            Error::Unsupported { .. } => Code::Version,
            Error::Invalid(_) | Error::Filter(_) | Error::Conflict { .. } => Code::Invalid,
            Error::Reserved { .. } => Code::Reserved,
            Error::Contended { .. } => Code::Contended,
            Error::Removed(_) => Code::Stale,
            Error::SnapshotTooOld { .. } => Code::SnapshotTooOld,
            Error::Overloaded(_) => Code::Overloaded,
            Error::TransactionTooLarge { .. } => Code::TooLarge,
            Error::DiskFull(_) => Code::DiskFull,
            Error::Identity(_) => Code::WrongNode,
            Error::Closed(_) | Error::StartFailed(_) => Code::Unavailable,
            Error::Rpc(error) => return error.clone(),
        };
        Self::new(code, error)
    }
}
