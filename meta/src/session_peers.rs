//! Transport of questions about SQL sessions between access nodes, such as who waits for whom. The SQL engine encodes them.
//!
//! A node that does not answer is asked again through the leader, so that two followers need no link of their own.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::AccessId,
    version::ClusterVersion,
    wire::meta::SessionsRequest,
};

use crate::node::{CatalogWriter, MetaNode};

/// Longest time that a caller may ask a node to wait for another one.
const TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// Answers a question about the sessions of this node.
pub(crate) type SessionHandler =
    Box<dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, RpcError>> + Send + Sync>;

/// The way from the SQL engine of an access node to those of the others.
#[derive(Debug)]
pub struct SessionPeers(pub(crate) Arc<MetaNode>);

impl SessionPeers {
    /// Returns the id of this node.
    #[must_use]
    pub fn own(&self) -> AccessId {
        self.0.id()
    }

    /// Returns the other access nodes; none while some of them may not know the questions.
    #[must_use]
    pub fn others(&self) -> Vec<AccessId> {
        let catalog = &self.0.image().catalog;
        if catalog.cluster_version() < ClusterVersion::LOCKS {
            return Vec::new();
        }
        catalog.access_nodes().map(|node| node.id).filter(|id| *id != self.own()).collect()
    }

    /// Sets the function that answers the other nodes. The first one stays.
    pub fn serve(&self, handler: SessionHandler) {
        self.0.session_handler.get_or_init(|| handler);
    }

    /// Asks another node. Each of the two ways to it may take `timeout_ms`, and it may receive the question on both.
    pub async fn ask(
        &self,
        node: AccessId,
        body: Bytes,
        timeout_ms: u64,
    ) -> Result<Bytes, RpcError> {
        let leader = &self.0.member()?.leader;
        let cluster = leader.cluster_bytes();
        let request =
            SessionsRequest { cluster, access: node.0, may_relay: false, timeout_ms, body };
        let direct = send(&self.0, node, request.clone()).await;
        match leader.view().leader {
            Some(relay) if direct.is_err() && relay != node && relay != self.own() => {
                send(&self.0, relay, SessionsRequest { may_relay: true, ..request }).await
            }
            _ => direct,
        }
    }
}

/// Answers a request, or passes it on to the node that it names.
pub(crate) async fn answer(node: &MetaNode, request: SessionsRequest) -> Result<Bytes, RpcError> {
    let asked = AccessId(request.access);
    if asked == node.id() {
        let starting = || RpcError::new(Code::Unavailable, "this access node serves no SQL yet");
        return node.session_handler.get().ok_or_else(starting)?(request.body).await;
    }
    if !request.may_relay {
        return Err(RpcError::new(Code::WrongNode, format!("this is not access node {asked}")));
    }
    send(node, asked, SessionsRequest { may_relay: false, ..request }).await
}

async fn send(node: &MetaNode, to: AccessId, request: SessionsRequest) -> Result<Bytes, RpcError> {
    let image = node.image();
    let unknown = || RpcError::new(Code::NotFound, format!("there is no access node {to}"));
    let address = &image.catalog.access_node(to).ok_or_else(unknown)?.rpc;
    let mut client = node.config().channels.meta(address)?;
    let timeout = Duration::from_millis(request.timeout_ms).min(TIMEOUT_MAX);
    let reply = tokio::time::timeout(timeout, client.sessions(request)).await;
    let late = |_| RpcError::new(Code::DeadlineExceeded, "it did not answer in time");
    Ok(reply.map_err(late)??.into_inner().body)
}
