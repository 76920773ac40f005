//! The places that rows reserve in their chunks.
//!
//! - Each unique key of a row is a place. Keys of a hypertable contain its time, so equal keys have equal times.
//! - An existing row without a key has the hash of all its values as its place. Two transactions that read the same version of
//!   it thus meet there. A new row without a key conflicts with nothing.
//! - Too many places give way to the range of their times, in an ordinary table to all rows.
//! - The fingerprint in a [`PlaceScope`] covers all that the hashes depend on. Data nodes take places with different
//!   fingerprints for equal, so a changed key or cluster version cannot hide a conflict.

use std::collections::BTreeSet;

use arrow::array::{Array, ArrayRef, RecordBatch};
use hypertide_distributed::value_hashes::{hash_names, hashes, key_hashes, mix_in};
use hypertide_meta::catalog::{Rule, Table};
use hypertide_proto::{
    ids::Csn,
    row_lock::LockStrength,
    schema::{Column, Key},
};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::stored_form::to_stored;
use hypertide_storage::{PlaceScope, Tombstone, TombstoneRole};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::split_by_chunk::{column_hashes, times};

/// The place of each row in one key; `None` if the row has no value in it.
pub type KeyPlaces = Vec<Option<u64>>;

/// The way in which a statement computes places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlaceRule {
    /// By keys, or else by all values.
    Rows,
    /// Below cluster version 8: by the partitioning columns of a hypertable, and by the keys of an ordinary table.
    Partitioning,
    /// Each row reserves its whole chunk.
    WholeChunks,
}

/// The places of a batch of rows.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// `None` if each row reserves all rows of its time.
    keys: Option<Vec<KeyPlaces>>,
    /// `None` if each row stands for all times.
    times: Option<Vec<i64>>,
    fingerprint: u64,
    /// True if an UPDATE that sets no key can give one of the rows another place.
    pub depends_on_values: bool,
}

impl Places {
    /// Computes the places of existing rows. Without all [`place_columns`], they may reserve their range of time.
    pub fn of_existing(rule: PlaceRule, table: &Table, rows: &RecordBatch) -> Result<Self, Error> {
        let mut places = Self::of_keys(rule, table, rows)?;
        let keyless = places.find_keyless(rows.num_rows());
        if !keyless.contains(&true) {
            return Ok(places);
        }
        let arrays: Option<Vec<&ArrayRef>> =
            table.columns.columns.iter().map(|column| rows.column_by_name(&column.name)).collect();
        let Some(arrays) = arrays.filter(|_| rule == PlaceRule::Rows) else {
            return Ok(Self { keys: None, ..places });
        };
        let mut by_values: KeyPlaces = keyless.iter().map(|lacks| lacks.then_some(0)).collect();
        for array in arrays {
            mix_in(&mut by_values, &hashes(to_stored(array)?.as_ref())?);
        }
        places.add_key(by_values);
        Ok(Self { depends_on_values: true, ..places })
    }

    /// Computes the places of new rows. `computed` are those in the partial and expression keys.
    pub fn of_new(
        rule: PlaceRule,
        table: &Table,
        rows: &RecordBatch,
        computed: Vec<KeyPlaces>,
    ) -> Result<Self, Error> {
        let mut places = Self::of_keys(rule, table, rows)?;
        if rule == PlaceRule::Partitioning {
            if table.hypertable().is_some() {
                return Ok(places);
            }
            if total_keys(table).next().is_some()
                && places.find_keyless(rows.num_rows()).contains(&true)
            {
                places.widen();
            }
        }
        computed.into_iter().for_each(|key| places.add_key(key));
        Ok(places)
    }

    /// Makes each row reserve all rows of its time.
    pub fn widen(&mut self) {
        self.keys = None;
    }

    /// Returns true if two of these rows lack a key and have equal values, so that a lock of one also holds the other.
    pub fn has_twins(&self, rows: impl IntoIterator<Item = u32>) -> bool {
        let by_values = self.keys.iter().flatten().last().filter(|_| self.depends_on_values);
        let mut seen = BTreeSet::new();
        let mut places = rows.into_iter().filter_map(|row| *by_values?.get(row as usize)?);
        places.any(|place| !seen.insert(place))
    }

