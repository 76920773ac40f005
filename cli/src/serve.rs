//! Runs an access node or a data node: binds its ports, opens its directory, then serves.
//!
//! `bind` fails if a port stays in use for a second. `run` writes the node's `endpoints.json` and returns when the node
//! has stopped on request, or with the error that ended it.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    process,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use hypertide_client::{
    endpoints::{Endpoints, Node, Role, make_dir},
    entry::Entry,
    listen,
    listen::Wish,
};
use hypertide_meta::{CatalogWriter as _, MetaNode, Tuning, catalog::Verifier};
use hypertide_proto::{
    call_stream::StreamHost,
    client::{
        AccessNodes, CONNECTION_WINDOW_BYTES, Channels, FRAME_BYTES_MAX, KEEP_ALIVE_INTERVAL,
        KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES,
    },
    ids::AccessId,
    tls::{Guard, Identity, Incoming},
};
use hypertide_query::{
    Engine, EngineConfig, FragmentService,
    server::{CollectorEndpoints, Console, refuse_pg, serve_flight, serve_pg},
};
use hypertide_storage::{DataNode, NodeConfig, StoreConfig};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::{JoinError, JoinSet},
    time::timeout,
};
use tonic::{service::Routes, transport::Server};

use crate::{
    certificates::CertificateKeeper,
    gauges,
    guard::{guarded, know_removed},
    http,
    http::{
        Health, HttpContent, Probe, ReadGauges,
        collectors::{ReadyEndpoints, with_collectors},
        console::ConsoleSite,
    },
    relay::relaying,
};

/// Time that running requests have to finish after the node was asked to stop.
const DRAIN_LIMIT: Duration = Duration::from_secs(6);
/// Time that connections of other nodes have to close after that.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);
/// Time in which a majority of the access nodes must answer for `/health`; an election may take as long.
const MAJORITY_LIMIT: Duration = Duration::from_secs(3);

/// Settings of an access node.
#[derive(Clone, Debug)]
pub(crate) struct AccessSettings {
    /// Raft id, from 1.
    pub(crate) id: u64,
    /// Directory.
    pub(crate) dir: PathBuf,
    /// Address of the PostgreSQL endpoint.
    pub(crate) pg: String,
    /// Address of the Flight SQL endpoint.
    pub(crate) flight: String,
    /// Further names under which browsers reach the console.
    pub(crate) console_hosts: Vec<String>,
    /// Internal gRPC addresses of other access nodes by Raft id, which are tried beside the registered ones.
    pub(crate) peers: BTreeMap<u64, String>,
    /// Number of Raft log entries between two raft snapshots; `None` for the default.
    pub(crate) snapshot_entries: Option<u64>,
    /// Settings that access nodes and data nodes have in common.
    pub(crate) shared: SharedSettings,
}

/// Settings of a data node.
#[derive(Clone, Debug)]
pub(crate) struct DataSettings {
    /// Directory.
    pub(crate) dir: PathBuf,
    /// Name in the cluster; if empty, the catalog chooses one.
    pub(crate) name: String,
    pub(crate) zone: Option<String>,
    /// Internal gRPC addresses of access nodes; if empty, the node waits until `add_data_node` adds it to a cluster.
    pub(crate) access: Vec<String>,
    /// Settings that access nodes and data nodes have in common.
    pub(crate) shared: SharedSettings,
}

/// Settings that access nodes and data nodes have in common.
#[derive(Clone, Debug)]
pub(crate) struct SharedSettings {
    /// Address of the internal gRPC endpoint.
    pub(crate) rpc: String,
    /// Address of the HTTP endpoint.
    pub(crate) http: String,
    /// Host under which others reach the node, if it differs from the one it listens on.
    pub(crate) advertise: Option<String>,
    /// Memory limit for queries. On a data node, rows that are not flushed yet may take as much again.
    pub(crate) memory_bytes: usize,
    /// Certificate of the node; `None` on an open cluster.
    pub(crate) identity: Option<Arc<Identity>>,
    /// True if the node may serve other machines without a certificate.
    pub(crate) insecure: bool,
}

impl SharedSettings {
    /// Returns the connections to other nodes.
    fn channels(&self) -> Channels {
        self.identity.clone().map_or_else(Channels::default, Channels::secured)
    }

    /// Returns true if the node may listen on other addresses than loopback.
    const fn may_be_exposed(&self) -> bool {
        self.identity.is_some() || self.insecure
    }
}

