//! Estimates the number of distinct values in a column with HyperLogLog, for the query planner.
//!
//! Each register keeps the greatest number of leading zeros among the hashes assigned to it. With 256 registers the
//! error is about 6.5 %; while many registers are empty, linear counting is more accurate. The sketches of parts can be
//! merged into the sketch of the whole. Stored sketches depend on the hash function, so it must never change.

use arrow::{
    array::{Array, ArrowPrimitiveType, AsArray},
    datatypes::{
        DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type,
        Int64Type, TimestampMicrosecondType,
    },
};
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{CodecError, Reader, put_sized};

/// Number of hash bits that select the register.
const INDEX_BITS: u32 = 8;
const REGISTERS: usize = 1 << INDEX_BITS;
/// Greatest value of a register: all remaining bits are zero.
const REGISTER_MAX: u8 = (u64::BITS - INDEX_BITS + 1) as u8;
/// Corrects the bias of the harmonic mean for 256 registers.
const ALPHA: f64 = 0.7213 / (1.0 + 1.079 / REGISTERS as f64);

/// A HyperLogLog sketch of a column's values.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Sketch([u8; REGISTERS]);

impl Default for Sketch {
    fn default() -> Self {
        Self([0; REGISTERS])
    }
}

impl std::fmt::Debug for Sketch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sketch(about {})", self.estimate())
    }
}

impl Sketch {
    /// Creates the sketch of the values with these hashes.
    pub(super) fn of(hashes: &[u64]) -> Self {
        let mut sketch = Self::default();
        hashes.iter().for_each(|hash| sketch.add_hash(*hash));
        sketch
    }

    fn add_hash(&mut self, hash: u64) {
        let register = (hash >> (u64::BITS - INDEX_BITS)) as usize;
        let zeros = (hash << INDEX_BITS).leading_zeros().min(u64::BITS - INDEX_BITS) as u8 + 1;
        if let Some(register) = self.0.get_mut(register) {
            *register = zeros.max(*register);
        }
    }

    /// Merges another sketch into this one.
    pub(crate) fn merge(&mut self, other: &Self) {
        for (register, other) in self.0.iter_mut().zip(other.0) {
            *register = other.max(*register);
        }
    }

    /// Estimates the number of distinct values.
    pub(crate) fn estimate(&self) -> u64 {
        let registers = REGISTERS as f64;
        let empty = self.0.iter().filter(|register| **register == 0).count();
        let sum: f64 = self.0.iter().map(|register| (-f64::from(*register)).exp2()).sum();
        let raw = ALPHA * registers * registers / sum;
        let estimate = match empty {
            1.. if raw <= 2.5 * registers => registers * (registers / empty as f64).ln(),
            _ => raw,
        };
        estimate.round() as u64
    }

    /// Appends the registers, or an empty list if none is set.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        match self.0.iter().all(|register| *register == 0) {
            true => put_sized(out, &[]),
            false => put_sized(out, &self.0),
        }
    }

    /// Reads what [`Sketch::put`] wrote.
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let bytes = reader.sized()?;
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let registers = <[u8; REGISTERS]>::try_from(bytes).ok();
        registers
            .filter(|registers| registers.iter().all(|register| *register <= REGISTER_MAX))
            .map(Self)
            .ok_or(CodecError::Wrong("a sketch is out of range"))
    }
}

