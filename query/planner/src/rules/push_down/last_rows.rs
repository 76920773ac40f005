//! Lets the scan below DISTINCT ON, `last()`, `max(time)`, `row_number() <= n` or `rank() <= n` return only the last or first rows of each series.
//!
//! A LATERAL subquery with a LIMIT has such a plan, too. If it has a bound on time, the window ranks the pairs of a join, and the scan
//! returns the rows nearest to each bound.

mod series_keys;

use std::sync::Arc;

use datafusion::{
    common::{JoinSide, JoinType, ScalarValue},
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExprRef,
        expressions::{BinaryExpr, CastExpr, Column, Literal},
        split_conjunction,
        window::StandardWindowExpr,
    },
    physical_plan::{
        WindowExpr, aggregates::AggregateExec, filter::FilterExec, projection::ProjectionExec,
        repartition::RepartitionExec, windows::WindowUDFExpr,
    },
};
use hypertide_distributed::{
    AsofDirection, ChunkScanExec, KeyMatch, NearestRows, RemoteFragmentExec, Spread,
};
use hypertide_storage::Latest;

use self::series_keys::{latest_by, latest_of_aggregate};
use super::filter_and_project::can_travel;
use crate::rules::{
    JoinParts, Plan,
    column_source::{before_projection, only_moves_rows, window_functions, with_changed_scan},
    join_keys::JoinSides,
    join_parts::JoinComparison,
    with_inputs,
};

/// Greatest number of rows of a series that a scan keeps track of.
const ROWS_MAX: u64 = 128;

/// Applies the rule to a plan whose operators are pushed down.
pub(in crate::rules) fn read_last_rows(plan: &Plan) -> Result<Plan> {
    apply(plan, true)
}

/// `is_local` is false within a fragment, whose joins only the data node can connect with their scans.
fn apply(plan: &Plan, is_local: bool) -> Result<Plan> {
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        let inner = apply(fragment.inner(), false)?;
        return Ok(match Arc::ptr_eq(&inner, fragment.inner()) {
            true => Arc::clone(plan),
            false => Arc::new(fragment.with_inner(inner, Spread::Any)),
        });
    }
    let plan = &with_inputs(
        plan,
        plan.children().into_iter().map(|input| apply(input, is_local)).collect::<Result<_>>()?,
    )?;
    if let Some((scan, latest)) = plan.downcast_ref().and_then(latest_of_aggregate)
        && can_travel(plan)?
    {
        return with_latest(plan, scan, &latest);
    }
    let ranking = plan.downcast_ref::<FilterExec>().and_then(|filter| {
        split_conjunction(filter.predicate())
            .into_iter()
            .find_map(|own| bounded_ranking(own, filter.input()))
    });
    if let Some(ranking) = ranking
        && can_travel(plan)?
    {
        if let Some((scan, latest)) = last_rows_of(&ranking) {
            return with_latest(plan, scan, &latest);
        }
        if let Some((join, bound, nearest)) = nearest_rows_of(&ranking).filter(|_| is_local) {
            let parts = JoinParts::of(join).expect("it is a join");
            let mut sides = parts.sides.map(Arc::clone);
            let [build, probe] = &mut sides;
            JoinSides { build, probe }.connect_nearest(parts.keys, bound, nearest)?;
            return with_replaced(plan, join, &with_inputs(join, sides.into())?);
        }
    }
    Ok(Arc::clone(plan))
}

fn with_latest(plan: &Plan, scan: &ChunkScanExec, latest: &Latest) -> Result<Plan> {
    let groups = plan.downcast_ref::<AggregateExec>().map(|own| own.group_expr().input_exprs());
    let may_read_all =
        groups.into_iter().flatten().any(|key| !key.is::<Column>()) || filters_scan(plan, scan);
    with_changed_scan(plan, scan, &|spec| {
        spec.latest = Some(latest.clone());
        spec.may_read_all = may_read_all;
    })
}

/// Returns true if a plan has a filter right above a scan.
fn filters_scan(plan: &Plan, scan: &ChunkScanExec) -> bool {
    let fragment = plan.downcast_ref().map(RemoteFragmentExec::inner);
    plan.children().into_iter().chain(fragment).any(|input| {
        match input.downcast_ref::<ChunkScanExec>() {
            Some(own) => std::ptr::eq(own, scan) && plan.is::<FilterExec>(),
            None => filters_scan(input, scan),
        }
    })
}

fn with_replaced(plan: &Plan, old: &Plan, new: &Plan) -> Result<Plan> {
    match Arc::ptr_eq(plan, old) {
        true => Ok(Arc::clone(new)),
        false => with_inputs(
            plan,
            plan.children()
                .into_iter()
                .map(|input| with_replaced(input, old, new))
                .collect::<Result<_>>()?,
        ),
    }
}

