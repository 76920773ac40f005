//! Finds the buckets that a series has more than once, without an entry for each group.
//!
//! A *series* is a value of all keys but the bucket. Its rows are noted as *spans* of ascending, adjacent buckets. No span has a
//! bucket twice, so a repeated bucket lies in two spans. Segments have each series in the order of time, which gives few spans.

use std::{iter::zip, ops::Range, sync::Arc};

use arrow::{
    array::{AsArray as _, BooleanArray, BooleanBufferBuilder, RecordBatch, UInt64Array},
    buffer::ScalarBuffer,
    compute::{cast, partition, take_arrays},
    datatypes::{DataType, Fields, Int64Type, Schema},
};
use datafusion::{
    error::Result,
    execution::memory_pool::MemoryReservation,
    physical_plan::aggregates::{
        group_values::{GroupValues, new_group_values},
        order::GroupClustering,
    },
};

/// The buckets of a series from `first` to `last`, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BucketSpan {
    series: usize,
    first: i64,
    last: i64,
}

/// The spans of the keys so far. A batch of keys has the bucket as its first column.
pub(super) struct BucketSpans {
    series: SeriesNumbers,
    spans: Vec<BucketSpan>,
    /// Position of the latest span of each series.
    latest: Vec<Option<usize>>,
    /// Least distance between two buckets so far. While it is too great, spans have gaps and more rows are merged.
    width: u64,
    memory: MemoryReservation,
}

/// A superset of the groups that have several rows.
pub(super) struct RepeatedBuckets {
    series: SeriesNumbers,
    /// Sorted and disjoint.
    spans: Vec<BucketSpan>,
    _memory: MemoryReservation,
}

/// Numbers the series from 0; `None` if the bucket is the only key.
struct SeriesNumbers(Option<Box<dyn GroupValues>>);

impl BucketSpans {
    pub(super) fn new(keys: &Schema, memory: MemoryReservation) -> Result<Self> {
        let others: Fields = keys.fields().iter().skip(1).cloned().collect();
        let numbers = (!others.is_empty())
            .then(|| new_group_values(Arc::new(Schema::new(others)), &GroupClustering::None));
        let series = SeriesNumbers(numbers.transpose()?);
        Ok(Self { series, spans: Vec::new(), latest: Vec::new(), width: u64::MAX, memory })
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "runs lie in the batch, and series and spans are numbered here"
    )]
    pub(super) fn add(&mut self, keys: &RecordBatch) -> Result<()> {
        let buckets = buckets_of(keys)?;
        for (series, run) in self.series.find_runs(keys)? {
            self.latest.resize(self.latest.len().max(series + 1), None);
            let mut rest = &buckets[run];
            while let Some(&first) = rest.first() {
                let latest = self.latest[series];
                let continued = latest.filter(|at| self.is_next(self.spans[*at].last, first));
                let is_regular =
                    |[one, next]: &&[i64; 2]| one < next && next.abs_diff(*one) == self.width;
                let more = rest.array_windows().take_while(is_regular).count();
                let last = rest[more];
                rest = &rest[more + 1..];
                if let Some(at) = continued {
                    self.spans[at].last = last;
                } else {
                    self.latest[series] = Some(self.spans.len());
                    self.spans.push(BucketSpan { series, first, last });
                }
            }
        }
        Ok(())
    }

    /// Returns true if a bucket follows another without a gap. Months and days differ in their widths.
    fn is_next(&mut self, last: i64, bucket: i64) -> bool {
        if bucket <= last {
            return false;
        }
        self.width = self.width.min(bucket.abs_diff(last));
        bucket.abs_diff(last) / 2 < self.width
    }

    /// Charges the memory in use; false if there is not enough.
    pub(super) fn reserve_memory(&self) -> bool {
        let bytes = self.series.0.as_ref().map_or(0, |numbers| numbers.size())
            + self.spans.capacity() * size_of::<BucketSpan>()
            + self.latest.capacity() * size_of::<Option<usize>>();
        self.memory.try_resize(bytes).is_ok()
    }

    /// Cuts each span down to the part that earlier ones reach.
    pub(super) fn into_repeated(self) -> RepeatedBuckets {
        let Self { series, mut spans, memory, .. } = self;
        spans.sort_unstable();
        let mut reach = None;
        spans.retain_mut(|span| {
            let earlier = reach.filter(|end| *end >= (span.series, span.first));
            reach = reach.max(Some((span.series, span.last)));
            if let Some((_, last)) = earlier {
                span.last = span.last.min(last);
            }
            earlier.is_some()
        });
        spans.dedup_by(|next, span| {
            let overlaps = next.series == span.series && next.first <= span.last;
            if overlaps {
                span.last = span.last.max(next.last);
            }
            overlaps
        });
        RepeatedBuckets { series, spans, _memory: memory }
    }
}

