//! The commit rule of foreign keys: rows commit only if no key that they reference was endangered since their check.
//!
//! ```text
//! parent   delete the row ── lock its key ── search the children at a later snapshot ── commit, unlock
//!                                 | marks the key's class with this CSN
//! child    find the key, unlocked, at snapshot S ── commit: refused if the class has a mark after S
//! ```
//!
//! A child that commits before the lock is found by the search. A later one was checked after the lock, and so has waited for
//! the outcome. The hash of a key puts it into one of 64 *classes*, so that a commit record names any number of keys in eight
//! bytes, and a removal disturbs few other commits.

use std::collections::BTreeMap;

use hypertide_proto::ids::{Csn, TableId};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, CommitRecord, Reject, RowKey, Table, apply::Step};

/// A set of classes of keys, one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyClasses(u64);

/// The keys of one parent that a transaction relies on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckedKeys {
    /// The oldest snapshot at which one of them was checked.
    pub snapshot: Csn,
    /// Their classes.
    pub classes: KeyClasses,
}

/// For each class of a parent's keys, the last command after which it could lose a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyRemovals(BTreeMap<u8, Csn>);

impl KeyClasses {
    /// All classes.
    pub const ALL: Self = Self(u64::MAX);

    /// Returns the classes of the keys with these hashes.
    pub fn of(hashes: impl IntoIterator<Item = u64>) -> Self {
        Self(hashes.into_iter().fold(0, |bits, hash| bits | (1 << class_of(hash))))
    }

    const fn contains(self, class: u8) -> bool {
        self.0 & (1 << class) != 0
    }
}

impl CheckedKeys {
    /// Adds the keys of another check.
    pub fn merge(&mut self, other: Self) {
        self.snapshot = self.snapshot.min(other.snapshot);
        self.classes.0 |= other.classes.0;
    }
}

impl KeyRemovals {
    /// Returns true if the key with this hash may have been removed after a snapshot.
    #[must_use]
    pub fn endangers(&self, hash: u64, snapshot: Csn) -> bool {
        self.0.get(&class_of(hash)).is_some_and(|mark| *mark > snapshot)
    }

    /// Returns the marks that outdate a check.
    pub fn marks_after(&self, checked: CheckedKeys) -> impl Iterator<Item = Csn> {
        let marks = self.0.iter().filter(move |(class, _)| checked.classes.contains(**class));
        marks.map(|(_, mark)| *mark).filter(move |mark| *mark > checked.snapshot)
    }
}

impl Catalog {
    /// Returns the marks of a parent.
    #[must_use]
    pub fn key_removals(&self, parent: TableId) -> &KeyRemovals {
        static NONE: KeyRemovals = KeyRemovals(BTreeMap::new());
        self.key_removals.get(&parent).unwrap_or(&NONE)
    }

    /// Records that a table may lose keys of these classes, if it is a parent.
    pub(crate) fn mark_key_removal(
        &mut self,
        table: TableId,
        classes: KeyClasses,
        step: &mut Step,
    ) {
        // A change that a block has only staged has no CSN yet.
        if step.csn == Csn(0) || !self.table(table).is_some_and(Table::is_referenced) {
            return;
        }
        let marked = (0..u64::BITS as u8).filter(|class| classes.contains(*class));
        self.key_removals.entry(table).or_default().0.extend(marked.map(|class| (class, step.csn)));
        step.changes.touch(RowKey::KeyRemovals(table));
    }

    /// Refuses a record whose checks are outdated. A mark of the same command comes from the transaction's own TRUNCATE.
    pub(super) fn check_parent_keys(
        &self,
        record: &CommitRecord,
        step: &Step,
    ) -> Result<(), Reject> {
        #[cfg(feature = "bug_stale_parent_keys")]
        if hypertide_proto::planted::shown("bug_stale_parent_keys") {
            return Ok(());
        }
        for (parent, checked) in &record.checked_keys {
            if self.key_removals(*parent).marks_after(*checked).any(|mark| mark != step.csn) {
                return Err(Reject::KeysRemoved(*parent));
            }
        }
        Ok(())
    }
}

const fn class_of(hash: u64) -> u8 {
    (hash % u64::BITS as u64) as u8
}
