//! ArrowComparison operators of all types whose values compare as their Arrow values do, and of floats and numerics.
//!
//! Plans compare columns with DataFusion's own operators. These kernels serve the other places: `= ANY (array)`,
//! comparisons of rows, and calls by name.

use std::{cmp::Ordering, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, Datum, Scalar},
    compute::kernels::cmp,
    datatypes::{DataType, Float64Type},
    error::ArrowError,
};

use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::numeric::Numeric,
};

/// A comparison of Arrow.
type ArrowComparison = fn(&dyn Datum, &dyn Datum) -> Result<BooleanArray, ArrowError>;

/// Defines the operators `= <> < <= > >=` of types. The first word says how their values are compared.
macro_rules! comparisons {
    ($name:ident: $($with:ident, $eq:literal $ne:literal $lt:literal $le:literal $gt:literal $ge:literal;)*) => {
        pub(super) const $name: &[Function] = &[$(
            Function::new($eq, |args| $with(args, cmp::eq, Ordering::is_eq)),
            Function::new($ne, |args| $with(args, cmp::neq, Ordering::is_ne)),
            Function::new($lt, |args| $with(args, cmp::lt, Ordering::is_lt)),
            Function::new($le, |args| $with(args, cmp::lt_eq, Ordering::is_le)),
            Function::new($gt, |args| $with(args, cmp::gt, Ordering::is_gt)),
            Function::new($ge, |args| $with(args, cmp::gt_eq, Ordering::is_ge)),
        )*];
    };
}

comparisons! { NUMBERS:
    arrow, "int2eq" "int2ne" "int2lt" "int2le" "int2gt" "int2ge";
    arrow, "int4eq" "int4ne" "int4lt" "int4le" "int4gt" "int4ge";
    arrow, "int8eq" "int8ne" "int8lt" "int8le" "int8gt" "int8ge";
    arrow, "oideq" "oidne" "oidlt" "oidle" "oidgt" "oidge";
    integers, "int24eq" "int24ne" "int24lt" "int24le" "int24gt" "int24ge";
    integers, "int28eq" "int28ne" "int28lt" "int28le" "int28gt" "int28ge";
    integers, "int42eq" "int42ne" "int42lt" "int42le" "int42gt" "int42ge";
    integers, "int48eq" "int48ne" "int48lt" "int48le" "int48gt" "int48ge";
    integers, "int82eq" "int82ne" "int82lt" "int82le" "int82gt" "int82ge";
    integers, "int84eq" "int84ne" "int84lt" "int84le" "int84gt" "int84ge";
    floats, "float4eq" "float4ne" "float4lt" "float4le" "float4gt" "float4ge";
    floats, "float8eq" "float8ne" "float8lt" "float8le" "float8gt" "float8ge";
    floats, "float48eq" "float48ne" "float48lt" "float48le" "float48gt" "float48ge";
    floats, "float84eq" "float84ne" "float84lt" "float84le" "float84gt" "float84ge";
}

/// Defines an operator of numerics.
macro_rules! numeric_comparison {
    ($name:literal, $test:ident) => {
        Function::new($name, |args| args.binary(|a: Numeric, b: Numeric| Ok(a.cmp(&b).$test())))
            .short(|args| {
                args.scaled_comparison(std::cmp::Ordering::$test)
                    .or_else(|| args.short_binary(|a, b| Some(a.compare(b)?.$test())))
            })
    };
}

pub(super) const NUMERICS: &[Function] = &[
    numeric_comparison!("numeric_eq", is_eq),
    numeric_comparison!("numeric_ne", is_ne),
    numeric_comparison!("numeric_lt", is_lt),
    numeric_comparison!("numeric_le", is_le),
    numeric_comparison!("numeric_gt", is_gt),
    numeric_comparison!("numeric_ge", is_ge),
];

