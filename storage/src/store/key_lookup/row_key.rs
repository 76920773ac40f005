//! Keys of rows as a time and the hash of a series, and predicates for their values. The hashes never leave the process.

use std::{collections::BTreeSet, fmt::Display};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, BinaryArray, Int64Array, RecordBatch},
    compute::{cast, max, min},
    datatypes::{DataType, Schema},
};
use hypertide_proto::predicate::{Predicate, Term, Test, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::KeyLookup;
use crate::{Error, batch::plain_type};

/// Greatest number of values of a column that a predicate lists. Each zone map is compared with the whole list.
const LISTED_VALUES_MAX: usize = 1024;

/// The unique key of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RowKey {
    /// Hash of the columns other than time.
    pub(super) series: u64,
    /// Time in the unit of its column.
    pub(super) time: i64,
}

impl RowKey {
    /// Returns a short hash of the whole key.
    pub(super) fn fingerprint(self) -> u32 {
        xxh3_64_with_seed(&self.time.to_le_bytes(), self.series) as u32
    }
}

/// The values of a key column, whatever its width and encoding.
enum KeyValues {
    Integers(Int64Array),
    Bytes(BinaryArray),
}

impl KeyValues {
    fn of(array: &ArrayRef) -> Result<Self, Error> {
        let converted = |data_type| cast(array, data_type).map_err(invalid_keys);
        match plain_type(array.data_type()) {
            plain if KeyLookup::supports_time(plain) => {
                Ok(Self::Integers(converted(&DataType::Int64)?.as_primitive().clone()))
            }
            plain if KeyLookup::supports_series(plain) => {
                Ok(Self::Bytes(converted(&DataType::Binary)?.as_binary().clone()))
            }
            other => Err(invalid_keys(format_args!("a column has the type {other}"))),
        }
    }
}

/// Returns the key of each row, or `None` for a row with NULL in one of `columns`. A missing column is NULL.
pub(super) fn row_keys(columns: &Schema, rows: &RecordBatch) -> Result<Vec<Option<RowKey>>, Error> {
    let arrays = columns.fields().iter().map(|field| rows.column_by_name(field.name()));
    let Some(arrays) = arrays.collect::<Option<Vec<_>>>() else {
        return Ok(vec![None; rows.num_rows()]);
    };
    let mut columns = arrays.into_iter().map(KeyValues::of);
    let Some(KeyValues::Integers(times)) = columns.next().transpose()? else {
        return Err(invalid_keys("the first column is no time"));
    };
    let mut keys: Vec<_> =
        times.iter().map(|time| Some(RowKey { series: 0, time: time? })).collect();
    for column in columns {
        match column? {
            KeyValues::Integers(values) => {
                hash_column(&mut keys, values.iter().map(|value| value.map(i64::to_le_bytes)));
            }
            KeyValues::Bytes(values) => hash_column(&mut keys, values.iter()),
        }
    }
    Ok(keys)
}

fn hash_column<V: AsRef<[u8]>>(
    keys: &mut [Option<RowKey>],
    values: impl Iterator<Item = Option<V>>,
) {
    for (key, value) in keys.iter_mut().zip(values) {
        *key = key.zip(value).map(|(key, value)| RowKey {
            series: xxh3_64_with_seed(value.as_ref(), key.series),
            ..key
        });
    }
}

/// Returns a predicate that every row with one of these keys passes.
pub(super) fn predicate_for(keys: &RecordBatch) -> Result<Predicate, Error> {
    let mut terms = Vec::new();
    for (field, array) in keys.schema_ref().fields().iter().zip(keys.columns()) {
        let integer = |value: i64| Value::Int(value.into());
        let tests: Vec<Test> = match KeyValues::of(array)? {
            KeyValues::Integers(values) => {
                let least = min(&values).map(integer).map(Test::GtEq);
                let greatest = max(&values).map(integer).map(Test::LtEq);
                match list_values(values.iter(), integer) {
                    Some(list) => vec![list],
                    None => least.into_iter().chain(greatest).collect(),
                }
            }
            KeyValues::Bytes(values) => {
                let value = |bytes: &[u8]| match array.data_type() {
                    DataType::Binary => Value::Bytes(bytes.to_vec()),
                    _ => Value::Text(String::from_utf8_lossy(bytes).into_owned()),
                };
                list_values(values.iter(), value).into_iter().collect()
            }
        };
        terms.extend(tests.into_iter().map(|test| Term { column: field.name().clone(), test }));
    }
    Ok(Predicate { terms })
}

/// Returns the test for a list of the values; `None` if there are too many.
fn list_values<T: Ord>(
    values: impl Iterator<Item = Option<T>>,
    convert: impl Fn(T) -> Value,
) -> Option<Test> {
    let mut distinct = BTreeSet::new();
    for value in values.flatten() {
        if distinct.insert(value) && distinct.len() > LISTED_VALUES_MAX {
            return None;
        }
    }
    Some(Test::In(distinct.into_iter().map(convert).collect()))
}

pub(super) fn invalid_keys(cause: impl Display) -> Error {
    Error::Invalid(format!("cannot look up keys: {cause}"))
}
