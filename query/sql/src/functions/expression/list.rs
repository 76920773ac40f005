//! Arrays: ARRAY[...], subscripts, slices and casts of all elements.

use std::{iter::repeat_n, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Int64Array, ListArray, UInt32Array, new_empty_array},
    buffer::OffsetBuffer,
    compute::{interleave, take},
    datatypes::{DataType, FieldRef, Int32Type},
};

use super::quantified::{Elements, call_kernel};
use crate::{
    Error,
    functions::{Arguments, Function, io::relabeled},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("array", array).takes_null(),
    Function::new("array_element", array_element),
    Function::new("array_elements_at", array_elements_at).takes_null(),
    Function::new("array_slice", array_slice),
    Function::new("cast_elements", cast_elements).names_kernel(1),
    Function::new("ordinals", ordinals).takes_null(),
];

/// Returns the field of the elements that the call must return.
fn element_field(args: &Arguments) -> Result<&FieldRef, Error> {
    match args.result_type() {
        DataType::List(field) => Ok(field),
        other => Err(Error::of("XX000", format_args!("an array cannot be of type {other}"))),
    }
}

/// Makes an array of the arguments.
fn array(args: &Arguments) -> Result<ArrayRef, Error> {
    let field = element_field(args)?;
    let (rows, count) = (args.rows(), args.count());
    let columns = (0..count).map(|at| args.array(at)).collect::<Result<Vec<_>, _>>()?;
    let columns: Vec<&dyn Array> = columns.iter().map(AsRef::as_ref).collect();
    let places: Vec<_> = (0..rows).flat_map(|row| (0..count).map(move |at| (at, row))).collect();
    let values = match columns.is_empty() {
        true => new_empty_array(field.data_type()),
        false => interleave(&columns, &places)?,
    };
    let offsets = OffsetBuffer::from_lengths(repeat_n(count, rows));
    Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, values, None)?))
}

/// Returns the element at a subscript, counted from 1; NULL outside of the array.
fn array_element(args: &Arguments) -> Result<ArrayRef, Error> {
    // A constant array is not repeated for each row.
    let arrays = args.datum(0)?;
    let (arrays, is_constant) = arrays.get();
    let arrays = arrays.slice(0, arrays.len());
    let arrays = list(&arrays)?;
    let subscripts = args.reader::<Option<i32>>(1)?;
    let places = (0..args.rows()).map(|row| {
        element_place(arrays, if is_constant { 0 } else { row }, subscripts.value(row)?)
    });
    Ok(take(arrays.values(), &UInt32Array::from_iter(places), None)?)
}

/// Returns an element of an array for each number of a list. The subscript is a linear function of the number; the last two
/// arguments are its values for 0 and 1.
fn array_elements_at(args: &Arguments) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let arrays = list(&arrays)?;
    let Elements { values: numbers, lengths, .. } = Elements::of(list(&args.array(1)?)?)?;
    let at_zero = args.reader::<Option<i32>>(2)?;
    let at_one = args.reader::<Option<i32>>(3)?;
    let rows = lengths.iter().enumerate().flat_map(|(row, length)| repeat_n(row, *length));
    let places = rows.zip(numbers.as_primitive::<Int32Type>()).map(|(row, number)| {
        let origin = i128::from(at_zero.value(row)?);
        let subscript = origin + (i128::from(at_one.value(row)?) - origin) * i128::from(number?);
        element_place(arrays, row, subscript.try_into().ok()?)
    });
    let field = element_field(args)?;
    let values = take(arrays.values(), &UInt32Array::from_iter(places), None)?;
    let values = relabeled(&values, field.data_type())?;
    Ok(Arc::new(ListArray::try_new(
        Arc::clone(field),
        OffsetBuffer::from_lengths(lengths),
        values,
        None,
    )?))
}

/// Returns the position of an element among those of all arrays; `None` if its array has no such subscript.
fn element_place(arrays: &ListArray, row: usize, subscript: i32) -> Option<u32> {
    let is_inside = |at: &i32| arrays.is_valid(row) && (0..arrays.value_length(row)).contains(at);
    let at = subscript.checked_sub(1).filter(is_inside)?;
    u32::try_from(arrays.value_offsets().get(row)? + at).ok()
}

/// Returns the elements between two subscripts, both included.
fn array_slice(args: &Arguments) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let arrays = list(&arrays)?;
    let (lower, upper) = (args.reader::<Option<i32>>(1)?, args.reader::<Option<i32>>(2)?);
    let (mut places, mut lengths) = (Vec::new(), Vec::with_capacity(args.rows()));
    let mut valid = Vec::with_capacity(args.rows());
    for row in 0..args.rows() {
        let bounds = lower.value(row).zip(upper.value(row)).filter(|_| arrays.is_valid(row));
        valid.push(bounds.is_some());
        let (lower, upper) = bounds.unwrap_or((1, 0));
        let start = arrays.value_offsets().get(row).copied().unwrap_or_default();
        let upper = upper.min(arrays.value_length(row));
        let before = places.len();
        places.extend(
            (lower.max(1)..=upper).map(|at| start.cast_unsigned() + at.cast_unsigned() - 1),
        );
        lengths.push(places.len() - before);
    }
    let values = take(arrays.values(), &UInt32Array::from(places), None)?;
    let offsets = OffsetBuffer::from_lengths(lengths);
    let field = Arc::clone(element_field(args)?);
    Ok(Arc::new(ListArray::try_new(field, offsets, values, Some(valid.into()))?))
}

/// Converts each element by a kernel of one argument. The second argument is the kernel's name, the others are the constants
/// that it takes besides the value.
fn cast_elements(args: &Arguments) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let field = element_field(args)?;
    let elements = Elements::of(list(&arrays)?)?;
    let first = vec![(Arc::clone(&elements.values), false)];
    let values = call_kernel(args, 1, first, elements.values.len(), field.data_type())?;
    let offsets = OffsetBuffer::from_lengths(elements.lengths);
    let nulls = arrays.nulls().cloned();
    Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, values, nulls)?))
}

/// Returns the numbers of the rows that arrays give together: from 1 to the length of the longest one.
fn ordinals(args: &Arguments) -> Result<ArrayRef, Error> {
    let arrays = (0..args.count()).map(|at| args.array(at)).collect::<Result<Vec<_>, _>>()?;
    let arrays = arrays.iter().map(list).collect::<Result<Vec<_>, _>>()?;
    let length = |row: usize| {
        let own = arrays.iter().filter(|array| array.is_valid(row));
        own.map(|array| array.value_length(row)).max().unwrap_or_default()
    };
    let lengths: Vec<i32> = (0..args.rows()).map(length).collect();
    let numbers = lengths.iter().flat_map(|length| 1..=i64::from(*length));
    let values = Int64Array::from_iter_values(numbers);
    let offsets =
        OffsetBuffer::from_lengths(lengths.iter().map(|length| length.cast_unsigned() as usize));
    let field = Arc::clone(element_field(args)?);
    Ok(Arc::new(ListArray::try_new(field, offsets, Arc::new(values), None)?))
}

/// Returns an argument as an array of lists.
pub(super) fn list(array: &ArrayRef) -> Result<&ListArray, Error> {
    array.as_list_opt::<i32>().ok_or_else(|| {
        Error::of("XX000", format_args!("a kernel expects an array, not {}", array.data_type()))
    })
}
