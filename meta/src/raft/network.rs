//! openraft's network layer: gRPC messages that contain openraft's serialised messages.

mod commit_notice;

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    call_stream::{APPEND, LOG_END},
    client::Channels,
    error::{Code, RpcError},
    ids::{AccessId, ClusterId},
    version::ClusterVersion,
    wire::meta::{RaftReply, RaftRequest},
};
use openraft::{
    BasicNode, ErrorSubject, ErrorVerb, RaftNetwork, RaftNetworkFactory, Snapshot,
    error::{
        Fatal, NetworkError, RPCError, RaftError, RemoteError, ReplicationClosed, StreamingError,
        Unreachable,
    },
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    sync::{mpsc, watch},
    task::AbortHandle,
};
use tonic::{Request, Response, Status};

use self::commit_notice::{AppendRun, NOTICE_DELAY, WaitingFollowers};
use super::{
    snapshot::SnapshotFile,
    types::{SnapshotMeta, StorageError, TypeConfig, Vote},
};
use crate::{
    encoding::{decode, encode},
    node::Image,
};

/// Size of the snapshot pieces in bytes; one message carries one piece.
const PIECE_BYTES: usize = 512 << 10;
/// Maximum number of snapshot messages that wait for the network.
const PIECES_MAX: usize = 4;
/// Pause before an unreachable node is tried again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(200);

type RpcFailure<E = RaftError<u64>> = RPCError<u64, BasicNode, E>;

/// The first message of a snapshot transfer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SnapshotHead {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: u64,
}

/// Factory of the clients for the other access nodes.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) cluster: ClusterId,
    pub(super) own: AccessId,
    pub(super) program_version: ClusterVersion,
    pub(super) channels: Channels,
    pub(super) images: watch::Receiver<Arc<Image>>,
    pub(super) waiting: Arc<WaitingFollowers>,
    pub(super) configured: Arc<BTreeMap<AccessId, ConfiguredAddress>>,
}

/// The address of an access node according to this node's configuration.
///
/// If nodes moved while the whole group was stopped, the group cannot learn their new addresses from its catalog: a
/// change of the catalog needs a majority whose members reach each other. Calls therefore alternate between the
/// registered and the configured address until one succeeds.
#[derive(Debug)]
pub(super) struct ConfiguredAddress {
    address: String,
    /// True while calls use this address instead of the registered one.
    in_use: AtomicBool,
}

impl From<String> for ConfiguredAddress {
    fn from(address: String) -> Self {
        Self { address, in_use: AtomicBool::new(false) }
    }
}

/// Client of one access node. Creating it does not connect.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    peers: Peers,
    target: AccessId,
    /// Address of the node when the group was formed.
    formed_at: String,
    run: AppendRun,
    /// The task that sends a postponed commit notice.
    notice: Option<AbortHandle>,
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        self.client(target, node.addr.clone())
    }
}

impl Peers {
    pub(super) fn cluster_version(&self) -> ClusterVersion {
        self.images.borrow().catalog.cluster_version()
    }

    /// Returns the client of a node that had this address when the group was formed.
    pub(super) fn client(&self, target: u64, formed_at: String) -> Peer {
        Peer {
            peers: self.clone(),
            target: AccessId(target),
            formed_at,
            run: AppendRun::default(),
            notice: None,
        }
    }
}

impl Peer {
    /// Asks for the end of the node's log; `None` without an answer. The caller limits the time.
    pub(super) async fn log_end(&self) -> Option<u64> {
        let request = self.message(Bytes::new());
        let reply = LOG_END.call(&self.peers.channels, &self.address(), request).await.ok()?;
        decode(&reply.body).ok()
    }

    /// Returns the node's current address: the one it registered last, or else the one from the formation of the group.
    /// While that one does not respond, every other call uses the configured address.
    fn address(&self) -> String {
        if let Some(configured) = self.peers.configured.get(&self.target)
            && configured.in_use.load(Ordering::Relaxed)
        {
            return configured.address.clone();
        }
        let image = Arc::clone(&self.peers.images.borrow());
        let registered = image.catalog.access_node(self.target);
        registered.map_or_else(|| self.formed_at.clone(), |node| node.rpc.clone())
    }

    fn message(&self, body: impl Into<Bytes>) -> RaftRequest {
        RaftRequest {
            cluster: Bytes::copy_from_slice(&self.peers.cluster.0),
            from: self.peers.own.0,
            to: self.target.0,
            body: body.into(),
            program_version: self.peers.program_version.0,
            cluster_version: self.peers.cluster_version().0,
        }
    }

    fn request<T: Serialize>(
        &self,
        value: &T,
        within: Duration,
    ) -> io::Result<Request<RaftRequest>> {
        let mut request = Request::new(self.message(encode(value)?));
        request.set_timeout(within);
        Ok(request)
    }

    #[expect(clippy::result_large_err, reason = "the error is openraft's own")]
    fn reply<T: DeserializeOwned>(
        &self,
        answer: Result<RaftReply, Status>,
    ) -> Result<T, RpcFailure> {
        let body = answer.map_err(|status| self.failed(status))?.body;
        let result: Result<T, RaftError<u64>> =
            decode(&body).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        result.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target.0, error)))
    }
}

