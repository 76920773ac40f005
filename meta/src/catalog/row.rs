//! Serialised form of the catalog: a sorted list of rows, one for each table, chunk, node and so on.
//!
//! ```text
//! key    tag u8 | ids, each u64 big-endian (write ids and certificate ids: 16 bytes, hashes: 32 bytes)
//! value  MessagePack of the object, a map by field names
//! ```
//!
//! A new field has a default, is left out while it has that value, and gets another only after the cluster version has
//! risen. Older programs then read the rows, and compute the same hash.

use std::{collections::BTreeSet, io};

use hypertide_proto::{
    ids::{AccessId, Boot, CertificateId, ChunkId, JobId, NodeId, TableId, TxnId, WriteId},
    time::TimeRange,
};
use serde::Serialize;
use xxhash_rust::xxh3::Xxh3;

use super::{
    Catalog, DatabaseId, Digest, Job, LockKey, LockOwner, RoleId, RowKey, TempSchemaId,
    index::Index,
};
use crate::encoding::{self, from_newer_program, is_from_newer_program};

/// The keys of the rows that applied commands changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    keys: BTreeSet<RowKey>,
}

impl Changes {
    /// Returns the keys of the changed rows, in order. [`Catalog::row`] returns the current value, or `None` if the row
    /// was removed.
    pub fn keys(&self) -> impl Iterator<Item = &RowKey> {
        self.keys.iter()
    }

    /// Returns true if nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Records that a row was written or removed.
    pub(crate) fn touch(&mut self, key: RowKey) {
        self.keys.insert(key);
    }

    /// Adds the changes of another command.
    pub(crate) fn merge(&mut self, other: Self) {
        self.keys.extend(other.keys);
    }
}

impl Catalog {
    /// Returns all rows as key and value bytes, ordered by key.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.row_keys().filter_map(|key| Some((key.to_bytes(), self.row(&key)?)))
    }

    /// Returns a hash of all rows. Takes time in proportion to their number.
    #[must_use]
    pub fn hash_rows(&self) -> u64 {
        let mut hash = Xxh3::new();
        let without_text = |job: &Job| (job.id, job.without_messages());
        let compared =
            Self { jobs: self.jobs.values().map(without_text).collect(), ..self.clone() };
        for (key, value) in compared.rows() {
            hash.update(&key);
            hash.update(&value);
        }
        hash.digest()
    }

    /// Creates a catalog from rows in any order.
    pub fn from_rows<K, V>(rows: impl IntoIterator<Item = (K, V)>) -> io::Result<Self>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let mut catalog = Self::default();
        for (key, value) in rows {
            let key = key.as_ref();
            let known = RowKey::from_bytes(key).ok_or_else(|| {
                from_newer_program(format_args!("unknown kind of catalog row {key:02x?}"))
            })?;
            catalog.put_row(known, value.as_ref()).map_err(|error| match is_from_newer_program(
                &error,
            ) {
                true => error,
                false => io::Error::new(error.kind(), format!("catalog row {known:?}: {error}")),
            })?;
        }
        catalog.index = Index::of(&catalog);
        Ok(catalog)
    }
}

/// A part of a row's key. Its bytes have a fixed length, and sort as its values do.
pub(super) trait KeyPart: Sized {
    fn write_to(&self, key: &mut Vec<u8>);
    /// Takes a value from the start of `key`; `None` if the bytes are not valid.
    fn read_from(key: &mut &[u8]) -> Option<Self>;
}

impl<const N: usize> KeyPart for [u8; N] {
    fn write_to(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self);
    }

    fn read_from(key: &mut &[u8]) -> Option<Self> {
        key.split_off(..N)?.try_into().ok()
    }
}

impl KeyPart for u64 {
    fn write_to(&self, key: &mut Vec<u8>) {
        self.to_be_bytes().write_to(key);
    }

    fn read_from(key: &mut &[u8]) -> Option<Self> {
        KeyPart::read_from(key).map(Self::from_be_bytes)
    }
}

impl KeyPart for u32 {
    fn write_to(&self, key: &mut Vec<u8>) {
        u64::from(*self).write_to(key);
    }

    fn read_from(key: &mut &[u8]) -> Option<Self> {
        u64::read_from(key)?.try_into().ok()
    }
}

impl KeyPart for LockKey {
    fn write_to(&self, bytes: &mut Vec<u8>) {
        let (kind, number, flag) = match *self {
            Self::Table(id) => (0, id.0, false),
            Self::Advisory { key, is_pair, .. } => (1, (key ^ i64::MIN).cast_unsigned(), is_pair),
            Self::ParentKey(table, hash) => (2, table.0, hash.is_some()),
            Self::Chunks(table, _) => (3, table.0, false),
        };
        bytes.push(kind);
        number.write_to(bytes);
        bytes.push(u8::from(flag));
        if let Self::ParentKey(_, Some(hash)) = self {
            hash.write_to(bytes);
        } else if let Self::Chunks(_, times) = self {
            for time in [times.start(), times.end()] {
                (time ^ i64::MIN).cast_unsigned().write_to(bytes);
            }
        } else if let Self::Advisory { database, .. } = self
            && !database.is_default()
        {
            database.write_to(bytes);
        }
    }

