//! Arithmetic with numerics, including NaN and infinities.

use super::{
    Numeric, NumericKind, SCALE_MAX, WHOLE_DIGITS_MAX,
    decimal::Decimal,
    division_by_zero,
    wide_integer::{Rounding, WideInteger},
};
use crate::Error;

/// Greatest number whose factorial the type can hold.
const FACTORIAL_MAX: i64 = 32_177;

impl Numeric {
    /// Adds two values; the result has the greater scale.
    pub fn add(&self, other: &Self) -> Result<Self, Error> {
        Ok(match (&self.0, &other.0) {
            (NumericKind::Finite(a), NumericKind::Finite(b)) => return Self::finite(a.add(b)),
            (NumericKind::NaN, _) | (_, NumericKind::NaN) => Self::NAN,
            (NumericKind::Infinity, NumericKind::NegativeInfinity)
            | (NumericKind::NegativeInfinity, NumericKind::Infinity) => Self::NAN,
            (NumericKind::Finite(_), _) => other.clone(),
            _ => self.clone(),
        })
    }

    /// Adds a value to a sum.
    pub fn add_assign(&mut self, other: &Self) -> Result<(), Error> {
        *self = self.add(other)?;
        Ok(())
    }

    /// Subtracts a value; the result has the greater scale.
    pub fn sub(&self, other: &Self) -> Result<Self, Error> {
        match (&self.0, &other.0) {
            (NumericKind::Finite(a), NumericKind::Finite(b)) => Self::finite(a.sub(b)),
            _ => self.add(&other.neg()),
        }
    }

    /// Multiplies two values; the result has the sum of the scales.
    pub fn mul(&self, other: &Self) -> Result<Self, Error> {
        Ok(match (&self.0, &other.0) {
            (NumericKind::Finite(a), NumericKind::Finite(b)) => return Self::finite(a.mul(b)),
            (NumericKind::NaN, _) | (_, NumericKind::NaN) => Self::NAN,
            _ if self.is_zero() || other.is_zero() => Self::NAN,
            _ => Self::infinity(self.is_negative() != other.is_negative()),
        })
    }

    /// Divides by a value; the result has at least 16 significant digits.
    pub fn div(&self, divisor: &Self) -> Result<Self, Error> {
        self.divide(divisor, |a, b| a.div(b, a.quotient_scale(b)))
    }

    /// Divides by a value and cuts the fraction.
    pub fn div_trunc(&self, divisor: &Self) -> Result<Self, Error> {
        self.divide(divisor, |a, b| a.div_rem(b).0)
    }

    /// Divides, with `finite` for numbers.
    fn divide(
        &self,
        divisor: &Self,
        finite: impl Fn(&Decimal, &Decimal) -> Decimal,
    ) -> Result<Self, Error> {
        Ok(match (&self.0, &divisor.0) {
            (NumericKind::NaN, _) | (_, NumericKind::NaN) => Self::NAN,
            _ if divisor.is_zero() => return Err(division_by_zero()),
            (NumericKind::Finite(a), NumericKind::Finite(b)) => return Self::finite(finite(a, b)),
            (NumericKind::Finite(_), _) => Self::ZERO,
            (_, NumericKind::Finite(_)) => {
                Self::infinity(self.is_negative() != divisor.is_negative())
            }
            _ => Self::NAN,
        })
    }

    /// Returns the remainder of a division, with the sign of the dividend.
    pub fn rem(&self, divisor: &Self) -> Result<Self, Error> {
        Ok(match (&self.0, &divisor.0) {
            (NumericKind::NaN, _) | (_, NumericKind::NaN) => Self::NAN,
            _ if divisor.is_zero() => return Err(division_by_zero()),
            (NumericKind::Finite(a), NumericKind::Finite(b)) => {
                return Self::finite(a.div_rem(b).1);
            }
            (NumericKind::Finite(_), _) => self.clone(),
            _ => Self::NAN,
        })
    }

    const fn infinity(negative: bool) -> Self {
        if negative { Self::NEGATIVE_INFINITY } else { Self::INFINITY }
    }

    /// Applies a function to a number; NaN and infinities stay as they are.
    fn map(&self, function: impl Fn(&Decimal) -> Decimal) -> Result<Self, Error> {
        match &self.0 {
            NumericKind::Finite(value) => Self::finite(function(value)),
            _ => Ok(self.clone()),
        }
    }

