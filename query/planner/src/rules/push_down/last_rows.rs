//! Lets the scan below `row_number() <= n` or `rank() <= n` return only the last or first rows of each series.
//!
//! A LATERAL subquery with a LIMIT has such a plan, too.

use std::sync::Arc;

use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExprRef,
        expressions::{BinaryExpr, CastExpr, Column, Literal},
        split_conjunction,
        window::StandardWindowExpr,
    },
    physical_plan::{
        WindowExpr, filter::FilterExec, projection::ProjectionExec, repartition::RepartitionExec,
        windows::WindowUDFExpr,
    },
};
use hypertide_distributed::{ChunkScanExec, RemoteFragmentExec, Spread, is_countable};
use hypertide_storage::{Latest, LatestBy};

use super::filter_and_project::can_travel;
use crate::rules::{
    Plan,
    column_source::{column_source, scan_of_rows, window_functions, with_changed_scan},
    with_inputs,
};

/// Greatest number of rows of a series that a scan keeps track of.
const ROWS_MAX: u64 = 128;

/// Applies the rule to a plan whose operators are pushed down.
pub(in crate::rules) fn read_last_rows(plan: &Plan) -> Result<Plan> {
    if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
        let inner = read_last_rows(fragment.inner())?;
        return Ok(match Arc::ptr_eq(&inner, fragment.inner()) {
            true => Arc::clone(plan),
            false => Arc::new(fragment.with_inner(inner, Spread::Any)),
        });
    }
    let found = plan.downcast_ref::<FilterExec>().and_then(|filter| {
        split_conjunction(filter.predicate())
            .into_iter()
            .find_map(|own| last_rows_of(own, filter.input()))
    });
    match found {
        Some((scan, latest)) if can_travel(plan)? => {
            with_changed_scan(plan, scan, &|spec| spec.latest = Some(latest.clone()))
        }
        _ => with_inputs(
            plan,
            plan.children().into_iter().map(read_last_rows).collect::<Result<_>>()?,
        ),
    }
}

fn last_rows_of<'a>(
    condition: &PhysicalExprRef,
    input: &'a Plan,
) -> Option<(&'a ChunkScanExec, Latest)> {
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
    let scan =
        scan_of_rows(input, false).filter(|own| own.spec().gives_all() && own.plan().summaries)?;
    let by = function.order_by().first()?;
    let time = column_source(&by.expr, input)?.column;
    let keys = function.partition_by().iter().map(|key| {
        // Equal floats may have different bits, such as 0 and -0.
        Some(column_source(key, input)?.column)
            .filter(|own| !own.column_type.to_arrow().is_floating())
            .map(|own| own.name.clone())
    });
    let by = LatestBy {
        column: time.name.clone(),
        descending: by.options.descending,
        rows: rows as usize,
    };
    let fits = scan.spec().never_null(time) && is_countable(&time.column_type.to_arrow());
    fits.then_some((scan, Latest { keys: keys.collect::<Option<_>>()?, by: Some(by) }))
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
