//! Casts between numbers.

use arrow::{
    array::{ArrayRef, AsArray as _},
    compute::{CastOptions, cast, cast_with_options},
    datatypes::DataType,
};

use super::float::{overflow, underflow};
use super::scaled_columns::ScaledColumn;
use crate::{
    Error,
    functions::{Arguments, Function, io::relabeled},
    pg_types::{
        numeric::{Numeric, ShortNumeric, SqlInteger, out_of_range},
        pg_type::PgType,
    },
};

/// Casts to a type that holds all values, or the nearest ones.
pub(super) const WIDENING: &[Function] = &[
    // The result may be an OID, which has the bits of the integer.
    Function::new("i2toi4", |args| {
        relabeled(&cast(&args.array(0)?, &DataType::Int32)?, args.result_type())
    }),
    Function::new("int28", widen),
    Function::new("int48", widen),
    Function::new("oidtoi8", widen),
    Function::new("i2tof", widen),
    Function::new("i4tof", widen),
    Function::new("i8tof", widen),
    Function::new("i2tod", widen),
    Function::new("i4tod", widen),
    Function::new("i8tod", widen),
    Function::new("ftod", widen),
];

pub(super) const NARROWING: &[Function] = &[
    Function::new("i4toi2", |args| narrow(args, i16::NAME)),
    Function::new("int82", |args| narrow(args, i16::NAME)),
    Function::new("int84", |args| narrow(args, i32::NAME)),
    Function::new("i8tooid", |args| narrow(args, "OID")),
    Function::new("ftoi2", |args| args.unary(|value: f32| float_to_integer::<i16>(value.into()))),
    Function::new("ftoi4", |args| args.unary(|value: f32| float_to_integer::<i32>(value.into()))),
    Function::new("ftoi8", |args| args.unary(|value: f32| float_to_integer::<i64>(value.into()))),
    Function::new("dtoi2", |args| args.unary(float_to_integer::<i16>)),
    Function::new("dtoi4", |args| args.unary(float_to_integer::<i32>)),
    Function::new("dtoi8", |args| args.unary(float_to_integer::<i64>)),
    Function::new("dtof", |args| args.unary(to_real)),
];

pub(super) const NUMERIC: &[Function] = &[
    Function::new("int2_numeric", |args| args.unary(|value: i16| Ok(Numeric::from(value))))
        .short(|args| args.scaled_unary(Some, Some)),
    Function::new("int4_numeric", |args| args.unary(|value: i32| Ok(Numeric::from(value))))
        .short(|args| args.scaled_unary(Some, Some)),
    Function::new("int8_numeric", |args| args.unary(|value: i64| Ok(Numeric::from(value))))
        .short(|args| args.scaled_unary(Some, Some)),
    Function::new("stored_numeric", |args| args.unary(|bytes: &[u8]| Numeric::from_compact(bytes)))
        .short(|args| {
            let stored = args.array(0).ok()?;
            let stored = stored.as_binary_opt::<i32>()?;
            ScaledColumn::of_stored(stored)
                .and_then(|own| args.scaled_result(own))
                .or_else(|| args.short_rows(|row| ShortNumeric::from_compact(stored.value(row))))
        }),
    Function::new("float4_numeric", |args| args.unary(Numeric::from_f32)),
    Function::new("float8_numeric", |args| args.unary(Numeric::from_f64)).short(|args| {
        let floats = args.reader::<f64>(0).ok()?;
        args.short_rows(|row| ShortNumeric::from_f64(floats.value(row)))
    }),
    Function::new("numeric_int2", |args| args.unary(|value: Numeric| value.to_integer::<i16>()))
        .short(|args| args.short_unary(short_integer::<i16>)),
    Function::new("numeric_int4", |args| args.unary(|value: Numeric| value.to_integer::<i32>()))
        .short(|args| args.short_unary(short_integer::<i32>)),
    Function::new("numeric_int8", |args| args.unary(|value: Numeric| value.to_integer::<i64>()))
        .short(|args| args.short_unary(short_integer::<i64>)),
    Function::new("numeric_float4", |args| args.unary(|value: Numeric| value.to_f32())),
    Function::new("numeric_float8", |args| args.unary(|value: Numeric| value.to_f64()))
        .short(|args| args.short_unary(ShortNumeric::to_f64)),
    Function::new("numeric", |args| args.binary(fit_precision)).short(fit_short_precision),
];

fn widen(args: &Arguments) -> Result<ArrayRef, Error> {
    Ok(cast(&args.array(0)?, args.result_type())?)
}

/// Casts integers to a smaller type. `type_name` is for messages.
fn narrow(args: &Arguments, type_name: &str) -> Result<ArrayRef, Error> {
    let options = CastOptions { safe: false, ..CastOptions::default() };
    cast_with_options(&args.array(0)?, args.result_type(), &options)
        .map_err(|_| out_of_range(type_name))
}

/// Rounds to an integer, halves to the even one.
pub(super) fn float_to_integer<T: SqlInteger>(value: f64) -> Result<T, Error> {
    let rounded = value.round_ties_even();
    let fits = (i64::MIN as f64..-(i64::MIN as f64)).contains(&rounded);
    let integer = T::try_from(i128::from(rounded as i64)).ok().filter(|_| fits);
    integer.ok_or_else(|| out_of_range(T::NAME))
}

fn to_real(value: f64) -> Result<f32, Error> {
    match value as f32 {
        real if real.is_infinite() && value.is_finite() => Err(overflow()),
        0.0 if value != 0.0 => Err(underflow()),
        real => Ok(real),
    }
}

/// Rounds a number to the scale of a type modifier, and checks its precision.
fn fit_precision(value: Numeric, modifier: i32) -> Result<Numeric, Error> {
    match PgType::NUMERIC.with_modifier(modifier).precision_and_scale() {
        Some((precision, scale)) => value.with_precision(precision, scale),
        None => Ok(value),
    }
}

fn fit_short_precision(args: &Arguments) -> Option<ArrayRef> {
    let modifier = args.reader::<i32>(1).ok().filter(|_| args.is_constant(1))?.value(0);
    let (precision, scale) = PgType::NUMERIC.with_modifier(modifier).precision_and_scale()?;
    args.short_unary(|value| value.with_precision(precision, scale))
}

fn short_integer<T: SqlInteger>(value: ShortNumeric) -> Option<T> {
    T::try_from(value.round(0)?.unscaled()).ok()
}
