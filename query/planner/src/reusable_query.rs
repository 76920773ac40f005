//! Queries that run again without being bound and planned: [row programs](super::row_program), and
//! [filtered scans](super::filtered_scan) whose parameters are all in the WHERE clause.
//!
//! An execution does so little on the access node that it stays on the thread of its session. Waking another thread would
//! take longer.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    common::ScalarValue,
    execution::SendableRecordBatchStream,
    logical_expr::{Expr, utils::split_conjunction},
    physical_plan::stream::RecordBatchStreamAdapter,
};
use hypertide_distributed::AttemptTerms;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{BoundQuery, Scalar, ScalarKind},
    lower::{Environment, QueryTemplate, ScanConditions},
};

use super::{
    catalog_function::{
        call_order::{rewrite_relations, rewrite_scalars},
        slot::is_slot_call,
    },
    context::{BATCH_ROWS, QueryContext},
    filtered_scan::{ScanShape, TestedRows, divide_conditions, tested_rows},
    plan_cache::ShapePlans,
    plan_failover::{first_attempt, first_terms, run_with_failover},
    query_plan::{named, result_columns},
    query_task::{self, not_planned},
    row_program::RowProgram,
};

/// Greatest size of the parameters with which a query runs on the thread of its session, in bytes.
pub(crate) const PARAMETER_BYTES_MAX: usize = 32 << 10;

/// A query that is ready for any values of its parameters, in at least one of two forms.
#[derive(Debug)]
pub struct ReusableQuery {
    pub program: Option<RowProgram>,
    /// Runs if the program finds too many rows.
    pub scan: Option<ReusableScan>,
}

impl ReusableQuery {
    /// Prepares a query; `None` if it has another form. `example` holds the values of one execution.
    pub fn new(query: &BoundQuery, example: &Environment, ctx: &QueryContext) -> Option<Self> {
        let template = QueryTemplate::of(query, example.style, None)
            .filter(|_| !query.relation.any(&mut is_slot_call));
        let scan = template.and_then(|template| ReusableScan::new(query, template, example, ctx));
        let program = RowProgram::new(query, &query.parameters, example.style, ctx);
        // A scan aggregates on the data node. Without a table, operators mostly generate many rows.
        let program = program.filter(|own| {
            !own.has_operators || own.has_final_calls() || (own.reads_tables && scan.is_none())
        });
        (program.is_some() || scan.is_some()).then_some(Self { program, scan })
    }

    /// Returns the columns of the result.
    pub fn columns(&self) -> &SchemaRef {
        let of_program = self.program.as_ref().map(|own| &own.columns);
        self.scan.as_ref().map(|own| &own.columns).or(of_program).expect("it has a form")
    }
}

/// The conditions of a filtered scan, and the plans above it.
#[derive(Debug)]
pub struct ReusableScan {
    conditions: Option<ScanConditions>,
    plans: Arc<ShapePlans>,
    terms: AttemptTerms,
    /// Columns of the result.
    pub columns: SchemaRef,
}

impl ReusableScan {
    fn new(
        query: &BoundQuery,
        QueryTemplate { shape, conditions }: QueryTemplate,
        example: &Environment,
        ctx: &QueryContext,
    ) -> Option<Self> {
        let columns = result_columns(query, &shape);
        let shape = ScanShape::of_unfiltered(shape)?;
        if let Some(conditions) = &conditions {
            let exprs = conditions.lower(example).ok()?;
            // No scan tests a comparison with NULL, but other executions may have values.
            let has_null = example.parameters.iter().any(ScalarValue::is_null);
            let parts = exprs.iter().flat_map(split_conjunction);
            (has_null || divide_conditions(&shape.table, parts).is_some()).then_some(())?;
        }
        let plans = ctx.plan_cache()?.plans_of(&shape, false)?;
        Some(Self { conditions, plans, terms: first_terms(&shape.plan), columns })
    }

