//! The parent keys that a transaction block need not check again: it has inserted them, or has found and holds them.
//!
//! Others cannot remove the former, and the commit relies on the first check of the latter. So only its own deletes and undos
//! make the transaction forget keys.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Catalog, ForeignKeyId, Table};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;

use super::{ChangedSide, DigestSet, KeyValues};

/// Number of keys beyond which no further ones are noted. They then take 8 MiB.
const KEYS_MAX: usize = 400_000;
/// Greatest number of keys that are noted at once. One query checks more of them quickly enough.
const ADDED_KEYS_MAX: usize = 1024;

/// The known keys of all parents.
#[derive(Debug, Default)]
pub struct KnownKeys {
    /// By their parent, and the foreign key whose check has found them; `None` for inserted ones.
    sets: BTreeMap<(TableId, Option<ForeignKeyId>), DigestSet>,
    /// Number of the keys that were ever noted.
    count: usize,
}

impl KnownKeys {
    /// Notes the keys of a parent's new rows.
    pub(crate) fn note_inserted(&mut self, catalog: &Catalog, parent: &Table, rows: &RecordBatch) {
        let mut noted = Vec::new();
        for link in catalog
            .foreign_keys_to(parent.id)
            .into_iter()
            .filter(|_| rows.num_rows() <= ADDED_KEYS_MAX)
        {
            let columns: Vec<_> =
                link.key.columns.iter().map(|pair| (&pair.parent, pair.common_type)).collect();
            if noted.contains(&columns) {
                continue;
            }
            noted.push(columns);
            let keys = KeyValues::of_rows(link.key, ChangedSide::Parent, parent, rows);
            let added = keys.and_then(|keys| self.add(None, &keys.filter(&keys.are_complete()?)?));
            // The error concerns only a child that has such a key, whose check meets it again.
            if let Err(error) = added {
                tracing::debug!(%error, "the keys of new rows stay unknown");
            }
        }
    }

    /// Notes keys that the check of a foreign key has found, or inserted ones.
    pub fn add(&mut self, finder: Option<ForeignKeyId>, keys: &KeyValues<'_>) -> Result<(), Error> {
        if keys.count() <= ADDED_KEYS_MAX && self.count < KEYS_MAX {
            self.sets.entry((keys.key.parent, finder)).or_default().extend(keys.digests()?);
            self.count += keys.count();
        }
        Ok(())
    }

    /// Returns the keys that a foreign key has to check.
    pub fn without_known<'a>(
        &self,
        id: ForeignKeyId,
        keys: KeyValues<'a>,
    ) -> Result<KeyValues<'a>, Error> {
        match [None, Some(id)].map(|finder| self.sets.get(&(keys.key.parent, finder))) {
            [None, None] => Ok(keys),
            sets => {
                keys.filter_by(|digest| !sets.iter().flatten().any(|set| set.contains(&digest)))
            }
        }
    }

    pub(crate) fn forget_parent(&mut self, parent: TableId) {
        self.sets.retain(|(other, _), _| *other != parent);
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
