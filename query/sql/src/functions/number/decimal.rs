//! Operators and functions of numerics.

use super::{scaled_columns::ScaledColumn, short_columns::SHORT_FORM};
use crate::{
    functions::Function,
    pg_types::numeric::{Numeric, ShortNumeric},
};

pub(super) const ARITHMETIC: &[Function] = &[
    Function::new("numeric_add", |args| args.binary(|a: Numeric, b: Numeric| a.add(&b)))
        .short(|args| args.scaled_binary(ScaledColumn::add, ShortNumeric::checked_add)),
    Function::new("numeric_sub", |args| args.binary(|a: Numeric, b: Numeric| a.sub(&b)))
        .short(|args| args.scaled_binary(ScaledColumn::subtract, ShortNumeric::checked_sub)),
    Function::new("numeric_mul", |args| args.binary(|a: Numeric, b: Numeric| a.mul(&b)))
        .short(|args| args.scaled_binary(ScaledColumn::multiply, ShortNumeric::checked_mul)),
    Function::new("numeric_div", |args| args.binary(|a: Numeric, b: Numeric| a.div(&b)))
        .short(|args| args.short_binary(ShortNumeric::checked_div)),
    // Only fused calls use it, for `floor(a / b)`.
    Function::new("numeric_div_floor", |args| {
        args.binary(|a: Numeric, b: Numeric| a.div(&b)?.floor())
    })
    .short(|args| {
        args.scaled_binary(ScaledColumn::divide_and_floor, ShortNumeric::checked_div_floor)
    }),
    Function::new("numeric_mod", |args| args.binary(|a: Numeric, b: Numeric| a.rem(&b)))
        .short(|args| args.short_binary(ShortNumeric::checked_rem)),
    Function::new("numeric_div_trunc", |args| {
        args.binary(|a: Numeric, b: Numeric| a.div_trunc(&b))
    }),
    Function::new("numeric_power", |args| args.binary(|a: Numeric, b: Numeric| a.power(&b))),
    Function::new("numeric_uminus", |args| args.unary(|value: Numeric| Ok(value.neg()))).short(
        |args| {
            args.scaled_unary(|all| all.map(i64::overflowing_neg), |value| Some(value.negated()))
        },
    ),
    Function::new("numeric_uplus", |args| args.unary(|value: Numeric| Ok(value))),
    Function::new("numeric_inc", |args| args.unary(|value: Numeric| value.add(&Numeric::ONE))),
];

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("numeric_abs", |args| args.unary(|value: Numeric| Ok(value.abs()))).short(
        |args| args.scaled_unary(|all| all.map(i64::overflowing_abs), |value| Some(value.abs())),
    ),
    Function::new("numeric_sign", |args| args.unary(|value: Numeric| Ok(value.signum()))),
    Function::new("numeric_ceil", |args| args.unary(|value: Numeric| value.ceil()))
        .short(|args| args.short_unary(|value| Some(value.negated().floor()?.negated()))),
    Function::new("numeric_floor", |args| args.unary(|value: Numeric| value.floor()))
        .short(|args| args.scaled_unary(ScaledColumn::floor, ShortNumeric::floor)),
    Function::new("numeric_round", |args| {
        args.binary(|value: Numeric, scale: i32| value.round(scale))
    })
    .short(|args| {
        args.scaled_binary(ScaledColumn::round_to, |value, scale| value.round(scale.unscaled()))
    }),
    Function::new("numeric_trunc", |args| {
        args.binary(|value: Numeric, scale: i32| value.trunc(scale))
    })
    .short(|args| args.short_binary(|value, scale| value.trunc(scale.unscaled()))),
    Function::new("round_numeric", |args| args.unary(|value: Numeric| value.round(0)))
        .short(|args| args.scaled_unary(|all| all.round(0), |value| value.round(0))),
    Function::new("trunc_numeric", |args| args.unary(|value: Numeric| value.trunc(0)))
        .short(|args| args.short_unary(|value| value.trunc(0))),
    Function::new("numeric_sqrt", |args| args.unary(|value: Numeric| value.sqrt())),
    Function::new("numeric_exp", |args| args.unary(|value: Numeric| value.exp())),
    Function::new("numeric_ln", |args| args.unary(|value: Numeric| value.ln())),
    Function::new("numeric_log", |args| {
        args.binary(|base: Numeric, value: Numeric| base.log(&value))
    }),
    Function::new("log_numeric", |args| args.unary(log10)),
    Function::new("log10_numeric", |args| args.unary(log10)),
    Function::new("numeric_fac", |args| args.unary(Numeric::factorial)),
    Function::new("numeric_gcd", |args| args.binary(|a: Numeric, b: Numeric| a.gcd(&b))),
    Function::new("numeric_lcm", |args| args.binary(|a: Numeric, b: Numeric| a.lcm(&b))),
    Function::new("numeric_larger", |args| args.binary(|a: Numeric, b: Numeric| Ok(a.max(b)))),
    Function::new("numeric_smaller", |args| {
        // Of equal values, the second one counts with its scale.
        args.binary(|a: Numeric, b: Numeric| Ok(if a < b { a } else { b }))
    }),
    Function::new("numeric_scale", |args| args.unary(|value: Numeric| Ok(to_int4(value.scale())))),
    Function::new("numeric_min_scale", |args| {
        args.unary(|value: Numeric| Ok(to_int4(value.min_scale())))
    }),
    Function::new("numeric_trim_scale", |args| args.unary(|value: Numeric| value.trim_scale())),
    Function::new("numeric_key", |args| args.unary(|value: Numeric| Ok(value.key())))
        // A short operand asks for the number itself.
        .short(|args| {
            if *args.result_type() == SHORT_FORM {
                args.array(0).ok()
            } else {
                args.short_unary(Some)
            }
        }),
];

fn log10(value: Numeric) -> Result<Numeric, crate::Error> {
    Numeric::from(10).log(&value)
}

/// Converts a scale, which is far below the limit of the type.
fn to_int4(scale: Option<u32>) -> Option<i32> {
    scale.map(u32::cast_signed)
}
