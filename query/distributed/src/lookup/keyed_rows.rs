//! The tombstone that takes rows of an ordinary table by their primary key alone.
//!
//! Its bytes depend only on the set of the keys. So a coordinator and a replica that find the same rows make the same part.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::cast,
    datatypes::Schema,
    row::{RowConverter, SortField},
};
use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::Csn,
    schema::Column,
};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::stored_form::{to_stored, with_precision_of};
use hypertide_storage::{Listed, PlaceScope, Tombstone, TombstoneRole};
use serde::{Deserialize, Serialize};

use super::{LOOKUP_BYTES_MAX, internal};
use crate::value_hashes::{hash_names, key_hashes, mix_in};

/// Greatest number of rows that are reserved beside a read. For more, a second round costs less than the risk of a refusal.
pub const OPTIMISTIC_ROWS_MAX: usize = 256;

/// A tombstone without its rows.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyedTombstone {
    /// The columns of the key in its order, with their positions in the table.
    pub key: Vec<(usize, Column)>,
    pub snapshot: Csn,
    pub scope: PlaceScope,
    pub role: TombstoneRole,
}

/// The rows of a lookup that its replica reserves.
#[derive(Debug, Serialize, Deserialize)]
pub struct RowSelection {
    pub tombstone: KeyedTombstone,
    /// `None` for all that pass the condition.
    pub first: Option<FirstRows>,
}

/// The ORDER BY and LIMIT of a locking query.
#[derive(Debug, Serialize, Deserialize)]
pub struct FirstRows {
    pub order: Vec<ColumnOrder>,
    pub count: usize,
    /// True for SKIP LOCKED.
    pub skips_held: bool,
    /// True if that also skips the rows that were changed after the snapshot.
    pub skips_changed: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ColumnOrder {
    pub column: Column,
    pub descending: bool,
    pub nulls_first: bool,
}

impl KeyedTombstone {
    /// Returns the values of each column of the key.
    pub fn keys_of(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, Error> {
        self.key.iter().map(|(_, column)| values_of(column, rows)).collect()
    }

    /// Returns the place of each of these [keys](Self::keys_of).
    pub fn places_of(&self, keys: &[ArrayRef]) -> Result<Vec<u64>, Error> {
        let seed = hash_names(0, self.key.iter().map(|(_, column)| column.stored_name()));
        let mut places = vec![Some(seed); keys.first().map_or(0, |values| values.len())];
        for ((_, column), values) in self.key.iter().zip(keys) {
            mix_in(&mut places, &key_hashes(values, column.column_type)?);
        }
        Ok(places.into_iter().flatten().collect())
    }

    /// Returns the tombstone for some keys; `None` if there are none, too many, or one with NULL.
    pub fn with_keys(&self, keys: &[ArrayRef]) -> Result<Option<Tombstone>, Error> {
        let is_fit = |values: &ArrayRef| {
            (1..=OPTIMISTIC_ROWS_MAX).contains(&values.len()) && values.null_count() == 0
        };
        if !keys.iter().all(is_fit) {
            return Ok(None);
        }
        let mut places = self.places_of(keys)?;
        places.sort_unstable();
        places.dedup();
        let Self { snapshot, scope, role, .. } = *self;
        let reserving = Tombstone { scope, role, ..Tombstone::reserving(snapshot, Some(places)) };
        Ok(match role {
            TombstoneRole::Lock(_) => Some(reserving),
            _ => {
                self.list_keys(keys)?.map(|listed| Tombstone { listed: Some(listed), ..reserving })
            }
        })
    }

    /// Lists distinct keys in ascending order, with their columns in the order of the table; `None` if they are too large.
    fn list_keys(&self, keys: &[ArrayRef]) -> Result<Option<Listed>, Error> {
        let mut columns: Vec<_> = self.key.iter().zip(keys).collect();
        columns.sort_by_key(|((position, _), _)| *position);
        let (mut fields, mut arrays) = (Vec::new(), Vec::new());
        for ((_, column), values) in columns {
            let field = column.to_stored_field();
            arrays.push(with_precision_of(to_stored(values)?, field.data_type()));
            fields.push(field);
        }
        let types = fields.iter().map(|field| SortField::new(field.data_type().clone()));
        let converter = RowConverter::new(types.collect())?;
        let rows = converter.convert_columns(&arrays)?;
        if rows.size() > LOOKUP_BYTES_MAX {
            return Ok(None);
        }
        let mut rows: Vec<_> = rows.iter().collect();
        rows.sort_unstable();
        rows.dedup();
        let rows =
            RecordBatch::try_new(Arc::new(Schema::new(fields)), converter.convert_rows(rows)?)?;
        Ok(Some(Listed::of(&rows)?))
    }
}

impl RowSelection {
    pub fn encode(&self) -> Result<Bytes, RpcError> {
        rmp_serde::to_vec_named(self).map(Bytes::from).map_err(internal)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RpcError> {
        rmp_serde::from_slice(bytes).map_err(|error| RpcError::new(Code::Invalid, error))
    }
}

/// Returns the values that some rows have in a column, in its type.
pub fn values_of(column: &Column, rows: &RecordBatch) -> Result<ArrayRef, Error> {
    let values = rows.column(rows.schema_ref().index_of(&column.name)?);
    Ok(cast(values, &column.column_type.to_arrow())?)
}
