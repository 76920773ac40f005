//! Rows that a statement, a transaction or a cursor keeps for later: in memory while they are few, then in a temporary file.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    error::DataFusionError,
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation},
    },
    physical_plan::{stream::RecordBatchStreamAdapter, streaming::PartitionStream},
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use hypertide_runtime::{Error, statistics::temp_files::TempFiles};
use hypertide_sql::binder::RowsTable;
use hypertide_storage::batch::bytes_of;

use crate::{
    batches::{join_batches, join_small_batches},
    spool::{RowStream, SpoolFile, SpoolPiece},
};

/// Memory of a list of which there may be many, and of any list once it has a file.
pub const SMALL_LIST_BYTES: usize = 1 << 20;
/// Memory of an array beside its values.
const ARRAY_BYTES: usize = 200;

/// The memory that a list may take, and the place for its other rows.
#[derive(Clone, Copy)]
pub struct SpillLimit<'a> {
    pub bytes_max: usize,
    pub pool: &'a Arc<dyn MemoryPool>,
    pub files: &'a Arc<TempFiles>,
}

/// A list of batches that can be read several times.
///
/// - No batch is empty, and those in a file precede those in memory.
/// - A spill that fails or is cancelled loses no row.
#[derive(Debug, Default)]
pub struct KeptRows {
    batches: VecDeque<KeptBatch>,
    memory: Option<MemoryReservation>,
    count: usize,
    /// Size that all batches so far had in memory.
    bytes: usize,
}

/// One batch of a list.
#[derive(Clone, Debug)]
pub struct KeptBatch {
    /// Positions of its rows in the list.
    pub offsets: Range<usize>,
    /// Size of all earlier batches.
    pub bytes_before: usize,
    place: BatchPlace,
}

#[derive(Clone, Debug)]
enum BatchPlace {
    Memory(RecordBatch),
    File(SpoolPiece),
}

/// Kept rows as the source of a [`RowsTable`].
#[derive(Debug)]
struct SpooledTable {
    schema: SchemaRef,
    rows: KeptRows,
}

impl KeptRows {
    /// Keeps all rows of a stream.
    pub async fn collect<E>(
        limit: SpillLimit<'_>,
        mut rows: impl Stream<Item = Result<RecordBatch, E>> + Unpin,
    ) -> Result<Self, Error>
    where
        Error: From<E>,
    {
        let mut kept = Self::default();
        while let Some(batch) = rows.try_next().await? {
            kept.push(limit, batch).await?;
        }
        Ok(kept)
    }

    /// Returns the number of rows, with the discarded ones.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Adds rows, and moves the list to a file if it exceeds its limit or the pool.
    pub async fn push(&mut self, limit: SpillLimit<'_>, rows: RecordBatch) -> Result<(), Error> {
        self.add(rows);
        let most = if self.file().is_some() { SMALL_LIST_BYTES } else { usize::MAX };
        let bytes = self.memory_bytes();
        if bytes <= limit.bytes_max.min(most)
            && self.reservation(limit.pool).try_resize(bytes).is_ok()
        {
            return Ok(());
        }
        Box::pin(self.spill(limit.files)).await
    }

    /// Adds rows in a file that several lists share, so that none of them takes memory.
    pub async fn push_to(&mut self, file: &Arc<SpoolFile>, rows: RecordBatch) -> Result<(), Error> {
        self.add(rows);
        self.spill_to(file).await
    }

    /// Adds rows in memory, whatever their size.
    pub fn push_in_memory(&mut self, pool: &Arc<dyn MemoryPool>, rows: RecordBatch) {
        self.add(rows);
        let bytes = self.memory_bytes();
        self.reservation(pool).resize(bytes);
    }

    fn add(&mut self, rows: RecordBatch) {
        let offsets = self.count..self.count + rows.num_rows();
        if !offsets.is_empty() {
            let bytes_before = self.bytes;
            self.count = offsets.end;
            self.bytes += bytes_of(&rows) + ARRAY_BYTES * (rows.num_columns() + 1);
            self.batches.push_back(KeptBatch {
                offsets,
                bytes_before,
                place: BatchPlace::Memory(rows),
            });
        }
    }

    fn reservation(&mut self, pool: &Arc<dyn MemoryPool>) -> &MemoryReservation {
        self.memory.get_or_insert_with(|| MemoryConsumer::new("kept rows").register(pool))
    }

    /// Moves the batches in memory to the file of the list, or else to a new one.
    pub async fn spill(&mut self, files: &Arc<TempFiles>) -> Result<(), Error> {
        let file = match self.file() {
            Some(file) => Arc::clone(file),
            None => SpoolFile::create(files).await?,
        };
        self.spill_to(&file).await
    }

    /// Joins small batches, since each piece has a fixed cost on disk and in memory.
    async fn spill_to(&mut self, file: &Arc<SpoolFile>) -> Result<(), Error> {
        let spilled = self.spilled_count();
        let Some(first) = self.batches.get(spilled) else { return Ok(()) };
        let mut start = first.offsets.start;
        let mut joined = join_batches(self.stream_from(spilled), usize::MAX, SMALL_LIST_BYTES);
        let mut pieces = Vec::new();
        while let Some(rows) = joined.try_next().await? {
            let offsets = start..start + rows.num_rows();
            let bytes_before = self.bytes_before(start);
            start = offsets.end;
            let place = BatchPlace::File(file.append_batch(rows).await?);
            pieces.push(KeptBatch { offsets, bytes_before, place });
        }
        self.batches.truncate(spilled);
        self.batches.extend(pieces);
        self.memory = None;
        Ok(())
    }

