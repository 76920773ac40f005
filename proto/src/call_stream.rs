//! Call streams: long-lived gRPC streams that carry one call after another, without the headers and tasks of single calls.
//!
//! ```text
//! /hypertide.meta.Raft/Append          request, reply
//! /hypertide.meta.Raft/Append/stream   request, reply, request, reply, …
//! ```
//!
//! - A stream serves one method and one call at a time, so no call waits behind another.
//! - A call that finds no idle stream is a single call, and opens a stream for later ones. So only single calls meet a node
//!   that is unreachable or too old for streams. Large and relayed requests are always single calls.
//! - An error ends the stream with its status. A caller that gives up drops the stream, which cancels the handler.
//! - The guard checks each request, so a revocation applies to open streams.
//! - A server that stops answers the running calls, and ends its streams with a status that proves the next request unread.

mod stream_pool;
mod stream_server;
#[cfg(test)]
mod tests;

use std::marker::PhantomData;

pub(crate) use stream_pool::StreamPool;
pub use stream_server::{StreamHost, StreamedService};

use crate::{
    tls::ExpectedPeer,
    wire::{
        meta::{
            ProposeReply, ProposeRequest, RaftReply, RaftRequest, ReadBarrierReply,
            ReadBarrierRequest,
        },
        query::{ExecuteReply, ExecuteRequest},
        storage::{
            ClaimFreeReply, ClaimFreeRequest, ClaimReply, ClaimRequest, DecideReply, DecideRequest,
            PrepareReply, PrepareRequest, ReleaseClaimsReply, ReleaseClaimsRequest,
        },
    },
};

/// Raft's AppendEntries.
pub const APPEND: StreamedMethod<RaftRequest, RaftReply> =
    StreamedMethod::new("/hypertide.meta.Raft/Append", ExpectedPeer::Access);
/// The question of a quorum read.
pub const LOG_END: StreamedMethod<RaftRequest, RaftReply> =
    StreamedMethod::new("/hypertide.meta.Raft/LogEnd", ExpectedPeer::Access);
/// A proposal that is forwarded to the leader.
pub const PROPOSE: StreamedMethod<ProposeRequest, ProposeReply> =
    StreamedMethod::new("/hypertide.meta.Meta/Propose", ExpectedPeer::Access);
/// A read barrier at the leader.
pub const READ_BARRIER: StreamedMethod<ReadBarrierRequest, ReadBarrierReply> =
    StreamedMethod::new("/hypertide.meta.Meta/ReadBarrier", ExpectedPeer::Access);
/// The parts of a transaction for a data node.
pub const PREPARE: StreamedMethod<PrepareRequest, PrepareReply> =
    StreamedMethod::new("/hypertide.storage.Storage/Prepare", ExpectedPeer::Data);
/// The outcomes of transactions for a data node.
pub const DECIDE: StreamedMethod<DecideRequest, DecideReply> =
    StreamedMethod::new("/hypertide.storage.Storage/Decide", ExpectedPeer::Data);
/// A wait for places, or a probe of them.
pub const CLAIM: StreamedMethod<ClaimRequest, ClaimReply> =
    StreamedMethod::new("/hypertide.storage.Storage/Claim", ExpectedPeer::Data);
/// The claim of the first free rows, for SKIP LOCKED.
pub const CLAIM_FREE: StreamedMethod<ClaimFreeRequest, ClaimFreeReply> =
    StreamedMethod::new("/hypertide.storage.Storage/ClaimFree", ExpectedPeer::Data);
/// The end of a statement's claims.
pub const RELEASE_CLAIMS: StreamedMethod<ReleaseClaimsRequest, ReleaseClaimsReply> =
    StreamedMethod::new("/hypertide.storage.Storage/ReleaseClaims", ExpectedPeer::Data);
/// A lookup of rows at a data node.
pub const LOOK_UP: StreamedMethod<ExecuteRequest, ExecuteReply> =
    StreamedMethod::new("/hypertide.query.Fragments/LookUp", ExpectedPeer::Data);

/// Metadata key of the status with which a server ends a stream between two calls.
const UNREAD_KEY: &str = "hypertide-unread";

/// A gRPC method with requests `Q` and replies `R` that has call streams.
#[derive(Debug)]
pub struct StreamedMethod<Q, R> {
    path: &'static str,
    peer: ExpectedPeer,
    messages: PhantomData<fn(Q) -> R>,
}

impl<Q, R> StreamedMethod<Q, R> {
    const fn new(path: &'static str, peer: ExpectedPeer) -> Self {
        Self { path, peer, messages: PhantomData }
    }
}