/// A window of which only the first rows of each partition pass a filter.
struct BoundedRanking<'a> {
    function: &'a Arc<dyn WindowExpr>,
    input: &'a Plan,
    rows: usize,
}

fn bounded_ranking<'a>(condition: &PhysicalExprRef, input: &'a Plan) -> Option<BoundedRanking<'a>> {
    let comparison = condition.downcast_ref::<BinaryExpr>()?;
    let rows = match comparison.right().downcast_ref::<Literal>()?.value() {
        ScalarValue::Int64(Some(bound)) => u64::try_from(*bound).ok()?,
        ScalarValue::UInt64(Some(bound)) => *bound,
        _ => return None,
    };
    (matches!(comparison.op(), Operator::Eq | Operator::Lt | Operator::LtEq)
        && (1..=ROWS_MAX).contains(&rows))
    .then_some(())?;
    let (function, input) = find_ranking(comparison.left(), input)?;
    Some(BoundedRanking { function, input, rows: rows as usize })
}

/// Recognizes the ranking of a join's pairs by their distance from its only bound, in partitions by columns of the build side.
fn nearest_rows_of<'a>(
    &BoundedRanking { function, input, rows }: &BoundedRanking<'a>,
) -> Option<(&'a Plan, JoinComparison, NearestRows)> {
    let by = function.order_by().first()?;
    let (plan, time) = column_of_join(&by.expr, input)?;
    let join =
        JoinParts::of(plan).filter(|own| own.kind == JoinType::Inner && own.reads_first_side)?;
    let is_strict = match join.filter?.expression().downcast_ref::<BinaryExpr>()?.op() {
        Operator::Lt | Operator::Gt => true,
        Operator::LtEq | Operator::GtEq => false,
        _ => return None,
    };
    let bound = join.bounds(JoinSide::Left).pop()?;
    let width = join.sides[0].schema().fields().len();
    let partition = function
        .partition_by()
        .iter()
        .map(|key| Some(column_of_join(key, input)?.1).filter(|at| *at < width));
    // A partition then consists of all pairs of some build rows, so its first rows are among the first of these.
    partition.collect::<Option<Vec<_>>>()?;
    let looks_ahead = bound.matching == KeyMatch::AtLeast;
    let fits = width + bound.probe.downcast_ref::<Column>()?.index() == time
        && by.options.descending != looks_ahead;
    fits.then_some((
        plan,
        bound,
        NearestRows { direction: AsofDirection { looks_ahead, is_strict }, count: rows },
    ))
}

/// Follows a column down to a join of which a plan passes on each row, and returns its position among those of both sides.
fn column_of_join<'a>(expr: &PhysicalExprRef, plan: &'a Plan) -> Option<(&'a Plan, usize)> {
    let at = expr.downcast_ref::<Column>()?.index();
    let input = *plan
        .children()
        .first()
        .filter(|_| plan.fetch().is_none() && can_travel(plan).is_ok_and(|travels| travels))?;
    if let Some(join) = JoinParts::of(plan) {
        return Some((plan, before_projection(at, join.projection)?));
    }
    match plan.downcast_ref::<ProjectionExec>() {
        Some(projection) => column_of_join(&projection.expr().get(at)?.expr, input),
        None => only_moves_rows(plan).then(|| column_of_join(expr, input))?,
    }
}

fn last_rows_of<'a>(
    &BoundedRanking { function, input, rows }: &BoundedRanking<'a>,
) -> Option<(&'a ChunkScanExec, Latest)> {
    let by = function.order_by().first()?;
    latest_by(input, function.partition_by(), &by.expr, by.options.descending, rows)
}

/// Returns the function that numbers the rows, if it is the only one of its window, and the input of that window.
fn find_ranking<'a>(
    number: &PhysicalExprRef,
    plan: &'a Plan,
) -> Option<(&'a Arc<dyn WindowExpr>, &'a Plan)> {
    if let Some(cast) = number.downcast_ref::<CastExpr>() {
        return find_ranking(cast.expr(), plan);
    }
    let at = number.downcast_ref::<Column>()?.index();
    let input =
        *plan.children().first().filter(|_| can_travel(plan).is_ok_and(|travels| travels))?;
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return find_ranking(&projection.expr().get(at)?.expr, input);
    }
    if plan.is::<RepartitionExec>() {
        return find_ranking(number, input);
    }
    let [function] = window_functions(plan.as_ref())? else { return None };
    let standard = function.as_any().downcast_ref::<StandardWindowExpr>()?.get_standard_func_expr();
    let name = standard.as_any().downcast_ref::<WindowUDFExpr>()?.fun().name();
    (at == input.schema().fields().len() && matches!(name, "row_number" | "rank"))
        .then_some((function, input))
}
