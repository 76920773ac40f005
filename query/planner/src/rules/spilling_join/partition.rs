//! Divides the rows of a join's input into spill files by the hash of their keys.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    buffer::NullBuffer,
    compute::take_record_batch,
};
use datafusion::{
    common::{
        NullEquality,
        hash_utils::{QualityRandomState, create_hashes},
    },
    error::Result,
    execution::{SendableRecordBatchStream, SpillFile, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        SpillManager, joins::HashJoinExec, metrics::SpillMetrics, stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

/// Number of partitions into which an input is divided.
const PARTITIONS: usize = 16;

/// The way in which both inputs of a join are divided.
#[derive(Clone)]
pub(super) struct JoinPartitioner {
    pub(super) join: Arc<HashJoinExec>,
    pub(super) context: Arc<TaskContext>,
    pub(super) metrics: SpillMetrics,
    /// Number of this division of the rows, from 1. It selects the hash function.
    pub(super) level: u64,
}

impl JoinPartitioner {
    /// Writes rows of the build side to partitions.
    pub(super) async fn write_build(
        &self,
        rows: SendableRecordBatchStream,
    ) -> Result<Vec<SpilledPartition>> {
        let keys: Vec<_> = self.join.on().iter().map(|(key, _)| Arc::clone(key)).collect();
        self.write(rows, &keys).await
    }

    /// Writes rows of the probe side to partitions.
    pub(super) async fn write_probe(
        &self,
        rows: SendableRecordBatchStream,
    ) -> Result<Vec<SpilledPartition>> {
        let keys: Vec<_> = self.join.on().iter().map(|(_, key)| Arc::clone(key)).collect();
        self.write(rows, &keys).await
    }

    async fn write(
        &self,
        mut rows: SendableRecordBatchStream,
        keys: &[Arc<dyn PhysicalExpr>],
    ) -> Result<Vec<SpilledPartition>> {
        let spills =
            SpillManager::new(self.context.runtime_env(), self.metrics.clone(), rows.schema())
                .with_compression_type(self.context.session_config().spill_compression());
        let mut files: Vec<_> = (0..PARTITIONS).map(|_| (None, 0)).collect();
        while let Some(batch) = rows.try_next().await? {
            // Rows from memory never wait, and the statement may be cancelled.
            tokio::task::yield_now().await;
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
            Ok(SpilledPartition { spills: spills.clone(), files: Vec::from_iter(file), bytes })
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
        create_hashes(&keys, &QualityRandomState::with_seed(self.level), &mut hashes)?;
        let nulls_match = self.join.null_equality() == NullEquality::NullEqualsNull;
        // A row that has no partner anywhere may go to any partition. There can be many of them.
        let unmatched = keys.iter().filter(|_| !nulls_match).fold(None, |nulls, key| {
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

/// Rows in spill files, which are deleted with the last copy of this value.
#[derive(Clone)]
pub(super) struct SpilledPartition {
    spills: SpillManager,
    files: Vec<Arc<dyn SpillFile>>,
    bytes: usize,
}

impl SpilledPartition {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the size of the rows in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds rows with the same columns.
    pub(super) fn append(&mut self, other: Self) {
        self.files.extend(other.files);
        self.bytes += other.bytes;
    }

    /// Reads the rows.
    pub(super) fn read(&self) -> SendableRecordBatchStream {
        let spills = self.spills.clone();
        let files = stream::iter(self.files.clone());
        let rows = files.map(move |file| spills.read_spill_as_stream(file, None)).try_flatten();
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(self.spills.schema()), rows))
    }
}
