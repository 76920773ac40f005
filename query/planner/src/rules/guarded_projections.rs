//! Projection push-down that leaves an expression which can fail behind its guard.
//!
//! DataFusion's rule computes `a / b` below the filter `b <> 0` if the rows get narrower by that. It also computes the parts of a
//! nested loop's condition for all rows of their side, even those within CASE, AND and OR, and even if the other side has no rows.

use std::sync::Arc;

use datafusion::{
    common::{
        config::ConfigOptions,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    physical_expr::{PhysicalExprRef, ScalarFunctionExpr},
    physical_optimizer::{PhysicalOptimizerRule, projection_pushdown::ProjectionPushdown},
    physical_plan::{
        empty::EmptyExec,
        filter::FilterExec,
        joins::NestedLoopJoinExec,
        projection::{ProjectionExec, remove_unnecessary_projections},
    },
};

use super::{Plan, short_circuit::may_fail, with_inputs};

/// Takes the place and the name of DataFusion's rule.
#[derive(Debug, Default)]
pub(super) struct GuardedProjections(ProjectionPushdown);

impl GuardedProjections {
    /// Lets the inputs of a nested loop compute their parts of its condition, unless one can fail.
    fn precompute(&self, node: Plan, config: &ConfigOptions) -> Result<Transformed<Plan>> {
        let filter = node.downcast_ref::<NestedLoopJoinExec>().and_then(|join| join.filter());
        if filter.is_none_or(|filter| can_fail(filter.expression())) {
            return Ok(Transformed::no(node));
        }
        // The rule rewrites a whole plan, so it gets the join without its inputs.
        let mut inputs = node.children().into_iter();
        let blanks = inputs.clone().map(|input| Arc::new(EmptyExec::new(input.schema())) as Plan);
        let join = self.0.optimize(with_inputs(&node, blanks.collect())?, config)?;
        join.transform_up(|part| match part.children().is_empty() {
            true => {
                Ok(Transformed::yes(Arc::clone(inputs.next().expect("each blank has an input"))))
            }
            false => Ok(Transformed::no(part)),
        })
    }
}

impl PhysicalOptimizerRule for GuardedProjections {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        let plan = plan.transform_up(|node| self.precompute(node, config))?.data;
        Ok(plan.transform_down(push_projection)?.data)
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Moves a projection below its input, unless it could then fail for rows that the input drops.
fn push_projection(node: Plan) -> Result<Transformed<Plan>> {
    let pushed = remove_unnecessary_projections(Arc::clone(&node))?;
    if !pushed.transformed || pushed.data.downcast_ref::<ProjectionExec>().is_some() {
        return Ok(pushed);
    }
    let mut is_fallible = false;
    let mut below = &node;
    while let Some(projection) = below.downcast_ref::<ProjectionExec>() {
        is_fallible |= projection.expr().iter().any(|column| can_fail(&column.expr));
        below = projection.input();
    }
    let drops_rows = below.downcast_ref::<FilterExec>().is_some() || below.fetch().is_some();
    Ok(if is_fallible && drops_rows { Transformed::no(node) } else { pushed })
}

/// Returns true if a part of an expression can fail.
fn can_fail(expr: &PhysicalExprRef) -> bool {
    let name = expr.downcast_ref::<ScalarFunctionExpr>().map_or("", |call| call.name());
    // Joins by ranges of time would compute these for each pair of rows. They fail only at the ends of the calendar.
    let moves_time = name.ends_with("_pl_interval") || name.ends_with("_mi_interval");
    (may_fail(expr) && !moves_time) || expr.children().into_iter().any(can_fail)
}
