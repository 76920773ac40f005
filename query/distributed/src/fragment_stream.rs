//! Runs a fragment on one data node, and on other replicas if that node fails.
//!
//! If a node fails, its chunks are read from other replicas at the same snapshot, and the client notices nothing. If a
//! node is slow or silent before any of its rows were returned, a second replica runs the same fragment in parallel
//! (`hedge.rs`). No row is returned twice: either the response is buffered until it is complete (`answer_buffer.rs`),
//! or, for rows of a scan, every returned row is remembered (`resume.rs`). Large scans are requested in pieces, which
//! bounds the memory for that. If no replica can take the fragment over, the query is planned again (`plan_attempt.rs`).

use std::{
    collections::BTreeMap,
    fmt,
    future::pending,
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    common::internal_datafusion_err,
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        ExecutionPlan,
        aggregates::{AggregateExec, AggregateMode},
        coalesce_partitions::CoalescePartitionsExec,
        filter::FilterExec,
        joins::HashJoinExec,
        metrics::{Count, MetricBuilder},
        projection::ProjectionExec,
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::NodeId,
};
use hypertide_runtime::statistics::IndexCounters;

use super::{
    ChunkScanExec, RemoteFragmentExec, StatementContext,
    exchange::ReceivedRowsExec,
    failover::{
        answer_buffer::{AnswerBuffer, BufferedAnswer, Keep, Rows},
        error_class::{other_node_may_do, sql_error},
        hedge::{Slow, silent, slow},
        resume::{Known, PassedOn},
    },
    request::{NodeReport, send},
    route::{Fragment, ScanChunk},
    template::EncodedFragment,
};

/// Target number of scan rows per piece; a piece is at least one chunk.
const PIECE_ROWS: u64 = 4 << 20;

/// Kind of a fragment's output, which decides how to resume it on another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gives {
    /// Individual rows of the scan, in no order.
    Rows,
    /// Rows of the scan in a defined order.
    Sorted,
    /// Rows computed from several rows, or a selection that depends on the replica.
    Made,
}

/// Determines the kind of a plan's output. Only [`Gives::Made`] may differ between replicas of the same chunks.
fn given_by(plan: &Arc<dyn ExecutionPlan>) -> Gives {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return if scan.spec().gives_all() { Gives::Rows } else { Gives::Made };
    }
    if let Some(received) = plan.downcast_ref::<ReceivedRowsExec>() {
        return if received.shares.is_empty() { Gives::Rows } else { Gives::Made };
    }
    if plan.fetch().is_some() {
        return Gives::Made;
    }
    let children = plan.children();
    if plan.is::<HashJoinExec>()
        && children
            .iter()
            .all(|side| given_by(side) == Gives::Rows || lists_reference_keys(side, false))
    {
        return Gives::Rows;
    }
    let [input] = children.as_slice() else { return Gives::Made };
    let sorts = plan.is::<SortExec>() || plan.is::<SortPreservingMergeExec>();
    match given_by(input) {
        Gives::Rows | Gives::Sorted if sorts => Gives::Sorted,
        given if passes_rows(plan) => given,
        _ => Gives::Made,
    }
}

/// Returns true if a plan gives the same rows on every replica.
pub(super) fn is_repeatable(plan: &Arc<dyn ExecutionPlan>) -> bool {
    given_by(plan) != Gives::Made || lists_reference_keys(plan, false)
}

/// Returns true for the distinct values of a reference table, as IN needs them. `is_distinct` is true below the operator that finds them.
fn lists_reference_keys(plan: &Arc<dyn ExecutionPlan>, is_distinct: bool) -> bool {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return is_distinct && scan.spec().time.is_none() && scan.spec().limit.is_none();
    }
    let ([input], None) = (&plan.children()[..], plan.fetch()) else { return false };
    if let Some(groups) = plan.downcast_ref::<AggregateExec>() {
        let is_complete = is_distinct || *groups.mode() != AggregateMode::Partial;
        return is_complete
            && groups.aggr_expr().is_empty()
            && groups.limit_options().is_none()
            && lists_reference_keys(input, true);
    }
    passes_rows(plan) && lists_reference_keys(input, is_distinct)
}

fn passes_rows(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<FilterExec>() || plan.is::<ProjectionExec>() || plan.is::<CoalescePartitionsExec>()
}

