//! Hypertide's rules for physical plans, most of which push work down to the data nodes.
//!
//! They run after DataFusion's own, because they need the finished plan: where partitions are merged, which aggregate is
//! partial and which final, and which sorts have a limit.
//!
//! After each rule the plan can run and returns the same rows. With push-down off, fragments
//! stay as small as the first physical rule makes them. One more rule, [`group_by_ids`], runs on the data node that
//! executes a fragment, and [`keep_source_order`] only on plans of INSERT.

mod aggregate;
mod filter_and_project;
mod group_by_dictionary;
mod joins;
mod push_down;
mod remote_scan;
mod scan_filters;
mod scan_hints;
mod short_circuit;
mod sort_and_limit;
mod source_order;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use group_by_dictionary::group_by_ids;
pub(crate) use short_circuit::short_circuit;
pub(crate) use source_order::keep_source_order;

use datafusion::physical_optimizer::{PhysicalOptimizerRule, optimizer::PhysicalOptimizer};

/// A rule of the physical optimizer.
pub(crate) type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// Returns the physical rules in order.
pub(crate) fn physical_rules() -> Vec<PhysicalRule> {
    let mut rules = PhysicalOptimizer::new().rules;
    // DataFusion's last rule checks that the plan can run, so it must come after Hypertide's rules.
    let check = rules.pop();
    rules.push(Arc::new(remote_scan::ScanRemotely)); // first: every other step enlarges a fragment
    rules.push(Arc::new(push_down::PushWork)); // needs the fragments
    rules.push(Arc::new(joins::YieldInJoins)); // after the rules that look for operators
    rules.extend(check);
    rules.push(Arc::new(short_circuit::ShortCircuit)); // hides conditions, also from the check
    rules
}
