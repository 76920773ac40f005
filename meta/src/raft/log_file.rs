//! `raft.redb`: the log, the vote and the identity of one access node.
//!
//! | Table | Key | Value |
//! |---|---|---|
//! | `log` | Raft index | entry |
//! | `meta` | `vote`, `committed`, `last_purged`, `identity`, `formed` | the value of that name |
//! | `meta` | `tail` | the generation of `raft.tail`, once that file is in use |
//!
//! Small appends go to `raft.tail` and stay in memory. Every transaction of `raft.redb` takes them in. Readers also see the entries
//! that wait for the writer.
//!
//! Every value is in a frame made by [`super::files::seal`]. Any thread may read; only the writer of
//! [`super::log_store`] writes.

mod log_tail;

use std::{
    collections::BTreeMap,
    fmt, io,
    ops::{Bound, Range, RangeBounds},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use hypertide_proto::ids::AccessId;
use redb::{
    Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, WriteTransaction,
};
use serde::de::DeserializeOwned;

use self::log_tail::{LogTail, RecentLog};
use super::{
    files::{damaged, disk, name_index, seal, unseal},
    types::{Entry, LogId},
};
use crate::encoding::{decode, encode, is_from_newer_program};

const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");

pub(super) const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
pub(super) const LAST_PURGED: &str = "last_purged";
pub(super) const FORMED: &str = "formed";
const IDENTITY: &str = "identity";
const TAIL: &str = "tail";

/// The open file.
pub(super) struct LogFile {
    database: Database,
    /// Held during every write. Lock order: this lock before `recent`.
    tail: Mutex<Option<LogTail>>,
    /// Never held during a write, so that readers do not wait for the disk.
    recent: Mutex<RecentLog>,
    /// Framed entries that are not durable yet, by index. Lock order: `recent` before this lock.
    queued: Mutex<BTreeMap<u64, Vec<u8>>>,
    /// Must be the last field, so that it is dropped after the database is closed.
    open: Arc<()>,
}

impl fmt::Debug for LogFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogFile").finish_non_exhaustive()
    }
}

impl LogFile {
    /// Returns a reference that is dead once the file is closed.
    pub(super) fn open(&self) -> Weak<()> {
        Arc::downgrade(&self.open)
    }

    /// Wraps an open database, and creates its tables if it is new.
    pub(super) fn over(database: Database) -> io::Result<Self> {
        let file = Self {
            database,
            tail: Mutex::default(),
            recent: Mutex::default(),
            queued: Mutex::default(),
            open: Arc::default(),
        };
        file.write(|txn| {
            txn.open_table(LOG).map_err(disk)?;
            txn.open_table(META).map_err(disk)?;
            Ok(())
        })?;
        Ok(file)
    }

    /// Returns true if the log is incomplete without its tail file.
    pub(super) fn needs_tail(&self) -> io::Result<bool> {
        Ok(self.meta::<u64>(TAIL)?.is_some())
    }

    /// Reads or creates the tail file, unless it is in use already.
    pub(super) fn attach_tail(
        &self,
        open: impl FnOnce() -> io::Result<Box<dyn StorageBackend>>,
    ) -> io::Result<()> {
        let mut tail = lock(&self.tail);
        if tail.is_some() {
            return Ok(());
        }
        *tail = Some(match self.meta(TAIL)? {
            None => LogTail::create(open()?)?,
            Some(generation) => {
                let (recovered, recent) = LogTail::recover(open()?, generation)?;
                *lock(&self.recent) = recent;
                recovered
            }
        });
        Ok(())
    }

    /// Shows framed entries to readers before they are written.
    pub(super) fn note_queued(&self, first: u64, values: &[Vec<u8>]) {
        lock(&self.queued).extend((first..).zip(values.iter().cloned()));
    }

    /// Notes that queued entries are durable.
    pub(super) fn note_written(&self, indexes: Range<u64>) {
        lock(&self.queued).retain(|index, _| !indexes.contains(index));
    }

    /// Returns true unless an entry up to this index is still queued.
    pub(super) fn is_durable(&self, index: u64) -> bool {
        lock(&self.queued).range(..=index).next().is_none()
    }

