//! Encodes floats: as scaled integers if they have few decimal digits, else as their bits.
//!
//! ```text
//! scaled  exponent u8 | exceptions u16 | position u16 per exception | bits u32 or u64 per exception | integers
//! bits    integers
//! cold    output of pco for the floats
//! ```
//!
//! A float counts as decimal if an integer divided by a power of ten gives exactly its bits. A few other values, such
//! as NaN, infinities and -0, are stored as exceptions. The encoder checks each value with the same division that the
//! decoder uses, so the encoding is lossless.

use super::{
    CodecError,
    bytes::Reader,
    cold,
    ints::{self, Plan},
    row_mask::RowMask,
};

/// The powers of ten that are tried. Values with more decimal digits than these are noise, not decimals.
const POWERS: [f64; 13] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12];
/// At most one value in this many may be an exception; each takes about ten bytes.
const VALUES_PER_EXCEPTION: usize = 64;
/// Adding this to a float of less than 51 bits rounds it to an integer in the low bits of the sum.
const ROUNDER: f64 = (3u64 << 51) as f64;

/// A float of 32 or 64 bits.
pub(crate) trait Real: pco::data_types::Number + Copy + Default {
    /// Size of the float in bytes.
    const BYTES: usize;
    /// Returns the bits; the upper ones are zero for a 32-bit float.
    fn bits(self) -> u64;
    /// Restores a float from the result of [`Real::bits`].
    fn from_bits(bits: u64) -> Self;
    /// Converts to `f64`.
    fn widen(self) -> f64;
    /// Converts from `f64`, rounding to the nearest value.
    fn narrow(value: f64) -> Self;
}

impl Real for f64 {
    const BYTES: usize = 8;

    fn bits(self) -> u64 {
        self.to_bits()
    }

    fn from_bits(bits: u64) -> Self {
        Self::from_bits(bits)
    }

    fn widen(self) -> f64 {
        self
    }

    fn narrow(value: f64) -> Self {
        value
    }
}

impl Real for f32 {
    const BYTES: usize = 4;

    fn bits(self) -> u64 {
        self.to_bits().into()
    }

    fn from_bits(bits: u64) -> Self {
        Self::from_bits(bits as u32)
    }

    fn widen(self) -> f64 {
        self.into()
    }

    fn narrow(value: f64) -> Self {
        value as Self
    }
}

/// Converts a scaled integer back to a float. Encoder and decoder must compute exactly the same, so both call this.
#[inline]
fn unscale<R: Real>(scaled: i64, power: f64) -> R {
    R::narrow(scaled as f64 / power)
}

/// Floats as scaled integers.
#[derive(Debug)]
pub(crate) struct Scaled {
    exponent: u8,
    integers: Vec<i64>,
    /// Positions and bits of the values that are not decimal.
    exceptions: Vec<(u16, u64)>,
}

impl Scaled {
    /// Scales the values by the smallest power of ten that fits nearly all of them; `None` if no power does.
    pub(crate) fn new<R: Real>(values: &[R]) -> Option<Self> {
        (0u8..).zip(POWERS).find_map(|(exponent, power)| Self::at(values, exponent, power))
    }

    fn at<R: Real>(values: &[R], exponent: u8, power: f64) -> Option<Self> {
        let exceptions_max = values.len() / VALUES_PER_EXCEPTION + 1;
        let mut exceptions = Vec::new();
        let mut integers: Vec<i64> = Vec::with_capacity(values.len());
        for (position, value) in (0u16..=u16::MAX).zip(values) {
            let rounded = (value.widen() * power + ROUNDER).to_bits();
            let scaled = rounded.wrapping_sub(ROUNDER.to_bits()).cast_signed();
            if unscale::<R>(scaled, power).bits() == value.bits() {
                integers.push(scaled);
                continue;
            }
            if exceptions.len() == exceptions_max {
                return None;
            }
            exceptions.push((position, value.bits()));
            // Any integer may take the place of an exception; repeating the previous one compresses best.
            integers.push(integers.last().copied().unwrap_or(0));
        }
        let whole = integers.len() == values.len();
        whole.then_some(Self { exponent, integers, exceptions })
    }

    /// Returns the best plan for encoding the integers.
    pub(crate) fn plan(&self) -> Plan {
        Plan::best(&self.integers)
    }

    /// Appends the encoded form. `put` appends the integers, and its result is returned.
    pub(crate) fn put_with<R: Real>(
        &self,
        out: &mut Vec<u8>,
        put: impl FnOnce(&[i64], &mut Vec<u8>) -> bool,
    ) -> bool {
        out.push(self.exponent);
        out.extend_from_slice(&(self.exceptions.len() as u16).to_le_bytes());
        for (position, _) in &self.exceptions {
            out.extend_from_slice(&position.to_le_bytes());
        }
        for (_, bits) in &self.exceptions {
            out.extend(bits.to_le_bytes().iter().take(R::BYTES));
        }
        put(&self.integers, out)
    }
}

/// Appends floats compressed by pco. Returns false and appends nothing unless all bits can be restored.
pub(crate) fn put_cold<R: Real>(values: &[R], out: &mut Vec<u8>) -> bool {
    let Some(bytes) = cold::compress_floats(values) else { return false };
    let exact = cold::decompress::<R>(&bytes, values.len()).is_ok_and(|back| {
        back.iter().map(|value| value.bits()).eq(values.iter().map(|value| value.bits()))
    });
    if exact {
        out.extend_from_slice(&bytes);
    }
    exact
}

/// Reads `count` floats that [`put_cold`] wrote, up to the end of the input.
pub(crate) fn decode_cold<R: Real>(
    reader: &mut Reader<'_>,
    count: usize,
) -> Result<Vec<R>, CodecError> {
    let bytes = reader.rest();
    cold::decompress(reader.take(bytes.len())?, count)
}

