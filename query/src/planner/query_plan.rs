//! Plans of queries, with the names and types that the client sees.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef},
};
use datafusion::{
    error::DataFusionError,
    execution::SendableRecordBatchStream,
    logical_expr::LogicalPlan,
    physical_plan::{ExecutionPlan, stream::RecordBatchStreamAdapter},
};
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture};
use hypertide_sql::{
    binder::tree::{BoundQuery, OutputColumn},
    lower::{Environment, LoweredQuery, Strictness, lower_query},
    parser::limits::check_columns,
    pg_types::pg_type::PgType,
};

use super::{
    context::QueryContext, query_task, retry_stream::retry_before_rows, rules::keep_source_order,
};
use crate::Error;

/// Class of the SQLSTATEs for values that a function or cast does not accept.
const DATA_EXCEPTION: &str = "22";
/// SQLSTATE of a statement that needs more memory than its node has.
const OUT_OF_MEMORY: &str = "53200";

/// A bound query with its plan.
///
/// The query runs by the fastest plan first. If that fails before the first row, it may run again by another one:
///
/// - The first plan is *eager*: it computes subqueries also for keys that no outer row has. If an expression fails for such a
///   key, a *strict* plan follows, whose error counts.
/// - The first plan joins in memory. If that does not suffice, a plan follows whose joins spill to disk.
#[derive(Debug)]
pub(crate) struct QueryPlan {
    query: BoundQuery,
    environment: Environment,
    lowered: LoweredQuery,
}

/// The properties in which a plan differs from the fastest one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PlanVariant {
    strict: bool,
    spilling_joins: bool,
    /// True if rows keep the order of their source.
    source_order: bool,
}

impl QueryPlan {
    /// Plans a bound query.
    pub(crate) fn new(query: BoundQuery, environment: Environment) -> Result<Self, Error> {
        check_columns(query.output.len())?;
        let lowered = lower_query(&query, &environment, Strictness::Eager)?;
        Ok(Self { query, environment, lowered })
    }

    /// Returns the types of the parameters.
    pub(crate) fn parameters(&self) -> &[PgType] {
        &self.query.parameters
    }

    /// Returns the columns of the result. Their metadata holds their PostgreSQL types.
    pub(crate) fn columns(&self) -> SchemaRef {
        result_columns(&self.query, &self.lowered.plan)
    }

    /// Returns the plan by which the query runs.
    pub(crate) async fn physical(
        &self,
        ctx: &QueryContext,
    ) -> Result<Arc<dyn ExecutionPlan>, Error> {
        query_task::physical_plan(ctx, self.lowered.plan.clone()).await
    }

    /// Runs the query and returns its rows as they are computed.
    pub(crate) async fn execute(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        let rows = Arc::clone(self).run(ctx.clone(), PlanVariant::default()).await?;
        Ok(named(rows, self.columns()))
    }

    /// Runs the query of an INSERT: with rows in the order of their source, and strictly, since a query cannot run
    /// again once rows of it are written.
    pub(crate) async fn execute_for_insert(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        let variant = PlanVariant { strict: true, spilling_joins: false, source_order: true };
        Arc::clone(self).run(ctx.clone(), variant).await
    }

    /// Runs the query and returns all of its rows.
    pub(crate) async fn collect(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<Vec<RecordBatch>, Error> {
        Ok(self.execute(ctx).await?.try_collect().await?)
    }

    /// Runs a variant of the plan, and others as long as they may help against its error.
    fn run(
        self: Arc<Self>,
        ctx: QueryContext,
        variant: PlanVariant,
    ) -> BoxFuture<'static, Result<SendableRecordBatchStream, Error>> {
        Box::pin(async move {
            let has_fallback = |state| self.fallback(variant, state).is_some();
            let rows = match self.start(&ctx, variant).await {
                Ok(rows) if has_fallback(DATA_EXCEPTION) || has_fallback(OUT_OF_MEMORY) => rows,
                Ok(rows) => return Ok(rows),
                Err(error) => {
                    let Some(next) = self.fallback(variant, error.state.0) else {
                        return Err(error);
                    };
                    return self.run(ctx, next).await;
                }
            };
            Ok(retry_before_rows(rows, move |error| Box::pin(self.repeat(ctx, variant, error))))
        })
    }

    async fn start(
        &self,
        ctx: &QueryContext,
        variant: PlanVariant,
    ) -> Result<SendableRecordBatchStream, Error> {
        let plan = match variant.strict && self.lowered.strict_differs {
            true => lower_query(&self.query, &self.environment, Strictness::Strict)?.plan,
            false => self.lowered.plan.clone(),
        };
        let spilling = variant.spilling_joins.then(|| ctx.with_spilling_joins());
        let ctx = spilling.as_ref().unwrap_or(ctx);
        if !variant.source_order {
            return query_task::execute(ctx, plan).await;
        }
        let ordered = keep_source_order(&query_task::physical_plan(ctx, plan).await?)?;
        query_task::execute_physical(ctx, ordered).await
    }

    /// Runs the query again if another variant may help against an error.
    async fn repeat(
        self: Arc<Self>,
        ctx: QueryContext,
        failed: PlanVariant,
        error: DataFusionError,
    ) -> Result<SendableRecordBatchStream, DataFusionError> {
        let error = Arc::new(error);
        let known = Error::from(DataFusionError::Shared(Arc::clone(&error)));
        let Some(next) = self.fallback(failed, known.state.0) else {
            return Err(Arc::into_inner(error).unwrap_or_else(|| known.into()));
        };
        tracing::debug!(error = %known, ?next, "running a query again with another plan");
        Ok(self.run(ctx, next).await?)
    }

    /// Returns the variant to run after one has failed with this SQLSTATE.
    fn fallback(&self, failed: PlanVariant, state: &str) -> Option<PlanVariant> {
        let next = match state {
            OUT_OF_MEMORY => PlanVariant { spilling_joins: has_join(&self.lowered.plan), ..failed },
            _ if state.starts_with(DATA_EXCEPTION) && self.lowered.strict_differs => {
                PlanVariant { strict: true, ..failed }
            }
            _ => failed,
        };
        (next != failed).then_some(next)
    }
}

fn has_join(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(_)) || plan.inputs().into_iter().any(has_join)
}

/// Returns the columns of a query's result, with the Arrow types of its plan.
pub(super) fn result_columns(query: &BoundQuery, plan: &LogicalPlan) -> SchemaRef {
    let planned = plan.schema().fields().iter();
    let field = |(column, planned): (&OutputColumn, &FieldRef)| {
        column.pg_type.field(&column.name, planned.data_type().clone())
    };
    let fields = query.output.iter().zip(planned).map(field);
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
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
        let schema = with_nested_types(&columns, &batch);
        Ok(RecordBatch::try_new_with_options(schema, batch.columns().to_vec(), &options)?)
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, rows))
}

/// Returns the schema with the data types of the batch where they differ: plans may declare parts of lists and records as
/// not nullable although batches do not.
fn with_nested_types(schema: &SchemaRef, batch: &RecordBatch) -> SchemaRef {
    let types = || batch.columns().iter().map(|array| array.data_type());
    if schema.fields().iter().zip(types()).all(|(field, own)| field.data_type() == own) {
        return Arc::clone(schema);
    }
    let field =
        |(field, own): (&FieldRef, &DataType)| Field::clone(field).with_data_type(own.clone());
    Arc::new(Schema::new(schema.fields().iter().zip(types()).map(field).collect::<Vec<_>>()))
}
