//! Plans and runs queries on the threads that the node keeps for them.
//!
//! All SQL goes through here, so that neither planning nor execution ever computes on a thread that serves clients or
//! other nodes. The exception is the start of a plan that only passes on the rows of data nodes. The callers can be dropped at
//! any time, which cancels the query.

use std::{future::poll_fn, sync::Arc};

use arrow::array::RecordBatch;
use datafusion::{
    error::DataFusionError,
    execution::SendableRecordBatchStream,
    logical_expr::LogicalPlan,
    physical_expr::expressions::Column,
    physical_plan::{
        ExecutionPlan, coalesce_partitions::CoalescePartitionsExec, execute_stream,
        limit::GlobalLimitExec, projection::ProjectionExec,
        sorts::sort_preserving_merge::SortPreservingMergeExec, stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    StreamExt, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use hypertide_distributed::{RemoteFragmentExec, TimeMergeExec, in_own_task};
use hypertide_runtime::{Error, worker_pool::WorkerPool};
use hypertide_sql::{
    interrupt::InterruptFlag,
    parser::limits::{EXPRESSION_BYTES, check_expressions},
};
use sqlparser::ast::Statement as Ast;

use super::{
    context::QueryContext,
    plan_cache,
    plan_failover::{first_attempt, first_terms, run_with_failover},
    rules::keep_source_order,
};

/// Number of rows after which a plan that only forwards rows moves to the query threads, to work ahead of its reader.
const FORWARDED_ROWS: usize = 1000;

/// Message for a statement on which the planner fails with an error of its own. Each of them is a defect; the fuzz test
/// looks for it.
const PLANNER_FAILED: &str = "the planner does not support this form of the statement";

/// Work on the query threads. Boxed, so that the compiler proves once that it is `Send`.
pub type Work<T> = BoxFuture<'static, Result<T, DataFusionError>>;

/// Runs planning or execution on the query threads. Dropping the returned future interrupts the planning.
pub async fn on_query_threads<T: Send + 'static>(
    ctx: &QueryContext,
    work: Work<T>,
) -> Result<T, Error> {
    run_interruptibly(&ctx.statement().queries, work).await
}

/// Runs work on a pool, under a flag that rises when the returned future is dropped.
pub async fn run_interruptibly<T: Send + 'static>(
    pool: &WorkerPool,
    mut work: Work<T>,
) -> Result<T, Error> {
    let flag = InterruptFlag::default();
    let _interrupt = InterruptOnDrop(flag.clone());
    let watched = poll_fn(move |context| flag.watch(|| work.as_mut().poll(context)));
    Ok(pool.run(watched).await.map_err(DataFusionError::IoError)??)
}

struct InterruptOnDrop(InterruptFlag);

impl Drop for InterruptOnDrop {
    fn drop(&mut self) {
        self.0.raise();
    }
}

/// Refuses a statement that is too large to plan, and charges the plans of others to the memory of all queries.
pub fn charge_plans(ctx: &QueryContext, ast: &Ast) -> Result<(), Error> {
    let bytes = check_expressions(ast)? * EXPRESSION_BYTES;
    let memory = &ctx.statement().plans;
    // The plans of a statement follow one another, so that the memory of the largest suffices for all.
    memory.try_grow(bytes.saturating_sub(memory.size()))?;
    Ok(())
}

/// Returns the plan by which a query would run.
pub(crate) async fn physical_plan(
    ctx: &QueryContext,
    plan: LogicalPlan,
) -> Result<Arc<dyn ExecutionPlan>, Error> {
    on_query_threads(ctx, physical_planning(ctx.clone(), plan)).await
}

fn physical_planning(ctx: QueryContext, plan: LogicalPlan) -> Work<Arc<dyn ExecutionPlan>> {
    Box::pin(async move { plan_cache::physical_plan(&plan, &ctx).await.map_err(not_planned) })
}

/// Returns the error for a statement that DataFusion failed to plan. Planning has no effects, so an error of its own there
/// means the same as a statement that it does not support.
pub fn not_planned(error: DataFusionError) -> DataFusionError {
    let error = Error::from(error);
    if error.state.0 != "XX000" {
        return error.into();
    }
    tracing::warn!(%error, "could not plan a statement");
    // DataFusion adds the advice to report the error to its authors.
    let reason = error.message.split("\nThis issue was likely").next().unwrap_or_default();
    Error::of("0A000", PLANNER_FAILED).with_detail(reason).into()
}

/// Runs a query and returns its rows as they are computed.
pub async fn execute(
    ctx: &QueryContext,
    plan: LogicalPlan,
) -> Result<SendableRecordBatchStream, Error> {
    run_with_failover(first_attempt(ctx, first_terms(&plan)), move |ctx| {
        let planning = physical_planning(ctx.clone(), plan.clone());
        Box::pin(async move { start(&ctx, planning).await })
    })
    .await
}

