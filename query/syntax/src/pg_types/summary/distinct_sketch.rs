//! HyperLogLog: an estimate of the number of distinct values, by the sketch of Apache DataSketches.

use std::ops::RangeInclusive;

use datasketches::{
    hash::value::raw_bytes,
    hll::{HllSketch, HllType, HllUnion},
};

use super::{
    EncodedSummary, FieldReader, FieldWriter, MergeableState, SummaryType, invalid_argument,
};
use crate::Error;

/// Binary logarithms of the numbers of registers that a sketch can have.
const PRECISIONS: RangeInclusive<u8> = 4..=18;
/// Relative standard error of HyperLogLog, times the root of the number of registers.
const ERROR_FACTOR: f64 = 1.04;
/// Form of the encoded registers.
const REGISTER_FORM: HllType = HllType::Hll6;

/// Result of `hyperloglog`.
#[derive(Clone, Debug)]
pub struct DistinctSketch(HllUnion);

impl DistinctSketch {
    /// Creates a sketch whose number of registers is `size`, rounded up to a power of two.
    pub fn new(size: i32) -> Result<Self, Error> {
        HllUnion::new(precision_of(size)?).map(Self).map_err(invalid_argument)
    }

    /// Fails unless the sketch was created with such a size.
    pub fn check_size(&self, size: i32) -> Result<(), Error> {
        match precision_of(size)? == self.0.lg_max_k() {
            true => Ok(()),
            false => Err(invalid_argument("cannot combine hyperloglogs of different sizes")),
        }
    }

    pub fn add(&mut self, value: &[u8]) {
        self.0.update_value(raw_bytes::from_slice(value));
    }

    /// Returns the estimate from the registers alone. The default one also depends on the order of the values.
    pub fn estimate_count(&self) -> i64 {
        self.0.composite_estimate().round() as i64
    }

    pub fn standard_error(&self) -> f64 {
        ERROR_FACTOR / f64::from(self.size()).sqrt()
    }

    fn size(&self) -> i32 {
        1 << self.0.lg_max_k()
    }
}

impl MergeableState for DistinctSketch {
    fn merge(&mut self, other: Self) -> Result<(), Error> {
        self.check_size(other.size())?;
        self.0.update(&other.0.to_sketch(HllType::Hll8));
        Ok(())
    }

    fn heap_bytes(&self) -> usize {
        self.0.estimated_size()
    }
}

impl EncodedSummary for DistinctSketch {
    const TYPE: SummaryType = SummaryType::DistinctValues;

    fn write(&self, out: &mut FieldWriter) {
        let image = self.0.serialize(REGISTER_FORM);
        out.put_unsigned(image.len() as u64);
        out.0.extend(image);
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let length: usize = fields.take_unsigned()?.try_into().ok()?;
        let image = HllSketch::deserialize(fields.0.split_off(..length)?).ok();
        let image = image.filter(|image| image.target_type() == REGISTER_FORM)?;
        let mut sketch = Self::new(1 << image.lg_config_k()).ok()?;
        sketch.0.update(&image);
        Some(sketch)
    }
}

fn precision_of(size: i32) -> Result<u8, Error> {
    let precision = u32::try_from(size).map(|size| size.next_power_of_two().ilog2() as u8);
    precision.ok().filter(|precision| PRECISIONS.contains(precision)).ok_or_else(|| {
        invalid_argument(format_args!("size {size} of hyperloglog must be between 16 and 262144"))
    })
}
