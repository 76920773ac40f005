//! Divides the rows of a join's input into spill files by the hash of their keys.

use std::{fmt, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    buffer::NullBuffer,
    compute::take_record_batch,
    datatypes::SchemaRef,
};
use datafusion::{
    common::hash_utils::{QualityRandomState, create_hashes},
    error::Result,
    execution::{SendableRecordBatchStream, SpillFile, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        SpillManager,
        metrics::SpillMetrics,
        stream::RecordBatchStreamAdapter,
        streaming::{PartitionStream, StreamingTableExec},
    },
};
use futures::{TryStreamExt as _, stream};

use crate::planner::rules::Plan;

/// Number of partitions into which an input is divided.
const PARTITIONS: usize = 16;

/// The way in which both inputs of a join are divided.
pub(super) struct JoinPartitioner<'a> {
    pub(super) context: &'a Arc<TaskContext>,
    pub(super) metrics: &'a SpillMetrics,
    /// Selects the hash function.
    pub(super) seed: u64,
    /// True if a NULL in a key matches another NULL.
    pub(super) nulls_match: bool,
}

impl JoinPartitioner<'_> {
    /// Runs a plan and writes its rows to partitions.
    pub(super) async fn write(
        &self,
        input: &Plan,
        keys: &[Arc<dyn PhysicalExpr>],
    ) -> Result<Vec<Arc<SpilledPartition>>> {
        let spills =
            SpillManager::new(self.context.runtime_env(), self.metrics.clone(), input.schema())
                .with_compression_type(self.context.session_config().spill_compression());
        let mut files: Vec<_> = (0..PARTITIONS).map(|_| (None, 0)).collect();
        let mut rows = input.execute(0, Arc::clone(self.context))?;
        while let Some(batch) = rows.try_next().await? {
            for ((file, bytes), positions) in files.iter_mut().zip(self.positions(&batch, keys)?) {
                if positions.is_empty() {
                    continue;
                }
                let file = match file {
                    Some(file) => file,
                    None => file.insert(spills.create_in_progress_file("a large join")?),
                };
                *bytes +=
                    file.append_batch(&take_record_batch(&batch, &UInt32Array::from(positions))?)?;
            }
        }
        let partitions = files.into_iter().map(|(file, bytes)| {
            let file = file.map(|mut file| file.finish()).transpose()?.flatten();
            Ok(Arc::new(SpilledPartition { spills: spills.clone(), file, bytes }))
        });
        partitions.collect()
    }

    /// Returns the positions of the rows for each partition.
    fn positions(
        &self,
        batch: &RecordBatch,
        keys: &[Arc<dyn PhysicalExpr>],
    ) -> Result<Vec<Vec<u32>>> {
        let keys = keys.iter().map(|key| key.evaluate(batch)?.into_array(batch.num_rows()));
        let keys: Vec<ArrayRef> = keys.collect::<Result<_>>()?;
        let mut hashes = vec![0; batch.num_rows()];
        create_hashes(&keys, &QualityRandomState::with_seed(self.seed), &mut hashes)?;
        // A row that has no partner anywhere may go to any partition. There can be many of them.
        let unmatched = keys.iter().filter(|_| !self.nulls_match).fold(None, |nulls, key| {
            NullBuffer::union(nulls.as_ref(), key.logical_nulls().as_ref())
        });
        let mut positions = vec![Vec::new(); PARTITIONS];
        for (row, hash) in hashes.into_iter().enumerate() {
            let is_unmatched = unmatched.as_ref().is_some_and(|nulls| nulls.is_null(row));
            let partition = if is_unmatched { row } else { hash as usize } % PARTITIONS;
            positions.get_mut(partition).expect("it is a remainder").push(row as u32);
        }
        Ok(positions)
    }
}

/// Rows in a spill file, which is deleted with this value.
pub(super) struct SpilledPartition {
    spills: SpillManager,
    /// `None` if there are no rows.
    file: Option<Arc<dyn SpillFile>>,
    bytes: usize,
}

impl SpilledPartition {
    pub(super) fn is_empty(&self) -> bool {
        self.file.is_none()
    }

    /// Returns the size of the rows in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns a plan that reads the rows. It can run more than once.
    pub(super) fn scan(self: &Arc<Self>) -> Result<Plan> {
        let (schema, rows) = (Arc::clone(self.schema()), Arc::clone(self));
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![rows], None, [], false, None)?))
    }
}

impl PartitionStream for SpilledPartition {
    fn schema(&self) -> &SchemaRef {
        self.spills.schema()
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self.file.clone().map(|file| self.spills.read_spill_as_stream(file, None));
        let rows = stream::iter(rows).try_flatten();
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(self.schema()), rows))
    }
}

impl fmt::Debug for SpilledPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpilledPartition").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}
