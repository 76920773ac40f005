//! Values of a foreign key in the types in which both tables compare them, and their hashes.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasherDefault, Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::{and, cast, filter_record_batch, is_not_null, or},
    datatypes::{DataType, Schema},
    error::ArrowError,
};
use hypertide_meta::catalog::{ColumnPair, ForeignKey, Reject, Table};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::{call::comparison_keys, io::convert},
    pg_types::{pg_type::PgType, text_output::TextStyle},
};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::ChangedSide;

/// A hash of 128 bits that stands for a key of one parent. Locks and commit records use a part of it, so all access nodes must
/// compute the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDigest(u128);

/// Hasher for values that are hashes already.
#[derive(Debug, Default)]
pub struct DigestHasher(u64);

pub type DigestSet = HashSet<KeyDigest, BuildHasherDefault<DigestHasher>>;
pub type DigestMap<V> = HashMap<KeyDigest, V, BuildHasherDefault<DigestHasher>>;

/// Values of a foreign key.
#[derive(Clone, Debug)]
pub struct KeyValues<'a> {
    pub key: &'a ForeignKey,
    /// The columns `k0`, `k1` and so on. Further columns may follow those of the key.
    pub rows: RecordBatch,
}

impl<'a> KeyValues<'a> {
    /// Takes the values from rows of one of the two tables, by the names of their columns.
    pub fn of_rows(
        key: &'a ForeignKey,
        side: ChangedSide,
        table: &Table,
        rows: &RecordBatch,
    ) -> Result<Self, Error> {
        let values = |pair: &ColumnPair| -> Result<ArrayRef, Error> {
            let stored = if side == ChangedSide::Child { &pair.child } else { &pair.parent };
            let column = table.columns.column_stored_as(stored);
            let found =
                column.and_then(|column| Some((column, rows.column_by_name(&column.name)?)));
            // The foreign key may be newer than the statement.
            let (column, values) = found.ok_or(Reject::StaleSchema(table.id))?;
            let values = match values.data_type() {
                DataType::Dictionary(_, plain) => &cast(values, plain)?,
                _ => values,
            };
            let own = PgType::of_column(column.column_type);
            let common = convert(values, own, PgType::of(pair.common_type), TextStyle::default())?;
            Ok(common.expect("the definition of the key has found a cast"))
        };
        Self::of_columns(key, key.columns.iter().map(values).collect::<Result<_, _>>()?)
    }

    fn of_columns(key: &'a ForeignKey, columns: Vec<ArrayRef>) -> Result<Self, Error> {
        let fields = columns.iter().zip(key.columns.iter().cycle()).enumerate().map(
            |(at, (values, pair))| {
                PgType::of(pair.common_type).field(&format!("k{at}"), values.data_type().clone())
            },
        );
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        Ok(Self { key, rows: RecordBatch::try_new(schema, columns)? })
    }

    /// Appends the columns of other values.
    pub(super) fn followed_by(&self, other: &Self) -> Result<Self, Error> {
        Self::of_columns(self.key, [self.columns(), other.columns()].concat())
    }

    /// Removes the columns that follow those of the key.
    pub fn without_new_keys(&self) -> Result<Self, Error> {
        Self::of_columns(self.key, self.columns().to_vec())
    }

    pub fn count(&self) -> usize {
        self.rows.num_rows()
    }

    pub fn columns(&self) -> &[ArrayRef] {
        self.rows.columns().split_at(self.key.columns.len()).0
    }

    pub fn filter(&self, kept: &BooleanArray) -> Result<Self, Error> {
        let rows = match kept.true_count() == self.count() {
            true => self.rows.clone(),
            false => filter_record_batch(&self.rows, kept)?,
        };
        Ok(Self { key: self.key, rows })
    }

    /// Keeps the keys whose digests pass a test.
    pub fn filter_by(&self, is_kept: impl FnMut(KeyDigest) -> bool) -> Result<Self, Error> {
        self.filter(&self.digests()?.into_iter().map(is_kept).collect::<Vec<_>>().into())
    }

    /// Returns true for each key without NULL.
    pub fn are_complete(&self) -> Result<BooleanArray, Error> {
        self.join_presence(and)
    }

    /// Returns true for each key of a child that is not exempt because of NULL.
    pub(super) fn are_constrained(&self) -> Result<BooleanArray, Error> {
        self.join_presence(if self.key.matches_full { or } else { and })
    }

    fn join_presence(
        &self,
        join: fn(&BooleanArray, &BooleanArray) -> Result<BooleanArray, ArrowError>,
    ) -> Result<BooleanArray, Error> {
        let present = self.columns().iter().map(|values| is_not_null(values));
        Ok(present.reduce(|one, other| join(&one?, &other?)).expect("a key has columns")?)
    }

    /// Returns true for each key that differs from the other one at its position.
    pub(super) fn differ_from(&self, other: &Self) -> Result<BooleanArray, Error> {
        assert_eq!(self.count(), other.count(), "each updated row has two versions");
        let pairs = self.digests()?.into_iter().zip(other.digests()?);
        Ok(pairs.map(|(one, other)| one != other).collect::<Vec<_>>().into())
    }

    /// Returns the digest of each key. Values such as 1.0 and 1.00 have the same.
    pub fn digests(&self) -> Result<Vec<KeyDigest>, Error> {
        let seed = self.key.columns.iter().fold(self.key.parent.0, |seed, pair| {
            xxh3_64_with_seed(pair.parent.as_bytes(), seed ^ (u64::from(pair.common_type) << 32))
        });
        let mut digests = vec![KeyDigest(xxh3_128(&seed.to_le_bytes())); self.count()];
        for (at, (values, pair)) in self.columns().iter().zip(&self.key.columns).enumerate() {
            if at > 0 {
                digests.iter_mut().for_each(|digest| digest.0 = xxh3_128(&digest.0.to_le_bytes()));
            }
            add_column(&mut digests, &comparison_keys(values, PgType::of(pair.common_type))?)?;
        }
        Ok(digests)
    }
}

impl KeyDigest {
    /// Returns the part by which the catalog knows the key.
    pub const fn short(self) -> u64 {
        self.0 as u64
    }
}

impl Hash for KeyDigest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64((self.0 >> u64::BITS) as u64);
    }
}

impl Hasher for DigestHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

fn add_column(digests: &mut [KeyDigest], values: &ArrayRef) -> Result<(), Error> {
    match values.data_type() {
        DataType::Utf8 => add_values(
            digests,
            values.as_string::<i32>().iter().map(|text| text.map(str::as_bytes)),
        ),
        DataType::Binary => add_values(digests, values.as_binary::<i32>().iter()),
        DataType::Boolean => add_column(digests, &cast(values, &DataType::Int8)?)?,
        other => {
            let unknown =
                || Error::unsupported(format_args!("a foreign key with values of type {other}"));
            let width = other.primitive_width().ok_or_else(unknown)?;
            let data = values.to_data();
            let bytes = data
                .buffers()
                .first()
                .expect("numbers have a buffer")
                .chunks_exact(width)
                .skip(data.offset());
            add_values(
                digests,
                bytes.zip(0..data.len()).map(|(bytes, row)| data.is_valid(row).then_some(bytes)),
            );
        }
    }
    Ok(())
}

fn add_values<'a>(digests: &mut [KeyDigest], values: impl Iterator<Item = Option<&'a [u8]>>) {
    for (digest, value) in digests.iter_mut().zip(values) {
        digest.0 ^= value.map_or(0, xxh3_128);
    }
}
