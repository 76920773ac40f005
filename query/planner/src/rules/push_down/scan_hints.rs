//! Lets scans skip rows that the operators above do not need. They may need only the first ones in an order, a number
//! of them, the latest of each key, or none of those that zone maps already answer.
//!
//! The scan may ignore all of this. It then returns more rows, and the operators above, which remain in the plan,
//! drop them.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::DataType,
    error::Result,
    physical_expr::{
        LexOrdering, PhysicalExpr,
        aggregate::AggregateFunctionExpr,
        expressions::{CastExpr, Column, Literal},
    },
    physical_plan::{
        ExecutionPlan, aggregates::AggregateExec, filter::FilterExec, projection::ProjectionExec,
    },
};
use hypertide_distributed::{AnswerExec, ChunkScanExec, ScanOrder, ScanSpec, State};
use hypertide_proto::schema::{self, ColumnType};
use hypertide_storage::{Asked, Latest, LatestBy};

use super::filter_and_project::with_input;

/// Sum of `bigint` values, which is a numeric.
const BIGINT_SUM: &str = "pg.sum_int8";

/// Sets the order in which the scan below a sort with a limit should read.
pub(super) fn ordered(
    plan: &Arc<dyn ExecutionPlan>,
    sort: &LexOrdering,
    fetch: usize,
) -> Result<Arc<dyn ExecutionPlan>> {
    let first = sort.first();
    let Some(column) = column_below(plan, &first.expr) else { return Ok(Arc::clone(plan)) };
    let rows = scan_below(plan, false).map(|_| fetch);
    let order =
        ScanOrder { column: column.name.clone(), descending: first.options.descending, rows };
    let column = column.clone();
    with_scan(plan, &|spec| {
        // Nulls must sort last or not exist, since the scan reads rows with values first.
        let fits = gives_order(column.column_type, spec.time.is_none())
            && (spec.never_null(&column) || !first.options.nulls_first);
        ScanSpec { order: fits.then(|| order.clone()), ..spec.clone() }
    })
}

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

/// Lets the scan below a partial aggregate answer from zone maps or return only the latest rows of each group, if
/// that is sufficient.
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
    let Some(latest) = latest(aggregate) else { return Ok(Arc::clone(partial)) };
    let input = with_scan(aggregate.input(), &|spec| ScanSpec {
        latest: Some(latest.clone()),
        ..spec.clone()
    })?;
    with_input(partial, input)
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

/// Returns the rows of each group that an aggregate needs, if these are the first or last by time.
fn latest(aggregate: &AggregateExec) -> Option<Latest> {
    let group_by = aggregate.group_expr();
    if group_by.has_grouping_set() {
        return None;
    }
    let input = aggregate.input();
    let keys = group_by.expr().iter().map(|(expr, _)| column_below(input, expr));
    let keys: Vec<&schema::Column> = keys.collect::<Option<_>>()?;
    // Equal floats may have different bits, such as 0 and -0.
    if keys.iter().any(|key| matches!(key.column_type, ColumnType::Real | ColumnType::Double)) {
        return None;
    }
    let keys: Vec<String> = keys.into_iter().map(|key| key.name.clone()).collect();
    let time = scan_below(input, false)?.spec().time.clone();
    let mut by: Option<LatestBy> = None;
    for function in aggregate.aggr_expr() {
        let descending = last_by(function, input, &keys, time.as_deref()?)?;
        let one = LatestBy { column: time.clone()?, descending, rows: 1 };
        if by.as_ref().is_some_and(|by| *by != one) {
            return None;
        }
        by = Some(one);
    }
    (by.is_some() || !keys.is_empty()).then_some(Latest { keys, by })
}

/// Returns true if the aggregate needs only the last rows by time, false if only the first.
fn last_by(
    function: &AggregateFunctionExpr,
    input: &Arc<dyn ExecutionPlan>,
    keys: &[String],
    time: &str,
) -> Option<bool> {
    let is_time = |expr: &Arc<dyn PhysicalExpr>| {
        // The store finds the last rows only by numbers.
        column_below(input, expr)
            .is_some_and(|column| column.name == time && column.column_type != ColumnType::Uuid)
    };
    let arguments = function.expressions();
    match (function.fun().name(), arguments.as_slice()) {
        ("last", [_, at]) => is_time(at).then_some(true),
        ("first", [_, at]) => is_time(at).then_some(false),
        ("max", [at]) => is_time(at).then_some(true),
        ("min", [at]) => is_time(at).then_some(false),
        ("first_value", [_]) if !function.is_reversed() && !function.ignore_nulls() => {
            let is_key = |expr: &Arc<dyn PhysicalExpr>| {
                column_below(input, expr).is_some_and(|column| keys.contains(&column.name))
            };
            let decides = function.order_bys().iter().find(|by| !is_key(&by.expr))?;
            is_time(&decides.expr).then_some(decides.options.descending)
        }
        _ => None,
    }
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

/// Returns true if the store can find the first rows by a column of this type. Texts gain only by an index, of which a cached
/// plan knows nothing.
pub(crate) fn gives_order(column_type: ColumnType, may_have_index: bool) -> bool {
    use ColumnType::{
        BigInt, Date, Integer, Numeric, SmallInt, Text, Timestamp, TimestampTz, Uuid, Varchar,
    };
    match column_type.without_precision() {
        SmallInt | Integer | BigInt | Numeric { .. } | Timestamp | TimestampTz | Date => true,
        Text | Varchar(_) | Uuid => may_have_index,
        _ => false,
    }
}
