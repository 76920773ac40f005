//! A whole cluster in the test process: one access node with its Raft log on disk, data nodes, and gRPC between them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::TryStreamExt as _;
use hypertide_meta::{
    CatalogWriter, Config, MetaNode,
    catalog::{Command, RoleChange},
    init_cluster,
};
use hypertide_planner::FragmentService;
use hypertide_proto::{client::Channels, ids::AccessId};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{pg_type::PgType, text_output::TextColumn};
use hypertide_storage::{DataNode, NodeConfig, StoreConfig};
use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime, task::JoinHandle};
use tonic::transport::server::TcpIncoming;

use crate::{CopyLines, CopyOut, Engine, EngineConfig, Reply, Session};

/// Maximum wait for any step. It is long, since other tests may keep the machine busy.
const PATIENCE: Duration = Duration::from_secs(60);
const MEMORY_BYTES: usize = 256 << 20;

/// Superuser that runs the scripts.
const SCRIPT_ROLE: &str = "postgres";

fn role_of_scripts() -> Command {
    let changes = vec![RoleChange::Superuser(true), RoleChange::Login(true)];
    Command::CreateRole { name: SCRIPT_ROLE.to_owned(), changes }
}

/// A test cluster with its runtime.
pub(crate) struct Cluster {
    runtime: Runtime,
    pub(crate) engine: Arc<Engine>,
    root: TempDir,
    servers: Vec<JoinHandle<()>>,
    access: String,
    nodes: Vec<Arc<DataNode>>,
    channels: Channels,
}

impl Cluster {
    /// Starts a cluster with data nodes `dn1`, `dn2` …
    pub(crate) fn start(data_nodes: usize) -> Self {
        Self::with_memory(data_nodes, EngineConfig::default().memory_bytes)
    }

