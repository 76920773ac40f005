//! Lets a data node look up groups once for each run of rows with equal keys.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult, TreeNode},
    error::Result,
    physical_plan::aggregates::AggregateExec,
};
use hypertide_distributed::RunAggregateExec;

use super::Plan;

/// Replaces partial aggregates by [`RunAggregateExec`]. No rule may follow, because others look for the replaced operator.
pub(crate) fn group_by_runs(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| {
        Ok(match node.downcast_ref::<AggregateExec>().and_then(RunAggregateExec::replacing) {
            Some(by_runs) => Transformed::yes(Arc::new(by_runs) as Plan),
            None => Transformed::no(node),
        })
    })
    .data()
}
