//! Sorts for the orders that a plan no longer shows.
//!
//! DataFusion leaves out sorts by columns that it has found to be constant. Its later rules, and fragments, do not always pass that
//! knowledge on.

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_expr::OrderingRequirements,
    physical_plan::{ExecutionPlanProperties as _, sorts::sort::SortExec},
};

use super::{Plan, with_inputs};

/// Gives each operator the order that it requires. [Push-down](super::push_down) does so by itself.
pub(super) fn restore_orders(plan: &Plan) -> Result<Plan> {
    let inputs = plan.children().into_iter().zip(plan.required_input_ordering());
    let inputs = inputs.map(|(input, order)| sorted_as(order, restore_orders(input)?));
    with_inputs(plan, inputs.collect::<Result<_>>()?)
}

/// Sorts an input unless it shows the order which the operator above requires.
pub(super) fn sorted_as(required: Option<OrderingRequirements>, input: Plan) -> Result<Plan> {
    match required.map(OrderingRequirements::into_single) {
        Some(order)
            if !input.equivalence_properties().ordering_satisfy_requirement(order.clone())? =>
        {
            Ok(Arc::new(SortExec::new(order.into(), input).with_preserve_partitioning(true)))
        }
        _ => Ok(input),
    }
}
