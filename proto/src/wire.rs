//! The generated protobuf messages, and their conversions to and from the value types.

/// Messages for the value types, shared by all services.
#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::restriction, unreachable_pub)]
pub mod types {
    tonic::include_proto!("hypertide.types");
}
/// Services of access nodes, called by access nodes, data nodes and tools.
#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::restriction, unreachable_pub)]
pub mod meta {
    tonic::include_proto!("hypertide.meta");
}
/// The storage service of data nodes: commits and chunk administration.
#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::restriction, unreachable_pub)]
pub mod storage {
    tonic::include_proto!("hypertide.storage");
}
/// The fragment service of data nodes: parts of query plans.
#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::restriction, unreachable_pub)]
pub mod query {
    tonic::include_proto!("hypertide.query");
}

use std::fmt;

use crate::{
    decision::{ChunkLink, Decision, Fate},
    error::{Code, RpcError},
    ids::{AccessId, Boot, ChunkId, ClusterId, Csn, Incarnation, NodeId, Rid, TxnId},
};

/// Follows the path of a method in the path of its [call streams](crate::call_stream).
pub(crate) const STREAM_SUFFIX: &str = "/stream";

/// Implements `Debug` for messages with secrets, such as keys and verifiers of passwords, without their content.
macro_rules! hidden {
    ($($message:ident),*) => {$(
        impl fmt::Debug for meta::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message)).finish_non_exhaustive()
            }
        }
    )*};
}

hidden!(CreateTokenReply, EnrollReply, EnrollRequest, ProposeRequest, RaftRequest);

impl meta::StatusReply {
    /// Decodes the column `report` of the view `hypertide.cluster`.
    pub fn from_report(report: &[u8]) -> Result<Self, prost::DecodeError> {
        prost::Message::decode(report)
    }
}

impl From<Rid> for types::Rid {
    fn from(rid: Rid) -> Self {
        Self { node: rid.node.0, incarnation: rid.incarnation.0 }
    }
}

impl From<types::Rid> for Rid {
    fn from(rid: types::Rid) -> Self {
        Self { node: NodeId(rid.node), incarnation: Incarnation(rid.incarnation) }
    }
}

impl From<TxnId> for types::TxnId {
    fn from(txn: TxnId) -> Self {
        Self { access: txn.access.0, boot: txn.boot.0, seq: txn.seq }
    }
}

impl From<types::TxnId> for TxnId {
    fn from(txn: types::TxnId) -> Self {
        Self { access: AccessId(txn.access), boot: Boot(txn.boot), seq: txn.seq }
    }
}

impl From<Decision> for types::Decision {
    fn from(decision: Decision) -> Self {
        let (csn, links) = match decision.fate {
            Fate::Aborted => (0, Vec::new()),
            Fate::Committed { csn, links } => (csn.0, links),
        };
        let link =
            |link: ChunkLink| types::ChunkLink { chunk: link.chunk.0, prev_csn: link.prev.0 };
        Self { txn: Some(decision.txn.into()), csn, links: links.into_iter().map(link).collect() }
    }
}

impl TryFrom<types::Decision> for Decision {
    type Error = RpcError;

    fn try_from(decision: types::Decision) -> Result<Self, RpcError> {
        let txn = required(decision.txn, "decision.txn")?.into();
        let link = |link: types::ChunkLink| ChunkLink {
            chunk: ChunkId(link.chunk),
            prev: Csn(link.prev_csn),
        };
        let fate = match decision.csn {
            0 => Fate::Aborted,
            csn => Fate::Committed {
                csn: Csn(csn),
                links: decision.links.into_iter().map(link).collect(),
            },
        };
        Ok(Self { txn, fate })
    }
}

impl meta::NodeStatus {
    /// Returns true if the node answers requests. A data node does so even if its disk takes no rows.
    #[must_use]
    pub fn serves(&self) -> bool {
        matches!(self.state.as_str(), "up" | "full" | "slow")
    }
}

/// Part of the name under which a replaced disk joins beside its successor: `d1` becomes `d1-returned1`.
pub const RETURNED_SUFFIX: &str = "-returned";

/// Returns the value of a required field, or an error that names the missing field.
pub fn required<T>(field: Option<T>, name: &str) -> Result<T, RpcError> {
    field.ok_or_else(|| RpcError::new(Code::Invalid, format_args!("field {name} is missing")))
}

/// Returns the cluster id in a message.
pub fn cluster(bytes: &[u8]) -> Result<ClusterId, RpcError> {
    ClusterId::from_slice(bytes)
        .ok_or_else(|| RpcError::new(Code::Invalid, "field cluster does not have 16 bytes"))
}

/// Refuses a message whose cluster id is not `own`.
pub fn check_cluster(bytes: &[u8], own: ClusterId) -> Result<(), RpcError> {
    let named = cluster(bytes)?;
    if named == own {
        return Ok(());
    }
    let message = format_args!("this node belongs to cluster {own}, the request to {named}");
    Err(RpcError::new(Code::WrongNode, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decisions_survive_the_wire() {
        let txn = TxnId { access: AccessId(1), boot: Boot(2), seq: 3 };
        let links = vec![ChunkLink { chunk: ChunkId(4), prev: Csn(5) }];
        for fate in [Fate::Aborted, Fate::Committed { csn: Csn(6), links }] {
            let decision = Decision { txn, fate };
            let wire = types::Decision::from(decision.clone());
            assert_eq!(Decision::try_from(wire), Ok(decision));
        }
    }

    #[test]
    fn messages_with_secrets_do_not_show_them() {
        let reply = meta::EnrollReply { ca_key: "secret".to_owned(), ..Default::default() };
        assert_eq!(format!("{reply:?}"), "EnrollReply { .. }");
    }

    #[test]
    fn missing_fields_are_named() {
        let error = Decision::try_from(types::Decision::default()).expect_err("it names no txn");
        assert!(error.message.contains("decision.txn"), "{error}");
        assert!(cluster(&[1]).is_err());
        assert!(check_cluster(&[1; 16], ClusterId([2; 16])).is_err());
    }
}
