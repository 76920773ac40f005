//! Plans a query again, at the same snapshot, when a fragment that no single replica can take over loses its node.

use std::collections::BTreeSet;

use datafusion::{
    error::DataFusionError, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use hypertide_distributed::PlanAttempt;
use hypertide_runtime::Error;

use super::context::QueryContext;

/// Size of the first rows that a query with such a fragment holds back. Otherwise the rows of the fastest node would rule
/// out another plan.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Planning and start of a query.
pub(super) type QueryStart = BoxFuture<'static, Result<SendableRecordBatchStream, Error>>;

/// Returns the rows of the query that `start` plans and starts. Calls it again at most once for each failed data node.
pub(super) async fn run_with_failover(
    ctx: &QueryContext,
    mut start: impl FnMut(QueryContext) -> QueryStart + Send + 'static,
) -> Result<SendableRecordBatchStream, Error> {
    let mut ctx = ctx.with_attempt(PlanAttempt::new(BTreeSet::new()));
    let mut rows = start(ctx.clone()).await?;
    let schema = rows.schema();
    let beginning = async move {
        loop {
            let attempt = &ctx.statement().attempt;
            let mut rest = rows.fuse();
            let mut held = Vec::new();
            let mut bytes = 0;
            while let Some(next) = rest.next().await {
                let is_enough = match &next {
                    Ok(batch) if batch.num_rows() == 0 => continue,
                    Ok(batch) => {
                        // A batch may have rows but no columns.
                        bytes += batch.get_array_memory_size().max(batch.num_rows());
                        bytes >= HELD_BYTES_MAX || !attempt.is_fragile()
                    }
                    Err(_) => true,
                };
                held.push(next);
                if is_enough {
                    break;
                }
            }
            let Some(next) = attempt.close().filter(|_| !rest.is_done()) else {
                return Ok::<_, DataFusionError>(stream::iter(held).chain(rest));
            };
            // Frees the memory of the failed plan.
            drop((held, rest));
            tracing::debug!(nodes = ?next.avoided_nodes(), "planning a query again without failed nodes");
            ctx = ctx.with_attempt(next);
            rows = start(ctx.clone()).await?;
        }
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(beginning).try_flatten())))
}
