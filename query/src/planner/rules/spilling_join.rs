//! Joins whose inputs do not fit into memory, by the Grace hash join algorithm.
//!
//! ```text
//! left  ── by the hash of the keys ── 16 files ─┐
//!                                               ├─ a hash join for each pair of files, one after the other
//! right ── by the hash of the keys ── 16 files ─┘
//! ```
//!
//! Rows with equal keys are in the same pair, so this works for all join types. A pair that still does not fit is divided
//! again, by another hash function.

mod partition;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, fmt, sync::Arc};

use datafusion::{
    common::{
        NullEquality,
        tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion},
    },
    error::{DataFusionError, Result},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryLimit, MemoryReservation},
        runtime_env::RuntimeEnv,
    },
    physical_expr::{EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, Distribution, ExecutionPlan, InputDistributionRequirements,
        Partitioning, PlanProperties, ReplaceChildrenOptions,
        execution_plan::{Boundedness, ChildrenPropertiesMode, EmissionType},
        joins::{HashJoinExec, PartitionMode},
        metrics::{ExecutionPlanMetricsSet, MetricsSet, SpillMetrics},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Plan, prepare_expressions, yield_in_joins};
use crate::planner::retry_stream::retry_before_rows;
use partition::{JoinPartitioner, SpilledPartition};

/// Number of times that rows are divided. If they still do not fit, too many have the same key.
const LEVELS_MAX: u64 = 4;
/// Part of the memory of all queries that the hash tables of one join may take: one in this number.
const MEMORY_SHARE: usize = 4;
/// Memory that suffices for a hash table, as a multiple of the size of its rows. Narrow rows need that much.
const TABLE_BYTES_PER_BYTE: usize = 8;
/// Least memory with which a join runs.
const MEMORY_BYTES_MIN: usize = 1 << 20;

/// Replaces hash joins by joins that spill. It must run before the rules that rely on the order and partitions of a join's
/// rows. The join of NOT IN stays, since one NULL in it decides about all rows.
pub(super) fn spill_joins(plan: &Plan) -> Result<Plan> {
    Arc::clone(plan)
        .transform_up(|node| match node.downcast_ref::<HashJoinExec>() {
            Some(join) if !join.null_aware => {
                let inputs = join.children().into_iter().cloned().collect();
                Ok(Transformed::yes(SpillingJoinExec::over(join, inputs)?))
            }
            _ => Ok(Transformed::no(node)),
        })
        .data()
}

/// Operator with the inputs and rows of a hash join. It returns them in one partition and in no order.
#[derive(Debug)]
struct SpillingJoinExec {
    join: Arc<HashJoinExec>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl SpillingJoinExec {
    fn over(join: &HashJoinExec, inputs: Vec<Plan>) -> Result<Plan> {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(join.schema()),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Final,
            Boundedness::Bounded,
        );
        Ok(Arc::new(Self {
            join: Arc::new(hash_join_over(join, inputs)?),
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        }))
    }
}

fn hash_join_over(join: &HashJoinExec, inputs: Vec<Plan>) -> Result<HashJoinExec> {
    let builder = join.builder().with_partition_mode(PartitionMode::CollectLeft);
    builder.with_new_children(inputs)?.reset_state().build()
}

impl DisplayAs for SpillingJoinExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spilling")?;
        self.join.fmt_as(format, f)
    }
}

