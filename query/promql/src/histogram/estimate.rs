//! Quantiles, fractions and variances, estimated from buckets.
//!
//! Observations spread evenly over a bucket: on a logarithmic scale in an exponential one, else on a linear scale.

use super::{BucketKey, NativeHistogram, ValueBucket};
use crate::kernel::accumulator::{invalid_quantile_result, sum_of};

/// Relative difference below which two cumulative counts differ only by rounding.
const COUNT_TOLERANCE: f64 = 1e-12;

impl NativeHistogram {
    /// Returns true if some observations were NaN, and so lie in no bucket.
    pub(crate) fn has_nan_observations(&self) -> bool {
        self.sum.is_nan() && self.buckets.iter().map(|bucket| bucket.1).sum::<f64>() < self.count
    }

    pub(crate) fn estimate_quantile(&self, quantile: f64) -> f64 {
        if let Some(result) = invalid_quantile_result(quantile) {
            return result;
        }
        let mut buckets: Vec<_> = self.value_buckets().collect();
        // Counting from the nearer end loses less precision. NaN observations rank above all buckets.
        let is_from_top = quantile >= 0.5 && !self.sum.is_nan();
        let orient = |share: f64| if is_from_top { 1.0 - share } else { share };
        if is_from_top {
            buckets.reverse();
        }
        let rank = orient(quantile) * self.count;
        let mut passed = 0.0;
        let found = buckets.iter().find(|bucket| {
            passed += bucket.count;
            passed >= rank
        });
        match found {
            _ if self.count == 0.0 => f64::NAN,
            Some(bucket) => {
                let share = orient(1.0 - (passed.min(self.count) - rank) / bucket.count);
                let bucket = if self.is_custom() { *bucket } else { self.trim_at_zero(*bucket) };
                bucket.value_at(share, !self.is_custom())
            }
            None if self.sum.is_nan() => f64::NAN,
            None => buckets.last().map_or(0.0, |bucket| bucket.upper),
        }
    }

    pub(crate) fn estimate_fraction(&self, lower: f64, upper: f64) -> f64 {
        let buckets: Vec<_> =
            self.value_buckets().map(|bucket| self.trim_at_zero(bucket)).collect();
        fraction_between(lower, upper, self.count, |value| {
            if !self.sum.is_nan()
                && buckets.last().is_none_or(|last| last.lower < value && last.upper <= value)
            {
                return self.count;
            }
            buckets.iter().map(|bucket| bucket.count_below(value, !self.is_custom())).sum()
        })
    }

    pub(crate) fn estimate_variance(&self) -> f64 {
        let squares = self.value_buckets().map(|bucket| {
            let middle = if self.is_custom() || bucket.has_zero() {
                bucket.lower.midpoint(bucket.upper)
            } else {
                (bucket.lower * bucket.upper).sqrt().copysign(bucket.upper)
            };
            bucket.count * (middle - self.sum / self.count).powi(2)
        });
        sum_of(squares).divide_sum(1.0) / self.count
    }

    /// Ends a bucket at zero if the histogram has buckets on only one side of it.
    fn trim_at_zero(&self, bucket: ValueBucket) -> ValueBucket {
        let has_negative = matches!(self.buckets.first(), Some((BucketKey::Negative(_), _)));
        let has_positive = matches!(self.buckets.last(), Some((BucketKey::Positive(_), _)));
        match (bucket.has_zero(), has_negative, has_positive) {
            (true, false, true) => ValueBucket { lower: 0.0, ..bucket },
            (true, true, false) => ValueBucket { upper: 0.0, ..bucket },
            _ => bucket,
        }
    }
}

/// The series `_bucket` of one histogram at one step: strictly ascending `le` with cumulative counts; never empty.
pub(crate) struct ClassicHistogram(Vec<(f64, f64)>);

