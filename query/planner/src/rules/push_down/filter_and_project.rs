//! Push-down of filters and projections, which look at one row at a time and so may run anywhere.
//!
//! Volatile functions stay on the access node: `random()` would otherwise return other values after a failover.
//! Functions that read the catalog or the session stay as well, since data nodes have neither.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    error::Result,
    physical_expr::{PhysicalExpr, ScalarFunctionExpr, conjunction, split_conjunction},
    physical_plan::{
        ExecutionPlan,
        filter::{FilterExec, FilterExecBuilder},
        limit::LocalLimitExec,
        projection::ProjectionExec,
        repartition::RepartitionExec,
    },
};
use hypertide_distributed::{ChunkScanExec, Spread};

use super::{expression_lookups::with_lookups, fragment_below, scan_filters, sort_and_limit};
use crate::{catalog_function, context::BATCH_ROWS, rules::with_inputs};

/// Moves a filter or projection into the fragment below it.
pub(super) fn push(node: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if let (Some(filter), Some(fetch)) = (node.downcast_ref(), node.fetch()) {
        return push_limited(filter, fetch);
    }
    let Some(input) = input_of(node) else { return Ok(None) };
    let Some(fragment) = fragment_below(input) else { return Ok(None) };
    if !can_travel(node)? {
        return Ok(None);
    }
    if let Some(filter) = node.downcast_ref::<FilterExec>()
        && let Some(scan) = fragment.inner().downcast_ref::<ChunkScanExec>()
        && let Some(inner) = scan_filters::absorb(filter, scan)?
    {
        return Ok(Some(Arc::new(fragment.with_inner(with_lookups(inner)?, Spread::Any))));
    }
    let inner = with_input(node, Arc::clone(fragment.inner()))?;
    Ok(Some(Arc::new(fragment.with_inner(with_lookups(inner)?, Spread::Any))))
}

/// Gives the conditions that precede the first one which needs the access node a filter of their own, which can move. That one may
/// guard the later ones. A filter with a limit stays whole, since data nodes would test rows far beyond it.
pub(in crate::rules) fn split_filters(
    plan: &Arc<dyn ExecutionPlan>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let split = Arc::clone(plan).transform_up(|node| {
        Ok(match node.downcast_ref().map(split_filter).transpose()?.flatten() {
            Some(filters) => Transformed::yes(filters),
            None => Transformed::no(node),
        })
    });
    Ok(split?.data)
}

fn split_filter(filter: &FilterExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let input = filter.input();
    let Some(fragment) = fragment_below(input).filter(|_| filter.fetch().is_none()) else {
        return Ok(None);
    };
    let mut first: Vec<_> = split_conjunction(filter.predicate()).into_iter().cloned().collect();
    let Some(at @ 1..) = first.iter().position(needs_access_node) else { return Ok(None) };
    let rest = conjunction(first.split_off(at));
    let mut rows =
        Arc::new(FilterExec::try_new(conjunction(first), Arc::new(fragment.clone()))?) as _;
    if input.is::<RepartitionExec>() {
        rows = with_input(input, rows)?;
    }
    Ok(Some(Arc::new(
        FilterExecBuilder::from(filter).with_input(rows).with_predicate(rest).build()?,
    )))
}

/// Moves a filter that ends after some rows of each partition, as a filter and a limit. It gathers no more rows than these.
fn push_limited(filter: &FilterExec, fetch: usize) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let unlimited = FilterExecBuilder::from(filter).with_fetch(None);
    let unlimited = Arc::new(unlimited.with_batch_size(fetch.clamp(1, BATCH_ROWS)).build()?) as _;
    let Some(fragment) = push(&unlimited)? else { return Ok(None) };
    sort_and_limit::push(&(Arc::new(LocalLimitExec::new(fragment, fetch)) as _))
}

/// Returns the input of a projection, or of a filter without a limit.
pub(super) fn input_of(node: &Arc<dyn ExecutionPlan>) -> Option<&Arc<dyn ExecutionPlan>> {
    if let Some(filter) = node.downcast_ref::<FilterExec>() {
        return filter.fetch().is_none().then(|| filter.input());
    }
    node.downcast_ref::<ProjectionExec>().map(ProjectionExec::input)
}

/// Returns true if all expressions of the operator have the same result on a data node.
pub(in crate::rules) fn can_travel(node: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    let mut travels = true;
    node.apply_expressions(&mut |expr| {
        travels &= !needs_access_node(expr);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(travels)
}

/// Returns true if an expression is volatile or reads the catalog.
pub(in crate::rules) fn needs_access_node(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let function = expr.downcast_ref::<ScalarFunctionExpr>().map(ScalarFunctionExpr::fun);
    expr.is_volatile_node()
        || function.is_some_and(catalog_function::reads_catalog)
        || expr.children().into_iter().any(needs_access_node)
}

/// Returns the operator over another input.
pub(super) fn with_input(
    node: &Arc<dyn ExecutionPlan>,
    input: Arc<dyn ExecutionPlan>,
) -> Result<Arc<dyn ExecutionPlan>> {
    with_inputs(node, vec![input])
}
