//! The parent keys and chunks that a transaction uses. Its access node reports it to those who want to remove one.

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hypertide_meta::catalog::LockKey;
use hypertide_proto::ids::TableId;

/// Number of parts after which a further key stands for all keys of its parent. They take about 5 MiB.
const PARTS_MAX: usize = 100_000;

/// A part of a table that writers hold without a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TablePart {
    /// The referenced key with this hash; `None` for all.
    Key(TableId, Option<u64>),
    /// The chunk with this time.
    Time(TableId, i64),
}

/// The parts of one session, which the keeper reads too.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedParts(Arc<Mutex<UsedParts>>);

/// The parts of one transaction.
#[derive(Debug, Default)]
pub(super) struct UsedParts {
    all: BTreeSet<TablePart>,
    /// Those that were added after a savepoint, each with the number of savepoints, which ascends.
    undoable: Vec<(usize, TablePart)>,
}

impl TablePart {
    /// Returns the parts that a lock covers; `None` if its object is no part of a table.
    pub(super) fn covered_by(key: LockKey) -> Option<RangeInclusive<Self>> {
        match key {
            LockKey::ParentKey(table, hash) => {
                Some(Self::Key(table, hash)..=Self::Key(table, hash.or(Some(u64::MAX))))
            }
            LockKey::Chunks(table, times) => {
                let last = if times.contains(times.end()) { times.end() } else { times.end() - 1 };
                Some(Self::Time(table, times.start())..=Self::Time(table, last))
            }
            LockKey::Table(_) | LockKey::Advisory { .. } => None,
        }
    }
}

impl SharedParts {
    pub(super) fn lock(&self) -> MutexGuard<'_, UsedParts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UsedParts {
    /// Returns true if the transaction uses the object of a lock.
    pub(super) fn uses(&self, key: LockKey) -> bool {
        TablePart::covered_by(key).is_some_and(|parts| self.all.range(parts).next().is_some())
            || matches!(key, LockKey::ParentKey(table, _) if self.all.contains(&TablePart::Key(table, None)))
    }

    pub(super) fn add(&mut self, mut part: TablePart, savepoints: usize) {
        if let TablePart::Key(_, hash) = &mut part
            && self.all.len() >= PARTS_MAX
        {
            *hash = None;
        }
        if self.all.insert(part) && savepoints > 0 {
            self.undoable.push((savepoints, part));
        }
    }

    /// Passes the parts of released savepoints to the last that remains.
    pub(super) fn release_to(&mut self, savepoints: usize) {
        let released =
            self.undoable.iter_mut().rev().take_while(|(before, _)| *before > savepoints);
        released.for_each(|(before, _)| *before = savepoints);
    }

    /// Forgets the parts since the transaction had this many savepoints. Returns true if there were any.
    pub(super) fn roll_back_to(&mut self, savepoints: usize) -> bool {
        let count = self.all.len();
        if savepoints == 0 {
            *self = Self::default();
        }
        while let Some((_, part)) = self.undoable.pop_if(|(before, _)| *before >= savepoints) {
            self.all.remove(&part);
        }
        self.all.len() < count
    }
}
