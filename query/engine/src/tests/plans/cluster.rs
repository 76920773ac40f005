//! In-process test cluster: one access node's catalog and several data nodes, each with its own gRPC server on a free
//! port and a temporary directory.
//!
//! Rows are written without the SQL layer, and data nodes are never sent commit decisions, so their first scan must
//! ask for them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use arrow::{
    array::{Array, RecordBatch, UInt64Array},
    compute::take_record_batch,
};
use datafusion::{
    common::ScalarValue,
    physical_plan::{ExecutionPlan, collect},
};
use futures::{StreamExt, stream, stream::BoxStream};
use hypertide_distributed::explain_lines;
use hypertide_meta::{
    Config, MetaNode, Tuning,
    catalog::{
        Chunk, ChunkOrigin, Command, CommitPart, CommitRecord, HypertableSpec, Outcome, Rule,
        Table, TableKind,
    },
    init_cluster,
};
use hypertide_planner::{FragmentService, context::PlannerSetup, prune::hash_key};
use hypertide_proto::{
    client::{Channels, MESSAGE_BYTES_MAX},
    ids::{AccessId, TxnId},
    partition::hash,
    schema::{Column, ColumnType, TableSchema},
    time::DAY_MICROS,
    wire::query::{
        ExecuteReply, ExecuteRequest, TakeShareRequest,
        fragments_server::{Fragments, FragmentsServer},
    },
};
use hypertide_runtime::{Error, access::SUPERUSER};
use hypertide_sql::{
    functions::io::assign,
    parser::{one_statement, set::SettingScope},
    pg_types::{numeric::Numeric, time_zone::Zone},
};
use hypertide_storage::{
    ChunkSpec, DataNode, NodeConfig, Part, StoreConfig,
    batch::{Encoded, encode},
    part_hash,
};
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, service::Routes};

use crate::{
    Engine, EngineConfig, Session,
    session::{
        Frame,
        frame::{BLOOM_FILTERS, FILTER_CACHE, PUSHDOWN, SUMMARIES},
        plan_query::plan_query,
    },
};

/// Limit for every wait.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn soon() -> Instant {
    Instant::now() + PATIENCE
}

/// Fault to inject into a data node's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// No fault.
    None,
    /// The connection breaks after this many messages.
    Break { after: usize },
    /// No message arrives after this many.
    Silence { after: usize },
    /// The first message is delayed.
    Late { by: Duration },
    /// It runs only frozen scans, as a node of another release does.
    OtherVersion,
    /// Its shares end after their first message.
    CutShares,
}

/// Fragment service that injects faults.
#[derive(Clone)]
struct Troubled {
    fragments: FragmentService,
    trouble: Arc<Mutex<Trouble>>,
}

#[tonic::async_trait]
impl Fragments for Troubled {
    type ExecuteStream = BoxStream<'static, Result<ExecuteReply, Status>>;
    type TakeShareStream = Self::ExecuteStream;

    async fn take_share(
        &self,
        request: Request<TakeShareRequest>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let replies = self.fragments.take_share(request).await?.into_inner();
        let is_cut = *self.trouble.lock().expect("nobody panicked") == Trouble::CutShares;
        Ok(Response::new(replies.take(if is_cut { 1 } else { usize::MAX }).boxed()))
    }

    async fn execute(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let trouble = *self.trouble.lock().expect("nobody panicked");
        let mut request = request;
        if trouble == Trouble::OtherVersion
            && request.get_ref().plan_version != hypertide_distributed::FROZEN_VERSION
        {
            request.get_mut().plan_version += 1;
        }
        let replies = self.fragments.execute(request).await?.into_inner();
        let replies = match trouble {
            Trouble::None | Trouble::OtherVersion | Trouble::CutShares => replies.boxed(),
            Trouble::Break { after } => {
                let broken = stream::iter([Err(Status::unavailable("it broke"))]);
                replies.take(after).chain(broken).boxed()
            }
            Trouble::Late { by } => {
                let late = stream::once(async move {
                    tokio::time::sleep(by).await;
                    replies
                });
                late.flatten().boxed()
            }
            Trouble::Silence { after } => replies.take(after).chain(stream::pending()).boxed(),
        };
        Ok(Response::new(replies))
    }