    fn of_keys(rule: PlaceRule, table: &Table, rows: &RecordBatch) -> Result<Self, Error> {
        match rule {
            PlaceRule::WholeChunks => return Ok(Self::default()),
            PlaceRule::Partitioning => {
                return Ok(Self {
                    keys: Some(partitioning_places(table, rows)?),
                    ..Self::default()
                });
            }
            PlaceRule::Rows => {}
        }
        let mut places =
            Self { keys: Some(Vec::new()), fingerprint: fingerprint_of(table), ..Self::default() };
        if let Some(time) = table.hypertable().and_then(|made| made.dimensions.first()) {
            let values = values_of(table, &time.column, rows)?;
            places.times = Some(times(table, &time.column, values.as_ref())?);
        }
        for key in total_keys(table) {
            let seed = hash_names(0, key.columns.iter().map(String::as_str));
            let mut of_key = seed_places(table, key, rows, seed)?;
            for column in columns_of(table, key) {
                let values = values_of(table, &column.name, rows)?;
                mix_in(&mut of_key, &key_hashes(values, column.column_type)?);
            }
            places.add_key(of_key);
        }
        Ok(places)
    }

    fn add_key(&mut self, mut places: KeyPlaces) {
        // The hash of a value has only 31 bits, too few for the times of two large batches.
        if let Some(times) = &self.times {
            mix_in(&mut places, times);
        }
        if let Some(keys) = &mut self.keys {
            keys.push(places);
        }
    }

    /// Returns for each row whether it has no place.
    fn find_keyless(&self, count: usize) -> Vec<bool> {
        (0..count).map(|row| self.of_row(row).next().is_none()).collect()
    }

    fn of_row(&self, row: usize) -> impl Iterator<Item = u64> {
        self.keys
            .iter()
            .flatten()
            .filter_map(move |key| *key.get(row).expect("each row has an entry"))
    }

    fn scope_of(&self, row: usize) -> PlaceScope {
        let rule = self.fingerprint;
        match self.times.as_ref().map(|times| *times.get(row).expect("each row has a time")) {
            Some(time) => PlaceScope { rule, first: time, last: time },
            None => PlaceScope { rule, ..PlaceScope::UNBOUNDED },
        }
    }
}

/// The places of some rows in one chunk.
#[derive(Debug, Default)]
pub struct PlaceSet {
    hashes: BTreeSet<u64>,
    is_range: bool,
    /// `None` before the first row.
    scope: Option<PlaceScope>,
}

impl PlaceSet {
    /// Adds the rows at these positions. Beyond `most` places, the set becomes the range of their times.
    pub fn add(&mut self, places: &Places, rows: &[u32], most: usize) {
        // Sorting the places of so many rows would nearly always be in vain.
        self.is_range |= places.keys.is_none() || (places.times.is_some() && rows.len() > most);
        for row in rows.iter().map(|row| *row as usize) {
            let scope = places.scope_of(row);
            self.is_range |= !self.scope.get_or_insert(scope).include(scope);
        }
        if !self.is_range {
            let new = rows.iter().flat_map(|row| places.of_row(*row as usize));
            match self.hashes.is_empty() {
                // One sort is several times faster than single insertions.
                true => self.hashes = new.collect(),
                false => self.hashes.extend(new),
            }
            self.is_range = self.hashes.len() > most;
        }
        if self.is_range {
            self.hashes.clear();
        }
    }

    /// Counts the single places.
    pub fn count(&self) -> usize {
        self.hashes.len()
    }

    /// Returns a tombstone that reserves the places for a change.
    pub fn into_reservation(self, snapshot: Csn) -> Tombstone {
        let touched = (!self.is_range).then(|| Vec::from_iter(self.hashes));
        let scope = self.scope.expect("the set has a row");
        Tombstone { scope, ..Tombstone::reserving(snapshot, touched) }
    }

    /// Returns a tombstone that locks the places.
    pub fn into_lock(self, snapshot: Csn, strength: LockStrength) -> Tombstone {
        Tombstone { role: TombstoneRole::Lock(strength), ..self.into_reservation(snapshot) }
    }
}

