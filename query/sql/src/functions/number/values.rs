//! Numerics as arguments and results of kernels, in all of their Arrow forms.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, Decimal64Array, Decimal128Array, LargeBinaryArray,
        LargeBinaryBuilder,
    },
    datatypes::DataType,
};
use hypertide_proto::schema::NUMERIC_DEFAULT;

use super::short_columns::SHORT_FORM;
use crate::{
    Error,
    functions::{Output, Value, arguments::checked},
    pg_types::numeric::{Numeric, ShortNumeric},
};

/// An array of numerics.
#[derive(Debug)]
pub enum NumericArray<'a> {
    /// PostgreSQL's binary form, with a scale for each value.
    Wire(&'a LargeBinaryArray),
    /// A column with a declared scale.
    Decimal(&'a Decimal128Array, i8),
    /// A column declared as `numeric` alone: its scale is a limit, not a part of the values.
    Trimmed(&'a Decimal128Array, i8),
    /// The results of an earlier kernel in a fused call.
    Short(&'a Decimal128Array),
    /// The same if they share one scale.
    Scaled(&'a Decimal64Array),
}

impl NumericArray<'_> {
    /// Returns the value of a row that is not NULL, if it is short.
    #[inline]
    pub(in crate::functions) fn short(&self, row: usize) -> Option<ShortNumeric> {
        match self {
            Self::Wire(array) => ShortNumeric::from_wire(array.value(row)),
            Self::Short(array) => Some(ShortNumeric::from_bits(array.value(row))),
            Self::Scaled(array) => {
                ShortNumeric::new(array.value(row).into(), array.scale().try_into().ok()?)
            }
            Self::Decimal(array, scale) => {
                ShortNumeric::new(array.value(row), (*scale).try_into().ok()?)
            }
            Self::Trimmed(..) => None,
        }
    }
}

impl<'a> Value<'a> for Numeric {
    type Array = NumericArray<'a>;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        match array.data_type() {
            DataType::LargeBinary => array.as_binary_opt().map(NumericArray::Wire),
            DataType::Decimal64(..) => array.as_primitive_opt().map(NumericArray::Scaled),
            &SHORT_FORM => array.as_primitive_opt().map(NumericArray::Short),
            DataType::Decimal128(precision, scale) => {
                let default = (*precision, *scale) == NUMERIC_DEFAULT;
                let decimals = array.as_primitive_opt()?;
                Some(match default {
                    true => NumericArray::Trimmed(decimals, *scale),
                    false => NumericArray::Decimal(decimals, *scale),
                })
            }
            _ => None,
        }
    }

    fn value(array: &Self::Array, row: usize, null: bool) -> Self {
        let value = match array {
            _ if null => return Self::ZERO,
            NumericArray::Wire(array) => Self::from_wire(array.value(row)),
            NumericArray::Short(array) => return ShortNumeric::from_bits(array.value(row)).into(),
            NumericArray::Scaled(array) => {
                return Self::from_decimal(array.value(row).into(), array.scale());
            }
            NumericArray::Decimal(array, scale) => {
                return Self::from_decimal(array.value(row), *scale);
            }
            NumericArray::Trimmed(array, scale) => {
                Self::from_decimal(array.value(row), *scale).trim_scale()
            }
        };
        value.expect("arrays of numerics hold valid values")
    }
}

impl Output for Numeric {
    type Builder = Vec<Option<Self>>;

    fn builder(rows: usize) -> Self::Builder {
        Vec::with_capacity(rows)
    }

    fn append(builder: &mut Self::Builder, value: Option<Self>) {
        builder.push(value);
    }

    fn finish(values: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
        let result = if *result == SHORT_FORM { &DataType::LargeBinary } else { result };
        if let DataType::Decimal128(precision, scale) = result {
            let decimal = |value: Option<Self>| {
                value.map(|value| value.to_decimal(*precision, *scale)).transpose()
            };
            let array = values.into_iter().map(decimal).collect::<Result<Decimal128Array, _>>()?;
            return Ok(Arc::new(array.with_precision_and_scale(*precision, *scale)?));
        }
        let mut builder = LargeBinaryBuilder::with_capacity(values.len(), 0);
        let mut wire = Vec::new();
        for value in values {
            wire.clear();
            match value {
                Some(value) => {
                    value.write_wire(&mut wire);
                    builder.append_value(&wire);
                }
                None => builder.append_null(),
            }
        }
        checked(Arc::new(builder.finish()), result)
    }
}
