//! gRPC channels to other nodes, and the retry loop that tries the access nodes in turn.
//!
//! All retry loops for calls between nodes are in this module.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use hyper_util::client::legacy::connect::HttpConnector;
use tokio::runtime::Handle;
use tonic::transport::{Channel, Endpoint};

use crate::{
    call_stream::StreamPool,
    error::{Code, Retry, RpcError},
    tls::{Connector, ExpectedPeer, Identity, JoinToken, TlsClient, Trust},
    wire::{
        meta::{meta_client::MetaClient, raft_client::RaftClient},
        query::fragments_client::FragmentsClient,
        storage::storage_client::StorageClient,
    },
};

mod fresh_connector;
mod link;

use fresh_connector::FreshConnector;
pub use link::{Link, RELAY_HEADER};
use link::{Relays, Way};

/// Largest message that any node sends or takes; a prepare or a batch of rows stays well below.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// HTTP/2 flow-control window of a request: the bytes that a caller may send before the server has consumed any.
pub const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// HTTP/2 flow-control window that the requests of a connection share.
pub const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// Window of an answer, and so the memory that it takes at the caller while a client does not read its rows.
const ANSWER_WINDOW_BYTES: u32 = 2 << 20;
/// Window that the answers of a connection share: the greatest of HTTP/2. Unread answers count against it, and once it is
/// used up no other answer arrives.
const ANSWERS_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// Largest HTTP/2 frame. Each frame costs its sender a system call; a keep-alive ping waits for at most one frame.
pub const FRAME_BYTES_MAX: u32 = 256 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between keep-alive pings on an open connection.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// A connection whose keep-alive ping is not answered within this time is closed.
pub const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause between two rounds over the access nodes. It starts at the minimum and doubles up to the maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);

/// Raises the message size limits of a gRPC client to [`MESSAGE_BYTES_MAX`].
macro_rules! sized {
    ($client:expr) => {
        $client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    };
}

type ChannelsByPeer = Vec<((ExpectedPeer, TrafficClass), Channel)>;

/// Calls that share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TrafficClass {
    /// Calls whose answers the caller reads at once, such as those of a commit.
    Prompt,
    /// Fragments, whose answers wait for a client. However many do, they take nothing from the window of the others.
    Rows,
}

/// gRPC channels by address, created on first use. Creating one does not connect, and cloning is cheap.
#[derive(Clone, Debug)]
pub struct Channels {
    /// The channels to each address: on a secured cluster, one for each kind of node that was expected there.
    open: Arc<Mutex<HashMap<String, ChannelsByPeer>>>,
    /// `None` for plain connections.
    trust: Option<Trust>,
    ways: Arc<Mutex<HashMap<String, Arc<Way>>>>,
    relays: Relays,
    pub(crate) streams: Arc<StreamPool>,
    /// Runtime of the creator, which drives all connections: the callers may be on threads that compute for long.
    home: Option<Handle>,
}

impl Default for Channels {
    /// Returns channels that are not encrypted, for open clusters.
    fn default() -> Self {
        Self::with(None)
    }
}

impl Channels {
    /// Returns channels by TLS that present this identity, for secured clusters.
    #[must_use]
    pub fn secured(identity: Arc<Identity>) -> Self {
        Self::with(Some(Trust::Identity(identity)))
    }

    /// Returns channels for a new node that has no certificate yet. Only the method `Enroll` answers them.
    #[must_use]
    pub fn joining(token: &JoinToken) -> Self {
        Self::with(Some(Trust::Fingerprint(token.fingerprint)))
    }

    /// Returns channels to the ports of clients, which verify the host name in the address.
    #[must_use]
    pub fn verified(client: TlsClient) -> Self {
        Self::with(Some(Trust::Host(client)))
    }

    fn with(trust: Option<Trust>) -> Self {
        let (open, ways, relays) = (Arc::default(), Arc::default(), Relays::default());
        Self {
            open,
            trust,
            ways,
            relays,
            streams: Arc::default(),
            home: Handle::try_current().ok(),
        }
    }

    /// Returns the channel to the node at `address` (`host:port`).
    pub fn get(&self, address: &str) -> Result<Channel, RpcError> {
        self.channel_to(address, ExpectedPeer::Any)
    }

    /// Returns the channel to an address where only this kind of node is trusted.
    pub(crate) fn channel_to(
        &self,
        address: &str,
        expected: ExpectedPeer,
    ) -> Result<Channel, RpcError> {
        self.channel_for(TrafficClass::Prompt, address, expected)
    }

    fn channel_for(
        &self,
        class: TrafficClass,
        address: &str,
        expected: ExpectedPeer,
    ) -> Result<Channel, RpcError> {
        // Plain connections cannot tell the kinds apart.
        let expected = if self.trust.is_some() { expected } else { ExpectedPeer::Any };
        let mut open = self.open.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let known =
            open.get(address).into_iter().flatten().find(|known| known.0 == (expected, class));
        if let Some((_, channel)) = known {
            return Ok(channel.clone());
        }
        let channel = self.connect_lazy(address, expected)?;
        open.entry(address.to_owned()).or_default().push(((expected, class), channel.clone()));
        Ok(channel)
    }