    fn read_from(bytes: &mut &[u8]) -> Option<Self> {
        let [kind] = <[u8; 1]>::read_from(bytes)?;
        let number = u64::read_from(bytes)?;
        match (kind, <[u8; 1]>::read_from(bytes)?) {
            (0, [0]) => Some(Self::Table(TableId(number))),
            (2, [0]) => Some(Self::ParentKey(TableId(number), None)),
            (2, [1]) => Some(Self::ParentKey(TableId(number), Some(u64::read_from(bytes)?))),
            (3, [0]) => {
                let mut time = || u64::read_from(bytes).map(|time| time.cast_signed() ^ i64::MIN);
                Some(Self::Chunks(TableId(number), TimeRange::new(time()?, time()?)?))
            }
            (1, [pair @ (0 | 1)]) => {
                let database = match bytes.is_empty() {
                    true => DatabaseId::DEFAULT,
                    false => DatabaseId::read_from(bytes)?,
                };
                Some(Self::Advisory {
                    key: number.cast_signed() ^ i64::MIN,
                    is_pair: pair == 1,
                    database,
                })
            }
            _ => None,
        }
    }
}

/// Implements [`KeyPart`] for structs by their fields, in order.
macro_rules! key_parts {
    ($($name:ident { $($field:tt),+ })*) => {$(
        impl KeyPart for $name {
            fn write_to(&self, key: &mut Vec<u8>) {
                $(self.$field.write_to(key);)+
            }

            fn read_from(key: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: KeyPart::read_from(key)?),+ })
            }
        }
    )*};
}

key_parts! {
    AccessId { 0 } Boot { 0 } CertificateId { 0 } ChunkId { 0 } Digest { 0 } JobId { 0 } NodeId { 0 } RoleId { 0 }
    TableId { 0 } TxnId { access, boot, seq } WriteId { 0 }
    DatabaseId { 0 } LockOwner { access, boot, session } TempSchemaId { 0 }
}

pub(super) fn encode<T: Serialize>(row: &T) -> Vec<u8> {
    encoding::encode(row).expect("every catalog row can be encoded as MessagePack")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_key() -> impl Strategy<Value = RowKey> {
        let id = 0u64..300;
        (0u8..22, id.clone(), id.clone(), id).prop_map(|(kind, a, b, c)| match kind {
            0 => RowKey::Counters,
            1 => RowKey::Table(TableId(a)),
            2 => RowKey::Chunk(ChunkId(a)),
            3 => RowKey::Tail(ChunkId(a)),
            4 => RowKey::Data(NodeId(a)),
            5 => RowKey::Access(AccessId(a)),
            6 => RowKey::Ended(AccessId(a), Boot(b), c),
            7 => RowKey::Decided(TxnId { access: AccessId(a), boot: Boot(b), seq: c }),
            8 => RowKey::Order(ChunkId(a), NodeId(b)),
            9 => RowKey::Job(JobId(a)),
            10 => RowKey::Role(RoleId(a as u32)),
            11 => RowKey::Token(Digest([a as u8; 32])),
            12 => RowKey::Revoked(CertificateId([a as u8; 16])),
            13 => RowKey::View(TableId(a)),
            14 => RowKey::Sequence(TableId(a)),
            15 => RowKey::Position(TableId(a)),
            16 => RowKey::Comments(TableId(a)),
            17 => RowKey::Lock(LockKey::Table(TableId(a))),
            18 => RowKey::Lock(LockKey::Advisory {
                key: a as i64 - 150,
                is_pair: b < 150,
                database: DatabaseId(c as u32 % 3),
            }),
            19 if b % 2 == 1 => RowKey::Lock(LockKey::Chunks(
                TableId(a),
                TimeRange::aligned(c.cast_signed() / 2 - 50, 7),
            )),
            19 => RowKey::Lock(LockKey::ParentKey(TableId(a), (b < 150).then_some(c))),
            20 => RowKey::KeyRemovals(TableId(a)),
            _ => RowKey::Write(WriteId([a as u8; 16])),
        })
    }

    proptest! {
        #[test]
        fn key_bytes_order_as_keys_and_come_back(one in any_key(), other in any_key()) {
            prop_assert_eq!(RowKey::from_bytes(&one.to_bytes()), Some(one));
            prop_assert_eq!(one.cmp(&other), one.to_bytes().cmp(&other.to_bytes()));
        }

        #[test]
        fn foreign_rows_are_refused_not_panicked_over(key: Vec<u8>, value: Vec<u8>) {
            let read = Catalog::from_rows([(key.clone(), value)]);
            if RowKey::from_bytes(&key).is_none() {
                prop_assert!(read.is_err());
            }
        }
    }
}
