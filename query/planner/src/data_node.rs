//! The data node's side of a fragment: decode the plan, bind its scan to the chunk store, run it, stream the rows.
//!
//! Plans are prepared and run on threads of their own, so that decoding and adding up never starve heartbeats and commits.
//! Before a plan starts, transactions that are pending in its chunks are resolved at the requesting access node, whose
//! catalog is at least as new as the snapshot: what is still open there can only be committed after the snapshot and is
//! invisible. A replica that has the last commit of each chunk need not ask.

mod lookup;
mod preparation;
mod replies;
mod reservation;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use datafusion::{
    error::DataFusionError,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures::{StreamExt, TryStreamExt};
use hypertide_distributed::{
    Binding, FROZEN_VERSION, KeptShares, OwnRows, PLAN_VERSION, ShareStore, ShareWriterExec, bind,
    lookup::{LookupRows, encode_reply},
    plan_lines, rpc_error,
};
use hypertide_proto::{
    call_stream::{LOOK_UP, StreamedService},
    client::{Channels, MESSAGE_BYTES_MAX},
    decision::Decision,
    error::{Code, RpcError},
    ids::{ChunkId, Csn, TxnId},
    wire::{
        check_cluster,
        meta::{PendingTxn, ResolveRequest},
        query::{
            ExecuteReply, ExecuteRequest, FragmentMetrics, TakeShareRequest,
            fragments_server::{Fragments, FragmentsServer},
        },
    },
};
use hypertide_runtime::{
    Error, batch_splitter::encode_batches, metrics, statistics::temp_files::TempFiles,
    worker_pool::WorkerPool,
};
use hypertide_storage::{DataNode, ScanShortcuts};
use tonic::{Request, Response, Status};

use self::{
    preparation::FragmentPreparer,
    replies::{ReplySender, ReplyStream},
    reservation::DueReservation,
};
use crate::context::{fragment_context, runtime_env};

/// Rows are split so that a message is about this large at most.
const MESSAGE_BYTES: usize = 4 << 20;
/// Age from which a scan asks about a pending transaction even if it lacks no commit. The decision may be lost, and the
/// reservations of an aborted transaction hold up writers.
const OVERDUE_AGE: Duration = Duration::from_millis(100);

/// The service that runs fragments on a data node.
#[derive(Clone)]
pub struct FragmentService {
    runner: Arc<FragmentRunner>,
    pool: Arc<WorkerPool>,
}

/// The state that all running fragments share.
struct FragmentRunner {
    node: Arc<DataNode>,
    channels: Channels,
    context: Arc<TaskContext>,
    closed: Arc<ClosedFiles>,
    preparer: FragmentPreparer,
    shares: Arc<ShareStore>,
}

impl fmt::Debug for FragmentService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FragmentService").finish_non_exhaustive()
    }
}

/// The temporary files that no fragment has reported yet.
#[derive(Debug, Default)]
struct ClosedFiles {
    files: AtomicU64,
    bytes: AtomicU64,
}

impl FragmentService {
    /// Creates the service over a node's chunk store; all plans together use at most `memory_bytes`.
    pub fn new(
        node: Arc<DataNode>,
        channels: Channels,
        memory_bytes: usize,
    ) -> Result<Self, Error> {
        let pool = WorkerPool::shared("fragment").map_err(DataFusionError::IoError)?;
        let closed = Arc::new(ClosedFiles::default());
        let counted = Arc::clone(&closed);
        let files = TempFiles::new(runtime_env(memory_bytes, Some(node.store().dir()))?, None)
            .counted_by(move |bytes| {
                counted.bytes.fetch_add(bytes, Ordering::Relaxed);
                counted.files.fetch_add(1, Ordering::Relaxed);
            });
        let shares = Arc::new(ShareStore::new(channels.clone()));
        let context = fragment_context(files.to_runtime(), Arc::clone(&shares));
        let preparer = FragmentPreparer::new(Arc::clone(&context));
        let runner = Arc::new(FragmentRunner { node, channels, context, preparer, closed, shares });
        Ok(Self { runner, pool: Arc::new(pool) })
    }

    /// Returns the gRPC routes to serve on the node's RPC address.
    #[must_use]
    pub fn routes(&self) -> tonic::service::Routes {
        let service = Arc::new(self.clone());
        let server = FragmentsServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let server =
            StreamedService::new(server)
                .with_method(LOOK_UP, &service, |service, request| service.look_up(request));
        tonic::service::Routes::new(server)
    }
}

impl FragmentRunner {
    /// Refuses a request that is not meant for this node as it is now.
    fn check(&self, request: &ExecuteRequest) -> Result<(), RpcError> {
        let membership = self.node.membership().filter(|_| self.node.serving());
        let membership = membership
            .ok_or_else(|| RpcError::new(Code::Unavailable, "the data node is still starting"))?;
        check_cluster(&request.cluster, membership.cluster)?;
        if ![PLAN_VERSION, FROZEN_VERSION].contains(&request.plan_version) {
            let message = format_args!(
                "this node runs plan version {PLAN_VERSION}, but the fragment has version {}",
                request.plan_version
            );
            return Err(RpcError::new(Code::Version, message));
        }
        Ok(())
    }

