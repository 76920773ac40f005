//! Whole columns of [short numerics](ShortNumeric), as arguments and results of [short kernels](crate::functions::Function::short).

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, ArrowPrimitiveType, AsArray as _, BooleanArray, Decimal128Array,
        GenericBinaryArray, OffsetSizeTrait, PrimitiveArray,
    },
    buffer::{BooleanBuffer, NullBuffer, OffsetBuffer, ScalarBuffer},
    datatypes::{DataType, Decimal128Type, Float64Type, Int16Type, Int32Type, Int64Type},
};
use hypertide_proto::schema::NUMERIC_DEFAULT;

use super::scaled_columns::ScaledColumn;
use crate::{functions::Arguments, pg_types::numeric::ShortNumeric};

/// Type of the arrays with the bits of short numerics, which one kernel passes to the next within a
/// [fused call](crate::functions::fused_calls). No column has this precision. A kernel that is asked for this type may also return
/// a [`ScaledColumn`] or the binary form.
pub(in crate::functions) const SHORT_FORM: DataType = DataType::Decimal128(0, 0);

/// The values of an argument.
struct ShortColumn {
    bits: ScalarBuffer<i128>,
    /// 0 if all rows share one value, else all ones.
    row_mask: usize,
}

impl ShortColumn {
    /// Reads numerics in any form, or integers.
    fn of(args: &Arguments, at: usize) -> Option<Self> {
        let datum = args.datum(at).ok()?;
        let (array, is_constant) = datum.get();
        let bits = match array.data_type() {
            own if *own == SHORT_FORM => array.as_primitive::<Decimal128Type>().values().clone(),
            DataType::Decimal128(precision, scale) if (*precision, *scale) != NUMERIC_DEFAULT => {
                let scale = u32::try_from(*scale).ok()?;
                let values = array.as_primitive::<Decimal128Type>().values().iter();
                let bits = values.map(|value| Some(ShortNumeric::new(*value, scale)?.to_bits()));
                all_present(bits, array.nulls())?.into()
            }
            DataType::LargeBinary => {
                let values = array.as_binary::<i64>();
                let bits = |row| Some(ShortNumeric::from_wire(values.value(row))?.to_bits());
                all_present((0..array.len()).map(bits), array.nulls())?.into()
            }
            DataType::Decimal64(..) => {
                let ScaledColumn { values, scale } = ScaledColumn::of(array)?;
                let zero = ShortNumeric::new(0, scale)?.to_bits();
                values.iter().map(|value| ShortNumeric::from(*value).to_bits() | zero).collect()
            }
            DataType::Int16 => integers::<Int16Type>(array),
            DataType::Int32 => integers::<Int32Type>(array),
            DataType::Int64 => integers::<Int64Type>(array),
            _ => return None,
        };
        Some(Self { bits, row_mask: if is_constant { 0 } else { usize::MAX } })
    }

    #[inline]
    fn value(&self, row: usize) -> ShortNumeric {
        ShortNumeric::from_bits(*self.bits.get(row & self.row_mask).expect("each row has a value"))
    }
}

fn integers<T: ArrowPrimitiveType<Native: Into<i64>>>(array: &dyn Array) -> ScalarBuffer<i128> {
    let values = array.as_primitive::<T>().values().iter();
    values.map(|value| ShortNumeric::from((*value).into()).to_bits()).collect()
}

/// Collects a value for each row; `None` if a row that is not NULL lacks one.
fn all_present<T: Default>(
    values: impl Iterator<Item = Option<T>>,
    nulls: Option<&NullBuffer>,
) -> Option<Vec<T>> {
    let mut is_complete = true;
    let values = values.enumerate().map(|(row, value)| {
        value.unwrap_or_else(|| {
            is_complete &= nulls.is_some_and(|nulls| nulls.is_null(row));
            T::default()
        })
    });
    let values = values.collect();
    is_complete.then_some(values)
}

impl Arguments {
    /// Builds the result from a value for each row, which is ignored if an argument is NULL.
    pub(in crate::functions) fn short_rows<R: ShortOutput>(
        &self,
        mut value: impl FnMut(usize) -> Option<R>,
    ) -> Option<ArrayRef> {
        let nulls = self.nulls();
        if *self.result_type() == SHORT_FORM
            && self.rows() > 1
            && let Some(scaled) =
                ScaledColumn::collect(self.rows(), nulls.as_ref(), |row| value(row)?.into_numeric())
        {
            return Some(scaled.into_array(nulls));
        }
        let values = all_present((0..self.rows()).map(value), nulls.as_ref())?;
        R::array(values, nulls, self.result_type())
    }

