//! The holders and waiters of one object.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::{AccessId, Csn};
use serde::{Deserialize, Serialize};

use super::{LockMode, LockOwner};

/// The holders and waiters of one object, the waiters in their order.
///
/// - Granted entries of different owners do not conflict.
/// - Each waiting entry has a blocker, or lacks a report.
/// - A queue in the catalog is not empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LockQueue(pub(super) Vec<LockEntry>);

/// A lock that is held or awaited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockEntry {
    /// The session.
    pub owner: LockOwner,
    /// Its process id in `pg_locks`.
    pub pid: i32,
    /// Number of the request at its access node.
    pub serial: u64,
    /// Position of the request in the log. A request that arrives again after its lock has ended gets another one.
    pub ticket: Csn,
    /// The mode.
    pub mode: LockMode,
    /// True if the owner holds the lock.
    pub is_granted: bool,
    /// The access nodes whose writers a fence awaits, each with these writers; `None` before its first report.
    pub writers: BTreeMap<AccessId, Option<BTreeSet<LockOwner>>>,
}

impl LockQueue {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns the entries.
    #[must_use]
    pub fn entries(&self) -> &[LockEntry] {
        &self.0
    }

    /// Returns the number of holders that may remove a [parent key](super::LockKey::ParentKey).
    #[must_use]
    pub fn key_removers(&self) -> usize {
        self.0
            .iter()
            .filter(|entry| entry.is_granted && entry.mode == LockMode::RowExclusive)
            .count()
    }

    /// Returns the entry of a request.
    #[must_use]
    pub fn find_request(&self, owner: LockOwner, serial: u64) -> Option<&LockEntry> {
        self.0.iter().find(|entry| entry.owner == owner && entry.serial == serial)
    }

    /// Returns the sessions for which an entry waits: earlier waiters, holders and reported writers. One may occur twice.
    pub fn blockers<'a>(&'a self, entry: &'a LockEntry) -> impl Iterator<Item = LockOwner> + 'a {
        let ahead = self.0.iter().take_while(|other| other.ticket != entry.ticket);
        let others = ahead.chain(self.0.iter().filter(|other| other.is_granted));
        let rivals = others.filter(|other| other.conflicts_with(entry)).map(|other| other.owner);
        rivals.chain(entry.open_writers())
    }

    /// Adds a waiter at the end, or before the first one that waits for its owner: behind that one it would deadlock.
    /// `is_writer` is true if the owner holds ROW EXCLUSIVE at its access node.
    pub(super) fn enqueue(&mut self, entry: LockEntry, is_writer: bool) {
        let held = self.0.iter().filter(|other| other.is_granted && other.owner == entry.owner);
        let held: Vec<_> =
            held.map(|own| own.mode).chain(is_writer.then_some(LockMode::RowExclusive)).collect();
        let is_held_up = |other: &LockEntry| {
            !other.is_granted && held.iter().any(|mode| mode.conflicts_with(other.mode))
        };
        let at = self.0.iter().position(is_held_up).unwrap_or(self.0.len());
        self.0.insert(at, entry);
    }

    /// Grants all entries that wait for nothing. No two of them conflict, since the later would wait for the earlier.
    pub(super) fn grant(&mut self) {
        let due: Vec<bool> = self.0.iter().map(|entry| self.is_due(entry)).collect();
        for (entry, is_due) in self.0.iter_mut().zip(due) {
            entry.is_granted |= is_due;
        }
    }

    /// Tests the invariants.
    pub(in crate::catalog) fn is_valid(&self) -> bool {
        let holders = || self.0.iter().filter(|entry| entry.is_granted);
        !self.0.is_empty()
            && !self.0.iter().any(|entry| self.is_due(entry))
            && holders().all(|one| {
                one.writers.is_empty() && !holders().any(|other| one.conflicts_with(other))
            })
    }

    fn is_due(&self, entry: &LockEntry) -> bool {
        !entry.is_granted && entry.writers.is_empty() && self.blockers(entry).next().is_none()
    }
}

impl LockEntry {
    /// Returns the reported writers for which the entry still waits.
    pub fn open_writers(&self) -> impl Iterator<Item = LockOwner> {
        self.writers.values().flatten().flatten().copied()
    }

    /// Returns the access nodes that have not reported their writers yet.
    pub fn unreported_nodes(&self) -> impl Iterator<Item = AccessId> {
        self.writers.iter().filter(|(_, writers)| writers.is_none()).map(|(access, _)| *access)
    }

    /// Takes a report. A node admits no writer once it knows the fence, so a late report must not bring one back.
    pub(super) fn note_writers(&mut self, access: AccessId, open: &BTreeSet<LockOwner>) {
        let Some(known) = self.writers.get_mut(&access) else { return };
        let known = known.get_or_insert_with(|| open.clone());
        known.retain(|writer| open.contains(writer));
        if known.is_empty() {
            self.writers.remove(&access);
        }
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        #[cfg(feature = "bug_locks_local")]
        if hypertide_proto::planted::shown("bug_locks_local")
            && self.owner.access != other.owner.access
        {
            return false;
        }
        self.mode.conflicts_with(other.mode) && self.owner != other.owner
    }
}
