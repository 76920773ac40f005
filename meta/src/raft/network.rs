//! openraft's network layer: gRPC messages that contain openraft's serialised messages.

mod commit_notice;

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream::BoxStream};
use hypertide_proto::{
    call_stream::{APPEND, LOG_END},
    client::Channels,
    error::{Code, RpcError},
    ids::{AccessId, ClusterId},
    version::ClusterVersion,
    wire::meta::{RaftReply, RaftRequest},
};
use openraft::{
    BasicNode, ErrorSubject, ErrorVerb, RaftNetworkFactory, RaftNetworkV2, StorageError,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tokio::sync::{mpsc, watch};
use tonic::{Request, Response, Status};

use self::commit_notice::{AppendRun, WaitingFollowers};
use super::{
    messages::{AppendAnswer, SnapshotHead},
    snapshot::SnapshotFile,
    types::{Snapshot, TypeConfig, Vote},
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

type RpcFailure = RPCError<TypeConfig>;
type Appended = Result<AppendResult<TypeConfig>, RpcFailure>;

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
        Peer { peers: self.clone(), target: AccessId(target), formed_at }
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
    /// If that one has failed last, it returns the configured address.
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

    fn reply<T: DeserializeOwned>(
        &self,
        address: &str,
        answer: Result<RaftReply, Status>,
    ) -> Result<T, RpcFailure> {
        let body = answer.map_err(|status| self.failed(address, status))?.body;
        let result: Result<T, IgnoredAny> = decode(&body).map_err(|error| broken(&error))?;
        result.map_err(|_| Unreachable::from_string("Raft has stopped on the other node").into())
    }

    /// Classifies a call without an answer. If the node was not reached at this address, the next call uses its other one.
    /// A heartbeat and an append often fail together, and must not undo each other's change.
    fn failed(&self, address: &str, status: Status) -> RpcFailure {
        let failure = unreached(status.into());
        if let RPCError::Unreachable(_) = failure
            && let Some(configured) = self.peers.configured.get(&self.target)
        {
            configured.in_use.store(address != configured.address, Ordering::Relaxed);
        }
        failure
    }
}

/// Classifies a call without an answer. After `Unreachable`, openraft pauses; after any other error it retries at once.
fn unreached(error: RpcError) -> RpcFailure {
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

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Appended {
        self.send_append(&rpc, option.hard_ttl()).await
    }

    /// Sends one message after another, until one is not accepted.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RpcFailure>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let (peer, within) = (&*self, option.hard_ttl());
        let start = Some((input.fuse(), AppendRun::default()));
        let answers = futures::stream::unfold(start, move |state| async move {
            let (mut input, run) = state?;
            let rpc = run.next_message(&mut input, || peer.needs_notice()).await?;
            let answer = peer.send_append(&rpc, within).await;
            let next =
                matches!(answer, Ok(Ok(_))).then(|| (input, run.after(&rpc, Instant::now())));
            Some((answer, next))
        });
        std::future::ready(Ok(answers.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        let request = self.request(&rpc, option.hard_ttl()).map_err(|error| broken(&error))?;
        let address = self.address();
        let mut client = self.peers.channels.raft(&address).map_err(unreached)?;
        self.reply(&address, client.vote(request).await.map(Response::into_inner))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = self.send_snapshot(vote, snapshot, option.hard_ttl());
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent,
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

impl Peer {
    /// Returns true if the node must learn of a commit at once. Older programs do not name themselves when they wait.
    fn needs_notice(&self) -> bool {
        self.peers.cluster_version() < ClusterVersion::SMALL_WRITES
            || self.peers.waiting.contains(self.target)
    }

    async fn send_append(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        within: Duration,
    ) -> Appended {
        let request = self.message(encode(rpc).map_err(|error| broken(&error))?);
        let address = self.address();
        let reply = APPEND.call_within(&self.peers.channels, &address, request, within).await;
        let result = self.reply::<AppendAnswer>(&address, reply)?.into_result(rpc);
        result.ok_or_else(|| Unreachable::from_string("a conflict before the first entry").into())
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        within: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unread = |error| {
            let subject = ErrorSubject::Snapshot(None);
            StreamingError::from(StorageError::from_io_error(subject, ErrorVerb::Read, error))
        };
        let Snapshot { meta, snapshot: file } = snapshot;
        let bytes = file.bytes().map_err(unread)?;
        let head = encode(&SnapshotHead { vote, meta: (&meta).into(), bytes }).map_err(unread)?;
        let (messages, stream) = mpsc::channel(PIECES_MAX);
        let reading = tokio::spawn(self.clone().read_pieces(head, file, messages));
        let address = self.address();
        let mut client = self.peers.channels.raft(&address).map_err(unreached)?;
        let mut request = Request::new(tokio_stream::wrappers::ReceiverStream::new(stream));
        request.set_timeout(within);
        let answer = client.snapshot(request).await;
        // The reader ends when the stream is dropped. If it failed, its error is the cause of the broken stream.
        if let Ok(Err(error)) = reading.await {
            return Err(unread(error));
        }
        Ok(self.reply(&address, answer.map(Response::into_inner))?)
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

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::catalog::Catalog;

    /// Returns an address at which each connection is closed.
    async fn closing_address() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            loop {
                drop(listener.accept().await.unwrap());
            }
        });
        address
    }

    #[tokio::test]
    async fn calls_that_fail_together_lead_to_the_other_address() {
        let (registered, configured) = (closing_address().await, closing_address().await);
        let image = Image { applied: 0, catalog: Catalog::default() };
        let peers = Peers {
            cluster: ClusterId([7; 16]),
            own: AccessId(1),
            program_version: ClusterVersion::CURRENT,
            channels: Channels::default(),
            images: watch::channel(Arc::new(image)).1,
            waiting: Arc::default(),
            configured: Arc::new([(AccessId(2), configured.clone().into())].into()),
        };
        let peer = peers.client(2, registered.clone());
        let heartbeat = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let call = || peer.send_append(&heartbeat, Duration::from_secs(60));
        for next in [&configured, &registered, &configured] {
            let answers: [_; 2] = tokio::join!(call(), call()).into();
            assert!(answers.iter().all(|own| matches!(own, Err(RPCError::Unreachable(_)))));
            assert_eq!(&peer.address(), next);
        }
    }
}
