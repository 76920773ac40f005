//! Averages, variances and regressions from sums.

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::{cast, kernels::numeric::div},
    datatypes::{DataType, Float64Type},
};

use super::super::float_moments::read_state;
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{interval::Interval, numeric::Numeric},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("average", |args| {
        args.binary(|sum: Numeric, count: i64| sum.div(&Numeric::from(count)))
    }),
    Function::new("average_float8", |args| {
        let sums = cast(&args.array(0)?, &DataType::Float64)?;
        // PostgreSQL adds the values to 0, so that this sum is never -0.
        let sums = sums.as_primitive::<Float64Type>().unary::<_, Float64Type>(|sum| sum + 0.0);
        Ok(div(&sums, &cast(&args.array(1)?, &DataType::Float64)?)?)
    }),
    Function::new("average_interval", |args| {
        args.binary(|sum: Interval, count: i64| sum.divided_by(count as f64))
    }),
    Function::new("numeric_var_pop", |args| numeric(args, variance_of_all)),
    Function::new("numeric_var_samp", |args| numeric(args, variance_of_sample)),
    Function::new("numeric_stddev_pop", |args| {
        numeric(args, |sums| variance_of_all(sums)?.as_ref().map(root).transpose())
    }),
    Function::new("numeric_stddev_samp", |args| {
        numeric(args, |sums| variance_of_sample(sums)?.as_ref().map(root).transpose())
    }),
    Function::new("float8_var_pop", |args| float(args, |[n, _, sxx]| over(sxx, n))),
    Function::new("float8_var_samp", |args| float(args, |[n, _, sxx]| over(sxx, n - 1.0))),
    Function::new("float8_stddev_pop", |args| {
        float(args, |[n, _, sxx]| over(sxx, n).map(f64::sqrt))
    }),
    Function::new("float8_stddev_samp", |args| {
        float(args, |[n, _, sxx]| over(sxx, n - 1.0).map(f64::sqrt))
    }),
    Function::new("float8_covar_pop", |args| float(args, |[n, _, _, _, _, sxy]| over(sxy, n))),
    Function::new("float8_covar_samp", |args| {
        float(args, |[n, _, _, _, _, sxy]| over(sxy, n - 1.0))
    }),
    Function::new("float8_corr", |args| {
        float(args, |[_, _, sxx, _, syy, sxy]| {
            (sxx != 0.0 && syy != 0.0).then(|| sxy / (sxx * syy).sqrt())
        })
    }),
    Function::new("float8_regr_avgx", |args| float(args, |[n, sx, ..]: [f64; 6]| over(sx, n))),
    Function::new("float8_regr_avgy", |args| float(args, |[n, _, _, sy, _, _]| over(sy, n))),
    Function::new("float8_regr_count", |args| {
        args.each_row(&mut |row| Ok(sums::<6>(args, row)?.map_or(0, |[n, ..]| n as i64)))
    }),
    Function::new("float8_regr_sxx", |args| {
        float(args, |[n, _, sxx, ..]: [f64; 6]| (n >= 1.0).then_some(sxx))
    }),
    Function::new("float8_regr_syy", |args| {
        float(args, |[n, _, _, _, syy, _]| (n >= 1.0).then_some(syy))
    }),
    Function::new("float8_regr_sxy", |args| {
        float(args, |[n, _, _, _, _, sxy]| (n >= 1.0).then_some(sxy))
    }),
    Function::new("float8_regr_slope", |args| {
        float(args, |[_, _, sxx, _, _, sxy]| (sxx != 0.0).then(|| sxy / sxx))
    }),
    Function::new("float8_regr_intercept", |args| {
        float(args, |[n, sx, sxx, sy, _, sxy]| (sxx != 0.0).then(|| (sy - sx * sxy / sxx) / n))
    }),
    Function::new("float8_regr_r2", |args| {
        float(args, |[_, _, sxx, _, syy, sxy]| match (sxx, syy) {
            (0.0, _) => None,
            (_, 0.0) => Some(1.0),
            _ => Some((sxy * sxy) / (sxx * syy)),
        })
    }),
];

/// Number of values, their sum, and the sum of their squares.
type NumericSums = (i64, Numeric, Numeric);

fn numeric(
    args: &Arguments,
    result: fn(&NumericSums) -> Result<Option<Numeric>, Error>,
) -> Result<ArrayRef, Error> {
    args.ternary(|count: i64, sum: Numeric, squares: Numeric| result(&(count, sum, squares)))
}

fn variance_of_all(sums: &NumericSums) -> Result<Option<Numeric>, Error> {
    variance(sums, sums.0)
}

fn variance_of_sample(sums: &NumericSums) -> Result<Option<Numeric>, Error> {
    variance(sums, sums.0 - 1)
}

/// Returns `(n * sum of squares - square of sum) / (n * divisor)`.
fn variance((count, sum, squares): &NumericSums, divisor: i64) -> Result<Option<Numeric>, Error> {
    if divisor < 1 {
        return Ok(None);
    }
    let count = Numeric::from(*count);
    let difference = count.mul(squares)?.sub(&sum.mul(sum)?)?;
    if difference <= Numeric::ZERO {
        return Ok(Some(Numeric::ZERO));
    }
    difference.div(&count.mul(&Numeric::from(divisor))?).map(Some)
}

/// Returns the square root with as many decimal places as the variance.
fn root(variance: &Numeric) -> Result<Numeric, Error> {
    let root = variance.sqrt()?;
    match variance.scale() {
        Some(scale) => root.round(scale.cast_signed()),
        None => Ok(root),
    }
}

fn over(sum: f64, count: f64) -> Option<f64> {
    (count >= 1.0).then(|| sum / count)
}

/// Computes a result from the sums that an array of floats holds.
fn float<const SUMS: usize>(
    args: &Arguments,
    result: impl Fn([f64; SUMS]) -> Option<f64>,
) -> Result<ArrayRef, Error> {
    args.each_row(&mut |row| Ok(sums(args, row)?.and_then(&result)))
}

/// Returns the sums of a row; `None` if there are no values.
fn sums<const SUMS: usize>(args: &Arguments, row: usize) -> Result<Option<[f64; SUMS]>, Error> {
    let arrays = args.array(0)?;
    let state = arrays.as_list_opt::<i32>().filter(|arrays| arrays.is_valid(row));
    let state = state.and_then(|arrays| read_state::<SUMS>(&arrays.value(row)));
    let sums = state
        .ok_or_else(|| Error::of("22023", format_args!("expected {SUMS}-element float8 array")))?;
    Ok(Some(sums).filter(|sums| sums.first().is_some_and(|count| *count > 0.0)))
}
