//! Values in the form in which chunk stores keep them, where that is not their Arrow type.
//!
//! | Arrow | chunk store |
//! |---|---|
//! | LargeBinary (numeric) | its short form: see `numeric/compact.rs` |
//! | Interval | i32 months, i32 days, i64 nanoseconds, little endian |
//! | Time64, UInt32 | Int64 |
//! | List | see below |
//!
//! ```text
//! u32 number of elements, little endian | one bit for each element, set unless it is NULL; no bits if none is NULL
//! then for elements of fixed size: their bytes, also those behind a NULL
//!      for others that are not NULL: u32 length, little endian, and bytes
//! ```
//!
//! The uppermost bit of the number of elements tells that the bits for NULL follow. Equal arrays have equal bytes. Stores
//! compress the bytes of many rows together.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayData, ArrayRef, AsArray, BinaryArray, BinaryBuilder, IntervalMonthDayNanoArray,
        LargeBinaryArray, ListArray, PrimitiveArray, make_array,
    },
    buffer::{Buffer, MutableBuffer, NullBuffer, OffsetBuffer},
    compute::cast,
    datatypes::{
        DataType, Decimal128Type, FieldRef, Int64Type, IntervalMonthDayNano,
        IntervalMonthDayNanoType, IntervalUnit, Time64MicrosecondType, TimeUnit, UInt32Type,
    },
    error::ArrowError,
};
use hypertide_proto::schema::stored_type;

use super::numeric::{Numeric, ShortNumeric};
use crate::Error;

/// Bit in the number of elements that tells that some are NULL.
const HAS_NULLS: u32 = 1 << 31;

// Buffers of Arrow are copied as they are.
const _: () = assert!(cfg!(target_endian = "little"));

/// Converts values to the form of chunk stores.
pub fn to_stored(array: &ArrayRef) -> Result<ArrayRef, Error> {
    Ok(match array.data_type() {
        DataType::LargeBinary => {
            let mut builder = BinaryBuilder::with_capacity(array.len(), 0);
            let mut compact = Vec::new();
            for value in array.as_binary::<i64>() {
                let Some(value) = value else {
                    builder.append_null();
                    continue;
                };
                compact.clear();
                Numeric::from_wire(value)?.write_compact(&mut compact);
                builder.append_value(&compact);
            }
            Arc::new(builder.finish())
        }
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            let values = array.as_primitive::<IntervalMonthDayNanoType>().iter();
            let bytes = values.map(|value| value.map(interval_bytes));
            Arc::new(bytes.collect::<BinaryArray>())
        }
        DataType::UInt32 => {
            let values = array.as_primitive::<UInt32Type>();
            Arc::new(values.unary::<_, Int64Type>(i64::from))
        }
        DataType::Time64(TimeUnit::Microsecond) => {
            let values = array.as_primitive::<Time64MicrosecondType>();
            Arc::new(values.reinterpret_cast::<Int64Type>())
        }
        DataType::List(_) => Arc::new(write_lists(array.as_list())?),
        _ => Arc::clone(array),
    })
}

/// Converts values from the form of chunk stores to their Arrow type.
pub fn from_stored(array: &ArrayRef, data_type: &DataType) -> Result<ArrayRef, Error> {
    Ok(match data_type {
        own if own == array.data_type() => Arc::clone(array),
        DataType::Decimal128(..) => with_precision_of(Arc::clone(array), data_type),
        DataType::LargeBinary => {
            let mut wire = Vec::with_capacity((array.len() + 1) * ShortNumeric::USUAL_BYTES);
            let mut offsets = Vec::with_capacity(array.len() + 1);
            offsets.push(0);
            for value in binary(array)? {
                match value.map(|value| (value, ShortNumeric::from_compact(value))) {
                    Some((_, Some(short))) => short.write_wire(&mut wire),
                    Some((value, None)) => Numeric::from_compact(value)?.write_wire(&mut wire),
                    None => {}
                }
                offsets.push(wire.len() as i64);
            }
            let offsets = OffsetBuffer::new(offsets.into());
            Arc::new(LargeBinaryArray::new(offsets, wire.into(), array.nulls().cloned()))
        }
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            let values = binary(array)?.iter().map(|value| value.map(interval_of).transpose());
            Arc::new(values.collect::<Result<IntervalMonthDayNanoArray, Error>>()?)
        }
        DataType::UInt32 => {
            let values = integers(array)?;
            let oids: PrimitiveArray<UInt32Type> =
                values.try_unary(|value| u32::try_from(value).map_err(|_| damaged()))?;
            Arc::new(oids)
        }
        DataType::Time64(TimeUnit::Microsecond) => {
            Arc::new(integers(array)?.reinterpret_cast::<Time64MicrosecondType>())
        }
        DataType::List(element) => Arc::new(read_lists(binary(array)?, element)?),
        _ => return Err(damaged()),
    })
}

