//! The data node's side of a fragment: decode the plan, bind its scan to the chunk store, run it, stream the rows.
//!
//! Plans run on threads of their own, so that decoding and adding up never starve heartbeats and commits, and scans on
//! the blocking threads of that pool. Before a plan starts, transactions that are pending in its chunks are resolved at
//! the requesting access node, whose catalog is at least as new as the snapshot: what is still open there can only be
//! committed after the snapshot and is invisible.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use arrow_flight::encode::FlightDataEncoderBuilder;
use datafusion::{
    common::tree_node::TreeNode as _,
    error::DataFusionError,
    execution::TaskContext,
    physical_plan::{ExecutionPlan, aggregates::AggregateExec, execute_stream},
};
use datafusion_proto::bytes::physical_plan_from_bytes_with_extension_codec;
use futures::{Stream, StreamExt, TryStreamExt};
use hypertide_proto::{
    client::{Channels, MESSAGE_BYTES_MAX},
    decision::Decision,
    error::{Code, RpcError},
    ids::{ChunkId, Csn, TxnId},
    wire::{
        check_cluster,
        meta::{PendingTxn, ResolveRequest},
        query::{
            ExecuteReply, ExecuteRequest, FragmentMetrics,
            fragments_server::{Fragments, FragmentsServer},
        },
    },
};
use hypertide_storage::{ChunkStore, DataNode, ScanShortcuts};
use tokio::{sync::mpsc, task::AbortHandle};
use tonic::{Request, Response, Status};

use crate::{
    Error, OwnRows,
    distributed::{
        Binding, FragmentCodec, PLAN_VERSION, ScanSpec, ScanTotals, bind, check_operators,
        plan_lines, rpc_error,
    },
    metrics,
    planner::{
        context::{fragment_context, runtime_env},
        rules::{filter_by_join_keys, group_by_ids, group_by_runs, short_circuit, yield_in_joins},
    },
    worker_pool::{WorkerPool, cores},
};

/// Messages that a fragment may be ahead of its reader.
const MESSAGES_AHEAD: usize = 8;
/// Rows are split so that a message is about this large at most.
const MESSAGE_BYTES: usize = 4 << 20;
/// Different texts of a column, in the chunks that a fragment reads, up to which groups are found by ids of the texts:
/// they stay in memory while the fragment runs.
const GROUP_TEXTS_MAX: u64 = 1 << 17;

/// The service that runs fragments on a data node.
#[derive(Clone)]
pub struct FragmentService {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<DataNode>,
    channels: Channels,
    context: Arc<TaskContext>,
    pool: WorkerPool,
}

impl fmt::Debug for FragmentService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FragmentService").finish_non_exhaustive()
    }
}

/// A checked and decoded request.
struct Job {
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
    totals: Arc<ScanTotals>,
    chunks: usize,
    deadline: Instant,
    reports_plan: bool,
}

