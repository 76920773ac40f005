//! Hypertide's rules for physical plans, most of which push work down to the data nodes.
//!
//! They run after DataFusion's own, because they need the finished plan: where partitions are merged, which aggregate is
//! partial and which final, and which sorts have a limit.
//!
//! After each rule the plan can run and returns the same rows. With push-down off, fragments stay as small as `scan_remotely`
//! makes them. A data node applies further rules to its fragments, in `data_node/preparation.rs`.
//! [`keep_source_order`] is for plans of INSERT only.
//! [`allow_spilling`] is the last step on both kinds of nodes.

mod column_source;
mod group_by_dictionary;
mod group_by_runs;
mod guarded_projections;
mod join_keys;
mod join_order;
mod join_parts;
mod json_members;
mod lazy_coalesce;
mod lost_orders;
mod merge_by_time;
mod nan_comparison;
mod operator_rewrite;
mod partial_merge;
mod prepare_expressions;
mod push_down;
mod remote_scan;
mod row_estimator;
mod short_circuit;
mod single_rows;
mod source_order;
mod spilling_join;
mod stored_numerics;
mod windows;
mod yield_in_joins;

use std::sync::Arc;

use datafusion::{
    common::config::ConfigOptions,
    error::Result,
    physical_optimizer::{
        PhysicalOptimizerRule,
        optimizer::{PhysicalOptimizer, PhysicalOptimizerContext},
        topk_aggregation::TopKAggregation,
    },
    physical_plan::{
        ExecutionPlan, ReplaceChildrenOptions, execution_plan::ChildrenPropertiesMode,
    },
};
pub(crate) use group_by_dictionary::group_by_ids;
pub(crate) use group_by_runs::{group_by_runs, inline_numeric_keys};
use hypertide_sql::interrupt::check_interrupt;
pub use join_keys::connect_indexed_scans;
pub(crate) use join_keys::filter_by_join_keys;
pub use join_parts::JoinParts;
pub(crate) use json_members::read_used_members;
pub(crate) use operator_rewrite::OperatorRewrite;
pub(crate) use partial_merge::merge_stored_partials;
pub(crate) use prepare_expressions::{prepare_expression, prepare_expressions};
pub(crate) use push_down::{
    aggregate::aggregate_in_one_step,
    expression_lookups::{
        decode_joined_lookups, indexed_key, look_up_expressions, scan_expression,
    },
    has_exchange,
    scan_order::gives_order,
    text_filters::filter_texts_in_scans,
};
pub use row_estimator::{PlanEstimate, RowEstimator};
pub(crate) use row_estimator::{
    memory_estimate::{LARGE_QUERY_ROWS, estimate_memory},
    scan_estimate::estimate_scan,
};
pub use single_rows::copy_row;
pub(crate) use single_rows::pass_single_rows;
pub(crate) use source_order::keep_source_order;
pub(crate) use spilling_join::{JoinSpilling, allow_spilling, search_ranges};
pub(crate) use stored_numerics::keep_stored_numerics;
pub(crate) use windows::speed_up_windows;
pub(crate) use yield_in_joins::yield_in_joins;

/// Name of the rule that lets data nodes test a part of a filter.
pub(crate) const SPLIT_FILTERS: &str = "split_filters";

/// A rule of the physical optimizer.
pub(crate) type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// Returns DataFusion's physical rules, followed by [`own_rules`].
pub(crate) fn all_rules() -> Vec<PhysicalRule> {
    let replacements: [PhysicalRule; 2] = [
        Arc::new(guarded_projections::GuardedProjections::default()),
        Arc::new(join_order::JoinOrder::default()),
    ];
    let rules = PhysicalOptimizer::new().rules.into_iter();
    let rules = rules.map(|rule| {
        replacements.iter().find(|own| own.name() == rule.name()).map_or(rule, Arc::clone)
    });
    rules.map(|rule| Arc::new(InterruptibleRule(rule)) as PhysicalRule).chain(own_rules()).collect()
}

/// Returns Hypertide's physical rules in order.
pub(crate) fn own_rules() -> Vec<PhysicalRule> {
    let rules = [
        // Before sorts move into fragments.
        PlanRewrite("keep_result_order", source_order::keep_result_order),
        // While sort, aggregate and scan are still in one plan.
        PlanRewrite("limit_buckets", push_down::top_buckets::limit_buckets),
        // Every later step enlarges a fragment.
        PlanRewrite("scan_remotely", remote_scan::scan_remotely),
        PlanRewrite(SPLIT_FILTERS, push_down::filter_and_project::split_filters),
        PlanRewrite("push_down", push_down::push_down),
        // For the joins that stay on the access node.
        PlanRewrite("filter_by_join_keys", filter_by_join_keys),
        // After the rules that look for operators.
        PlanRewrite("merge_by_time", merge_by_time::merge_by_time),
        PlanRewrite("yield_in_joins", yield_in_joins),
    ];
    rules.into_iter().map(|rule| Arc::new(rule) as PhysicalRule).collect()
}

/// Returns the rule that lets a plan pass DataFusion's last check without [`own_rules`].
pub(crate) fn last_local_rule() -> PhysicalRule {
    Arc::new(PlanRewrite("restore_orders", lost_orders::restore_orders))
}

/// A physical plan, or a part of one.
type Plan = Arc<dyn ExecutionPlan>;

/// Rule that consists of a name and a function.
#[derive(Debug)]
struct PlanRewrite(&'static str, fn(&Plan) -> Result<Plan>);

impl PhysicalOptimizerRule for PlanRewrite {
    fn optimize(&self, plan: Plan, _config: &ConfigOptions) -> Result<Plan> {
        check_interrupt()?;
        (self.1)(&plan)
    }

    fn name(&self) -> &str {
        self.0
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// A rule of DataFusion that does not start once the statement is cancelled.
#[derive(Debug)]
struct InterruptibleRule(PhysicalRule);

impl InterruptibleRule {
    /// Returns true if the rule might move the limit of a sort through a window into an aggregate. The window would then miss
    /// groups.
    fn is_wrong_for(&self, plan: &Plan) -> bool {
        self.0.name() == TopKAggregation::new().name() && column_source::has_window(plan)
    }
}

impl PhysicalOptimizerRule for InterruptibleRule {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        check_interrupt()?;
        if self.is_wrong_for(&plan) { Ok(plan) } else { self.0.optimize(plan, config) }
    }

    fn optimize_with_context(
        &self,
        plan: Plan,
        context: &dyn PhysicalOptimizerContext,
    ) -> Result<Plan> {
        check_interrupt()?;
        if self.is_wrong_for(&plan) {
            Ok(plan)
        } else {
            self.0.optimize_with_context(plan, context)
        }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

/// Returns an operator over other inputs.
pub(crate) fn with_inputs(node: &Plan, inputs: Vec<Plan>) -> Result<Plan> {
    check_interrupt()?;
    if node.children().into_iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new)) {
        return Ok(Arc::clone(node));
    }
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    Arc::clone(node).replace_children(inputs, options)
}
