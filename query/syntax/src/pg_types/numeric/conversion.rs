//! Conversions between numerics and integers, floats and Arrow decimals.

use super::{
    Numeric, NumericKind,
    decimal::Decimal,
    wide_integer::{Rounding, WideInteger},
};
use crate::Error;

/// Decimal digits that a float of 8 bytes, and one of 4 bytes, always keeps.
pub(super) const FLOAT8_DIGITS: usize = 15;
const FLOAT4_DIGITS: usize = 6;
/// Greatest integer up to which a float of 8 bytes holds every one.
const FLOAT8_INTEGER_MAX: u128 = 1 << 53;
/// Powers of ten that a float of 8 bytes holds exactly.
const FLOAT8_POWERS: [f64; 16] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];

macro_rules! from_integers {
    ($($integer:ty),*) => { $(
        impl From<$integer> for Numeric {
            fn from(value: $integer) -> Self {
                Self(NumericKind::Finite(Decimal { unscaled: WideInteger::Small(value.into()), scale: 0 }))
            }
        }
    )* };
}

from_integers! { i16, i32, i64, u32, i128 }

/// An integer type of SQL.
pub trait SqlInteger: TryFrom<i128> {
    /// SQL name of the type, for messages.
    const NAME: &'static str;
}

impl SqlInteger for i16 {
    const NAME: &'static str = "smallint";
}

impl SqlInteger for i32 {
    const NAME: &'static str = "integer";
}

impl SqlInteger for i64 {
    const NAME: &'static str = "bigint";
}

impl Numeric {
    /// Returns the value of an Arrow decimal.
    #[must_use]
    pub fn from_decimal(unscaled: i128, scale: i8) -> Self {
        let unscaled = WideInteger::Small(unscaled);
        Self(NumericKind::Finite(match u32::try_from(scale) {
            Ok(scale) => Decimal { unscaled, scale },
            Err(_) => {
                let zeros = u32::from(scale.unsigned_abs());
                Decimal { unscaled: unscaled.append_zeros(zeros), scale: 0 }
            }
        }))
    }

    /// Returns the unscaled number of an Arrow decimal with this precision and scale, rounded half away from zero.
    pub fn to_decimal(&self, precision: u8, scale: i8) -> Result<i128, Error> {
        let scale = i32::from(scale);
        let NumericKind::Finite(value) = self.with_precision(precision.into(), scale)?.0 else {
            let column = format_args!("NaN in a column of type numeric({precision},{scale})");
            return Err(Error::unsupported(column));
        };
        // A negative scale leaves out zeros before the decimal point.
        let zeros = scale.min(0).unsigned_abs();
        match value.unscaled.drop_digits(zeros, Rounding::Truncate) {
            WideInteger::Small(unscaled) => Ok(unscaled),
            WideInteger::Large(_) => Err(field_overflow(precision.into(), scale)),
        }
    }

    /// Converts to `numeric(precision, scale)`: rounds half away from zero and checks the range.
    pub fn with_precision(&self, precision: i32, scale: i32) -> Result<Self, Error> {
        let value = match &self.0 {
            NumericKind::Finite(value) => value.with_scale(scale, Rounding::HalfAway),
            NumericKind::NaN => return Ok(Self::NAN),
            NumericKind::Infinity | NumericKind::NegativeInfinity => {
                return Err(Error::of("22003", "numeric field overflow").with_detail(format_args!(
                    "A field with precision {precision}, scale {scale} cannot hold an infinite value."
                )));
            }
        };
        match value.exponent() {
            Some(exponent) if exponent >= precision - scale => {
                Err(field_overflow(precision, scale))
            }
            _ => Self::finite(value),
        }
    }

    /// Rounds half away from zero to an integer.
    pub fn to_integer<T: SqlInteger>(&self) -> Result<T, Error> {
        let value = match &self.0 {
            NumericKind::Finite(value) => value.with_scale(0, Rounding::HalfAway).unscaled,
            special => {
                let special = if matches!(special, NumericKind::NaN) { "NaN" } else { "infinity" };
                let message = format_args!("cannot convert {special} to {}", T::NAME);
                return Err(Error::of("0A000", message));
            }
        };
        match value {
            WideInteger::Small(value) => T::try_from(value).ok(),
            WideInteger::Large(_) => None,
        }
        .ok_or_else(|| out_of_range(T::NAME))
    }

    /// Converts a float of 8 bytes, rounded to 15 digits as in PostgreSQL.
    pub fn from_f64(value: f64) -> Result<Self, Error> {
        Self::parse(&format!("{value:.*e}", FLOAT8_DIGITS - 1))?.trim_scale()
    }

    /// Converts a float of 4 bytes, rounded to 6 digits as in PostgreSQL.
    pub fn from_f32(value: f32) -> Result<Self, Error> {
        Self::parse(&format!("{value:.*e}", FLOAT4_DIGITS - 1))?.trim_scale()
    }

    /// Converts to a float of 8 bytes.
    pub fn to_f64(&self) -> Result<f64, Error> {
        let value = match &self.0 {
            NumericKind::Finite(value) => value.to_f64_lossy(),
            NumericKind::Infinity => f64::INFINITY,
            NumericKind::NegativeInfinity => f64::NEG_INFINITY,
            NumericKind::NaN => f64::NAN,
        };
        match self.fits_float(value) {
            true => Ok(value),
            false => Err(self.float_overflow("double precision")),
        }
    }

    /// Converts to a float of 4 bytes.
    pub fn to_f32(&self) -> Result<f32, Error> {
        // Rounding twice, by way of 8 bytes, could give another result.
        let value = self.to_string().parse::<f32>().expect("numbers have the same form as floats");
        match self.fits_float(value.into()) {
            true => Ok(value),
            false => Err(self.float_overflow("real")),
        }
    }

    /// Returns false if a number became infinity or zero by its conversion to a float.
    const fn fits_float(&self, value: f64) -> bool {
        !matches!(self.0, NumericKind::Finite(_))
            || value.is_finite() && (value != 0.0 || self.is_zero())
    }

    fn float_overflow(&self, type_name: &str) -> Error {
        Error::of("22003", format_args!("\"{self}\" is out of range for type {type_name}"))
    }
}

impl Decimal {
    /// Converts to a float of 8 bytes: infinity if the number is too large, zero if it is too small.
    pub(super) fn to_f64_lossy(&self) -> f64 {
        if let WideInteger::Small(unscaled) = self.unscaled
            && let Some(float) = exact_float(unscaled, self.scale)
        {
            return float;
        }
        self.to_string().parse().expect("numbers have the same form as floats")
    }
}

/// Returns `unscaled / 10^scale` if floats hold both numbers exactly, so that the division rounds once.
#[inline]
pub(super) fn exact_float(unscaled: i128, scale: u32) -> Option<f64> {
    let power = FLOAT8_POWERS.get(scale as usize)?;
    (unscaled.unsigned_abs() <= FLOAT8_INTEGER_MAX).then(|| unscaled as i64 as f64 / power)
}

/// Error for a value outside of the range of its type, such as `integer out of range`.
pub fn out_of_range(type_name: &str) -> Error {
    Error::of("22003", format_args!("{type_name} out of range"))
}

/// Error for a number with too many digits for `numeric(precision, scale)`.
fn field_overflow(precision: i32, scale: i32) -> Error {
    let limit = match precision - scale {
        0 => "1".to_owned(),
        digits => format!("10^{digits}"),
    };
    Error::of("22003", "numeric field overflow").with_detail(format_args!(
        "A field with precision {precision}, scale {scale} must round to an absolute value less than {limit}."
    ))
}
