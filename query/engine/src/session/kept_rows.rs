//! Rows that a statement keeps for a later step or for its client: in memory while they are few, then in a temporary file.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    error::DataFusionError,
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    physical_plan::{stream::RecordBatchStreamAdapter, streaming::PartitionStream},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_runtime::Error;
use hypertide_sql::binder::RowsTable;
use hypertide_storage::batch::bytes_of;
use hypertide_write::spool::{RowStream, SpoolFile, SpoolPiece};

use crate::Engine;

/// Greatest size of the rows in memory, in bytes and as a share of the node's memory.
const MEMORY_BYTES_MAX: usize = 64 << 20;
const MEMORY_SHARE: usize = 16;

/// A list of batches that can be read several times. Those in the file precede those in memory.
#[derive(Debug, Default)]
pub(crate) struct KeptRows {
    file: Option<Arc<SpoolFile>>,
    pieces: Vec<SpoolPiece>,
    batches: Vec<RecordBatch>,
    memory: Option<MemoryReservation>,
    count: usize,
}

/// Kept rows as the source of a [`RowsTable`].
#[derive(Debug)]
struct SpooledTable {
    schema: SchemaRef,
    rows: KeptRows,
}

impl KeptRows {
    /// Returns the number of rows.
    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    pub(crate) async fn push(&mut self, engine: &Engine, rows: RecordBatch) -> Result<(), Error> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        let bytes = bytes_of(&rows);
        self.count += rows.num_rows();
        self.batches.push(rows);
        let memory = self.memory.get_or_insert_with(|| {
            MemoryConsumer::new("rows that a changing statement keeps")
                .register(&engine.runtime.memory_pool)
        });
        let most = MEMORY_BYTES_MAX.min(engine.config.memory_bytes / MEMORY_SHARE);
        if self.file.is_none() && memory.size() + bytes <= most && memory.try_grow(bytes).is_ok() {
            return Ok(());
        }
        memory.free();
        Box::pin(self.spool_batches(engine)).await
    }

    async fn spool_batches(&mut self, engine: &Engine) -> Result<(), Error> {
        let file = match self.file.take() {
            Some(file) => file,
            None => SpoolFile::create(&engine.temp_files).await?,
        };
        for batch in std::mem::take(&mut self.batches) {
            self.pieces.push(file.append_batch(batch).await?);
        }
        self.file = Some(file);
        Ok(())
    }

    /// Reads the batches in their order.
    pub(crate) fn stream(&self) -> RowStream {
        let spooled = stream::iter(self.pieces.clone()).then(SpoolPiece::read_batch);
        spooled.chain(stream::iter(self.batches.clone()).map(Ok)).boxed()
    }

    /// Like [`Self::stream`], as the result of a statement with these columns.
    pub(crate) fn result_stream(&self, schema: &SchemaRef) -> SendableRecordBatchStream {
        let rows = self.stream().map_err(DataFusionError::from);
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(schema), rows))
    }

    /// Makes these the rows of a table.
    pub(crate) fn fill_table(self, table: &RowsTable) -> Result<(), Error> {
        match self.pieces.is_empty() {
            true => table.set_rows(&self.batches)?,
            false => {
                table.set_source(Arc::new(SpooledTable { schema: table.columns(), rows: self }))
            }
        }
        Ok(())
    }
}

/// Takes batches that are in memory anyway.
impl FromIterator<RecordBatch> for KeptRows {
    fn from_iter<T: IntoIterator<Item = RecordBatch>>(batches: T) -> Self {
        let batches = Vec::from_iter(batches);
        Self { count: batches.iter().map(RecordBatch::num_rows).sum(), batches, ..Self::default() }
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
