//! `value operator ANY (array)` and ALL for any operator that returns a boolean.

use std::{iter::repeat_n, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, ListArray, UInt32Array},
    compute::take,
    datatypes::DataType,
};

use super::list::list;
use crate::{
    Error,
    functions::{Arguments, Function, find_function},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("any_element", |args| quantified(args, false)).names_kernel(2).takes_null(),
    Function::new("all_elements", |args| quantified(args, true)).names_kernel(2).takes_null(),
];

/// Elements of all arrays of a batch, one after the other, without those of arrays that are NULL.
pub(super) struct Elements {
    /// The elements.
    pub(super) values: ArrayRef,
    /// Number of elements of each array.
    pub(super) lengths: Vec<usize>,
}

impl Elements {
    /// Collects the elements.
    pub(super) fn of(arrays: &ListArray) -> Result<Self, Error> {
        let offsets = arrays.value_offsets();
        let (mut places, mut lengths) = (Vec::new(), Vec::with_capacity(arrays.len()));
        for (row, bounds) in offsets.windows(2).enumerate() {
            let [start, end] = bounds else { continue };
            let end = if arrays.is_valid(row) { end } else { start };
            places.extend(start.cast_unsigned()..end.cast_unsigned());
            lengths.push(end.abs_diff(*start) as usize);
        }
        let values = take(arrays.values(), &UInt32Array::from(places), None)?;
        Ok(Self { values, lengths })
    }
}

/// Calls the kernel whose name is argument `at`. It gets the arguments `first`, then those that follow its name.
pub(super) fn call_kernel(
    args: &Arguments,
    at: usize,
    mut first: Vec<(ArrayRef, bool)>,
    rows: usize,
    result: &DataType,
) -> Result<ArrayRef, Error> {
    let name = args.reader::<&str>(at)?.value(0);
    let function =
        find_function(name).ok_or_else(|| Error::unsupported(format_args!("function {name}")))?;
    for at in at + 1..args.count() {
        first.push((args.array(at)?.slice(0, 1), true));
    }
    let inner = Arguments::new(first, rows, function.takes_null, result.clone())?;
    (function.kernel)(&inner)
}

/// Arguments: the value, the array, the name of the kernel, and the constants that the kernel takes besides two values.
fn quantified(args: &Arguments, all: bool) -> Result<ArrayRef, Error> {
    let arrays = args.array(1)?;
    let arrays = list(&arrays)?;
    let elements = Elements::of(arrays)?;
    let count = elements.values.len();
    let rows = elements.lengths.iter().enumerate();
    let rows = rows.flat_map(|(row, length)| repeat_n(row as u32, *length));
    let values = take(&args.array(0)?, &UInt32Array::from_iter_values(rows), None)?;
    let operands = vec![(values, false), (elements.values, false)];
    let tests = call_kernel(args, 2, operands, count, &DataType::Boolean)?;
    let tests = tests.as_boolean();
    let mut start = 0;
    let results = elements.lengths.iter().enumerate().map(|(row, length)| {
        let own = start..start + length;
        start += length;
        arrays.is_valid(row).then(|| decide(tests, own, all)).flatten()
    });
    Ok(Arc::new(results.collect::<BooleanArray>()))
}

/// Combines the tests of one array: the first one that decides counts, else NULL if one is unknown.
fn decide(tests: &BooleanArray, own: std::ops::Range<usize>, all: bool) -> Option<bool> {
    let mut unknown = false;
    for at in own {
        match tests.is_valid(at) {
            true if tests.value(at) != all => return Some(!all),
            true => {}
            false => unknown = true,
        }
    }
    (!unknown).then_some(all)
}
