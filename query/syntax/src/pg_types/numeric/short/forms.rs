//! Short numerics from and to floats, and the [binary forms](super::super::wire) and [stored form](super::super::compact) of numerics.

use super::{ShortNumeric, append_zeros, power};
use crate::pg_types::numeric::{
    conversion::{FLOAT8_DIGITS, exact_float},
    wire::{CHUNK, GROUP, GROUP_DIGITS, KEY_NEGATIVE, KEY_POSITIVE, KEY_ZERO, NEGATIVE, POSITIVE},
};

/// Number of digits to base 10000 in 128 bits.
const GROUPS_MAX: usize = 8;
/// One in each of them.
const EACH_GROUP: u128 = u128::MAX / u16::MAX as u128;
/// The floats that are converted. With 15 digits, their scale is from 0 to 19.
const FLOATS: std::ops::Range<f64> = 1e-4..1e15;

/// The digits of a number to base 10000, without zeros at both ends.
struct DigitGroups {
    /// The first one is in the highest bits, and zeros follow the last one.
    digits: u128,
    count: usize,
    /// Exponent of the first one.
    weight: i16,
}

impl ShortNumeric {
    /// Room that the binary form or the key of most values needs, in bytes.
    pub const USUAL_BYTES: usize = 16;

    /// Reads PostgreSQL's binary form, which must be valid.
    #[inline(always)]
    #[must_use]
    pub fn from_wire(bytes: &[u8]) -> Option<Self> {
        let [_, weight, sign, scale, digits @ ..] = bytes.as_chunks::<2>().0 else { return None };
        let (sign, scale) = (u16::from_be_bytes(*sign), u16::from_be_bytes(*scale));
        if !matches!(sign, POSITIVE | NEGATIVE) || digits.len() > GROUPS_MAX {
            return None;
        }
        let value = |digit: &[u8; 2]| u16::from_be_bytes(*digit);
        let Some((last, others)) = digits.split_last() else { return Self::new(0, scale.into()) };
        let add = |number, digit| number * i128::from(GROUP) + i128::from(value(digit));
        let others = others.iter().fold(0, add);
        // Decimal places of the last digit. Up to three of them lie beyond the scale.
        let places = (digits.len() as i32 - 1 - i32::from(i16::from_be_bytes(*weight)))
            * GROUP_DIGITS.cast_signed();
        let magnitude = match i32::from(scale) - places {
            -1 => others * 1000 + i128::from(value(last) / 10),
            -2 => others * 100 + i128::from(value(last) / 100),
            -3 => others * 10 + i128::from(value(last) / 1000),
            zeros => append_zeros(add(others, last), u32::try_from(zeros).ok()?)?,
        };
        Self::new(if sign == NEGATIVE { -magnitude } else { magnitude }, scale.into())
    }

    /// Appends PostgreSQL's binary form.
    #[inline(always)]
    pub fn write_wire(self, out: &mut Vec<u8>) {
        let DigitGroups { digits, count, weight } = self.groups();
        let sign = if self.0 < 0 { NEGATIVE } else { POSITIVE };
        let words = [count as u16, weight.cast_unsigned(), sign, self.scale() as u16];
        let header = words.iter().fold(0, |header, word| header << u16::BITS | u64::from(*word));
        out.extend_from_slice(&header.to_be_bytes());
        append_groups(out, digits, count);
    }

    /// Appends the [key](super::Numeric::key).
    #[inline(always)]
    pub fn write_key(self, out: &mut Vec<u8>) {
        let DigitGroups { digits, count, weight } = self.groups();
        if count == 0 {
            return out.push(KEY_ZERO);
        }
        let (kind, mask) = if self.0 < 0 { (KEY_NEGATIVE, u128::MAX) } else { (KEY_POSITIVE, 0) };
        let [high, low] = ((weight ^ i16::MIN).cast_unsigned() ^ mask as u16).to_be_bytes();
        out.extend_from_slice(&[kind, high, low]);
        append_groups(out, (digits + EACH_GROUP) ^ mask, count);
        out.extend_from_slice(&[mask as u8; 2]);
    }

