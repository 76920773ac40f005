//! Buffers the start of a node's response, so that another replica can take over before the client has seen a row.
//!
//! For plain scan rows a short buffer is enough: rows already returned can be identified again (`resume.rs`), so
//! another replica can supply the rest. Results computed from many rows, such as groups or the first rows of a sort,
//! may differ between replicas in how they are split up. They are buffered until the response is complete; large ones
//! go to a spill file. If there is no other replica, only a little is buffered.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, RecordBatch},
    datatypes::SchemaRef,
};
use datafusion::{
    error::Result,
    execution::{
        TaskContext,
        memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation},
    },
    physical_plan::{
        metrics::{ExecutionPlanMetricsSet, SpillMetrics},
        spill::SpillManager,
    },
};
use futures::{StreamExt, stream, stream::BoxStream};
use hypertide_proto::error::RpcError;

use super::error_class::rpc_error;

/// Stream of rows from one data node.
pub(crate) type Rows = BoxStream<'static, Result<RecordBatch, RpcError>>;

/// Buffer size for rows of scans, in bytes. Most responses are far smaller.
const BEGINNING_BYTES: usize = 4 << 20;
/// Buffer size for a response that no other replica can take over, in bytes. A query that fails within it can still run again.
const SOLE_REPLICA_BYTES: usize = 256 << 10;
/// Bytes buffered in memory; a larger response goes to a spill file.
const MEMORY_BYTES: usize = 64 << 20;

/// Amount to buffer before the first row is returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// The first [`SOLE_REPLICA_BYTES`].
    Little,
    /// The first [`BEGINNING_BYTES`].
    Beginning,
    /// The complete response.
    Whole,
}

/// Buffered response, none of whose rows has been returned yet.
pub(crate) struct BufferedAnswer {
    /// The buffered rows.
    pub(crate) rows: Rows,
    /// The remaining rows, if the response is not complete.
    pub(crate) rest: Option<Rows>,
}

/// Buffers the response of one data node.
#[derive(Debug)]
pub(crate) struct AnswerBuffer {
    keep: Keep,
    rows: Vec<RecordBatch>,
    bytes: usize,
    pool: Arc<dyn MemoryPool>,
    files: SpillManager,
}

impl AnswerBuffer {
    pub(crate) fn new(
        keep: Keep,
        schema: &SchemaRef,
        context: &TaskContext,
        (metrics, partition): (&ExecutionPlanMetricsSet, usize),
    ) -> Self {
        let pool = Arc::clone(context.memory_pool());
        let metrics = SpillMetrics::new(metrics, partition);
        let files = SpillManager::new(context.runtime_env(), metrics, Arc::clone(schema));
        Self { keep, rows: Vec::new(), bytes: 0, pool, files }
    }

    /// Reads rows until the buffer is filled as [`Keep`] demands.
    pub(crate) async fn gather(mut self, mut rows: Rows) -> Result<BufferedAnswer, RpcError> {
        let least = if self.keep == Keep::Little { SOLE_REPLICA_BYTES } else { BEGINNING_BYTES };
        while self.bytes < least {
            let Some(batch) = rows.next().await.transpose()? else {
                return Ok(BufferedAnswer { rows: in_memory(self.rows, None), rest: None });
            };
            self.bytes += batch_bytes(&batch);
            self.rows.push(batch);
        }
        match self.keep {
            Keep::Little | Keep::Beginning => {
                Ok(BufferedAnswer { rows: in_memory(self.rows, None), rest: Some(rows) })
            }
            Keep::Whole => Ok(BufferedAnswer { rows: self.whole(rows).await?, rest: None }),
        }
    }

    /// Reads the complete response. Its rows now count against the query memory pool, as they may be many.
    async fn whole(mut self, mut rest: Rows) -> Result<Rows, RpcError> {
        let consumer = MemoryConsumer::new("buffered data node response").with_can_spill(true);
        let memory = consumer.register(&self.pool);
        let mut more = self.bytes;
        while self.bytes < MEMORY_BYTES && memory.try_grow(more).is_ok() {
            let Some(batch) = rest.next().await.transpose()? else {
                return Ok(in_memory(self.rows, Some(memory)));
            };
            more = batch_bytes(&batch);
            self.bytes += more;
            self.rows.push(batch);
        }
        drop(memory);
        let kept = stream::iter(std::mem::take(&mut self.rows)).map(Ok);
        self.through_file(kept.chain(rest).boxed()).await
    }

    /// Writes the complete response to a spill file, then reads it back from there.
    async fn through_file(self, mut rows: Rows) -> Result<Rows, RpcError> {
        let failed = |error| rpc_error(&error);
        let mut file =
            self.files.create_in_progress_file("buffered data node response").map_err(failed)?;
        while let Some(batch) = rows.next().await.transpose()? {
            file.append_batch(&batch).map_err(failed)?;
        }
        let Some(file) = file.finish().map_err(failed)? else {
            return Ok(stream::empty().boxed());
        };
        let rows = self.files.read_spill_as_stream(file, None).map_err(failed)?;
        Ok(rows.map(|batch| batch.map_err(|error| rpc_error(&error))).boxed())
    }
}