    async fn look_up(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<ExecuteReply>, Status> {
        let trouble = *self.trouble.lock().expect("nobody panicked");
        match trouble {
            Trouble::None | Trouble::CutShares => {}
            Trouble::Break { .. } | Trouble::OtherVersion => {
                return Err(Status::unavailable("it broke"));
            }
            Trouble::Late { by } => tokio::time::sleep(by).await,
            Trouble::Silence { .. } => std::future::pending().await,
        }
        self.fragments.look_up(request).await
    }
}

/// A data node with its server.
pub(super) struct Data {
    pub(super) node: Arc<DataNode>,
    trouble: Arc<Mutex<Trouble>>,
    rpc: String,
    server: JoinHandle<()>,
    hang_up: oneshot::Sender<()>,
}

impl Data {
    /// Sets the fault for the next responses.
    pub(super) fn trouble(&self, trouble: Trouble) {
        *self.trouble.lock().expect("nobody panicked") = trouble;
    }

    /// Closes all connections and stops serving.
    pub(super) fn kill(&self) {
        self.server.abort();
    }
}

/// The cluster.
pub(super) struct Cluster {
    pub(super) engine: Arc<Engine>,
    pub(super) data: BTreeMap<String, Data>,
    access: String,
    version_age: Duration,
    /// True if data nodes also serve requests about chunks. If not, they do not answer probes either, so that a test
    /// can make one fall silent.
    ordered: bool,
    /// The setting `hypertide.exchange_min_rows`.
    pub(super) exchange_rows: Option<&'static str>,
    dir: TempDir,
}

async fn bind() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    (listener, address)
}

/// Serves until the returned channel is signalled.
fn serve(listener: TcpListener, routes: Routes) -> (JoinHandle<()>, oneshot::Sender<()>) {
    let (hang_up, told) = oneshot::channel();
    let server = tokio::spawn(async move {
        let server = tonic::transport::Server::builder().add_routes(routes);
        let told = async {
            if told.await.is_err() {
                // The sender was dropped: keep serving until the test ends.
                std::future::pending::<()>().await;
            }
        };
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        server.serve_with_incoming_shutdown(incoming, told).await.expect("it serves");
    });
    (server, hang_up)
}

impl Cluster {
    /// Starts a cluster with the data nodes `d1` to `dN`.
    pub(super) async fn start(nodes: usize) -> Self {
        Self::start_with(nodes, Duration::from_secs(60), false).await
    }

    /// Same as [`Cluster::start`], but data nodes keep old versions for `version_age` and also accept commands about
    /// chunks.
    pub(super) async fn start_keeping(nodes: usize, version_age: Duration) -> Self {
        Self::start_with(nodes, version_age, true).await
    }

