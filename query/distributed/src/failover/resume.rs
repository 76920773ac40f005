//! Remembers which rows of a scan were returned already, so that another replica can supply the rest.
//!
//! Two replicas hold the same rows, but each in its own order. So a 128-bit hash of the values of every returned row
//! is kept, and the same number of rows with that hash is removed from the other replica's response. Two different
//! rows with the same hash would be confused: among a hundred million rows the probability is below 10⁻²².

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array, UInt64Array},
    buffer::ScalarBuffer,
    compute::filter_record_batch,
    datatypes::{DataType, Float32Type, Float64Type},
    row::{RowConverter, SortField},
};
use datafusion::{
    common::{
        hash_utils::{QualityRandomState, create_hashes},
        resources_err,
    },
    error::Result,
    execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation},
};

/// The hashes leave one of this many bytes of the memory to statements that cannot do without.
const SPARED_SHARE: usize = 4;
/// Share of the memory below which dropping the hashes of one scan would not help.
const LARGE_SHARE: usize = 64;
/// Memory per returned row, in bytes.
const ROW_BYTES: usize = size_of::<u128>();
/// Odd, so that multiplication loses no bit of the preceding columns.
const COLUMN_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
/// Seeds for the two halves of a hash.
const SEEDS: [u64; 2] = [0x6879_7065_7274_6964, 0x7061_7373_6564_6f6e];

/// Hashes of the rows returned so far.
#[derive(Debug)]
pub(crate) struct PassedOn {
    hashes: Vec<u128>,
    memory: MemoryReservation,
    pool: Arc<dyn MemoryPool>,
}

impl PassedOn {
    pub(crate) fn new(pool: &Arc<dyn MemoryPool>) -> Self {
        let memory = MemoryConsumer::new("hashes of returned rows").register(pool);
        Self { hashes: Vec::new(), memory, pool: Arc::clone(pool) }
    }

    /// Adds the rows of a batch. Fails if the memory pool is nearly exhausted.
    pub(crate) fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        if let MemoryLimit::Finite(limit) = self.pool.memory_limit()
            && self.memory.size() > limit / LARGE_SHARE
            && self.pool.reserved() > limit - limit / SPARED_SHARE
        {
            return resources_err!("little memory is left for hashes of returned rows");
        }
        self.memory.try_grow(batch.num_rows() * ROW_BYTES)?;
        self.hashes.extend(hashes(batch)?);
        Ok(())
    }

    /// Converts the hashes into a filter for the rows of another replica.
    pub(crate) fn into_known(self) -> Known {
        let Self { mut hashes, memory, .. } = self;
        let left = hashes.len();
        hashes.sort_unstable();
        let times = hashes.chunk_by(u128::eq).map(<[u128]>::len).collect();
        hashes.dedup();
        Known { hashes, times, left, _memory: memory }
    }
}

/// Filter that removes rows which were already returned from the response of another replica.
#[derive(Debug)]
pub(crate) struct Known {
    /// Distinct hashes, sorted.
    hashes: Vec<u128>,
    /// For each hash, the number of rows still to be removed.
    times: Vec<usize>,
    left: usize,
    _memory: MemoryReservation,
}

impl Known {
    /// Removes the rows of a batch that were already returned.
    pub(crate) fn without(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        let new: BooleanArray =
            hashes(batch)?.into_iter().map(|hash| Some(!self.meet(hash))).collect();
        Ok(filter_record_batch(batch, &new)?)
    }

    /// Returns true if a row with this hash was still to be removed, and counts it.
    fn meet(&mut self, hash: u128) -> bool {
        let at = self.hashes.binary_search(&hash);
        let Some(times) = at.ok().and_then(|at| self.times.get_mut(at)) else { return false };
        if *times == 0 {
            return false;
        }
        *times -= 1;
        self.left -= 1;
        true
    }

    /// Returns the number of rows still to be removed. It must be 0 at the end of the other replica's response.
    pub(crate) fn left(&self) -> usize {
        self.left
    }
}

/// Returns a hash of every row.
fn hashes(batch: &RecordBatch) -> Result<Vec<u128>> {
    let columns = batch.columns().iter().map(told_apart).collect::<Result<Vec<_>>>()?;
    let [low, high] =
        SEEDS.map(|seed| half(&columns, batch.num_rows(), &QualityRandomState::with_seed(seed)));
    let halves = low?.into_iter().zip(high?);
    Ok(halves.map(|(low, high)| u128::from(high) << 64 | u128::from(low)).collect())
}

/// Converts a column so that only identical values get equal hashes: 0.0 and -0.0 are different floats.
fn told_apart(column: &ArrayRef) -> Result<ArrayRef> {
    Ok(match column.data_type() {
        DataType::Float64 => {
            let floats = column.as_primitive::<Float64Type>();
            let bits = ScalarBuffer::from(floats.values().inner().clone());
            Arc::new(UInt64Array::new(bits, floats.nulls().cloned()))
        }
        DataType::Float32 => {
            let floats = column.as_primitive::<Float32Type>();
            let bits = ScalarBuffer::from(floats.values().inner().clone());
            Arc::new(UInt32Array::new(bits, floats.nulls().cloned()))
        }
        nested if nested.is_nested() => {
            let converter = RowConverter::new(vec![SortField::new(nested.clone())])?;
            let rows = converter.convert_columns(&[Arc::clone(column)])?;
            Arc::new(rows.try_into_binary()?)
        }
        _ => Arc::clone(column),
    })
}

