//! Inputs that are lent to a hash join, and taken back if its table does not fit into memory.

use std::{
    sync::{Arc, Mutex, OnceLock},
    task::{Context, Poll, ready},
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    common::{resources_err, utils::memory::RecordBatchMemoryCounter},
    error::Result,
    execution::{
        SendableRecordBatchStream,
        memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool},
    },
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{StreamExt as _, stream};

use super::{MEMORY_BYTES_MIN, MEMORY_SHARE, lock};

/// Usual size of an entry of a hash table, without its row.
const TABLE_BYTES_PER_ROW: usize = 32;

/// Build side that remembers the batches which the hash join has read. They share their memory with the join's.
pub(super) struct BuildInput {
    schema: SchemaRef,
    pool: Arc<dyn MemoryPool>,
    progress: Mutex<BuildProgress>,
    /// All rows once the hash table is complete, if they take at most [`MEMORY_BYTES_MIN`].
    pub(super) few_rows: OnceLock<Vec<RecordBatch>>,
}

#[derive(Default)]
struct BuildProgress {
    /// The batches so far, each with the memory that it adds.
    read: Vec<(RecordBatch, usize)>,
    memory: RecordBatchMemoryCounter,
    rows: usize,
    /// `None` after the last batch.
    rest: Option<SendableRecordBatchStream>,
    has_failed: bool,
}

impl BuildInput {
    pub(super) fn new(rows: SendableRecordBatchStream, pool: &Arc<dyn MemoryPool>) -> Arc<Self> {
        let schema = rows.schema();
        let progress = Mutex::new(BuildProgress { rest: Some(rows), ..BuildProgress::default() });
        Arc::new(Self { schema, pool: Arc::clone(pool), progress, few_rows: OnceLock::new() })
    }

    /// Returns the rows for the hash join.
    pub(super) fn lend(self: &Arc<Self>) -> SendableRecordBatchStream {
        let input = Arc::clone(self);
        let rows = stream::poll_fn(move |context| input.poll_batch(context));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }

    fn poll_batch(&self, context: &mut Context<'_>) -> Poll<Option<Result<RecordBatch>>> {
        let mut progress = lock(&self.progress);
        let Some(rest) = &mut progress.rest else { return Poll::Ready(None) };
        let next = ready!(rest.poll_next_unpin(context));
        match &next {
            None => progress.rest = None,
            Some(Err(_)) => progress.has_failed = true,
            Some(Ok(batch)) => {
                let bytes = progress.memory.count_batch(batch);
                progress.read.push((batch.clone(), bytes));
                progress.rows += batch.num_rows();
                if !self.leaves_room(&progress, bytes) {
                    return Poll::Ready(Some(resources_err!("a hash table does not fit")));
                }
            }
        }
        Poll::Ready(next)
    }

    /// Returns true if the hash table leaves memory for the other operators. A table that is in use cannot spill any more.
    fn leaves_room(&self, progress: &BuildProgress, new_bytes: usize) -> bool {
        let MemoryLimit::Finite(limit) = self.pool.memory_limit() else { return true };
        let table_bytes = progress.rows * TABLE_BYTES_PER_ROW;
        progress.memory.memory_usage() + table_bytes <= MEMORY_BYTES_MIN
            || self.pool.reserved() + new_bytes + table_bytes <= limit - limit / MEMORY_SHARE
    }

    /// Drops the batches of a complete hash table, unless they are small.
    fn finish(&self) {
        let BuildProgress { read, memory, rows, .. } = std::mem::take(&mut *lock(&self.progress));
        if rows > 0 && memory.memory_usage() + rows * TABLE_BYTES_PER_ROW <= MEMORY_BYTES_MIN {
            self.few_rows.get_or_init(|| read.into_iter().map(|(batch, _)| batch).collect());
        }
    }

    /// Returns true if the input itself has failed, against which spilling does not help.
    pub(super) fn has_failed(&self) -> bool {
        lock(&self.progress).has_failed
    }

    /// Returns all rows from the first on, after the hash join has given up.
    pub(super) fn take_back(&self) -> SendableRecordBatchStream {
        let progress = std::mem::take(&mut *lock(&self.progress));
        // The hash join has released this memory, but the batches are still there.
        let memory = MemoryConsumer::new("the first rows of a join").register(&self.pool);
        memory.grow(progress.read.iter().map(|(_, bytes)| bytes).sum());
        let read = stream::iter(progress.read).map(move |(batch, bytes)| {
            memory.shrink(bytes);
            Ok(batch)
        });
        let rows = read.chain(stream::iter(progress.rest).flatten());
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }
}

/// One partition of the probe side, until the hash join begins to read it.
pub(super) struct ProbeInput(Arc<Mutex<Option<SendableRecordBatchStream>>>);

impl ProbeInput {
    /// Also returns the rows for the hash join. When it asks for them its table is complete, so `build` drops its batches.
    pub(super) fn lend(
        rows: SendableRecordBatchStream,
        build: Arc<BuildInput>,
    ) -> (Self, SendableRecordBatchStream) {
        let schema = rows.schema();
        let unread = Arc::new(Mutex::new(Some(rows)));
        let input = Self(Arc::clone(&unread));
        let rows = stream::once(async move {
            build.finish();
            lock(&unread).take().expect("only a join that has ended loses its input")
        });
        (input, Box::pin(RecordBatchStreamAdapter::new(schema, rows.flatten())))
    }

    /// Returns the rows; `None` if the hash join has begun to read them.
    pub(super) fn take_back(self) -> Option<SendableRecordBatchStream> {
        lock(&self.0).take()
    }
}
