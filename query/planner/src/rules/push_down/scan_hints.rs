//! Lets scans skip rows that the operators above do not need. They may need only a number of them,
//! or none of those that zone maps already answer.
//!
//! The scan may ignore all of this. It then returns more rows, and the operators above, which remain in the plan,
//! drop them.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::DataType,
    error::Result,
    physical_expr::{
        PhysicalExpr,
        aggregate::AggregateFunctionExpr,
        expressions::{CastExpr, Column, Literal},
    },
    physical_plan::{
        ExecutionPlan, aggregates::AggregateExec, filter::FilterExec, projection::ProjectionExec,
    },
};
use hypertide_distributed::{AnswerExec, ChunkScanExec, ScanSpec, State};
use hypertide_proto::schema;
use hypertide_storage::Asked;

use super::filter_and_project::with_input;

/// Sum of `bigint` values, which is a numeric.
const BIGINT_SUM: &str = "pg.sum_int8";

/// Sets the number of rows that a scan must return, unless there is a filter above it.
pub(super) fn bounded(
    plan: &Arc<dyn ExecutionPlan>,
    rows: usize,
) -> Result<Arc<dyn ExecutionPlan>> {
    if scan_below(plan, false).is_none() {
        return Ok(Arc::clone(plan));
    }
    with_scan(plan, &|spec| ScanSpec { limit: Some(rows as u64), ..spec.clone() })
}

/// Lets the scan below a partial aggregate answer from zone maps, if that is sufficient.
pub(super) fn aggregated(partial: &Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let Some(aggregate) = partial.downcast_ref::<AggregateExec>() else {
        return Ok(Arc::clone(partial));
    };
    let plain = aggregate.filter_expr().iter().all(Option::is_none)
        && aggregate.aggr_expr().iter().all(|function| !function.is_distinct());
    let scan = scan_below(aggregate.input(), false);
    if !plain || scan.is_none_or(|scan| scan.spec().buckets.is_some()) {
        return Ok(Arc::clone(partial));
    }
    if let Some((asked, states)) = answer(aggregate) {
        let input = with_scan(aggregate.input(), &|spec| ScanSpec {
            answer: Some(asked.clone()),
            ..spec.clone()
        })?;
        return Ok(Arc::new(AnswerExec::new(with_input(partial, input)?, states)));
    }
    Ok(Arc::clone(partial))
}

/// Returns the zone map request for an aggregate without groups, and the mapping from the answer to the partial
/// state.
fn answer(aggregate: &AggregateExec) -> Option<(Vec<Asked>, Vec<State>)> {
    if !aggregate.group_expr().is_empty() || aggregate.aggr_expr().is_empty() {
        return None;
    }
    let mut asked: Vec<Asked> = Vec::new();
    let mut states = Vec::new();
    for function in aggregate.aggr_expr() {
        states.push(state(function, aggregate.input(), &mut asked)?);
    }
    (states.len() == aggregate.schema().fields().len()).then_some((asked, states))
}

fn state(
    function: &AggregateFunctionExpr,
    input: &Arc<dyn ExecutionPlan>,
    asked: &mut Vec<Asked>,
) -> Option<State> {
    let arguments = function.expressions();
    let [argument] = arguments.as_slice() else { return None };
    if !function.order_bys().is_empty() {
        return None;
    }
    let name = function.fun().name();
    if name == "count" && argument.downcast_ref::<Literal>().is_some_and(|l| !l.value().is_null()) {
        return Some(State::Rows);
    }
    let (argument, sum) = match argument.downcast_ref::<CastExpr>() {
        Some(cast) if name == "sum" && *cast.cast_type() == DataType::Int64 => (cast.expr(), true),
        _ => (argument, matches!(name, "sum" | BIGINT_SUM)),
    };
    let column = column_below(input, argument)?;
    let result = function.field().data_type().clone();
    let own = column.column_type.to_arrow();
    let fits = match name {
        "count" => true,
        "min" | "max" => result == own && column.column_type.is_stored_as_is(),
        BIGINT_SUM => column.column_type.integer(),
        "sum" => match (&own, &result) {
            (DataType::Decimal128(_, scale), DataType::Decimal128(_, same)) => scale == same,
            (_, DataType::Int64) => column.column_type.integer(),
            _ => false,
        },
        _ => false,
    };
    if !fits {
        return None;
    }
    let known = asked.iter().position(|asked| asked.column == column.name);
    let at = known.unwrap_or_else(|| {
        asked.push(Asked { column: column.name.clone(), extremes: false, sum: false });
        asked.len() - 1
    });
    let entry = asked.get_mut(at)?;
    entry.extremes |= matches!(name, "min" | "max");
    entry.sum |= sum;
    Some(match name {
        "count" => State::Present(at),
        "min" => State::Min(at),
        "max" => State::Max(at),
        _ => State::Sum(at),
    })
}

/// Finds the scan below projections and, with `filters`, also below filters.
pub(crate) fn scan_below(plan: &Arc<dyn ExecutionPlan>, filters: bool) -> Option<&ChunkScanExec> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return Some(scan);
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return scan_below(projection.input(), filters);
    }
    let filter = plan.downcast_ref::<FilterExec>().filter(|_| filters)?;
    scan_below(filter.input(), filters)
}

/// Returns the scan column that an expression refers to without changing it.
pub(crate) fn column_below<'a>(
    plan: &'a Arc<dyn ExecutionPlan>,
    expr: &Arc<dyn PhysicalExpr>,
) -> Option<&'a schema::Column> {
    column_at(plan, expr.downcast_ref::<Column>()?.index())
}

fn column_at(plan: &Arc<dyn ExecutionPlan>, at: usize) -> Option<&schema::Column> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return scan.spec().columns.get(at).filter(|_| !scan.spec().rows_only);
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let below = projection.expr().get(at)?.expr.downcast_ref::<Column>()?;
        return column_at(projection.input(), below.index());
    }
    let filter = plan.downcast_ref::<FilterExec>()?;
    let at = match filter.projection() {
        Some(kept) => *kept.get(at)?,
        None => at,
    };
    column_at(filter.input(), at)
}

/// Replaces the scan at the bottom of a plan, if there is one.
pub(crate) fn with_scan(
    plan: &Arc<dyn ExecutionPlan>,
    change: &dyn Fn(&ScanSpec) -> ScanSpec,
) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return Ok(Arc::new(scan.with_leaf(change(scan.spec()))));
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let below = with_scan(projection.input(), change)?;
        // A new projection is necessary: an existing one would keep its old types over another
        // input.
        let made = ProjectionExec::try_new(projection.expr().iter().cloned(), below)?;
        return Ok(Arc::new(made));
    }
    match plan.downcast_ref::<FilterExec>() {
        Some(filter) => with_input(plan, with_scan(filter.input(), change)?),
        None => Ok(Arc::clone(plan)),
    }
}
