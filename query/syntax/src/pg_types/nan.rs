//! One NaN in place of all others.
//!
//! SQL has one NaN, which is greater than all numbers. Arrow tells NaNs apart by their bits, and orders those with a sign
//! before `-Infinity`. Input and arithmetic produce such NaNs, and scans must return them as they are stored, since tombstones
//! identify rows by their bits. So each operator that compares floats replaces them in its operands.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::{ArrowPrimitiveType, DataType, Float32Type, Float64Type},
};
use datafusion::common::ScalarValue;

/// Replaces each NaN by the one without a sign. Arrays without a NaN, and those of other types, are not copied.
#[must_use]
pub fn unify_nans(values: &ArrayRef) -> ArrayRef {
    match values.data_type() {
        DataType::Float32 => replace_nans::<Float32Type>(values, f32::is_nan, f32::NAN),
        DataType::Float64 => replace_nans::<Float64Type>(values, f64::is_nan, f64::NAN),
        _ => Arc::clone(values),
    }
}

/// Replaces a constant NaN by the one without a sign, so that the optimizer folds comparisons of constants rightly.
#[must_use]
pub fn unify_nan(value: ScalarValue) -> ScalarValue {
    match value {
        ScalarValue::Float32(Some(value)) if value.is_nan() => f32::NAN.into(),
        ScalarValue::Float64(Some(value)) if value.is_nan() => f64::NAN.into(),
        other => other,
    }
}

fn replace_nans<T: ArrowPrimitiveType>(
    values: &ArrayRef,
    is_nan: impl Fn(T::Native) -> bool,
    nan: T::Native,
) -> ArrayRef {
    let floats = values.as_primitive::<T>();
    // Without an early end, the compiler tests several values at a time.
    if !floats.values().iter().fold(false, |any, value| any | is_nan(*value)) {
        return Arc::clone(values);
    }
    Arc::new(floats.unary::<_, T>(|value| if is_nan(value) { nan } else { value }))
}
