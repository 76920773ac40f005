//! Sets of rows that may exceed the memory: rows are compared by 128-bit hashes, one partition at a time.

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, RandomState},
};

use arrow::{
    array::{BooleanArray, RecordBatch, UInt32Array},
    compute::{filter_record_batch, take_record_batch},
    row::{RowConverter, SortField},
};
use futures::TryStreamExt as _;
use hypertide_runtime::Error;
use hypertide_write::{
    kept_rows::KeptRows,
    spool::{RowStream, SpoolFile},
};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::session::Frame;

/// A partition has one row for this many bytes of the node's memory, so that its hashes take about an eighth of it.
const MEMORY_BYTES_PER_ROW: usize = 256;
const PARTITION_ROWS_MAX: usize = 3 << 20;

/// A hash function over some columns. Like a tombstone's list, it tells apart all values whose bytes differ.
#[derive(Clone, Debug)]
pub(crate) struct RowHasher {
    columns: Vec<usize>,
    /// Random, so that nobody can prepare rows with equal hashes.
    seed: u64,
}

impl RowHasher {
    pub(crate) fn new(columns: Vec<usize>) -> Self {
        Self { columns, seed: RandomState::new().hash_one(()) }
    }

    /// Returns the same function for rows that have the columns at other positions.
    pub(super) fn at(&self, columns: Vec<usize>) -> Self {
        Self { columns, seed: self.seed }
    }

    pub(crate) fn hash_rows(&self, rows: &RecordBatch) -> Result<Vec<u128>, Error> {
        let values = rows.project(&self.columns)?;
        let fields = values.columns().iter().map(|array| SortField::new(array.data_type().clone()));
        let encoded = RowConverter::new(fields.collect())?.convert_columns(values.columns())?;
        Ok(encoded.iter().map(|row| xxh3_128_with_seed(row.as_ref(), self.seed)).collect())
    }

    /// Returns the rows whose hashes pass a test.
    pub(super) fn filter_rows(
        &self,
        rows: &RecordBatch,
        passes: impl FnMut(u128) -> bool,
    ) -> Result<RecordBatch, Error> {
        let mask = self.hash_rows(rows)?.into_iter().map(passes).collect();
        Ok(filter_record_batch(rows, &BooleanArray::new(mask, None))?)
    }

    /// Returns the hashes of all rows of a partition.
    pub(super) async fn collect(&self, mut rows: RowStream) -> Result<HashSet<u128>, Error> {
        let mut hashes = HashSet::new();
        while let Some(batch) = rows.try_next().await? {
            hashes.extend(self.hash_rows(&batch)?);
        }
        Ok(hashes)
    }

    /// Divides rows by their hashes into as many partitions as a set of `set_rows` rows needs.
    #[expect(clippy::indexing_slicing, reason = "the index is a remainder of the length")]
    pub(crate) async fn partition(
        &self,
        frame: &Frame,
        mut rows: RowStream,
        set_rows: usize,
    ) -> Result<Vec<RowStream>, Error> {
        let most =
            (frame.engine.config.memory_bytes / MEMORY_BYTES_PER_ROW).clamp(1, PARTITION_ROWS_MAX);
        let count = set_rows.div_ceil(most);
        if count <= 1 {
            return Ok(vec![rows]);
        }
        let file = SpoolFile::create(&frame.engine.temp_files).await?;
        let mut spools: Vec<_> = (0..count).map(|_| KeptRows::default()).collect();
        while let Some(batch) = rows.try_next().await? {
            let mut positions = vec![Vec::new(); count];
            for (row, hash) in (0_u32..).zip(self.hash_rows(&batch)?) {
                positions[hash as usize % count].push(row);
            }
            for (spool, positions) in spools.iter_mut().zip(positions) {
                spool
                    .push_to(&file, take_record_batch(&batch, &UInt32Array::from(positions))?)
                    .await?;
            }
        }
        Ok(spools.iter().map(KeptRows::joined).collect())
    }
}
