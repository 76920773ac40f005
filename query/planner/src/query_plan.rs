//! Plans of queries, with the names and types that the client sees.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef},
};
use datafusion::{
    error::DataFusionError,
    execution::{SendableRecordBatchStream, memory_pool::MemoryConsumer},
    logical_expr::LogicalPlan,
    physical_plan::{ExecutionPlan, stream::RecordBatchStreamAdapter},
};
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{BoundQuery, OutputColumn},
    lower::{Environment, LoweredQuery, Strictness, lower_query},
    parser::limits::check_columns,
    pg_types::pg_type::PgType,
};
use hypertide_storage::batch::bytes_of;

use super::{
    catalog_function::{
        call_order::{RowFlow, order_rows, pin_calls},
        lock_calls,
        state_use::CallCensus,
        subplan::SubplanRunner,
    },
    context::QueryContext,
    query_task,
    retry_stream::retry_before_rows,
    rules::pass_single_rows,
    table_sampling::refresh_profiles,
};

/// Class of the SQLSTATEs for values that a function or cast does not accept.
const DATA_EXCEPTION: &str = "22";

/// A bound query with its plan.
///
/// The first plan is *eager*: it computes subqueries also for keys that no outer row has. If an expression fails for such a key
/// before the first row, the query runs again by a *strict* plan, whose error counts.
#[derive(Debug)]
pub struct QueryPlan {
    query: BoundQuery,
    environment: Environment,
    lowered: LoweredQuery,
    /// True if the query calls functions of advisory locks.
    takes_locks: bool,
    /// True if it may call a routine with effects more often than the statement says.
    pub has_surplus_calls: bool,
    /// The query as it was bound, if only its later rows need some of these calls.
    unarranged: Option<(Box<BoundQuery>, SubplanRunner)>,
    flow: RowFlow,
    /// True if the reader can tell a row that is computed before it asks.
    pub is_on_demand: bool,
}

impl QueryPlan {
    /// Plans a bound query.
    pub fn new(query: BoundQuery, environment: Environment) -> Result<Self, Error> {
        Self::lower(query, environment, Strictness::Eager, RowFlow::Any)
    }

    /// Plans a subplan, whose calls are arranged already.
    pub fn of_subplan(query: BoundQuery, environment: Environment) -> Result<Self, Error> {
        Self::lower(query, environment, Strictness::Strict, RowFlow::RowByRow)
    }

    fn lower(
        query: BoundQuery,
        environment: Environment,
        strictness: Strictness,
        flow: RowFlow,
    ) -> Result<Self, Error> {
        check_columns(query.output.len())?;
        let lowered = lower_query(&query, &environment, strictness)?;
        Ok(Self {
            query,
            environment,
            lowered,
            takes_locks: false,
            has_surplus_calls: false,
            unarranged: None,
            flow,
            is_on_demand: false,
        })
    }

    /// Plans a bound query of a statement that calls routines or functions with side effects, which no eager plan may call.
    pub fn with_lock_calls(
        mut query: BoundQuery,
        environment: Environment,
        runner: &SubplanRunner,
    ) -> Result<Self, Error> {
        let takes_locks = lock_calls::calls_locks(&query.relation);
        let has_marks = CallCensus::of(&query.relation).has_marks;
        let unarranged = lock_calls::calls_for_later_rows(&query.relation)
            .then(|| (Box::new(query.clone()), runner.clone()));
        let is_inexact = lock_calls::arrange_calls(&mut query.relation)?;
        let flow = order_rows(&mut query.relation, has_marks, runner);
        pin_calls(&mut query, flow);
        let plan = Self::lower(query, environment, Strictness::Strict, flow)?;
        let has_surplus_calls = is_inexact || plan.lowered.ignores_demand;
        Ok(Self { takes_locks, has_surplus_calls, unarranged, ..plan })
    }

    /// Returns true if a reader that stops early would not need all calls with effects.
    pub const fn calls_for_later_rows(&self) -> bool {
        self.unarranged.is_some()
    }