/// An access node whose ports are bound.
#[derive(Debug)]
pub(crate) struct BoundAccess {
    settings: AccessSettings,
    /// Name, process id and addresses of the node.
    pub(crate) endpoint: Node,
    health: Arc<Health>,
    pg: TcpListener,
    flight: TcpListener,
    rpc: TcpListener,
    http: TcpListener,
}

impl BoundAccess {
    /// Binds the ports.
    pub(crate) async fn bind(mut settings: AccessSettings) -> anyhow::Result<Self> {
        settings.dir = make_dir(&settings.dir)?;
        let earlier = earlier(&settings.dir, Role::Access)?;
        let bind = async |what, address, earlier: Option<&String>| {
            let advertise = settings.shared.advertise.as_deref();
            let earlier = earlier.map(String::as_str);
            let exposed = settings.shared.may_be_exposed();
            listen::bind(Wish { what, address, earlier, advertise, exposed }).await
        };
        let before = earlier.as_ref();
        let pg = bind("PostgreSQL", &settings.pg, before.and_then(|n| n.pg.as_ref())).await?;
        let flight = bind("Flight SQL", &settings.flight, before.and_then(|n| n.flight.as_ref()));
        let flight = flight.await?;
        let rpc = bind("internal gRPC", &settings.shared.rpc, before.map(|n| &n.rpc)).await?;
        let http = bind("HTTP", &settings.shared.http, before.map(|n| &n.http)).await?;
        let endpoint = Node {
            name: format!("a{}", settings.id),
            role: Role::Access,
            pid: process::id(),
            pg: Some(pg.address),
            flight: Some(flight.address),
            rpc: rpc.address,
            http: http.address,
            dir: settings.dir.clone(),
        };
        let health = Health::new(endpoint.name.clone(), endpoint.role.name());
        let (pg, flight) = (pg.listener, flight.listener);
        let (rpc, http) = (rpc.listener, http.listener);
        Ok(Self { settings, endpoint, health, pg, flight, rpc, http })
    }

    /// Makes the addresses of all access nodes of the cluster known to this one.
    pub(crate) fn set_peers(&mut self, peers: BTreeMap<u64, String>) {
        self.settings.peers = peers;
    }

    /// Serves until `shutdown` turns true. Calls `served` once SQL is available.
    pub(crate) async fn run(
        self,
        shutdown: watch::Receiver<bool>,
        served: impl FnOnce(&Node) + Send,
    ) -> anyhow::Result<()> {
        let Self { settings, endpoint, health, pg, flight, rpc, http } = self;
        let (identity, channels) = (settings.shared.identity.clone(), settings.shared.channels());
        let node = start_meta(&settings, &endpoint, &channels).await?;
        know_removed(identity.as_ref(), &node, MetaNode::is_revoked, MetaNode::is_client_revoked);
        publish(&endpoint)?;
        let gauges: ReadGauges = {
            let Node { name, dir, .. } = endpoint.clone();
            let (node, identity) = (Arc::clone(&node), identity.clone());
            Arc::new(move || {
                gauges::of_access(&name, &node);
                gauges::of_disk(&name, &dir);
                gauges::of_certificate(&name, identity.as_deref());
                gauges::render_unreplicated_tables(&name, &node)
            })
        };
        let advertised = listen::split(&endpoint.http)?.0.to_owned();
        let hosts = [vec![advertised], settings.console_hosts.clone()].concat();
        let (site, collectors) = (ConsoleSite::new(hosts.clone()), ReadyEndpoints::default());
        let console = with_collectors(site.routes(), Arc::clone(&collectors), hosts.into());
        let state = HttpContent { health: Arc::clone(&health), gauges, console };
        let routes = relaying(node.routes(), &node, &channels);
        let mut servers = Servers::start((rpc, routes), (http, state), identity.as_ref());
        servers.keep_certificate(identity.as_ref(), &endpoint, None);
        let serve_sql = async {
            if !node.is_member() && Entry::read(&settings.dir)?.is_none() {
                tracing::info!("waiting for `hypertide init` or `hypertide node add`");
            }
            let is_ready = tokio::select! {
                is_ready = ready(node.ready(), shutdown.clone()) => is_ready?,
                () = refuse_pg(&pg, identity.as_ref(), || not_ready_because(&node)) => false,
            };
            if !is_ready {
                return Ok(());
            }
            let memory_bytes = settings.shared.memory_bytes;
            let config = EngineConfig {
                dir: Some(settings.dir.clone()),
                memory_bytes,
                ..EngineConfig::default()
            };
            let catalog = Arc::clone(&node);
            let engine = Engine::new(catalog, channels, config).context("start the SQL engine")?;
            let console = site.open(Console::new(&engine, &node, identity.clone()));
            let endpoints = CollectorEndpoints::new(&engine, identity.as_ref());
            collectors.set(Arc::downgrade(&endpoints)).expect("a node becomes ready once");
            health.set_probe(reaches_majority(&node));
            health.set_ready(true);
            tracing::info!(
                pg = endpoint.pg,
                flight = endpoint.flight,
                console = http::console::console_url(&endpoint.http, identity.is_some()),
                "ready to accept SQL connections"
            );
            served(&endpoint);
            tokio::select! {
                served = serve_clients((pg, flight), &engine, endpoints, identity.as_ref(), &shutdown) => served,
                never = hypertide_query::schedule_jobs(&engine, &node) => match never {},
                never = console.record_history() => match never {},
            }
        };
        let failed = async { anyhow::Error::new(node.failed().await) };
        let outcome = servers.run(serve_sql, failed, shutdown.clone()).await;
        health.set_ready(false);
        servers.close().await;
        node.shutdown().await;
        outcome
    }
}

