//! Constant blocks: if all rows are equal or all are null, the zone map holds the value and the block has no bytes.

use std::{
    ops::RangeInclusive,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::{
        Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryArray, BooleanArray, DictionaryArray,
        Int32Array, PrimitiveArray, StringArray, new_null_array,
    },
    buffer::BooleanBuffer,
    datatypes::{
        DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type,
        Int64Type, TimestampMicrosecondType,
    },
};
use hypertide_proto::predicate::Value;

use super::stats::Stats;

/// Lengths of dictionaries that share their keys. Each is charged with the memory of the longest.
const SHARED_KEY_ROWS: RangeInclusive<usize> = 1024..=8192;

/// Returns true if the array can be restored from its zone map alone, bit for bit.
pub(super) fn is_constant(array: &dyn Array, stats: &Stats) -> bool {
    if array.null_count() == array.len() {
        return true;
    }
    if array.null_count() > 0 || !stats.exact() {
        return false;
    }
    match stats.edges() {
        // Equal floats may differ in their bits: zeros have signs, and NaN has many bit patterns.
        (Some(Value::Float(min)), Some(Value::Float(max))) => match array.data_type() {
            DataType::Float32 => min == max && one_pattern::<Float32Type>(array, f32::to_bits),
            _ => min == max && one_pattern::<Float64Type>(array, f64::to_bits),
        },
        (Some(min), Some(max)) => min == max,
        _ => false,
    }
}

fn one_pattern<T: Patterned>(array: &dyn Array, bits: fn(T::Native) -> T::Bits) -> bool {
    let values: &[T::Native] = array.as_primitive::<T>().values();
    values.array_windows().all(|[one, other]| bits(*one) == bits(*other))
}

/// A float type whose bit patterns can be compared.
trait Patterned: ArrowPrimitiveType {
    type Bits: Eq;
}

impl Patterned for Float32Type {
    type Bits = u32;
}

impl Patterned for Float64Type {
    type Bits = u64;
}

/// Restores this many rows of an array for which [`is_constant`] was true, with `data_type` or a dictionary of it. `None` if
/// the zone map does not describe such an array.
pub(super) fn expand(data_type: &DataType, stats: &Stats, rows: usize) -> Option<ArrayRef> {
    let zone = stats.zone();
    if zone.nulls == zone.rows {
        return Some(new_null_array(data_type, rows));
    }
    if zone.nulls > 0 || zone.min != zone.max {
        return None;
    }
    if let DataType::Dictionary(key, value) = data_type {
        let array = repeat_entry(expand(value, stats, 1)?, rows);
        return (**key == DataType::Int32).then(|| Arc::new(array) as ArrayRef);
    }
    match zone.min? {
        Value::Int(value) => expand_integer(data_type, *value, rows),
        Value::Float(value) => match data_type {
            DataType::Float32 => Some(repeat::<Float32Type>(*value as f32, rows)),
            DataType::Float64 => Some(repeat::<Float64Type>(*value, rows)),
            _ => None,
        },
        Value::Text(value) => (*data_type == DataType::Utf8)
            .then(|| Arc::new(StringArray::new_repeated(value, rows)) as ArrayRef),
        Value::Bytes(value) => (*data_type == DataType::Binary)
            .then(|| Arc::new(BinaryArray::new_repeated(value, rows)) as ArrayRef),
        Value::Bool(value) => {
            let bits =
                if *value { BooleanBuffer::new_set(rows) } else { BooleanBuffer::new_unset(rows) };
            (*data_type == DataType::Boolean)
                .then(|| Arc::new(BooleanArray::new(bits, None)) as ArrayRef)
        }
    }
}

/// Returns a dictionary with one entry. Arrow checks each new key, which takes longer than grouping by it.
fn repeat_entry(entry: ArrayRef, rows: usize) -> DictionaryArray<Int32Type> {
    static LONGEST: LazyLock<DictionaryArray<Int32Type>> = LazyLock::new(|| {
        let keys = Int32Array::from_value(0, *SHARED_KEY_ROWS.end());
        DictionaryArray::new(keys, new_null_array(&DataType::Utf8, 1))
    });
    match SHARED_KEY_ROWS.contains(&rows) {
        true => LONGEST.slice(0, rows).with_values(entry),
        false => DictionaryArray::new(Int32Array::from_value(0, rows), entry),
    }
}

fn repeat<T: ArrowPrimitiveType>(value: T::Native, rows: usize) -> ArrayRef {
    Arc::new(PrimitiveArray::<T>::from_value(value, rows))
}

fn expand_integer(data_type: &DataType, value: i128, rows: usize) -> Option<ArrayRef> {
    Some(match data_type {
        DataType::Int16 => repeat::<Int16Type>(value.try_into().ok()?, rows),
        DataType::Int32 => repeat::<Int32Type>(value.try_into().ok()?, rows),
        DataType::Int64 => repeat::<Int64Type>(value.try_into().ok()?, rows),
        DataType::Date32 => repeat::<Date32Type>(value.try_into().ok()?, rows),
        DataType::Timestamp(_, zone) => {
            let value = value.try_into().ok()?;
            let array = PrimitiveArray::<TimestampMicrosecondType>::from_value(value, rows);
            Arc::new(array.with_timezone_opt(zone.clone()))
        }
        DataType::Decimal128(precision, scale) => {
            let array = PrimitiveArray::<Decimal128Type>::from_value(value, rows);
            Arc::new(array.with_precision_and_scale(*precision, *scale).ok()?)
        }
        _ => return None,
    })
}
