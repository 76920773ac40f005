//! Keys of arrays, records and floats, and of several values together.
//!
//! They are equal, and ordered, where the values are. NULLs inside of arrays and records are equal and come last.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, ArrowNumericType, AsArray, BinaryArray, DynComparator, ListArray,
        PrimitiveArray, make_array, make_comparator,
    },
    compute::SortOptions,
    datatypes::{DataType, Field, Float32Type, Float64Type},
    row::{RowConverter, SortField},
};
use sha2::{Digest as _, Sha256};

use super::element::{ArrayElements, list_of};
use crate::{
    Error,
    functions::{
        Arguments, Function,
        call::{comparison_keys, key_kernel},
        find_function,
    },
    pg_types::{catalog::catalog, nan::unify_nans, pg_type::PgType, record::field_values},
};

const ASCENDING: SortOptions = SortOptions { descending: false, nulls_first: false };

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("array_key", |args| own_key(args, array_keys)).typed(),
    Function::new("record_key", |args| own_key(args, |values, _| record_keys(values))).typed(),
    Function::new("float_key", |args| Ok(float_keys(&args.array(0)?))),
    Function::new("unify_nans", |args| Ok(unify_nans(&args.array(0)?))),
    Function::new("value_digest", value_digest).takes_null(),
    Function::new("sort_key", sort_key).takes_null(),
];

fn own_key(
    args: &Arguments,
    keys: fn(&ArrayRef, PgType) -> Result<ArrayRef, Error>,
) -> Result<ArrayRef, Error> {
    keys(&args.array(0)?, args.pg_types()?.first().copied().unwrap_or(PgType::UNKNOWN))
}

/// Returns keys of values of this type, in the order of the values.
pub(super) fn keys(values: &ArrayRef, pg_type: PgType) -> Result<ArrayRef, Error> {
    let Some((name, result)) = key_kernel(pg_type) else { return Ok(float_keys(values)) };
    match name {
        "array_key" => array_keys(values, pg_type),
        "record_key" => record_keys(values),
        "range_key" => comparison_keys(values, pg_type),
        _ => {
            let function = find_function(name);
            let function =
                function.ok_or_else(|| Error::unsupported("a comparison of this type"))?;
            let column = vec![(Arc::clone(values), false)];
            (function.kernel)(&Arguments::new(column, values.len(), false, result)?)
        }
    }
}

/// Returns the order of values of this type in two arrays.
pub(super) fn comparison(
    left: &ArrayRef,
    right: &ArrayRef,
    pg_type: PgType,
) -> Result<DynComparator, Error> {
    Ok(make_comparator(&keys(left, pg_type)?, &keys(right, pg_type)?, ASCENDING)?)
}

fn array_keys(values: &ArrayRef, pg_type: PgType) -> Result<ArrayRef, Error> {
    let element = catalog().element_of(PgType::of(pg_type.oid)).unwrap_or(PgType::UNKNOWN);
    let lists = list_of(values)?;
    let ArrayElements { values: elements, lengths } = ArrayElements::of(values)?;
    let elements = keys(&elements, element)?;
    let field = Field::new_list_field(elements.data_type().clone(), true);
    let offsets = arrow::buffer::OffsetBuffer::from_lengths(lengths);
    let keyed = ListArray::try_new(Arc::new(field), offsets, elements, None)?;
    let keys = joined_keys(&[Arc::new(keyed)], &[ASCENDING])?;
    with_nulls_of(keys, lists)
}

fn record_keys(values: &ArrayRef) -> Result<ArrayRef, Error> {
    let records = values.as_struct_opt();
    let records = records.ok_or_else(|| Error::of("XX000", "a kernel expects a record"))?;
    let fields = records.columns().iter().zip(records.fields());
    let fields = fields
        .map(|(column, field)| keys(&field_values(records, column)?, PgType::of_field(field)));
    let fields = fields.collect::<Result<Vec<_>, _>>()?;
    if fields.is_empty() {
        let keys = BinaryArray::from_iter_values(std::iter::repeat_n([], values.len()));
        return with_nulls_of(keys, records);
    }
    with_nulls_of(joined_keys(&fields, &vec![ASCENDING; fields.len()])?, records)
}

/// Returns NULL where the value is NULL.
fn with_nulls_of(keys: BinaryArray, values: &dyn Array) -> Result<ArrayRef, Error> {
    let nulls = values.nulls().cloned();
    Ok(make_array(keys.into_data().into_builder().nulls(nulls).build()?))
}

/// Returns several columns as one, which has their order.
fn joined_keys(columns: &[ArrayRef], options: &[SortOptions]) -> Result<BinaryArray, Error> {
    let fields = columns.iter().zip(options);
    let fields = fields
        .map(|(column, options)| SortField::new_with_options(column.data_type().clone(), *options));
    let converter = RowConverter::new(fields.collect())?;
    Ok(converter.convert_columns(columns)?.try_into_binary()?)
}

/// Returns floats with one zero and one NaN, which is greater than all other values. Values of other types stay as they are.
fn float_keys(values: &ArrayRef) -> ArrayRef {
    fn canonical<T: ArrowNumericType>(
        values: &ArrayRef,
        key: impl Fn(T::Native) -> T::Native,
    ) -> ArrayRef {
        let keys: PrimitiveArray<T> = values.as_primitive::<T>().unary(key);
        Arc::new(keys)
    }
    // The sum of zeros is positive.
    match values.data_type() {
        DataType::Float32 => canonical::<Float32Type>(values, |value| match value.is_nan() {
            true => f32::NAN,
            false => value + 0.0,
        }),
        DataType::Float64 => canonical::<Float64Type>(values, |value| match value.is_nan() {
            true => f64::NAN,
            false => value + 0.0,
        }),
        _ => Arc::clone(values),
    }
}

/// Returns several keys as one. The first argument has a letter for each: `a` ascending, `d` descending, capitals if NULLs come
/// first.
fn sort_key(args: &Arguments) -> Result<ArrayRef, Error> {
    let directions = args.reader::<&str>(0)?.value(0);
    let options = directions.chars().map(|letter| SortOptions {
        descending: letter.eq_ignore_ascii_case(&'d'),
        nulls_first: letter.is_ascii_uppercase(),
    });
    let columns = (1..args.count()).map(|at| args.array(at)).collect::<Result<Vec<_>, _>>()?;
    Ok(Arc::new(joined_keys(&columns, &options.collect::<Vec<_>>())?))
}

/// Returns a short key that is never NULL, and equal for values with the same bits. It has no order.
fn value_digest(args: &Arguments) -> Result<ArrayRef, Error> {
    let values = args.array(0)?;
    let converter = RowConverter::new(vec![SortField::new(values.data_type().clone())])?;
    let rows = converter.convert_columns(&[values])?;
    Ok(Arc::new(BinaryArray::from_iter_values(rows.iter().map(Sha256::digest))))
}
