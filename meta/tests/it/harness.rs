//! Starts, stops and restarts access nodes in the test process.

mod links;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use hypertide_meta::{
    CatalogWriter, Config, Error, Image, MetaNode, Tuning, catalog::Command, init_cluster,
};
use hypertide_proto::{
    client::Channels,
    ids::{AccessId, ClusterId},
    schema::TableSchema,
    version::ClusterVersion,
};
use links::Links;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::Notify, task::JoinHandle};
use tokio_stream::wrappers::TcpListenerStream;

/// Time limit for every wait. It is long, because other tests may keep the machine busy.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time limit for calls in progress when a server stops.
const HANG_UP: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(10);

pub(crate) fn soon() -> Instant {
    Instant::now() + PATIENCE
}

/// Waits until a condition holds.
pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = soon();
    while !holds().await {
        assert!(Instant::now() < deadline, "waited in vain: {what}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Settings as in production, but with faster heartbeats.
pub(crate) fn fast() -> Tuning {
    Tuning { heartbeat_ms: 150, ..Tuning::default() }
}

pub(crate) fn config(id: AccessId, dir: &Path, rpc: &str) -> Config {
    let none = || "127.0.0.1:1".to_owned();
    Config {
        id,
        dir: dir.to_owned(),
        rpc: rpc.to_owned(),
        pg: none(),
        flight: none(),
        http: none(),
        channels: Channels::default(),
        peers: BTreeMap::new(),
        first_password: None,
    }
}

/// A running node.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) meta: Arc<MetaNode>,
    server: Arc<Server>,
}

/// The gRPC server of a node.
struct Server {
    stop: Notify,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Server {
    fn start(meta: &Arc<MetaNode>, listener: TcpListener) -> Arc<Self> {
        let server = Arc::new(Self { stop: Notify::new(), task: Mutex::new(None) });
        let routes = tonic::transport::Server::builder().add_routes(meta.routes());
        let (incoming, own) = (TcpListenerStream::new(listener), Arc::clone(&server));
        let serving = async move {
            let stopped = routes.serve_with_incoming_shutdown(incoming, own.stop.notified());
            stopped.await.expect("it serves until it is stopped");
        };
        *server.task.lock().expect("no panic") = Some(tokio::spawn(serving));
        server
    }

    /// Closes all connections, as the end of a process does.
    async fn stop(&self) {
        self.stop.notify_one();
        let task = self.task.lock().expect("no panic").take();
        if let Some(task) = task {
            let abort = task.abort_handle();
            if tokio::time::timeout(HANG_UP, task).await.is_err() {
                abort.abort();
            }
        }
    }
}

impl Node {
    async fn start(config: Config, listener: TcpListener, tuning: Tuning) -> Self {
        let id = config.id;
        let meta = MetaNode::start_tuned(config, tuning).await;
        let meta = meta.unwrap_or_else(|error| panic!("{id} does not start: {error}"));
        let server = Server::start(&meta, listener);
        Self { meta, server }
    }
}

/// A cluster of access nodes `a1` to `aN`.
pub(crate) struct Cluster {
    root: TempDir,
    tuning: Tuning,
    /// Addresses at which the nodes listen.
    hosts: BTreeMap<u64, String>,
    /// Addresses that the nodes register: those of their hosts, or of relays.
    addresses: BTreeMap<u64, String>,
    links: Links,
    nodes: BTreeMap<u64, Node>,
}

impl Cluster {
    /// Starts empty nodes.
    pub(crate) async fn start(count: u64, tuning: Tuning) -> Self {
        Self::start_with(count, tuning, false).await
    }

    /// Starts empty nodes that can be cut off.
    pub(crate) async fn start_linked(count: u64, tuning: Tuning) -> Self {
        Self::start_with(count, tuning, true).await
    }

    async fn start_with(count: u64, tuning: Tuning, linked: bool) -> Self {
        let mut listeners = BTreeMap::new();
        for id in 1..=count {
            listeners.insert(id, TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
        }
        let host = |listener: &TcpListener| listener.local_addr().expect("bound").to_string();
        let hosts: BTreeMap<u64, String> =
            listeners.iter().map(|(id, listener)| (*id, host(listener))).collect();
        let links = if linked { Links::start(&hosts).await } else { Links::default() };
        let address =
            |(id, host): (&u64, &String)| (*id, links.address(*id).unwrap_or_else(|| host.clone()));
        let addresses = hosts.iter().map(address).collect();
        let root = TempDir::new().expect("a temporary directory");
        let nodes = BTreeMap::new();
        let mut cluster = Self { root, tuning, hosts, addresses, links, nodes };
        for (id, listener) in listeners {
            cluster.launch(id, listener).await;
        }
        cluster
    }

    async fn launch(&mut self, id: u64, listener: TcpListener) {
        let config = config(AccessId(id), &self.dir(id), &self.address(id));
        let config = Config { peers: self.links.peers(id), ..config };
        let node = Node::start(config, listener, self.tuning).await;
        self.nodes.insert(id, node);
    }

    /// Starts one more empty node with the next id. Returns the id and its address.
    pub(crate) async fn start_another(&mut self) -> (u64, String) {
        let id = self.addresses.keys().max().map_or(1, |last| last + 1);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        self.hosts.insert(id, address.clone());
        self.addresses.insert(id, address.clone());
        self.launch(id, listener).await;
        (id, address)
    }

    /// Cuts a node off from all others.
    pub(crate) fn cut_off(&self, id: u64) {
        self.links.set_connected(id, false);
    }

    /// Ends the cut of a node.
    pub(crate) fn reconnect(&self, id: u64) {
        self.links.set_connected(id, true);
    }

    /// Forms the cluster and waits until every node serves.
    pub(crate) async fn form(&mut self) -> ClusterId {
        let formed = init_cluster(&Channels::default(), &self.addresses(), soon()).await;
        let id = formed.expect("empty nodes form a cluster");
        for node in self.nodes.values() {
            tokio::time::timeout(PATIENCE, node.meta.ready()).await.expect("soon").expect("ready");
        }
        id
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.addresses.values().cloned().collect()
    }

    /// Returns the address of a node.
    pub(crate) fn address(&self, id: u64) -> String {
        self.addresses.get(&id).expect("a node of the cluster").clone()
    }

    /// Returns the directory of a node.
    pub(crate) fn dir(&self, id: u64) -> PathBuf {
        self.root.path().join(format!("a{id}"))
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        self.nodes.get(&id).expect("the node runs")
    }

    /// Returns the leader that the running nodes agree on.
    pub(crate) async fn leader(&self) -> u64 {
        let deadline = soon();
        loop {
            for node in self.nodes.values() {
                let status = node.meta.status().await;
                let leader = status.leader.strip_prefix('a').and_then(|id| id.parse().ok());
                if let Some(leader) = leader.filter(|id| self.nodes.contains_key(id)) {
                    return leader;
                }
            }
            assert!(Instant::now() < deadline, "no node leads");
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        *self.nodes.keys().find(|id| **id != leader).expect("more than one node")
    }

    /// Returns the node that leads according to itself, other than this one.
    pub(crate) async fn leader_besides(&self, id: u64) -> u64 {
        let deadline = soon();
        loop {
            let leads = |node: &Node| node.meta.place().is_some_and(|place| place.leads);
            let mut others = self.nodes.iter().filter(|(other, _)| **other != id);
            if let Some((leader, _)) = others.find(|(_, node)| leads(node)) {
                return *leader;
            }
            assert!(Instant::now() < deadline, "no other node than a{id} leads");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Stops a node.
    pub(crate) async fn halt(&mut self, id: u64) {
        if let Some(node) = self.nodes.remove(&id) {
            // Stop Raft first. Otherwise the server would still answer calls, and the node would vote while it closes
            // connections.
            node.meta.shutdown().await;
            node.server.stop().await;
        }
    }

    /// Sets the version of the program with which nodes start from now on.
    pub(crate) fn set_program(&mut self, version: ClusterVersion) {
        self.tuning.program_version = version;
    }

    /// Starts a node again at the same address.
    pub(crate) async fn restart(&mut self, id: u64) {
        self.halt(id).await;
        let deadline = soon();
        let host = self.hosts.get(&id).expect("a node of the cluster").clone();
        let listener = loop {
            match TcpListener::bind(&host).await {
                Ok(listener) => break listener,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            tokio::time::sleep(PAUSE).await;
        };
        self.launch(id, listener).await;
    }

    pub(crate) fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.dir(id)).expect("removed");
    }

    /// Waits until a node has a published raft snapshot.
    pub(crate) async fn wait_for_snapshot(&self, id: u64) {
        let deadline = soon();
        loop {
            let files = std::fs::read_dir(self.dir(id)).expect("a directory");
            let names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
            if names.into_iter().any(|name| name.ends_with(".snap")) {
                return;
            }
            assert!(Instant::now() < deadline, "a{id} makes no snapshot");
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) async fn stop(&mut self) {
        for id in self.addresses.clone().into_keys() {
            self.halt(id).await;
        }
    }
}

pub(crate) fn table_command(name: &str) -> Command {
    Command::CreateTable {
        schema: "public".to_owned(),
        name: name.to_owned(),
        owner: "hypertide".to_owned(),
        columns: TableSchema::default(),
        if_not_exists: true,
    }
}

/// Creates a table, and repeats the command if its outcome is unknown. Each name is used once, so repeating is safe.
pub(crate) async fn create_table(node: &Node, name: &str) -> Result<u64, Error> {
    let deadline = soon();
    loop {
        match node.meta.propose(table_command(name), deadline).await {
            Ok((index, answer)) => {
                answer.expect("the table is new or there already");
                return Ok(index);
            }
            Err(Error::Unknown(_)) if Instant::now() < deadline => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns the names of the tables, ordered by id.
pub(crate) fn tables(image: &Image) -> Vec<String> {
    image.catalog.tables().map(|table| table.name.clone()).collect()
}
