//! Reads arrays from their binary form.
//!
//! ```text
//! i32 dimensions | i32 flags | u32 element type | i32 length, i32 first subscript of each dimension | elements
//! ```
//!
//! An element is its length, or -1 for NULL, and its bytes. An empty array has no dimensions.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, ListArray, new_empty_array},
    buffer::{NullBuffer, OffsetBuffer},
    compute::concat,
    datatypes::Field,
};

use super::{
    column::{BinaryValues, Excess, read_column},
    malformed, take_bytes, too_short,
};
use crate::{
    Error,
    pg_types::{
        catalog::{catalog, format_type},
        pg_type::{Oid, PgType},
    },
};

/// Maximum number of dimensions in PostgreSQL.
const DIMENSIONS_MAX: i32 = 6;
/// Maximum number of elements in PostgreSQL.
const ELEMENTS_MAX: i32 = 134_217_727;
/// OIDs from here on belong to types that users defined; they may differ between the client's and this database.
const USER_OID_MIN: Oid = 10_000;

/// Reads arrays with elements of this type.
pub(super) fn read_arrays(
    element: PgType,
    first_subscript: i32,
    values: BinaryValues<'_, '_>,
    excess: Excess<'_>,
) -> Result<ArrayRef, Error> {
    let (mut pieces, mut lengths, mut valid) = (Vec::new(), Vec::new(), Vec::new());
    for (at, value) in values.enumerate() {
        let value = value?;
        valid.push(value.is_some());
        let Some(mut data) = value else {
            lengths.push(0);
            continue;
        };
        let elements = take_elements(element, first_subscript, &mut data)?;
        if !data.is_empty() {
            return Err(excess(at + 1));
        }
        lengths.push(elements.len());
        pieces.push(elements);
    }
    let data_type = catalog().arrow_type(element);
    let elements = match pieces.as_slice() {
        [] => new_empty_array(&data_type),
        [only] => Arc::clone(only),
        pieces => concat(&pieces.iter().map(AsRef::as_ref).collect::<Vec<_>>())?,
    };
    let field = Arc::new(Field::new_list_field(data_type, true));
    let offsets = OffsetBuffer::from_lengths(lengths);
    let nulls = Some(NullBuffer::from(valid));
    Ok(Arc::new(ListArray::try_new(field, offsets, elements, nulls)?))
}

/// Takes an array off the data and returns its elements.
fn take_elements(
    element: PgType,
    first_subscript: i32,
    data: &mut &[u8],
) -> Result<ArrayRef, Error> {
    let dimensions = take_int(data)?;
    let flags = take_int(data)?;
    match dimensions {
        ..0 => {
            return Err(malformed(format_args!("invalid number of dimensions: {dimensions}")));
        }
        0..=DIMENSIONS_MAX => {}
        _ => {
            return Err(Error::of(
                "54000",
                format_args!(
                    "number of array dimensions ({dimensions}) exceeds the maximum allowed \
                     ({DIMENSIONS_MAX})"
                ),
            ));
        }
    }
    if !matches!(flags, 0 | 1) {
        return Err(malformed("invalid array flags"));
    }
    check_element_type(element, Oid::from_be_bytes(take_bytes(data)?))?;
    let length = match dimensions {
        0 => 0,
        1 => take_dimension(first_subscript, data)?,
        _ => return Err(Error::unsupported("an array of several dimensions")),
    };
    let improper =
        |at: usize| malformed(format_args!("improper binary format in array element {at}"));
    read_column(element, &mut Elements { data, left: length }, &improper)
}

fn take_int(data: &mut &[u8]) -> Result<i32, Error> {
    take_bytes(data).map(i32::from_be_bytes)
}

fn check_element_type(wanted: PgType, given: Oid) -> Result<(), Error> {
    if given == wanted.oid || given >= USER_OID_MIN {
        return Ok(());
    }
    let title = |pg_type: PgType| format!("{} ({})", pg_type.oid, format_type(pg_type));
    let (given, wanted) = (title(PgType::of(given)), title(PgType::of(wanted.oid)));
    let message =
        format_args!("binary data has array element type {given} instead of expected {wanted}");
    Err(Error::of("42804", message))
}

/// Takes the length of an array and its first subscript, which must be `wanted`.
fn take_dimension(wanted: i32, data: &mut &[u8]) -> Result<i32, Error> {
    let (length, first) = (take_int(data)?, take_int(data)?);
    if !(0..=ELEMENTS_MAX).contains(&length) {
        let message = format_args!("array size exceeds the maximum allowed ({ELEMENTS_MAX})");
        return Err(Error::of("54000", message));
    }
    match first {
        _ if length == 0 => Ok(0),
        _ if first == wanted => Ok(length),
        _ => {
            Err(Error::unsupported(format_args!("an array whose first subscript is not {wanted}")))
        }
    }
}

/// Elements that are still in the data.
struct Elements<'a, 'b> {
    data: &'b mut &'a [u8],
    left: i32,
}

impl<'a> Elements<'a, '_> {
    fn take(&mut self) -> Result<Option<&'a [u8]>, Error> {
        let length = take_int(self.data)?;
        if length == -1 {
            return Ok(None);
        }
        let split =
            usize::try_from(length).ok().and_then(|length| self.data.split_at_checked(length));
        let (element, rest) = split.ok_or_else(|| malformed(too_short().message))?;
        *self.data = rest;
        Ok(Some(element))
    }
}

impl<'a> Iterator for Elements<'a, '_> {
    type Item = Result<Option<&'a [u8]>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1).filter(|left| *left >= 0)?;
        Some(self.take())
    }
}