    /// Starts a cluster whose access node has this much memory for queries.
    pub(crate) fn with_memory(data_nodes: usize, memory_bytes: usize) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let root = TempDir::new().expect("a temporary directory");
        let channels = Channels::default();
        let (meta, server, access) = runtime.block_on(access_node(&root, &channels));
        let catalog: Arc<dyn CatalogWriter> = meta;
        let dir = Some(root.path().to_owned());
        let config = EngineConfig { dir, memory_bytes, ..EngineConfig::default() };
        let engine = Engine::new(catalog, channels.clone(), config).expect("an engine");
        let deadline = Instant::now() + PATIENCE;
        let role = runtime.block_on(engine.catalog.propose(role_of_scripts(), deadline));
        role.expect("soon").1.expect("it is new");
        let servers = vec![server];
        let mut cluster =
            Self { runtime, engine, root, servers, access, nodes: Vec::new(), channels };
        (1..=data_nodes).for_each(|number| cluster.add_node(&format!("dn{number}")));
        cluster
    }

    /// Starts a data node, and waits until it has registered.
    pub(crate) fn add_node(&mut self, name: &str) {
        let (node, _) = self.start_node(name, vec![self.access.clone()]);
        let ready = async { tokio::time::timeout(PATIENCE, node.ready()).await };
        self.runtime.block_on(ready).expect("soon").expect("it registers");
    }

    /// Starts a data node and returns it with its address. Without `access` it waits to be added to a cluster.
    pub(crate) fn start_node(
        &mut self,
        name: &str,
        access: Vec<String>,
    ) -> (Arc<DataNode>, String) {
        let dir = self.root.path().join(format!("data{}", self.nodes.len() + 1));
        let channels = self.channels.clone();
        let (node, server, address) =
            self.runtime.block_on(data_node(name, store_config(dir), access, channels));
        self.nodes.push(Arc::clone(&node));
        self.servers.push(server);
        (node, address)
    }

    /// Starts a data node on a runtime of its own, whose end is that of a killed process. The node accepts no rows while
    /// it has less free disk space than `reserve_bytes`.
    pub(crate) fn start_node_apart(&self, name: &str, reserve_bytes: u64) -> Runtime {
        let store = store_config(self.root.path().join(name));
        self.start_store_apart(name, StoreConfig { space_reserve_bytes: reserve_bytes, ..store }).0
    }

    fn start_store_apart(&self, name: &str, store: StoreConfig) -> (Runtime, Arc<DataNode>) {
        let runtime = Runtime::new().expect("a runtime");
        let (access, channels) = (vec![self.access.clone()], Channels::default());
        let node = runtime.block_on(async {
            let (node, ..) = data_node(name, store, access, channels).await;
            let ready = tokio::time::timeout(PATIENCE, node.ready()).await;
            ready.expect("soon").expect("it registers");
            node
        });
        (runtime, node)
    }

    /// Starts a data node that writes to its journal only when a request waits for that.
    pub(crate) fn start_lazy_node(&self) -> (Runtime, Arc<DataNode>) {
        self.start_store_apart(
            "lazy",
            StoreConfig { background: false, ..store_config(self.root.path().join("lazy")) },
        )
    }

    /// Restarts such a node with the journal that it has written so far.
    pub(crate) fn cut_power(
        &self,
        (runtime, node): (Runtime, Arc<DataNode>),
    ) -> (Runtime, Arc<DataNode>) {
        let files = std::fs::read_dir(node.store().dir())
            .expect("it has files")
            .map(|file| file.expect("a file").path());
        let files = files.filter(|path| path.file_stem().is_some_and(|name| name == "journal"));
        let journal: Vec<_> =
            files.map(|path| (std::fs::read(&path).expect("it is readable"), path)).collect();
        drop(runtime);
        node.store().close();
        for (bytes, path) in journal {
            std::fs::write(path, bytes).expect("it is writable");
        }
        self.start_lazy_node()
    }

    /// Opens a session.
    pub(crate) fn session(&self) -> Session {
        Session::new(Arc::clone(&self.engine), SCRIPT_ROLE)
    }

    /// Writes the rows that data nodes have in memory to segments.
    pub(crate) fn flush(&self) {
        for node in &self.nodes {
            let store = Arc::clone(node.store());
            store.flush(&[]).expect("it flushes");
        }
    }

    /// Runs a future on the cluster's runtime.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    /// Polls a future once while the nodes stand still, so that it stops at its first request.
    pub(crate) fn poll_alone<F: Future>(&self, future: F) -> Option<F::Output> {
        let hold_worker = |_| {
            let (hold, held) = std::sync::mpsc::sync_channel(0);
            self.runtime.spawn(async move { held.iter().count() });
            hold.send(()).expect("a worker has taken the task");
            hold
        };
        let _holds = Vec::from_iter((0..self.runtime.metrics().num_workers()).map(hold_worker));
        self.block_on(futures::future::poll_immediate(future))
    }

    /// Runs a statement and returns its output, including notices and errors. Text after ` <<< ` is the data of a COPY.
    pub(crate) fn run(&self, session: &mut Session, sql: &str) -> String {
        let (sql, data) = match sql.split_once(" <<< ") {
            Some((sql, data)) => (sql, data.replace("\\n", "\n").replace("\\t", "\t")),
            None => (sql, String::new()),
        };
        let result = self.block_on(run(session, sql, data));
        let mut out = String::new();
        for notice in session.take_notices() {
            out.push_str(&format!("{} {}: {}\n", notice.severity, notice.state.0, notice.message));
            if let Some(hint) = notice.hint {
                out.push_str(&format!("  hint: {hint}\n"));
            }
        }
        match result {
            Ok(text) => out.push_str(&text),
            Err(error) => out.push_str(&shown(&error)),
        }
        out
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.servers.iter().for_each(JoinHandle::abort);
    }
}

fn shown(error: &Error) -> String {
    let mut out = format!("ERROR {}: {}\n", error.state.0, error.message);
    for (what, text) in
        [("detail", &error.detail), ("hint", &error.hint), ("context", &error.context)]
    {
        if let Some(text) = text {
            out.push_str(&format!("  {what}: {text}\n"));
        }
    }
    if let Some(position) = error.position {
        out.push_str(&format!("  position: {position}\n"));
    }
    out
}

