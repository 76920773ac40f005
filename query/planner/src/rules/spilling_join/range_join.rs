//! Joins by ranges, such as `r.time BETWEEN a.start AND a.stop`: each probe row searches the sorted ranges of its key.
//!
//! DataFusion's joins would test the filter for all pairs with equal keys. They take over if the build side does not fit into memory,
//! or if a bound cannot be computed.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use arrow::{array::RecordBatch, compute::concat_batches};
use datafusion::{
    common::{
        JoinSide, JoinType,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext, memory_pool::MemoryConsumer},
    physical_expr::PhysicalExprRef,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties as _, PlanProperties,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Shared},
    stream,
};
use hypertide_distributed::StreamSourceExec;
use hypertide_storage::batch::bytes_of;

use super::{Plan, join_input::BuildInput, join_with_inputs, lock, range_search::RangeTable};
use crate::rules::{JoinParts, join_parts::JoinRange, push_down::filter_and_project::can_travel};

/// Memory for a row's range and key, beside the row itself.
const RANGE_BYTES: usize = 96;

/// Puts a [`RangeJoinExec`] above each join that it can compute. Expressions must not be prepared yet.
pub(crate) fn search_ranges(plan: &Plan) -> Result<Plan> {
    let plan = Arc::clone(plan).transform_up(|node| {
        let parts = JoinParts::of(&node).filter(|own| {
            own.reads_first_side && !matches!(own.kind, JoinType::LeftMark | JoinType::RightMark)
        });
        Ok(match parts.and_then(|own| own.range(JoinSide::Left)) {
            Some(range) if node.output_ordering().is_none() && can_travel(&node)? => {
                Transformed::yes(RangeJoinExec::above(node, range))
            }
            _ => Transformed::no(node),
        })
    });
    Ok(plan?.data)
}

/// Operator with the rows of the join below it, whose inputs it reads by itself.
pub(super) struct RangeJoinExec {
    join: Plan,
    range: JoinRange,
    metrics: ExecutionPlanMetricsSet,
    /// The build side, with the number of partitions that have not started.
    build: Mutex<Option<(SharedBuild, usize)>>,
}

type SharedBuild = Shared<BoxFuture<'static, Result<BuildOutcome, Arc<DataFusionError>>>>;

#[derive(Clone)]
enum BuildOutcome {
    Ranges(Arc<RangeTable>),
    /// The join over the build side, from its first row.
    Fallback(Plan),
}

impl RangeJoinExec {
    fn above(join: Plan, range: JoinRange) -> Plan {
        Arc::new(Self {
            join,
            range,
            metrics: ExecutionPlanMetricsSet::new(),
            build: Mutex::default(),
        })
    }

    fn shared_build(&self, context: &Arc<TaskContext>) -> SharedBuild {
        let mut shared = lock(&self.build);
        let (build, unstarted) = shared.take().unwrap_or_else(|| {
            let build = read_build(Arc::clone(&self.join), self.range.clone(), Arc::clone(context));
            (
                build.map(|own| own.map_err(Arc::new)).boxed().shared(),
                self.join.output_partitioning().partition_count(),
            )
        });
        *shared = (unstarted > 1).then(|| (build.clone(), unstarted - 1));
        build
    }
}

async fn read_build(
    join: Plan,
    range: JoinRange,
    context: Arc<TaskContext>,
) -> Result<BuildOutcome> {
    let [left, right] = JoinParts::of(&join).expect("it is a join").sides.map(Arc::clone);
    let input = BuildInput::new(left.execute(0, Arc::clone(&context))?, context.memory_pool());
    let table = async {
        let memory = MemoryConsumer::new("the ranges of a join").register(context.memory_pool());
        let mut rows = input.lend();
        let mut batches: Vec<RecordBatch> = Vec::new();
        while let Some(batch) = rows.try_next().await? {
            // The rows are copied into one batch.
            memory.try_grow(2 * bytes_of(&batch) + batch.num_rows() * RANGE_BYTES)?;
            batches.push(batch);
        }
        RangeTable::new(Arc::clone(&join), range, concat_batches(&left.schema(), &batches)?, memory)
    };
    match table.await {
        Ok(table) => Ok(BuildOutcome::Ranges(Arc::new(table))),
        Err(error) if input.has_failed() => Err(error),
        Err(error) => {
            tracing::debug!(%error, "a join by ranges compares all pairs");
            let source = StreamSourceExec::like(left.as_ref());
            source.put(0, input.take_back());
            join_with_inputs(&join, vec![source, right]).map(BuildOutcome::Fallback)
        }
    }
}

impl fmt::Debug for RangeJoinExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RangeJoinExec").field("join", &self.join).finish_non_exhaustive()
    }
}

impl DisplayAs for RangeJoinExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RangeJoinExec: {}", self.range.value)
    }
}

impl ExecutionPlan for RangeJoinExec {
    fn name(&self) -> &'static str {
        "RangeJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.join.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.join]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    hypertide_distributed::rebuild_with_inputs!(
        |own, [join]| match JoinParts::of(&join).is_some() {
            true => Self::above(join, own.range.clone()),
            false => join,
        }
    );

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let build = self.shared_build(&context);
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let rows = stream::once(async move {
            match build.await.map_err(DataFusionError::Shared)? {
                BuildOutcome::Ranges(table) => table.probe(partition, context, metrics),
                BuildOutcome::Fallback(join) => join.execute(partition, context),
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.try_flatten())))
    }
}