/// Part of a fragment that is requested separately, with its position among the fragments and pieces.
#[derive(Clone, Debug)]
struct Piece {
    fragment: Fragment,
    gives: Gives,
    partition: usize,
    number: usize,
}

impl Piece {
    /// Returns true if every chunk has another replica.
    fn replicated(&self) -> bool {
        self.fragment.chunks.iter().all(|chunk| chunk.replicas.len() > 1)
    }
}

/// Splits chunks into groups of at most `rows` rows; a larger chunk is a group of its own.
fn groups(chunks: &[ScanChunk], rows: u64) -> Vec<Vec<ScanChunk>> {
    let mut groups: Vec<Vec<ScanChunk>> = Vec::new();
    let mut held = u64::MAX;
    for chunk in chunks {
        held = held.saturating_add(chunk.rows);
        if held > rows {
            groups.push(Vec::new());
            held = chunk.rows;
        }
        if let Some(group) = groups.last_mut() {
            group.push(chunk.clone());
        }
    }
    groups
}

impl RemoteFragmentExec {
    /// Runs one node's part of the fragment, piece by piece.
    pub(super) fn run(
        self: Arc<Self>,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let schema = self.schema();
        let pieces = self.pieces(partition)?;
        let statement = StatementContext::of(context.session_config())?;
        if pieces.iter().any(|piece| self.is_fragile(&piece.fragment, &statement)) {
            statement.attempt.mark_fragile();
        }
        let database = statement.snapshot.image.catalog.database_id();
        let statistics = Arc::clone(&statement.statistics);
        let mut indexed = None;
        for spec in self.scans().iter().map(|scan| scan.spec()) {
            let names: Vec<String> = spec.used_indexes().into_iter().map(str::to_owned).collect();
            if partition == 0 && !self.is_frozen {
                statistics.count_in_table(database, spec.table, |table| table.scans += 1);
                statistics.count_in_indexes(
                    database,
                    spec.table,
                    &names,
                    IndexCounters { scans: 1, rows: 0 },
                );
            }
            indexed.get_or_insert((spec.table, names));
        }
        let rows = stream::iter(pieces).then(move |piece| {
            let (fragment, context) = (Arc::clone(&self), Arc::clone(&context));
            fragment.run_piece(piece, context)
        });
        // The rows of a join count for its first table.
        let rows = rows.try_flatten().inspect_ok(move |rows| {
            let counts = IndexCounters { scans: 0, rows: rows.num_rows() as u64 };
            indexed.iter().for_each(|(table, names)| {
                statistics.count_in_indexes(database, *table, names, counts)
            });
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
    }

    fn pieces(&self, partition: usize) -> Result<Vec<Piece>> {
        let whole = self
            .fragments()
            .get(partition)
            .ok_or_else(|| internal_datafusion_err!("there is no fragment {partition}"))?;
        let gives = given_by(self.inner());
        let groups = match gives {
            Gives::Rows if self.is_divisible() => groups(&whole.chunks, PIECE_ROWS),
            Gives::Rows | Gives::Sorted | Gives::Made => vec![whole.chunks.clone()],
        };
        let piece = |(number, chunks)| {
            let fragment = Fragment { node: whole.node, chunks };
            Piece { fragment, gives, partition, number }
        };
        Ok(groups.into_iter().enumerate().map(piece).collect())
    }

    /// Runs a piece, and also on other replicas if its node fails or is slow before any row was returned.
    async fn run_piece(
        self: Arc<Self>,
        piece: Piece,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let statement = StatementContext::of(context.session_config())?;
        let node = piece.fragment.node;
        for scan in self.scans() {
            for filter in &scan.spec().key_filters {
                filter.complete().await;
            }
        }
        let plan = self.encode(&piece.fragment)?;
        let began = Instant::now();
        let mut opening = pin!(self.ask(&statement, &piece, plan, &context));
        let may_race = statement.hedged && (piece.replicated() || statement.attempt.is_fragile());
        let slow = async {
            match (may_race, self.rival()) {
                (false, _) => pending().await,
                (true, false) => slow(&statement, node).await,
                (true, true) => silent(&statement, node).await,
            }
        };
        let slow = tokio::select! {
            biased;
            kept = &mut opening => {
                statement.latencies.answered(began.elapsed());
                return self.pass_on(&piece, kept, &context);
            }
            slow = slow => slow,
        };
        if slow == Slow::Silent {
            self.avoid(&statement, node, &"it does not respond");
        }
        let Some(other) = self.elsewhere(&piece.fragment, slow) else {
            return tokio::select! {
                biased;
                kept = opening => self.pass_on(&piece, kept, &context),
                error = self.abandon_if_silent(&piece, slow, &statement) => Err(error),
            };
        };
        tracing::debug!(
            node = self.node_name(node),
            ?slow,
            "sending the fragment to a second replica"
        );
        let mut rival = pin!(first_of(other, Arc::clone(&context)));
        tokio::select! {
            biased;
            kept = &mut opening => match kept {
                Err(error) if other_node_may_do(&error) && error.code != Code::Version => {
                    self.note_failure(&statement, node, &error);
                    rival.await
                }
                kept => self.pass_on(&piece, kept, &context),
            },
            rows = &mut rival => match rows {
                Ok(rows) => Ok(rows),
                // The second replica failed, too, so the first node's response counts.
                Err(_) => tokio::select! {
                    biased;
                    kept = opening => self.pass_on(&piece, kept, &context),
                    error = self.abandon_if_silent(&piece, slow, &statement) => Err(error),
                },
            },
        }
    }

    /// Runs the fragment for one share of an exchange, and buffers the whole answer. No other node can take over, since the share is gone.
    pub(super) async fn run_share(
        self: Arc<Self>,
        partition: usize,
        node: NodeId,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let statement = StatementContext::of(context.session_config())?;
        let piece = Piece {
            fragment: Fragment { node, chunks: Vec::new() },
            gives: Gives::Made,
            partition,
            number: 0,
        };
        let plan = self.encode(&piece.fragment)?;
        let kept = tokio::select! {
            biased;
            kept = self.ask(&statement, &piece, plan, &context) => kept,
            _ = silent(&statement, node) => Err(RpcError::new(Code::Unavailable, "the data node does not respond")),
        };
        let kept = kept.map_err(|error| sql_error(self.node_name(node), error))?;
        self.pass_on(&piece, Ok(kept), &context)
    }

    /// Resolves when a slow node is silent and a plan without it will follow, which may never happen.
    async fn abandon_if_silent(
        &self,
        piece: &Piece,
        slow: Slow,
        statement: &StatementContext,
    ) -> DataFusionError {
        let node = piece.fragment.node;
        if slow == Slow::Late {
            silent(statement, node).await;
            self.avoid(statement, node, &"it does not respond");
        }
        if !self.request_new_plan(&piece.fragment, statement) {
            pending::<()>().await;
        }
        sql_error(
            self.node_name(node),
            RpcError::new(Code::Unavailable, "the data node does not respond"),
        )
    }

    /// Sends the plan to the node and buffers as much of the response as necessary.
    async fn ask(
        &self,
        statement: &StatementContext,
        piece: &Piece,
        plan: EncodedFragment,
        context: &TaskContext,
    ) -> Result<BufferedAnswer, RpcError> {
        let place = Place { reports: self.reports().clone(), at: (piece.partition, piece.number) };
        let rows = send(
            statement,
            &self.with_references(&piece.fragment),
            plan,
            place,
            self.open_answers.clone(),
        )
        .await?;
        let keep = match piece.gives {
            _ if !piece.replicated() => Keep::Little,
            Gives::Made => Keep::Whole,
            Gives::Rows | Gives::Sorted => Keep::Beginning,
        };
        let metrics = (self.metric_set(), piece.partition);
        AnswerBuffer::new(keep, &self.schema(), context, metrics).gather(rows).await
    }

    /// Returns the rows of a node, or those of other replicas if the node failed and they may succeed.
    fn pass_on(
        self: &Arc<Self>,
        piece: &Piece,
        kept: Result<BufferedAnswer, RpcError>,
        context: &Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let (schema, statement) = (self.schema(), StatementContext::of(context.session_config())?);
        let BufferedAnswer { rows, rest } = match kept {
            Ok(kept) => kept,
            Err(error) => return self.replace(piece, error, &statement, context),
        };
        let output = MetricBuilder::new(self.metric_set()).output_rows(piece.partition);
        let resumes = rest.is_some() && piece.gives != Gives::Made && piece.replicated();
        let passed = resumes.then(|| PassedOn::new(context.memory_pool()));
        let rows = rows.chain(stream::iter(rest).flatten()).boxed();
        let from = Source::Node { rows, passed };
        let passing = Passing {
            fragment: Arc::clone(self),
            piece: piece.clone(),
            statement,
            context: Arc::clone(context),
            output,
            from,
        };
        let rows = stream::try_unfold(passing, |mut passing| async move {
            Ok(passing.next().await?.map(|batch| (batch, passing)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
    }

    /// Reads from other replicas instead of a failed node. Returns the node's error if that cannot help.
    fn replace(
        &self,
        piece: &Piece,
        error: RpcError,
        statement: &StatementContext,
        context: &Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let node = piece.fragment.node;
        if other_node_may_do(&error) {
            self.note_failure(statement, node, &error);
            if error.code == Code::Version && !self.is_frozen {
                // The node stays a source of rows: during an upgrade, the other replica may be restarting.
                return self.run_locally(&piece.fragment, context);
            }
            if let Some(plan) = self.elsewhere(&piece.fragment, Slow::Silent) {
                return plan.execute(0, Arc::clone(context));
            }
            self.request_new_plan(&piece.fragment, statement);
        }
        Err(sql_error(self.node_name(node), error))
    }

    /// Makes other statements avoid a failed node, unless the failure concerns this snapshot only.
    fn note_failure(&self, statement: &StatementContext, node: NodeId, error: &RpcError) {
        // Other statements read other snapshots.
        if !matches!(error.code, Code::SnapshotTooOld | Code::Stale) {
            self.avoid(statement, node, error);
        }
    }

    /// Makes statements avoid a node for a while, and logs it unless the node is avoided already.
    fn avoid(&self, statement: &StatementContext, node: NodeId, why: &dyn fmt::Display) {
        if statement.suspects.add(node) {
            tracing::info!("avoiding data node {} for reads: {why}", self.node_name(node));
        }
    }
}

/// A response on its way to the operator above.
struct Passing {
    fragment: Arc<RemoteFragmentExec>,
    piece: Piece,
    statement: Arc<StatementContext>,
    context: Arc<TaskContext>,
    output: Count,
    from: Source,
}

/// Source of the rows.
enum Source {
    /// The data node that was asked first.
    Node {
        rows: Rows,
        /// Rows returned so far; `None` if no other replica can take over.
        passed: Option<PassedOn>,
    },
    /// Other replicas, after the first node failed.
    Elsewhere { rows: SendableRecordBatchStream, known: Known },
}

impl Passing {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        let batch = match &mut self.from {
            Source::Elsewhere { rows, known } => {
                next_unknown(rows, known, self.fragment.node_name(self.piece.fragment.node)).await
            }
            Source::Node { .. } => match self.next_of_node().await {
                Some(Ok(batch)) => Ok(Some(self.remember(batch)?)),
                None => Ok(None),
                Some(Err(error)) => self.resume(error).await,
            },
        };
        if let Ok(Some(batch)) = &batch {
            self.output.add(batch.num_rows());
        }
        batch
    }

    /// Returns the node's next rows. If other replicas can take over, a silent node counts as an error.
    async fn next_of_node(&mut self) -> Option<Result<RecordBatch, RpcError>> {
        let Source::Node { rows, passed } = &mut self.from else { return None };
        if passed.is_none() {
            return rows.next().await;
        }
        tokio::select! {
            biased;
            next = rows.next() => next,
            _ = silent(&self.statement, self.piece.fragment.node) => {
                Some(Err(RpcError::new(Code::Unavailable, "the data node stopped responding")))
            }
        }
    }

    /// Remembers returned rows, as long as there is memory for them.
    fn remember(&mut self, batch: RecordBatch) -> Result<RecordBatch> {
        if let Source::Node { passed, .. } = &mut self.from
            && let Some(rows) = passed
            && let Err(error) = rows.add(&batch)
        {
            tracing::info!("another replica can no longer take over this fragment: {error}");
            *passed = None;
        }
        Ok(batch)
    }

    /// Continues on other replicas after the node failed.
    async fn resume(&mut self, mut error: RpcError) -> Result<Option<RecordBatch>> {
        let Source::Node { passed, .. } = &mut self.from else { return Ok(None) };
        let Some(passed) = passed.take() else {
            if other_node_may_do(&error) {
                self.fragment.request_new_plan(&self.piece.fragment, &self.statement);
                if self.piece.gives != Gives::Made && self.piece.replicated() {
                    error
                        .message
                        .push_str("; the scan was too long for another replica to continue it");
                    error.ends_long_scan = true;
                }
            }
            let name = self.fragment.node_name(self.piece.fragment.node);
            return Err(sql_error(name, error));
        };
        let (piece, statement) = (&self.piece, &self.statement);
        let mut rows = self.fragment.replace(piece, error, statement, &self.context)?;
        let mut known = passed.into_known();
        let name = self.fragment.node_name(piece.fragment.node);
        let next = next_unknown(&mut rows, &mut known, name).await;
        self.from = Source::Elsewhere { rows, known };
        next
    }
}

/// Returns the next rows that were not returned before. At the end, the replicas must have held every row that `node`
/// returned.
async fn next_unknown(
    rows: &mut SendableRecordBatchStream,
    known: &mut Known,
    node: &str,
) -> Result<Option<RecordBatch>> {
    while let Some(batch) = rows.next().await.transpose()? {
        let batch = known.without(&batch)?;
        if batch.num_rows() > 0 {
            return Ok(Some(batch));
        }
    }
    match known.left() {
        0 => Ok(None),
        left => {
            let message =
                format_args!("other replicas lack {left} of the rows that this node returned");
            Err(sql_error(node, RpcError::new(Code::Damaged, message)))
        }
    }
}

/// Runs a plan of one partition and returns its rows once the first batch has arrived.
async fn first_of(
    plan: Arc<dyn ExecutionPlan>,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let mut rows = plan.execute(0, context)?;
    let first = rows.next().await.transpose()?;
    let schema: SchemaRef = rows.schema();
    let rest = first.is_some().then_some(rows);
    let rows = stream::iter(first.map(Ok)).chain(stream::iter(rest).flatten());
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
}

/// Metrics of a plan's pieces, by fragment and piece; for EXPLAIN ANALYZE.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports(Arc<Mutex<BTreeMap<(usize, usize), NodeReport>>>);

impl Reports {
    /// Returns the current sum over the pieces of a fragment.
    pub(super) fn of(&self, partition: usize) -> Option<NodeReport> {
        let reports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let pieces = reports.range((partition, 0)..=(partition, usize::MAX));
        pieces.map(|(_, report)| report.clone()).reduce(NodeReport::and)
    }
}

/// Place for the metrics of one piece.
#[derive(Clone, Debug)]
pub(super) struct Place {
    reports: Reports,
    at: (usize, usize),
}

impl Place {
    /// Stores the current metrics of the piece.
    pub(super) fn put(&self, report: NodeReport) {
        let mut reports = self.reports.0.lock().unwrap_or_else(PoisonError::into_inner);
        reports.insert(self.at, report);
    }
}

#[cfg(test)]
mod tests {
    use hypertide_proto::ids::{ChunkId, Csn};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn pieces_are_all_chunks_in_their_order(
            rows in prop::collection::vec(0..100_u64, 0..30),
            most in 1..200_u64,
        ) {
            let chunk = |(id, rows): (usize, &u64)| ScanChunk {
                id: ChunkId(id as u64),
                time: None,
                bucket: None,
                replicas: vec![NodeId(1)],
                rows: *rows,
                last: Csn(0),
            };
            let chunks: Vec<ScanChunk> = rows.iter().enumerate().map(chunk).collect();
            let groups = groups(&chunks, most);
            prop_assert_eq!(groups.concat(), chunks);
            let held = |group: &[ScanChunk]| group.iter().map(|chunk| chunk.rows).sum::<u64>();
            for (at, group) in groups.iter().enumerate() {
                prop_assert!(!group.is_empty());
                prop_assert!(held(group) <= most || group.len() == 1);
                if let Some(next) = groups.get(at + 1).and_then(|next| next.first()) {
                    prop_assert!(held(group) + next.rows > most, "it would have had room");
                }
            }
        }
    }
}
