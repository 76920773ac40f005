//! Finite decimal numbers: a whole number and the position of its decimal point.

use std::cmp::Ordering;

use super::wide_integer::{Rounding, WideInteger};

/// Number of decimal digits in one digit of PostgreSQL's representation, which has base 10000.
pub(super) const GROUP_DIGITS: i32 = 4;
/// Minimum number of significant digits of a quotient.
pub(super) const SIGNIFICANT_DIGITS_MIN: i32 = 16;
/// Maximum display scale of results whose scale PostgreSQL chooses, such as quotients.
const CHOSEN_SCALE_MAX: i32 = 1000;

/// The number `unscaled / 10^scale`, which is shown with `scale` digits after the decimal point.
#[derive(Clone, Debug)]
pub(super) struct Decimal {
    pub(super) unscaled: WideInteger,
    pub(super) scale: u32,
}

impl Decimal {
    pub(super) const ZERO: Self = Self { unscaled: WideInteger::Small(0), scale: 0 };
    pub(super) const ONE: Self = Self { unscaled: WideInteger::Small(1), scale: 0 };

    /// Returns zero with this display scale.
    pub(super) const fn zero(scale: u32) -> Self {
        Self { unscaled: WideInteger::Small(0), scale }
    }

    /// Returns the unscaled number at a scale that is not smaller than the own one.
    fn unscaled_at(&self, scale: u32) -> WideInteger {
        self.unscaled.append_zeros(scale - self.scale)
    }

    /// Returns both unscaled numbers at the greater of the two scales, and that scale.
    fn align(&self, other: &Self) -> (WideInteger, WideInteger, u32) {
        let scale = self.scale.max(other.scale);
        (self.unscaled_at(scale), other.unscaled_at(scale), scale)
    }

    pub(super) fn add(&self, other: &Self) -> Self {
        let (a, b, scale) = self.align(other);
        Self { unscaled: a.add(&b), scale }
    }

    pub(super) fn sub(&self, other: &Self) -> Self {
        let (a, b, scale) = self.align(other);
        Self { unscaled: a.sub(&b), scale }
    }

    pub(super) fn mul(&self, other: &Self) -> Self {
        Self { unscaled: self.unscaled.mul(&other.unscaled), scale: self.scale + other.scale }
    }

    /// Divides by a number that is not zero, and rounds to `scale`.
    pub(super) fn div(&self, divisor: &Self, scale: u32) -> Self {
        let shift = i64::from(scale) + i64::from(divisor.scale) - i64::from(self.scale);
        let (dividend, divisor) = match u32::try_from(shift) {
            Ok(shift) => (self.unscaled.append_zeros(shift), divisor.unscaled.clone()),
            Err(_) => {
                let shift = shift.unsigned_abs() as u32;
                (self.unscaled.clone(), divisor.unscaled.append_zeros(shift))
            }
        };
        Self { unscaled: dividend.div(&divisor, Rounding::HalfAway), scale }
    }

    /// Returns the whole quotient, cut toward zero, and the remainder. The divisor is not zero.
    pub(super) fn div_rem(&self, divisor: &Self) -> (Self, Self) {
        let (a, b, scale) = self.align(divisor);
        let (quotient, remainder) = a.div_rem(&b);
        (Self { unscaled: quotient, scale: 0 }, Self { unscaled: remainder, scale })
    }

    /// Rounds or cuts to a scale. A negative one stands for digits before the decimal point.
    pub(super) fn with_scale(&self, scale: i32, rounding: Rounding) -> Self {
        let dropped = i64::from(self.scale) - i64::from(scale);
        let shown = scale.max(0).unsigned_abs();
        let Ok(dropped) = u32::try_from(dropped) else {
            return Self { unscaled: self.unscaled_at(shown), scale: shown };
        };
        let kept = self.unscaled.drop_digits(dropped, rounding);
        let zeros = scale.min(0).unsigned_abs();
        Self { unscaled: kept.append_zeros(zeros), scale: shown }
    }

    /// Returns the greatest integer that is not above the number.
    pub(super) fn floor(&self) -> Self {
        let whole = self.with_scale(0, Rounding::Truncate);
        match whole.compare(self) == Ordering::Greater {
            true => whole.sub(&Self::ONE),
            false => whole,
        }
    }

    /// Returns the number of digits after the decimal point without trailing zeros.
    pub(super) fn min_scale(&self) -> u32 {
        let ten = WideInteger::Small(10);
        let mut rest = self.unscaled.clone();
        let mut scale = self.scale;
        while scale > 0 {
            let (shorter, digit) = rest.div_rem(&ten);
            if !digit.is_zero() {
                break;
            }
            rest = shorter;
            scale -= 1;
        }
        scale
    }

    /// Returns true if there is no fraction.
    pub(super) fn is_integral(&self) -> bool {
        self.min_scale() == 0
    }

    pub(super) fn neg(&self) -> Self {
        Self { unscaled: self.unscaled.neg(), scale: self.scale }
    }

    pub(super) fn abs(&self) -> Self {
        Self { unscaled: self.unscaled.abs(), scale: self.scale }
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        match self.scale == other.scale {
            true => self.unscaled.cmp(&other.unscaled),
            false => {
                let (a, b, _) = self.align(other);
                a.cmp(&b)
            }
        }
    }

    /// Returns the exponent of the first digit: 2 for 123, -1 for 0.5. Zero has none.
    pub(super) fn exponent(&self) -> Option<i32> {
        let digits = self.unscaled.digit_count();
        (digits > 0).then(|| digits.cast_signed() - 1 - self.scale.cast_signed())
    }

    /// Returns true if there are more than `limit` digits before the decimal point.
    pub(super) fn has_more_whole_digits(&self, limit: i32) -> bool {
        let digits_max = self.unscaled.digit_count_max().cast_signed() - self.scale.cast_signed();
        digits_max > limit && self.exponent().is_some_and(|exponent| exponent >= limit)
    }

    /// Returns the exponent of the first digit to base 10000; 0 for zero.
    pub(super) fn weight(&self) -> i32 {
        self.exponent().map_or(0, |exponent| exponent.div_euclid(GROUP_DIGITS))
    }

    /// Returns the first digit to base 10000; 0 for zero.
    fn first_group(&self) -> WideInteger {
        let Some(exponent) = self.exponent() else { return WideInteger::Small(0) };
        let wanted = exponent.rem_euclid(GROUP_DIGITS).unsigned_abs() + 1;
        let digits = self.unscaled.digit_count();
        let group = match digits.checked_sub(wanted) {
            Some(rest) => self.unscaled.drop_digits(rest, Rounding::Truncate),
            None => self.unscaled.append_zeros(wanted - digits),
        };
        group.abs()
    }

    /// Returns the scale that PostgreSQL gives the quotient: at least 16 significant digits, estimated from the first
    /// digits to base 10000, and no fewer decimal places than the operands have.
    pub(super) fn quotient_scale(&self, divisor: &Self) -> u32 {
        let smaller = self.first_group() <= divisor.first_group();
        let weight = self.weight() - divisor.weight() - i32::from(smaller);
        chosen_scale(SIGNIFICANT_DIGITS_MIN - weight * GROUP_DIGITS, &[self, divisor])
    }
}

/// Limits the scale that a function chose for its result: operands never lose decimal places, and no result has more
/// than a thousand.
pub(super) fn chosen_scale(wanted: i32, operands: &[&Decimal]) -> u32 {
    let least = operands.iter().map(|operand| operand.scale.cast_signed()).max().unwrap_or(0);
    wanted.max(least).clamp(0, CHOSEN_SCALE_MAX).unsigned_abs()
}
