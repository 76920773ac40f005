//! Native histograms and their arithmetic.
#![expect(clippy::indexing_slicing, reason = "`from_parts` checks indexes against the bounds")]

pub(crate) mod estimate;

use std::{borrow::Cow, collections::BTreeMap};

use crate::{
    Result, bad_data,
    kernel::{
        accumulator::{FloatAccumulator, MergeableAggregate, sum_of},
        window::floats_differ,
    },
};

/// The schema of buckets with explicit bounds.
const CUSTOM_SCHEMA: i32 = -53;
/// Beyond the range of floats in every schema.
const INDEX_MAX: i32 = 1 << 20;

/// A histogram as stored: absolute counts under Prometheus' indexes.
#[derive(Clone, Debug, Default)]
pub struct HistogramParts {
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
    /// 0: unknown, 1: reset, 2: no reset, 3: gauge.
    pub reset_hint: i16,
}

impl HistogramParts {
    fn find_fault(&self) -> Option<&'static str> {
        let is_custom = self.bucket_schema == CUSTOM_SCHEMA;
        let allowed = if is_custom { 0..=self.bounds.len() as i32 } else { -INDEX_MAX..=INDEX_MAX };
        let sides = [
            (&self.negative_indexes, &self.negative_counts),
            (&self.positive_indexes, &self.positive_counts),
        ];
        let has_zero_bucket = self.zero_count != 0.0 || self.zero_threshold != 0.0;
        let mut counts =
            sides.iter().flat_map(|side| side.1).chain([&self.count, &self.zero_count]);
        Some(if !is_custom && !(-4..=8).contains(&self.bucket_schema) {
            "its schema must be -53, or between -4 and 8"
        } else if sides.iter().any(|(indexes, counts)| indexes.len() != counts.len()) {
            "it needs one count for each index"
        } else if !sides.iter().all(|(indexes, _)| indexes.is_sorted_by(|a, b| a < b)) {
            "its indexes must ascend"
        } else if !sides.iter().flat_map(|side| side.0).all(|index| allowed.contains(index)) {
            "an index lies outside its schema or bounds"
        } else if counts.any(|count| *count < 0.0) || !(0.0..).contains(&self.zero_threshold) {
            "its counts and zero threshold must be 0 or more"
        } else if !self.bounds.iter().chain([&f64::INFINITY]).is_sorted_by(|a, b| a < b) {
            "its bounds must ascend and stay below +Inf"
        } else if is_custom && (has_zero_bucket || !self.negative_indexes.is_empty()) {
            "schema -53 has no zero bucket and no negative buckets"
        } else if !is_custom && !self.bounds.is_empty() {
            "only schema -53 has bounds"
        } else if !(0..=3).contains(&self.reset_hint) {
            "its reset hint must be between 0 and 3"
        } else {
            return None;
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResetHint {
    Unknown,
    Reset,
    NoReset,
    Gauge,
}

/// Position of a bucket. The order of keys is the order of values, so `Negative` holds the negated index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum BucketKey {
    Negative(i32),
    Zero,
    Positive(i32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueBucket {
    pub lower: f64,
    pub upper: f64,
    pub count: f64,
}

/// A histogram with exponential or custom buckets.
///
/// - The keys of the buckets ascend strictly and exist in the layout.
/// - No bucket has the count 0.
#[derive(Clone, Debug)]
pub struct NativeHistogram {
    pub(crate) count: f64,
    pub(crate) sum: f64,
    pub(crate) hint: ResetHint,
    layout: BucketLayout,
    buckets: Vec<(BucketKey, f64)>,
}

impl NativeHistogram {
    /// Validates the parts.
    pub fn from_parts(parts: HistogramParts) -> Result<Self> {
        use ResetHint::{Gauge, NoReset, Reset, Unknown};
        if let Some(fault) = parts.find_fault() {
            return bad_data(format!("a native histogram is invalid: {fault}"));
        }
        let negative = parts.negative_indexes.iter().map(|index| BucketKey::Negative(-index));
        let positive = parts.positive_indexes.into_iter().map(BucketKey::Positive);
        let buckets = negative
            .zip(parts.negative_counts)
            .rev()
            .chain([(BucketKey::Zero, parts.zero_count)])
            .chain(positive.zip(parts.positive_counts));
        Ok(Self {
            count: parts.count,
            sum: parts.sum,
            hint: [Unknown, Reset, NoReset, Gauge][parts.reset_hint as usize],
            layout: BucketLayout {
                schema: parts.bucket_schema,
                zero_threshold: parts.zero_threshold,
                bounds: parts.bounds,
            },
            buckets: buckets.filter(|(_, count)| *count != 0.0).collect(),
        })
    }

    pub(crate) fn is_custom(&self) -> bool {
        self.layout.schema == CUSTOM_SCHEMA
    }

    pub(crate) fn bounds(&self) -> &[f64] {
        &self.layout.bounds
    }

    /// Returns the memory, in points of 16 bytes.
    pub(crate) fn weight(&self) -> usize {
        6 + self.buckets.len() + self.layout.bounds.len() / 2
    }

    /// Yields the buckets in the order of their values.
    pub(crate) fn value_buckets(&self) -> impl Iterator<Item = ValueBucket> {
        let threshold = self.layout.zero_threshold;
        self.buckets.iter().map(move |&(key, count)| {
            let (mut inner, outer) = self.layout.magnitudes(key);
            if inner > 0.0 {
                inner = inner.max(threshold);
            }
            match key {
                BucketKey::Negative(_) => ValueBucket { lower: -outer, upper: -inner, count },
                BucketKey::Zero => ValueBucket { lower: -outer, upper: outer, count },
                BucketKey::Positive(_) => ValueBucket { lower: inner, upper: outer, count },
            }
        })
    }

    /// Computes `(added - subtracted) / divisor`, or nothing if exponential and custom buckets meet.
    pub(crate) fn combine(
        added: &[&Self],
        subtracted: Option<&Self>,
        divisor: f64,
    ) -> Option<Self> {
        let terms =
            added.iter().map(|term| (*term, 1.0)).chain(subtracted.map(|term| (term, -1.0)));
        let layout = BucketLayout::common_to(terms.clone().map(|(term, _)| term))?;
        let mut sums = BTreeMap::<_, FloatAccumulator>::new();
        let mut hint = added.first()?.hint;
        for (term, sign) in terms.clone() {
            for (key, count) in term.buckets_in(&layout).iter() {
                MergeableAggregate::Sum.add(sums.entry(*key).or_default(), sign * count);
            }
            if sign < 0.0 || [hint, term.hint].contains(&ResetHint::Gauge) {
                hint = ResetHint::Gauge;
            } else if hint != term.hint {
                hint = ResetHint::Unknown;
            }
        }
        let buckets = sums.into_iter().map(|(key, sum)| (key, sum.divide_sum(divisor)));
        Some(Self {
            count: sum_of(terms.clone().map(|(term, sign)| sign * term.count)).divide_sum(divisor),
            sum: sum_of(terms.map(|(term, sign)| sign * term.sum)).divide_sum(divisor),
            hint,
            layout,
            buckets: buckets.filter(|(_, count)| *count != 0.0).collect(),
        })
    }

    /// Multiplies all counts and the sum by a fraction. A division by zero leaves only the zero bucket.
    pub(crate) fn scale(mut self, factor: f64, divisor: f64) -> Self {
        if !(factor / divisor).is_finite()
            && !self.is_custom()
            && let Err(position) = self.buckets.binary_search_by_key(&BucketKey::Zero, |b| b.0)
        {
            // An empty zero bucket becomes NaN.
            self.buckets.insert(position, (BucketKey::Zero, 0.0));
        }
        let counts = self.buckets.iter_mut().map(|(_, count)| count);
        for value in counts.chain([&mut self.count, &mut self.sum]) {
            *value = *value * factor / divisor;
        }
        self.buckets
            .retain(|(key, count)| *count != 0.0 && (divisor != 0.0 || *key == BucketKey::Zero));
        if factor * divisor < 0.0 {
            self.hint = ResetHint::Gauge;
        }
        self
    }

    /// Returns true if this counter cannot have grown from `before`: a count fell, or the layout became finer.
    ///
    /// The hint `NoReset` proves nothing, since the sample that it refers to may be missing.
    pub(crate) fn is_reset_from(&self, before: &Self) -> bool {
        let Some(common) = BucketLayout::common_to([self, before].into_iter()) else { return true };
        let after = self.buckets_in(&common);
        let count_at =
            |key| after.binary_search_by_key(&key, |b| b.0).map_or(0.0, |at| after[at].1);
        self.hint == ResetHint::Reset
            || self.count < before.count
            || (!self.is_custom() && common != self.layout)
            || before.buckets_in(&common).iter().any(|(key, count)| count_at(*key) < *count)
    }

    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        let mut pairs = self.buckets.iter().zip(&other.buckets);
        floats_differ(self.count, other.count)
            || floats_differ(self.sum, other.sum)
            || self.layout != other.layout
            || self.buckets.len() != other.buckets.len()
            || pairs.any(|(a, b)| a.0 != b.0 || floats_differ(a.1, b.1))
    }

    /// Converts the buckets to a layout that is at least as coarse.
    fn buckets_in(&self, target: &BucketLayout) -> Cow<'_, [(BucketKey, f64)]> {
        if self.layout == *target {
            return Cow::Borrowed(&self.buckets);
        }
        let coarsen = |index: i32| ((index - 1) >> (self.layout.schema - target.schema)) + 1;
        let widens_zero = target.zero_threshold > self.layout.zero_threshold;
        let mut buckets = BTreeMap::new();
        for &(key, count) in &self.buckets {
            let (inner, outer) = self.layout.magnitudes(key);
            let key = match key {
                _ if self.is_custom() => {
                    BucketKey::Positive(target.bounds.partition_point(|bound| *bound < outer) as i32)
                }
                _ if widens_zero && inner < target.zero_threshold => BucketKey::Zero,
                BucketKey::Zero => key,
                BucketKey::Negative(index) => BucketKey::Negative(-coarsen(-index)),
                BucketKey::Positive(index) => BucketKey::Positive(coarsen(index)),
            };
            *buckets.entry(key).or_default() += count;
        }
        buckets.into_iter().collect()
    }
}

#[derive(Clone, Debug, PartialEq)]
struct BucketLayout {
    schema: i32,
    zero_threshold: f64,
    bounds: Vec<f64>,
}

impl BucketLayout {
    /// Finds the finest layout to which all histograms convert without splitting a bucket.
    fn common_to<'a>(all: impl Iterator<Item = &'a NativeHistogram> + Clone) -> Option<Self> {
        let first = all.clone().next()?;
        let mut common = first.layout.clone();
        for other in all.clone().filter(|other| other.layout != first.layout) {
            if other.is_custom() != first.is_custom() {
                return None;
            }
            let Self { schema, zero_threshold, bounds } = &other.layout;
            common.schema = common.schema.min(*schema);
            common.zero_threshold = common.zero_threshold.max(*zero_threshold);
            common
                .bounds
                .retain(|own| bounds.get(bounds.partition_point(|b| b < own)) == Some(own));
        }
        // The buckets of all schemas nest, so each round ends at the edge of a coarser schema.
        loop {
            let threshold = common.zero_threshold;
            let narrower = all.clone().filter(|h| h.layout.zero_threshold < threshold);
            let mut buckets =
                narrower.flat_map(|h| h.buckets.iter().map(|b| h.layout.magnitudes(b.0)));
            match buckets.find(|(inner, outer)| *inner < threshold && threshold < *outer) {
                Some((_, outer)) => common.zero_threshold = outer,
                None => return Some(common),
            }
        }
    }

    /// Returns the edges of a bucket; a negative one is mirrored.
    fn magnitudes(&self, key: BucketKey) -> (f64, f64) {
        match key {
            BucketKey::Zero => (0.0, self.zero_threshold),
            BucketKey::Negative(index) => (self.upper_edge(-index - 1), self.upper_edge(-index)),
            BucketKey::Positive(index) => (self.upper_edge(index - 1), self.upper_edge(index)),
        }
    }

    fn upper_edge(&self, index: i32) -> f64 {
        if self.schema != CUSTOM_SCHEMA {
            let exponent = f64::from(index) * 2_f64.powi(-self.schema);
            // Infinite observations have a bucket of their own, after the last finite one.
            return if exponent == 1024.0 { f64::MAX } else { exponent.exp2() };
        }
        match usize::try_from(index) {
            Err(_) => f64::NEG_INFINITY,
            Ok(index) if index == self.bounds.len() => f64::INFINITY,
            Ok(index) => self.bounds[index],
        }
    }
}