/// Returns buffered rows as a stream. Each batch releases its share of the reserved memory as it is consumed.
fn in_memory(rows: Vec<RecordBatch>, memory: Option<MemoryReservation>) -> Rows {
    let rows = stream::iter(rows).map(move |batch| {
        if let Some(memory) = &memory {
            memory.shrink(batch_bytes(&batch).min(memory.size()));
        }
        Ok(batch)
    });
    rows.boxed()
}

/// Returns the size of a batch's own slice: several batches may share the buffer of one message.
fn batch_bytes(batch: &RecordBatch) -> usize {
    let bytes = |column: &ArrayRef| column.to_data().get_slice_memory_size().unwrap_or(0);
    batch.columns().iter().map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, Int64Array},
        datatypes::Int64Type,
    };
    use datafusion::execution::{memory_pool::GreedyMemoryPool, runtime_env::RuntimeEnvBuilder};
    use futures::TryStreamExt;

    use super::*;

    const ROWS: i64 = 1000;

    /// Makes `count` batches of a thousand numbers, followed by `end` if it is an error.
    fn batches(count: i64, end: Option<RpcError>) -> (SchemaRef, Rows) {
        let batch = |number: i64| {
            let values: ArrayRef =
                Arc::new(Int64Array::from_iter_values(number * ROWS..(number + 1) * ROWS));
            RecordBatch::try_from_iter([("n", values)]).expect("one column")
        };
        let rows = (0..count).map(move |number| Ok(batch(number)));
        (batch(0).schema(), stream::iter(rows.chain(end.map(Err))).boxed())
    }

    /// Makes a buffer with a memory limit.
    fn keeper(
        keep: Keep,
        schema: &SchemaRef,
        memory: usize,
    ) -> (AnswerBuffer, ExecutionPlanMetricsSet) {
        let pool = Arc::new(GreedyMemoryPool::new(memory));
        let runtime = RuntimeEnvBuilder::new().with_memory_pool(pool).build_arc();
        let context = TaskContext::default().with_runtime(runtime.expect("an environment"));
        let metrics = ExecutionPlanMetricsSet::new();
        (AnswerBuffer::new(keep, schema, &context, (&metrics, 0)), metrics)
    }

    async fn numbers(rows: Rows) -> Vec<i64> {
        let batches: Vec<RecordBatch> = rows.try_collect().await.expect("no error");
        let column =
            |batch: &RecordBatch| batch.column(0).as_primitive::<Int64Type>().values().to_vec();
        batches.iter().flat_map(column).collect()
    }

    #[tokio::test]
    async fn what_has_no_room_in_memory_goes_through_a_file() {
        for (memory, through_file) in [(5 << 20, true), (100 << 20, false)] {
            let (schema, rows) = batches(1000, None);
            let (keeper, metrics) = keeper(Keep::Whole, &schema, memory);
            let kept = keeper.gather(rows).await.expect("no error");
            assert!(kept.rest.is_none());
            assert_eq!(numbers(kept.rows).await, (0..1000 * ROWS).collect::<Vec<_>>());
            let spilled = metrics.clone_inner().spilled_rows();
            assert_eq!(spilled, Some(if through_file { 1000 * ROWS as usize } else { 0 }));
        }
    }

    #[tokio::test]
    async fn an_error_in_the_middle_leaves_nothing_passed_on() {
        for memory in [5 << 20, 100 << 20] {
            let error = RpcError::new(hypertide_proto::error::Code::Unavailable, "it broke");
            let (schema, rows) = batches(1000, Some(error.clone()));
            let (keeper, _) = keeper(Keep::Whole, &schema, memory);
            assert_eq!(keeper.gather(rows).await.err(), Some(error));
        }
    }

    #[tokio::test]
    async fn of_a_scan_only_the_beginning_is_kept_back() {
        let (schema, rows) = batches(1000, None);
        let (keeper, metrics) = keeper(Keep::Beginning, &schema, 100 << 20);
        let kept = keeper.gather(rows).await.expect("no error");
        let beginning = numbers(kept.rows).await;
        assert!(beginning.len() * 8 < 2 * BEGINNING_BYTES, "{} rows", beginning.len());
        let rest = numbers(kept.rest.expect("there is more")).await;
        let all: Vec<i64> = beginning.into_iter().chain(rest).collect();
        assert_eq!(all, (0..1000 * ROWS).collect::<Vec<_>>());
        assert_eq!(metrics.clone_inner().spilled_rows(), Some(0));
    }
}
