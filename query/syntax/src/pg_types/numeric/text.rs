//! Text form of numerics.

use std::fmt;

use num_bigint::BigInt;

use super::{
    Numeric, NumericKind, SCALE_MAX, WHOLE_DIGITS_MAX,
    decimal::Decimal,
    format_overflow,
    wide_integer::{Rounding, WideInteger},
};
use crate::Error;

/// Number of decimal digits that always fit [`i128`].
const SMALL_DIGITS: usize = 38;
/// Exponents beyond this limit are out of range, whatever the digits.
const EXPONENT_MAX: i64 = i32::MAX as i64 / 2;

impl Numeric {
    /// Reads a value as PostgreSQL's input function does: `12`, `-.5`, `1.50e3`, `NaN`, `-Infinity`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let malformed = || {
            Error::of("22P02", format_args!("invalid input syntax for type numeric: \"{text}\""))
        };
        let trimmed = text.trim_matches(is_space);
        if trimmed.eq_ignore_ascii_case("nan") {
            return Ok(Self::NAN);
        }
        let (negative, number) = match trimmed.strip_prefix('-') {
            Some(number) => (true, number),
            None => (false, trimmed.strip_prefix('+').unwrap_or(trimmed)),
        };
        if ["inf", "infinity"].iter().any(|name| number.eq_ignore_ascii_case(name)) {
            return Ok(if negative { Self::NEGATIVE_INFINITY } else { Self::INFINITY });
        }
        let (mantissa, exponent) = match number.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => {
                (mantissa, parse_exponent(exponent).ok_or_else(malformed)?)
            }
            None => (number, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = || whole.bytes().chain(fraction.bytes());
        if digits().next().is_none() || !digits().all(|digit| digit.is_ascii_digit()) {
            return Err(malformed());
        }
        if exponent.abs() >= EXPONENT_MAX {
            return Err(format_overflow());
        }
        let unscaled = parse_digits(whole, fraction);
        let value = shift_point(unscaled, fraction.len() as i64 - exponent)?;
        Ok(if negative { value.neg() } else { value })
    }

    /// Formats the value with an exponent and this number of decimal places: `1.23e+04`. As in PostgreSQL, a digit that
    /// rounding adds stays before the point: 9.99 with one place is `10.0e+00`.
    #[must_use]
    pub fn to_scientific(&self, places: u32) -> String {
        let NumericKind::Finite(value) = &self.0 else { return self.to_string() };
        let exponent = value.exponent().unwrap_or(0);
        let significand = match u32::try_from(exponent) {
            Ok(exponent) => Decimal { scale: value.scale + exponent, ..value.clone() },
            Err(_) => {
                let zeros = exponent.unsigned_abs();
                Decimal { unscaled: value.unscaled.append_zeros(zeros), scale: value.scale }
            }
        };
        let rounded = significand.with_scale(places.cast_signed(), Rounding::HalfAway);
        format!("{rounded}e{exponent:+03}")
    }
}

/// Returns true for the characters that input functions skip at both ends of a number.
const fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}

/// Reads the exponent of a number. One that is too large for the type of the result is cut to its limit.
fn parse_exponent(text: &str) -> Option<i64> {
    let text = text.trim_start_matches(is_space);
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let value = digits.parse::<i64>().unwrap_or(i64::MAX);
    Some(if text.starts_with('-') { -value } else { value })
}

/// Reads decimal digits.
pub(super) fn parse_digits(whole: &str, fraction: &str) -> WideInteger {
    if whole.len() + fraction.len() <= SMALL_DIGITS {
        let digits = whole.bytes().chain(fraction.bytes());
        let value = digits.fold(0, |value, digit| value * 10 + i128::from(digit - b'0'));
        return WideInteger::Small(value);
    }
    let digits = [whole, fraction].concat();
    BigInt::parse_bytes(digits.as_bytes(), 10).expect("the text has only digits").into()
}

/// Returns `unscaled / 10^scale`. A negative scale appends zeros; it is limited before they need memory.
fn shift_point(unscaled: WideInteger, scale: i64) -> Result<Numeric, Error> {
    match u32::try_from(scale) {
        Ok(scale) if scale > SCALE_MAX => Err(format_overflow()),
        Ok(scale) => Numeric::finite(Decimal { unscaled, scale }),
        Err(_) if unscaled.is_zero() => Ok(Numeric::ZERO),
        Err(_) if scale < -i64::from(WHOLE_DIGITS_MAX) => Err(format_overflow()),
        Err(_) => {
            let zeros = scale.unsigned_abs() as u32;
            Numeric::finite(Decimal { unscaled: unscaled.append_zeros(zeros), scale: 0 })
        }
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            NumericKind::Finite(value) => value.fmt(f),
            NumericKind::Infinity => f.write_str("Infinity"),
            NumericKind::NegativeInfinity => f.write_str("-Infinity"),
            NumericKind::NaN => f.write_str("NaN"),
        }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.unscaled.digits();
        let scale = self.scale as usize;
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
        let sign = if self.unscaled.is_negative() { "-" } else { "" };
        let whole = if whole.is_empty() { "0" } else { whole };
        match scale {
            0 => write!(f, "{sign}{whole}"),
            _ => write!(f, "{sign}{whole}.{fraction:0>scale$}"),
        }
    }
}
