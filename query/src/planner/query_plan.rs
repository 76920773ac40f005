//! Plans of queries, with the names and types that the client sees.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef},
};
use datafusion::{
    error::DataFusionError,
    execution::SendableRecordBatchStream,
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
    context::QueryContext, query_task, retry_stream::retry_before_rows, row_program::RowProgram,
};
use crate::Error;

/// Class of the SQLSTATEs for values that a function or cast does not accept.
const DATA_EXCEPTION: &str = "22";

/// A bound query with its plan.
///
/// The plan is *eager*: it computes subqueries also for keys that no outer row has. If an expression fails for such a key,
/// the query runs again with a strict plan, whose error counts.
#[derive(Debug)]
pub(crate) struct QueryPlan {
    query: BoundQuery,
    environment: Environment,
    lowered: LoweredQuery,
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
        let planned = self.lowered.plan.schema().fields().iter();
        let field = |(column, planned): (&OutputColumn, &FieldRef)| {
            column.pg_type.field(&column.name, planned.data_type().clone())
        };
        let fields = self.query.output.iter().zip(planned).map(field);
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// Returns the query in a form that runs over rows in memory; `None` unless it only filters and projects one table.
    pub(crate) fn row_program(&self, ctx: &QueryContext) -> Result<Option<RowProgram>, Error> {
        Ok(RowProgram::of(&self.lowered.plan, ctx).map_err(query_task::not_planned)?)
    }

    /// Returns the plan by which the query runs.
    pub(crate) async fn physical(
        &self,
        ctx: &QueryContext,
    ) -> Result<Arc<dyn ExecutionPlan>, Error> {
        query_task::physical_plan(ctx, self.lowered.plan.clone()).await
    }

    /// Returns a plan whose errors are final: it computes subqueries only for the rows that need them.
    pub(crate) async fn strict_physical(
        &self,
        ctx: &QueryContext,
    ) -> Result<Arc<dyn ExecutionPlan>, Error> {
        if !self.lowered.strict_differs {
            return self.physical(ctx).await;
        }
        let strict = lower_query(&self.query, &self.environment, Strictness::Strict)?;
        query_task::physical_plan(ctx, strict.plan).await
    }

    /// Runs the query and returns its rows as they are computed.
    pub(crate) async fn execute(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        let rows = query_task::execute(ctx, self.lowered.plan.clone()).await;
        if !self.lowered.strict_differs {
            return Ok(named(rows?, self.columns()));
        }
        let rows = match rows {
            Err(error) if is_data_exception(&error) => self.execute_strictly(ctx).await?,
            rows => rows?,
        };
        let plan = Arc::clone(self);
        let ctx = ctx.clone();
        let again = |error| -> BoxFuture<'static, _> {
            Box::pin(async move { plan.repeat(&ctx, error).await })
        };
        Ok(named(retry_before_rows(rows, again), self.columns()))
    }

    /// Runs the query and returns all of its rows.
    pub(crate) async fn collect(
        self: &Arc<Self>,
        ctx: &QueryContext,
    ) -> Result<Vec<RecordBatch>, Error> {
        Ok(self.execute(ctx).await?.try_collect().await?)
    }

    async fn execute_strictly(
        &self,
        ctx: &QueryContext,
    ) -> Result<SendableRecordBatchStream, Error> {
        query_task::execute_physical(ctx, self.strict_physical(ctx).await?).await
    }

    /// Runs the query with the strict plan if that may help against the error of the eager one.
    async fn repeat(
        &self,
        ctx: &QueryContext,
        error: DataFusionError,
    ) -> Result<SendableRecordBatchStream, DataFusionError> {
        let error = Arc::new(error);
        let known = Error::from(DataFusionError::Shared(Arc::clone(&error)));
        if is_data_exception(&known) {
            tracing::debug!(error = %known, "running a query again with a strict plan");
            return Ok(self.execute_strictly(ctx).await?);
        }
        Err(Arc::into_inner(error).unwrap_or_else(|| known.into()))
    }
}

fn is_data_exception(error: &Error) -> bool {
    error.state.0.starts_with(DATA_EXCEPTION)
}

/// Gives the columns of a stream their names and types.
fn named(rows: SendableRecordBatchStream, columns: SchemaRef) -> SendableRecordBatchStream {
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