impl FragmentService {
    /// Creates the service over a node's chunk store; all plans together use at most `memory_bytes`.
    pub fn new(
        node: Arc<DataNode>,
        channels: Channels,
        memory_bytes: usize,
    ) -> Result<Self, Error> {
        let pool = WorkerPool::shared("fragment").map_err(DataFusionError::IoError)?;
        let context = fragment_context(runtime_env(memory_bytes, Some(node.store().dir()))?);
        let inner = Inner { node, channels, context, pool };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the gRPC routes to serve on the node's RPC address.
    #[must_use]
    pub fn routes(&self) -> tonic::service::Routes {
        let server = FragmentsServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        tonic::service::Routes::new(server)
    }
}

impl Inner {
    /// Checks a request and prepares its plan for execution.
    async fn accept(&self, request: ExecuteRequest) -> Result<Job, RpcError> {
        let membership = self.node.membership().filter(|_| self.node.serving());
        let membership = membership
            .ok_or_else(|| RpcError::new(Code::Unavailable, "the data node is still starting"))?;
        check_cluster(&request.cluster, membership.cluster)?;
        if request.plan_version != PLAN_VERSION {
            let message = format_args!(
                "this node runs plan version {PLAN_VERSION}, but the fragment has version {}",
                request.plan_version
            );
            return Err(RpcError::new(Code::Version, message));
        }
        let deadline = Instant::now() + Duration::from_millis(request.deadline_ms.into());
        let context = Arc::clone(&self.context);
        let plan =
            physical_plan_from_bytes_with_extension_codec(&request.plan, &context, &FragmentCodec)
                .map_err(|error| RpcError::new(Code::Invalid, format_args!("plan: {error}")))?;
        check_operators(plan.as_ref())?;
        let totals = Arc::new(ScanTotals::default());
        let binding = Binding {
            store: Arc::clone(self.node.store()),
            snapshot: Csn(request.snapshot),
            own: own_rows(&request),
            shortcuts: ScanShortcuts {
                bloom_filters: request.uses_bloom_filters,
                filter_cache: request.uses_filter_cache,
            },
            totals: Arc::clone(&totals),
        };
        let plan = filter_by_join_keys(&plan).map_err(|error| rpc_error(&error))?;
        let plan = self.grouped_by_ids(plan).await?;
        let (plan, chunks) = bind(&plan, &binding, cores()).map_err(|error| rpc_error(&error))?;
        let plan = yield_in_joins(&plan)
            .and_then(|plan| short_circuit(&plan))
            .and_then(group_by_runs)
            .map_err(|error| rpc_error(&error))?;
        self.resolve(&chunks, &request, deadline).await?;
        Ok(Job {
            plan,
            context,
            totals,
            chunks: chunks.len(),
            deadline,
            reports_plan: request.reports_plan,
        })
    }

    /// Groups by numbered texts where a column has few distinct ones. This may read the headers of chunk files.
    async fn grouped_by_ids(
        &self,
        plan: Arc<dyn ExecutionPlan>,
    ) -> Result<Arc<dyn ExecutionPlan>, RpcError> {
        let groups_texts = plan.exists(|node| {
            let has_texts =
                || node.schema().fields().iter().any(|field| field.data_type().is_string());
            Ok(node.is::<AggregateExec>() && has_texts())
        });
        if !groups_texts.map_err(|error| rpc_error(&error))? {
            return Ok(plan);
        }
        let store = Arc::clone(self.node.store());
        let few = move |spec: &ScanSpec, at: usize| few_texts(&store, spec, at);
        let grouped = tokio::task::spawn_blocking(move || group_by_ids(plan, &few)).await;
        let grouped = grouped.map_err(|error| RpcError::new(Code::Internal, error))?;
        grouped.map_err(|error| rpc_error(&error))
    }

    /// Asks the access node for the outcome of transactions that are pending in these chunks.
    async fn resolve(
        &self,
        chunks: &[ChunkId],
        request: &ExecuteRequest,
        deadline: Instant,
    ) -> Result<(), RpcError> {
        if chunks.is_empty() {
            return Ok(());
        }
        let own = request.own_txn.map(TxnId::from);
        let pending: Vec<PendingTxn> = self
            .node
            .store()
            .pending(chunks)
            .into_iter()
            .filter(|(txn, _)| Some(*txn) != own)
            .map(|(txn, age)| PendingTxn {
                txn: Some(txn.into()),
                age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
            })
            .collect();
        if pending.is_empty() {
            return Ok(());
        }
        let mut meta = self.channels.meta(&request.access_rpc)?;
        let question = ResolveRequest { cluster: request.cluster.clone(), pending };
        let deadline = tokio::time::Instant::from_std(deadline);
        let answer = tokio::time::timeout_at(deadline, meta.resolve(question)).await;
        let answer = answer.map_err(|_| out_of_time())??.into_inner();
        let decisions = answer.decisions.into_iter().map(Decision::try_from);
        let decisions: Vec<Decision> = decisions.collect::<Result<_, _>>()?;
        Ok(self.node.store().decide(&decisions)?)
    }

