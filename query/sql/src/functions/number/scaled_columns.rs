//! Columns of numerics that share one scale and fit 64 bits, as most do. Their operators are plain loops over integers.
//!
//! Each operation gives the digits and the scale that [`ShortNumeric`] gives, or `None`. Short kernels pass such a column to each other as
//! Arrow's `Decimal64`.

use std::{cmp::Ordering, iter::zip, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray as _, BinaryArray, BooleanArray, Decimal64Array},
    buffer::{BooleanBuffer, NullBuffer, ScalarBuffer},
    datatypes::{
        DECIMAL64_MAX_PRECISION, DataType, Decimal64Type, Decimal128Type, Int32Type, Int64Type,
    },
};
use hypertide_proto::schema::NUMERIC_DEFAULT;

use super::short_columns::SHORT_FORM;
use crate::{functions::Arguments, pg_types::numeric::ShortNumeric};

const SCALE_MAX: u32 = DECIMAL64_MAX_PRECISION as u32;

/// Unscaled numbers: one for each row, or one for all.
pub(in crate::functions) struct ScaledColumn {
    pub(in crate::functions) values: ScalarBuffer<i64>,
    pub(in crate::functions) scale: u32,
}

impl ScaledColumn {
    /// Reads numerics or integers. The values of NULLs are arbitrary.
    pub(in crate::functions) fn of(array: &dyn Array) -> Option<Self> {
        let (values, scale) = match *array.data_type() {
            SHORT_FORM => return None,
            DataType::Decimal64(_, scale) => {
                (array.as_primitive::<Decimal64Type>().values().clone(), scale)
            }
            DataType::Decimal128(precision, scale) if (precision, scale) != NUMERIC_DEFAULT => {
                let values = array.as_primitive::<Decimal128Type>().values().iter();
                (
                    without_overflow(
                        values.map(|value| (*value as i64, i128::from(*value as i64) != *value)),
                    )?,
                    scale,
                )
            }
            DataType::Int32 => (
                array.as_primitive::<Int32Type>().values().iter().copied().map(i64::from).collect(),
                0,
            ),
            DataType::Int64 => (array.as_primitive::<Int64Type>().values().clone(), 0),
            DataType::LargeBinary => {
                let wires = array.as_binary::<i64>();
                return Self::collect(array.len(), array.nulls(), |row| {
                    ShortNumeric::from_wire(wires.value(row))
                });
            }
            _ => return None,
        };
        Some(Self { values, scale: u32::try_from(scale).ok().filter(|scale| *scale <= SCALE_MAX)? })
    }

    /// Reads the form of chunk stores, as [`ShortNumeric::from_compact`] does.
    pub(super) fn of_stored(stored: &BinaryArray) -> Option<Self> {
        let scale =
            *stored.iter().flatten().next()?.first().filter(|own| u32::from(**own) <= SCALE_MAX)?;
        let (first, last) = (*stored.value_offsets().first()?, *stored.value_offsets().last()?);
        let padded = [stored.value_data().get(first as usize..last as usize)?, &[0; 9]].concat();
        let values =
            stored.value_offsets().array_windows().enumerate().map(|(row, [start, end])| {
                match (
                    padded.get((start - first) as usize..).and_then(<[u8]>::first_chunk::<9>),
                    end - start,
                ) {
                    (Some([own, word @ ..]), length @ 2..=9) if *own == scale => {
                        (i64::from_be_bytes(*word) >> (8 * (9 - length)), false)
                    }
                    _ => (0, stored.is_valid(row)),
                }
            });
        Some(Self { values: without_overflow(values)?, scale: scale.into() })
    }

    /// Gives up at the first value that does not fit.
    #[inline]
    pub(super) fn collect(
        rows: usize,
        nulls: Option<&NullBuffer>,
        mut value: impl FnMut(usize) -> Option<ShortNumeric>,
    ) -> Option<Self> {
        let (mut values, mut scale) = (vec![0; rows], None);
        for (row, slot) in values.iter_mut().enumerate() {
            if nulls.is_none_or(|nulls| nulls.is_valid(row)) {
                let own =
                    value(row).filter(|own| *scale.get_or_insert(own.scale()) == own.scale())?;
                *slot = own.unscaled().try_into().ok()?;
            }
        }
        Some(Self { values: values.into(), scale: scale.filter(|scale| *scale <= SCALE_MAX)? })
    }

    pub(super) fn into_array(self, nulls: Option<NullBuffer>) -> ArrayRef {
        Arc::new(
            Decimal64Array::new(self.values, nulls)
                .with_data_type(DataType::Decimal64(DECIMAL64_MAX_PRECISION, self.scale as i8)),
        )
    }

    pub(super) fn add(self, other: Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        self.round(scale)?.combine(&other.round(scale)?, scale, i64::overflowing_add)
    }

    pub(super) fn subtract(self, other: Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        self.round(scale)?.combine(&other.round(scale)?, scale, i64::overflowing_sub)
    }

    pub(super) fn multiply(self, other: Self) -> Option<Self> {
        self.combine(&other, self.scale + other.scale, i64::overflowing_mul)
    }

