//! Lets a data node merge only those stored partials of a continuous aggregate that share their group.
//!
//! Nearly every group of a store has one row, and a hash table of all groups would take most of the time of a query. No group
//! crosses a time slice, so each slice is read by itself, twice:
//!
//! ```text
//! keys only     ->  the buckets that a series has more than once
//! all columns   ->  rows in these buckets  ->  DataFusion's aggregate, which can spill
//!                   other rows             ->  finished groups
//! ```
//!
//! The result is that of the replaced aggregate for any rows in any order.

mod merge_exec;
mod repeated_buckets;
mod slice_merge;

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    error::Result,
    physical_plan::{
        ExecutionPlan as _, ExecutionPlanProperties as _,
        aggregates::{AggregateExec, AggregateMode},
        coalesce_partitions::CoalescePartitionsExec,
        filter::FilterExec,
        projection::ProjectionExec,
    },
};

use self::{merge_exec::PartialMergeExec, slice_merge::SliceMerge};
use super::{Plan, push_down::scan_hints::scan_below, with_inputs};

/// Replaces both steps of an aggregate over a store. The operators above that can work on partitions do so.
pub(crate) fn merge_stored_partials(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| {
        let partitioned = if let Some(partial) = partial_step(&node)
            && let Some(merge) = SliceMerge::of(partial, node.schema())?
        {
            Arc::new(PartialMergeExec::new(Arc::new(merge), Arc::clone(partial.input())))
        } else if let Some(input) = gathered_input(&node).filter(|input| ends_in_merge(input))
            && (is_row_operator(&node) || aggregate_in(&node, AggregateMode::Partial).is_some())
        {
            with_inputs(&node, vec![Arc::clone(input)])?
        } else {
            return Ok(Transformed::no(node));
        };
        Ok(Transformed::yes(Arc::new(CoalescePartitionsExec::new(partitioned)) as Plan))
    })
    .data()
}

/// Returns the partial step of a final aggregate over all rows of a scan with few rows for each group.
fn partial_step(node: &Plan) -> Option<&AggregateExec> {
    aggregate_in(node, AggregateMode::Final)?;
    let partial = aggregate_in(gathered_input(node)?, AggregateMode::Partial)?;
    let spec = scan_below(partial.input(), true)?.spec();
    (spec.has_single_groups && spec.gives_all()).then_some(partial)
}

fn aggregate_in(node: &Plan, mode: AggregateMode) -> Option<&AggregateExec> {
    let aggregate = node.downcast_ref::<AggregateExec>()?;
    (*aggregate.mode() == mode && aggregate.limit_options().is_none()).then_some(aggregate)
}

/// Returns the partitions that an operator reads as one, unless it promises an order.
fn gathered_input(node: &Plan) -> Option<&Plan> {
    let [input] = node.children()[..] else { return None };
    let gather = input.downcast_ref::<CoalescePartitionsExec>()?;
    (gather.fetch().is_none() && node.output_ordering().is_none()).then(|| gather.input())
}

fn is_row_operator(node: &Plan) -> bool {
    (node.is::<ProjectionExec>() || node.is::<FilterExec>()) && node.fetch().is_none()
}

fn ends_in_merge(node: &Plan) -> bool {
    node.is::<PartialMergeExec>()
        || (is_row_operator(node) && node.children().into_iter().all(ends_in_merge))
}
