//! The values of all types that can be indexed, as numbers or byte strings in the same order.

use arrow::{
    array::{Array, AsArray as _, BinaryArray, Decimal128Array},
    compute::cast,
    datatypes::{DataType, Float64Type, Int64Type},
};
use hypertide_proto::predicate::Value;

use crate::chunk::part_index::ValueKind;

#[derive(Clone, Copy)]
pub(crate) enum IndexedValue<'a> {
    Number(i128),
    Bytes(&'a [u8]),
}

pub(crate) enum IndexedValues {
    Numbers(Decimal128Array),
    Bytes(BinaryArray),
}

impl ValueKind {
    /// Returns `None` for a type that cannot be indexed.
    pub(crate) const fn of(data_type: &DataType) -> Option<Self> {
        use DataType::{
            Binary, Boolean, Date32, Decimal128, Float32, Float64, Int16, Int32, Int64, Time64,
            Timestamp, UInt32, Utf8,
        };
        Some(match data_type {
            Int16 | Int32 | Int64 | UInt32 | Decimal128(..) | Date32 | Time64(_)
            | Timestamp(..) => Self::Number,
            Boolean => Self::Boolean,
            Float32 | Float64 => Self::Float,
            Utf8 => Self::Text,
            Binary => Self::Bytes,
            _ => return None,
        })
    }
}

impl<'a> IndexedValue<'a> {
    /// Returns `None` for a value of another kind.
    pub(crate) fn of(kind: ValueKind, value: &'a Value) -> Option<Self> {
        Some(match (kind, value) {
            (ValueKind::Number, Value::Int(number)) => Self::Number(*number),
            (ValueKind::Boolean, Value::Bool(truth)) => Self::Number((*truth).into()),
            (ValueKind::Float, Value::Float(float)) => Self::Number(number_of_float(*float)),
            (ValueKind::Text, Value::Text(text)) => Self::Bytes(text.as_bytes()),
            (ValueKind::Bytes, Value::Bytes(bytes)) => Self::Bytes(bytes),
            _ => return None,
        })
    }
}

impl IndexedValues {
    /// Returns `None` for values of another kind.
    pub(crate) fn of(kind: ValueKind, values: &dyn Array) -> Option<Self> {
        (ValueKind::of(values.data_type())? == kind).then_some(())?;
        let as_type = |data_type| cast(values, &data_type).ok();
        Some(match (kind, values.data_type()) {
            (_, DataType::Decimal128(..)) => Self::Numbers(values.as_primitive().clone()),
            (ValueKind::Number | ValueKind::Boolean, _) => Self::Numbers(
                as_type(DataType::Int64)?.as_primitive::<Int64Type>().unary(i128::from),
            ),
            (ValueKind::Float, _) => Self::Numbers(
                as_type(DataType::Float64)?.as_primitive::<Float64Type>().unary(number_of_float),
            ),
            (ValueKind::Text | ValueKind::Bytes, _) => {
                Self::Bytes(as_type(DataType::Binary)?.as_binary().clone())
            }
        })
    }

    /// Returns the value of a row; `None` for NULL.
    pub(crate) fn get(&self, row: usize) -> Option<IndexedValue<'_>> {
        match self {
            Self::Numbers(all) => all.is_valid(row).then(|| IndexedValue::Number(all.value(row))),
            Self::Bytes(all) => all.is_valid(row).then(|| IndexedValue::Bytes(all.value(row))),
        }
    }
}

/// Returns a number that is ordered as [`Value::compare`] orders floats.
fn number_of_float(float: f64) -> i128 {
    let size = i128::from(if float.is_nan() { f64::NAN } else { float }.abs().to_bits());
    if float < 0.0 { -size } else { size }
}

pub(super) fn float_of(number: i128) -> Option<f64> {
    let size = f64::from_bits(number.unsigned_abs().try_into().ok()?);
    Some(if number < 0 { -size } else { size })
}