    /// Notes the commit position, which the next write makes durable.
    pub(super) fn note_committed(&self, committed: Option<LogId>) -> io::Result<()> {
        lock(&self.recent).committed = Some(encode(&committed)?);
        Ok(())
    }

    /// Returns the latest known commit position.
    pub(super) fn committed(&self) -> io::Result<Option<LogId>> {
        match &lock(&self.recent).committed {
            Some(body) => decode(body),
            None => Ok(self.meta(COMMITTED)?.flatten()),
        }
    }

    /// Returns the format and the owner; `None` for a new file.
    pub(super) fn identity(&self) -> io::Result<Option<(u32, AccessId)>> {
        self.meta(IDENTITY)
    }

    pub(super) fn set_identity(&self, format: u32, id: AccessId) -> io::Result<()> {
        let body = encode(&(format, id))?;
        self.set_meta(IDENTITY, &body)
    }

    /// Reads the value of that name from the `meta` table.
    pub(super) fn meta<T: DeserializeOwned>(&self, key: &str) -> io::Result<Option<T>> {
        let txn = self.database.begin_read().map_err(disk)?;
        let table = txn.open_table(META).map_err(disk)?;
        let Some(value) = table.get(key).map_err(disk)? else { return Ok(None) };
        decode(unseal(name_index(key.as_bytes()), value.value())?).map(Some)
    }

    /// Returns the entries of the range in order. Stops after the entry that exceeds `bytes_max`.
    pub(super) fn entries(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        // Returns true if more entries are wanted.
        let mut take = |index: u64, value: &[u8]| -> io::Result<bool> {
            let is_wanted = range.contains(&index) && bytes <= bytes_max;
            if is_wanted {
                entries.push(read_entry(index, value)?);
                bytes += value.len();
            }
            Ok(is_wanted)
        };
        let wanted = |entries: &BTreeMap<u64, Vec<u8>>, end: u64| -> Vec<(u64, Vec<u8>)> {
            let found = entries.range(start..);
            let found = found.take_while(|(index, _)| **index < end && range.contains(*index));
            found.map(|(index, value)| (*index, value.clone())).collect()
        };
        let first_of = |entries: &BTreeMap<u64, _>| entries.keys().next().copied();
        let recent = lock(&self.recent);
        let queued = lock(&self.queued);
        let durable_end = first_of(&queued).unwrap_or(u64::MAX);
        let stored = start..first_of(&recent.entries).unwrap_or(u64::MAX).min(durable_end);
        let mut later = wanted(&recent.entries, durable_end);
        later.extend(wanted(&queued, u64::MAX));
        drop(queued);
        // Begun under the lock, so that all parts are of one moment.
        let txn = (!stored.is_empty()).then(|| self.database.begin_read());
        drop(recent);
        if let Some(txn) = txn {
            let table = txn.map_err(disk)?.open_table(LOG).map_err(disk)?;
            for row in table.range(stored).map_err(disk)? {
                let (index, value) = row.map_err(disk)?;
                if !take(index.value(), value.value())? {
                    break;
                }
            }
        }
        for (index, value) in later {
            take(index, &value)?;
        }
        Ok(entries)
    }

    /// Returns the last purged log id and the last log id. They are equal if no entry is left.
    pub(super) fn bounds(&self) -> io::Result<(Option<LogId>, Option<LogId>)> {
        let purged: Option<LogId> = self.meta(LAST_PURGED)?;
        if let Some((index, value)) = lock(&self.recent).entries.last_key_value() {
            return Ok((purged, Some(read_entry(*index, value)?.log_id)));
        }
        let txn = self.database.begin_read().map_err(disk)?;
        let table = txn.open_table(LOG).map_err(disk)?;
        let last = match table.last().map_err(disk)? {
            Some((index, value)) => Some(read_entry(index.value(), value.value())?.log_id),
            None => purged,
        };
        Ok((purged, last))
    }

    /// Writes framed entries that directly follow the last one, to the tail file if they fit.
    pub(super) fn extend(&self, first: u64, values: Vec<Vec<u8>>) -> io::Result<()> {
        let committed = lock(&self.recent).committed.clone();
        if let Some(tail) = lock(&self.tail).as_mut()
            && tail.append(first, &values, committed.as_deref())?
        {
            lock(&self.recent).entries.extend((first..).zip(values));
            return Ok(());
        }
        self.append(first, &values)
    }