impl Peer {
    /// Classifies a call without an answer. If the node was not reached, the next call uses its other address.
    fn failed(&self, status: Status) -> RpcFailure {
        let failure = unreached(status.into());
        if let RPCError::Unreachable(_) = failure
            && let Some(configured) = self.peers.configured.get(&self.target)
        {
            configured.in_use.fetch_xor(true, Ordering::Relaxed);
        }
        failure
    }
}

/// Classifies a call without an answer. After `Unreachable`, openraft pauses; after any other error it retries at once.
fn unreached<E: std::error::Error>(error: RpcError) -> RPCError<u64, BasicNode, E> {
    match error.code {
        Code::Unavailable | Code::WrongNode | Code::Denied | Code::Version => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
        _ => RPCError::Network(NetworkError::new(&error)),
    }
}

fn broken(error: &io::Error) -> RpcFailure {
    RPCError::Network(NetworkError::new(error))
}

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcFailure> {
        // This message has the same commit position or a later one.
        if let Some(notice) = self.notice.take() {
            notice.abort();
        }
        // Older programs do not name themselves when they wait.
        if self.run.may_postpone(&rpc, Instant::now())
            && self.peers.cluster_version() >= ClusterVersion::SMALL_WRITES
            && !self.peers.waiting.contains(self.target)
        {
            let sending = self.clone().send_notice(rpc, option.hard_ttl());
            self.notice = Some(tokio::spawn(sending).abort_handle());
            return Ok(AppendEntriesResponse::Success);
        }
        let run = std::mem::take(&mut self.run);
        let answer = self.send_append(&rpc, option.hard_ttl()).await?;
        if answer.is_success() {
            self.run = run.after(&rpc, Instant::now());
        }
        Ok(answer)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RpcFailure> {
        let request = self.request(&rpc, option.hard_ttl()).map_err(|error| broken(&error))?;
        let mut client = self.peers.channels.raft(&self.address()).map_err(unreached)?;
        self.reply(client.vote(request).await.map(Response::into_inner))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let sending = self.send_snapshot(vote, snapshot, option.hard_ttl());
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent,
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}

impl Peer {
    async fn send_append(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        within: Duration,
    ) -> Result<AppendEntriesResponse<u64>, RpcFailure> {
        let request = self.message(encode(rpc).map_err(|error| broken(&error))?);
        self.reply(APPEND.call_within(&self.peers.channels, &self.address(), request, within).await)
    }

    async fn send_notice(self, rpc: AppendEntriesRequest<TypeConfig>, within: Duration) {
        tokio::time::sleep(NOTICE_DELAY).await;
        if let Err(error) = self.send_append(&rpc, within).await {
            tracing::debug!(%error, "a commit notice failed; the next heartbeat repeats it");
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        within: Duration,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let unread = |error| {
            let subject = ErrorSubject::Snapshot(None);
            StreamingError::from(StorageError::from_io_error(subject, ErrorVerb::Read, error))
        };
        let refused = |error: RpcError| match error.code {
            Code::Unavailable | Code::WrongNode | Code::Denied | Code::Version => {
                Unreachable::new(&error).into()
            }
            _ => StreamingError::Network(NetworkError::new(&error)),
        };
        let bytes = snapshot.snapshot.bytes().map_err(unread)?;
        let head = encode(&SnapshotHead { vote, meta: snapshot.meta, bytes }).map_err(unread)?;
        let (messages, stream) = mpsc::channel(PIECES_MAX);
        let reading = tokio::spawn(self.clone().read_pieces(head, *snapshot.snapshot, messages));
        let mut client = self.peers.channels.raft(&self.address()).map_err(refused)?;
        let mut request = Request::new(tokio_stream::wrappers::ReceiverStream::new(stream));
        request.set_timeout(within);
        let answer = client.snapshot(request).await;
        // The reader ends when the stream is dropped. If it failed, its error is the cause of the broken stream.
        if let Ok(Err(error)) = reading.await {
            return Err(unread(error));
        }
        let body = answer.map_err(|status| refused(status.into()))?.into_inner().body;
        let result: Result<SnapshotResponse<u64>, Fatal<u64>> =
            decode(&body).map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        result.map_err(|error| StreamingError::RemoteError(RemoteError::new(self.target.0, error)))
    }

    async fn read_pieces(
        self,
        head: Vec<u8>,
        file: SnapshotFile,
        messages: mpsc::Sender<RaftRequest>,
    ) -> io::Result<()> {
        if messages.send(self.message(head)).await.is_err() {
            return Ok(());
        }
        let mut offset = 0;
        loop {
            let reading = file.clone();
            let piece = tokio::task::spawn_blocking(move || reading.read_at(offset, PIECE_BYTES));
            let piece = piece.await.map_err(io::Error::other)??;
            offset += piece.len() as u64;
            // The receiver closes the stream when it needs no more data.
            if piece.is_empty() || messages.send(self.message(piece)).await.is_err() {
                return Ok(());
            }
        }
    }
}