impl ClassicHistogram {
    /// Takes buckets in the order of `le`, and adds up those with the same, such as `1` and `1.0`.
    pub(crate) fn new(mut buckets: Vec<(f64, f64)>) -> Option<Self> {
        buckets.dedup_by(|next, kept| {
            if next.0 == kept.0 {
                kept.1 += next.1;
            }
            next.0 == kept.0
        });
        (!buckets.is_empty()).then_some(Self(buckets))
    }

    /// Raises counts that fall. Returns true if one fell by more than rounding explains.
    pub(crate) fn repair_counts(&mut self) -> bool {
        let mut has_fallen = false;
        let mut highest = self.0[0].1;
        for (_, count) in &mut self.0 {
            let is_rounding =
                (*count - highest).abs() < COUNT_TOLERANCE * (count.abs() + highest.abs());
            if is_rounding || *count < highest {
                has_fallen |= !is_rounding;
                *count = highest;
            }
            highest = *count;
        }
        has_fallen
    }

    pub(crate) fn estimate_quantile(&self, quantile: f64) -> f64 {
        let last = self.0.len() - 1;
        let is_void = last == 0 || self.total() == 0.0;
        invalid_quantile_result(quantile).or(is_void.then_some(f64::NAN)).unwrap_or_else(|| {
            let rank = quantile * self.total();
            let position = self.0.iter().position(|(_, count)| *count >= rank).unwrap_or(last);
            let (below, bucket) = self.bucket_at(position);
            bucket.value_at((rank - below) / bucket.count, false)
        })
    }

    pub(crate) fn estimate_fraction(&self, lower: f64, upper: f64) -> f64 {
        fraction_between(lower, upper, self.total(), |value| {
            (0..self.0.len()).map(|at| self.bucket_at(at).1.count_below(value, false)).sum()
        })
    }

    /// Returns the number of observations, or 0 without a bucket for +Inf.
    fn total(&self) -> f64 {
        self.0.last().filter(|(upper, _)| *upper == f64::INFINITY).map_or(0.0, |(_, count)| *count)
    }

    /// Returns the count below a bucket, and the bucket.
    fn bucket_at(&self, position: usize) -> (f64, ValueBucket) {
        let (upper, count) = self.0[position];
        let floor = if upper > 0.0 { 0.0 } else { f64::NEG_INFINITY };
        let (lower, below) = if position == 0 { (floor, 0.0) } else { self.0[position - 1] };
        (below, ValueBucket { lower, upper, count: count - below })
    }
}

impl ValueBucket {
    fn has_zero(self) -> bool {
        self.lower <= 0.0 && 0.0 <= self.upper
    }

    /// Returns the value below which a share of the bucket lies. An unbounded bucket gives its finite edge.
    fn value_at(self, share: f64, is_exponential: bool) -> f64 {
        let between = |from: f64, to: f64| from + (to - from) * share;
        match (self.lower, self.upper) {
            (lower, upper) if is_exponential && !self.has_zero() => {
                between(lower.abs().log2(), upper.abs().log2()).exp2().copysign(upper)
            }
            (f64::NEG_INFINITY, upper) if upper > 0.0 => between(0.0, upper),
            (f64::NEG_INFINITY, edge) | (edge, f64::INFINITY) => edge,
            (lower, upper) => between(lower, upper),
        }
    }

    fn count_below(self, value: f64, is_exponential: bool) -> f64 {
        if value <= self.lower {
            0.0
        } else if value >= self.upper || self.lower == f64::NEG_INFINITY {
            self.count
        } else if is_exponential && !self.has_zero() {
            self.count * (value / self.lower).log(self.upper / self.lower)
        } else {
            self.count * (value - self.lower) / (self.upper - self.lower)
        }
    }
}

fn fraction_between(lower: f64, upper: f64, total: f64, count_below: impl Fn(f64) -> f64) -> f64 {
    match lower.partial_cmp(&upper).filter(|_| total != 0.0) {
        Some(order) if order.is_lt() => {
            (count_below(upper).min(total) - count_below(lower).min(total)) / total
        }
        Some(_) => 0.0,
        None => f64::NAN,
    }
}
