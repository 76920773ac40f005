//! UDDSketch (Epicoco et al., 2020): percentiles with a bounded relative error.
//!
//! Bucket `i` counts the values whose magnitude is in `(γ^(i-1), γ^i]`, where `γ = (1 + error) / (1 - error)`. If there are
//! too many buckets, all collapse in pairs, which squares γ.
//!
//! The sketch of the crate `datasketches` does not fit: its format is declared experimental, and it hides the buckets from
//! which ranks and the Toolkit's estimates follow.

use std::collections::BTreeMap;

use super::{
    EncodedSummary, FieldReader, FieldWriter, MergeableState, SummaryType, add_counts,
    invalid_argument,
};
use crate::Error;

/// Least error that a sketch can start with.
const ERROR_MIN: f64 = 1e-12;
/// Error from which buckets no longer collapse, since γ would soon be infinite.
const COLLAPSE_ERROR_MAX: f64 = 0.999_99;
/// Bound for the indexes of all floats at [`ERROR_MIN`].
const INDEX_MAX: u64 = 1 << 50;
/// Estimated memory of a bucket in its map.
const BUCKET_BYTES: usize = 48;

/// A sketch.
///
/// - `count` is the sum of the buckets' counts, all of which are positive. An encoded sketch has at least one bucket.
/// - The buckets depend only on the values, not on the order of additions and merges.
#[derive(Clone, Debug)]
pub struct PercentileSketch {
    buckets_max: usize,
    first_error: f64,
    /// Logarithm of γ before any collapse.
    first_log_gamma: f64,
    collapses: u32,
    buckets: BTreeMap<BucketKey, i64>,
    pub count: i64,
    pub sum: f64,
}

/// Identifies a bucket. Keys have the order of the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BucketKey {
    /// The sign of finite values; ±2 for the infinities, and 3 for NaN.
    class: i64,
    /// The index times the sign; 0 for zero and values that are not finite.
    position: i64,
}

impl BucketKey {
    /// Returns the key after a number of collapses, each of which halves the index and rounds up.
    const fn collapsed(self, times: u32) -> Self {
        let index = -(-(self.position * self.class) >> times);
        Self { position: index * self.class, ..self }
    }

    const fn is_valid(self) -> bool {
        match self.class {
            -1 | 1 => self.position.unsigned_abs() <= INDEX_MAX,
            -2 | 0 | 2 | 3 => self.position == 0,
            _ => false,
        }
    }
}

impl PercentileSketch {
    pub fn new(size: i32, error: f64) -> Result<Self, Error> {
        let Ok(buckets_max @ 1..) = usize::try_from(size) else {
            return Err(invalid_argument(format_args!(
                "size {size} of uddsketch must be positive"
            )));
        };
        if !(ERROR_MIN..1.0).contains(&error) {
            return Err(invalid_argument(format_args!(
                "max_error {error} of uddsketch must be at least {ERROR_MIN:e} and less than 1"
            )));
        }
        Ok(Self {
            buckets_max,
            first_error: error,
            first_log_gamma: gamma(error).ln(),
            collapses: 0,
            buckets: BTreeMap::new(),
            count: 0,
            sum: 0.0,
        })
    }

    /// Fails unless the sketch was created with these arguments.
    pub fn check_arguments(&self, size: i32, error: f64) -> Result<(), Error> {
        match usize::try_from(size) == Ok(self.buckets_max) && error == self.first_error {
            true => Ok(()),
            false => {
                Err(invalid_argument("cannot combine uddsketches that differ in size or max_error"))
            }
        }
    }

    pub fn add(&mut self, value: f64) {
        *self.buckets.entry(self.key_of(value)).or_default() += 1;
        self.count += 1;
        self.sum += value;
        self.shrink_to_size();
    }

    /// Returns the greatest relative error of a percentile.
    pub fn error(&self) -> f64 {
        (0..self.collapses).fold(self.first_error, |error, _| 2.0 * error / (1.0 + error * error))
    }

