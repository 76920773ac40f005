//! The lock table: holders and waiters of tables and advisory keys.
//!
//! ```text
//! Request --> waiting --no conflict with a holder or an earlier waiter, no open writer--> granted
//! any --commit record, report of its node, next boot of its node, Expire--> gone
//! ```
//!
//! Writers are usually not in the table: each access node knows its own. A *fence* is a table lock that excludes writers.
//! Its request waits until each access node has reported that its writers of the table have ended.
//! The removal of a parent key or of chunks waits in the same way, but only for the writers that use this *part* of the table.
//!
//! Safety does not depend on these reports, nor on any time limit. A commit record is refused if another owner holds a fence
//! of one of its tables, or if a lock that it names is gone.

mod change;
mod mode;
mod queue;

use std::fmt;

use hypertide_proto::{
    ids::{AccessId, Boot, Csn, JobId, TableId},
    time::TimeRange,
    version::ClusterVersion,
};
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

pub use self::{
    change::{LockChange, LockReport, LockRequest},
    mode::LockMode,
    queue::{LockEntry, LockQueue},
};
use super::{
    Catalog, Command, CommitRecord, DatabaseId, Reject, RowKey, StagedChange, apply::Step,
};

/// A session, as the owner of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockOwner {
    /// Its access node.
    pub access: AccessId,
    /// The boot of that node.
    pub boot: Boot,
    /// Its number within the boot.
    pub session: u64,
}

/// The object of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum LockKey {
    /// A table or view. It may have been dropped.
    Table(TableId),
    /// A number whose meaning the application chooses.
    Advisory {
        /// The number.
        key: i64,
        /// True if it was given as two numbers of 32 bits.
        is_pair: bool,
        /// The database of the sessions that use it.
        #[serde(default, skip_serializing_if = "DatabaseId::is_default")]
        database: DatabaseId,
    },
    /// A key that foreign keys may reference, by its table and hash; `None` for all keys of the table. Transactions that rely on
    /// the key use SHARE mode, those that remove it ROW EXCLUSIVE, and FOR UPDATE uses SHARE UPDATE EXCLUSIVE.
    ParentKey(TableId, Option<u64>),
    /// The chunks of a hypertable in a range of time. Their writers use ROW EXCLUSIVE mode, and a drop uses SHARE.
    Chunks(TableId, TimeRange),
}

impl LockKey {
    /// Returns the mode in which writers hold the object at their access nodes, without an entry.
    #[must_use]
    pub const fn writer_mode(self) -> Option<LockMode> {
        match self {
            Self::Table(_) | Self::Chunks(..) => Some(LockMode::RowExclusive),
            Self::ParentKey(..) => Some(LockMode::Share),
            Self::Advisory { .. } => None,
        }
    }

    /// Returns true if a request waits for the open writers that access nodes report. ROW SHARE on a part of a table does so
    /// without stopping new ones.
    fn waits_for_writers(self, mode: LockMode, version: ClusterVersion) -> bool {
        match self {
            Self::Table(_) => mode.excludes_writers(),
            Self::ParentKey(..) | Self::Chunks(..) => {
                version >= ClusterVersion::SAFE_DEFAULTS && Some(mode) != self.writer_mode()
            }
            Self::Advisory { .. } => false,
        }
    }
}

/// The name of one entry of the lock table. It is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockId {
    /// The locked object.
    pub key: LockKey,
    /// See [`LockEntry::ticket`].
    pub ticket: Csn,
}

/// The locks on which a commit record relies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockClaim {
    /// The session that commits.
    pub owner: LockOwner,
    /// The locks that end with the commit.
    pub ending: Vec<LockId>,
    /// One of the locks that outlast it. It stands for all, since they expire together.
    pub lasting: Option<LockId>,
    /// The job that the session runs, and the ticket of its claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<(JobId, Csn)>,
}

impl Catalog {
    /// Returns all holders and waiters.
    pub fn locks(&self) -> impl Iterator<Item = (LockKey, &LockEntry)> {
        self.locks.iter().flat_map(|(key, queue)| queue.entries().iter().map(|entry| (*key, entry)))
    }

    /// Returns the holders and waiters of an object.
    #[must_use]
    pub fn lock_queue(&self, key: LockKey) -> &LockQueue {
        static UNLOCKED: LockQueue = LockQueue::new();
        self.locks.get(&key).unwrap_or(&UNLOCKED)
    }

    /// Returns the fences of a table, granted or not, that belong to others than `own`.
    pub fn foreign_fences(
        &self,
        table: TableId,
        own: Option<LockOwner>,
    ) -> impl Iterator<Item = &LockEntry> {
        let entries = self.lock_queue(LockKey::Table(table)).entries().iter();
        entries.filter(move |entry| entry.mode.excludes_writers() && Some(entry.owner) != own)
    }

