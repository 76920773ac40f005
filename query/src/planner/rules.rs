//! Hypertide's rules for physical plans, most of which push work down to the data nodes.
//!
//! They run after DataFusion's own, because they need the finished plan: where partitions are merged, which aggregate is
//! partial and which final, and which sorts have a limit.
//!
//! After each rule the plan can run and returns the same rows. With push-down off, fragments stay as small as `scan_remotely`
//! makes them. A data node applies [`filter_by_join_keys`], [`group_by_ids`], [`yield_in_joins()`], [`prepare_expressions()`] and
//! [`group_by_runs()`] to the fragments that it receives. [`keep_source_order`] is for plans of INSERT only, and
//! [`spilling_rules`] are for queries whose joins do not fit into memory.

mod column_source;
mod group_by_dictionary;
mod group_by_runs;
mod join_keys;
mod merge_by_time;
mod nan_comparison;
mod prepare_expressions;
mod push_down;
mod remote_scan;
mod short_circuit;
mod source_order;
mod spilling_join;
#[cfg(test)]
mod tests;
mod yield_in_joins;

use std::sync::Arc;

pub(crate) use group_by_dictionary::group_by_ids;
pub(crate) use group_by_runs::group_by_runs;
pub(crate) use join_keys::filter_by_join_keys;
pub(crate) use prepare_expressions::{prepare_expression, prepare_expressions};
pub(crate) use source_order::keep_source_order;
pub(crate) use yield_in_joins::yield_in_joins;

use datafusion::{
    common::config::ConfigOptions,
    error::Result,
    physical_optimizer::{PhysicalOptimizerRule, optimizer::PhysicalOptimizer},
    physical_plan::{
        ExecutionPlan, ReplaceChildrenOptions, execution_plan::ChildrenPropertiesMode,
    },
};

/// A rule of the physical optimizer.
pub(crate) type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// Returns DataFusion's physical rules, followed by [`own_rules`].
pub(crate) fn all_rules() -> Vec<PhysicalRule> {
    let mut rules = PhysicalOptimizer::new().rules;
    rules.extend(own_rules());
    rules
}

/// Returns the rules for a plan whose joins write their inputs to disk, and all run on the access node.
pub(crate) fn spilling_rules() -> Vec<PhysicalRule> {
    let mut rules = all_rules();
    rules.insert(0, Arc::new(PlanRewrite("spill_joins", spilling_join::spill_joins)));
    rules
}

/// Returns Hypertide's physical rules in order.
pub(crate) fn own_rules() -> Vec<PhysicalRule> {
    let rules = [
        // Before sorts move into fragments.
        PlanRewrite("keep_result_order", source_order::keep_result_order),
        // Every later step enlarges a fragment.
        PlanRewrite("scan_remotely", remote_scan::scan_remotely),
        PlanRewrite("push_down", push_down::push_down),
        // For the joins that stay on the access node.
        PlanRewrite("filter_by_join_keys", filter_by_join_keys),
        // After the rules that look for operators.
        PlanRewrite("merge_by_time", merge_by_time::merge_by_time),
        PlanRewrite("yield_in_joins", yield_in_joins),
    ];
    rules.into_iter().map(|rule| Arc::new(rule) as PhysicalRule).collect()
}

/// A physical plan, or a part of one.
type Plan = Arc<dyn ExecutionPlan>;

/// Rule that consists of a name and a function.
#[derive(Debug)]
struct PlanRewrite(&'static str, fn(&Plan) -> Result<Plan>);

impl PhysicalOptimizerRule for PlanRewrite {
    fn optimize(&self, plan: Plan, _config: &ConfigOptions) -> Result<Plan> {
        (self.1)(&plan)
    }

    fn name(&self) -> &str {
        self.0
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Returns an operator over other inputs.
fn with_inputs(node: &Plan, inputs: Vec<Plan>) -> Result<Plan> {
    if node.children().into_iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new)) {
        return Ok(Arc::clone(node));
    }
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    Arc::clone(node).replace_children(inputs, options)
}