    /// Runs the plan of a request, sends its rows, and returns its metrics, with the shares that it has written.
    async fn run(
        &self,
        request: &ExecuteRequest,
        output: &mut ReplySender,
    ) -> Result<(FragmentMetrics, Option<Arc<KeptShares>>), RpcError> {
        let binding = self.binding_for(request);
        let plan = self.preparer.prepare(request, &binding.store)?;
        let (plan, chunks) = bind(&plan, &binding).map_err(|error| rpc_error(&error))?;
        self.resolve(&chunks, request).await?;
        let started = Instant::now();
        let rows = execute_stream(Arc::clone(&plan), Arc::clone(&self.context))
            .map_err(|error| rpc_error(&error))?;
        let sent = send_rows(rows, output).await?;
        let lines = if request.reports_plan { plan_lines(plan.as_ref()) } else { String::new() };
        let writer = plan.downcast_ref::<ShareWriterExec>();
        let rows =
            writer.and_then(|own| own.metrics()?.output_rows()).map_or(sent, |kept| kept as u64);
        let metrics = self.measure(&binding, chunks.len() as u64, rows, started);
        Ok((
            FragmentMetrics { plan: lines, keeps_shares: writer.is_some(), ..metrics },
            writer.map(ShareWriterExec::shares),
        ))
    }

    /// Returns the rows of a lookup, and the reservation that they call for.
    async fn look_up(
        &self,
        mut request: ExecuteRequest,
    ) -> Result<(ExecuteReply, Option<DueReservation>), RpcError> {
        let prepare = request.prepare.take();
        let request = &request;
        let binding = self.binding_for(request);
        let lookup = self.preparer.lookup(&request.plan)?;
        let LookupRows { wanted, chunks } = LookupRows::decode(&request.scan_rows)?;
        lookup.check(&wanted)?;
        self.resolve(&chunks.iter().map(|own| (own.id, own.last)).collect(), request).await?;
        let started = Instant::now();
        let rows = lookup.find(&wanted, &chunks, &binding, &self.context).await;
        let Some(rows) = rows.map_err(|error| rpc_error(&error))? else {
            return Ok((ExecuteReply::default(), None));
        };
        let metrics = self.measure(&binding, chunks.len() as u64, rows.num_rows() as u64, started);
        let due = prepare.and_then(|prepare| {
            // The access node tests the rows, too, and reports the errors of the condition.
            self.reservation_for(request, prepare, &rows)
                .inspect_err(|error| tracing::debug!(%error, "a lookup reserves nothing"))
                .ok()?
        });
        Ok((ExecuteReply { metrics: Some(metrics), ..encode_reply(&rows)? }, due))
    }

    fn binding_for(&self, request: &ExecuteRequest) -> Binding {
        Binding {
            store: Arc::clone(self.node.store()),
            snapshot: Csn(request.snapshot),
            own: own_rows(request),
            shortcuts: ScanShortcuts {
                bloom_filters: request.uses_bloom_filters,
                filter_cache: request.uses_filter_cache,
            },
            totals: Arc::default(),
        }
    }

    /// Counts a request that has read `chunks` and returned `rows`, and returns its metrics without a plan.
    fn measure(
        &self,
        binding: &Binding,
        chunks: u64,
        rows: u64,
        started: Instant,
    ) -> FragmentMetrics {
        let scanned = binding.totals.now();
        metrics::fragment_done(started.elapsed(), rows, scanned.bytes_read);
        FragmentMetrics {
            rows,
            elapsed_us: started.elapsed().as_micros() as u64,
            chunks,
            chunks_skipped: chunks.saturating_sub(binding.totals.chunks_opened()),
            segments: scanned.segments,
            segments_skipped: scanned.segments_skipped,
            blocks: scanned.blocks,
            blocks_skipped: scanned.blocks_skipped,
            bytes_read: scanned.bytes_read,
            bytes_skipped: scanned.bytes_skipped,
            extents_read: scanned.extents_read,
            extents_cached: scanned.extents_cached,
            temp_files: self.closed.files.swap(0, Ordering::Relaxed),
            temp_bytes: self.closed.bytes.swap(0, Ordering::Relaxed),
            plan: String::new(),
            keeps_shares: false,
        }
    }

