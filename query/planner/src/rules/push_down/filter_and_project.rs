//! Push-down of filters and projections, which look at one row at a time and so may run anywhere.
//!
//! Volatile functions stay on the access node: `random()` would otherwise return other values after a failover.
//! Functions that read the catalog or the session stay as well, since data nodes have neither.

use std::sync::Arc;

use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::Result,
    physical_expr::{PhysicalExpr, ScalarFunctionExpr},
    physical_plan::{ExecutionPlan, filter::FilterExec, projection::ProjectionExec},
};
use hypertide_distributed::{ChunkScanExec, Spread};

use super::{expression_lookups::with_lookups, fragment_below, scan_filters};
use crate::{catalog_function, rules::with_inputs};

/// Moves a filter or projection into the fragment below it.
pub(super) fn push(node: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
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

/// Returns the input of a filter or projection.
pub(super) fn input_of(node: &Arc<dyn ExecutionPlan>) -> Option<&Arc<dyn ExecutionPlan>> {
    if let Some(filter) = node.downcast_ref::<FilterExec>() {
        // A filter with a limit would return that many rows from every node.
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
