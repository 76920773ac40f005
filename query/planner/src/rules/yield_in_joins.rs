//! Makes joins return to the scheduler regularly, so that a statement can be cancelled while it joins.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult, TreeNode},
    error::Result,
    physical_plan::{
        ExecutionPlan,
        joins::{
            CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PiecewiseMergeJoinExec,
            SortMergeJoinExec, SymmetricHashJoinExec,
        },
    },
};
use hypertide_distributed::YieldExec;

use super::{Plan, with_inputs};

/// Puts a [`YieldExec`] above every join. A join that compares rows one by one may never output
/// any, so it also gets one below it, at its second input.
pub(crate) fn yield_in_joins(plan: &Plan) -> Result<Plan> {
    Arc::clone(plan)
        .transform_up(|node| {
            if !is_join(node.as_ref()) {
                return Ok(Transformed::no(node));
            }
            let node = match compares_rows(node.as_ref()) {
                true => with_yielding_probe(node)?,
                false => node,
            };
            Ok(Transformed::yes(Arc::new(YieldExec::above(node))))
        })
        .data()
}

fn is_join(node: &dyn ExecutionPlan) -> bool {
    node.is::<HashJoinExec>()
        || node.is::<NestedLoopJoinExec>()
        || node.is::<CrossJoinExec>()
        || node.is::<SortMergeJoinExec>()
        || node.is::<SymmetricHashJoinExec>()
        || node.is::<PiecewiseMergeJoinExec>()
}

/// Returns true if the join evaluates a condition for pairs of rows. In a hash join these are the pairs with equal keys,
/// which may be all.
fn compares_rows(node: &dyn ExecutionPlan) -> bool {
    node.is::<NestedLoopJoinExec>()
        || node.downcast_ref::<HashJoinExec>().is_some_and(|join| join.filter().is_some())
}

fn with_yielding_probe(join: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let mut inputs: Vec<_> = join.children().into_iter().map(Arc::clone).collect();
    if let Some(probe) = inputs.pop() {
        inputs.push(Arc::new(YieldExec::below(probe)));
    }
    with_inputs(&join, inputs)
}