    /// Plans the conditions for one execution; `None` if that fails or may take long. Planning the query then reports the error.
    pub fn lower_conditions(&self, environment: &Environment) -> Option<Vec<Expr>> {
        if ScalarValue::size_of_vec(&environment.parameters) > PARAMETER_BYTES_MAX {
            return None;
        }
        self.conditions.as_ref().map_or(Some(Vec::new()), |all| all.lower(environment).ok())
    }

    /// Runs the query; `None` if these values need a plan of their own, as NULL does.
    pub async fn execute(
        &self,
        environment: &Environment,
        ctx: &QueryContext,
    ) -> Result<Option<SendableRecordBatchStream>, Error> {
        let Some(conditions) = self.lower_conditions(environment) else { return Ok(None) };
        let ctx = first_attempt(ctx, self.terms);
        let Some(rows) = find_rows(&self.plans, &conditions, &ctx)? else { return Ok(None) };
        let plans = Arc::clone(&self.plans);
        let mut first = Some(rows);
        let rows = run_with_failover(ctx, move |ctx| {
            let rows =
                first.take().map(Ok).or_else(|| find_rows(&plans, &conditions, &ctx).transpose());
            let rows = rows.expect("the scan tested these conditions before");
            let plans = Arc::clone(&plans);
            Box::pin(async move { start_scan(plans, rows?, &ctx).await })
        });
        Ok(Some(named(rows.await?, Arc::clone(&self.columns))))
    }
}

/// Returns the chunks to read with their nodes; `None` if the scan cannot test the conditions.
fn find_rows(
    plans: &ShapePlans,
    conditions: &[Expr],
    ctx: &QueryContext,
) -> Result<Option<TestedRows>, Error> {
    let conditions = conditions.iter().flat_map(split_conjunction);
    Ok(tested_rows(&plans.shape.table, conditions, ctx.statement())?)
}

async fn start_scan(
    plans: Arc<ShapePlans>,
    rows: TestedRows,
    ctx: &QueryContext,
) -> Result<SendableRecordBatchStream, Error> {
    let plan = match plans.cached(&rows, ctx)? {
        Some(plan) => plan,
        None => {
            let owned = ctx.clone();
            let planning = async move { plans.create(rows, &owned).await.map_err(not_planned) };
            query_task::on_query_threads(ctx, Box::pin(planning)).await?
        }
    };
    query_task::execute_physical(ctx, plan).await
}

/// Turns the last parameters of a query back into the literals for which they stand. Labels of enums remain, since planning checks
/// only those of parameters.
pub fn restore_literals(query: &mut BoundQuery, literals: &[ScalarValue]) {
    if literals.is_empty() {
        return;
    }
    let first = query.parameters.len() - literals.len();
    query.parameters.truncate(first);
    let mut restore = |part: &mut Scalar| {
        if let (ScalarKind::Parameter(at), None) = (&part.kind, part.pg_type.enum_id())
            && let Some(value) = at.checked_sub(first).and_then(|at| literals.get(at))
        {
            part.kind = ScalarKind::Constant(value.clone());
        }
        part.widen_constant();
    };
    rewrite_relations(&mut query.relation, &mut |part| {
        part.each_scalar_mut(&mut |scalar| rewrite_scalars(scalar, &mut restore));
    });
}

/// Returns a stream of the rows in batches of the usual size.
pub fn in_batches(rows: RecordBatch) -> SendableRecordBatchStream {
    let (schema, count) = (rows.schema(), rows.num_rows());
    if count <= BATCH_ROWS {
        return single_batch(rows);
    }
    let batches = (0..count)
        .step_by(BATCH_ROWS)
        .map(move |at| Ok(rows.slice(at, BATCH_ROWS.min(count - at))));
    Box::pin(RecordBatchStreamAdapter::new(schema, futures::stream::iter(batches)))
}

/// Returns a stream of one batch, or of none if it is empty.
pub fn single_batch(batch: RecordBatch) -> SendableRecordBatchStream {
    let schema = batch.schema();
    let batches = (batch.num_rows() > 0).then_some(Ok(batch));
    Box::pin(RecordBatchStreamAdapter::new(schema, futures::stream::iter(batches)))
}
