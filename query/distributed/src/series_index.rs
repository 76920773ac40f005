//! Numbers the distinct keys of rows, and finds them again in other rows.

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, Int64Array},
    buffer::NullBuffer,
    compute::cast,
    datatypes::DataType,
    row::{RowConverter, SortField},
};
use datafusion::{common::HashMap, error::Result};

/// Keys by their numbers, which count from 0. A key with a NULL has none. Without key columns, all rows have the same key.
#[derive(Debug, Default)]
pub struct SeriesIndex(HashMap<Box<[u8]>, u32>);

impl SeriesIndex {
    /// Returns the number of each row's key, and adds those that are new.
    pub fn insert(&mut self, keys: &[ArrayRef], rows: usize) -> Result<Vec<Option<u32>>> {
        number_rows(keys, rows, |key| {
            let next = self.0.len() as u32;
            Some(
                self.0
                    .get(key)
                    .copied()
                    .unwrap_or_else(|| *self.0.entry(key.into()).or_insert(next)),
            )
        })
    }

    /// Returns the number of each row's key.
    pub fn find(&self, keys: &[ArrayRef], rows: usize) -> Result<Vec<Option<u32>>> {
        number_rows(keys, rows, |key| self.0.get(key).copied())
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// Returns true for integers, dates and timestamps.
pub fn is_countable(data_type: &DataType) -> bool {
    data_type.is_signed_integer() || matches!(data_type, DataType::Date32 | DataType::Timestamp(..))
}

/// Returns the values of a [countable](is_countable) type as integers.
pub fn as_integers(values: &ArrayRef) -> Result<Int64Array> {
    Ok(cast(values, &DataType::Int64)?.as_primitive().clone())
}

/// Returns the rows in which a column is NULL.
pub(crate) fn any_nulls(columns: &[ArrayRef]) -> Option<NullBuffer> {
    columns
        .iter()
        .fold(None, |all, column| NullBuffer::union(all.as_ref(), column.logical_nulls().as_ref()))
}

fn number_rows(
    keys: &[ArrayRef],
    rows: usize,
    mut number: impl FnMut(&[u8]) -> Option<u32>,
) -> Result<Vec<Option<u32>>> {
    Ok(match keys {
        [] => vec![(rows > 0).then(|| number(&[])).flatten(); rows],
        [key] if is_countable(key.data_type()) => {
            by_runs(as_integers(key)?.iter(), |key| number(&key.to_le_bytes()))
        }
        _ => {
            let fields = keys.iter().map(|key| SortField::new(key.data_type().clone()));
            let encoded = RowConverter::new(fields.collect())?.convert_columns(keys)?;
            let nulls = any_nulls(keys);
            let key = |row| {
                nulls
                    .as_ref()
                    .is_none_or(|nulls| nulls.is_valid(row))
                    .then(|| encoded.row(row).data())
            };
            by_runs((0..rows).map(key), number)
        }
    })
}

/// Asks for a number once for each run of equal keys.
fn by_runs<K: Copy + PartialEq>(
    keys: impl Iterator<Item = Option<K>>,
    mut number: impl FnMut(K) -> Option<u32>,
) -> Vec<Option<u32>> {
    let mut last = (None, None);
    let numbers = keys.map(|key| {
        if key != last.0 {
            last = (key, key.and_then(&mut number));
        }
        last.1
    });
    numbers.collect()
}
