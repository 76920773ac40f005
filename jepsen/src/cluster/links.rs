//! The link proxy. Calls between nodes pass through the harness, which can delay, duplicate or reorder them, separately
//! for each pair of nodes and each direction.
//!
//! Every node has a second address, its shadow. The proxy listens there, and it is the address that the other nodes
//! know. A call from A to B arrives at B's shadow, and the proxy forwards it from A's shadow. Packet filters must
//! therefore name a node by both addresses. With network namespaces the proxy identifies the caller by its address,
//! without them by the process that owns the socket.
//!
//! The proxy works on gRPC calls and not on packets, because TCP would hide duplicates and reordering. Calls with a
//! stream of requests are forwarded as they arrive, and are never duplicated.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full};
use hyper::{Request, Response, body::Incoming, client::conn::http2::SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
};

use super::RPC;
use crate::seed::Rng;

/// Interval at which a held call checks if it may continue.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Ranges and limits for the delay of a delayed call, a reordered call, and the copy of a duplicated call, in
/// milliseconds.
const DELAY_MS: (u64, u64) = (20, 500);
const OVERTAKEN_MS: u64 = 400;
const COPY_MS: u64 = 3_000;
/// Delay that stands for a lost packet until TCP sends it again, in milliseconds.
const LOST_MS: (u64, u64) = (200, 1_000);
/// Bytes per second over a slow link.
const RATE_BYTES: u64 = 16 << 10;
/// Maximum size of a call, which is buffered so that it can be sent twice.
const CALL_BYTES_MAX: usize = 64 << 20;
/// Calls with a stream of requests.
const STREAMED: [&str; 1] = ["Snapshot"];

type Body = Either<Full<Bytes>, Incoming>;
type Upstream = SendRequest<Body>;

/// Fault of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Calls are held until the fault ends.
    Cut,
    /// Every fifth call is delayed as if TCP had to send a packet again.
    Lose,
    /// Connections are reset.
    Reset,
    /// The transfer rate is limited.
    Rate,
    /// Every call is delayed by the same time.
    Delay,
    /// Half of the calls are sent again some time later.
    Duplicate,
    /// Each call is delayed by a random time, so that calls overtake each other.
    Reorder,
}

/// Fault of one direction of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinkRule {
    /// Name of the sending node.
    pub(crate) from: String,
    /// Name of the receiving node.
    pub(crate) to: String,
    /// Kind of fault.
    pub(crate) trouble: Trouble,
    /// Seed of the delays.
    pub(crate) salt: u64,
}

/// Name and addresses of a node.
#[derive(Clone, Debug)]
pub(crate) struct End {
    /// Name of the node.
    pub(crate) name: String,
    /// Address of the node.
    pub(crate) real: Ipv4Addr,
    /// Address at which the proxy listens for it.
    pub(crate) shadow: Ipv4Addr,
}

#[derive(Debug)]
struct Shared {
    ends: Vec<End>,
    rules: Mutex<BTreeMap<u64, Vec<LinkRule>>>,
    /// Number of calls that each fault has affected.
    met: Mutex<BTreeMap<u64, u64>>,
    /// Process ids by node name, to identify callers without network namespaces.
    pids: Mutex<BTreeMap<String, u32>>,
    drawn: AtomicU64,
}

/// All links of a cluster.
#[derive(Debug)]
pub(crate) struct Links {
    shared: Arc<Shared>,
    /// Tasks that accept connections; they end when this value is dropped.
    _listening: JoinSet<()>,
}