    /// Asks the access node for the outcome of transactions that are pending in these chunks.
    async fn resolve(
        &self,
        chunks: &BTreeMap<ChunkId, Csn>,
        request: &ExecuteRequest,
    ) -> Result<(), RpcError> {
        if chunks.is_empty() {
            return Ok(());
        }
        let own = request.own_txn.map(TxnId::from);
        let store = self.node.store();
        let mut pending = store.pending(&chunks.keys().copied().collect::<Vec<_>>());
        pending.retain(|(txn, _)| Some(*txn) != own);
        let is_complete = || chunks.iter().all(|(chunk, last)| store.has_commits(*chunk, *last));
        if !needs_resolve(&pending, is_complete) {
            return Ok(());
        }
        let pending: Vec<PendingTxn> = pending
            .into_iter()
            .map(|(txn, age)| PendingTxn {
                txn: Some(txn.into()),
                age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
            })
            .collect();
        let mut meta = self.channels.meta(&request.access_rpc)?;
        let question = ResolveRequest { cluster: request.cluster.clone(), pending };
        let answer = meta.resolve(question).await?.into_inner();
        let decisions = answer.decisions.into_iter().map(Decision::try_from);
        let decisions: Vec<Decision> = decisions.collect::<Result<_, _>>()?;
        Ok(store.apply_decisions(decisions).await?)
    }
}

/// Sends rows, and returns their number.
async fn send_rows(
    stream: SendableRecordBatchStream,
    output: &mut ReplySender,
) -> Result<u64, RpcError> {
    let rows = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&rows);
    let schema = stream.schema();
    let batches = stream
        .inspect_ok(move |batch| {
            counter.fetch_add(batch.num_rows() as u64, Ordering::Relaxed);
        })
        .map_err(|error| Status::from(rpc_error(&error)).into());
    let mut messages = encode_batches(schema, batches.boxed(), MESSAGE_BYTES);
    while let Some(message) = messages.next().await {
        let message = message.map_err(encode_error)?;
        let (header, body) = (message.data_header, message.data_body);
        output.send(ExecuteReply { header, body, ..ExecuteReply::default() }).await;
    }
    Ok(rows.load(Ordering::Relaxed))
}

/// Returns true if a scan must ask about these pending transactions of others. If the replicas are complete up to the snapshot,
/// none of them is visible.
fn needs_resolve(pending: &[(TxnId, Duration)], is_complete: impl FnOnce() -> bool) -> bool {
    !pending.is_empty() && (pending.iter().any(|(_, age)| *age >= OVERDUE_AGE) || !is_complete())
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

#[tonic::async_trait]
impl Fragments for FragmentService {
    type ExecuteStream = ReplyStream;
    type TakeShareStream = ReplyStream;

    async fn take_share(
        &self,
        request: Request<TakeShareRequest>,
    ) -> Result<Response<ReplyStream>, Status> {
        let rows = self.runner.shares.take(&request.get_ref().ticket, request.get_ref().share)?;
        // The reader has a deadline, at which it drops the answer.
        let sending = move |mut output: ReplySender| async move {
            let sent = send_rows(rows, &mut output).await;
            output
                .finish(sent.map(|rows| FragmentMetrics { rows, ..FragmentMetrics::default() }))
                .await;
        };
        Ok(Response::new(ReplyStream::start(self.pool.handle(), sending).await?))
    }

    async fn execute(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let (request, runner) = (request.into_inner(), Arc::clone(&self.runner));
        runner.check(&request)?;
        let deadline =
            tokio::time::Instant::now() + Duration::from_millis(request.deadline_ms.into());
        let fragment = move |mut output: ReplySender| async move {
            let outcome =
                tokio::time::timeout_at(deadline, runner.run(&request, &mut output)).await;
            let outcome = outcome.unwrap_or_else(|_| Err(out_of_time()));
            let kept = outcome.as_ref().ok().and_then(|(_, kept)| kept.clone());
            output
                .finish(
                    outcome.map(|(metrics, _)| metrics).inspect_err(|_| metrics::fragment_failed()),
                )
                .await;
            if let Some(_shares) = kept {
                // The access node ends this task sooner, by dropping the answer.
                tokio::time::sleep_until(deadline).await;
            }
        };
        Ok(Response::new(ReplyStream::start(self.pool.handle(), fragment).await?))
    }

    async fn look_up(
        &self,
        request: Request<ExecuteRequest>,
    ) -> Result<Response<ExecuteReply>, Status> {
        let (request, runner) = (request.into_inner(), Arc::clone(&self.runner));
        runner.check(&request)?;
        let limit = Duration::from_millis(request.deadline_ms.into());
        let lookup = async move {
            let reply = tokio::time::timeout(limit, runner.look_up(request)).await;
            reply.unwrap_or_else(|_| Err(out_of_time()))
        };
        let reply = self.pool.run(lookup).await;
        let reply = reply.map_err(|error| RpcError::new(Code::Unavailable, error))?;
        let (mut reply, due) = reply.inspect_err(|_| metrics::fragment_failed())?;
        if let Some(due) = due {
            let (prepared, found) = Box::pin(due.make(&self.runner.node)).await;
            reply.prepared = prepared;
            reply.found = Some(found);
        }
        Ok(Response::new(reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_asks_only_about_a_missing_commit_or_an_overdue_transaction() {
        let [young, overdue] = [Duration::ZERO, OVERDUE_AGE].map(|age| (TxnId::default(), age));
        assert!(!needs_resolve(&[], || false));
        assert!(!needs_resolve(&[young], || true));
        assert!(needs_resolve(&[young], || false));
        assert!(needs_resolve(&[young, overdue], || true));
    }
}