/// Serves PostgreSQL and Flight SQL until `shutdown` turns true.
async fn serve_clients(
    (pg, flight): (TcpListener, TcpListener),
    engine: &Arc<Engine>,
    collectors: Arc<CollectorEndpoints>,
    identity: Option<&Arc<Identity>>,
    shutdown: &watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let pg = serve_pg(pg, Arc::clone(engine), identity.cloned(), shutdown.clone());
    let pg = async { pg.await.context("serve PostgreSQL") };
    let flight = serve_flight(flight, collectors, identity.cloned(), shutdown.clone());
    let flight = async { flight.await.context("serve Flight SQL") };
    tokio::try_join!(pg, flight).map(drop)
}

/// Returns the question whether an access node is in contact with a majority. Without one it can answer nothing but
/// `local` reads.
fn reaches_majority(node: &Arc<MetaNode>) -> Probe {
    let node = Arc::clone(node);
    Box::new(move || {
        let node = Arc::clone(&node);
        Box::pin(async move { node.barrier(Instant::now() + MAJORITY_LIMIT).await.is_ok() })
    })
}

/// Explains to a client why the node does not serve SQL yet.
fn not_ready_because(node: &MetaNode) -> &'static str {
    match node.is_member() {
        true => "This access node waits for a majority of the access nodes.",
        false => {
            "This access node belongs to no cluster yet. Run \"hypertide init\" or \"hypertide node add\"."
        }
    }
}

async fn start_meta(
    settings: &AccessSettings,
    endpoint: &Node,
    channels: &Channels,
) -> anyhow::Result<Arc<MetaNode>> {
    let config = hypertide_meta::Config {
        id: AccessId(settings.id),
        dir: settings.dir.clone(),
        rpc: endpoint.rpc.clone(),
        pg: endpoint.pg.clone().unwrap_or_default(),
        flight: endpoint.flight.clone().unwrap_or_default(),
        http: endpoint.http.clone(),
        channels: channels.clone(),
        peers: settings.peers.iter().map(|(id, rpc)| (AccessId(*id), rpc.clone())).collect(),
        first_password: first_password(&settings.dir)?,
    };
    let started = match settings.snapshot_entries {
        None => MetaNode::start(config).await,
        Some(snapshot_entries) => {
            let kept_entries = snapshot_entries / 10;
            let tuning = Tuning { snapshot_entries, kept_entries, ..Tuning::default() };
            MetaNode::start_tuned(config, tuning).await
        }
    };
    started.with_context(|| format!("start access node in {}", settings.dir.display()))
}

/// Reads the verifier of the first superuser's password from the directory of an access node; `None` if there is none.
fn first_password(dir: &Path) -> anyhow::Result<Option<Verifier>> {
    let path = dir.join("tls/superuser");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
    };
    let verifier = Verifier::parse(text.trim());
    verifier.map(Some).with_context(|| format!("{} holds no SCRAM verifier", path.display()))
}