impl Links {
    /// Starts to listen at the shadow address of every node.
    pub(crate) async fn start(ends: Vec<End>) -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            ends,
            rules: Mutex::default(),
            met: Mutex::default(),
            pids: Mutex::default(),
            drawn: AtomicU64::new(0),
        });
        let mut listening = JoinSet::new();
        for end in shared.ends.clone() {
            let listener = TcpListener::bind((end.shadow, RPC)).await;
            let listener = listener.with_context(|| format!("listen for {}", end.name))?;
            listening.spawn(serve(Arc::clone(&shared), end, listener));
        }
        Ok(Self { shared, _listening: listening })
    }

    /// Returns the address that other nodes use for a node.
    pub(crate) fn shadow(&self, name: &str) -> Option<Ipv4Addr> {
        self.shared.ends.iter().find(|end| end.name == name).map(|end| end.shadow)
    }

    /// Sets the process ids of all nodes.
    pub(crate) fn tell_pids(&self, pids: BTreeMap<String, u32>) {
        *lock(&self.shared.pids) = pids;
    }

    /// Sets the rules of a fault.
    pub(crate) fn set(&self, fault: u64, rules: Vec<LinkRule>) {
        lock(&self.shared.met).insert(fault, 0);
        lock(&self.shared.rules).insert(fault, rules);
    }

    /// Removes the rules of a fault; returns the number of calls that it has affected.
    pub(crate) fn clear(&self, fault: u64) -> u64 {
        lock(&self.shared.rules).remove(&fault);
        lock(&self.shared.met).remove(&fault).unwrap_or_default()
    }

    /// Removes all rules.
    pub(crate) fn clear_all(&self) {
        lock(&self.shared.rules).clear();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    /// Returns the rules that apply to a direction, and counts the call for each of their faults.
    fn troubles(&self, from: &str, to: &str) -> Vec<LinkRule> {
        let rules = lock(&self.rules);
        let mut met = lock(&self.met);
        let mut found = Vec::new();
        for (fault, rules) in &*rules {
            let mut hit = rules.iter().filter(|rule| rule.from == from && rule.to == to);
            if let Some(rule) = hit.next() {
                *met.entry(*fault).or_default() += 1;
                found.push(rule.clone());
            }
        }
        found
    }

    fn cut(&self, from: &str, to: &str) -> bool {
        let rules = lock(&self.rules);
        let mut all = rules.values().flatten();
        all.any(|rule| rule.trouble == Trouble::Cut && rule.from == from && rule.to == to)
    }

    /// Returns random numbers for one call.
    fn rng(&self, salt: u64) -> Rng {
        Rng::new(salt, self.drawn.fetch_add(1, Ordering::Relaxed))
    }

    /// Delays a message in this direction according to the rules. Returns an error if the connection is reset, and true
    /// if the message must be duplicated.
    async fn pass(&self, from: &str, to: &str, bytes: u64) -> io::Result<bool> {
        let mut twice = false;
        for rule in self.troubles(from, to) {
            let mut rng = self.rng(rule.salt);
            let late_ms = match rule.trouble {
                Trouble::Cut => 0,
                Trouble::Reset => return Err(io::ErrorKind::ConnectionReset.into()),
                Trouble::Lose if rng.chance(20) => rng.range(LOST_MS.0, LOST_MS.1),
                Trouble::Lose => 0,
                Trouble::Rate => bytes * 1000 / RATE_BYTES,
                Trouble::Delay => Rng::new(rule.salt, 5).range(DELAY_MS.0, DELAY_MS.1),
                Trouble::Reorder => rng.range(0, OVERTAKEN_MS),
                Trouble::Duplicate => {
                    twice |= rng.chance(50);
                    0
                }
            };
            tokio::time::sleep(Duration::from_millis(late_ms)).await;
        }
        while self.cut(from, to) {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        Ok(twice)
    }

    /// Returns the node that calls from this address.
    fn caller(&self, peer: SocketAddr, at: SocketAddr) -> Option<&End> {
        let IpAddr::V4(ip) = peer.ip() else { return None };
        let by_address = self.ends.iter().find(|end| end.real == ip);
        by_address.or_else(|| {
            let inode = inode_of(peer, at)?;
            let pids = lock(&self.pids).clone();
            self.ends.iter().find(|end| pids.get(&end.name).is_some_and(|pid| holds(*pid, inode)))
        })
    }
}

/// Returns the inode of the socket that connects `peer` to `at`, from the kernel's table.
fn inode_of(peer: SocketAddr, at: SocketAddr) -> Option<u64> {
    let text = |address: SocketAddr| {
        let IpAddr::V4(ip) = address.ip() else { return None };
        Some(format!("{:08X}:{:04X}", u32::from_le_bytes(ip.octets()), address.port()))
    };
    let (peer, at) = (text(peer)?, text(at)?);
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let found = words.get(1) == Some(&peer.as_str()) && words.get(2) == Some(&at.as_str());
        if found { words.get(9)?.parse().ok() } else { None }
    })
}

