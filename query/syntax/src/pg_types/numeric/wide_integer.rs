//! Integers of any size that are fast while they fit 128 bits.

use std::cmp::Ordering;

use num_bigint::{BigInt, Sign};

/// Number of powers of ten that fit [`i128`].
const POWERS_COUNT: usize = 39;
#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler")]
pub(super) const POWERS: [i128; POWERS_COUNT] = {
    let mut powers = [1; POWERS_COUNT];
    let mut exponent = 1;
    while exponent < POWERS_COUNT {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};
/// Decimal digits of one bit: the logarithm of 2 to base 10.
const DIGITS_OF_BIT: f64 = std::f64::consts::LOG10_2;

/// An integer. `Large` holds only values that do not fit [`i128`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WideInteger {
    Small(i128),
    Large(BigInt),
}

/// Treatment of digits that are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rounding {
    /// To the nearest number, halves away from zero.
    HalfAway,
    /// Toward zero.
    Truncate,
}

impl From<i128> for WideInteger {
    fn from(value: i128) -> Self {
        Self::Small(value)
    }
}

impl From<BigInt> for WideInteger {
    fn from(value: BigInt) -> Self {
        i128::try_from(&value).map_or(Self::Large(value), Self::Small)
    }
}

impl WideInteger {
    /// Returns `10^exponent`.
    pub(super) fn power_of_ten(exponent: u32) -> Self {
        match POWERS.get(exponent as usize) {
            Some(power) => Self::Small(*power),
            None => Self::Large(BigInt::from(10).pow(exponent)),
        }
    }

    /// Returns the same number as a [`BigInt`].
    pub(super) fn to_big(&self) -> BigInt {
        match self {
            Self::Small(value) => BigInt::from(*value),
            Self::Large(value) => value.clone(),
        }
    }

    pub(super) const fn is_zero(&self) -> bool {
        matches!(self, Self::Small(0))
    }

    pub(super) fn is_negative(&self) -> bool {
        match self {
            Self::Small(value) => *value < 0,
            Self::Large(value) => value.sign() == Sign::Minus,
        }
    }

    /// Computes with 128 bits if the operands and the result fit, else with any number.
    fn combine(
        &self,
        other: &Self,
        small: impl Fn(i128, i128) -> Option<i128>,
        large: impl Fn(BigInt, BigInt) -> BigInt,
    ) -> Self {
        if let (Self::Small(a), Self::Small(b)) = (self, other)
            && let Some(value) = small(*a, *b)
        {
            return Self::Small(value);
        }
        large(self.to_big(), other.to_big()).into()
    }

    pub(super) fn add(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_add, |a, b| a + b)
    }

    pub(super) fn sub(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_sub, |a, b| a - b)
    }

    pub(super) fn mul(&self, other: &Self) -> Self {
        self.combine(other, i128::checked_mul, |a, b| a * b)
    }

    pub(super) fn neg(&self) -> Self {
        Self::Small(0).sub(self)
    }

    pub(super) fn abs(&self) -> Self {
        if self.is_negative() { self.neg() } else { self.clone() }
    }

    /// Returns the quotient, cut toward zero, and the remainder. The divisor is not zero.
    pub(super) fn div_rem(&self, divisor: &Self) -> (Self, Self) {
        if let (Self::Small(a), Self::Small(b)) = (self, divisor)
            && let Some(quotient) = a.checked_div(*b)
        {
            return (Self::Small(quotient), Self::Small(a - quotient * b));
        }
        let dividend = self.to_big();
        let divisor = divisor.to_big();
        let quotient = &dividend / &divisor;
        let remainder = dividend - &quotient * divisor;
        (quotient.into(), remainder.into())
    }

    /// Divides by a number that is not zero.
    pub(super) fn div(&self, divisor: &Self, rounding: Rounding) -> Self {
        let (quotient, remainder) = self.div_rem(divisor);
        let remainder = remainder.abs();
        let up = rounding == Rounding::HalfAway
            && !remainder.is_zero()
            && remainder.cmp(&divisor.abs().sub(&remainder)) != Ordering::Less;
        match up {
            false => quotient,
            true if self.is_negative() == divisor.is_negative() => quotient.add(&Self::Small(1)),
            true => quotient.sub(&Self::Small(1)),
        }
    }

    /// Multiplies by `10^digits`.
    pub(super) fn append_zeros(&self, digits: u32) -> Self {
        match digits {
            0 => self.clone(),
            _ if self.is_zero() => Self::Small(0),
            _ => self.mul(&Self::power_of_ten(digits)),
        }
    }

    /// Divides by `10^digits`.
    pub(super) fn drop_digits(&self, digits: u32, rounding: Rounding) -> Self {
        match self {
            _ if digits == 0 => self.clone(),
            // More digits are dropped than the number has, so that less than a half remains.
            Self::Small(_) if digits as usize >= POWERS_COUNT => Self::Small(0),
            Self::Large(_) if digits > self.digit_count() => Self::Small(0),
            _ => self.div(&Self::power_of_ten(digits), rounding),
        }
    }

    /// Returns the number of decimal digits, 0 for zero.
    pub(super) fn digit_count(&self) -> u32 {
        match self {
            Self::Small(value) => value.unsigned_abs().checked_ilog10().map_or(0, |log| log + 1),
            Self::Large(value) => {
                // The estimate is right or one too small, since a bit count has that precision.
                let estimate = ((value.bits() - 1) as f64 * DIGITS_OF_BIT) as u32;
                let next = Self::power_of_ten(estimate + 1);
                estimate + 1 + u32::from(self.abs().cmp(&next) != Ordering::Less)
            }
        }
    }

    /// Returns an upper limit of the number of decimal digits, without computing with large numbers.
    pub(super) fn digit_count_max(&self) -> u32 {
        match self {
            Self::Small(_) => POWERS_COUNT as u32,
            Self::Large(value) => (value.bits() as f64 * DIGITS_OF_BIT) as u32 + 1,
        }
    }

    /// Returns the decimal digits without sign.
    pub(super) fn digits(&self) -> String {
        match self {
            Self::Small(value) => value.unsigned_abs().to_string(),
            Self::Large(value) => value.magnitude().to_string(),
        }
    }
}

impl PartialOrd for WideInteger {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for WideInteger {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Small(a), Self::Small(b)) => a.cmp(b),
            (Self::Large(a), Self::Large(b)) => a.cmp(b),
            // A large number is beyond all small ones, on the side of its sign.
            (Self::Large(a), Self::Small(_)) => a.sign().cmp(&Sign::NoSign),
            (Self::Small(_), Self::Large(b)) => Sign::NoSign.cmp(&b.sign()),
        }
    }
}
