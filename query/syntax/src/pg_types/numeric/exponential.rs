//! Square root, exponential function, logarithms and powers of numerics.
//!
//! PostgreSQL derives the scale of a result from an estimate of its size. The estimates are made here in the same way,
//! so that results have the same number of digits.

use std::f64::consts::LN_10;

use super::{
    Numeric, NumericKind,
    decimal::{Decimal, SIGNIFICANT_DIGITS_MIN, chosen_scale},
    division_by_zero, fixed_point, format_overflow,
    wide_integer::{Rounding, WideInteger},
};
use crate::Error;

/// Decimal digits that a result gains for each unit of its natural logarithm, as PostgreSQL has it.
#[expect(clippy::approx_constant, reason = "the last digit can decide the scale")]
const DIGITS_OF_UNIT: f64 = 0.434_294_481_903_252;
/// Limit of the estimated number of digits of an exponential.
const EXP_DIGITS_MAX: f64 = 2000.0;
/// Arguments from which an exponential is out of range.
const EXP_MAX: f64 = 6000.0;
/// Limit for an argument that is only estimated.
const EXP_MAX_ESTIMATED: f64 = 6020.0;
/// Scale of a power that is too small to have digits.
const VANISHED_SCALE: u32 = 1000;
/// Digits by which intermediate results exceed the final one.
const GUARD_DIGITS: i32 = 8;
/// Limit of the estimated number of digits of a power with a whole exponent.
const POWER_DIGITS_MAX: f64 = 131_073.0;

impl Numeric {
    /// Returns the square root.
    pub fn sqrt(&self) -> Result<Self, Error> {
        if self.is_negative() {
            return Err(Error::of("2201F", "cannot take square root of a negative number"));
        }
        let NumericKind::Finite(value) = &self.0 else { return Ok(self.clone()) };
        let whole_digits = value.weight() * 2 + 1;
        let scale = chosen_scale(SIGNIFICANT_DIGITS_MIN - whole_digits, &[value]);
        Self::finite(fixed_point::sqrt(value, scale))
    }

    /// Returns `e` to the power of this value.
    pub fn exp(&self) -> Result<Self, Error> {
        let value = match &self.0 {
            NumericKind::Finite(value) => value,
            NumericKind::NegativeInfinity => return Ok(Self::ZERO),
            NumericKind::Infinity | NumericKind::NaN => return Ok(self.clone()),
        };
        let digits = value.to_f64_lossy() * DIGITS_OF_UNIT;
        let digits = digits.clamp(-EXP_DIGITS_MAX, EXP_DIGITS_MAX) as i32;
        let scale = chosen_scale(SIGNIFICANT_DIGITS_MIN - digits, &[value]);
        Self::finite(exp(value, scale)?)
    }

    /// Returns the natural logarithm.
    pub fn ln(&self) -> Result<Self, Error> {
        self.check_logarithm()?;
        let NumericKind::Finite(value) = &self.0 else { return Ok(self.clone()) };
        let scale = chosen_scale(SIGNIFICANT_DIGITS_MIN - ln_exponent(value), &[value]);
        Self::finite(fixed_point::ln(value, scale))
    }

    /// Returns the logarithm of a value to this base.
    pub fn log(&self, value: &Self) -> Result<Self, Error> {
        if self.is_nan() || value.is_nan() {
            return Ok(Self::NAN);
        }
        self.check_logarithm()?;
        value.check_logarithm()?;
        match (&self.0, &value.0) {
            (NumericKind::Finite(base), NumericKind::Finite(value)) => {
                Self::finite(log(base, value)?)
            }
            (NumericKind::Finite(_), _) => Ok(Self::INFINITY),
            (_, NumericKind::Finite(_)) => Ok(Self::ZERO),
            _ => Ok(Self::NAN),
        }
    }

    /// Checks that the value has a logarithm.
    fn check_logarithm(&self) -> Result<(), Error> {
        if self.is_zero() {
            return Err(Error::of("2201E", "cannot take logarithm of zero"));
        }
        if self.is_negative() {
            return Err(Error::of("2201E", "cannot take logarithm of a negative number"));
        }
        Ok(())
    }