impl RepeatedBuckets {
    pub(super) const fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns true for each row whose group may have other rows.
    #[expect(
        clippy::indexing_slicing,
        reason = "runs lie in the batch, and partition points in their slices"
    )]
    pub(super) fn test(&mut self, keys: &RecordBatch) -> Result<BooleanArray> {
        let buckets = buckets_of(keys)?;
        let mut bits = BooleanBufferBuilder::new(buckets.len());
        bits.append_n(buckets.len(), false);
        for (series, run) in self.series.find_runs(keys)? {
            let spans = &self.spans[self.spans.partition_point(|span| span.series < series)..];
            let spans = &spans[..spans.partition_point(|span| span.series == series)];
            let Some((oldest, newest)) = spans.first().zip(spans.last()) else { continue };
            for (row, bucket) in zip(run.clone(), &buckets[run]) {
                if (oldest.first..=newest.last).contains(bucket)
                    && spans[spans.partition_point(|span| span.last < *bucket)].first <= *bucket
                {
                    bits.set_bit(row, true);
                }
            }
        }
        Ok(bits.finish().into())
    }
}

impl SeriesNumbers {
    /// Returns the runs of rows of one series, each with its number.
    fn find_runs(&mut self, keys: &RecordBatch) -> Result<Vec<(usize, Range<usize>)>> {
        let Some(known) = &mut self.0 else { return Ok(vec![(0, 0..keys.num_rows())]) };
        let (_, others) = keys.columns().split_at(1);
        let runs = partition(others)?.ranges();
        let starts = UInt64Array::from_iter_values(runs.iter().map(|run| run.start as u64));
        let mut numbers = Vec::new();
        known.intern(&take_arrays(others, &starts, None)?, &mut numbers)?;
        Ok(zip(numbers, runs).collect())
    }
}

fn buckets_of(keys: &RecordBatch) -> Result<ScalarBuffer<i64>> {
    Ok(cast(keys.column(0), &DataType::Int64)?.as_primitive::<Int64Type>().values().clone())
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array};
    use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool};
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    /// Series and bucket.
    type Key = (Option<i64>, i64);

    /// Returns the keys that count as repeated; `None` if 16 KiB are too few.
    fn repeated(rows: &[Key]) -> Option<Vec<Key>> {
        let batch = |rows: &[Key]| {
            let series: ArrayRef = Arc::new(rows.iter().map(|row| row.0).collect::<Int64Array>());
            let buckets: ArrayRef = Arc::new(rows.iter().map(|row| row.1).collect::<Int64Array>());
            RecordBatch::try_from_iter_with_nullable([("b", buckets, true), ("s", series, true)])
                .unwrap()
        };
        let pool: Arc<dyn MemoryPool> = Arc::new(GreedyMemoryPool::new(16 << 10));
        let mut spans =
            BucketSpans::new(&batch(&[]).schema(), MemoryConsumer::new("").register(&pool))
                .unwrap();
        rows.chunks(7).for_each(|rows| spans.add(&batch(rows)).unwrap());
        let bits =
            spans.reserve_memory().then(|| spans.into_repeated().test(&batch(rows)).unwrap())?;
        Some(zip(rows, bits.values()).filter(|(_, bit)| *bit).map(|(row, _)| *row).collect())
    }

    #[test]
    fn ordered_rows_need_little_memory_and_only_late_ones_are_merged() {
        let mut rows: Vec<Key> = (0..9000).map(|row| (Some(row % 3), row / 3 * 10)).collect();
        let late = [(Some(1), 50), (Some(1), 7000)];
        rows.extend(late);
        assert_eq!(repeated(&rows), Some(late.repeat(2)));
        rows.reverse();
        assert_eq!(repeated(&rows), None);
    }

    proptest! {
        #[test]
        fn all_rows_of_a_repeated_group_are_found(
            runs in vec((option::of(0..2_i64), prop_oneof![8 => -20..20_i64, 1 => Just(i64::MIN), 1 => Just(i64::MAX)], -1..4_i64, 1..9_i64), 0..12),
        ) {
            let rows = runs.into_iter().flat_map(|(series, first, step, count)| {
                (0..count).map(move |at| (series, first.wrapping_add(at * step)))
            });
            let rows: Vec<Key> = rows.collect();
            let found = repeated(&rows).unwrap();
            for key in &rows {
                let count = |rows: &[Key]| rows.iter().filter(|row| *row == key).count();
                prop_assert!(count(&rows) == 1 || count(&found) == count(&rows));
            }
        }
    }
}
