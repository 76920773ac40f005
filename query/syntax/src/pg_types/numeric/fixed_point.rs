//! Square root, exponential function and natural logarithm of decimal numbers, rounded to any number of places.
//!
//! The series work on integers that stand for multiples of `10^-places`, with a few places more than the result shows.

use num_bigint::BigInt;

use super::{
    decimal::Decimal,
    wide_integer::{Rounding, WideInteger},
};

/// Places of intermediate results beyond those of the result.
const GUARD_PLACES: u32 = 12;
/// Places that an error can move up when the logarithm of 10 is multiplied by the exponent of a number.
const EXPONENT_PLACES: u32 = 6;
/// Number of halvings of an argument that together cost one place.
const HALVINGS_OF_PLACE: u32 = 3;

/// Returns the square root of a number that is not negative.
pub(super) fn sqrt(value: &Decimal, scale: u32) -> Decimal {
    // The place after the last one decides the rounding; whatever follows it does not.
    let places = scale + 1;
    let radicand = shifted(value, 2 * i64::from(places));
    let root = match radicand {
        WideInteger::Small(radicand) => WideInteger::Small(radicand.isqrt()),
        WideInteger::Large(radicand) => radicand.sqrt().into(),
    };
    rounded(root, places, scale)
}

/// Returns `e^value`, where `estimate` is about the value.
pub(super) fn exp(value: &Decimal, estimate: f64, scale: u32) -> Decimal {
    // The series converges fast for small arguments, and e^x = (e^(x/2))^2.
    let halvings = (estimate.abs() * 100.0).max(1.0).log2().ceil() as u32;
    let whole_digits = (estimate * std::f64::consts::LOG10_E).max(0.0) as u32;
    let places = scale + whole_digits + halvings / HALVINGS_OF_PLACE + GUARD_PLACES;
    let one = BigInt::from(10).pow(places);
    let argument = shifted(value, places.into()).to_big() >> halvings;
    let mut sum = &one + &argument;
    let mut term = argument.clone();
    for divisor in 2_u32.. {
        term = &term * &argument / &one / divisor;
        if term == BigInt::ZERO {
            break;
        }
        sum += &term;
    }
    for _ in 0..halvings {
        sum = &sum * &sum / &one;
    }
    rounded(sum.into(), places, scale)
}

/// Returns the natural logarithm of a number above zero.
pub(super) fn ln(value: &Decimal, scale: u32) -> Decimal {
    let places = scale + EXPONENT_PLACES + GUARD_PLACES;
    let one = BigInt::from(10).pow(places);
    // value = fraction * 10^exponent, with a fraction from 0.3 to 3.
    let mut exponent = value.exponent().unwrap_or(0);
    let mut fraction = shifted(value, i64::from(places) - i64::from(exponent)).to_big();
    if fraction > &one * 3 {
        exponent += 1;
        fraction = shifted(value, i64::from(places) - i64::from(exponent)).to_big();
    }
    // ln x = 2 * ln(sqrt x); the series converges fast near 1.
    let mut doublings = 1_u32;
    while (&fraction - &one).magnitude() * 20_u32 > *one.magnitude() {
        fraction = (&fraction * &one).sqrt();
        doublings += 1;
    }
    let ratio = (&fraction - &one) * &one / (&fraction + &one);
    let square = &ratio * &ratio / &one;
    let ln_fraction = area_tangent(ratio, |power| power * &square / &one) << doublings;
    let ln_exponent = if exponent == 0 { BigInt::ZERO } else { ln_10(&one) * exponent };
    rounded((ln_fraction + ln_exponent).into(), places, scale)
}

/// Returns the logarithm of 10, which is `6 artanh(1/3) + 2 artanh(1/9)`.
fn ln_10(one: &BigInt) -> BigInt {
    let reciprocal =
        |divisor: u32| area_tangent(one / divisor, |power| power / (divisor * divisor));
    reciprocal(3) * 6 + reciprocal(9) * 2
}

/// Returns `artanh(x) = x + x^3 / 3 + x^5 / 5 ...`. `next` multiplies a power by the square of x.
fn area_tangent(x: BigInt, next: impl Fn(BigInt) -> BigInt) -> BigInt {
    let mut sum = x.clone();
    let mut power = x;
    for divisor in (3_u32..).step_by(2) {
        power = next(power);
        let term = &power / divisor;
        if term == BigInt::ZERO {
            break;
        }
        sum += term;
    }
    sum
}

/// Returns `value * 10^places` without its fraction.
fn shifted(value: &Decimal, places: i64) -> WideInteger {
    let zeros = places - i64::from(value.scale);
    match u32::try_from(zeros) {
        Ok(zeros) => value.unscaled.append_zeros(zeros),
        Err(_) => value.unscaled.drop_digits(zeros.unsigned_abs() as u32, Rounding::Truncate),
    }
}

fn rounded(unscaled: WideInteger, places: u32, scale: u32) -> Decimal {
    Decimal { unscaled, scale: places }.with_scale(scale.cast_signed(), Rounding::HalfAway)
}