    fn connect_lazy(&self, address: &str, expected: ExpectedPeer) -> Result<Channel, RpcError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| RpcError::new(Code::Invalid, format_args!("bad address {address:?}")))?
            .initial_stream_window_size(ANSWER_WINDOW_BYTES)
            .initial_connection_window_size(ANSWERS_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
        let _home = self.home.as_ref().map(Handle::enter);
        Ok(match &self.trust {
            None => {
                let mut connector = HttpConnector::new();
                connector.set_nodelay(true);
                connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
                endpoint.connect_with_connector_lazy(FreshConnector(connector))
            }
            // The connector has time limits of its own.
            Some(trust) => {
                let connector = Connector::new(trust.clone(), expected);
                endpoint.connect_with_connector_lazy(FreshConnector(connector))
            }
        })
    }

    /// Returns a [`Link`] to the data node at `address`: calls go through another access node while the direct
    /// connection
    /// is broken.
    pub fn link(&self, address: &str) -> Result<Link, RpcError> {
        self.link_for(TrafficClass::Prompt, address)
    }

    fn link_for(&self, class: TrafficClass, address: &str) -> Result<Link, RpcError> {
        let direct = self.channel_for(class, address, ExpectedPeer::Data)?;
        Ok(Link::new(direct, self.way(address), self.relays.clone(), self.clone()))
    }

    /// Returns the channel to an access node that relays calls.
    fn relay(&self, address: &str) -> Result<Channel, RpcError> {
        self.channel_to(address, ExpectedPeer::Access)
    }

    fn way(&self, address: &str) -> Arc<Way> {
        let mut ways = self.ways.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        Arc::clone(ways.entry(address.to_owned()).or_insert_with(|| Way::to(address)))
    }

    /// Returns true if calls to the data node at `address` currently go through another access node.
    #[must_use]
    pub fn goes_around(&self, address: &str) -> bool {
        let ways = self.ways.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        ways.get(address).is_some_and(|way| way.is_broken())
    }

    /// Sets the other access nodes, which relay calls to data nodes that this process cannot reach directly.
    pub fn relay_through(&self, addresses: Vec<String>) {
        self.relays.set(addresses);
    }

    /// Returns a client of an access node's catalog service.
    pub fn meta(&self, address: &str) -> Result<MetaClient<Channel>, RpcError> {
        Ok(sized!(MetaClient::new(self.channel_to(address, ExpectedPeer::Access)?)))
    }

    /// Returns a client of an access node's Raft service.
    pub fn raft(&self, address: &str) -> Result<RaftClient<Channel>, RpcError> {
        Ok(sized!(RaftClient::new(self.channel_to(address, ExpectedPeer::Access)?)))
    }

    /// Returns a client of a data node's storage service (commits and chunk administration).
    pub fn storage(&self, address: &str) -> Result<StorageClient<Channel>, RpcError> {
        Ok(sized!(StorageClient::new(self.channel_to(address, ExpectedPeer::Data)?)))
    }

    /// Like [`Channels::storage`], but over a [`Link`].
    pub fn linked_storage(&self, address: &str) -> Result<StorageClient<Link>, RpcError> {
        Ok(sized!(StorageClient::new(self.link(address)?)))
    }

    /// Returns a client of a data node's fragment service, over a [`Link`].
    pub fn fragments(&self, address: &str) -> Result<FragmentsClient<Link>, RpcError> {
        Ok(sized!(FragmentsClient::new(self.link_for(TrafficClass::Rows, address)?)))
    }
}

/// Addresses of a cluster's access nodes. The one that answered last is tried first.
#[derive(Clone, Debug)]
pub struct AccessNodes {
    channels: Channels,
    addresses: Arc<Mutex<Vec<String>>>,
}

impl AccessNodes {
    /// Starts with these addresses.
    #[must_use]
    pub fn new(channels: Channels, addresses: Vec<String>) -> Self {
        Self { channels, addresses: Arc::new(Mutex::new(addresses)) }
    }

    /// Returns the addresses in the order in which they are tried.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.addresses.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone()
    }

    /// Replaces the addresses by those that a node reported, keeping the order of known ones. An empty report is
    /// ignored.
    pub fn learn(&self, reported: Vec<String>) {
        if reported.is_empty() {
            return;
        }
        let mut known = self.addresses.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        known.retain(|address| reported.contains(address));
        let fresh: Vec<String> =
            reported.into_iter().filter(|address| !known.contains(address)).collect();
        known.extend(fresh);
    }

    fn prefer(&self, address: &str) {
        let mut known = self.addresses.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(at) = known.iter().position(|other| other == address) {
            let address = known.remove(at);
            known.insert(0, address);
        }
    }

    /// Calls the access nodes in turn until one answers or `deadline` passes.
    ///
    /// `ask` must be safe to repeat. An error whose [`Retry`] is `Never` is returned at once.
    pub async fn ask<T, F>(&self, deadline: Instant, ask: F) -> Result<T, RpcError>
    where
        F: AsyncFn(MetaClient<Channel>) -> Result<T, tonic::Status>,
    {
        let mut delay = RETRY_DELAY_MIN;
        let mut last = RpcError::new(Code::Unavailable, "no access node is known");
        loop {
            for address in self.addresses() {
                let left = deadline.saturating_duration_since(Instant::now());
                let answer = tokio::time::timeout(left, ask(self.channels.meta(&address)?)).await;
                match answer.map(|answer| answer.map_err(RpcError::from)) {
                    Ok(Ok(value)) => {
                        self.prefer(&address);
                        return Ok(value);
                    }
                    Ok(Err(error)) if error.retry() == Retry::Never => return Err(error),
                    Ok(Err(error)) => last = error,
                    Err(_) => return Err(out_of_time(&last)),
                }
            }
            if Instant::now() + delay >= deadline {
                return Err(out_of_time(&last));
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAY_MAX);
        }
    }
}

fn out_of_time(last: &RpcError) -> RpcError {
    RpcError::new(
        Code::DeadlineExceeded,
        format_args!("no access node answered before the deadline; last error: {last}"),
    )
}