/// Like [`execute`], with rows in the order of their source.
pub(super) async fn execute_in_source_order(
    ctx: &QueryContext,
    plan: LogicalPlan,
) -> Result<SendableRecordBatchStream, Error> {
    run_with_failover(first_attempt(ctx, first_terms(&plan)), move |ctx| {
        let plan = plan.clone();
        Box::pin(async move {
            let ordered = keep_source_order(&physical_plan(&ctx, plan).await?)?;
            execute_physical(&ctx, ordered).await
        })
    })
    .await
}

/// Runs a plan that [`physical_plan`] returned.
pub async fn execute_physical(
    ctx: &QueryContext,
    plan: Arc<dyn ExecutionPlan>,
) -> Result<SendableRecordBatchStream, Error> {
    if plan.properties().partitioning.partition_count() > 1
        || !only_forwards(&plan)
        || ctx.statement().attempt.awaited_bytes().is_some()
    {
        return start(ctx, Box::pin(async { Ok(plan) })).await;
    }
    ctx.statement().recorder.iter().for_each(|recorder| recorder.add_plan(&plan));
    let mut rows = execute_stream(plan, Arc::clone(ctx.task()))?;
    let (schema, queries) = (rows.schema(), Arc::clone(&ctx.statement().queries));
    let beginning = async move {
        let (mut first, mut count) = (Vec::new(), 0);
        while count < FORWARDED_ROWS {
            let Some(batch) = rows.try_next().await? else {
                return Ok::<_, DataFusionError>(stream::iter(first).boxed());
            };
            count += batch.num_rows();
            first.push(Ok(batch));
        }
        let _on_query_threads = queries.handle().enter();
        Ok(stream::iter(first).chain(in_own_task(rows)).boxed())
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(beginning).try_flatten())))
}

/// Runs a plan that computes each batch only when its reader asks for it.
pub(super) async fn execute_on_demand(
    ctx: &QueryContext,
    plan: Arc<dyn ExecutionPlan>,
) -> Result<BoxStream<'static, Result<RecordBatch, Error>>, Error> {
    ctx.statement().recorder.iter().for_each(|recorder| recorder.add_plan(&plan));
    let task = Arc::clone(ctx.task());
    let rows = on_query_threads(ctx, Box::pin(async move { execute_stream(plan, task) })).await?;
    let ctx = ctx.clone();
    Ok(stream::try_unfold(OpenRows(rows), move |rows| rows.read_next(ctx.clone())).boxed())
}

/// The rows of a plan between two requests.
struct OpenRows(SendableRecordBatchStream);

impl OpenRows {
    async fn read_next(mut self, ctx: QueryContext) -> Result<Option<(RecordBatch, Self)>, Error> {
        let work: Work<Option<(RecordBatch, Self)>> = Box::pin(async move {
            let batch = self.0.try_next().await?;
            Ok(batch.map(|batch| (batch, self)))
        });
        on_query_threads(&ctx, work).await
    }
}

/// Returns true if the access node only merges, cuts and renames the rows that data nodes send.
fn only_forwards(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let renames = |projection: &ProjectionExec| {
        projection.expr().iter().all(|column| column.expr.is::<Column>())
    };
    // These operators start tasks that stay on the current threads, so they must end soon.
    let merges = plan.is::<SortPreservingMergeExec>() || plan.is::<CoalescePartitionsExec>();
    let is_light = plan.is::<RemoteFragmentExec>()
        || plan.is::<TimeMergeExec>()
        || (merges && plan.fetch().is_some_and(|rows| rows <= FORWARDED_ROWS))
        || plan.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() == 0)
        || plan.downcast_ref::<ProjectionExec>().is_some_and(renames);
    is_light && plan.children().into_iter().all(only_forwards)
}

async fn start(
    ctx: &QueryContext,
    planning: Work<Arc<dyn ExecutionPlan>>,
) -> Result<SendableRecordBatchStream, Error> {
    let owned = ctx.clone();
    let starting = async move {
        let plan = planning.await?;
        owned.statement().recorder.iter().for_each(|recorder| recorder.add_plan(&plan));
        Ok(in_own_task(execute_in_turn(plan, owned)?))
    };
    on_query_threads(ctx, Box::pin(starting)).await
}

/// Runs a plan once the admission queue lets it. It leaves the queue with its first batch, so that a slow reader holds up nobody.
fn execute_in_turn(
    plan: Arc<dyn ExecutionPlan>,
    ctx: QueryContext,
) -> Result<SendableRecordBatchStream, DataFusionError> {
    let Some(need) = ctx.statement().attempt.awaited_bytes() else {
        return execute_stream(plan, Arc::clone(ctx.task()));
    };
    let schema = plan.schema();
    let beginning = async move {
        let statement = ctx.statement();
        let _places = statement
            .admission
            .enter(need, statement.backend.as_deref(), statement.deadline)
            .await?;
        let mut rows = execute_stream(plan, Arc::clone(ctx.task()))?.fuse();
        Ok::<_, DataFusionError>(stream::iter(rows.try_next().await?.map(Ok)).chain(rows))
    };
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(beginning).try_flatten())))
}
