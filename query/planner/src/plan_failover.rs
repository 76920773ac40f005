//! Plans a query again at the same snapshot, as long as none of its rows has been returned.
//!
//! | Cause | The next run |
//! |---|---|
//! | a fragment that no single replica can take over loses its node | avoids that node |
//! | a broadcast is larger than its estimate | joins on the access node |
//! | a node is out of memory | waits until no other large query runs |
//! | the [first chunks](crate::first_chunks) have too few rows | reads more of them |

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use datafusion::{
    error::DataFusionError, execution::SendableRecordBatchStream, logical_expr::LogicalPlan,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use hypertide_distributed::{AttemptTerms, PlanAttempt, Queueing, rpc_error};
use hypertide_proto::error::Code;
use hypertide_runtime::Error;

use super::{
    catalog_function::calls_catalog_function, context::QueryContext, first_chunks::first_chunks_of,
};

/// Size of the first rows that a query with such a fragment holds back. Otherwise the rows of the fastest node would rule
/// out another plan.
const HELD_BYTES_MAX: usize = 1 << 20;
/// Further runs after a lack of memory. Queries that have left the queue, and those of other access nodes, can spoil the first.
const LONE_RUNS_MAX: u8 = 2;
/// Factor between the chunks of two runs.
const CHUNKS_GROWTH: usize = 16;

/// Planning and start of a query.
pub(super) type QueryStart = BoxFuture<'static, Result<SendableRecordBatchStream, Error>>;

type HeldRows = Vec<Result<RecordBatch, DataFusionError>>;

/// Returns the terms of a query's first run.
pub(super) fn first_terms(plan: &LogicalPlan) -> AttemptTerms {
    match calls_catalog_function(plan) {
        true => AttemptTerms::default(),
        false => AttemptTerms {
            queueing: Queueing::ByEstimate,
            first_chunks: first_chunks_of(plan),
            avoids_exchanges: false,
        },
    }
}

/// Returns the context for [`run_with_failover`].
pub(super) fn first_attempt(ctx: &QueryContext, terms: AttemptTerms) -> QueryContext {
    ctx.with_attempt(PlanAttempt::new(BTreeSet::new(), terms))
}

/// Returns the rows of the query that `start` plans and starts.
pub(super) async fn run_with_failover(
    mut ctx: QueryContext,
    mut start: impl FnMut(QueryContext) -> QueryStart + Send + 'static,
) -> Result<SendableRecordBatchStream, Error> {
    let mut rows = start(ctx.clone()).await?;
    let schema = rows.schema();
    let beginning = async move {
        loop {
            let attempt = &ctx.statement().attempt;
            let mut rest = rows.fuse();
            let held = hold_first_rows(&mut rest, attempt).await;
            let without_nodes = attempt.close().filter(|_| !rest.is_done());
            let changed = next_terms(attempt, &held)
                .map(|terms| PlanAttempt::new(attempt.avoided_nodes().clone(), terms));
            let Some(next) = changed.or(without_nodes) else {
                return Ok::<_, DataFusionError>(stream::iter(held).chain(rest));
            };
            // Frees the memory of the failed plan.
            drop((held, rest));
            tracing::debug!(avoided = ?next.avoided_nodes(), terms = ?next.terms, "planning a query again");
            ctx = ctx.with_attempt(next);
            rows = start(ctx.clone()).await?;
        }
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(beginning).try_flatten())))
}

async fn hold_first_rows(
    rows: &mut stream::Fuse<SendableRecordBatchStream>,
    attempt: &PlanAttempt,
) -> HeldRows {
    let (mut held, mut bytes) = (Vec::new(), 0);
    while let Some(next) = rows.next().await {
        let is_enough = match &next {
            Ok(batch) if batch.num_rows() == 0 => continue,
            Ok(batch) => {
                // A batch may have rows but no columns.
                bytes += batch.get_array_memory_size().max(batch.num_rows());
                (bytes >= HELD_BYTES_MAX || !attempt.is_fragile()) && !attempt.has_omitted_chunks()
            }
            Err(_) => true,
        };
        held.push(next);
        if is_enough {
            break;
        }
    }
    held
}

/// Returns the terms of another run if this one lacked memory or chunks.
fn next_terms(attempt: &PlanAttempt, held: &HeldRows) -> Option<AttemptTerms> {
    let mut terms = attempt.terms;
    if let Some(Err(error)) = held.last() {
        terms.queueing = match terms.queueing {
            Queueing::ByEstimate => Queueing::Alone(1),
            Queueing::Alone(runs @ ..LONE_RUNS_MAX) => Queueing::Alone(runs + 1),
            Queueing::Alone(_) | Queueing::Exempt => return None,
        };
        return (rpc_error(error).code == Code::Overloaded).then_some(terms);
    }
    let first = terms.first_chunks.as_mut().filter(|_| attempt.has_omitted_chunks())?;
    let counted = held
        .iter()
        .flatten()
        .filter(|rows| !first.is_extreme || rows.columns().iter().all(|own| own.null_count() == 0));
    let lacks_rows = counted.map(RecordBatch::num_rows).sum::<usize>() < first.rows;
    first.count *= CHUNKS_GROWTH;
    lacks_rows.then_some(terms)
}
