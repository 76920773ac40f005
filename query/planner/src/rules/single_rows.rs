//! Lets a plan finish each row before it calls a function for the next.
//!
//! Operators compute only when their reader asks. So it suffices that calls get batches of one row, that no filter above them
//! gathers rows, and that no task reads ahead.

use std::{fmt, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
};
use datafusion::{
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{PhysicalExpr, ScalarFunctionExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
        coalesce_partitions::CoalescePartitionsExec, coop::make_cooperative,
        execution_plan::ChildrenPropertiesMode, filter::FilterExec, limit::GlobalLimitExec,
        projection::ProjectionExec, stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Plan;
use crate::catalog_function::reads_catalog;

/// Returns a finished plan with one partition, in which calls run row by row.
pub(crate) fn pass_single_rows(plan: &Plan) -> Result<Plan> {
    let plan = rewrite(plan)?.unwrap_or_else(|| Arc::clone(plan));
    Ok(match plan.properties().partitioning.partition_count() {
        1 => plan,
        _ => SingleRowsExec::over(plan, true),
    })
}

/// Returns `None` for a plan without calls.
fn rewrite(plan: &Plan) -> Result<Option<Plan>> {
    let has_calls = has_own_calls(plan)?;
    let mut is_changed = has_calls;
    let mut inputs = Vec::new();
    for input in plan.children() {
        let changed = rewrite(input)?;
        is_changed |= changed.is_some();
        let input = changed.unwrap_or_else(|| Arc::clone(input));
        inputs.push(if has_calls { SingleRowsExec::over(input, false) } else { input });
    }
    if !is_changed {
        return Ok(None);
    }
    if plan.is::<CoalescePartitionsExec>() {
        let merged = SingleRowsExec::over(inputs.remove(0), true);
        return Ok(Some(Arc::new(GlobalLimitExec::new(merged, 0, plan.fetch()))));
    }
    let node: Plan = match plan.downcast_ref::<FilterExec>() {
        Some(filter) => Arc::new(filter.with_batch_size(1)?),
        None => Arc::clone(plan),
    };
    node.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))
        .map(Some)
}

fn has_own_calls(plan: &Plan) -> Result<bool> {
    let mut found = false;
    if plan.is::<FilterExec>() || plan.is::<ProjectionExec>() {
        plan.apply_expressions(&mut |expr| {
            found |= expr.exists(|part| {
                let call = part.downcast_ref::<ScalarFunctionExpr>();
                Ok(call.is_some_and(|call| reads_catalog(call.fun())))
            })?;
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(found)
}

/// Operator that returns each row as a batch of its own.
#[derive(Debug)]
struct SingleRowsExec {
    input: Plan,
    /// True if it reads all partitions, one after the other.
    merges: bool,
    properties: Arc<PlanProperties>,
}

impl SingleRowsExec {
    fn over(input: Plan, merges: bool) -> Plan {
        let merged = CoalescePartitionsExec::new(Arc::clone(&input));
        let properties = Arc::clone(if merges { merged.properties() } else { input.properties() });
        Arc::new(Self { input, merges, properties })
    }
}

impl DisplayAs for SingleRowsExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SingleRowsExec: merges={}", self.merges)
    }
}

impl ExecutionPlan for SingleRowsExec {
    fn name(&self) -> &'static str {
        "SingleRowsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    hypertide_distributed::rebuild_with_inputs!(|own, [input]| Self::over(input, own.merges));

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = Arc::clone(&self.input);
        let count = if self.merges { input.properties().partitioning.partition_count() } else { 1 };
        let rows = stream::iter(partition..partition + count)
            .map(move |at| input.execute(at, Arc::clone(&context)))
            .try_flatten()
            .map_ok(|rows| stream::iter(0..rows.num_rows()).map(move |at| copy_row(&rows, at)))
            .try_flatten();
        Ok(make_cooperative(Box::pin(RecordBatchStreamAdapter::new(self.input.schema(), rows))))
    }
}

/// Returns one row of a batch. A slice would be charged with the memory of the whole batch.
pub fn copy_row(rows: &RecordBatch, at: usize) -> Result<RecordBatch> {
    if rows.num_rows() == 1 || rows.num_columns() == 0 {
        return Ok(rows.slice(at, 1));
    }
    Ok(take_record_batch(rows, &UInt64Array::from(vec![at as u64]))?)
}