/// Labels decimals with the precision of a type that has their scale. Other values stay as they are.
///
/// Chunk stores keep the first precision of a column that was widened, and never test values against it.
pub fn with_precision_of(array: ArrayRef, data_type: &DataType) -> ArrayRef {
    match (data_type, array.data_type()) {
        (DataType::Decimal128(wanted, scale), DataType::Decimal128(own, own_scale))
            if wanted != own && scale == own_scale =>
        {
            Arc::new(
                array.as_primitive::<Decimal128Type>().clone().with_data_type(data_type.clone()),
            )
        }
        _ => array,
    }
}

fn damaged() -> Error {
    Error::of("XX001", "a stored value is damaged")
}

fn binary(array: &ArrayRef) -> Result<&BinaryArray, Error> {
    array.as_binary_opt().ok_or_else(damaged)
}

fn integers(array: &ArrayRef) -> Result<&PrimitiveArray<Int64Type>, Error> {
    array.as_primitive_opt().ok_or_else(damaged)
}

fn interval_bytes(value: IntervalMonthDayNano) -> [u8; 16] {
    let mut bytes = [0; 16];
    let parts = [
        &value.months.to_le_bytes()[..],
        &value.days.to_le_bytes(),
        &value.nanoseconds.to_le_bytes(),
    ];
    bytes.iter_mut().zip(parts.into_iter().flatten()).for_each(|(byte, part)| *byte = *part);
    bytes
}

fn interval_of(mut bytes: &[u8]) -> Result<IntervalMonthDayNano, Error> {
    let months = i32::from_le_bytes(take(&mut bytes)?);
    let days = i32::from_le_bytes(take(&mut bytes)?);
    let nanoseconds = i64::from_le_bytes(take(&mut bytes)?);
    match bytes.is_empty() {
        true => Ok(IntervalMonthDayNano { months, days, nanoseconds }),
        false => Err(damaged()),
    }
}

fn take<const N: usize>(data: &mut &[u8]) -> Result<[u8; N], Error> {
    let (bytes, rest) = data.split_first_chunk().ok_or_else(damaged)?;
    *data = rest;
    Ok(*bytes)
}

fn take_slice<'a>(data: &mut &'a [u8], length: usize) -> Result<&'a [u8], Error> {
    let (bytes, rest) = data.split_at_checked(length).ok_or_else(damaged)?;
    *data = rest;
    Ok(bytes)
}

/// Returns the type whose values are written for elements of this type: of fixed size, or [`DataType::Binary`].
fn element_form(data_type: &DataType) -> DataType {
    match stored_type(data_type) {
        DataType::Boolean => DataType::Int8,
        DataType::Utf8 => DataType::Binary,
        other => other,
    }
}