/// Hashes column by column, so that a null in one column differs from a null in another.
fn half(columns: &[ArrayRef], rows: usize, state: &QualityRandomState) -> Result<Vec<u64>> {
    let (mut of_rows, mut cells) = (vec![0_u64; rows], vec![0_u64; rows]);
    for column in columns {
        cells.fill(0);
        create_hashes([column], state, &mut cells)?;
        for (row, cell) in of_rows.iter_mut().zip(&cells) {
            *row = row.wrapping_mul(COLUMN_FACTOR).rotate_left(29).wrapping_add(*cell);
        }
    }
    Ok(of_rows)
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{Float64Array, Int64Array, ListArray, RecordBatchOptions, StringArray},
        compute::{concat_batches, take_record_batch},
        datatypes::Schema,
        util::pretty::pretty_format_batches,
    };
    use datafusion::execution::memory_pool::{GreedyMemoryPool, UnboundedMemoryPool};
    use proptest::prelude::*;

    use super::*;

    type Row = (Option<i64>, Option<i64>, Option<String>, u8);

    /// Makes rows with few distinct values, so that rows repeat. Signs of zero and kinds of NaN count as different.
    fn batch(rows: &[Row]) -> RecordBatch {
        let floats = [0.0, -0.0, f64::NAN, -f64::NAN, f64::INFINITY];
        let lists = rows.iter().map(|row| Some([Some(floats[usize::from(row.3)])]));
        let lists = ListArray::from_iter_primitive::<Float64Type, _, _>(lists);
        let ints = |of: fn(&Row) -> Option<i64>| rows.iter().map(of).collect::<Int64Array>();
        let columns: Vec<(&str, ArrayRef)> = vec![
            ("a", Arc::new(ints(|row| row.0))),
            ("b", Arc::new(ints(|row| row.1))),
            ("c", Arc::new(rows.iter().map(|row| row.2.clone()).collect::<StringArray>())),
            ("e", Arc::new(lists)),
            (
                "d",
                Arc::new(Float64Array::from_iter_values(
                    rows.iter().map(|row| floats[usize::from(row.3)]),
                )),
            ),
        ];
        RecordBatch::try_from_iter_with_nullable(
            columns.into_iter().map(|(name, column)| (name, column, true)),
        )
        .expect("columns of one length")
    }

    fn rows() -> impl Strategy<Value = Vec<Row>> {
        let int = || prop::option::of(0..3_i64);
        prop::collection::vec((int(), int(), prop::option::of("[ab]{0,2}"), 0..5_u8), 0..60)
    }

    fn pool() -> Arc<dyn MemoryPool> {
        Arc::new(UnboundedMemoryPool::default())
    }

    /// Prints the rows as sorted text, with the bits of the floats.
    fn sorted(batch: &RecordBatch) -> Vec<String> {
        let text = pretty_format_batches(&[batch.slice(0, batch.num_rows())]).expect("shown");
        let text = text.to_string();
        let floats = batch.column(4).as_primitive::<Float64Type>();
        let lines = text.lines().skip(3).zip(floats.values());
        let mut lines: Vec<String> =
            lines.map(|(line, float)| format!("{line} {:x}", float.to_bits())).collect();
        lines.sort();
        lines
    }

    proptest! {
        #[test]
        fn what_was_passed_on_and_the_rest_are_all_rows(
            rows in rows(),
            at in any::<prop::sample::Index>(),
            order in any::<u64>(),
        ) {
            let all = batch(&rows);
            let passed = at.index(rows.len() + 1);
            let mut known = PassedOn::new(&pool());
            let before = all.slice(0, passed);
            known.add(&before).expect("memory");
            let mut known = known.into_known();
            // Another replica has the same rows in another order and in other batches.
            let mut other: Vec<u64> = (0_u64..rows.len() as u64).collect();
            other.sort_by_key(|row| row.wrapping_mul(order | 1).rotate_left(17));
            let mut got = vec![before];
            for part in other.chunks(7) {
                let part = UInt64Array::from(part.to_vec());
                let part = take_record_batch(&all, &part).expect("rows");
                got.push(known.without(&part).expect("hashed"));
            }
            prop_assert_eq!(known.left(), 0);
            let got = concat_batches(all.schema_ref(), &got).expect("one schema");
            prop_assert_eq!(sorted(&got), sorted(&all));
        }

        #[test]
        fn rows_that_the_other_replica_lacks_are_told(rows in rows()) {
            prop_assume!(!rows.is_empty());
            let all = batch(&rows);
            let mut known = PassedOn::new(&pool());
            known.add(&all).expect("memory");
            let mut known = known.into_known();
            let rest = known.without(&all.slice(1, rows.len() - 1)).expect("hashed");
            prop_assert_eq!((rest.num_rows(), known.left()), (0, 1));
        }
    }

    #[test]
    fn rows_without_columns_are_counted() {
        let empty = |rows| {
            let options = RecordBatchOptions::new().with_row_count(Some(rows));
            RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options)
                .expect("no columns")
        };
        let mut known = PassedOn::new(&pool());
        known.add(&empty(5)).expect("memory");
        let mut known = known.into_known();
        assert_eq!(known.without(&empty(9)).expect("hashed").num_rows(), 4);
        assert_eq!(known.left(), 0);
    }

    #[test]
    fn what_is_remembered_counts_as_memory() {
        let pool: Arc<dyn MemoryPool> = Arc::new(GreedyMemoryPool::new(100 * ROW_BYTES));
        let mut known = PassedOn::new(&pool);
        let rows = batch(&vec![(Some(1), None, None, 0); 60]);
        known.add(&rows).expect("memory for sixty");
        assert_eq!(pool.reserved(), 60 * ROW_BYTES);
        known.add(&rows).expect_err("no memory for sixty more");
        drop(known);
        assert_eq!(pool.reserved(), 0);
    }
}
