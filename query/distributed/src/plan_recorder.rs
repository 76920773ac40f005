//! Keeps the plans that a statement runs, for EXPLAIN ANALYZE.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::physical_plan::ExecutionPlan;

use super::RemoteFragmentExec;

/// Number of plans that are kept of a part. A search for keys runs one for each batch of rows.
const PLANS_MAX: usize = 4;

/// The parts of a statement that have begun.
#[derive(Debug, Default)]
pub struct PlanRecorder(Mutex<Vec<ExplainedPart>>);

/// A change of one table, or a query that runs by itself.
#[derive(Debug, Default)]
pub struct ExplainedPart {
    /// A title such as `Update`; `None` for the query of an EXPLAIN without changes.
    pub action: Option<&'static str>,
    pub table: Option<String>,
    /// Names of the result columns of the query without an action.
    pub output: Vec<String>,
    /// Number of changed or returned rows, once the part has run.
    pub rows: Option<u64>,
    /// The first plan, and the next ones that read a table.
    pub plans: Vec<Arc<dyn ExecutionPlan>>,
    /// Number of further plans that read a table.
    pub omitted: usize,
}

impl PlanRecorder {
    fn lock(&self) -> MutexGuard<'_, Vec<ExplainedPart>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn begin_part(&self, part: ExplainedPart) {
        self.lock().push(part);
    }

    /// Adds a plan to the running part, if there is one.
    pub fn add_plan(&self, plan: &Arc<dyn ExecutionPlan>) {
        if let Some(part) = self.lock().last_mut()
            && (part.plans.is_empty() || reads_table(plan))
        {
            match part.plans.len() < PLANS_MAX {
                true => part.plans.push(Arc::clone(plan)),
                false => part.omitted += 1,
            }
        }
    }

    pub fn end_part(&self, rows: u64) {
        self.lock().last_mut().expect("a part has begun").rows = Some(rows);
    }

    pub fn take_parts(&self) -> Vec<ExplainedPart> {
        std::mem::take(&mut self.lock())
    }
}

fn reads_table(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.is::<RemoteFragmentExec>() || plan.children().into_iter().any(reads_table)
}
