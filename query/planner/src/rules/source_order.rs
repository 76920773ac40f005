//! Keeps rows in the order in which their only source returns them: for INSERT … SELECT, after a sort, and for functions.
//!
//! DataFusion spreads the rows of a source over the cores, from where they arrive in any order. Of several rows with the
//! same key, ON CONFLICT DO NOTHING would then keep another one than PostgreSQL, and an error would name another key.

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning,
        coalesce_partitions::CoalescePartitionsExec, placeholder_row::PlaceholderRowExec,
        repartition::RepartitionExec, unnest::UnnestExec,
    },
};
use hypertide_distributed::RemoteFragmentExec;

use super::{Plan, with_inputs};

/// Removes the repartitioning between the source and the end of a plan, if the operators between them keep the order of
/// rows.
pub(crate) fn keep_source_order(plan: &Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(spread) = plan.downcast_ref::<RepartitionExec>()
        && spreads_source(spread)
    {
        return keep_source_order(spread.input());
    }
    // Merging keeps the order of the rows if they are no longer spread.
    let ordered = plan.maintains_input_order() == [true] || plan.is::<CoalescePartitionsExec>();
    let &[input] = plan.children().as_slice() else { return Ok(Arc::clone(plan)) };
    if !ordered {
        return Ok(Arc::clone(plan));
    }
    let kept = keep_source_order(input)?;
    if Arc::ptr_eq(&kept, input) { Ok(Arc::clone(plan)) } else { with_inputs(plan, vec![kept]) }
}

/// Keeps the rows in one stream from the last sort, or from the functions that return them, to the end of a plan. DataFusion
/// would spread them over the cores to compute the select list, and not merge them again.
pub(super) fn keep_result_order(plan: &Plan) -> Result<Plan> {
    Ok(as_one_stream(plan)?.unwrap_or_else(|| Arc::clone(plan)))
}

/// Returns a plan without its repartitioning; `None` if its rows have no order to keep.
fn as_one_stream(plan: &Plan) -> Result<Option<Plan>> {
    if plan.output_partitioning().partition_count() == 1 && plan.output_ordering().is_some() {
        return Ok(Some(Arc::clone(plan)));
    }
    let &[input] = plan.children().as_slice() else {
        return Ok(plan.is::<PlaceholderRowExec>().then(|| Arc::clone(plan)));
    };
    if let Some(spread) = plan.downcast_ref::<RepartitionExec>() {
        let is_round_robin = matches!(spread.partitioning(), Partitioning::RoundRobinBatch(_));
        return if is_round_robin { as_one_stream(input) } else { Ok(None) };
    }
    let keeps_one_stream = plan.is::<UnnestExec>() || plan.is::<CoalescePartitionsExec>();
    if !keeps_one_stream && plan.maintains_input_order() != [true] {
        return Ok(None);
    }
    match as_one_stream(input)? {
        Some(input) => with_inputs(plan, vec![input]).map(Some),
        // The rows of each call have an order, even if the calls have none.
        None => Ok(plan.is::<UnnestExec>().then(|| Arc::clone(plan))),
    }
}

/// Returns true if an operator only spreads the rows of one stream over the cores. The rows of a table have no order of
/// their own, and there may be many, so that they stay spread.
fn spreads_source(spread: &RepartitionExec) -> bool {
    let source = spread.input();
    matches!(spread.partitioning(), Partitioning::RoundRobinBatch(_))
        && source.output_partitioning().partition_count() == 1
        && (!source.is::<RemoteFragmentExec>() || source.output_ordering().is_some())
}