/// Runs one statement and returns its rows as lines, followed by its command tag.
async fn run(session: &mut Session, sql: &str, data: String) -> Result<String, Error> {
    let prepared = session.prepare(sql, &[]).await?;
    let style = session.settings().text_style();
    match session.execute(&prepared, Vec::new()).await? {
        Reply::Empty => Ok("(nothing)\n".to_owned()),
        Reply::Done(tag) => Ok(format!("{tag}\n")),
        Reply::Rows { schema, stream, tag, counted } => {
            let names: Vec<&str> =
                schema.fields().iter().map(|field| field.name().as_str()).collect();
            let mut out = format!("{}\n", names.join("|"));
            let batches: Result<Vec<RecordBatch>, _> = stream.try_collect().await;
            let batches = batches.inspect_err(|_| session.fail())?;
            let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
            for batch in &batches {
                let columns = batch.columns().iter().zip(schema.fields()).map(|(column, field)| {
                    TextColumn::of_type(column, PgType::of_arrow_field(field), style)
                });
                let columns: Vec<TextColumn> = columns.collect();
                for row in 0..batch.num_rows() {
                    let values = columns.iter().map(|column| {
                        let mut text = Vec::new();
                        match column.write(row, &mut text) {
                            true => String::from_utf8(text).expect("text is UTF-8"),
                            false => "NULL".to_owned(),
                        }
                    });
                    out.push_str(&format!("{}\n", values.collect::<Vec<_>>().join("|")));
                }
            }
            match counted {
                true => out.push_str(&format!("{tag} {rows}\n")),
                false => out.push_str(&format!("{tag}\n")),
            }
            Ok(out)
        }
        Reply::CopyIn(mut copy) => {
            for piece in data.as_bytes().chunks(7) {
                if let Err(error) = copy.data(Bytes::copy_from_slice(piece)).await {
                    session.abort_copy(*copy).await;
                    return Err(error);
                }
            }
            session.finish_copy(*copy).await.map(|tag| format!("{tag}\n"))
        }
        Reply::CopyOut { rows: CopyOut::Lines { header, rows }, .. } => {
            let pieces: Vec<CopyLines> = rows.try_collect().await?;
            let rows: Vec<&[u8]> = pieces.iter().flat_map(CopyLines::rows).collect();
            let text = [header.unwrap_or_default(), rows.concat()].concat();
            Ok(format!("{}COPY {}\n", String::from_utf8_lossy(&text), rows.len()))
        }
        Reply::CopyOut { rows: CopyOut::Binary(_) | CopyOut::Parquet(_), .. } => {
            Err(Error::unsupported("binary COPY in a script"))
        }
    }
}

async fn access_node(
    root: &TempDir,
    channels: &Channels,
) -> (Arc<MetaNode>, JoinHandle<()>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let rpc = listener.local_addr().expect("bound").to_string();
    let nowhere = || "127.0.0.1:1".to_owned();
    let meta = MetaNode::start(Config {
        id: AccessId(1),
        dir: root.path().join("access1"),
        rpc: rpc.clone(),
        pg: nowhere(),
        flight: nowhere(),
        http: nowhere(),
        channels: channels.clone(),
        peers: BTreeMap::new(),
        first_password: None,
    });
    let meta = meta.await.expect("it starts");
    let server = serve(listener, meta.routes());
    let deadline = Instant::now() + PATIENCE;
    init_cluster(channels, std::slice::from_ref(&rpc), deadline).await.expect("it forms a cluster");
    tokio::time::timeout(PATIENCE, meta.ready()).await.expect("soon").expect("ready");
    // The scripts record the nodes of chunks and fragments, so they ask for a second replica where they need one.
    let (index, answer) =
        meta.propose(Command::SetDefaultReplicationFactor(1), deadline).await.expect("soon");
    answer.expect("a new cluster has the current version");
    meta.applied(index, deadline).await.expect("soon");
    (meta, server, rpc)
}

fn store_config(dir: std::path::PathBuf) -> StoreConfig {
    StoreConfig {
        flush_bytes: 1 << 20,
        flush_age: Duration::from_secs(1),
        memory_bytes: MEMORY_BYTES,
        space_reserve_bytes: 0,
        ..StoreConfig::new(dir)
    }
}

async fn data_node(
    name: &str,
    store: StoreConfig,
    access: Vec<String>,
    channels: Channels,
) -> (Arc<DataNode>, JoinHandle<()>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let rpc = listener.local_addr().expect("bound").to_string();
    let config = NodeConfig {
        store,
        name: name.to_owned(),
        access,
        rpc: rpc.clone(),
        http: "127.0.0.1:1".to_owned(),
        channels: channels.clone(),
        zone: None,
    };
    let node = DataNode::start(config).await.expect("it starts");
    let fragments =
        FragmentService::new(Arc::clone(&node), channels, MEMORY_BYTES).expect("a service");
    let routes = node
        .routes()
        .into_axum_router()
        .merge(fragments.routes().into_axum_router().reset_fallback());
    let server = serve(listener, routes.into());
    (node, server, rpc)
}

fn serve(listener: TcpListener, routes: tonic::service::Routes) -> JoinHandle<()> {
    let server = tonic::transport::Server::builder().add_routes(routes);
    tokio::spawn(async move {
        let stopped =
            server.serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true))).await;
        stopped.expect("it serves until it is dropped");
    })
}