comparisons! { OTHERS:
    arrow, "booleq" "boolne" "boollt" "boolle" "boolgt" "boolge";
    arrow, "texteq" "textne" "text_lt" "text_le" "text_gt" "text_ge";
    arrow, "nameeq" "namene" "namelt" "namele" "namegt" "namege";
    arrow, "nameeqtext" "namenetext" "namelttext" "nameletext" "namegttext" "namegetext";
    arrow, "texteqname" "textnename" "textltname" "textlename" "textgtname" "textgename";
    arrow, "chareq" "charne" "charlt" "charle" "chargt" "charge";
    arrow, "byteaeq" "byteane" "bytealt" "byteale" "byteagt" "byteage";
    arrow, "uuid_eq" "uuid_ne" "uuid_lt" "uuid_le" "uuid_gt" "uuid_ge";
    arrow, "date_eq" "date_ne" "date_lt" "date_le" "date_gt" "date_ge";
    arrow, "time_eq" "time_ne" "time_lt" "time_le" "time_gt" "time_ge";
    arrow, "timestamp_eq" "timestamp_ne" "timestamp_lt" "timestamp_le" "timestamp_gt" "timestamp_ge";
    padded, "bpchareq" "bpcharne" "bpcharlt" "bpcharle" "bpchargt" "bpcharge";
}

/// Comparisons by bytes, which is the order of texts anyway.
pub(super) const PATTERNS: &[Function] = &[
    Function::new("text_pattern_lt", |args| arrow(args, cmp::lt, Ordering::is_lt)),
    Function::new("text_pattern_le", |args| arrow(args, cmp::lt_eq, Ordering::is_le)),
    Function::new("text_pattern_gt", |args| arrow(args, cmp::gt, Ordering::is_gt)),
    Function::new("text_pattern_ge", |args| arrow(args, cmp::gt_eq, Ordering::is_ge)),
    Function::new("bpchar_pattern_lt", |args| padded(args, cmp::lt, Ordering::is_lt)),
    Function::new("bpchar_pattern_le", |args| padded(args, cmp::lt_eq, Ordering::is_le)),
    Function::new("bpchar_pattern_gt", |args| padded(args, cmp::gt, Ordering::is_gt)),
    Function::new("bpchar_pattern_ge", |args| padded(args, cmp::gt_eq, Ordering::is_ge)),
];

/// Transaction ids have no order. They can also be compared with an `int4`.
pub(super) const XIDS: &[Function] = &[
    Function::new("xideq", |args| integers(args, cmp::eq, Ordering::is_eq)),
    Function::new("xidneq", |args| integers(args, cmp::neq, Ordering::is_ne)),
];

/// Test of the order of two values.
type Test = fn(Ordering) -> bool;

/// Compares values as Arrow does.
fn arrow(args: &Arguments, comparison: ArrowComparison, _: Test) -> Result<ArrayRef, Error> {
    Ok(Arc::new(comparison(args.datum(0)?.as_ref(), args.datum(1)?.as_ref())?))
}

/// Compares integers of different sizes.
fn integers(args: &Arguments, comparison: ArrowComparison, _: Test) -> Result<ArrayRef, Error> {
    let argument = |at| args.datum_as(at, &DataType::Int64);
    Ok(Arc::new(comparison(argument(0)?.as_ref(), argument(1)?.as_ref())?))
}

/// Compares floats. Arrow tells apart zeros by their sign, and NaNs by their bits.
fn floats(args: &Arguments, comparison: ArrowComparison, _: Test) -> Result<ArrayRef, Error> {
    let argument = |at| {
        let value = args.datum_as(at, &DataType::Float64)?;
        let (array, constant) = value.get();
        let normal = array.as_primitive::<Float64Type>().unary::<_, Float64Type>(normal_float);
        let boxed: Box<dyn Datum> =
            if constant { Box::new(Scalar::new(normal)) } else { Box::new(normal) };
        Ok::<_, Error>(boxed)
    };
    Ok(Arc::new(comparison(argument(0)?.as_ref(), argument(1)?.as_ref())?))
}

/// Returns the representative of all floats that are equal in SQL.
pub(super) fn normal_float(value: f64) -> f64 {
    match value {
        value if value.is_nan() => f64::NAN,
        // Adding zero turns -0 into 0.
        value => value + 0.0,
    }
}

/// Compares two floats: NaN equals itself and is greater than all others.
pub(super) fn compare_floats(a: f64, b: f64) -> Ordering {
    normal_float(a).total_cmp(&normal_float(b))
}

/// Compares values of `char(n)`, where trailing blanks have no meaning.
fn padded(args: &Arguments, _: ArrowComparison, test: Test) -> Result<ArrayRef, Error> {
    let trimmed = |text: &str| text.trim_end_matches(' ').to_owned();
    args.binary(|a: &str, b: &str| Ok(test(trimmed(a).cmp(&trimmed(b)))))
}
