//! Sends a fragment to one data node and decodes the response into record batches.

use std::{sync::Arc, time::Instant};

use arrow_flight::{FlightData, decode::FlightRecordBatchStream, error::FlightError};
use futures::{
    Stream, StreamExt, TryStreamExt as _,
    stream::{self, BoxStream},
};
use hypertide_meta::catalog::DatabaseId;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::TableId,
    wire::query::{ExecuteReply, ExecuteRequest, FragmentMetrics, OwnParts},
};
use hypertide_runtime::statistics::NodeStatistics;
use tonic::{Status, Streaming};

use super::{
    StatementContext, exchange::coordinator::OpenAnswers, failover::answer_buffer::Rows,
    fragment_stream::Place, route::Fragment, template::EncodedFragment,
};

/// Metrics of one node for a fragment or a piece of it.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// Bytes received.
    pub bytes: u64,
    /// Time from the request to the last message, in microseconds.
    pub elapsed_us: u64,
    /// Metrics that the node sent with its last message.
    pub node: Option<FragmentMetrics>,
}

impl NodeReport {
    /// Adds the metrics of another piece.
    pub(super) fn and(self, next: Self) -> Self {
        Self {
            bytes: self.bytes + next.bytes,
            elapsed_us: self.elapsed_us + next.elapsed_us,
            node: self.node.zip(next.node).map(|(one, other)| sum(one, other)),
        }
    }
}

fn sum(one: FragmentMetrics, other: FragmentMetrics) -> FragmentMetrics {
    FragmentMetrics {
        rows: one.rows + other.rows,
        elapsed_us: one.elapsed_us + other.elapsed_us,
        chunks: one.chunks + other.chunks,
        segments: one.segments + other.segments,
        segments_skipped: one.segments_skipped + other.segments_skipped,
        blocks_skipped: one.blocks_skipped + other.blocks_skipped,
        bytes_read: one.bytes_read + other.bytes_read,
        plan: one.plan + "\n" + &other.plan,
        chunks_skipped: one.chunks_skipped + other.chunks_skipped,
        blocks: one.blocks + other.blocks,
        bytes_skipped: one.bytes_skipped + other.bytes_skipped,
        extents_read: one.extents_read + other.extents_read,
        extents_cached: one.extents_cached + other.extents_cached,
        temp_files: one.temp_files + other.temp_files,
        temp_bytes: one.temp_bytes + other.temp_bytes,
        keeps_shares: false,
    }
}

/// Sends a plan to the node of a fragment and returns its rows as a stream.
pub(super) async fn send(
    statement: &StatementContext,
    fragment: &Fragment,
    plan: EncodedFragment,
    place: Place,
    keeper: Option<OpenAnswers>,
) -> Result<Rows, RpcError> {
    let started = Instant::now();
    let deadline = tokio::time::Instant::from_std(statement.deadline);
    let image = &statement.snapshot.image;
    let node = image.catalog.data_node(fragment.node).ok_or_else(|| {
        RpcError::new(Code::NotFound, format_args!("data node {} does not exist", fragment.node))
    })?;
    let answer = open(statement, (fragment, &node.rpc), plan, deadline).await?;
    let messages = messages_until(whole_answer(answer, keeper), deadline);
    let mut report = NodeReport::default();
    let statistics = Arc::clone(&statement.statistics);
    let database = image.catalog.database_id();
    // The figures of a join count for the table whose chunks the fragment was made for.
    let table = fragment
        .chunks
        .first()
        .and_then(|chunk| image.catalog.chunk(chunk.id))
        .map(|chunk| chunk.table);
    let data = messages.filter_map(move |message| {
        let data = message.map_err(|status| FlightError::Tonic(Box::new(status))).map(|message| {
            report.bytes += (message.header.len() + message.body.len()) as u64;
            report.elapsed_us = started.elapsed().as_micros() as u64;
            if let Some(metrics) = &message.metrics {
                count_reads(&statistics, database, table, metrics);
            }
            report.node = message.metrics.or(report.node.take());
            place.put(report.clone());
            if message.header.is_empty() && message.body.is_empty() {
                return None;
            }
            let data = FlightData::new();
            Some(data.with_data_header(message.header).with_data_body(message.body))
        });
        futures::future::ready(data.transpose())
    });
    let rows = FlightRecordBatchStream::new_from_flight_data(data.boxed());
    Ok(rows.map(|batch| batch.map_err(flight_error)).boxed())
}

/// Adds the work of a data node to the statistics. The reader of an exchange has no table.
pub(super) fn count_reads(
    statistics: &NodeStatistics,
    database: DatabaseId,
    table: Option<TableId>,
    metrics: &FragmentMetrics,
) {
    if let Some(table) = table {
        statistics.count_in_table(database, table, |table| {
            table.rows_read += metrics.rows;
            table.blocks_read += metrics.extents_read;
            table.blocks_cached += metrics.extents_cached;
        });
    }
    if metrics.temp_files > 0 {
        statistics.count_temp_files(database, metrics.temp_files, metrics.temp_bytes);
    }
}

