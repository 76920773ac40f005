//! Native histograms in their stored form.

use crate::{
    budget::{MemoryBudget, list_bytes},
    checks::{PointResult, refuse},
};

/// The finest stored schema. Finer buckets are merged.
pub(crate) const SCHEMA_MAX: i32 = 8;
const SCHEMA_MIN: i32 = -4;
const CUSTOM_SCHEMA: i32 = -53;
/// No float lies in a bucket beyond this index, and arithmetic on indexes up to it cannot overflow.
const INDEX_MAX: i64 = 1 << 20;

/// A native histogram with the absolute counts of its non-empty buckets.
///
/// - Indexes ascend and have one count each. No count is negative.
/// - The schema is -4 to 8 without `bounds`, or -53 with ascending `bounds` and only the positive buckets
///   `0..=bounds.len()`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredHistogram {
    pub count: f64,
    pub sum: f64,
    pub bucket_schema: i32,
    pub zero_threshold: f64,
    pub zero_count: f64,
    pub positive_indexes: Vec<i32>,
    pub positive_counts: Vec<f64>,
    pub negative_indexes: Vec<i32>,
    pub negative_counts: Vec<f64>,
    pub bounds: Vec<f64>,
    /// 0 unknown, 1 after a reset, 2 no reset, 3 gauge.
    pub reset_hint: i16,
}

/// The buckets on one side of zero.
#[derive(Default)]
pub(crate) struct BucketList {
    pub indexes: Vec<i32>,
    pub counts: Vec<f64>,
}

impl StoredHistogram {
    /// Checks the invariants that [`BucketList`] does not ensure. Only integer counts must add up: floats are rounded.
    pub(crate) fn check(&self, has_integers: bool) -> PointResult {
        let schema = self.bucket_schema;
        if schema == CUSTOM_SCHEMA {
            check_bounds(&self.bounds)?;
            let covered = 0..=self.bounds.len() as i32;
            if self.bounds.last() == Some(&f64::INFINITY)
                || !self.positive_indexes.iter().all(|index| covered.contains(index))
                || !self.negative_indexes.is_empty()
                || self.zero_count != 0.0
                || self.zero_threshold != 0.0
            {
                refuse!("the buckets of a histogram do not fit its custom bounds");
            }
        } else if schema < SCHEMA_MIN {
            refuse!("the schema or scale {schema} of a histogram is below {SCHEMA_MIN}");
        } else if !self.bounds.is_empty() {
            refuse!("an exponential histogram has custom bounds");
        }
        if self.count < 0.0 || self.zero_count < 0.0 || !(0.0..).contains(&self.zero_threshold) {
            refuse!("a histogram has a negative count or an invalid zero threshold");
        }
        let counts = self.positive_counts.iter().chain(&self.negative_counts);
        let total = self.zero_count + counts.sum::<f64>();
        if has_integers && total > self.count * (1.0 + 1e-12) {
            refuse!(
                "the buckets of a histogram hold {total} observations, but its count is {}",
                self.count
            );
        }
        Ok(())
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let indexes = [&self.positive_indexes, &self.negative_indexes].map(list_bytes);
        let floats = [&self.positive_counts, &self.negative_counts, &self.bounds].map(list_bytes);
        indexes.iter().chain(&floats).sum()
    }
}

impl BucketList {
    /// Adds the next higher bucket, given by Prometheus' index in the sender's schema.
    pub(crate) fn add(
        &mut self,
        schema: i32,
        index: i64,
        count: f64,
        budget: &MemoryBudget,
    ) -> PointResult {
        if count == 0.0 {
            return Ok(());
        }
        let index = ((index - 1) >> schema.saturating_sub(SCHEMA_MAX).clamp(0, 63)) + 1;
        if count < 0.0 || index.abs() > INDEX_MAX {
            refuse!("bucket {index} of a histogram is out of range or has a negative count");
        }
        match self.counts.last_mut() {
            Some(last) if self.indexes.last() == Some(&(index as i32)) => *last += count,
            _ => {
                budget.push(&mut self.indexes, index as i32)?;
                budget.push(&mut self.counts, count)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn check_bounds(bounds: &[f64]) -> PointResult {
    if !bounds.is_sorted_by(|a, b| a < b) || bounds.iter().any(|bound| bound.is_nan()) {
        refuse!("the bounds of a histogram do not ascend");
    }
    Ok(())
}
