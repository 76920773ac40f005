//! Errors of this crate. Refused commands are not errors but [`crate::catalog::Reject`] values.

use hypertide_proto::error::{Retry, RpcError};

/// An error of reading or changing the catalog.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No leader answered in time. The request had no effect.
    #[error("no leader among the access nodes: {0}")]
    Unavailable(String),
    /// No majority of the access nodes responds. The request had no effect.
    #[error("no majority of the access nodes responds")]
    NoMajority,
    /// No majority of the access nodes responds. The command was sent, and may still be applied when they return.
    #[error("outcome unknown: no majority of the access nodes responds")]
    Undecided,
    /// The command was sent, but no answer arrived. It may or may not have been applied.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The directory belongs to another node or cluster or has a newer format, or the cluster refuses the node. Another
    /// start fails in the same way.
    #[error("{0}")]
    Identity(String),
    /// Another process uses the directory.
    #[error("{0}")]
    InUse(String),
    /// The disk failed. The node must stop.
    #[error("{0}")]
    Storage(String),
    /// Another node returned an error.
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

impl Error {
    /// Returns whether and where a caller may retry.
    #[must_use]
    pub const fn retry(&self) -> Retry {
        match self {
            Self::Unavailable(_) | Self::NoMajority => Retry::OtherNode,
            Self::Undecided
            | Self::Unknown(_)
            | Self::Identity(_)
            | Self::InUse(_)
            | Self::Storage(_) => Retry::Never,
            Self::Rpc(error) => error.retry(),
        }
    }
}
