//! Hash joins that move to disk when their hash table does not fit into memory.
//!
//! DataFusion's hash join runs first, over inputs that can be taken back from it. It needs memory only before it reads the first
//! row of its probe side. If it fails for lack of memory, the rows that it has read and the rest of both inputs go to a Grace
//! hash join:
//!
//! ```text
//! build side ── by the hash of the keys ── 16 files ─┐
//!                                                    ├─ a hash join for each pair of files, one after the other
//! probe side ── by the hash of the keys ── 16 files ─┘
//! ```
//!
//! Rows with equal keys are in the same pair, so this works for all join types. A pair that still does not fit is divided
//! again, by another hash function. The result has the partitions and the order that the hash join promises.

mod grace_join;
mod join_input;
mod join_run;
mod partition;
mod probe_order;
mod range_join;
mod range_search;
mod series_lookup;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
        execution_plan::ChildrenPropertiesMode,
        joins::{HashJoinExec, PartitionMode},
        metrics::{ExecutionPlanMetricsSet, MetricsSet},
    },
};
use hypertide_distributed::spill_distinct_values;
use join_run::JoinRun;
pub(crate) use range_join::search_ranges;

use super::Plan;

/// Part of the memory of all queries that a join on disk may take, and that joins in memory leave free: one in this number.
const MEMORY_SHARE: usize = 4;
/// Memory that a join on disk gets even if none is free.
const MEMORY_BYTES_MIN: usize = 1 << 20;

/// The occasions on which a join writes its inputs to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinSpilling {
    WhenFull,
    Always,
}

/// Lets the hash joins and the distinct values of a finished plan spill. The join of NOT IN stays, since one NULL in it decides about all rows.
pub(crate) fn allow_spilling(plan: &Plan, spilling: JoinSpilling) -> Result<Plan> {
    let old = plan.children();
    let new =
        old.iter().map(|input| allow_spilling(input, spilling)).collect::<Result<Vec<_>>>()?;
    let mut node = Arc::clone(plan);
    if !old.iter().zip(&new).all(|(old, new)| Arc::ptr_eq(old, new)) {
        node =
            node.replace_children(new, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?;
    }
    match node.downcast_ref::<HashJoinExec>() {
        Some(join) if !join.null_aware => SpillingJoinExec::around(join, spilling),
        _ => spill_distinct_values(node),
    }
}

/// Returns the hash join that an operator computes, whether it can spill or not.
pub(super) fn find_hash_join(plan: &Plan) -> Option<&HashJoinExec> {
    plan.downcast_ref::<SpillingJoinExec>().map(|spilling| &*spilling.join).or(plan.downcast_ref())
}

/// Returns a join over other inputs, whose spill files count as those of the given one.
fn join_with_inputs(join: &Plan, inputs: Vec<Plan>) -> Result<Plan> {
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
    let copy = Arc::clone(join).replace_children(inputs, options)?;
    match (join.downcast_ref::<SpillingJoinExec>(), copy.downcast_ref::<SpillingJoinExec>()) {
        (Some(old), Some(new)) => Ok(Arc::new(SpillingJoinExec {
            join: Arc::clone(&new.join),
            spilling: old.spilling,
            metrics: old.metrics.clone(),
            shared_run: Mutex::default(),
        })),
        _ => Ok(copy),
    }
}

/// Operator with the inputs, properties and rows of a hash join.
struct SpillingJoinExec {
    /// Describes the join, and never runs.
    join: Arc<HashJoinExec>,
    spilling: JoinSpilling,
    metrics: ExecutionPlanMetricsSet,
    /// The run of partitions that share a build side, with the number of them that have not started.
    shared_run: Mutex<Option<(Arc<JoinRun>, usize)>>,
}

impl SpillingJoinExec {
    fn around(join: &HashJoinExec, spilling: JoinSpilling) -> Result<Plan> {
        Ok(Arc::new(Self {
            join: Arc::new(join.builder().build()?),
            spilling,
            metrics: ExecutionPlanMetricsSet::new(),
            shared_run: Mutex::default(),
        }))
    }

    /// Returns the run over the build side of a partition.
    fn run_for(&self, partition: usize, context: Arc<TaskContext>) -> Result<Arc<JoinRun>> {
        if *self.join.partition_mode() == PartitionMode::Partitioned {
            return JoinRun::start(self, partition, context);
        }
        let mut shared = lock(&self.shared_run);
        let (run, unstarted) = match shared.take() {
            Some(started) => started,
            None => (JoinRun::start(self, 0, context)?, partition_count(&self.join)),
        };
        *shared = (unstarted > 1).then(|| (Arc::clone(&run), unstarted - 1));
        Ok(run)
    }
}

impl fmt::Debug for SpillingJoinExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpillingJoinExec").field("join", &self.join).finish_non_exhaustive()
    }
}

impl DisplayAs for SpillingJoinExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.spilling == JoinSpilling::Always {
            f.write_str("Spilling")?;
        }
        self.join.fmt_as(format, f)
    }
}

impl ExecutionPlan for SpillingJoinExec {
    fn name(&self) -> &'static str {
        "SpillingJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.join.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        self.join.children()
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        self.join.maintains_input_order()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.join.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Plan>,
        options: ReplaceChildrenOptions,
    ) -> Result<Plan> {
        let join = Arc::clone(&self.join).replace_children(children, options)?;
        Self::around(join.downcast_ref().expect("it stays a hash join"), self.spilling)
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> Result<Plan> {
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        self.replace_children(children, options)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        self.run_for(partition, context)?.probe(partition, self.spilling)
    }
}

fn partition_count(join: &HashJoinExec) -> usize {
    join.properties().partitioning.partition_count()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