    async fn start_with(nodes: usize, version_age: Duration, ordered: bool) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let channels = Channels::default();
        let (listener, access) = bind().await;
        let none = || "127.0.0.1:1".to_owned();
        let config = Config {
            id: AccessId(1),
            dir: dir.path().join("a1"),
            rpc: access.clone(),
            pg: none(),
            flight: none(),
            http: none(),
            channels: channels.clone(),
            peers: BTreeMap::new(),
            first_password: None,
        };
        let meta = MetaNode::start_tuned(config, Tuning::default()).await.expect("it starts");
        drop(serve(listener, meta.routes()));
        init_cluster(&channels, std::slice::from_ref(&access), soon()).await.expect("it forms");
        tokio::time::timeout(PATIENCE, meta.ready()).await.expect("soon").expect("ready");
        let engine = Engine::new(meta, channels, EngineConfig::default()).expect("it is made");
        // Plans are compared as text, so they must not depend on the number of cores.
        let planner = PlannerSetup::new(Arc::clone(&engine.runtime), 2);
        let engine = Arc::new(Engine { planner, ..Engine::clone(&engine) });
        let mut cluster = Self {
            engine,
            data: BTreeMap::new(),
            access,
            version_age,
            ordered,
            exchange_rows: None,
            dir,
        };
        for number in 1..=nodes {
            cluster.start_data(&format!("d{number}"), bind().await).await;
        }
        cluster
    }

    async fn start_data(&mut self, name: &str, place: (TcpListener, String)) {
        let (listener, rpc) = place;
        let channels = self.engine.channels.clone();
        let dir = self.dir.path().join(name);
        let version_age = self.version_age;
        let config = NodeConfig {
            zone: None,
            store: StoreConfig { space_reserve_bytes: 0, version_age, ..StoreConfig::new(dir) },
            name: name.to_owned(),
            access: vec![self.access.clone()],
            rpc: rpc.clone(),
            http: "127.0.0.1:1".to_owned(),
            channels: channels.clone(),
        };
        let node = DataNode::start(config).await.expect("it starts");
        let fragments = FragmentService::new(Arc::clone(&node), channels, 256 << 20);
        let fragments = fragments.expect("it is made");
        let trouble = Arc::new(Mutex::new(Trouble::None));
        let troubled = Troubled { fragments, trouble: Arc::clone(&trouble) };
        let service = FragmentsServer::new(troubled)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let mut routes = Routes::new(service);
        if self.ordered {
            let fragments = routes.into_axum_router().reset_fallback();
            routes = node.routes().into_axum_router().merge(fragments).into();
        }
        let (server, hang_up) = serve(listener, routes);
        tokio::time::timeout(PATIENCE, node.ready()).await.expect("soon").expect("ready");
        self.data.insert(name.to_owned(), Data { node, trouble, rpc, server, hang_up });
    }

    /// Stops a data node and starts it again with the same directory and address.
    pub(super) async fn restart(&mut self, name: &str) {
        let Data { node, rpc, server, hang_up, .. } = self.data.remove(name).expect("it runs");
        hang_up.send(()).expect("it listens");
        // Wait until old connections are closed; they would still reach the stopped node.
        tokio::time::timeout(PATIENCE, server).await.expect("soon").expect("it does not panic");
        node.shutdown().await;
        drop(node);
        let listener = TcpListener::bind(&rpc).await.expect("the port is free again");
        self.start_data(name, (listener, rpc)).await;
    }

    async fn propose(&self, command: Command) -> Outcome {
        let (index, answer) =
            self.engine.catalog.propose(command, soon()).await.expect("the log takes it");
        self.engine.catalog.applied(index, soon()).await.expect("it is applied");
        answer.expect("the catalog takes it")
    }

    /// Creates a table with these columns; a hypertable if `spec` is given.
    pub(super) async fn create(
        &self,
        name: &str,
        columns: &[(&str, ColumnType)],
        spec: Option<HypertableSpec>,
    ) {
        let columns = columns.iter().map(|(name, column_type)| Column::new(name, *column_type));
        let create = Command::CreateTable {
            schema: "public".to_owned(),
            name: name.to_owned(),
            owner: "hypertide".to_owned(),
            columns: TableSchema::of(columns.collect()),
            if_not_exists: false,
        };
        let Outcome::Table(table, _) = self.propose(create).await else { panic!("no table") };
        if let Some(spec) = spec {
            let table = table.id;
            self.propose(Command::CreateHypertable { table, spec, if_not_exists: false }).await;
        }
    }

    /// Creates `conditions(time, location, temperature, humidity)` with daily chunks and this many hash partitions.
    pub(super) async fn create_conditions(&self, partitions: u16, replicas: u16) {
        let columns = [
            ("time", ColumnType::TimestampTz),
            ("location", ColumnType::Text),
            ("temperature", ColumnType::Double),
            ("humidity", ColumnType::Integer),
        ];
        let space = Some(("location".to_owned(), Some(partitions)));
        self.create("conditions", &columns, Some(spec("time", DAY_MICROS, space, replicas))).await;
    }

    /// Commits the rows of a query to a table; columns are matched by position.
    pub(super) async fn insert(&self, table: &str, query: &str) {
        let image = self.engine.catalog.barrier(soon()).await.expect("a barrier");
        let table = image.catalog.table_named("public", table).expect("it exists").clone();
        let batches = self.query(query, false).await.expect("it runs").rows;
        let txn = self.engine.catalog.begin().id();
        let schema = table.columns.to_arrow();
        let mut parts: BTreeMap<u64, (Chunk, Vec<Encoded>)> = BTreeMap::new();
        for batch in batches {
            let columns = batch.columns().iter().zip(&table.columns.columns);
            let columns =
                columns.map(|(values, column)| assign(values, column, Zone::UTC).expect("it fits"));
            let batch = RecordBatch::try_new(Arc::clone(&schema), columns.collect());
            let batch = batch.expect("the columns are the table's");
            for (chunk, rows) in self.split(&table, &batch).await {
                let entry = parts.entry(chunk.id.0).or_insert((chunk, Vec::new()));
                entry.1.push(encode(&rows).expect("it is encoded"));
            }
        }
        self.commit(&table, txn, parts.into_values().collect()).await;
    }

    async fn split(&self, table: &Table, batch: &RecordBatch) -> Vec<(Chunk, RecordBatch)> {
        let mut rows: BTreeMap<Vec<i64>, Vec<u64>> = BTreeMap::new();
        for row in 0..batch.num_rows() {
            let point = point(table, batch, row);
            rows.entry(point).or_default().push(row as u64);
        }
        let points: Vec<Vec<i64>> = rows.keys().cloned().collect();
        let command = Command::EnsureChunks { table: table.id, points };
        let Outcome::Chunks(chunks) = self.propose(command).await else { panic!("no chunks") };
        let mut whole: BTreeMap<u64, (Chunk, Vec<u64>)> = BTreeMap::new();
        for (chunk, rows) in chunks.into_iter().zip(rows.into_values()) {
            whole.entry(chunk.id.0).or_insert((chunk, Vec::new())).1.extend(rows);
        }
        let taken = |(chunk, rows): (Chunk, Vec<u64>)| {
            let rows = take_record_batch(batch, &UInt64Array::from(rows)).expect("they exist");
            (chunk, rows)
        };
        whole.into_values().map(taken).collect()
    }

    async fn commit(&self, table: &Table, txn: TxnId, parts: Vec<(Chunk, Vec<Encoded>)>) {
        let mut record = CommitRecord::new(txn, None, Vec::new());
        for (chunk, encoded) in parts {
            let hashes: Vec<u128> = encoded.iter().map(|part| part.hash).collect();
            record.parts.push(CommitPart {
                chunk: chunk.id,
                epoch: chunk.epoch,
                acks: chunk.in_sync.clone(),
                hash: part_hash(hashes.into_iter()),
                rows: encoded.iter().map(|part| u64::from(part.rows)).sum(),
                table_version: table.version,
                keyed: false,
            });
            self.prepare(table, txn, &chunk, encoded).await;
        }
        self.propose(Command::Commit(record)).await;
    }

    async fn prepare(&self, table: &Table, txn: TxnId, chunk: &Chunk, encoded: Vec<Encoded>) {
        let (mut time_column, mut order_columns) = (None, Vec::new());
        if let TableKind::Hypertable(hypertable) = &table.kind {
            let mut columns = hypertable.dimensions.iter().map(|d| d.column.clone());
            time_column = columns.next();
            order_columns.extend(columns);
        }
        let origin = ChunkOrigin::of(chunk).to_bytes();
        let spec =
            ChunkSpec { chunk: chunk.id, table: table.id, time_column, order_columns, origin };
        let part = |(number, encoded): (usize, Encoded)| Part {
            spec: spec.clone(),
            epoch: chunk.epoch,
            number: number as u32,
            rows: encoded.rows,
            hash: encoded.hash,
            payload: encoded.payload,
            decoded_bytes: encoded.decoded_bytes,
        };
        let parts: Vec<Part> = encoded.into_iter().enumerate().map(part).collect();
        let image = self.engine.catalog.image();
        for rid in &chunk.in_sync {
            let name = &image.catalog.data_node(rid.node).expect("it is registered").name;
            let node = &self.data.get(name).expect("it runs").node;
            node.store().prepare(txn, parts.clone()).await.expect("it is journaled");
        }
    }

    /// Flushes the data nodes' rows from memory to segments.
    pub(super) fn flush(&self) {
        for data in self.data.values() {
            data.node.store().flush(&[]).expect("it flushes");
        }
    }

    /// Creates the context of a statement that reads the newest snapshot.
    pub(super) async fn frame(&self, pushdown: bool, summaries: bool) -> Frame {
        let mut session = Session::new(Arc::clone(&self.engine), SUPERUSER);
        for (name, on) in [
            (PUSHDOWN, pushdown),
            (SUMMARIES, summaries),
            (BLOOM_FILTERS, summaries),
            (FILTER_CACHE, summaries),
        ] {
            session.settings.set(name, &on.to_string(), SettingScope::Session).expect("a setting");
        }
        if let Some(rows) = self.exchange_rows {
            session
                .settings
                .set("hypertide.exchange_min_rows", rows, SettingScope::Session)
                .expect("a setting");
        }
        session.frame().await.expect("a snapshot")
    }

    /// Plans and runs a query; returns the plan and its rows.
    pub(super) async fn query(&self, sql: &str, pushdown: bool) -> Result<Answer, String> {
        self.query_as(sql, pushdown, pushdown).await
    }

    /// Same as [`Cluster::query`], with or without the use of zone maps.
    pub(super) async fn query_as(
        &self,
        sql: &str,
        pushdown: bool,
        summaries: bool,
    ) -> Result<Answer, String> {
        let frame = self.frame(pushdown, summaries).await;
        let text = |error: Error| error.to_string();
        let ast = one_statement(sql).map_err(|error| error.to_string())?;
        let plan = plan_query(&frame, &ast, &[]).await.map_err(text)?;
        let plan = plan.physical(&frame.ctx).await.map_err(text)?;
        let rows =
            collect(Arc::clone(&plan), Arc::clone(frame.ctx.with_recorder(Arc::default()).task()))
                .await;
        Ok(Answer { plan, rows: rows.map_err(|error| Error::from(error).to_string())? })
    }
}

