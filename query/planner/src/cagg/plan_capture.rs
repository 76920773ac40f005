//! Takes a plan from DataFusion's physical planner before any rule has changed it.
//!
//! The planner returns only plans that can run, and an aggregate cannot before the rules have added its exchange.

use std::sync::{Arc, OnceLock};

use datafusion::{
    common::config::ConfigOptions,
    error::Result,
    physical_optimizer::PhysicalOptimizerRule,
    physical_plan::{ExecutionPlan, empty::EmptyExec},
};

/// A rule that keeps the plan, and leaves an empty one to the planner.
#[derive(Debug, Default)]
pub(crate) struct PlanCapture(OnceLock<Arc<dyn ExecutionPlan>>);

impl PlanCapture {
    pub(crate) fn plan(&self) -> Arc<dyn ExecutionPlan> {
        Arc::clone(self.0.get().expect("the planner has run the rule"))
    }
}

impl PhysicalOptimizerRule for PlanCapture {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(EmptyExec::new(self.0.get_or_init(|| plan).schema())))
    }

    fn name(&self) -> &str {
        "capture_plan"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