    #[inline(always)]
    fn groups(self) -> DigitGroups {
        // Digits to base 10000 do not cross the decimal point, so the last one may have to be filled up.
        let missing = self.scale().wrapping_neg() % GROUP_DIGITS;
        let filled = self.unscaled().unsigned_abs() * power(missing).unwrap_or(1).unsigned_abs();
        let all = match filled < CHUNK {
            true => four_groups(filled as u64),
            false => {
                four_groups((filled / CHUNK) as u64) << u64::BITS
                    | four_groups((filled % CHUNK) as u64)
            }
        };
        if all == 0 {
            return DigitGroups { digits: 0, count: 0, weight: 0 };
        }
        let (before, after) = (all.leading_zeros() / u16::BITS, all.trailing_zeros() / u16::BITS);
        DigitGroups {
            digits: all << (before * u16::BITS),
            count: GROUPS_MAX - (before + after) as usize,
            weight: GROUPS_MAX as i16 - 1 - (before + self.scale().div_ceil(GROUP_DIGITS)) as i16,
        }
    }

    /// Reads the form of chunk stores.
    #[inline]
    #[must_use]
    pub fn from_compact(bytes: &[u8]) -> Option<Self> {
        let [scale, first, rest @ ..] = bytes else { return None };
        if rest.len() >= size_of::<i128>() {
            return None;
        }
        let append = |number: i128, byte: &u8| number << u8::BITS | i128::from(*byte);
        Self::new(rest.iter().fold(first.cast_signed().into(), append), (*scale).into())
    }

    /// See [`Numeric::from_f64`](super::Numeric::from_f64).
    #[inline]
    #[must_use]
    pub fn from_f64(value: f64) -> Option<Self> {
        if !FLOATS.contains(&value.abs()) {
            return (value == 0.0).then(Self::default);
        }
        // The value is `mantissa / 2^shift`.
        let (bits, fraction_bits) = (value.abs().to_bits(), f64::MANTISSA_DIGITS - 1);
        let mantissa = u128::from(bits & ((1 << fraction_bits) - 1) | 1 << fraction_bits);
        let exponent = (bits >> fraction_bits) as i32 - (f64::MAX_EXP - 1);
        let shift = (fraction_bits.cast_signed() - exponent).unsigned_abs();
        // 1233 / 4096 is the logarithm of 2. The estimate is right, or gives one digit too many.
        let mut scale = u32::try_from(FLOAT8_DIGITS as i32 - 1 - ((exponent * 1233) >> 12)).ok()?;
        let mut scaled = mantissa * power(scale)?.unsigned_abs();
        if scaled >> shift >= power(FLOAT8_DIGITS as u32)?.unsigned_abs() {
            scale = scale.checked_sub(1)?;
            scaled = mantissa * power(scale)?.unsigned_abs();
        }
        // Halves are rounded to the even number.
        let mut number =
            ((scaled + (1 << (shift - 1)) - 1 + (scaled >> shift & 1)) >> shift) as i64;
        for (zeros, unit) in [(8, 100_000_000), (4, 10_000), (2, 100), (1, 10)] {
            if scale >= zeros && number % unit == 0 {
                (number, scale) = (number / unit, scale - zeros);
            }
        }
        Self::new(if value < 0.0 { -number } else { number }.into(), scale)
    }

    /// See [`Numeric::to_f64`](super::Numeric::to_f64).
    #[inline]
    #[must_use]
    pub fn to_f64(self) -> Option<f64> {
        exact_float(self.unscaled(), self.scale()).or_else(|| {
            // Dividing by 10 is dividing by 5 and by 2. The quotient keeps over 60 bits, and its last one tells of a remainder.
            let divisor = u128::from(5_u64.checked_pow(self.scale())?);
            let shift = self.unscaled().unsigned_abs().leading_zeros();
            let dividend = self.unscaled().unsigned_abs().checked_shl(shift)?;
            let quotient = dividend / divisor;
            let bits = quotient | u128::from(quotient * divisor != dividend);
            let exponent = (f64::MAX_EXP - 1).unsigned_abs() - shift - self.scale();
            let magnitude =
                bits as f64 * f64::from_bits(u64::from(exponent) << (f64::MANTISSA_DIGITS - 1));
            Some(if self.0 < 0 { -magnitude } else { magnitude })
        })
    }
}

/// Returns the digits to base 10000 of a number below [`CHUNK`], in 16 bits each.
#[inline]
fn four_groups(number: u64) -> u128 {
    let group = u32::from(GROUP);
    let two =
        |half: u64| u64::from(half as u32 / group) << u16::BITS | u64::from(half as u32 % group);
    let half = u64::from(group * group);
    (two(number / half) << u32::BITS | two(number % half)).into()
}

/// Appends the first digits. Copying all and cutting the rest is faster than a copy of varying length.
#[inline]
fn append_groups(out: &mut Vec<u8>, digits: u128, count: usize) {
    let end = out.len() + count * size_of::<u16>();
    out.extend_from_slice(&digits.to_be_bytes());
    out.truncate(end);
}
