//! The Raft gRPC service: checks that a message is meant for this node and cluster, and passes it to openraft.
//!
//! A node that receives a command, a field or a cluster version that its program does not know stops. It has stored
//! nothing of the message then, so a newer program can continue in its directory.

use std::{fmt, io, path::PathBuf, sync::Arc};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, ClusterId},
    version::ClusterVersion,
    wire::{
        check_cluster,
        meta::{RaftReply, RaftRequest, raft_server::Raft as RaftRpc},
    },
};
use openraft::{EntryPayload, raft::AppendEntriesRequest};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::AsyncWriteExt,
    sync::{Mutex, watch},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    group::Group,
    messages::{AppendAnswer, SnapshotHead},
    snapshot::{Incoming, SnapshotFile},
    types::{Snapshot, TypeConfig},
};
use crate::encoding::{decode, encode, is_from_newer_program};

/// The service implementation. It refuses every message until the node belongs to a group.
#[derive(Debug)]
pub(crate) struct RaftService {
    own: AccessId,
    dir: PathBuf,
    group: watch::Receiver<Option<Arc<Group>>>,
    /// Takes the reason for which the node must stop.
    failure: watch::Sender<Option<String>>,
    /// Held while a snapshot is received, so that only one is received at a time.
    receiving: Mutex<()>,
}

impl RaftService {
    pub(crate) fn new(
        own: AccessId,
        dir: PathBuf,
        group: watch::Receiver<Option<Arc<Group>>>,
        failure: watch::Sender<Option<String>>,
    ) -> Self {
        Self { own, dir, group, failure, receiving: Mutex::new(()) }
    }

    /// Returns the group if `message` is addressed to this node of this cluster, and both programs fit the cluster.
    fn accept(&self, message: &RaftRequest) -> Result<Arc<Group>, RpcError> {
        let group = self.group.borrow().clone();
        let Some(group) = group else {
            let message = format_args!("access node {} belongs to no cluster yet", self.own);
            return Err(RpcError::new(Code::Unavailable, message));
        };
        check_addressee(message, group.cluster(), self.own)?;
        group.admit_peer(AccessId(message.from), ClusterVersion(message.program_version))?;
        self.require_version(&group, ClusterVersion(message.cluster_version))?;
        Ok(group)
    }

    /// Stops the node unless it supports this cluster version.
    fn require_version(&self, group: &Group, version: ClusterVersion) -> Result<(), RpcError> {
        group.check_supports(version).map_err(|error| self.stop_node(error.message))
    }

    fn read<T: DeserializeOwned>(&self, body: &Bytes) -> Result<T, RpcError> {
        decode(body).map_err(|error| self.refuse_unreadable(Code::Version, &error))
    }

    /// Returns the answer to an unreadable message, and stops the node if its program is too old for it.
    fn refuse_unreadable(&self, code: Code, error: &io::Error) -> RpcError {
        if is_from_newer_program(error) {
            return self
                .stop_node(format!("access node {} cannot follow the log: {error}", self.own));
        }
        RpcError::new(code, error)
    }

    fn stop_node(&self, reason: String) -> RpcError {
        let answer = RpcError::new(Code::Version, &reason);
        self.failure.send_replace(Some(reason));
        answer
    }

    /// Receives the rest of a snapshot into a file, which is removed unless openraft installs it.
    async fn receive(
        &self,
        group: &Group,
        head: &SnapshotHead,
        stream: &mut Streaming<RaftRequest>,
    ) -> Result<SnapshotFile, RpcError> {
        let disk = |error: io::Error| RpcError::new(Code::Internal, error);
        let (incoming, file) = Incoming::create(&self.dir).map_err(disk)?;
        let mut file = tokio::fs::File::from_std(file);
        let mut left = head.bytes;
        while let Some(piece) = stream.message().await? {
            self.accept(&piece)?;
            left = left.checked_sub(piece.body.len() as u64).ok_or_else(|| {
                RpcError::new(Code::Invalid, "the raft snapshot is longer than announced")
            })?;
            file.write_all(&piece.body).await.map_err(disk)?;
        }
        file.flush().await.map_err(disk)?;
        if left > 0 {
            return Err(RpcError::new(
                Code::Invalid,
                "the raft snapshot is shorter than announced",
            ));
        }
        let opened = incoming.open().map_err(disk)?;
        // Verify the file before openraft receives it, because a failed installation stops the node.
        let verified = opened.clone();
        let verified = tokio::task::spawn_blocking(move || {
            verified.load().map(|(_, catalog)| catalog.cluster_version())
        })
        .await;
        let verified = verified.map_err(io::Error::other).flatten();
        let version = verified.map_err(|error| self.refuse_unreadable(Code::Internal, &error))?;
        self.require_version(group, version)?;
        group.prepare_directory(version).await?;
        Ok(opened)
    }
}

fn check_addressee(
    message: &RaftRequest,
    cluster: ClusterId,
    own: AccessId,
) -> Result<(), RpcError> {
    check_cluster(&message.cluster, cluster)?;
    if message.to == own.0 && message.from != own.0 {
        return Ok(());
    }
    let (from, to) = (AccessId(message.from), AccessId(message.to));
    let message = format_args!("a raft message from {from} to {to} reached access node {own}");
    Err(RpcError::new(Code::WrongNode, message))
}

fn reply<T: Serialize>(result: &T) -> Result<Response<RaftReply>, Status> {
    let body = encode(result).map_err(|error| RpcError::new(Code::Internal, error))?;
    Ok(Response::new(RaftReply { body: body.into() }))
}

/// Replies with the answer of openraft, which fails only once it has stopped. Older programs expect a `Result` in the body.
fn answer<T: Serialize>(
    result: Result<T, impl fmt::Display>,
) -> Result<Response<RaftReply>, Status> {
    reply(&Ok::<T, ()>(result.map_err(|error| RpcError::new(Code::Unavailable, error))?))
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    async fn append(&self, request: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        let message = request.into_inner();
        let group = self.accept(&message)?;
        let append: AppendEntriesRequest<TypeConfig> = self.read(&message.body)?;
        let raised = append.entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.raised_version(),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        let raised = raised.max();
        if let Some(version) = raised {
            self.require_version(&group, version)?;
            group.prepare_directory(version).await?;
        }
        answer(group.raft().append_entries(append).await.map(AppendAnswer::from))
    }

    async fn vote(&self, request: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        let message = request.into_inner();
        let group = self.accept(&message)?;
        answer(group.raft().vote(self.read(&message.body)?).await)
    }

    async fn log_end(&self, request: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        reply(&self.accept(request.get_ref())?.log_end())
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<RaftRequest>>,
    ) -> Result<Response<RaftReply>, Status> {
        let Ok(_one) = self.receiving.try_lock() else {
            let message =
                format_args!("access node {} is already receiving a raft snapshot", self.own);
            return Err(RpcError::new(Code::Unavailable, message).into());
        };
        let mut stream = request.into_inner();
        let Some(first) = stream.message().await? else {
            return Err(
                RpcError::new(Code::Invalid, "the transfer of the raft snapshot is empty").into()
            );
        };
        let group = self.accept(&first)?;
        let head: SnapshotHead = self.read(&first.body)?;
        let file = self.receive(&group, &head, &mut stream).await?;
        let snapshot = Snapshot { meta: head.meta.into(), snapshot: file };
        answer(group.raft().install_full_snapshot(head.vote, snapshot).await)
    }
}