fn write_lists(lists: &ListArray) -> Result<BinaryArray, Error> {
    let elements = to_stored(lists.values())?;
    let elements = cast(&elements, &element_form(lists.values().data_type()))?;
    let nulls = elements.nulls();
    let data = elements.to_data();
    let strings = elements.as_binary_opt::<i32>();
    let width = elements.data_type().primitive_width().unwrap_or_default();
    let fixed = match strings {
        None => data.buffers().first().and_then(|buffer| buffer.get(data.offset() * width..)),
        Some(_) => None,
    };
    let mut builder = BinaryBuilder::with_capacity(lists.len(), 0);
    let mut out = Vec::new();
    for (row, bounds) in lists.value_offsets().array_windows().enumerate() {
        if lists.is_null(row) {
            builder.append_null();
            continue;
        }
        let [start, end] = bounds.map(|bound| bound as usize);
        let is_null = |at: usize| nulls.is_some_and(|nulls| nulls.is_null(at));
        let has_nulls = (start..end).any(is_null);
        out.clear();
        let count = (end - start) as u32 | if has_nulls { HAS_NULLS } else { 0 };
        out.extend_from_slice(&count.to_le_bytes());
        if has_nulls {
            let present: NullBuffer =
                (start..end).map(|at| !is_null(at)).collect::<Vec<_>>().into();
            out.extend_from_slice(present.validity());
        }
        match (strings, fixed) {
            (Some(strings), _) => {
                for at in (start..end).filter(|at| !is_null(*at)) {
                    let value = strings.value(at);
                    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
                    out.extend_from_slice(value);
                }
            }
            (None, Some(fixed)) => {
                out.extend_from_slice(fixed.get(start * width..end * width).ok_or_else(damaged)?);
            }
            (None, None) => return Err(damaged()),
        }
        builder.append_value(&out);
    }
    Ok(builder.finish())
}

/// Elements of all rows while they are read.
struct Elements {
    /// Size of an element; `None` if it varies.
    width: Option<usize>,
    bytes: MutableBuffer,
    /// Lengths of the elements, if they vary.
    lengths: Vec<usize>,
    present: Vec<bool>,
}

impl Elements {
    /// Reads the elements of one row, and returns their number.
    fn read(&mut self, mut data: &[u8]) -> Result<usize, Error> {
        let count = u32::from_le_bytes(take(&mut data)?);
        let (count, has_nulls) = ((count & !HAS_NULLS) as usize, count & HAS_NULLS != 0);
        let first = self.present.len();
        match has_nulls {
            true => {
                let bits = take_slice(&mut data, count.div_ceil(8))?;
                let bits = bits.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
                self.present.extend(bits.take(count));
            }
            // Each element has bytes, or at least a length.
            false if count > data.len() => return Err(damaged()),
            false => self.present.extend(std::iter::repeat_n(true, count)),
        }
        match self.width {
            Some(width) => self.bytes.extend_from_slice(take_slice(&mut data, count * width)?),
            None => {
                for present in self.present.iter().skip(first) {
                    let length = match present {
                        true => u32::from_le_bytes(take(&mut data)?) as usize,
                        false => 0,
                    };
                    self.bytes.extend_from_slice(take_slice(&mut data, length)?);
                    self.lengths.push(length);
                }
            }
        }
        if data.is_empty() { Ok(count) } else { Err(damaged()) }
    }

    fn finish(self, form: &DataType) -> Result<ArrayRef, ArrowError> {
        let nulls = NullBuffer::from(self.present);
        let (count, bytes) = (nulls.len(), Buffer::from(self.bytes));
        if self.width.is_none() {
            let offsets = OffsetBuffer::<i32>::from_lengths(self.lengths);
            return Ok(Arc::new(BinaryArray::try_new(offsets, bytes, Some(nulls))?));
        }
        let data = ArrayData::builder(form.clone()).len(count).add_buffer(bytes).nulls(Some(nulls));
        Ok(make_array(data.build()?))
    }
}