    /// Returns the queues of a table's parent keys and chunks.
    pub fn part_locks(&self, table: TableId) -> impl Iterator<Item = (LockKey, &LockQueue)> {
        let keys = LockKey::ParentKey(table, None)..=LockKey::ParentKey(table, Some(u64::MAX));
        let [first, last] = [i64::MIN, i64::MAX - 1].map(|time| {
            LockKey::Chunks(table, TimeRange::new(time, time + 1).expect("it has one point"))
        });
        let queues = self.locks.range(keys).chain(self.locks.range(first..=last));
        queues.map(|(key, queue)| (*key, queue))
    }

    /// Returns true if a session holds a fence of the table.
    #[must_use]
    pub fn is_fenced(&self, table: TableId) -> bool {
        self.foreign_fences(table, None).any(|fence| fence.is_granted)
    }

    /// Returns true if the lock is granted and has not ended.
    #[must_use]
    pub fn is_lock_held(&self, id: LockId) -> bool {
        self.lock_queue(id.key)
            .entries()
            .iter()
            .any(|entry| entry.ticket == id.ticket && entry.is_granted)
    }

    /// Returns true if fences do not wait for the writers of this access node, until it reports again.
    #[must_use]
    pub fn is_silent(&self, access: AccessId) -> bool {
        self.counters.silent.contains(&access)
    }

    /// Returns true if a lock may have passed the writers of this access node after a snapshot.
    #[must_use]
    pub fn was_silent_after(&self, access: AccessId, snapshot: Csn) -> bool {
        self.is_silent(access)
            || self.counters.silence_ends.get(&access).is_some_and(|end| *end > snapshot)
    }

    /// Returns a catalog with only the lock table, for [`Self::changed_locks`].
    #[must_use]
    pub fn only_locks(&self) -> Self {
        Self { locks: self.locks.clone(), ..Self::default() }
    }

    /// Returns the objects whose queues differ from those of an earlier catalog. Visits only rows that the two do not share.
    #[must_use]
    pub fn changed_locks(&self, earlier: &Self) -> Vec<LockKey> {
        let keys = earlier.locks.diff(&self.locks).map(|item| match item {
            DiffItem::Add(key, _)
            | DiffItem::Remove(key, _)
            | DiffItem::Update { new: (key, _), .. } => *key,
        });
        keys.collect()
    }

    /// Refuses a commit whose locks are gone, or that writes to a table behind the fence of another owner.
    pub(super) fn check_locks_of(&self, record: &CommitRecord) -> Result<(), Reject> {
        let claim = record.locks.as_deref();
        let mut claimed =
            claim.into_iter().flat_map(|claim| claim.ending.iter().chain(&claim.lasting));
        if !claimed.all(|id| self.is_lock_held(*id)) {
            return Err(Reject::LockLost);
        }
        if self.locks.is_empty() {
            return Ok(());
        }
        let own = claim.map(|claim| claim.owner);
        let mut chunks = record.parts.iter().filter_map(|part| self.chunk(part.chunk));
        match chunks
            .find(|chunk| self.foreign_fences(chunk.table, own).any(|fence| fence.is_granted))
        {
            Some(chunk) => Err(Reject::TableLocked(self.existing(chunk.table)?.name.clone())),
            None => Ok(()),
        }
    }

    /// Returns the tables that a command alters behind a fence, with their versions.
    pub(super) fn find_fenced_alterations(&self, command: &Command) -> Vec<(TableId, u32)> {
        if self.locks.is_empty() || self.cluster_version() < ClusterVersion::SAFE_DEFAULTS {
            return Vec::new();
        }
        if let Command::InScope { command, .. } = command {
            return self.find_fenced_alterations(command);
        }
        let mut altered = command.altered_tables().to_vec();
        if let Command::CommitStaged(commit) = command {
            altered.extend(commit.changes.iter().flat_map(StagedChange::altered_tables));
        }
        altered.retain(|id| self.is_fenced(*id));
        altered.into_iter().filter_map(|id| Some((id, self.tables.get(&id)?.version))).collect()
    }

    /// Refuses the open writes to those of the tables that have a new version. They belong to silent nodes, and the next statement
    /// of the migration would miss their rows.
    pub(super) fn refuse_overtaken_writes(&mut self, fenced: &[(TableId, u32)], step: &mut Step) {
        for (id, before) in fenced {
            if let Some(table) = self.tables.get_mut(id).filter(|table| table.version != *before) {
                table.oldest = table.version;
                step.changes.touch(RowKey::Table(*id));
            }
        }
    }

    pub(super) fn is_current_boot(&self, access: AccessId, boot: Boot) -> bool {
        self.access_node(access).is_some_and(|node| node.boot == boot)
    }
}

impl fmt::Display for LockOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}o{}", self.access, self.boot, self.session)
    }
}

impl fmt::Display for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(id) => id.fmt(f),
            Self::Advisory { key, is_pair: false, .. } => write!(f, "key{key}"),
            Self::Advisory { key, is_pair: true, .. } => write!(f, "pair{key}"),
            Self::ParentKey(table, Some(hash)) => write!(f, "{table}key{hash:x}"),
            Self::ParentKey(table, None) => write!(f, "{table}keys"),
            Self::Chunks(table, times) => {
                write!(f, "{table}times{}..{}", times.start(), times.end())
            }
        }
    }
}

impl fmt::Display for LockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key, self.ticket)
    }
}
