//! Lets INSERT … SELECT write rows in the order in which their only source returns them.
//!
//! DataFusion spreads the rows of a source over the cores, from where they arrive in any order. Of several rows with the
//! same key, ON CONFLICT DO NOTHING would then keep another one than PostgreSQL, and an error would name another key.

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning,
        coalesce_partitions::CoalescePartitionsExec, repartition::RepartitionExec,
    },
};

use super::with_inputs;
use crate::distributed::RemoteFragmentExec;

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

/// Returns true if an operator only spreads the rows of one stream over the cores. The rows of a table have no order of
/// their own, and there may be many, so that they stay spread.
fn spreads_source(spread: &RepartitionExec) -> bool {
    let source = spread.input();
    matches!(spread.partitioning(), Partitioning::RoundRobinBatch(_))
        && source.output_partitioning().partition_count() == 1
        && (!source.is::<RemoteFragmentExec>() || source.output_ordering().is_some())
}
