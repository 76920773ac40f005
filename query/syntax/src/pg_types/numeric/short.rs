//! Numerics of up to 28 digits as plain integers, for computing with whole columns.
//!
//! Each operation gives the digits and the scale that [`Numeric`] gives, or `None`: if the result is not short, or is an error.
//! The caller then computes with [`Numeric`].

mod forms;

use std::cmp::Ordering;

use super::{
    Numeric, NumericKind,
    decimal::{Decimal, GROUP_DIGITS, SIGNIFICANT_DIGITS_MIN},
    wide_integer::{POWERS, Rounding, WideInteger},
};

/// Bits of the unscaled number without its sign. It then has at most eight digits to base 10000, whatever its scale.
const MAGNITUDE_BITS: u32 = 96;
const SCALE_MAX: u32 = 38;

/// A finite numeric: its unscaled number, followed by eight bits with its scale. The default is zero.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShortNumeric(i128);

impl From<i64> for ShortNumeric {
    #[inline]
    fn from(value: i64) -> Self {
        Self(i128::from(value) << u8::BITS)
    }
}

impl From<ShortNumeric> for Numeric {
    #[inline]
    fn from(value: ShortNumeric) -> Self {
        let unscaled = WideInteger::Small(value.unscaled());
        Self(NumericKind::Finite(Decimal { unscaled, scale: value.scale() }))
    }
}

impl ShortNumeric {
    /// Returns `unscaled / 10^scale`.
    #[inline]
    #[must_use]
    pub fn new(unscaled: i128, scale: u32) -> Option<Self> {
        let fits = unscaled.unsigned_abs() >> MAGNITUDE_BITS == 0 && scale <= SCALE_MAX;
        fits.then(|| Self(unscaled << u8::BITS | i128::from(scale)))
    }

    /// Returns the bits that stand for the value in an array.
    #[inline]
    #[must_use]
    pub const fn to_bits(self) -> i128 {
        self.0
    }

    /// Reads the result of [`Self::to_bits`].
    #[inline]
    #[must_use]
    pub const fn from_bits(bits: i128) -> Self {
        Self(bits)
    }

    /// Returns the value without its decimal point.
    #[inline]
    #[must_use]
    pub const fn unscaled(self) -> i128 {
        self.0 >> u8::BITS
    }

    /// Returns the number of decimal places.
    #[inline]
    #[must_use]
    pub const fn scale(self) -> u32 {
        self.0 as u8 as u32
    }

    /// Returns both unscaled numbers at the greater of the two scales, and that scale.
    #[inline]
    fn align(self, other: Self) -> Option<(i128, i128, u32)> {
        let scale = self.scale().max(other.scale());
        let at_scale = |value: Self| append_zeros(value.unscaled(), scale - value.scale());
        Some((at_scale(self)?, at_scale(other)?, scale))
    }