/// Returns the hashes of an array's values, without booleans, nulls, and values that equal the one before them.
pub(super) fn hashes_of(array: &dyn Array) -> Vec<u64> {
    match array.data_type() {
        DataType::Int16 => hashes_of_numbers::<Int16Type>(array, i64::from),
        DataType::Int32 => hashes_of_numbers::<Int32Type>(array, i64::from),
        DataType::Date32 => hashes_of_numbers::<Date32Type>(array, i64::from),
        DataType::Int64 => hashes_of_numbers::<Int64Type>(array, |value| value),
        DataType::Timestamp(..) => {
            hashes_of_numbers::<TimestampMicrosecondType>(array, |value| value)
        }
        // Folds the upper half onto the lower one.
        DataType::Decimal128(..) => hashes_of_numbers::<Decimal128Type>(array, |value| {
            (value as i64) ^ ((value >> 64) as i64).rotate_left(32)
        }),
        DataType::Float32 => hashes_of_numbers::<Float32Type>(array, |value| bits(value.into())),
        DataType::Float64 => hashes_of_numbers::<Float64Type>(array, bits),
        DataType::Utf8 => {
            let texts = array.as_string::<i32>().iter().flatten();
            hashes_of_runs(texts.map(str::as_bytes), hash_of_bytes)
        }
        DataType::Binary => {
            hashes_of_runs(array.as_binary::<i32>().iter().flatten(), hash_of_bytes)
        }
        _ => Vec::new(),
    }
}

fn hashes_of_numbers<T: ArrowPrimitiveType>(
    array: &dyn Array,
    number: impl Fn(T::Native) -> i64,
) -> Vec<u64> {
    let array = array.as_primitive::<T>();
    match array.null_count() {
        0 => hashes_of_runs(array.values().iter().copied().map(number), hash_of_number),
        _ => hashes_of_runs(array.iter().flatten().map(number), hash_of_number),
    }
}

/// Hashes the first value of each run: neighboring rows are often equal.
fn hashes_of_runs<T: Copy + PartialEq>(
    values: impl Iterator<Item = T>,
    hash: impl Fn(T) -> u64,
) -> Vec<u64> {
    let mut last = None;
    values.filter(|value| last.replace(*value) != Some(*value)).map(hash).collect()
}

pub(super) fn hash_of_number(number: i64) -> u64 {
    xxh3_64(&number.to_le_bytes())
}

pub(super) fn hash_of_bytes(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// Returns the bits of a float, identical for all values that compare as equal.
fn bits(value: f64) -> i64 {
    let value = if value.is_nan() { f64::NAN } else { value + 0.0 };
    value.to_bits().cast_signed()
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, Int64Array, StringArray};

    use super::*;

    fn sketch(array: &dyn Array) -> Sketch {
        Sketch::of(&hashes_of(array))
    }

    #[test]
    fn estimates_are_near() {
        for distinct in [0i64, 1, 2, 10, 100, 1000, 10_000, 100_000] {
            let numbers = Int64Array::from_iter_values((0..distinct * 2).map(|i| i % distinct));
            let near = |estimate: u64| {
                let off = estimate.abs_diff(distinct as u64) as f64;
                assert!(off <= 0.2 * distinct as f64, "{estimate} of {distinct}");
            };
            near(sketch(&numbers).estimate());
            let texts: StringArray = (0..distinct).map(|i| Some(format!("host_{i}"))).collect();
            near(sketch(&texts).estimate());
        }
    }

    #[test]
    fn sketches_of_parts_are_the_sketch_of_the_whole() {
        let whole = Int64Array::from_iter_values(0..5000);
        let mut merged = sketch(&whole.slice(0, 3000));
        merged.merge(&sketch(&whole.slice(2000, 3000)));
        assert_eq!(merged, sketch(&whole));
        let mut out = Vec::new();
        merged.put(&mut out);
        assert_eq!(Sketch::read(&mut Reader::new(&out)), Ok(merged));
        assert!(Sketch::read(&mut Reader::new(&[3, 1, 1, 1])).is_err());
        assert_eq!(Sketch::read(&mut Reader::new(&[0])), Ok(Sketch::default()));
    }

    #[test]
    fn equal_floats_count_once() {
        let other = f64::from_bits(0xfff8_0000_0000_0001);
        let floats = Float64Array::from(vec![0.0, -0.0, f64::NAN, other, 1.0]);
        assert_eq!(sketch(&floats).estimate(), 3);
    }
}
