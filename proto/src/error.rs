//! Errors that travel between processes, whether and where to retry them, and their mapping to and from
//! [`tonic::Status`].

use std::fmt;

use tonic::{Code as GrpcCode, Status};

/// Metadata key that carries the [`Code`] of a status. Statuses made by the transport itself do not have it.
pub const CODE_KEY: &str = "hypertide-code";

/// Longest text in a status. It travels in a header, with up to three characters for a byte, and a peer that receives more
/// than 8 or 16 KiB of headers breaks the call or the whole connection.
const STATUS_TEXT_BYTES_MAX: usize = 2 << 10;

/// Advice to a caller: whether to retry after an error, and on which node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Do not retry: the request is wrong, or it may already have taken effect.
    Never,
    /// Retry on the same node after a pause.
    SameNode,
    /// Retry on another node.
    OtherNode,
    /// Refresh the cached view of the cluster, then retry.
    AfterRefresh,
}

/// Kinds of errors that travel between processes. Each kind exists because some caller handles it differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The request is malformed.
    Invalid,
    /// The object does not exist.
    NotFound,
    /// The request names another cluster, node or disk than the one it reached.
    WrongNode,
    /// The node is not the Raft leader. The message names the leader if it is known.
    NotLeader,
    /// The node is unreachable or not serving yet. The request had no effect.
    Unavailable,
    /// No answer before the deadline. Whether the request took effect is unknown.
    DeadlineExceeded,
    /// The node has reached its limit of concurrent work or memory.
    Overloaded,
    /// The disk is full.
    DiskFull,
    /// The request was made from an outdated view of the catalog.
    Stale,
    /// Another pending transaction has reserved the same rows or keys.
    Reserved,
    /// A commit newer than the request's snapshot changed the same rows or keys.
    Contended,
    /// Stored data is corrupt: a checksum or a format check failed.
    Damaged,
    /// Rows that the snapshot needs have been purged.
    SnapshotTooOld,
    /// The request was cancelled.
    Cancelled,
    /// The request exceeds a size limit of the node.
    TooLarge,
    /// The plan or command was encoded by another version, or the program of a node is too old for its cluster.
    Version,
    /// The caller has no certificate that allows the request. The message tells the reason.
    Denied,
    /// An internal error of the node.
    Internal,
}

/// Every code with its name in the metadata and its gRPC counterpart.
const CODES: [(Code, &str, GrpcCode); 18] = [
    (Code::Invalid, "invalid", GrpcCode::InvalidArgument),
    (Code::NotFound, "not-found", GrpcCode::NotFound),
    (Code::WrongNode, "wrong-node", GrpcCode::FailedPrecondition),
    (Code::NotLeader, "not-leader", GrpcCode::FailedPrecondition),
    (Code::Unavailable, "unavailable", GrpcCode::Unavailable),
    (Code::DeadlineExceeded, "deadline-exceeded", GrpcCode::DeadlineExceeded),
    (Code::Overloaded, "overloaded", GrpcCode::ResourceExhausted),
    (Code::DiskFull, "disk-full", GrpcCode::ResourceExhausted),
    (Code::Stale, "stale", GrpcCode::Aborted),
    (Code::Reserved, "reserved", GrpcCode::Aborted),
    (Code::Contended, "contended", GrpcCode::Aborted),
    (Code::Damaged, "damaged", GrpcCode::DataLoss),
    (Code::SnapshotTooOld, "snapshot-too-old", GrpcCode::OutOfRange),
    (Code::Cancelled, "cancelled", GrpcCode::Cancelled),
    (Code::TooLarge, "too-large", GrpcCode::OutOfRange),
    (Code::Version, "version", GrpcCode::Unimplemented),
    (Code::Denied, "denied", GrpcCode::PermissionDenied),
    (Code::Internal, "internal", GrpcCode::Internal),
];

impl Code {
    /// Returns whether and where a caller may retry.
    #[must_use]
    pub const fn retry(self) -> Retry {
        match self {
            Self::Unavailable => Retry::OtherNode,
            Self::NotLeader | Self::Stale => Retry::AfterRefresh,
            Self::Overloaded => Retry::SameNode,
            Self::Damaged => Retry::OtherNode,
            _ => Retry::Never,
        }
    }