    /// Returns this value to the power of another one.
    pub fn power(&self, exponent: &Self) -> Result<Self, Error> {
        // These hold even if the other operand is NaN.
        if (self.is_nan() && exponent.is_zero()) || (exponent.is_nan() && *self == Self::ONE) {
            return Ok(Self::ONE);
        }
        if self.is_nan() || exponent.is_nan() {
            return Ok(Self::NAN);
        }
        if self.is_zero() && exponent.is_negative() {
            return Err(Error::of("2201F", "zero raised to a negative power is undefined"));
        }
        if self.is_negative() && exponent.min_scale().is_some_and(|scale| scale > 0) {
            let message = "a negative number raised to a non-integer power yields a complex result";
            return Err(Error::of("2201F", message));
        }
        match (&self.0, &exponent.0) {
            (NumericKind::Finite(base), NumericKind::Finite(exponent)) => {
                Self::finite(power(base, exponent)?)
            }
            _ => Ok(self.infinite_power(exponent)),
        }
    }

    /// Returns a power where the base or the exponent is infinite, by the rules of POSIX.
    fn infinite_power(&self, exponent: &Self) -> Self {
        let size = self.abs();
        if *self == Self::ONE || exponent.is_zero() || (exponent.is_infinite() && size == Self::ONE)
        {
            return Self::ONE;
        }
        // A base below one shrinks with a positive exponent.
        if (size > Self::ONE) == exponent.is_negative() {
            return Self::ZERO;
        }
        match &exponent.0 {
            NumericKind::Finite(exponent) if self.is_negative() && is_odd(exponent) => {
                Self::NEGATIVE_INFINITY
            }
            _ => Self::INFINITY,
        }
    }
}

/// Returns true for odd integers.
fn is_odd(value: &Decimal) -> bool {
    let (_, remainder) = value.div_rem(&Decimal { unscaled: WideInteger::Small(2), scale: 0 });
    remainder.abs().compare(&Decimal::ONE).is_eq()
}

/// Returns the exponential of a number, or an error if it is out of range.
fn exp(value: &Decimal, scale: u32) -> Result<Decimal, Error> {
    let estimate = value.to_f64_lossy();
    match estimate.abs() >= EXP_MAX {
        false => Ok(fixed_point::exp(value, estimate, scale)),
        true if estimate > 0.0 => Err(format_overflow()),
        true => Ok(Decimal::zero(scale)),
    }
}

/// Estimates the exponent of the first digit of a number's natural logarithm.
fn ln_exponent(value: &Decimal) -> i32 {
    let near_one = Decimal { unscaled: WideInteger::Small(9), scale: 1 }.compare(value).is_le()
        && Decimal { unscaled: WideInteger::Small(11), scale: 1 }.compare(value).is_ge();
    if near_one {
        // ln(1 + x) is about x.
        return value.sub(&Decimal::ONE).exponent().unwrap_or(0);
    }
    let (digits, exponent) = leading_digits(value, 2);
    let logarithm = digits.ln() + f64::from(exponent) * LN_10;
    logarithm.abs().log10() as i32
}

/// Returns the number that the first digits to base 10000 form, and its exponent to base 10.
fn leading_digits(value: &Decimal, count: usize) -> (f64, i32) {
    value.with_groups(|weight, groups| {
        let leading = groups.iter().take(count);
        let exponent = (weight + 1 - leading.len() as i32) * 4;
        (leading.fold(0.0, |number, group| number * 10_000.0 + f64::from(*group)), exponent)
    })
}

/// Returns the logarithm of a number above zero to a base above zero.
fn log(base: &Decimal, value: &Decimal) -> Result<Decimal, Error> {
    let base_exponent = ln_exponent(base);
    let value_exponent = ln_exponent(value);
    let exponent = value_exponent - base_exponent;
    let scale = chosen_scale(SIGNIFICANT_DIGITS_MIN - exponent, &[base, value]);
    let digits = scale.cast_signed() + exponent + GUARD_DIGITS;
    let ln = |value: &Decimal, own_exponent: i32| {
        fixed_point::ln(value, (digits - own_exponent).max(0).unsigned_abs())
    };
    let ln_base = ln(base, base_exponent);
    match ln_base.unscaled.is_zero() {
        true => Err(division_by_zero()),
        false => Ok(ln(value, value_exponent).div(&ln_base, scale)),
    }
}

/// Returns a power of finite numbers. The exponent is not negative if the base is zero, and whole if the base is
/// negative.
fn power(base: &Decimal, exponent: &Decimal) -> Result<Decimal, Error> {
    if exponent.is_integral()
        && let WideInteger::Small(whole) = exponent.with_scale(0, Rounding::Truncate).unscaled
        && let Ok(whole) = i32::try_from(whole)
    {
        return whole_power(base, whole);
    }
    if base.unscaled.is_zero() {
        return Ok(Decimal::zero(SIGNIFICANT_DIGITS_MIN.unsigned_abs()));
    }
    let size = fractional_power(&base.abs(), exponent)?;
    let negative = base.unscaled.is_negative() && is_odd(exponent);
    Ok(if negative { size.neg() } else { size })
}