    /// Moves the recent entries and the commit position to `raft.redb`.
    ///
    /// It precedes the removal of the last entries, which a reader could otherwise still find in memory, after a gap.
    pub(super) fn checkpoint(&self) -> io::Result<()> {
        self.write(|_| Ok(()))
    }

    /// Writes framed entries, starting at index `first`. Existing entries from there on are removed.
    pub(super) fn append(&self, first: u64, values: &[Vec<u8>]) -> io::Result<()> {
        self.write(|txn| {
            let mut log = txn.open_table(LOG).map_err(disk)?;
            // openraft truncates before it appends different entries. If it did not, no old entry may remain after the
            // new ones.
            if log.last().map_err(disk)?.is_some_and(|(last, _)| last.value() >= first) {
                log.retain_in(first.., |_, _| false).map_err(disk)?;
            }
            for (index, value) in (first..).zip(values) {
                log.insert(index, value.as_slice()).map_err(disk)?;
            }
            Ok(())
        })
    }

    /// Removes the entries from index `since` on.
    pub(super) fn truncate(&self, since: u64) -> io::Result<()> {
        self.checkpoint()?;
        self.write(|txn| {
            let mut log = txn.open_table(LOG).map_err(disk)?;
            log.retain_in(since.., |_, _| false).map_err(disk)
        })
    }

    /// Removes the entries up to and including `upto`.
    pub(super) fn purge(&self, upto: LogId) -> io::Result<()> {
        let body = encode(&upto)?;
        self.write(|txn| {
            let mut log = txn.open_table(LOG).map_err(disk)?;
            log.retain_in(..=upto.index, |_, _| false).map_err(disk)?;
            put_meta(txn, LAST_PURGED, &body)
        })
    }

    /// Stores a serialised value under a name in the `meta` table.
    pub(super) fn set_meta(&self, key: &str, body: &[u8]) -> io::Result<()> {
        self.write(|txn| put_meta(txn, key, body))
    }

    fn write(&self, change: impl FnOnce(&WriteTransaction) -> io::Result<()>) -> io::Result<()> {
        let mut tail = lock(&self.tail);
        let recent = lock(&self.recent).clone();
        let mut txn = self.database.begin_write().map_err(disk)?;
        // After a crash, redb takes a wrong checksum in a commit of one phase for a torn write, and silently opens the commit
        // before it. That would undo an acknowledged entry or vote; the second fsync makes it an error.
        txn.set_two_phase_commit(true);
        put_recent(&txn, &recent)?;
        if let Some(tail) = tail.as_ref() {
            put_meta(&txn, TAIL, &encode(&tail.cursor.next_generation().generation())?)?;
        }
        change(&txn)?;
        txn.commit().map_err(disk)?;
        if let Some(tail) = tail.as_mut() {
            tail.cursor = tail.cursor.next_generation();
        }
        lock(&self.recent).entries.clear();
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn put_recent(txn: &WriteTransaction, recent: &RecentLog) -> io::Result<()> {
    let mut log = txn.open_table(LOG).map_err(disk)?;
    for (index, value) in &recent.entries {
        log.insert(index, value.as_slice()).map_err(disk)?;
    }
    recent.committed.iter().try_for_each(|body| put_meta(txn, COMMITTED, body))
}

/// Serialises an entry and puts it into a frame.
pub(super) fn stored_entry(entry: &Entry) -> io::Result<Vec<u8>> {
    Ok(seal(entry.log_id.index, &encode(entry)?))
}

fn read_entry(index: u64, value: &[u8]) -> io::Result<Entry> {
    let wrong = |error| match is_from_newer_program(&error) {
        true => error,
        false => damaged(format_args!("log entry {index}")),
    };
    let entry: Entry = unseal(index, value).and_then(decode).map_err(wrong)?;
    if entry.log_id.index == index {
        Ok(entry)
    } else {
        Err(damaged(format_args!("log entry {index}")))
    }
}

fn put_meta(txn: &WriteTransaction, key: &str, body: &[u8]) -> io::Result<()> {
    let mut meta = txn.open_table(META).map_err(disk)?;
    let value = seal(name_index(key.as_bytes()), body);
    meta.insert(key, value.as_slice()).map_err(disk)?;
    Ok(())
}
