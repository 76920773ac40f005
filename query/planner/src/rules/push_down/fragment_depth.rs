//! Limit on the depth of a fragment.
//!
//! prost decodes at most 100 nested messages, and each operator and each call takes two or more. An operator that would make
//! its fragment deeper, such as one with a sum of 50 columns, stays on the access node.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::coalesce_partitions::CoalescePartitionsExec,
};
use datafusion_proto::{
    bytes::physical_plan_to_bytes_with_extension_codec, protobuf::PhysicalPlanNode,
};
use hypertide_distributed::{FragmentCodec, RemoteFragmentExec};
use prost::Message as _;

use crate::rules::Plan;

/// Levels of operators and expressions that need no test. At three messages each, they leave 40 for constants and types.
const UNTESTED_LEVELS_MAX: usize = 20;

/// Returns true if a data node could not decode one of the fragments of a plan.
pub(super) fn has_too_deep_fragment(plan: &Plan) -> Result<bool> {
    plan.exists(|node| match node.downcast_ref::<RemoteFragmentExec>() {
        // Counting does not suffice, since the encoder flattens chains of AND and OR.
        Some(fragment) if plan_depth(fragment.inner())? > UNTESTED_LEVELS_MAX => {
            // As the source of an exchange, it gets up to two more operators.
            let inner = (0..2).fold(fragment.without_sources()?, |own, _| {
                Arc::new(CoalescePartitionsExec::new(own))
            });
            let bytes = physical_plan_to_bytes_with_extension_codec(inner, &FragmentCodec)?;
            Ok(PhysicalPlanNode::decode(bytes).is_err())
        }
        _ => Ok(false),
    })
}

fn plan_depth(plan: &Plan) -> Result<usize> {
    let mut below = 0;
    plan.apply_expressions(&mut |expr| {
        below = expression_depth(expr).max(below);
        Ok(TreeNodeRecursion::Continue)
    })?;
    for input in plan.children() {
        below = plan_depth(input)?.max(below);
    }
    Ok(below + 1)
}

fn expression_depth(expr: &PhysicalExprRef) -> usize {
    1 + expr.children().into_iter().map(expression_depth).fold(0, usize::max)
}