    /// Returns the first of two numerics where a bit is set and the second elsewhere, in the short form and with these NULLs.
    #[expect(clippy::indexing_slicing, reason = "each row has a value")]
    pub(in crate::functions) fn short_choice(
        &self,
        takes_first: &BooleanBuffer,
        nulls: NullBuffer,
    ) -> Option<ArrayRef> {
        let nulls = Some(nulls).filter(|own| own.null_count() > 0);
        let places = (0..self.rows()).map(|row| (usize::from(takes_first.value(row)), row));
        if let Some((first, second)) =
            self.scaled(0).zip(self.scaled(1)).filter(|(a, b)| a.scale == b.scale)
        {
            let sides = [&*second.values, &*first.values];
            let values =
                places.map(|(side, row)| sides[side][row.min(sides[side].len() - 1)]).collect();
            return Some(ScaledColumn { values, scale: first.scale }.into_array(nulls));
        }
        let sides = [ShortColumn::of(self, 1)?, ShortColumn::of(self, 0)?];
        ShortNumeric::array(
            places.map(|(side, row)| sides[side].value(row)).collect(),
            nulls,
            &SHORT_FORM,
        )
    }

    /// Computes a function of one numeric or integer.
    pub(in crate::functions) fn short_unary<R: ShortOutput>(
        &self,
        function: impl Fn(ShortNumeric) -> Option<R>,
    ) -> Option<ArrayRef> {
        let a = ShortColumn::of(self, 0)?;
        self.short_rows(|row| function(a.value(row)))
    }

    /// Computes a function of two numerics or integers.
    pub(in crate::functions) fn short_binary<R: ShortOutput>(
        &self,
        function: impl Fn(ShortNumeric, ShortNumeric) -> Option<R>,
    ) -> Option<ArrayRef> {
        let (a, b) = (ShortColumn::of(self, 0)?, ShortColumn::of(self, 1)?);
        self.short_rows(|row| function(a.value(row), b.value(row)))
    }
}

/// A value that short kernels return.
pub(in crate::functions) trait ShortOutput: Default {
    #[inline]
    fn into_numeric(self) -> Option<ShortNumeric> {
        None
    }

    /// Returns the values as an array of the type `result`; `None` if one does not fit.
    fn array(values: Vec<Self>, nulls: Option<NullBuffer>, result: &DataType) -> Option<ArrayRef>;
}

impl ShortOutput for ShortNumeric {
    #[inline]
    fn into_numeric(self) -> Option<Self> {
        Some(self)
    }

    fn array(values: Vec<Self>, nulls: Option<NullBuffer>, result: &DataType) -> Option<ArrayRef> {
        let numbers = match *result {
            // A single value may become a constant, which must have a real type.
            SHORT_FORM if values.len() > 1 => values.into_iter().map(Self::to_bits).collect(),
            SHORT_FORM | DataType::LargeBinary => {
                return byte_strings::<i64>(&values, nulls, Self::write_wire);
            }
            DataType::Binary => return byte_strings::<i32>(&values, nulls, Self::write_key),
            DataType::Decimal128(precision, scale) => {
                let fit = |value: &Self| value.with_precision(precision.into(), scale.into());
                all_present(
                    values.iter().map(|value| Some(fit(value)?.unscaled())),
                    nulls.as_ref(),
                )?
            }
            _ => return None,
        };
        Some(Arc::new(Decimal128Array::new(numbers.into(), nulls).with_data_type(result.clone())))
    }
}

fn byte_strings<O: OffsetSizeTrait>(
    values: &[ShortNumeric],
    nulls: Option<NullBuffer>,
    write: impl Fn(ShortNumeric, &mut Vec<u8>),
) -> Option<ArrayRef> {
    let mut bytes = Vec::with_capacity((values.len() + 1) * ShortNumeric::USUAL_BYTES);
    let mut offsets = Vec::with_capacity(values.len() + 1);
    offsets.push(O::default());
    for value in values {
        write(*value, &mut bytes);
        offsets.push(O::from_usize(bytes.len())?);
    }
    let offsets = OffsetBuffer::new(offsets.into());
    Some(Arc::new(GenericBinaryArray::<O>::new(offsets, bytes.into(), nulls)))
}

impl ShortOutput for bool {
    fn array(values: Vec<Self>, nulls: Option<NullBuffer>, _: &DataType) -> Option<ArrayRef> {
        Some(Arc::new(BooleanArray::new(values.into(), nulls)))
    }
}

macro_rules! number_outputs {
    ($($native:ty => $arrow:ty),*) => { $(
        impl ShortOutput for $native {
            fn array(values: Vec<Self>, nulls: Option<NullBuffer>, result: &DataType) -> Option<ArrayRef> {
                let array = PrimitiveArray::<$arrow>::new(values.into(), nulls);
                (array.data_type() == result).then(|| Arc::new(array) as ArrayRef)
            }
        }
    )* };
}

number_outputs! { i16 => Int16Type, i32 => Int32Type, i64 => Int64Type, f64 => Float64Type }

#[cfg(test)]
mod tests;
