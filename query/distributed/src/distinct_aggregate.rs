//! Aggregates with `count(DISTINCT …)` or `sum(DISTINCT …)`, in bounded memory.
//!
//! DataFusion spills whole groups, so the values of each must fit into memory. Here, a partial step passes its states on when memory
//! is full, and a last step writes their values to files.

mod groups;
mod spilled_values;
mod state_layout;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use arrow::array::RecordBatch;
use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::Result,
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    logical_expr::EmitTo,
    physical_expr::PhysicalExprRef,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
        aggregates::{AggregateExec, AggregateOutputMode},
        empty::EmptyExec,
        execution_plan::ChildrenPropertiesMode,
        metrics::{
            BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput as _, SpillMetrics,
        },
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};

use self::groups::DistinctGroups;
pub use self::state_layout::StateLayout;
use crate::{RunAggregateExec, exchange::Plan};

type BatchStream = BoxStream<'static, Result<RecordBatch>>;

/// Returns the aggregate that an operator computes, also if it has replaced that of DataFusion.
pub fn find_aggregate(plan: &dyn ExecutionPlan) -> Option<&AggregateExec> {
    let distinct = plan.downcast_ref::<DistinctAggregateExec>().map(|own| &own.aggregate);
    distinct.or(plan.downcast_ref().map(RunAggregateExec::replaced)).or(plan.downcast_ref())
}

/// Lets the distinct values of an operator spill, if it has any.
pub fn spill_distinct_values(node: Plan) -> Result<Plan> {
    let Some(aggregate) = node.downcast_ref::<AggregateExec>() else { return Ok(node) };
    let Some(layout) = StateLayout::of(aggregate)? else { return Ok(node) };
    let metrics = ExecutionPlanMetricsSet::new();
    Ok(Arc::new(DistinctAggregateExec { aggregate: aggregate.clone(), layout, metrics }))
}

/// Operator with the input, properties and rows of an aggregate.
#[derive(Debug)]
struct DistinctAggregateExec {
    aggregate: AggregateExec,
    layout: StateLayout,
    metrics: ExecutionPlanMetricsSet,
}

impl DisplayAs for DistinctAggregateExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.aggregate.fmt_as(format, f)
    }
}

impl ExecutionPlan for DistinctAggregateExec {
    fn name(&self) -> &'static str {
        "DistinctAggregateExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.aggregate.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        self.aggregate.children()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.aggregate.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Plan>,
        options: ReplaceChildrenOptions,
    ) -> Result<Plan> {
        spill_distinct_values(Arc::new(self.aggregate.clone()).replace_children(children, options)?)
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
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let run = DistinctRun {
            aggregate: self.aggregate.clone(),
            layout: self.layout.clone(),
            input: self.aggregate.input().execute(partition, Arc::clone(&context))?,
            has_read: false,
            groups: DistinctGroups::new(&self.aggregate)?,
            gives_states: self.aggregate.mode().output_mode() == AggregateOutputMode::Partial,
            memory: MemoryConsumer::new(self.name())
                .with_can_spill(true)
                .register(context.memory_pool()),
            metrics: metrics.clone(),
            spill_metrics: SpillMetrics::new(&self.metrics, partition),
            context,
        };
        let rows = run.into_rows().map_ok(move |own| own.record_output(&metrics));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

/// The work on one partition.
struct DistinctRun {
    aggregate: AggregateExec,
    layout: StateLayout,
    input: SendableRecordBatchStream,
    has_read: bool,
    groups: DistinctGroups,
    /// True for a partial step, and for a last one once its memory was full.
    gives_states: bool,
    memory: MemoryReservation,
    metrics: BaselineMetrics,
    spill_metrics: SpillMetrics,
    context: Arc<TaskContext>,
}

impl DistinctRun {
    fn into_rows(self) -> BatchStream {
        let parts = stream::try_unfold(Some(self), |run| async move {
            let Some(run) = run else { return Ok(None) };
            run.next_rows().await.map(Some)
        });
        parts.try_flatten().boxed()
    }

    /// Reads until the input ends, groups of a sorted input are complete, or memory is full. Also returns the run, unless these are its last rows.
    async fn next_rows(mut self) -> Result<(BatchStream, Option<Self>)> {
        while let Some(batch) = self.input.try_next().await? {
            if batch.num_rows() == 0 {
                continue;
            }
            self.has_read = true;
            let timer = self.metrics.elapsed_compute().timer();
            self.groups.add(&self.aggregate, &batch)?;
            timer.done();
            let is_full = self.memory.try_resize(self.groups.size()).is_err();
            let ready = match self.gives_states {
                false if is_full => return Ok((self.spill_rest().await?, None)),
                true if is_full || self.groups.is_sparse() => Some(EmitTo::All),
                _ => self.groups.complete(),
            };
            if let Some(ready) = ready {
                return Ok((self.take_rows(ready)?, Some(self)));
            }
        }
        if self.has_read {
            return Ok((self.take_rows(EmitTo::All)?, None));
        }
        // Some groups exist even without rows.
        let nothing = Arc::new(EmptyExec::new(self.input.schema()));
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        let empty = Arc::new(self.aggregate).replace_children(vec![nothing], options)?;
        Ok((empty.execute(0, self.context)?.boxed(), None))
    }

    fn take_rows(&mut self, groups: EmitTo) -> Result<BatchStream> {
        if self.groups.is_empty() {
            return Ok(stream::empty().boxed());
        }
        let columns = self.groups.take(&self.aggregate, groups, self.gives_states)?;
        let schema = if self.gives_states {
            Arc::clone(&self.layout.schema)
        } else {
            self.aggregate.schema()
        };
        let rows = RecordBatch::try_new(schema, columns)?;
        let (count, size) = (rows.num_rows(), self.context.session_config().batch_size());
        let reserved = self.memory.split(self.memory.size().min(rows.get_array_memory_size()));
        self.memory.resize(self.memory.size().min(self.groups.size()));
        let batches = match self.gives_states {
            true => self.layout.cut(rows, &self.context)?,
            false => stream::iter((0..count).step_by(size))
                .map(move |at| Ok(rows.slice(at, size.min(count - at))))
                .boxed(),
        };
        Ok(batches.zip(stream::repeat(Arc::new(reserved))).map(|(own, _)| own).boxed())
    }

    /// Writes the groups in memory and those of all further rows to files, and returns their results.
    async fn spill_rest(mut self) -> Result<BatchStream> {
        self.gives_states = true;
        let (aggregate, layout) = (self.aggregate.clone(), self.layout.clone());
        let (context, metrics) = (Arc::clone(&self.context), self.spill_metrics.clone());
        let states = self.take_rows(EmitTo::All)?.chain(self.into_rows()).boxed();
        let files = spilled_values::write_files(states, &layout, &context, &metrics).await?;
        spilled_values::compute_totals(files, &aggregate, context)
    }
}