/// Sends a plan to a node and opens the response. If the direct connection turns out to be cut, the call is repeated
/// once through another access node, since this node may have the only replica.
async fn open(
    statement: &StatementContext,
    (fragment, address): (&Fragment, &str),
    plan: EncodedFragment,
    deadline: tokio::time::Instant,
) -> Result<Streaming<ExecuteReply>, RpcError> {
    let mut client = statement.channels.fragments(address)?;
    let mut ask = async || {
        let request = request(statement, fragment, plan.clone())?;
        let asked = async {
            await_own_parts(statement, fragment).await;
            client.execute(request).await
        };
        let answer = tokio::time::timeout_at(deadline, asked).await.map_err(|_| out_of_time())?;
        Ok(answer?.into_inner())
    };
    let direct = !statement.channels.goes_around(address);
    match ask().await {
        Err(_) if direct && statement.channels.goes_around(address) => ask().await,
        answer => answer,
    }
}

/// Waits for the parts of the statement's transaction that are still on their way to the node of a fragment.
pub(super) async fn await_own_parts(statement: &StatementContext, fragment: &Fragment) {
    let Some(own) = &statement.snapshot.own else { return };
    for chunk in &fragment.chunks {
        if let Some(parts) = own.in_transit(chunk.id, fragment.node) {
            Box::pin(parts.hurry()).await;
        }
    }
}

pub(super) fn request(
    statement: &StatementContext,
    fragment: &Fragment,
    plan: EncodedFragment,
) -> Result<ExecuteRequest, RpcError> {
    let cluster = statement.catalog.cluster().ok_or_else(|| {
        RpcError::new(Code::Unavailable, "this node has not joined a cluster yet")
    })?;
    let left = statement.deadline.saturating_duration_since(Instant::now());
    let own = statement.snapshot.own.as_ref();
    let own_parts = own.into_iter().flat_map(|own| {
        fragment
            .chunks
            .iter()
            .map(|chunk| OwnParts { chunk: chunk.id.0, parts: own.of_chunk(chunk.id).parts })
    });
    Ok(ExecuteRequest {
        cluster: cluster.0.to_vec().into(),
        snapshot: statement.snapshot.csn.0,
        own_txn: own.map(|own| own.txn().into()),
        own_parts: own_parts.collect(),
        plan_version: plan.version,
        plan: plan.plan,
        scan_rows: plan.scan_rows,
        access_rpc: statement.catalog.rpc(),
        deadline_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        trace: statement.trace.clone(),
        reports_plan: statement.recorder.is_some(),
        uses_bloom_filters: statement.shortcuts.bloom_filters,
        uses_filter_cache: statement.shortcuts.filter_cache,
        ..ExecuteRequest::default()
    })
}

/// Returns the messages of an answer, and an error if it ends before its metrics. One that must stay open goes to `keeper`.
pub(crate) fn whole_answer(
    answer: Streaming<ExecuteReply>,
    keeper: Option<OpenAnswers>,
) -> BoxStream<'static, Result<ExecuteReply, Status>> {
    let messages = stream::try_unfold(Some((answer, keeper, false)), |state| async move {
        let Some((mut answer, keeper, is_whole)) = state else { return Ok(None) };
        match (answer.message().await?, keeper) {
            (Some(last), Some(keeper)) if last.metrics.is_some() => {
                keeper.keep(answer);
                Ok(Some((last, None)))
            }
            (Some(message), keeper) => {
                let is_whole = message.metrics.is_some();
                Ok(Some((message, Some((answer, keeper, is_whole)))))
            }
            (None, _) if is_whole => Ok(None),
            (None, _) => {
                Err(RpcError::new(Code::Unavailable, "the answer of the data node ended early")
                    .into())
            }
        }
    });
    messages.boxed()
}

/// Returns the messages, with an error if the next one does not arrive before the deadline.
fn messages_until(
    messages: BoxStream<'static, Result<ExecuteReply, Status>>,
    deadline: tokio::time::Instant,
) -> impl Stream<Item = Result<ExecuteReply, Status>> + Send {
    stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        match tokio::time::timeout_at(deadline, messages.try_next()).await {
            Ok(Ok(Some(message))) => Some((Ok(message), Some(messages))),
            Ok(Ok(None)) => None,
            Ok(Err(status)) => Some((Err(status), None)),
            Err(_) => Some((Err(out_of_time().into()), None)),
        }
    })
}

pub(super) fn out_of_time() -> RpcError {
    RpcError::new(Code::DeadlineExceeded, "the data node did not answer in time")
}

pub(crate) fn flight_error(error: FlightError) -> RpcError {
    match error {
        FlightError::Tonic(status) => RpcError::from(*status),
        other => RpcError::new(Code::Internal, other),
    }
}