    fn row(self) -> &'static (Self, &'static str, GrpcCode) {
        CODES.iter().find(|row| row.0 == self).expect("every code has a row")
    }
}

/// An error received from another process, or to be sent to one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    /// The kind of the error.
    pub code: Code,
    /// Description of the failure that names the object concerned.
    pub message: String,
    /// True if it ends a scan that no other replica could continue. The receiver sets it; it is never sent.
    pub ends_long_scan: bool,
}

impl RpcError {
    /// Creates an error.
    #[must_use]
    pub fn new(code: Code, message: impl fmt::Display) -> Self {
        Self { code, message: message.to_string(), ends_long_scan: false }
    }

    /// Returns whether and where a caller may retry.
    #[must_use]
    pub const fn retry(&self) -> Retry {
        self.code.retry()
    }
}

impl From<RpcError> for Status {
    fn from(error: RpcError) -> Self {
        let (_, name, grpc) = *error.code.row();
        let mut status = Self::new(grpc, shorten_for_status(error.message));
        status.metadata_mut().insert(CODE_KEY, tonic::metadata::MetadataValue::from_static(name));
        status
    }
}

impl From<Status> for RpcError {
    fn from(status: Status) -> Self {
        let named = status.metadata().get(CODE_KEY).and_then(|name| name.to_str().ok());
        let code = named.and_then(|name| CODES.iter().find(|row| row.1 == name).map(|row| row.0));
        Self::new(code.unwrap_or_else(|| foreign_code(&status)), status.message())
    }
}

/// Cuts the middle out of a text that is too long for a [`Status`].
#[must_use]
pub fn shorten_for_status(mut text: String) -> String {
    if text.len() > STATUS_TEXT_BYTES_MAX {
        let kept = STATUS_TEXT_BYTES_MAX / 2 - 2;
        let middle = text.floor_char_boundary(kept)..text.ceil_char_boundary(text.len() - kept);
        text.replace_range(middle, "...");
    }
    text
}

/// Returns the code of a status without [`CODE_KEY`], such as one made by the transport.
///
/// A status with a `source` was made by the local client because a connection broke; statuses received from a peer have
/// none. The transport reports broken connections as `Unknown`, `Internal` or `Cancelled`; all of them mean
/// unavailable.
fn foreign_code(status: &Status) -> Code {
    let caused = std::error::Error::source(status).is_some();
    match status.code() {
        GrpcCode::Unavailable => Code::Unavailable,
        GrpcCode::Unknown | GrpcCode::Internal | GrpcCode::Cancelled if caused => Code::Unavailable,
        GrpcCode::DeadlineExceeded => Code::DeadlineExceeded,
        GrpcCode::Cancelled => Code::Cancelled,
        GrpcCode::OutOfRange | GrpcCode::ResourceExhausted => Code::TooLarge,
        GrpcCode::Unimplemented => Code::Version,
        GrpcCode::InvalidArgument => Code::Invalid,
        GrpcCode::PermissionDenied => Code::Denied,
        _ => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_survives_the_wire() {
        for (code, ..) in CODES {
            let error = RpcError::new(code, "chunk 17 is gone");
            assert_eq!(RpcError::from(Status::from(error.clone())), error);
        }
    }

    #[test]
    fn a_broken_connection_is_neither_a_defect_nor_a_cancelling() {
        for code in [GrpcCode::Unknown, GrpcCode::Internal, GrpcCode::Cancelled] {
            let mut broken = Status::new(code, "broken");
            broken.set_source(std::sync::Arc::new(std::io::Error::other("reset")));
            assert_eq!(RpcError::from(broken).code, Code::Unavailable, "{code:?}");
        }
        let damaged = RpcError::new(Code::Damaged, "chunk 3: bad checksum");
        assert_eq!(RpcError::from(Status::from(damaged.clone())), damaged);
    }

    #[test]
    fn foreign_statuses_keep_their_meaning() {
        assert_eq!(RpcError::from(Status::unavailable("x")).retry(), Retry::OtherNode);
        assert_eq!(RpcError::from(Status::unknown("x")).code, Code::Internal);
        assert_eq!(RpcError::from(Status::cancelled("x")).code, Code::Cancelled);
    }
}