/// Returns true if the process has the socket open.
fn holds(pid: u32, inode: u64) -> bool {
    let wanted = format!("socket:[{inode}]");
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut links = files.filter_map(|file| std::fs::read_link(file.path()).ok());
    links.any(|link| link.to_string_lossy() == wanted)
}

async fn serve(shared: Arc<Shared>, end: End, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                tokio::spawn(link(Arc::clone(&shared), end.clone(), (stream, peer)));
            }
            // The harness has no free file descriptor; the caller tries again.
            Err(_) => tokio::time::sleep(LOOK_INTERVAL).await,
        }
    }
}

/// Forwards one connection until either side closes it. Errors are ignored, because the nodes see them themselves.
async fn link(shared: Arc<Shared>, to: End, (stream, peer): (TcpStream, SocketAddr)) {
    let at = SocketAddr::from((to.shadow, RPC));
    let caller = shared.caller(peer, at).cloned();
    let from = caller.as_ref().map_or(String::new(), |end| end.name.clone());
    if shared.pass(&from, &to.name, 0).await.is_err() {
        return;
    }
    let Ok(upstream) = connect(&to, caller.as_ref()).await else { return };
    stream.set_nodelay(true).ok();
    upstream.set_nodelay(true).ok();
    let mut client = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    client
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(SHARED_WINDOW_BYTES);
    let Ok((sender, connection)) = client.handshake(TokioIo::new(upstream)).await else { return };
    let passing = hyper::service::service_fn(|request| {
        let (shared, from, to) = (Arc::clone(&shared), from.clone(), to.name.clone());
        let sender = sender.clone();
        async move { call(&shared, (&from, &to), sender, request).await }
    });
    let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    server
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(SHARED_WINDOW_BYTES);
    let served = server.serve_connection(TokioIo::new(stream), passing);
    tokio::select! {
        _ = served => {}
        _ = connection => {}
        () = reset(&shared, &from, &to.name) => {}
    }
}

/// Flow control window for each direction, in bytes.
const WINDOW_BYTES: u32 = 8 << 20;
/// Window of a connection: the greatest of HTTP/2, so that an unread answer stops no other call in the proxy.
const SHARED_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// Resolves when a fault resets the link.
async fn reset(shared: &Shared, from: &str, to: &str) {
    let hit = |rule: &LinkRule| {
        let this = (rule.from == from && rule.to == to) || (rule.from == to && rule.to == from);
        rule.trouble == Trouble::Reset && this
    };
    loop {
        let found: Option<u64> = lock(&shared.rules)
            .iter()
            .find(|(_, rules)| rules.iter().any(hit))
            .map(|(fault, _)| *fault);
        if let Some(fault) = found {
            *lock(&shared.met).entry(fault).or_default() += 1;
            return;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

async fn connect(to: &End, caller: Option<&End>) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if let Some(caller) = caller {
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from((caller.shadow, 0)))?;
    }
    socket.connect(SocketAddr::from((to.real, RPC))).await
}

async fn call(
    shared: &Arc<Shared>,
    (from, to): (&str, &str),
    mut sender: Upstream,
    request: Request<Incoming>,
) -> io::Result<Response<Incoming>> {
    let streamed = STREAMED.iter().any(|name| request.uri().path().ends_with(name));
    let (head, body) = request.into_parts();
    let response = if streamed {
        shared.pass(from, to, 0).await?;
        sender.send_request(Request::from_parts(head, Either::Right(body))).await
    } else {
        let bytes = http_body_util::Limited::new(body, CALL_BYTES_MAX).collect();
        let bytes = bytes.await.map_err(io::Error::other)?.to_bytes();
        let again = Request::from_parts(head.clone(), Either::Left(Full::new(bytes.clone())));
        if shared.pass(from, to, bytes.len() as u64).await? {
            let late = shared.rng(0).range(0, COPY_MS);
            let mut sender = sender.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(late)).await;
                // Nobody waits for the second response. It is read so that the node does not see a cancelled call.
                if let Ok(answer) = sender.send_request(again).await {
                    answer.into_body().collect().await.ok();
                }
            });
        }
        sender.send_request(Request::from_parts(head, Either::Left(Full::new(bytes)))).await
    };
    let response = response.map_err(io::Error::other)?;
    let size = hyper::body::Body::size_hint(response.body()).lower();
    shared.pass(to, from, size).await?;
    Ok(response)
}