    /// Returns a plan that makes only the calls of the first rows, or this one if there is none.
    pub async fn for_first_rows(
        self: &Arc<Self>,
        ctx: &QueryContext,
        count: u32,
    ) -> Result<Arc<Self>, Error> {
        let whole = Arc::clone(self);
        let Some((mut query, runner)) = self.unarranged.clone() else { return Ok(whole) };
        let planning = async move {
            lock_calls::keep_first_rows(&mut query.relation, count.into());
            match Self::with_lock_calls(*query, whole.environment.clone(), &runner) {
                Ok(plan) if !plan.has_surplus_calls => Ok(Arc::new(plan)),
                Err(error) if error.state.0 != "0A000" => Err(error.into()),
                Ok(_) | Err(_) => Ok(whole),
            }
        };
        query_task::on_query_threads(ctx, Box::pin(planning)).await
    }

    /// Returns the types of the parameters.
    pub fn parameters(&self) -> &[PgType] {
        &self.query.parameters
    }

    /// Returns the columns of the result. Their metadata holds their PostgreSQL types.
    pub fn columns(&self) -> SchemaRef {
        result_columns(&self.query, &self.lowered.plan)
    }

    /// Starts the samples that the estimates of this query need, even if its plan does not depend on them.
    pub async fn refresh_profiles(&self, ctx: &QueryContext) -> Result<(), Error> {
        Ok(refresh_profiles(&self.lowered.plan, 1, ctx).await?)
    }

    /// Returns the plan by which the query runs.
    pub async fn physical(&self, ctx: &QueryContext) -> Result<Arc<dyn ExecutionPlan>, Error> {
        let is_row_by_row = self.flow == RowFlow::RowByRow;
        let in_order = self.keeps_order().then(|| ctx.with_rows_in_order(is_row_by_row));
        let plan =
            query_task::physical_plan(in_order.as_ref().unwrap_or(ctx), self.lowered.plan.clone())
                .await?;
        if !is_row_by_row {
            return Ok(plan);
        }
        query_task::on_query_threads(ctx, Box::pin(async move { pass_single_rows(&plan) })).await
    }

    fn keeps_order(&self) -> bool {
        self.takes_locks || self.flow != RowFlow::Any
    }

