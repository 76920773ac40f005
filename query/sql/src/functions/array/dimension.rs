//! Sizes and subscripts of arrays, and places of elements.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, Int32Builder, ListBuilder},
    datatypes::Field,
};

use super::{
    assembly::element_comparison,
    element::{list_of, positions},
};
use crate::{
    Error,
    functions::{Arguments, Function, Output},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("array_cardinality", |args| each_length(args, Some)),
    Function::new("array_ndims", |args| each_length(args, |length| (length > 0).then_some(1))),
    Function::new("array_dims", |args| {
        each_length(args, |length| (length > 0).then(|| format!("[1:{length}]")))
    }),
    Function::new("array_length", |args| bound(args, |length| (length > 0).then_some(length))),
    Function::new("array_upper", |args| bound(args, |length| (length > 0).then_some(length))),
    Function::new("array_lower", |args| bound(args, |length| (length > 0).then_some(1))),
    Function::new("generate_subscripts", |args| subscripts(args, true, 1)),
    Function::new("generate_subscripts_nodir", |args| subscripts(args, false, 1)),
    Function::new("array_position", |args| position(args, false, 1)).typed().takes_null(),
    Function::new("array_position_start", |args| position(args, true, 1)).typed().takes_null(),
    Function::new("array_positions", |args| all_positions(args, 1)).typed().takes_null(),
    // The same for vectors. Their first subscript is 0, and an empty one has a dimension.
    Function::new("vector_array_ndims", |args| each_length(args, |_| Some(1))),
    Function::new("vector_array_dims", |args| {
        each_length(args, |length| Some(format!("[0:{}]", length - 1)))
    }),
    Function::new("vector_array_length", |args| bound(args, Some)),
    Function::new("vector_array_upper", |args| bound(args, |length| Some(length - 1))),
    Function::new("vector_array_lower", |args| bound(args, |_| Some(0))),
    Function::new("vector_generate_subscripts", |args| subscripts(args, true, 0)),
    Function::new("vector_generate_subscripts_nodir", |args| subscripts(args, false, 0)),
    Function::new("vector_array_position", |args| position(args, false, 0)).typed().takes_null(),
    Function::new("vector_array_position_start", |args| position(args, true, 0))
        .typed()
        .takes_null(),
    Function::new("vector_array_positions", |args| all_positions(args, 0)).typed().takes_null(),
];

/// Computes a value from the length of each array.
fn each_length<T: Output>(
    args: &Arguments,
    value: impl Fn(i32) -> Option<T>,
) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let lists = list_of(&arrays)?;
    args.each_row(&mut |row| Ok(value(lists.value_length(row))))
}

/// Computes a bound of a dimension; NULL if the array does not have the dimension.
fn bound(args: &Arguments, value: fn(i32) -> Option<i32>) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let lists = list_of(&arrays)?;
    let dimensions = args.reader::<i32>(1)?;
    args.each_row(&mut |row| {
        let length = lists.value_length(row);
        Ok(value(length).filter(|_| dimensions.value(row) == 1))
    })
}

/// Lists the subscripts of a dimension, downwards if the third argument is true.
fn subscripts(args: &Arguments, directed: bool, first: i32) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let lists = list_of(&arrays)?;
    let dimensions = args.reader::<Option<i32>>(1)?;
    let down = directed.then(|| args.reader::<Option<bool>>(2)).transpose()?;
    let mut result = int_lists();
    for row in 0..args.rows() {
        let down = down.as_ref().map_or(Some(false), |down| down.value(row));
        // A NULL argument gives no rows.
        let length = match (dimensions.value(row), down) {
            (Some(1), Some(_)) => positions(lists, row).len() as i32,
            _ => 0,
        };
        match down {
            Some(true) => result.values().extend((first..first + length).rev().map(Some)),
            _ => result.values().extend((first..first + length).map(Some)),
        }
        result.append(true);
    }
    Ok(Arc::new(result.finish()))
}

fn int_lists() -> ListBuilder<Int32Builder> {
    let field = Field::new_list_field(arrow::datatypes::DataType::Int32, true);
    ListBuilder::new(Int32Builder::new()).with_field(Arc::new(field))
}

/// Returns the subscript of the first element that equals the second argument, from a subscript on.
fn position(args: &Arguments, from: bool, first: i32) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let lists = list_of(&arrays)?;
    let order = element_comparison(args, lists.values(), 1)?;
    let starts = from.then(|| args.reader::<Option<i32>>(2)).transpose()?;
    args.each_row(&mut |row| {
        if lists.is_null(row) {
            return Ok(None);
        }
        let start = starts.as_ref().map_or(Some(first), |starts| starts.value(row));
        let start = start.ok_or_else(|| Error::of("22004", "initial position must not be null"))?;
        let own =
            positions(lists, row).enumerate().map(|(at, element)| (at as i32 + first, element));
        let mut found = own.filter(|(at, element)| *at >= start && order(*element, row).is_eq());
        Ok(found.next().map(|(at, _)| at))
    })
}

/// Returns the subscripts of all elements that equal the second argument.
fn all_positions(args: &Arguments, first: i32) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let lists = list_of(&arrays)?;
    let order = element_comparison(args, lists.values(), 1)?;
    let mut result = int_lists();
    for row in 0..args.rows() {
        let own = positions(lists, row).enumerate();
        let found = own.filter(|(_, element)| order(*element, row).is_eq());
        result.values().extend(found.map(|(at, _)| Some(at as i32 + first)));
        result.append(lists.is_valid(row));
    }
    Ok(Arc::new(result.finish()))
}