/// A data node whose ports are bound.
#[derive(Debug)]
pub(crate) struct BoundData {
    settings: DataSettings,
    /// Name, process id and addresses of the node.
    pub(crate) endpoint: Node,
    health: Arc<Health>,
    rpc: TcpListener,
    http: TcpListener,
}

impl BoundData {
    /// Binds the ports.
    pub(crate) async fn bind(mut settings: DataSettings) -> anyhow::Result<Self> {
        settings.dir = make_dir(&settings.dir)?;
        let earlier = earlier(&settings.dir, Role::Data)?;
        let bind = async |what, address, earlier: Option<&str>| {
            let advertise = settings.shared.advertise.as_deref();
            let exposed = settings.shared.may_be_exposed();
            listen::bind(Wish { what, address, earlier, advertise, exposed }).await
        };
        let before = earlier.as_ref();
        let rpc =
            bind("internal gRPC", &settings.shared.rpc, before.map(|n| n.rpc.as_str())).await?;
        let http = bind("HTTP", &settings.shared.http, before.map(|n| n.http.as_str())).await?;
        let endpoint = Node {
            name: settings.name.clone(),
            role: Role::Data,
            pid: process::id(),
            pg: None,
            flight: None,
            rpc: rpc.address,
            http: http.address,
            dir: settings.dir.clone(),
        };
        let health = Health::new(endpoint.name.clone(), endpoint.role.name());
        Ok(Self { settings, endpoint, health, rpc: rpc.listener, http: http.listener })
    }

    /// Serves until `shutdown` turns true. Calls `served` once the chunks are available.
    pub(crate) async fn run(
        self,
        shutdown: watch::Receiver<bool>,
        served: impl FnOnce(&Node) + Send,
    ) -> anyhow::Result<()> {
        let Self { settings, endpoint, health, rpc, http } = self;
        let (identity, channels) = (settings.shared.identity.clone(), settings.shared.channels());
        let node = start_data(&settings, &endpoint, &channels).await?;
        know_removed(identity.as_ref(), &node, DataNode::is_revoked, DataNode::is_client_revoked);
        publish(&endpoint)?;
        let memory_bytes = settings.shared.memory_bytes;
        let fragments = FragmentService::new(Arc::clone(&node), channels, memory_bytes);
        let fragments = fragments.context("start the fragment service")?;
        let routes = merged(node.routes(), fragments.routes());
        let gauges: ReadGauges = {
            let (node, identity) = (Arc::clone(&node), identity.clone());
            Arc::new(move || {
                gauges::of_data(&node, identity.as_deref());
                String::new()
            })
        };
        let state =
            HttpContent { health: Arc::clone(&health), gauges, console: axum::Router::new() };
        let mut servers = Servers::start((rpc, routes), (http, state), identity.as_ref());
        servers.keep_certificate(identity.as_ref(), &endpoint, Some(node.access_nodes().clone()));
        let stopped = shutdown.clone();
        let serve_chunks = async {
            if !ready(node.ready(), stopped.clone()).await? {
                return Ok(());
            }
            health.set_ready(true);
            let name = node.membership().map(|membership| membership.name).unwrap_or_default();
            tracing::info!(name, rpc = endpoint.rpc, "ready to serve chunks");
            served(&endpoint);
            stopping(stopped).await;
            Ok(())
        };
        let failed = async { anyhow::Error::new(node.failed().await) };
        let outcome = servers.run(serve_chunks, failed, shutdown).await;
        health.set_ready(false);
        servers.close().await;
        node.shutdown().await;
        outcome
    }
}

async fn start_data(
    settings: &DataSettings,
    endpoint: &Node,
    channels: &Channels,
) -> anyhow::Result<Arc<DataNode>> {
    let config = NodeConfig {
        store: StoreConfig::new(settings.dir.clone()).with_memory(settings.shared.memory_bytes),
        zone: settings.zone.clone(),
        name: settings.name.clone(),
        access: settings.access.clone(),
        rpc: endpoint.rpc.clone(),
        http: endpoint.http.clone(),
        channels: channels.clone(),
    };
    let started = DataNode::start(config).await;
    started.with_context(|| format!("start data node in {}", settings.dir.display()))
}

/// Returns the addresses of the node's last run. An unreadable `endpoints.json` is logged and replaced later.
fn earlier(dir: &std::path::Path, role: Role) -> anyhow::Result<Option<Node>> {
    let endpoints = Endpoints::read(dir).inspect_err(|error| tracing::warn!("{error:#}"));
    let earlier = endpoints.ok().flatten().and_then(|mut endpoints| endpoints.nodes.pop());
    match earlier.as_ref().filter(|earlier| earlier.role != role) {
        None => Ok(earlier),
        Some(other) => bail!(
            "directory {} belongs to {} node {}: each node needs a directory of its own",
            dir.display(),
            other.role.name(),
            other.name
        ),
    }
}

