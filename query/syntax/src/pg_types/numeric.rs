//! PostgreSQL's type `numeric`: decimal numbers of any size, each with a display scale of its own.
//!
//! Values that fit 128 bits, which is the usual case, are computed without allocation. Whole columns are computed as [`ShortNumeric`].

mod arithmetic;
mod compact;
mod conversion;
mod decimal;
mod exponential;
mod fixed_point;
mod short;
mod text;
mod wide_integer;
mod wire;

use std::cmp::Ordering;

pub use conversion::{SqlInteger, out_of_range};
use decimal::Decimal;
pub use short::ShortNumeric;
use wide_integer::Rounding;

use crate::Error;

/// Maximum number of digits after the decimal point.
pub const SCALE_MAX: u32 = 16_383;
/// Maximum number of digits before the decimal point.
const WHOLE_DIGITS_MAX: i32 = 131_072;

/// A value of type `numeric`.
///
/// Arithmetic gives PostgreSQL's digits: `1.10 * 2` is `2.20`, and `1.0 / 3` has 20 decimal places. Comparisons ignore
/// the scale: `1.0 = 1.00`. NaN equals itself and is greater than all other values.
#[derive(Clone, Debug)]
pub struct Numeric(NumericKind);

#[derive(Clone, Debug)]
enum NumericKind {
    Finite(Decimal),
    Infinity,
    NegativeInfinity,
    NaN,
}

impl Numeric {
    /// Zero without decimal places.
    pub const ZERO: Self = Self(NumericKind::Finite(Decimal::ZERO));
    /// One without decimal places.
    pub const ONE: Self = Self(NumericKind::Finite(Decimal::ONE));
    /// Positive infinity.
    pub const INFINITY: Self = Self(NumericKind::Infinity);
    /// Negative infinity.
    pub const NEGATIVE_INFINITY: Self = Self(NumericKind::NegativeInfinity);
    /// Not a number.
    pub const NAN: Self = Self(NumericKind::NaN);

    /// Creates a value from a computed number; fails if it has too many digits.
    fn finite(value: Decimal) -> Result<Self, Error> {
        let value = match value.scale > SCALE_MAX {
            true => value.with_scale(SCALE_MAX.cast_signed(), Rounding::HalfAway),
            false => value,
        };
        match value.has_more_whole_digits(WHOLE_DIGITS_MAX) {
            true => Err(format_overflow()),
            false => Ok(Self(NumericKind::Finite(value))),
        }
    }

    /// Returns true for NaN.
    #[must_use]
    pub const fn is_nan(&self) -> bool {
        matches!(self.0, NumericKind::NaN)
    }

    /// Returns true for positive and negative infinity.
    #[must_use]
    pub const fn is_infinite(&self) -> bool {
        matches!(self.0, NumericKind::Infinity | NumericKind::NegativeInfinity)
    }

    /// Returns true for zero of any scale.
    #[must_use]
    pub const fn is_zero(&self) -> bool {
        matches!(&self.0, NumericKind::Finite(value) if value.unscaled.is_zero())
    }

    /// Returns true for numbers below zero and negative infinity.
    #[must_use]
    pub fn is_negative(&self) -> bool {
        match &self.0 {
            NumericKind::Finite(value) => value.unscaled.is_negative(),
            NumericKind::NegativeInfinity => true,
            NumericKind::Infinity | NumericKind::NaN => false,
        }
    }

    /// Returns the number of digits after the decimal point; `None` for NaN and infinities.
    #[must_use]
    pub const fn scale(&self) -> Option<u32> {
        match &self.0 {
            NumericKind::Finite(value) => Some(value.scale),
            _ => None,
        }
    }

    /// Returns the number of digits after the decimal point that are needed; `None` for NaN and infinities.
    #[must_use]
    pub fn min_scale(&self) -> Option<u32> {
        match &self.0 {
            NumericKind::Finite(value) => Some(value.min_scale()),
            _ => None,
        }
    }

    /// Returns the place among negative infinity, numbers, infinity and NaN.
    const fn rank(&self) -> u8 {
        match self.0 {
            NumericKind::NegativeInfinity => 0,
            NumericKind::Finite(_) => 1,
            NumericKind::Infinity => 2,
            NumericKind::NaN => 3,
        }
    }
}

impl PartialEq for Numeric {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Numeric {}

impl PartialOrd for Numeric {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Numeric {
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (NumericKind::Finite(a), NumericKind::Finite(b)) => a.compare(b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

/// Error for a number with too many digits for the type.
fn format_overflow() -> Error {
    Error::of("22003", "value overflows numeric format")
}

/// Error for a division by zero, of any type of numbers.
pub fn division_by_zero() -> Error {
    Error::of("22012", "division by zero")
}

#[cfg(test)]
mod tests;
