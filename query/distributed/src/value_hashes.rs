//! The hashes of values, which choose the chunk of a row and give the places that it reserves. All releases must compute the same ones.

use arrow::{
    array::{Array, ArrayRef, AsArray as _, PrimitiveArray},
    compute::cast,
    datatypes::{
        DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type,
        Int64Type, TimestampMicrosecondType, UInt16Type,
    },
};
use hypertide_proto::{
    partition::{HashKey, hash},
    schema::ColumnType,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::call::{comparison_keys, key_kernel},
    pg_types::{pg_type::PgType, stored_form::to_stored},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Returns the hash of each value of a column, for its chunk.
pub fn typed_hashes(array: &ArrayRef, column_type: ColumnType) -> Result<Vec<i64>, Error> {
    match column_type.is_stored_as_is() {
        true => hashes(array.as_ref()),
        false => value_hashes(array, PgType::of_column(column_type)),
    }
}

/// The same for its place in a key.
pub fn key_hashes(array: &ArrayRef, column_type: ColumnType) -> Result<Vec<i64>, Error> {
    let pg_type = PgType::of_column(column_type);
    // Equal values of types such as `jsonb` can have different texts.
    match key_kernel(pg_type) {
        Some(_) => value_hashes(&cast(array, &column_type.to_arrow())?, pg_type),
        None => typed_hashes(array, column_type),
    }
}

/// Returns hashes that are the same for values that are equal in PostgreSQL.
pub fn value_hashes(array: &ArrayRef, pg_type: PgType) -> Result<Vec<i64>, Error> {
    hashes(to_stored(&comparison_keys(array, pg_type)?)?.as_ref())
}

/// Returns the hash of each value.
pub fn hashes(array: &dyn Array) -> Result<Vec<i64>, Error> {
    fn each<T, A: Iterator<Item = Option<T>>>(values: A, key: impl Fn(&T) -> i64) -> Vec<i64> {
        let null = hash(HashKey::Null);
        values.map(|value| value.map_or(null, |value| key(&value))).collect()
    }
    let int = |value: i64| hash(HashKey::Int(value.into()));
    Ok(match array.data_type() {
        DataType::Int16 => each(array.as_primitive::<Int16Type>().iter(), |v| int((*v).into())),
        DataType::Int32 => each(array.as_primitive::<Int32Type>().iter(), |v| int((*v).into())),
        DataType::Int64 => each(array.as_primitive::<Int64Type>().iter(), |v| int(*v)),
        DataType::Date32 => each(array.as_primitive::<Date32Type>().iter(), |v| int((*v).into())),
        DataType::Timestamp(..) => {
            let array: &PrimitiveArray<TimestampMicrosecondType> = array.as_primitive();
            each(array.iter(), |v| int(*v))
        }
        DataType::Float32 => {
            each(array.as_primitive::<Float32Type>().iter(), |v| hash(HashKey::Float((*v).into())))
        }
        DataType::Float64 => {
            each(array.as_primitive::<Float64Type>().iter(), |v| hash(HashKey::Float(*v)))
        }
        DataType::Decimal128(..) => {
            each(array.as_primitive::<Decimal128Type>().iter(), |v| hash(HashKey::Int(*v)))
        }
        DataType::Boolean => each(array.as_boolean().iter(), |v| hash(HashKey::Bool(*v))),
        DataType::Utf8 => each(array.as_string::<i32>().iter(), |v| hash(HashKey::Text(v))),
        // Each dictionary entry is hashed once.
        DataType::Dictionary(key, _) if **key == DataType::UInt16 => {
            let array = array.as_dictionary::<UInt16Type>();
            let entries = hashes(array.values().as_ref())?;
            #[expect(
                clippy::indexing_slicing,
                reason = "a key that is not null lies in its dictionary"
            )]
            let hash = |key: &u16| entries[usize::from(*key)];
            each(array.keys().iter(), hash)
        }
        DataType::Binary => each(array.as_binary::<i32>().iter(), |v| hash(HashKey::Bytes(v))),
        other => return Err(Error::unsupported(format_args!("a hash dimension of type {other}"))),
    })
}

/// Adds a value of each row to its place, if it has one.
pub fn mix_in(places: &mut [Option<u64>], values: &[i64]) {
    for (place, value) in places.iter_mut().zip(values) {
        *place =
            place.map(|seed| xxh3_64([seed.to_be_bytes(), value.to_be_bytes()].as_flattened()));
    }
}

/// Hashes a list of names.
pub fn hash_names<'a>(seed: u64, names: impl Iterator<Item = &'a str>) -> u64 {
    names.fold(seed, |hash, name| xxh3_64_with_seed(name.as_bytes(), hash))
}
