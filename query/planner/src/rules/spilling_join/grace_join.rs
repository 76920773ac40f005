//! Grace hash join: joins pairs of spill files one after the other, and divides those that are too large.

use std::{collections::HashMap, sync::Arc};

use datafusion::{
    error::{DataFusionError, Result},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryLimit, MemoryReservation},
        runtime_env::RuntimeEnv,
    },
    physical_plan::{ExecutionPlan as _, joins::PartitionMode, stream::RecordBatchStreamAdapter},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_distributed::StreamSourceExec;

use super::{
    MEMORY_BYTES_MIN, MEMORY_SHARE, Plan,
    partition::{JoinPartitioner, SpilledPartition},
};
use crate::{retry_stream::retry_before_rows, rules::yield_in_joins};

/// Number of times that rows are divided. If they still do not fit, too many have the same key.
const LEVELS_MAX: u64 = 4;
/// Memory that suffices for a hash table, as a multiple of the size of its rows. Narrow rows need that much.
const TABLE_BYTES_PER_BYTE: usize = 8;

/// The rows of the build side and of the probe side whose keys have the same hash.
type PartitionPair = (SpilledPartition, SpilledPartition);

/// Returns true for the error of an operator that was refused memory.
pub(super) fn is_out_of_memory(error: &DataFusionError) -> bool {
    matches!(error.find_root(), DataFusionError::ResourcesExhausted(_))
}

/// A join of inputs that are on disk.
pub(super) struct GraceJoin {
    partitioner: JoinPartitioner,
    /// Memory of the current hash table. It is kept between pairs, since a sort above the join would take all that is free.
    memory: MemoryReservation,
}

impl GraceJoin {
    /// Joins the files that a partitioner has written. `concurrent` partitions share the memory of the join.
    pub(super) fn run(
        partitioner: JoinPartitioner,
        build: Vec<SpilledPartition>,
        probe: Vec<SpilledPartition>,
        concurrent: usize,
    ) -> SendableRecordBatchStream {
        let memory = MemoryConsumer::new("the hash table of a join")
            .register(partitioner.context.memory_pool());
        memory.grow(MEMORY_BYTES_MIN);
        let join = Arc::new(Self { partitioner, memory });
        let smaller =
            build.iter().zip(&probe).map(|(build, probe)| build.bytes().min(probe.bytes()));
        join.reserve(smaller.sum(), concurrent);
        join.join_pairs(build, probe, 1)
    }

    /// Enlarges the reservation for hash tables over rows of this size. Half of the free memory stays for other operators.
    fn reserve(&self, row_bytes: usize, concurrent: usize) {
        let pool = self.partitioner.context.memory_pool();
        let mut bytes = row_bytes.saturating_mul(TABLE_BYTES_PER_BYTE);
        if let MemoryLimit::Finite(limit) = pool.memory_limit() {
            let free = limit.saturating_sub(pool.reserved());
            bytes = bytes.min((limit / MEMORY_SHARE).min(free / 2) / concurrent);
        }
        self.memory.grow(bytes.saturating_sub(self.memory.size()));
    }

    fn join_pairs(
        self: Arc<Self>,
        build: Vec<SpilledPartition>,
        probe: Vec<SpilledPartition>,
        level: u64,
    ) -> SendableRecordBatchStream {
        let schema = self.partitioner.join.schema();
        let mut pairs: Vec<PartitionPair> = build.into_iter().zip(probe).collect();
        pairs.retain(|(build, probe)| !build.is_empty() || !probe.is_empty());
        let rows = stream::iter(pairs).map(move |pair| Arc::clone(&self).join_pair(pair, level));
        Box::pin(RecordBatchStreamAdapter::new(schema, rows.try_flatten()))
    }

    /// Joins a pair with a hash table of its smaller side, and divides it further if that does not fit.
    fn join_pair(
        self: Arc<Self>,
        (build, probe): PartitionPair,
        level: u64,
    ) -> Result<SendableRecordBatchStream> {
        if level == LEVELS_MAX {
            // A frequent key may take the memory of the whole join.
            self.reserve(build.bytes().min(probe.bytes()), 1);
        }
        let inputs = vec![StreamSourceExec::of(build.read()), StreamSourceExec::of(probe.read())];
        let join = self.partitioner.join.builder().with_partition_mode(PartitionMode::CollectLeft);
        let join = join.with_fetch(None).with_new_children(inputs)?.reset_state().build()?;
        let join: Plan = match probe.bytes() < build.bytes() && join.join_type().supports_swap() {
            true => join.swap_inputs(PartitionMode::CollectLeft)?,
            false => Arc::new(join),
        };
        let rows = yield_in_joins(&join)?.execute(0, self.limited_context())?;
        Ok(retry_before_rows(rows, move |error| {
            Box::pin(async move {
                if !is_out_of_memory(&error) || level == LEVELS_MAX {
                    return Err(error);
                }
                let finer = JoinPartitioner { level: level + 1, ..self.partitioner.clone() };
                let build = finer.write_build(build.read()).await?;
                let probe = finer.write_probe(probe.read()).await?;
                Ok(self.join_pairs(build, probe, finer.level))
            })
        }))
    }

    /// Returns a context whose operators take their memory from the reservation of the join.
    fn limited_context(&self) -> Arc<TaskContext> {
        let mut runtime = RuntimeEnv::clone(&self.partitioner.context.runtime_env());
        runtime.memory_pool = Arc::new(GreedyMemoryPool::new(self.memory.size()));
        Arc::new(TaskContext::new(
            None,
            String::new(),
            self.partitioner.context.session_config().clone(),
            HashMap::new(),
            HashMap::new(),
            HashMap::new(),
            HashMap::new(),
            Arc::new(runtime),
        ))
    }
}