    /// See [`Numeric::add`].
    #[inline]
    #[must_use]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let (a, b, scale) = self.align(other)?;
        Self::new(a.checked_add(b)?, scale)
    }

    /// See [`Numeric::sub`].
    #[inline]
    #[must_use]
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        self.checked_add(other.negated())
    }

    /// See [`Numeric::mul`].
    #[inline]
    #[must_use]
    pub fn checked_mul(self, other: Self) -> Option<Self> {
        Self::new(product(self.unscaled(), other.unscaled())?, self.scale() + other.scale())
    }

    /// See [`Numeric::div`].
    #[inline]
    #[must_use]
    pub fn checked_div(self, divisor: Self) -> Option<Self> {
        let ((weight, first), (divisor_weight, divisor_first)) = (self.lead()?, divisor.lead()?);
        let weight = weight - divisor_weight - i32::from(first <= divisor_first);
        let wanted = (SIGNIFICANT_DIGITS_MIN - weight * GROUP_DIGITS).max(0).unsigned_abs();
        let scale = wanted.max(self.scale()).max(divisor.scale());
        let dividend = append_zeros(self.unscaled(), scale + divisor.scale() - self.scale())?;
        Self::new(quotient(dividend, divisor.unscaled(), Rounding::HalfAway)?, scale)
    }

    /// Returns the floor of [`Self::checked_div`], mostly without computing its decimal places.
    #[inline]
    #[must_use]
    pub fn checked_div_floor(self, divisor: Self) -> Option<Self> {
        let (a, b, _) = self.align(divisor)?;
        if let (Ok(a), Ok(b @ 1..)) = (i64::try_from(a), i64::try_from(b)) {
            // The quotient has 16 digits, so that it is rounded up to a whole number only if it lacks less than this.
            let negligible = a.unsigned_abs() >> f64::MANTISSA_DIGITS;
            if (b - a.rem_euclid(b)).unsigned_abs() > negligible {
                return Some(a.div_euclid(b).into());
            }
        }
        self.checked_div(divisor)?.floor()
    }

    /// See [`Numeric::rem`].
    #[inline]
    #[must_use]
    pub fn checked_rem(self, divisor: Self) -> Option<Self> {
        let (a, b, scale) = self.align(divisor)?;
        let (_, rest) = divide(a.unsigned_abs(), b.unsigned_abs())?;
        Self::new(rest.cast_signed() * a.signum(), scale)
    }

    /// Returns the exponent of the first digit to base 10000, and that digit. Both are 0 for zero.
    #[inline]
    fn lead(self) -> Option<(i32, u128)> {
        let magnitude = self.unscaled().unsigned_abs();
        let log = u64::try_from(magnitude)
            .map_or_else(|_| magnitude.checked_ilog10(), u64::checked_ilog10);
        let Some(log) = log else { return Some((0, 0)) };
        let exponent = log.cast_signed() - self.scale().cast_signed();
        let kept = exponent.rem_euclid(GROUP_DIGITS).unsigned_abs();
        let first = match log.checked_sub(kept) {
            Some(dropped) => divide(magnitude, power(dropped)?.unsigned_abs())?.0,
            None => append_zeros(magnitude.cast_signed(), kept - log)?.unsigned_abs(),
        };
        Some((exponent.div_euclid(GROUP_DIGITS), first))
    }

    /// Changes the sign.
    #[inline]
    #[must_use]
    pub const fn negated(self) -> Self {
        Self((-self.unscaled()) << u8::BITS | self.scale() as i128)
    }

    /// Returns the absolute value.
    #[inline]
    #[must_use]
    pub const fn abs(self) -> Self {
        if self.0 < 0 { self.negated() } else { self }
    }

    #[inline]
    fn with_scale(self, scale: i128, rounding: Rounding) -> Option<Self> {
        let scale = u32::try_from(scale).ok()?;
        let unscaled = match scale.checked_sub(self.scale()) {
            Some(zeros) => append_zeros(self.unscaled(), zeros)?,
            None => quotient(self.unscaled(), power(self.scale() - scale)?, rounding)?,
        };
        Self::new(unscaled, scale)
    }

    /// See [`Numeric::round`].
    #[inline]
    #[must_use]
    pub fn round(self, scale: i128) -> Option<Self> {
        self.with_scale(scale, Rounding::HalfAway)
    }

    /// See [`Numeric::trunc`].
    #[inline]
    #[must_use]
    pub fn trunc(self, scale: i128) -> Option<Self> {
        self.with_scale(scale, Rounding::Truncate)
    }

    /// See [`Numeric::floor`].
    #[inline]
    #[must_use]
    pub fn floor(self) -> Option<Self> {
        let one = power(self.scale())?;
        let lowered = self.unscaled() - if self.0 < 0 { one - 1 } else { 0 };
        Self::new(quotient(lowered, one, Rounding::Truncate)?, 0)
    }

    /// See [`Numeric::with_precision`].
    #[inline]
    #[must_use]
    pub fn with_precision(self, precision: i32, scale: i32) -> Option<Self> {
        let limit = power(u32::try_from(precision).ok()?).unwrap_or(i128::MAX);
        self.round(scale.into()).filter(|rounded| rounded.unscaled().abs() < limit)
    }

    /// Compares two values, whatever their scales.
    #[inline]
    #[must_use]
    pub fn compare(self, other: Self) -> Option<Ordering> {
        self.align(other).map(|(a, b, _)| a.cmp(&b))
    }
}

#[inline]
fn power(exponent: u32) -> Option<i128> {
    POWERS.get(exponent as usize).copied()
}

#[inline]
fn product(a: i128, b: i128) -> Option<i128> {
    match (i64::try_from(a), i64::try_from(b)) {
        (Ok(a), Ok(b)) => Some(i128::from(a) * i128::from(b)),
        _ => a.checked_mul(b),
    }
}

#[inline]
fn append_zeros(value: i128, zeros: u32) -> Option<i128> {
    if zeros == 0 { Some(value) } else { product(value, power(zeros)?) }
}

/// Returns the quotient and the remainder. A processor divides 64 bits several times faster than 128.
#[inline]
fn divide(dividend: u128, divisor: u128) -> Option<(u128, u128)> {
    if let (Ok(a), Ok(b)) = (u64::try_from(dividend), u64::try_from(divisor)) {
        return Some((a.checked_div(b)?.into(), (a % b).into()));
    }
    let whole = dividend.checked_div(divisor)?;
    Some((whole, dividend - whole * divisor))
}

#[inline]
fn quotient(dividend: i128, divisor: i128, rounding: Rounding) -> Option<i128> {
    let (whole, rest) = divide(dividend.unsigned_abs(), divisor.unsigned_abs())?;
    let up = rounding == Rounding::HalfAway && rest >= divisor.unsigned_abs() - rest;
    let magnitude = i128::try_from(whole + u128::from(up)).ok()?;
    Some(if (dividend < 0) == (divisor < 0) { magnitude } else { -magnitude })
}
