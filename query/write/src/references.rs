//! The keys that a transaction's changes reference or remove, as far as foreign keys concern them.
//!
//! Each write path notes its rows here. The end of the statement takes the notes, runs the referential actions, and checks the
//! keys. Those that the commit still needs stay until then, even if their rows are rolled back: a missing key is an error there
//! only if a row still references it.

mod key_values;
mod known_keys;

use std::collections::BTreeMap;

use arrow::array::{BooleanArray, RecordBatch};
use hypertide_meta::catalog::{Catalog, CheckedKeys, ForeignKeyId, Table};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;

pub use self::{
    key_values::{DigestMap, DigestSet, KeyDigest, KeyValues},
    known_keys::KnownKeys,
};
use super::{
    kept_rows::{KeptRows, SpillLimit},
    writer::WriteMark,
};

/// Number of distinct keys of a statement whose repetitions are left out. The set then takes 2 MiB.
const DISTINCT_KEYS_MAX: usize = 100_000;

/// The keys that one statement has noted.
#[derive(Debug, Default)]
pub struct StatementKeys {
    /// Keys of its new rows.
    pub added: BTreeMap<ForeignKeyId, AddedKeys>,
    /// Keys that it has removed, and whose actions have not run. The new key follows an updated one.
    pub removed: BTreeMap<(ForeignKeyId, RemovalCause), KeptRows>,
    /// Removed keys that must exist again or be unused when the statement ends.
    pub orphaning: Vec<(ForeignKeyId, KeptRows)>,
    /// True if actions may have changed rows that it added.
    pub has_run_actions: bool,
}

/// The keys that a transaction keeps until its commit.
#[derive(Debug, Default)]
pub struct NotedKeys {
    /// Keys whose check waits for the commit.
    pub deferred: BTreeMap<(ForeignKeyId, ChangedSide), KeptRows>,
    /// Keys that were found in their parents.
    pub found: BTreeMap<ForeignKeyId, KeptRows>,
    /// The step in which each foreign key got its first entry in `deferred` or `found`.
    pub first_steps: BTreeMap<ForeignKeyId, WriteMark>,
    pub known: KnownKeys,
    /// Summary of `found` for the commit record, by parent.
    pub checked: BTreeMap<TableId, CheckedKeys>,
    /// Number of referenced keys that the transaction has locked in the catalog.
    pub lock_count: usize,
    /// True if the catalog has refused the commit until `found` is checked again.
    pub is_refused: bool,
}

/// The keys of a statement's new rows for one foreign key.
#[derive(Debug, Default)]
pub struct AddedKeys {
    pub log: KeptRows,
    distinct: DigestSet,
}

/// The kind of statement that removed a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemovalCause {
    Delete,
    Update,
}

/// The table whose change calls for a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangedSide {
    Child,
    Parent,
}

impl NotedKeys {
    /// Forgets the foreign keys that were first used after a savepoint. If its rollback undoes one, the next gets the same id.
    pub fn forget_since(&mut self, savepoint: WriteMark) {
        for (id, _) in self.first_steps.extract_if(.., |_, step| *step >= savepoint) {
            self.deferred.retain(|(other, _), _| *other != id);
            self.found.remove(&id);
        }
    }

    /// Makes the commit rely on a check.
    pub fn rely_on(&mut self, parent: TableId, keys: CheckedKeys) {
        self.checked.entry(parent).or_insert(keys).merge(keys);
    }
}

impl StatementKeys {
    /// Returns true if the statement that ends has noted keys.
    pub fn awaits_check(&self) -> bool {
        assert!(self.removed.is_empty(), "a statement must run the actions of its foreign keys");
        !self.added.is_empty() || !self.orphaning.is_empty()
    }

    /// Notes the keys of new rows, unless their `old` versions had the same.
    pub(super) async fn note_references(
        &mut self,
        table: &Table,
        old: Option<&RecordBatch>,
        new: &RecordBatch,
        limit: SpillLimit<'_>,
    ) -> Result<(), Error> {
        for key in &table.foreign_keys {
            let mut values = KeyValues::of_rows(key, ChangedSide::Child, table, new)?;
            if let Some(old) = old {
                values = values.filter(&values.differ_from(&KeyValues::of_rows(
                    key,
                    ChangedSide::Child,
                    table,
                    old,
                )?)?)?;
            }
            let values = values.filter(&values.are_constrained()?)?;
            if values.count() == 0 {
                continue;
            }
            let AddedKeys { log, distinct } = self
                .added
                .entry(ForeignKeyId { child: table.id, added_in: key.added_in })
                .or_default();
            let is_new = |digest| match distinct.len() < DISTINCT_KEYS_MAX {
                true => distinct.insert(digest),
                false => !distinct.contains(&digest),
            };
            let are_new: Vec<bool> = values.digests()?.into_iter().map(is_new).collect();
            log.push(limit, values.filter(&BooleanArray::from(are_new))?.rows).await?;
        }
        Ok(())
    }

    /// Notes the referenced keys of old rows, unless their `new` versions have the same.
    pub(super) async fn note_removals(
        &mut self,
        catalog: &Catalog,
        table: &Table,
        old: &RecordBatch,
        new: Option<&RecordBatch>,
        limit: SpillLimit<'_>,
    ) -> Result<(), Error> {
        for link in catalog.foreign_keys_to(table.id) {
            let mut values = KeyValues::of_rows(link.key, ChangedSide::Parent, table, old)?;
            let mut cause = RemovalCause::Delete;
            if let Some(new) = new {
                let new = KeyValues::of_rows(link.key, ChangedSide::Parent, table, new)?;
                values = values.followed_by(&new)?.filter(&values.differ_from(&new)?)?;
                cause = RemovalCause::Update;
            }
            let values = values.filter(&values.are_complete()?)?;
            if values.count() > 0 {
                self.removed
                    .entry((link.id(), cause))
                    .or_default()
                    .push(limit, values.rows)
                    .await?;
            }
        }
        Ok(())
    }
}