    /// Changes the sign.
    #[must_use]
    pub fn neg(&self) -> Self {
        match &self.0 {
            NumericKind::Finite(value) => Self(NumericKind::Finite(value.neg())),
            NumericKind::Infinity => Self::NEGATIVE_INFINITY,
            NumericKind::NegativeInfinity => Self::INFINITY,
            NumericKind::NaN => Self::NAN,
        }
    }

    /// Returns the absolute value.
    #[must_use]
    pub fn abs(&self) -> Self {
        if self.is_negative() { self.neg() } else { self.clone() }
    }

    /// Returns -1, 0 or 1; NaN for NaN.
    #[must_use]
    pub fn signum(&self) -> Self {
        match self {
            _ if self.is_nan() => Self::NAN,
            _ if self.is_zero() => Self::ZERO,
            _ if self.is_negative() => Self::ONE.neg(),
            _ => Self::ONE,
        }
    }

    /// Rounds half away from zero to this number of decimal places; a negative number rounds before the decimal point.
    pub fn round(&self, scale: i32) -> Result<Self, Error> {
        self.map(|value| value.with_scale(allowed_scale(scale), Rounding::HalfAway))
    }

    /// Cuts to this number of decimal places; a negative number cuts before the decimal point.
    pub fn trunc(&self, scale: i32) -> Result<Self, Error> {
        self.map(|value| value.with_scale(allowed_scale(scale), Rounding::Truncate))
    }

    /// Returns the smallest integer that is not below the value.
    pub fn ceil(&self) -> Result<Self, Error> {
        self.map(|value| value.neg().floor().neg())
    }

    /// Returns the greatest integer that is not above the value.
    pub fn floor(&self) -> Result<Self, Error> {
        self.map(Decimal::floor)
    }

    /// Removes trailing zeros after the decimal point.
    pub fn trim_scale(&self) -> Result<Self, Error> {
        self.map(|value| value.with_scale(value.min_scale().cast_signed(), Rounding::Truncate))
    }

    /// Returns the greatest common divisor, which may have a fraction: that of 1.2 and 0.8 is 0.4.
    pub fn gcd(&self, other: &Self) -> Result<Self, Error> {
        let (NumericKind::Finite(a), NumericKind::Finite(b)) = (&self.0, &other.0) else {
            return Ok(Self::NAN);
        };
        Self::finite(common_divisor(a, b))
    }

    /// Returns the least common multiple.
    pub fn lcm(&self, other: &Self) -> Result<Self, Error> {
        let (NumericKind::Finite(a), NumericKind::Finite(b)) = (&self.0, &other.0) else {
            return Ok(Self::NAN);
        };
        let scale = a.scale.max(b.scale);
        if a.unscaled.is_zero() || b.unscaled.is_zero() {
            return Ok(Self(NumericKind::Finite(Decimal::zero(scale))));
        }
        let (multiples, _) = a.div_rem(&common_divisor(a, b));
        let product = multiples.mul(b).abs();
        Self::finite(product.with_scale(scale.cast_signed(), Rounding::Truncate))
    }

    /// Returns the factorial.
    pub fn factorial(number: i64) -> Result<Self, Error> {
        if number < 0 {
            return Err(Error::of("22003", "factorial of a negative number is undefined"));
        }
        if number > FACTORIAL_MAX {
            return Err(super::format_overflow());
        }
        let factors = (2..=number).map(|factor| WideInteger::Small(factor.into()));
        let product = factors.fold(WideInteger::Small(1), |product, factor| product.mul(&factor));
        Self::finite(Decimal { unscaled: product, scale: 0 })
    }
}

/// Limits the scale that a user gave to what the type can hold.
fn allowed_scale(scale: i32) -> i32 {
    scale.clamp(-WHOLE_DIGITS_MAX - 1, SCALE_MAX.cast_signed())
}

/// Returns the greatest common divisor by Euclid's algorithm, with the greater scale of both.
fn common_divisor(a: &Decimal, b: &Decimal) -> Decimal {
    let scale = a.scale.max(b.scale).cast_signed();
    let mut a = a.clone();
    let mut b = b.clone();
    while !b.unscaled.is_zero() {
        let (_, remainder) = a.div_rem(&b);
        (a, b) = (b, remainder);
    }
    a.abs().with_scale(scale, Rounding::Truncate)
}