    /// Returns `floor(self / divisor)` for a constant divisor. The digits that a division rounds away do not matter for such small numbers.
    pub(super) fn divide_and_floor(self, divisor: Self) -> Option<Self> {
        let scale = self.scale.max(divisor.scale);
        let [divisor] = *divisor.round(scale)?.values else { return None };
        self.round(scale)?.quotients(divisor, 0, |_| 0)
    }

    pub(super) fn map(self, operator: impl Fn(i64) -> (i64, bool)) -> Option<Self> {
        Some(Self { values: without_overflow(self.values.iter().copied().map(operator))?, ..self })
    }

    pub(super) fn floor(self) -> Option<Self> {
        self.quotients(10_i64.pow(self.scale), 0, |_| 0)
    }

    pub(super) fn round_to(self, scale: Self) -> Option<Self> {
        let [scale] = *scale.values else { return None };
        self.round(scale.try_into().ok()?)
    }

    pub(super) fn round(self, scale: u32) -> Option<Self> {
        let unit = 10_i64.checked_pow(scale.abs_diff(self.scale))?;
        match scale.cmp(&self.scale) {
            Ordering::Equal => Some(self),
            Ordering::Greater => self.combine(
                &Self { values: vec![unit].into(), scale },
                scale,
                i64::overflowing_mul,
            ),
            // Halves are rounded away from zero.
            Ordering::Less => self.quotients(unit, scale, |value| unit / 2 - i64::from(value < 0)),
        }
    }

    fn combine(
        &self,
        other: &Self,
        scale: u32,
        operator: impl Fn(i64, i64) -> (i64, bool),
    ) -> Option<Self> {
        let values = match (&*self.values, &*other.values) {
            (all, [one]) => without_overflow(all.iter().map(|own| operator(*own, *one))),
            ([one], all) => without_overflow(all.iter().map(|own| operator(*one, *own))),
            (left, right) => without_overflow(zip(left, right).map(|(a, b)| operator(*a, *b))),
        };
        (scale <= SCALE_MAX).then_some(Self { values: values?, scale })
    }

    /// Adds an offset to each value, divides it and rounds down. Floats divide several times faster, and are off by at most one.
    fn quotients(&self, divisor: i64, scale: u32, offset: impl Fn(i64) -> i64) -> Option<Self> {
        let is_exact = |value: i64| value.unsigned_abs() >> (f64::MANTISSA_DIGITS - 1) == 0;
        (divisor > 0 && is_exact(divisor)).then_some(())?;
        let values = self.values.iter().map(|value| {
            let dividend = value.wrapping_add(offset(*value));
            let near = (dividend as f64 / divisor as f64) as i64;
            (near.wrapping_sub(i64::from(near.wrapping_mul(divisor) > dividend)), !is_exact(*value))
        });
        Some(Self { values: without_overflow(values)?, scale })
    }
}

fn without_overflow(results: impl Iterator<Item = (i64, bool)>) -> Option<ScalarBuffer<i64>> {
    let mut has_overflow = false;
    let values = results.map(|(value, overflows)| {
        has_overflow |= overflows;
        value
    });
    let values: Vec<i64> = values.collect();
    (!has_overflow).then(|| values.into())
}

impl Arguments {
    /// Computes a function of the first argument, by the first of two ways that can.
    pub(in crate::functions) fn scaled_unary(
        &self,
        scaled: impl Fn(ScaledColumn) -> Option<ScaledColumn>,
        short: impl Fn(ShortNumeric) -> Option<ShortNumeric>,
    ) -> Option<ArrayRef> {
        self.scaled(0)
            .and_then(|own| self.scaled_result(scaled(own)?))
            .or_else(|| self.short_unary(short))
    }

    /// The same for two arguments.
    pub(super) fn scaled_binary(
        &self,
        scaled: impl Fn(ScaledColumn, ScaledColumn) -> Option<ScaledColumn>,
        short: impl Fn(ShortNumeric, ShortNumeric) -> Option<ShortNumeric>,
    ) -> Option<ArrayRef> {
        self.scaled(0)
            .and_then(|own| self.scaled_result(scaled(own, self.scaled(1)?)?))
            .or_else(|| self.short_binary(short))
    }

    /// Compares the first two arguments.
    pub(super) fn scaled_comparison(&self, passes: impl Fn(Ordering) -> bool) -> Option<ArrayRef> {
        let differences = self
            .scaled(0)?
            .subtract(self.scaled(1)?)
            .filter(|own| own.values.len() == self.rows())?
            .values;
        let passed = BooleanBuffer::collect_bool(self.rows(), |row| {
            differences.get(row).is_some_and(|own| passes(own.cmp(&0)))
        });
        Some(Arc::new(BooleanArray::new(passed, self.nulls())))
    }

    pub(super) fn scaled(&self, at: usize) -> Option<ScaledColumn> {
        ScaledColumn::of(self.datum(at).ok().filter(|_| self.rows() > 1)?.get().0)
    }

    pub(in crate::functions) fn scaled_result(&self, column: ScaledColumn) -> Option<ArrayRef> {
        if *self.result_type() == SHORT_FORM
            && column.values.len() == self.rows()
            && self.rows() > 1
        {
            return Some(column.into_array(self.nulls()));
        }
        self.short_rows(|row| ShortNumeric::new((*column.values.get(row)?).into(), column.scale))
    }
}