/// Returns the positions of the columns from which the places of existing rows are computed.
pub fn place_columns(table: &Table) -> Vec<usize> {
    match has_keyless_rows(table) {
        true => (0..table.columns.columns.len()).collect(),
        false => total_keys(table).flat_map(|key| table.columns.key_positions(key)).collect(),
    }
}

/// Returns true if a table can have rows that no key identifies.
pub(crate) fn has_keyless_rows(table: &Table) -> bool {
    total_keys(table)
        .all(|key| !key.nulls_not_distinct && columns_of(table, key).any(|column| column.nullable))
}

/// Hashes the definitions on which the places of a table depend. Never 0, which stands for [`PlaceRule::Partitioning`].
pub fn fingerprint_of(table: &Table) -> u64 {
    let of_keys = table.columns.keys.iter().fold(0, |hash, key| {
        let kind = [u8::from(key.is_total()), u8::from(key.nulls_not_distinct)];
        hash_names(xxh3_64_with_seed(&kind, hash), key.columns_read().map(String::as_str))
    });
    let uses_values = has_keyless_rows(table);
    let names = table.columns.columns.iter().filter(|_| uses_values).map(Column::stored_name);
    hash_names(!of_keys, names).max(1)
}

/// Computes places exactly as the programs below cluster version 8 do.
fn partitioning_places(table: &Table, rows: &RecordBatch) -> Result<Vec<KeyPlaces>, Error> {
    let Some(hypertable) = table.hypertable() else {
        let of_key = |key: &Key| -> Result<KeyPlaces, Error> {
            let mut places = seed_places(table, key, rows, Xxh3::new())?;
            for column in columns_of(table, key) {
                let hashed =
                    column_hashes(table, &column.name, values_of(table, &column.name, rows)?)?;
                for (place, hash) in places.iter_mut().zip(hashed) {
                    if let Some(place) = place {
                        place.update(column.stored_name().as_bytes());
                        place.update(&hash.to_be_bytes());
                    }
                }
            }
            Ok(places.iter().map(|place| place.as_ref().map(Xxh3::digest)).collect())
        };
        return total_keys(table).map(of_key).collect();
    };
    let mut columns = Vec::with_capacity(hypertable.dimensions.len());
    for dimension in &hypertable.dimensions {
        let values = values_of(table, &dimension.column, rows)?;
        let coordinates = match &dimension.rule {
            Rule::Time { .. } => times(table, &dimension.column, values.as_ref())?,
            Rule::Hash { .. } => column_hashes(table, &dimension.column, values)?,
        };
        columns.push(coordinates.into_iter());
    }
    let mut point = Vec::new();
    let next_place = |_| {
        point.clear();
        point.extend(columns.iter_mut().filter_map(Iterator::next).flat_map(i64::to_be_bytes));
        Some(xxh3_64(&point))
    };
    Ok(vec![(0..rows.num_rows()).map(next_place).collect()])
}

/// Returns the seed for each row that has a value in a total key.
fn seed_places<T: Clone>(
    table: &Table,
    key: &Key,
    rows: &RecordBatch,
    seed: T,
) -> Result<Vec<Option<T>>, Error> {
    let mut places = vec![Some(seed); rows.num_rows()];
    for column in columns_of(table, key).filter(|_| !key.nulls_not_distinct) {
        let nulls = values_of(table, &column.name, rows)?.logical_nulls();
        for (place, is_valid) in places.iter_mut().zip(nulls.iter().flat_map(|nulls| nulls.iter()))
        {
            place.take_if(|_| !is_valid);
        }
    }
    Ok(places)
}

fn total_keys(table: &Table) -> impl Iterator<Item = &Key> {
    table.columns.keys.iter().filter(|key| key.is_total())
}

fn columns_of<'a>(table: &'a Table, key: &Key) -> impl Iterator<Item = &'a Column> {
    let positions = table.columns.key_positions(key).into_iter();
    positions.map(move |at| table.columns.columns.get(at).expect("it is a column's position"))
}

fn values_of<'a>(table: &Table, name: &str, rows: &'a RecordBatch) -> Result<&'a ArrayRef, Error> {
    rows.column_by_name(name).ok_or_else(|| Error::no_column(name, &table.name))
}