/// Returns a power of a base above zero as `e^(exponent * ln(base))`.
fn fractional_power(base: &Decimal, exponent: &Decimal) -> Result<Decimal, Error> {
    let ln_exponent = ln_exponent(base);
    let logarithm = |digits: i32| {
        let scale = (digits - ln_exponent + GUARD_DIGITS).max(0);
        let ln = fixed_point::ln(base, scale.unsigned_abs());
        ln.mul(exponent).with_scale(scale, Rounding::HalfAway)
    };
    let estimate = logarithm(0).to_f64_lossy();
    if estimate.abs() > EXP_MAX_ESTIMATED {
        return match estimate > 0.0 {
            true => Err(format_overflow()),
            false => Ok(Decimal::zero(VANISHED_SCALE)),
        };
    }
    let digits = (estimate * DIGITS_OF_UNIT) as i32;
    let scale = chosen_scale(SIGNIFICANT_DIGITS_MIN - digits, &[base, exponent]);
    exp(&logarithm((scale.cast_signed() + digits).max(0)), scale)
}

/// Returns a power with a whole exponent.
fn whole_power(base: &Decimal, exponent: i32) -> Result<Decimal, Error> {
    let scale = chosen_scale(SIGNIFICANT_DIGITS_MIN, &[base]);
    let round = |value: &Decimal| value.with_scale(scale.cast_signed(), Rounding::HalfAway);
    match exponent {
        0 => return Ok(round(&Decimal::ONE)),
        1 => return Ok(round(base)),
        2 => return Ok(round(&base.mul(base))),
        -1 => return Ok(Decimal::ONE.div(base, scale)),
        _ if base.unscaled.is_zero() => return Ok(Decimal::zero(scale)),
        _ => {}
    }
    let (leading, shift) = leading_digits(base, 4);
    let digits = f64::from(exponent) * (leading.log10() + f64::from(shift));
    if digits > POWER_DIGITS_MAX {
        return Err(format_overflow());
    }
    if digits + 1.0 < -f64::from(scale) {
        return Ok(Decimal::zero(scale));
    }
    // Each multiplication can add an error in the last digit.
    let lost = f64::from(exponent).abs().ln() as i32 + GUARD_DIGITS;
    let kept = (1 + scale.cast_signed() + digits as i32 + lost).unsigned_abs();
    let product = RoundedProduct::power(base, exponent.unsigned_abs(), kept).into_decimal();
    Ok(if exponent < 0 { Decimal::ONE.div(&product, scale) } else { round(&product) })
}

/// A number of which only the first digits are known: `digits * 10^exponent`.
#[derive(Clone)]
struct RoundedProduct {
    digits: WideInteger,
    exponent: i64,
}

impl RoundedProduct {
    /// Computes a power by repeated squaring, with this number of significant digits.
    fn power(base: &Decimal, exponent: u32, kept: u32) -> Self {
        let mut square = Self { digits: base.unscaled.clone(), exponent: -i64::from(base.scale) };
        let mut product = Self { digits: WideInteger::Small(1), exponent: 0 };
        let mut rest = exponent;
        loop {
            if rest & 1 == 1 {
                product = product.mul(&square, kept);
            }
            rest >>= 1;
            if rest == 0 {
                return product;
            }
            square = square.mul(&square, kept);
        }
    }

    fn mul(&self, other: &Self, kept: u32) -> Self {
        let digits = self.digits.mul(&other.digits);
        let excess = digits.digit_count().saturating_sub(kept);
        Self {
            digits: digits.drop_digits(excess, Rounding::HalfAway),
            exponent: self.exponent + other.exponent + i64::from(excess),
        }
    }

    /// Returns the number with its decimal point. The exponent is in the range of the type's scales, since the size of
    /// a power is estimated first.
    fn into_decimal(self) -> Decimal {
        match u32::try_from(self.exponent) {
            Ok(zeros) => Decimal { unscaled: self.digits.append_zeros(zeros), scale: 0 },
            Err(_) => Decimal { unscaled: self.digits, scale: self.exponent.unsigned_abs() as u32 },
        }
    }
}
