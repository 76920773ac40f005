//! Arithmetic with floats. Infinity as a result of finite numbers is an error, and so is a zero that stands for a
//! smaller number.

use arrow::{
    array::{Array, ArrayRef, AsArray, PrimitiveArray},
    compute::kernels::numeric,
    datatypes::{ArrowPrimitiveType, Float32Type, Float64Type},
};

use super::{compare::compare_floats, integer::ArrowOperation};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::numeric::division_by_zero,
};

/// Number of results that are tested together. One zero among them has each tested again.
const CHECKED_ROWS: usize = 64;

/// Checks the result of an operation against its operands.
type ResultCheck = fn(a: f64, b: f64, result: f64) -> Result<(), Error>;

/// Defines the operators `+ - * /`, with the type in which they compute.
macro_rules! arithmetic {
    ($($wide:ty: $add:literal $subtract:literal $multiply:literal $divide:literal;)*) => {
        pub(super) const ARITHMETIC: &[Function] = &[$(
            Function::new($add, |args| compute::<$wide>(args, numeric::add, check_sum)),
            Function::new($subtract, |args| compute::<$wide>(args, numeric::sub, check_sum)),
            Function::new($multiply, |args| compute::<$wide>(args, numeric::mul, check_product)),
            Function::new($divide, |args| compute::<$wide>(args, numeric::div, check_quotient)),
        )*];
    };
}

arithmetic! {
    Float32Type: "float4pl" "float4mi" "float4mul" "float4div";
    Float64Type: "float8pl" "float8mi" "float8mul" "float8div";
    Float64Type: "float48pl" "float48mi" "float48mul" "float48div";
    Float64Type: "float84pl" "float84mi" "float84mul" "float84div";
}

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("float4um", |args| Ok(numeric::neg(&args.array(0)?)?)),
    Function::new("float8um", |args| Ok(numeric::neg(&args.array(0)?)?)),
    Function::new("float4up", |args| args.array(0)),
    Function::new("float8up", |args| args.array(0)),
    Function::new("float4abs", |args| args.unary(|value: f32| Ok(value.abs()))),
    Function::new("float8abs", |args| args.unary(|value: f64| Ok(value.abs()))),
    Function::new("float4larger", |args| {
        args.binary(|a: f32, b: f32| {
            Ok(if compare_floats(a.into(), b.into()).is_gt() { a } else { b })
        })
    }),
    Function::new("float4smaller", |args| {
        args.binary(|a: f32, b: f32| {
            Ok(if compare_floats(a.into(), b.into()).is_lt() { a } else { b })
        })
    }),
    Function::new("float8larger", |args| {
        args.binary(|a: f64, b: f64| Ok(if compare_floats(a, b).is_gt() { a } else { b }))
    }),
    Function::new("float8smaller", |args| {
        args.binary(|a: f64, b: f64| Ok(if compare_floats(a, b).is_lt() { a } else { b }))
    }),
];

/// Computes with whole columns. Only if a result looks like that of a failed operation, the rows are checked one by
/// one.
fn compute<T: ArrowPrimitiveType>(
    args: &Arguments,
    operation: ArrowOperation,
    check: ResultCheck,
) -> Result<ArrayRef, Error>
where
    T::Native: Into<f64>,
{
    let a = args.datum_as(0, &T::DATA_TYPE)?;
    let b = args.datum_as(1, &T::DATA_TYPE)?;
    let result = operation(a.as_ref(), b.as_ref())?;
    let values: &PrimitiveArray<T> = result.as_primitive();
    let operands =
        [a.get(), b.get()].map(|(array, constant)| (array.as_primitive::<T>(), constant));
    for (piece, first) in values.values().chunks(CHECKED_ROWS).zip((0..).step_by(CHECKED_ROWS)) {
        // False for zero, infinity and NaN. In this form, the compiler tests several values at a time.
        let is_plain = |value: &&T::Native| {
            let size = (**value).into().abs();
            size * 0.0 < size
        };
        if piece.iter().filter(is_plain).count() == piece.len() {
            continue;
        }
        for (value, row) in piece.iter().zip(first..) {
            if !is_plain(&value) && values.is_valid(row) {
                let [a, b] =
                    operands.map(|(array, constant)| array.value(if constant { 0 } else { row }));
                check(a.into(), b.into(), (*value).into())?;
            }
        }
    }
    Ok(result)
}

fn check_sum(a: f64, b: f64, result: f64) -> Result<(), Error> {
    match result.is_infinite() && !a.is_infinite() && !b.is_infinite() {
        true => Err(overflow()),
        false => Ok(()),
    }
}

/// Checks the result of a multiplication.
pub(super) fn check_product(a: f64, b: f64, result: f64) -> Result<(), Error> {
    match result == 0.0 && a != 0.0 && b != 0.0 {
        true => Err(underflow()),
        false => check_sum(a, b, result),
    }
}

/// Checks the result of a division.
pub(super) fn check_quotient(a: f64, b: f64, result: f64) -> Result<(), Error> {
    if b == 0.0 && !a.is_nan() {
        return Err(division_by_zero());
    }
    if result == 0.0 && a != 0.0 && !b.is_infinite() {
        return Err(underflow());
    }
    if result.is_infinite() && !a.is_infinite() { Err(overflow()) } else { Ok(()) }
}

/// Error for a float that is too large.
pub(super) fn overflow() -> Error {
    Error::of("22003", "value out of range: overflow")
}

/// Error for a float that is too small.
pub(super) fn underflow() -> Error {
    Error::of("22003", "value out of range: underflow")
}