    /// Estimates the value below which this fraction of the values lies.
    pub fn estimate_percentile(&self, fraction: f64) -> Result<f64, Error> {
        if !(0.0..=1.0).contains(&fraction) {
            let message = format_args!("percentile value {fraction} is not between 0 and 1");
            return Err(Error::of("22003", message));
        }
        let below = ((self.count as f64 * fraction) as i64).min(self.count - 1);
        let mut seen = 0;
        let found = self.buckets.iter().find(|(_, count)| {
            seen += **count;
            seen > below
        });
        let (key, _) = found.expect("the buckets hold all values");
        let error = self.error();
        let sign = key.class.signum() as f64;
        Ok(match key.class {
            0 => 0.0,
            -1 | 1 => {
                let lower = gamma(error).powf((key.position * key.class - 1) as f64);
                sign * (lower * (1.0 + error)).min(f64::MAX)
            }
            -2 | 2 => sign * f64::INFINITY,
            _ => f64::NAN,
        })
    }

    /// Estimates the fraction of the values below this one. Its own bucket counts half.
    pub fn estimate_rank(&self, value: f64) -> f64 {
        let key = self.key_of(value);
        let below: i64 = self.buckets.range(..key).map(|(_, count)| count).sum();
        let beside = self.buckets.get(&key).map_or(0.0, |count| *count as f64);
        (below as f64 + beside / 2.0) / self.count as f64
    }

    fn key_of(&self, value: f64) -> BucketKey {
        let sign = value.signum() as i64;
        let (class, index) = match value.abs() {
            0.0 => (0, 0),
            f64::INFINITY => (2 * sign, 0),
            magnitude if magnitude.is_nan() => (3, 0),
            magnitude => (sign, (magnitude.ln() / self.first_log_gamma).ceil() as i64),
        };
        BucketKey { class, position: index * class }.collapsed(self.collapses)
    }

    fn shrink_to_size(&mut self) {
        while self.buckets.len() > self.buckets_max && self.error() < COLLAPSE_ERROR_MAX {
            self.collapse_buckets();
        }
    }

    fn collapse_buckets(&mut self) {
        self.collapses += 1;
        let finer = std::mem::take(&mut self.buckets);
        self.add_buckets(finer, 1);
    }

    fn add_buckets(&mut self, buckets: BTreeMap<BucketKey, i64>, collapses: u32) {
        for (key, count) in buckets {
            *self.buckets.entry(key.collapsed(collapses)).or_default() += count;
        }
    }
}

impl MergeableState for PercentileSketch {
    fn merge(&mut self, other: Self) -> Result<(), Error> {
        self.check_arguments(other.buckets_max as i32, other.first_error)?;
        self.count = add_counts(self.count, other.count)?;
        self.sum += other.sum;
        while self.collapses < other.collapses {
            self.collapse_buckets();
        }
        self.add_buckets(other.buckets, self.collapses - other.collapses);
        self.shrink_to_size();
        Ok(())
    }

    fn heap_bytes(&self) -> usize {
        self.buckets.len() * BUCKET_BYTES
    }
}

impl EncodedSummary for PercentileSketch {
    const TYPE: SummaryType = SummaryType::Percentiles;

    fn write(&self, out: &mut FieldWriter) {
        out.put_unsigned(self.buckets_max as u64);
        out.put_float(self.first_error);
        out.put_unsigned(self.collapses.into());
        out.put_float(self.sum);
        out.put_unsigned(self.buckets.len() as u64);
        let mut position = 0;
        for (key, count) in &self.buckets {
            out.put_signed(key.class);
            out.put_signed(key.position - position);
            out.put_count(*count);
            position = key.position;
        }
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let size = fields.take_unsigned()?.try_into().ok()?;
        let mut sketch = Self::new(size, fields.take_float()?).ok()?;
        for _ in 0..fields.take_unsigned()? {
            (sketch.error() < COLLAPSE_ERROR_MAX).then(|| sketch.collapses += 1)?;
        }
        sketch.sum = fields.take_float()?;
        let mut last = BucketKey { class: i64::MIN, position: 0 };
        for _ in 0..fields.take_unsigned()? {
            let class = fields.take_signed()?;
            let key =
                BucketKey { class, position: last.position.checked_add(fields.take_signed()?)? };
            let count = fields.take_count()?;
            if count == 0 || key <= last || !key.is_valid() {
                return None;
            }
            sketch.count = sketch.count.checked_add(count)?;
            sketch.buckets.insert(key, count);
            last = key;
        }
        (sketch.count > 0).then_some(sketch)
    }
}

fn gamma(error: f64) -> f64 {
    (1.0 + error) / (1.0 - error)
}