impl ExecutionPlan for SpillingJoinExec {
    fn name(&self) -> &'static str {
        "SpillingJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        self.join.children()
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition; 2])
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
        _options: ReplaceChildrenOptions,
    ) -> Result<Plan> {
        Self::over(&self.join, children)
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
        let join = JoinRun {
            join: Arc::clone(&self.join),
            metrics: SpillMetrics::new(&self.metrics, partition),
            memory: MemoryConsumer::new("the hash table of a join").register(context.memory_pool()),
            context,
        };
        let rows = stream::once(Arc::new(join).run()).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

/// The rows of the left and the right input whose keys have the same hash.
type Pair = [Arc<SpilledPartition>; 2];

/// One execution of a join.
struct JoinRun {
    join: Arc<HashJoinExec>,
    context: Arc<TaskContext>,
    metrics: SpillMetrics,
    /// Memory of the current hash table. It is kept between pairs, since a sort above the join would take all that is free.
    memory: MemoryReservation,
}

impl JoinRun {
    async fn run(self: Arc<Self>) -> Result<SendableRecordBatchStream> {
        let pairs = self.divide([self.join.left(), self.join.right()], 1).await?;
        // Only now, since the operators below have ended and freed their memory.
        self.reserve(pairs.iter().map(|[left, right]| left.bytes().min(right.bytes())).sum())?;
        Ok(self.join_pairs(pairs, 1))
    }

    /// Writes both inputs to files, one after the other.
    async fn divide(&self, [left, right]: [&Plan; 2], level: u64) -> Result<Vec<Pair>> {
        let (left_keys, right_keys): (Vec<_>, Vec<_>) = self.join.on().iter().cloned().unzip();
        let partitioner = JoinPartitioner {
            context: &self.context,
            metrics: &self.metrics,
            seed: level,
            nulls_match: self.join.null_equality() == NullEquality::NullEqualsNull,
        };
        let left = partitioner.write(left, &left_keys).await?;
        let right = partitioner.write(right, &right_keys).await?;
        let has_rows = |pair: &Pair| pair.iter().any(|partition| !partition.is_empty());
        Ok(left.into_iter().zip(right).map(Pair::from).filter(has_rows).collect())
    }

    /// Reserves memory for hash tables over rows of this size, or as much of it as is free.
    fn reserve(&self, row_bytes: usize) -> Result<()> {
        let mut bytes = row_bytes.saturating_mul(TABLE_BYTES_PER_BYTE);
        if let MemoryLimit::Finite(limit) = self.context.memory_pool().memory_limit() {
            bytes = bytes.min(limit / MEMORY_SHARE);
        }
        loop {
            match self.memory.try_grow(bytes.max(MEMORY_BYTES_MIN)) {
                Err(_) if bytes > MEMORY_BYTES_MIN => bytes /= 2,
                reserved => return reserved,
            }
        }
    }

    fn join_pairs(self: Arc<Self>, pairs: Vec<Pair>, level: u64) -> SendableRecordBatchStream {
        let schema = self.join.schema();
        let rows = stream::iter(pairs).map(move |pair| Arc::clone(&self).join_pair(&pair, level));
        Box::pin(RecordBatchStreamAdapter::new(schema, rows.try_flatten()))
    }

    /// Joins a pair with a hash table of its smaller side, and divides it further if that does not fit.
    fn join_pair(self: Arc<Self>, pair: &Pair, level: u64) -> Result<SendableRecordBatchStream> {
        let [left, right] = pair;
        let (left_scan, right_scan) = (left.scan()?, right.scan()?);
        let join =
            hash_join_over(&self.join, vec![Arc::clone(&left_scan), Arc::clone(&right_scan)])?;
        let join: Plan = match right.bytes() < left.bytes() && join.join_type().supports_swap() {
            true => join.swap_inputs(PartitionMode::CollectLeft)?,
            false => Arc::new(join),
        };
        let rows =
            prepare_expressions(&yield_in_joins(&join)?)?.execute(0, self.limited_context())?;
        Ok(retry_before_rows(rows, move |error| {
            Box::pin(async move {
                let is_too_large =
                    matches!(error.find_root(), DataFusionError::ResourcesExhausted(_));
                if !is_too_large || level == LEVELS_MAX {
                    return Err(error);
                }
                let pairs = self.divide([&left_scan, &right_scan], level + 1).await?;
                Ok(self.join_pairs(pairs, level + 1))
            })
        }))
    }

    /// Returns a context whose operators take their memory from the reservation of the join.
    fn limited_context(&self) -> Arc<TaskContext> {
        let mut runtime = RuntimeEnv::clone(&self.context.runtime_env());
        runtime.memory_pool = Arc::new(GreedyMemoryPool::new(self.memory.size()));
        Arc::new(TaskContext::new(
            None,
            String::new(),
            self.context.session_config().clone(),
            HashMap::new(),
            HashMap::new(),
            HashMap::new(),
            HashMap::new(),
            Arc::new(runtime),
        ))
    }
}