/// Returns the partitioning of a test table.
pub(super) fn spec(
    time: &str,
    interval: i64,
    space: Option<(String, Option<u16>)>,
    replicas: u16,
) -> HypertableSpec {
    HypertableSpec {
        distributed: true,
        time_column: time.to_owned(),
        interval,
        space,
        replication_factor: replicas,
        data_nodes: None,
        chunk_schema: None,
        chunk_prefix: None,
        skips_default_indexes: false,
    }
}

/// Returns the coordinates of a row, one per dimension.
pub(super) fn point(table: &Table, batch: &RecordBatch, row: usize) -> Vec<i64> {
    let TableKind::Hypertable(hypertable) = &table.kind else { return Vec::new() };
    let coordinate = |dimension: &hypertide_meta::catalog::Dimension| {
        let array = batch.column_by_name(&dimension.column).expect("it has the column");
        let value = ScalarValue::try_from_array(array, row).expect("it has the row");
        match (&dimension.rule, &value) {
            (Rule::Hash { .. }, value) => {
                hash(hash_key(value).unwrap_or(hypertide_proto::partition::HashKey::Null))
            }
            (Rule::Time { .. }, ScalarValue::TimestampMicrosecond(Some(time), _)) => *time,
            (Rule::Time { .. }, ScalarValue::Date32(Some(days))) => i64::from(*days) * DAY_MICROS,
            (Rule::Time { .. }, ScalarValue::Int64(Some(time))) => *time,
            (Rule::Time { .. }, other) => panic!("{other} is no time"),
        }
    };
    hypertable.dimensions.iter().map(coordinate).collect()
}