    /// Runs the query no further than its reader has asked.
    pub async fn execute_on_demand(
        &self,
        ctx: &QueryContext,
    ) -> Result<BoxStream<'static, Result<RecordBatch, Error>>, Error> {
        query_task::execute_on_demand(ctx, self.physical(ctx).await?).await
    }

    /// Runs the query and returns its rows as they are computed.
    pub async fn execute(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        if self.is_on_demand {
            let rows = Box::pin(self.execute_on_demand(ctx)).await?.map_err(DataFusionError::from);
            let rows = Box::pin(RecordBatchStreamAdapter::new(self.columns(), rows));
            return Ok(named(rows, self.columns()));
        }
        if self.takes_locks {
            return Ok(named(Box::pin(self.execute_at_once(ctx)).await?, self.columns()));
        }
        if self.keeps_order() {
            return Box::pin(self.execute_in_order(ctx)).await;
        }
        let rows = match query_task::execute(ctx, self.lowered.plan.clone()).await {
            Ok(rows) if self.lowered.strict_differs => {
                let plan = Arc::clone(self);
                let ctx = ctx.clone();
                retry_before_rows(rows, move |error| Box::pin(plan.repeat_strictly(ctx, error)))
            }
            Err(error) if self.strict_may_help(&error) => {
                query_task::execute(ctx, self.strict_plan(ctx).await?).await?
            }
            started => started?,
        };
        Ok(named(rows, self.columns()))
    }

    /// Runs the query of an INSERT: with rows in the order of their source, and strictly, since a query cannot run
    /// again once rows of it are written.
    pub async fn execute_for_insert(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        if self.keeps_order() {
            return query_task::execute_physical(ctx, self.physical(ctx).await?).await;
        }
        query_task::execute_in_source_order(ctx, self.strict_plan(ctx).await?).await
    }

    /// Like [`Self::execute`], with rows in the order of their source.
    pub async fn execute_in_order(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        Ok(named(self.execute_for_insert(ctx).await?, self.columns()))
    }

    /// Runs the query and returns all of its rows.
    pub async fn collect(self: &Arc<Self>, ctx: &QueryContext) -> Result<Vec<RecordBatch>, Error> {
        Ok(self.execute(ctx).await?.try_collect().await?)
    }

    /// Runs the query once and to its end, so that its effects lie within the statement, and returns the kept rows.
    async fn execute_at_once(
        &self,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        let mut rows = query_task::execute_physical(ctx, self.physical(ctx).await?).await?;
        let memory = MemoryConsumer::new("rows of a query with advisory locks");
        let memory = memory.register(ctx.task().memory_pool());
        let mut kept = Vec::new();
        while let Some(batch) = rows.try_next().await? {
            memory.try_grow(bytes_of(&batch))?;
            kept.push(batch);
        }
        let kept = futures::stream::iter(kept).map(move |batch| {
            memory.shrink(bytes_of(&batch));
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(rows.schema(), kept)))
    }

    async fn strict_plan(self: &Arc<Self>, ctx: &QueryContext) -> Result<LogicalPlan, Error> {
        if !self.lowered.strict_differs {
            return Ok(self.lowered.plan.clone());
        }
        let owned = Arc::clone(self);
        let lowering = async move {
            Ok(lower_query(&owned.query, &owned.environment, Strictness::Strict)?.plan)
        };
        query_task::on_query_threads(ctx, Box::pin(lowering)).await
    }

    /// Runs the strict plan if that may help against an error of the eager one.
    async fn repeat_strictly(
        self: Arc<Self>,
        ctx: QueryContext,
        error: DataFusionError,
    ) -> Result<SendableRecordBatchStream, DataFusionError> {
        let error = Arc::new(error);
        let known = Error::from(DataFusionError::Shared(Arc::clone(&error)));
        if !self.strict_may_help(&known) {
            return Err(Arc::into_inner(error).unwrap_or_else(|| known.into()));
        }
        tracing::debug!(error = %known, "running a query again with a strict plan");
        Ok(query_task::execute(&ctx, self.strict_plan(&ctx).await?).await?)
    }

    fn strict_may_help(&self, error: &Error) -> bool {
        self.lowered.strict_differs && error.state.0.starts_with(DATA_EXCEPTION)
    }
}

/// Returns the columns of a query's result, with the Arrow types of its plan.
pub(super) fn result_columns(query: &BoundQuery, plan: &LogicalPlan) -> SchemaRef {
    let planned = plan.schema().fields().iter();
    let field = |(column, planned): (&OutputColumn, &FieldRef)| {
        column.pg_type.field(&column.name, planned.data_type().clone())
    };
    let fields = query.output.iter().zip(planned).map(field);
    Arc::new(query.result_schema(fields.collect()))
}

/// Gives the columns of a stream their names and types.
pub(super) fn named(
    rows: SendableRecordBatchStream,
    columns: SchemaRef,
) -> SendableRecordBatchStream {
    let schema = Arc::clone(&columns);
    let rows = rows.map(move |batch| {
        let batch = batch?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let schema = with_nested_types(&columns, batch.columns());
        Ok(RecordBatch::try_new_with_options(schema, batch.columns().to_vec(), &options)?)
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, rows))
}

/// Returns the schema with the data types of the arrays where they differ: plans may declare parts of lists and records as
/// not nullable although batches do not.
pub(super) fn with_nested_types(schema: &SchemaRef, arrays: &[ArrayRef]) -> SchemaRef {
    let types = || arrays.iter().map(|array| array.data_type());
    if schema.fields().iter().zip(types()).all(|(field, own)| field.data_type() == own) {
        return Arc::clone(schema);
    }
    let field =
        |(field, own): (&FieldRef, &DataType)| Field::clone(field).with_data_type(own.clone());
    Arc::new(Schema::new(schema.fields().iter().zip(types()).map(field).collect::<Vec<_>>()))
}
