//! Finds the series of a scan of which an aggregate or a ranking needs only the last or first rows.
//!
//! Filters and joins may lie between them. The columns that these read then belong to the series: all rows of one series pass or fail
//! together, meet the same partners, and end in the same groups. The scan tests a filter right above it by itself.

use std::collections::BTreeSet;

use datafusion::{
    physical_expr::{PhysicalExprRef, aggregate::AggregateFunctionExpr, expressions::Column},
    physical_plan::{
        aggregates::{AggregateExec, AggregateInputMode},
        filter::FilterExec,
        projection::ProjectionExec,
    },
};
use hypertide_distributed::{ChunkScanExec, RemoteFragmentExec, is_countable};
use hypertide_proto::schema::{self, ColumnType};
use hypertide_storage::{Latest, LatestBy};

use crate::rules::push_down::{
    filter_and_project::can_travel,
    scan_hints::{column_below, scan_below},
};
use crate::rules::{
    JoinParts, Plan,
    column_source::{before_projection, only_moves_rows, read_columns},
};

/// Returns the rows that an aggregate needs, if these are any one of each group, or its first or last by time.
pub(super) fn latest_of_aggregate(aggregate: &AggregateExec) -> Option<(&ChunkScanExec, Latest)> {
    let is_plain = aggregate.mode().input_mode() == AggregateInputMode::Raw
        && !aggregate.group_expr().has_grouping_set()
        && aggregate.filter_expr().iter().all(Option::is_none);
    let keys = is_plain.then(|| aggregate.group_expr().input_exprs())?;
    let input = aggregate.input();
    let mut orders = aggregate.aggr_expr().iter().map(|function| deciding_order(function, &keys));
    let Some(order) = orders.next() else {
        let scan = scan_below(input, false).filter(|_| !keys.is_empty())?;
        return latest_of_keys(scan, keys.iter().map(|key| column_below(input, key)), None);
    };
    let (time, descending) = orders.all(|own| own == order).then_some(order)??;
    let found = latest_by(input, &keys, &time, descending, 1)?;
    (found.1.by.as_ref().map(|by| &by.column) == found.0.spec().time.as_ref()).then_some(found)
}

/// Returns the value by which a function chooses its row, and true if it takes the greatest.
fn deciding_order(
    function: &AggregateFunctionExpr,
    keys: &[PhysicalExprRef],
) -> Option<(PhysicalExprRef, bool)> {
    let (time, descending) = match (function.fun().name(), function.expressions().as_slice()) {
        ("last", [_, time]) | ("max", [time]) => (PhysicalExprRef::clone(time), true),
        ("first", [_, time]) | ("min", [time]) => (PhysicalExprRef::clone(time), false),
        ("first_value", [_]) if !function.is_reversed() && !function.ignore_nulls() => {
            let by = function.order_bys().iter().find(|by| !keys.contains(&by.expr))?;
            (PhysicalExprRef::clone(&by.expr), by.options.descending)
        }
        _ => return None,
    };
    (!function.is_distinct()).then_some((time, descending))
}

/// Returns the rows of a scan that give the first `rows` by `time` in each group of a plan.
pub(super) fn latest_by<'a>(
    plan: &'a Plan,
    keys: &[PhysicalExprRef],
    time: &PhysicalExprRef,
    descending: bool,
    rows: usize,
) -> Option<(&'a ChunkScanExec, Latest)> {
    let (scan, time, keys) =
        trace(plan, time.downcast_ref::<Column>()?.index(), read_columns(keys))?;
    let spec = scan.spec();
    let column = spec.columns.get(time).filter(|own| {
        !keys.contains(&time) && spec.never_null(own) && is_countable(&own.column_type.to_arrow())
    })?;
    let by = LatestBy { column: column.name.clone(), descending, rows };
    latest_of_keys(scan, keys.iter().map(|at| spec.columns.get(*at)), Some(by))
}

fn latest_of_keys<'a>(
    scan: &'a ChunkScanExec,
    keys: impl Iterator<Item = Option<&'a schema::Column>>,
    by: Option<LatestBy>,
) -> Option<(&'a ChunkScanExec, Latest)> {
    // Floats and documents mostly differ in each row, and a scan may leave out members of the latter.
    let names_series = |own: &&schema::Column| {
        !matches!(own.column_type, ColumnType::Real | ColumnType::Double | ColumnType::Jsonb)
    };
    let keys = keys.map(|key| Some(key.filter(names_series)?.name.clone()));
    (scan.spec().gives_all() && scan.plan().summaries)
        .then_some((scan, Latest { keys: keys.collect::<Option<_>>()?, by }))
}

/// Follows the positions of the time and of the columns of the series down to the scan of the time.
fn trace(
    plan: &Plan,
    time: usize,
    keys: BTreeSet<usize>,
) -> Option<(&ChunkScanExec, usize, BTreeSet<usize>)> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        return Some((scan, time, keys));
    }
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        return trace(fragment.inner(), time, keys).filter(|_| fragment.grows());
    }
    let input = *plan
        .children()
        .first()
        .filter(|_| plan.fetch().is_none() && can_travel(plan).is_ok_and(|travels| travels))?;
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let source = |at: usize| Some(&projection.expr().get(at)?.expr);
        let keys: Vec<_> = keys.into_iter().map(source).collect::<Option<_>>()?;
        return trace(input, source(time)?.downcast_ref::<Column>()?.index(), read_columns(keys));
    }
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let source = |at| before_projection(at, filter.projection().as_deref());
        let tested = read_columns((!input.is::<ChunkScanExec>()).then_some(filter.predicate()));
        return trace(
            input,
            source(time)?,
            &tested | &keys.into_iter().map(source).collect::<Option<_>>()?,
        );
    }
    if let Some(join) = JoinParts::of(plan) {
        let (side, time) = join.source_of(time)?;
        let own = keys
            .into_iter()
            .filter_map(|at| Some(join.source_of(at).filter(|(own, _)| *own == side)?.1));
        return trace(join.side(side), time, &join.compared_columns(side) | &own.collect());
    }
    only_moves_rows(plan).then(|| trace(input, time, keys))?
}