fn read_lists(values: &BinaryArray, element: &FieldRef) -> Result<ListArray, Error> {
    let form = element_form(element.data_type());
    let mut elements = Elements {
        width: form.primitive_width(),
        bytes: MutableBuffer::new(0),
        lengths: Vec::new(),
        present: Vec::new(),
    };
    let mut lengths = Vec::with_capacity(values.len());
    for value in values {
        lengths.push(value.map_or(Ok(0), |value| elements.read(value))?);
    }
    let elements = elements.finish(&form)?;
    let elements = cast(&elements, &stored_type(element.data_type()))?;
    let elements = from_stored(&elements, element.data_type())?;
    let offsets = OffsetBuffer::from_lengths(lengths);
    Ok(ListArray::try_new(Arc::clone(element), offsets, elements, values.nulls().cloned())?)
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{Time64MicrosecondArray, UInt32Array},
        datatypes::Float64Type,
    };

    use super::*;

    fn check(array: ArrayRef) {
        let stored = to_stored(&array).expect("it is a column");
        assert_eq!(*stored.data_type(), stored_type(array.data_type()));
        assert_eq!(from_stored(&stored, array.data_type()).as_ref(), Ok(&array));
        let part = array.slice(1, array.len() - 1);
        let stored = to_stored(&part).expect("it is a column");
        assert_eq!(from_stored(&stored, array.data_type()).as_ref(), Ok(&part));
    }

    fn lists_of(elements: ArrayRef, lengths: &[usize]) -> ArrayRef {
        let field =
            Arc::new(arrow::datatypes::Field::new_list_field(elements.data_type().clone(), true));
        let valid = (0..lengths.len()).map(|at| at != 2).collect::<Vec<_>>();
        let offsets = OffsetBuffer::from_lengths(lengths.iter().copied());
        Arc::new(ListArray::new(field, offsets, elements, Some(valid.into())))
    }

    #[test]
    fn values_come_back() {
        let numerics = [Some("1.50"), None, Some("-1e20"), Some("NaN"), Some("0")];
        let wire = |text: &str| Numeric::parse(text).expect("it is one").to_wire();
        let numerics: LargeBinaryArray = numerics.iter().map(|text| text.map(wire)).collect();
        let interval = IntervalMonthDayNano::new(-1, 40, -5_000_000_000);
        let intervals: ArrayRef = Arc::new(IntervalMonthDayNanoArray::from(vec![
            Some(interval),
            None,
            None,
            None,
            Some(interval),
        ]));
        let texts: ArrayRef = Arc::new(arrow::array::StringArray::from(vec![
            Some("ä"),
            None,
            Some(""),
            Some("x"),
            None,
        ]));
        let flags: ArrayRef = Arc::new(arrow::array::BooleanArray::from(vec![
            Some(true),
            None,
            Some(false),
            Some(true),
            None,
        ]));
        let floats: ArrayRef =
            Arc::new(PrimitiveArray::<Float64Type>::from(vec![0.1, -0.0, f64::NAN, 1e300, 4.0]));
        let oids: ArrayRef =
            Arc::new(UInt32Array::from(vec![Some(u32::MAX), None, Some(1), Some(2), Some(3)]));
        let times: ArrayRef = Arc::new(Time64MicrosecondArray::from(vec![
            Some(5),
            None,
            Some(0),
            Some(86_400_000_000),
            None,
        ]));
        for array in [Arc::new(numerics) as ArrayRef, intervals, texts, flags, floats, oids, times]
        {
            check(Arc::clone(&array));
            check(lists_of(Arc::clone(&array), &[2, 0, 0, 3]));
            check(lists_of(array.slice(1, 3), &[1, 0, 0, 2]));
        }
    }

    #[test]
    fn damaged_bytes_are_refused() {
        let lists = DataType::new_list(DataType::Utf8, true);
        let texts = to_stored(&lists_of(
            Arc::new(arrow::array::StringArray::from(vec!["ab", "c"])),
            &[1, 1],
        ));
        let texts = texts.expect("it is a column");
        let bytes = texts.as_binary::<i32>().value(0).to_vec();
        for end in 0..bytes.len() {
            let cut: ArrayRef = Arc::new(BinaryArray::from(vec![&bytes[..end]]));
            assert!(from_stored(&cut, &lists).is_err());
            assert!(from_stored(&cut, &DataType::Interval(IntervalUnit::MonthDayNano)).is_err());
        }
    }
}