    /// Runs the plan and sends its rows; the last message also carries the metrics.
    async fn run(
        job: Job,
        output: &mpsc::Sender<Result<ExecuteReply, Status>>,
    ) -> Result<(), RpcError> {
        let started = Instant::now();
        let rows = Arc::new(std::sync::atomic::AtomicU64::new(0));
        let counter = Arc::clone(&rows);
        let stream = execute_stream(Arc::clone(&job.plan), Arc::clone(&job.context))
            .map_err(|error| rpc_error(&error))?;
        let schema = stream.schema();
        let batches = stream
            .inspect_ok(move |batch| {
                let rows = batch.num_rows() as u64;
                counter.fetch_add(rows, std::sync::atomic::Ordering::Relaxed);
            })
            .map_err(|error| Status::from(rpc_error(&error)).into());
        let mut messages = FlightDataEncoderBuilder::new()
            .with_schema(schema)
            .with_max_flight_data_size(MESSAGE_BYTES)
            .build(batches);
        // The last message waits for the metrics: a reader with enough rows would not read another one.
        let mut held: Option<ExecuteReply> = None;
        while let Some(message) = messages.next().await {
            let message = message.map_err(encode_error)?;
            let reply = ExecuteReply {
                header: message.data_header,
                body: message.data_body,
                metrics: None,
            };
            if let Some(before) = held.replace(reply)
                && output.send(Ok(before)).await.is_err()
            {
                return Ok(());
            }
        }
        let totals = job.totals.now();
        let done = FragmentMetrics {
            rows: rows.load(std::sync::atomic::Ordering::Relaxed),
            elapsed_us: started.elapsed().as_micros() as u64,
            chunks: job.chunks as u64,
            chunks_skipped: (job.chunks as u64).saturating_sub(job.totals.chunks_opened()),
            segments: totals.segments,
            segments_skipped: totals.segments_skipped,
            blocks: totals.blocks,
            blocks_skipped: totals.blocks_skipped,
            bytes_read: totals.bytes_read,
            bytes_skipped: totals.bytes_skipped,
            plan: if job.reports_plan { plan_lines(job.plan.as_ref()) } else { String::new() },
        };
        metrics::fragment_done(started.elapsed(), done.rows, done.bytes_read);
        let last = ExecuteReply { metrics: Some(done), ..held.unwrap_or_default() };
        // An error means that the reader is gone.
        let _ = output.send(Ok(last)).await;
        Ok(())
    }
}

/// Returns the rows of its own transaction that the statement sees.
fn own_rows(request: &ExecuteRequest) -> Option<OwnRows> {
    let parts = request.own_parts.iter().map(|own| (ChunkId(own.chunk), own.parts));
    request.own_txn.map(|txn| OwnRows::new(txn.into(), parts))
}

fn out_of_time() -> RpcError {
    RpcError::new(Code::DeadlineExceeded, "the fragment exceeded its deadline")
}

fn encode_error(error: arrow_flight::error::FlightError) -> RpcError {
    match error {
        arrow_flight::error::FlightError::Tonic(status) => RpcError::from(*status),
        other => RpcError::new(Code::Internal, other),
    }
}

/// Returns true if a scan's column has few distinct texts. Errors are left for the scan itself to find.
fn few_texts(store: &ChunkStore, spec: &ScanSpec, at: usize) -> bool {
    let chunks: Vec<ChunkId> = spec.chunks.iter().map(|chunk| chunk.id).collect();
    let Some(column) = spec.columns.get(at) else { return false };
    let name = spec.stored.get(&column.name).unwrap_or(&column.name);
    store.distinct(&chunks, name).is_ok_and(|texts| texts <= GROUP_TEXTS_MAX)
}

#[tonic::async_trait]
impl Fragments for FragmentService {
    type ExecuteStream = Replies;

    async fn execute(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let job = self.inner.accept(request.into_inner()).await?;
        let (output, replies) = mpsc::channel(MESSAGES_AHEAD);
        let deadline = tokio::time::Instant::from_std(job.deadline);
        let task = self.inner.pool.handle().spawn(async move {
            let run = tokio::time::timeout_at(deadline, Inner::run(job, &output));
            if let Err(error) = run.await.unwrap_or_else(|_| Err(out_of_time())) {
                metrics::fragment_failed();
                // An error means that the reader is gone.
                let _ = output.send(Err(error.into())).await;
            }
        });
        Ok(Response::new(Replies { replies, task: task.abort_handle() }))
    }
}

/// Result messages of a running fragment; dropping the stream aborts the fragment.
#[derive(Debug)]
pub struct Replies {
    replies: mpsc::Receiver<Result<ExecuteReply, Status>>,
    task: AbortHandle,
}

impl Stream for Replies {
    type Item = Result<ExecuteReply, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.replies.poll_recv(cx)
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.task.abort();
    }
}