/// A query's plan and its rows.
pub(super) struct Answer {
    pub(super) plan: Arc<dyn ExecutionPlan>,
    pub(super) rows: Vec<RecordBatch>,
}

impl Answer {
    /// Returns the plan as EXPLAIN prints it.
    pub(super) fn explain(&self) -> String {
        explain_lines(self.plan.as_ref(), false, false).join("\n")
    }

    /// Returns the rows as text, in order. Floats have nine digits, since sums depend on the order of addition.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for batch in &self.rows {
            for row in 0..batch.num_rows() {
                let cell = |array: &Arc<dyn Array>| match ScalarValue::try_from_array(array, row)
                    .expect("a cell")
                {
                    ScalarValue::Float64(Some(value)) => format!("{value:.9}"),
                    ScalarValue::LargeBinary(Some(value)) => {
                        Numeric::from_wire(&value).expect("it is a numeric").to_string()
                    }
                    value if value.is_null() => "NULL".to_owned(),
                    value => arrow::util::display::array_value_to_string(
                        &value.to_array().expect("one cell"),
                        0,
                    )
                    .expect("it is shown"),
                };
                let cells: Vec<String> = batch.columns().iter().map(cell).collect();
                lines.push(cells.join(" | "));
            }
        }
        lines
    }

    /// Returns the rows as sorted text.
    pub(super) fn sorted(&self) -> Vec<String> {
        let mut lines = self.lines();
        lines.sort();
        lines
    }
}