/// Writes the node's own `endpoints.json`. The node must hold the lock of its directory.
fn publish(endpoint: &Node) -> anyhow::Result<()> {
    Endpoints { nodes: vec![endpoint.clone()] }.write(&endpoint.dir)
}

/// Combines the services of the node and of the fragments, so that one port serves both.
fn merged(node: Routes, fragments: Routes) -> Routes {
    let fragments = fragments.into_axum_router().reset_fallback();
    Routes::from(node.into_axum_router().merge(fragments))
}

async fn serve_rpc(
    incoming: Incoming,
    routes: Routes,
    shutdown: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming, stopping(shutdown))
        .await
        .context("serve internal gRPC")
}

/// Resolves when the node is asked to stop, or when the sender of that request is gone.
pub(crate) async fn stopping(mut shutdown: watch::Receiver<bool>) {
    // An error means that the sender is gone: the process is about to end.
    drop(shutdown.wait_for(|stop| *stop).await);
}

/// Waits until the node belongs to a cluster and is ready. Returns false if it is asked to stop before that.
async fn ready<E: std::error::Error + Send + Sync + 'static>(
    ready: impl Future<Output = Result<(), E>>,
    shutdown: watch::Receiver<bool>,
) -> anyhow::Result<bool> {
    tokio::select! {
        ready = ready => ready.context("join the cluster").map(|()| true),
        () = stopping(shutdown) => Ok(false),
    }
}

/// The internal gRPC and HTTP servers of a node, which run until `close` turns true.
#[derive(Debug)]
struct Servers {
    tasks: JoinSet<anyhow::Result<()>>,
    close: watch::Sender<bool>,
}

impl Servers {
    /// Starts the internal gRPC and HTTP servers, by TLS if the node has an identity.
    fn start(
        rpc: (TcpListener, Routes),
        http: (TcpListener, HttpContent),
        identity: Option<&Arc<Identity>>,
    ) -> Self {
        let (close, closing) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let incoming = Incoming::new(rpc.0, identity.map(Identity::internal_server));
        let host =
            StreamHost { guard: identity.cloned().map(Guard::new), closing: closing.clone() };
        let routes = Routes::from(rpc.1.into_axum_router().layer(axum::Extension(host)));
        tasks.spawn(serve_rpc(incoming, guarded(routes, identity), closing.clone()));
        let tls = identity.map(|identity| identity.public_server(&[b"http/1.1"]));
        tasks.spawn(http::serve(Incoming::new(http.0, tls), http.1, closing));
        Self { tasks, close }
    }

    /// Keeps the certificate of a secured node valid while the servers run.
    fn keep_certificate(
        &mut self,
        identity: Option<&Arc<Identity>>,
        node: &Node,
        access: Option<AccessNodes>,
    ) {
        if let Some(identity) = identity {
            let keeper = CertificateKeeper::new(Arc::clone(identity), node, access);
            self.tasks.spawn(keeper.run(self.close.subscribe()));
        }
    }

    /// Runs until `main` ends, the node or a server fails, or [`DRAIN_LIMIT`] has passed since the request to stop.
    async fn run(
        &mut self,
        main: impl Future<Output = anyhow::Result<()>>,
        failed: impl Future<Output = anyhow::Error>,
        shutdown: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let overdue = async {
            stopping(shutdown).await;
            tokio::time::sleep(DRAIN_LIMIT).await;
        };
        tokio::select! {
            outcome = main => outcome,
            error = failed => Err(error),
            Some(ended) = self.tasks.join_next() => flatten(ended),
            () = overdue => {
                tracing::warn!("stopping with statements still running");
                Ok(())
            }
        }
    }

    /// Stops the servers after they have answered running calls: other nodes may be waiting for them.
    async fn close(mut self) {
        self.close.send_replace(true);
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(CLOSE_LIMIT, all).await.is_err() {
            tracing::debug!("stopping with connections of other nodes still open");
        }
    }
}

fn flatten(ended: Result<anyhow::Result<()>, JoinError>) -> anyhow::Result<()> {
    ended.context("a server task was aborted")?
}