/// Reads the selected ones of the floats that [`Scaled`] wrote.
pub(super) fn decode_scaled<R: Real>(
    reader: &mut Reader<'_>,
    mask: &RowMask,
) -> Result<Vec<R>, CodecError> {
    let id = reader.u8()?;
    let unknown = CodecError::Unknown { what: "exponent of floats", id };
    let power = *POWERS.get(usize::from(id)).ok_or(unknown)?;
    let exceptions = usize::from(reader.u16()?);
    let positions = reader.take(exceptions * size_of::<u16>())?.as_chunks::<2>().0;
    let bits = reader.take(exceptions * R::BYTES)?.chunks_exact(R::BYTES);
    let mut values: Vec<R> = match id {
        // Skips the division by one to save time.
        0 => ints::decode_as(reader, mask, |whole| R::narrow(whole as f64))?,
        _ => ints::decode_as(reader, mask, |scaled| unscale(scaled, power))?,
    };
    for (position, bytes) in positions.iter().zip(bits) {
        let row = usize::from(u16::from_le_bytes(*position));
        if row >= mask.rows() {
            return Err(CodecError::Wrong("the position of an exception is out of range"));
        }
        if let Some(at) = mask.position_of(row) {
            let value = values.get_mut(at).expect("each selected row has a value");
            let bits = bytes.iter().rev().fold(0, |all, byte| all << 8 | u64::from(*byte));
            *value = R::from_bits(bits);
        }
    }
    Ok(values)
}

/// Returns the bits of floats as integers.
pub(crate) fn to_bits<R: Real>(values: &[R]) -> Vec<i64> {
    values.iter().map(|value| value.bits().cast_signed()).collect()
}

/// Reads the selected ones of the floats that are stored as their bits.
pub(super) fn decode_bits<R: Real>(
    reader: &mut Reader<'_>,
    mask: &RowMask,
) -> Result<Vec<R>, CodecError> {
    ints::decode_as(reader, mask, |bits| R::from_bits(bits.cast_unsigned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::ints::Layout, *};

    fn bits_of<R: Real>(values: &[R]) -> Vec<u64> {
        values.iter().map(|value| value.bits()).collect()
    }

    /// Round-trips the values in both encodings. Returns the size of the scaled form, if it exists.
    fn round_trip<R: Real>(values: &[R]) -> Option<usize> {
        let all = RowMask::all(values.len());
        let mut out = Vec::new();
        Plan::of_values(&to_bits(values)).put(Layout::Bytes, &mut out);
        let back = decode_bits::<R>(&mut Reader::new(&out), &all).expect("decodes");
        assert_eq!(bits_of(&back), bits_of(values));
        let mut out = Vec::new();
        if put_cold(values, &mut out) {
            let back = decode_cold::<R>(&mut Reader::new(&out), values.len()).expect("decodes");
            assert_eq!(bits_of(&back), bits_of(values));
        }
        let scaled = Scaled::new(values)?;
        let mut out = Vec::new();
        assert!(scaled.put_with::<R>(&mut out, |values, out| {
            Plan::best(values).put(Layout::Packed, out);
            true
        }));
        let mut reader = Reader::new(&out);
        let back = decode_scaled::<R>(&mut reader, &all).expect("decodes");
        assert_eq!(bits_of(&back), bits_of(values));
        assert_eq!(reader.finish(), Ok(()));
        let odd = RowMask::of(&(0..values.len()).map(|row| row % 2 == 1).collect());
        let back = decode_scaled::<R>(&mut Reader::new(&out), &odd).expect("decodes");
        assert_eq!(bits_of(&back), Vec::from_iter(bits_of(values).into_iter().skip(1).step_by(2)));
        Some(out.len())
    }

    proptest! {
        #[test]
        fn all_bits_survive(bits in proptest::collection::vec(any::<u64>(), 0..200)) {
            round_trip::<f64>(&bits.iter().map(|bits| f64::from_bits(*bits)).collect::<Vec<_>>());
            round_trip::<f32>(&bits.iter().map(|bits| f32::from_bits(*bits as u32)).collect::<Vec<_>>());
        }

        #[test]
        fn decimals_are_scaled(cents in proptest::collection::vec(-1_000_000i32..1_000_000, 1..300)) {
            let doubles: Vec<f64> = cents.iter().map(|cents| f64::from(*cents) / 100.0).collect();
            prop_assert!(round_trip(&doubles).is_some());
            let floats: Vec<f32> = cents.iter().map(|cents| (f64::from(*cents) / 100.0) as f32).collect();
            prop_assert!(round_trip(&floats).is_some());
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes: Vec<u8>, count in 0usize..300) {
            let _ = decode_scaled::<f64>(&mut Reader::new(&bytes), &RowMask::all(count));
            let _ = decode_scaled::<f32>(&mut Reader::new(&bytes), &RowMask::all(count));
            let _ = decode_cold::<f64>(&mut Reader::new(&bytes), count);
        }
    }

    #[test]
    fn values_that_are_no_decimals_are_exceptions() {
        let mut values: Vec<f64> = (0..1000).map(|i| f64::from(i) / 10.0).collect();
        let special = [f64::NAN, -0.0, f64::INFINITY, f64::NEG_INFINITY, f64::MIN_POSITIVE, 1e300];
        for (i, special) in special.into_iter().enumerate() {
            values[i * 100 + 5] = special;
        }
        values[999] = f64::from_bits(0xfff8_dead_beef_0001);
        assert!(round_trip(&values).is_some_and(|bytes| bytes < 300));
        let noise: Vec<f64> = (1..1000).map(|i| f64::from(i).sqrt()).collect();
        assert_eq!(round_trip(&noise), None);
    }
}