    fn spilled_count(&self) -> usize {
        self.batches.partition_point(|batch| batch.rows().is_none())
    }

    /// Returns the file of the last spill, as long as the list has rows in it.
    pub fn file(&self) -> Option<&Arc<SpoolFile>> {
        match &self.batches.get(self.spilled_count().checked_sub(1)?)?.place {
            BatchPlace::File(piece) => Some(&piece.file),
            BatchPlace::Memory(_) => unreachable!("it precedes those in memory"),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.bytes_from(self.spilled_count())
    }

    /// Returns the size of the batches in memory apart from the oldest, which a reader may be passing.
    pub fn waiting_bytes(&self) -> usize {
        self.bytes_from(self.spilled_count() + 1)
    }

    fn bytes_from(&self, index: usize) -> usize {
        self.batches.get(index).map_or(0, |batch| self.bytes - batch.bytes_before)
    }

    /// Returns the size of the batches that end before the row at an offset, with the discarded ones.
    pub fn bytes_before(&self, offset: usize) -> usize {
        self.bytes - self.bytes_from(self.index_of(offset))
    }

    /// Returns the batches from the one with the row at an offset on.
    pub fn batches_from(&self, offset: usize) -> impl ExactSizeIterator<Item = &KeptBatch> {
        self.batches.range(self.index_of(offset)..)
    }

    /// Discards the batches that end before the row at an offset.
    pub fn discard_before(&mut self, offset: usize) {
        self.batches.drain(..self.index_of(offset));
        self.memory.iter().for_each(|memory| memory.resize(self.memory_bytes()));
    }

    fn index_of(&self, offset: usize) -> usize {
        self.batches.partition_point(|batch| batch.offsets.end <= offset)
    }

    /// Reads the batches in their order.
    pub fn stream(&self) -> RowStream {
        self.stream_from(0)
    }

    fn stream_from(&self, index: usize) -> RowStream {
        let batches = Vec::from_iter(self.batches.range(index..).cloned());
        stream::iter(batches).then(KeptBatch::read).boxed()
    }

    /// Reads the rows in their order, in batches that are worth a write or a query.
    pub fn joined(&self) -> RowStream {
        join_small_batches(self.stream())
    }

    /// Like [`Self::stream`], as the result of a statement with these columns.
    pub fn result_stream(&self, schema: &SchemaRef) -> SendableRecordBatchStream {
        let rows = self.stream().map_err(DataFusionError::from);
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(schema), rows))
    }

    /// Makes these the rows of a table.
    pub fn fill_table(self, table: &RowsTable) -> Result<(), Error> {
        let batches = self.batches.iter().map(|batch| batch.rows().cloned());
        match batches.collect::<Option<Vec<_>>>() {
            Some(batches) => table.set_rows(&batches)?,
            None => {
                table.set_source(Arc::new(SpooledTable { schema: table.columns(), rows: self }))
            }
        }
        Ok(())
    }
}

/// Takes batches that are in memory anyway.
impl FromIterator<RecordBatch> for KeptRows {
    fn from_iter<T: IntoIterator<Item = RecordBatch>>(batches: T) -> Self {
        let mut kept = Self::default();
        batches.into_iter().for_each(|rows| kept.add(rows));
        kept
    }
}

impl KeptBatch {
    pub async fn read(self) -> Result<RecordBatch, Error> {
        match self.place {
            BatchPlace::Memory(rows) => Ok(rows),
            BatchPlace::File(piece) => piece.read_batch().await,
        }
    }

    /// Returns the rows if they are in memory.
    const fn rows(&self) -> Option<&RecordBatch> {
        match &self.place {
            BatchPlace::Memory(rows) => Some(rows),
            BatchPlace::File(_) => None,
        }
    }
}

impl PartitionStream for SpooledTable {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let schema = Arc::clone(&self.schema);
        let rows = self.rows.stream().map(move |batch| -> Result<RecordBatch, Error> {
            Ok(RowsTable::convert_rows(&schema, &batch?)?)
        });
        let rows = rows.map_err(DataFusionError::from);
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ArrayRef, AsArray, Int64Array},
        datatypes::Int64Type,
    };
    use datafusion::execution::memory_pool::UnboundedMemoryPool;

    use super::*;

    #[tokio::test]
    async fn rows_return_in_order_from_few_pieces() {
        let files = Arc::new(TempFiles::new(Arc::default(), None));
        let pool: Arc<dyn MemoryPool> = Arc::new(UnboundedMemoryPool::default());
        let limit = SpillLimit { bytes_max: SMALL_LIST_BYTES, pool: &pool, files: &files };
        let mut kept = KeptRows::default();
        for start in (0..500_000).step_by(500) {
            let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(start..start + 500));
            kept.push(limit, RecordBatch::try_from_iter([("k", keys)]).unwrap()).await.unwrap();
            assert!(pool.reserved() <= SMALL_LIST_BYTES);
        }
        assert!((3..=8).contains(&kept.spilled_count()));
        let batches: Vec<_> = kept.stream().try_collect().await.unwrap();
        let values = batches.iter().flat_map(|rows| rows.column(0).as_primitive::<Int64Type>());
        assert!(values.flatten().eq(0..500_000));
        kept.discard_before(500_000);
        assert!(kept.file().is_none() && pool.reserved() == 0);
    }
}
