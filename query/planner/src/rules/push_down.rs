//! Enlarges fragments from the scans upwards by every operator that gives the same result before and after merging
//! rows.

pub(super) mod aggregate;
mod exchange;
pub(super) mod expression_lookups;
pub(super) mod filter_and_project;
mod fragment_depth;
mod join;
pub(super) mod last_rows;
pub(super) mod scan_filters;
pub(super) mod scan_hints;
pub(super) mod scan_order;
mod sort_and_limit;
pub(super) mod text_filters;
pub(super) mod top_buckets;
mod window;

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_expr::expressions::UnKnownColumn,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning,
        coalesce_partitions::CoalescePartitionsExec, limit::GlobalLimitExec,
        repartition::RepartitionExec, sorts::sort_preserving_merge::SortPreservingMergeExec,
    },
};
use hypertide_distributed::{ChunkScanExec, ExchangeExec, RemoteFragmentExec};

use super::{Plan, column_source::all_operators, lost_orders::sorted_as, with_inputs};

/// One push-down step: returns the replacement of a plan node, or `None` if the step does not apply.
type Step = fn(&Plan) -> Result<Option<Plan>>;

/// Steps, of which at most one applies to a node.
const STEPS: [Step; 6] = [
    filter_and_project::push,
    join::push,
    join::push_asof,
    aggregate::push,
    window::push,
    sort_and_limit::push,
];

/// Pushes operators down, and lets scans return only last rows. A plan that can do so has too few rows for an exchange.
pub(super) fn push_down(planned: &Plan) -> Result<Plan> {
    let plan = last_rows::read_last_rows(&push_operators(planned, Some(false))?)?;
    if !has_exchange(&plan) {
        return Ok(plan);
    }
    let plain = last_rows::read_last_rows(&push_operators(planned, None)?)?;
    let is_few = |node: &Plan| {
        node.downcast_ref::<ChunkScanExec>().is_some_and(|own| own.spec().gives_few())
    };
    Ok(if all_operators(&plain).into_iter().any(is_few) { plain } else { plan })
}

pub(crate) fn has_exchange(plan: &Plan) -> bool {
    all_operators(plan).iter().any(|node| node.is::<ExchangeExec>())
}

/// Moves each node whose inputs are fragments into them, if a step allows that. A node that stays on the access node ends
/// the fragment, because its parent no longer has a fragment as input.
///
/// `is_reduced` tells whether few of the node's rows reach the result; `None` rules out the step [`exchange`].
fn push_operators(planned: &Plan, is_reduced: Option<bool>) -> Result<Plan> {
    let below = is_reduced.map(|own| exchange::reduces_input(planned, own));
    let inputs = planned.children().into_iter().zip(planned.required_input_ordering());
    let inputs = inputs.map(|(input, order)| sorted_as(order, push_operators(input, below)?));
    let inputs = inputs.collect::<Result<Vec<_>>>()?;
    let node = with_inputs(planned, inputs.clone())?;
    let steps = STEPS
        .iter()
        .map(|step| step(&node))
        .chain(is_reduced.into_iter().map(|own| exchange::push(&node, own)));
    for pushed in limits_can_travel(&node).then_some(steps).into_iter().flatten() {
        if let Some(pushed) = pushed?
            && !fragment_depth::has_too_deep_fragment(&pushed)?
        {
            // The operators above a single partition rely on seeing all rows.
            let was_single = planned.output_partitioning().partition_count() == 1;
            return Ok(if was_single { gathered(&pushed) } else { pushed });
        }
    }
    if node.is::<RepartitionExec>()
        || node.is::<CoalescePartitionsExec>()
        || node.is::<SortPreservingMergeExec>()
    {
        return Ok(node);
    }
    // An exchange keeps only one of the orders that its input has.
    let inputs = inputs.into_iter().zip(planned.children()).zip(planned.required_input_ordering());
    let inputs = inputs.map(|((input, was), order)| sorted_as(order, hashed_as(was, input)?));
    with_inputs(&node, inputs.collect::<Result<_>>()?)
}

/// Returns false for an operator whose limit or offset exceeds the 32 bits that DataFusion's wire format has for them.
fn limits_can_travel(node: &Plan) -> bool {
    let skip = node.downcast_ref::<GlobalLimitExec>().map_or(0, GlobalLimitExec::skip);
    u32::try_from(skip.saturating_add(node.fetch().unwrap_or(0))).is_ok()
}

/// Restores the hash partitions that an input was planned with. A fragment has one partition for each data node instead.
fn hashed_as(planned: &Plan, input: Plan) -> Result<Plan> {
    let wanted = planned.output_partitioning();
    let Partitioning::Hash(keys, 2..) = wanted else { return Ok(input) };
    // After a projection has dropped a key, no operator can rely on it.
    if matches!(input.output_partitioning(), Partitioning::Hash(..))
        || keys.iter().any(|key| key.is::<UnKnownColumn>())
    {
        return Ok(input);
    }
    Ok(Arc::new(RepartitionExec::try_new(input, wanted.clone())?.with_preserve_order()))
}

/// Finds the fragment below an exchange that brings equal groups together.
fn below_exchange(input: &Arc<dyn ExecutionPlan>) -> Option<&RemoteFragmentExec> {
    if let Some(coalesce) = input.downcast_ref::<CoalescePartitionsExec>() {
        return (coalesce.fetch().is_none()).then(|| below_exchange(coalesce.input())).flatten();
    }
    if let Some(repartition) = input.downcast_ref::<RepartitionExec>()
        && matches!(repartition.partitioning(), Partitioning::Hash(..))
        && !repartition.preserve_order()
    {
        return below_exchange(repartition.input());
    }
    fragment_below(input)
}

/// Returns the fragment below a node, looking through a repartitioning that only spreads rows over local cores.
fn fragment_below(input: &Arc<dyn ExecutionPlan>) -> Option<&RemoteFragmentExec> {
    if let Some(repartition) = input.downcast_ref::<RepartitionExec>()
        && matches!(repartition.partitioning(), Partitioning::RoundRobinBatch(_))
        && !repartition.preserve_order()
    {
        return fragment_below(repartition.input());
    }
    input.downcast_ref::<RemoteFragmentExec>().filter(|fragment| fragment.grows())
}

/// Returns true if all rows come from one node, so that any operator may run there.
fn on_one_node(fragment: &RemoteFragmentExec) -> bool {
    fragment.fragments().len() == 1
}

/// Merges the partitions of one node into one, preserving their order if they have one.
fn gathered(inner: &Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    if inner.output_partitioning().partition_count() == 1 {
        return Arc::clone(inner);
    }
    match inner.output_ordering() {
        Some(order) => Arc::new(SortPreservingMergeExec::new(order.clone(), Arc::clone(inner))),
        None => Arc::new(CoalescePartitionsExec::new(Arc::clone(inner))),
    }
}
