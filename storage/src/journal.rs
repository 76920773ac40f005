//! The journal: makes parts and decisions durable until their rows are in a segment. One writer thread with group
//! commit.
//!
//! All changes that are queued while one group is being synced form the next group: one write and one fsync,
//! after which all waiting callers are answered. Changes that no caller waits for (decisions, removals, parts with a
//! deferred sync) join the next group, or are written alone after a short delay.
//!
//! - Changes reach the disk in the order they were submitted.
//! - A write is acknowledged only after its group's fsync.
//! - After the first failed write the journal writes nothing more: the store is poisoned until the process restarts.
//!
//! The queue itself is unbounded. Queued parts are charged to the store's memory budget, and every other change refers
//! to a part that was charged.

mod journal_files;
mod journal_tail;

use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    ids::{DiskId, TxnId},
    version::ClusterVersion,
};
use redb::{
    Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageError, TableError,
};
use tokio::sync::oneshot;

use self::{
    journal_files::JournalFiles,
    journal_tail::{JournalTail, TAIL_NAME},
};
use crate::{
    Error,
    store::{
        contain::contain,
        directory_format::format_of,
        disk::{
            Disk, Health, OpenError, OpenOptionsRedb, failed, open_database, open_watched, sync_dir,
        },
        handle::is_damage,
        held::Held,
        poison::Poison,
        write_watch::WriteWatch,
    },
    tables::{self, DecisionRow, PartHeader, PartKey},
};

const NAME: &str = "journal.redb";
/// Name of a journal that is still being created.
const NAME_NEW: &str = "journal.redb.new";
/// Longest time that a change without a waiting caller stays in memory.
pub(crate) const LAZY_DELAY: Duration = Duration::from_millis(25);
/// Payload bytes after which a group is closed, so that the first writer of a burst does not wait for the last.
const GROUP_BYTES_MAX: usize = 32 << 20;
/// Size of redb's page cache. Parts are read back only at a start, so it serves little more than the index pages.
const CACHE_BYTES: usize = 2 << 20;

/// One change of the journal.
#[derive(Debug)]
pub(crate) enum Change {
    /// Adds a part.
    PutPart(PartKey, Box<PartHeader>, Bytes),
    /// Removes a part that was aborted or flushed to a segment.
    RemovePart(PartKey),
    /// Adds the commit of a transaction.
    PutDecision(TxnId, DecisionRow),
    /// Removes a commit once no part of its transaction is left.
    RemoveDecision(TxnId),
}

impl Change {
    fn bytes(&self) -> usize {
        match self {
            Self::PutPart(_, _, payload) => payload.len(),
            _ => 0,
        }
    }
}

/// The contents of the journal at the start.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) parts: Vec<(PartKey, PartHeader, Bytes)>,
    pub(crate) decisions: Vec<(TxnId, DecisionRow)>,
    /// Corrupt parts, each with a description of the fault.
    pub(crate) damaged: Vec<(PartKey, String)>,
    /// The generation of the tail file, if that is in use.
    tail_generation: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    changes: Vec<Change>,
    done: Option<oneshot::Sender<()>>,
}

#[derive(Debug, Default)]
struct Queue {
    entries: VecDeque<Entry>,
    /// Arrival time of the oldest entry without a waiting caller; `None` if there is no such entry.
    lazy_since: Option<Instant>,
    waited_for: usize,
    /// True if the writer wakes by itself in time for a new entry without a waiting caller.
    has_timer: bool,
    closed: bool,
}

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    poison: Arc<Poison>,
    watch: WriteWatch,
    /// True once the format of the directory includes the tail file.
    allows_tail: AtomicBool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The journal of a data node.
#[derive(Debug)]
pub(crate) struct Journal {
    shared: Arc<Shared>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// A journal that has been opened and read, but whose writer has not been started.
#[derive(Debug)]
pub(crate) struct Opened {
    database: Held,
    tail: Option<JournalTail>,
    pub(crate) recovered: Recovered,
}

/// Result of looking for the journal of a data directory.
#[derive(Debug)]
pub(crate) enum Found {
    /// The journal was read. Some of its parts may be corrupt; these are listed.
    Journal(Opened),
    /// The journal is missing or unreadable, so that it is unknown which rows it held. Carries the reason.
    Lost(String),
}

impl Opened {
    /// Opens the journal of `disk_id` in `dir` and reads all of it.
    ///
    /// Creates a missing journal only if the directory is not `settled`, that is, if its creation was never completed.
    pub(crate) fn read(
        disk: &dyn Disk,
        dir: &Path,
        (disk_id, settled): (DiskId, bool),
    ) -> Result<Found, Error> {
        let path = dir.join(NAME);
        let shown = path.display();
        let size = disk.size(&path).map_err(failed(format_args!("look for {shown}")))?;
        if size.is_none() && !settled {
            return Self::make(disk, dir, disk_id).map(Found::Journal);
        }
        if size.unwrap_or(0) == 0 {
            return Ok(Found::Lost("the file is missing or empty".into()));
        }
        let health = Arc::default();
        let (database, wrong) = match open_verified(disk, &path, &health) {
            Ok(opened) => opened,
            Err(OpenError::Damaged(what)) => return Ok(Found::Lost(what)),
            Err(error) => return Err(refusal(&path, error)),
        };
        let read = contain(|| read_all(&database, disk_id));
        if !matches!(read, Ok(Ok(Read::All(_)))) {
            database.distrust();
        }
        let recovered = match read {
            Ok(Ok(Read::All(recovered))) => recovered,
            Ok(Ok(Read::Unsigned)) => {
                return Ok(Found::Lost("the entry with its disk id is missing or corrupt".into()));
            }
            Ok(Ok(Read::Foreign)) => {
                return Err(Error::Identity(format!(
                    "{shown} does not belong to this data directory: it has the id of another disk"
                )));
            }
            Ok(Err(error)) if is_damage(&error, health.ailment()) => {
                return Ok(Found::Lost(error.to_string()));
            }
            Ok(Err(error)) => return Err(failed(format_args!("read {shown}"))(error)),
            Err(what) => return Ok(Found::Lost(what)),
        };
        if let Some(wrong) = wrong.filter(|_| recovered.damaged.is_empty()) {
            // The checksums of the file are wrong but no row is: rows may be missing, and it is unknown which.
            database.distrust();
            return Ok(Found::Lost(wrong));
        }
        Self { database, tail: None, recovered }.read_tail(disk, dir)
    }

    /// Adds the changes of the tail file, if the journal was not closed in order.
    fn read_tail(mut self, disk: &dyn Disk, dir: &Path) -> Result<Found, Error> {
        if let Some(generation) = self.recovered.tail_generation {
            let tail = JournalTail::recover(disk, dir, generation);
            match tail.map_err(failed(format_args!("read {}", dir.join(TAIL_NAME).display())))? {
                Ok(tail) => self.tail.insert(tail).replay(&mut self.recovered),
                Err(what) => return Ok(Found::Lost(format!("{TAIL_NAME}: {what}"))),
            }
        }
        Ok(Found::Journal(self))
    }

    /// Creates an empty journal for a disk.
    pub(crate) fn make(disk: &dyn Disk, dir: &Path, disk_id: DiskId) -> Result<Self, Error> {
        Ok(Self {
            database: make(disk, dir, disk_id)?,
            tail: None,
            recovered: Recovered::default(),
        })
    }

    /// Moves the remains of a disk's journal to another directory for later inspection, and returns the new path.
    pub(crate) fn put_aside(
        disk: &dyn Disk,
        (dir, place): (&Path, &Path),
        disk_id: DiskId,
    ) -> Result<PathBuf, Error> {
        let kept = place.join(format!("journal-{disk_id}.redb"));
        for (name, target) in [(NAME, &kept), (TAIL_NAME, &place.join(format!("{disk_id}.tail")))] {
            let path = dir.join(name);
            let shown = path.display();
            if disk.size(&path).map_err(failed(format_args!("look for {shown}")))?.is_some() {
                disk.rename(&path, target).map_err(failed(format_args!("put {shown} aside")))?;
                sync_dir(disk, place)?;
                sync_dir(disk, dir)?;
            }
        }
        Ok(kept)
    }

    /// Starts the writer thread. It calls `durable` with the transactions whose decisions have reached the disk.
    ///
    /// Changes without a waiting caller are written alone after `lazy_delay`. If that is `None` they wait for the next
    /// group or for the end, so that the contents of each group depend only on the order of calls.
    pub(crate) fn start(
        self,
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        poison: Arc<Poison>,
        lazy_delay: Option<Duration>,
        durable: impl Fn(Vec<TxnId>) + Send + 'static,
    ) -> Result<Journal, Error> {
        let shared = Arc::new(Shared {
            queue: Mutex::default(),
            wake: Condvar::new(),
            poison,
            watch: WriteWatch::default(),
            allows_tail: AtomicBool::new(false),
        });
        let files = JournalFiles { database: self.database, tail: self.tail, disk, dir };
        let writer = Writer { shared: Arc::clone(&shared), files, lazy_delay };
        let thread = std::thread::Builder::new().name("journal".into());
        let thread = thread.spawn(move || writer.run(durable));
        let thread = thread.map_err(|error| Error::Disk {
            action: "start the journal".into(),
            cause: error.into(),
        })?;
        Ok(Journal { shared, writer: Mutex::new(Some(thread)) })
    }
}

impl Journal {
    /// Lets the journal use the files of a format that the directory durably has.
    pub(crate) fn follow_format(&self, format: u32) {
        let allows_tail = format >= format_of(ClusterVersion::SMALL_WRITES);
        self.shared.allows_tail.store(allows_tail, Ordering::Release);
    }

    /// Queues changes. The receiver resolves when they are durable, and fails if they never will be.
    pub(crate) fn submit(&self, changes: Vec<Change>) -> oneshot::Receiver<()> {
        let (done, heard) = oneshot::channel();
        self.push(Entry { changes, done: Some(done) });
        heard
    }

    /// Queues changes that no caller waits for.
    pub(crate) fn submit_lazily(&self, changes: Vec<Change>) {
        if !changes.is_empty() {
            self.push(Entry { changes, done: None });
        }
    }

    fn push(&self, entry: Entry) {
        let mut queue = self.shared.lock();
        if queue.closed || self.shared.poison.reason().is_some() {
            return; // Dropping the sender makes the caller's receiver fail.
        }
        let must_wake = entry.done.is_some() || !queue.has_timer;
        match &entry.done {
            Some(_) => queue.waited_for += 1,
            None => drop(queue.lazy_since.get_or_insert_with(Instant::now)),
        }
        queue.entries.push_back(entry);
        drop(queue);
        if must_wake {
            self.shared.wake.notify_one();
        }
    }

    /// Returns the measurements of the writes.
    pub(crate) fn watch(&self) -> &WriteWatch {
        &self.shared.watch
    }

    /// Writes all queued changes, then ends the writer thread.
    pub(crate) fn close(&self) {
        self.shared.lock().closed = true;
        self.shared.wake.notify_one();
        let thread = self.writer.lock().unwrap_or_else(PoisonError::into_inner).take();
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the journal writer panicked");
        }
    }
}

struct Writer {
    shared: Arc<Shared>,
    files: JournalFiles,
    lazy_delay: Option<Duration>,
}

impl Writer {
    fn run(mut self, durable: impl Fn(Vec<TxnId>)) {
        while let Some(mut group) = self.next_group() {
            let changes: Vec<_> =
                group.iter_mut().flat_map(|entry| entry.changes.drain(..)).collect();
            let decided = changes.iter().filter_map(|change| {
                if let Change::PutDecision(txn, _) = change { Some(*txn) } else { None }
            });
            let decided: Vec<TxnId> = decided.collect();
            let allows_tail = self.shared.allows_tail.load(Ordering::Acquire);
            if !self.perform(|files| files.write(changes, allows_tail)) {
                return;
            }
            if !decided.is_empty() {
                durable(decided);
            }
            for done in group.into_iter().filter_map(|entry| entry.done) {
                // The waiting caller may be gone: its part is durable all the same.
                let _ = done.send(());
            }
        }
        if self.shared.poison.reason().is_none() {
            self.perform(JournalFiles::detach_tail);
        }
    }

    /// Runs a write. If it fails, poisons the store and returns false.
    fn perform(
        &mut self,
        write: impl FnOnce(&mut JournalFiles) -> Result<(), redb::Error>,
    ) -> bool {
        let failure = match self.shared.watch.watch(|| contain(|| write(&mut self.files))) {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(panic) => panic,
        };
        self.shared.poison.set(format!("cannot write to the journal: {failure}"));
        self.shared.lock().entries.clear();
        false
    }

    /// Waits for the next group; `None` once the journal is closed and everything is written.
    fn next_group(&self) -> Option<Vec<Entry>> {
        let mut queue = self.shared.lock();
        // Decisions follow most groups. The first wait has a timer in any case, so that they need not wake the writer.
        let mut first_wait = Some(Duration::ZERO);
        loop {
            if queue.waited_for > 0 || queue.closed {
                break;
            }
            let lazy_for = queue.lazy_since.map(|since| since.elapsed()).or(first_wait.take());
            queue.has_timer = lazy_for.is_some();
            queue = match lazy_for.zip(self.lazy_delay) {
                Some((age, delay)) if age >= delay => break,
                Some((age, delay)) => {
                    let waited = self.shared.wake.wait_timeout(queue, delay - age);
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.shared.wake.wait(queue).unwrap_or_else(PoisonError::into_inner),
            };
        }
        let mut bytes = 0;
        let mut group = Vec::new();
        while bytes < GROUP_BYTES_MAX
            && let Some(entry) = queue.entries.pop_front()
        {
            bytes += entry.changes.iter().map(Change::bytes).sum::<usize>();
            queue.waited_for -= usize::from(entry.done.is_some());
            group.push(entry);
        }
        if queue.entries.is_empty() {
            queue.lazy_since = None;
        }
        (!group.is_empty()).then_some(group)
    }
}

/// Opens a journal and verifies all its checksums, since it will be read completely anyway. If some are wrong, it opens
/// the journal without verification and also returns the fault: each row has a checksum of its own, which tells which
/// chunks are affected.
fn open_verified(
    disk: &dyn Disk,
    path: &Path,
    health: &Arc<Health>,
) -> Result<(Held, Option<String>), OpenError> {
    let open = |verify| {
        let options = OpenOptionsRedb { cache_bytes: CACHE_BYTES, verify };
        open_watched(disk, path, options, Arc::clone(health))
    };
    match open(true) {
        Ok(database) => Ok((database, None)),
        Err(OpenError::Damaged(what)) => {
            tracing::error!("{}: {what}", path.display());
            open(false).map(|database| (database, Some(what)))
        }
        Err(error) => Err(error),
    }
}

/// Creates the journal of a disk under a temporary name, and renames it when it is complete.
fn make(disk: &dyn Disk, dir: &Path, disk_id: DiskId) -> Result<Held, Error> {
    let (path, new) = (dir.join(NAME), dir.join(NAME_NEW));
    disk.remove(&new).map_err(failed("remove an incomplete journal"))?;
    let options = OpenOptionsRedb { cache_bytes: CACHE_BYTES, verify: false };
    let database = open_database(disk, &new, options).map_err(|error| refusal(&new, error))?;
    let stamp = || -> Result<(), redb::Error> {
        let txn = database.begin_write()?;
        let (key, body) = (tables::IDENTITY_KEY, &disk_id.0);
        tables::put(&mut txn.open_table(tables::IDENTITY)?, key, &[body])?;
        txn.commit()?;
        Ok(())
    };
    stamp().map_err(failed("create the journal"))?;
    disk.rename(&new, &path).map_err(failed("rename the new journal"))?;
    sync_dir(disk, dir)?;
    Ok(database)
}

/// Converts an error on opening a journal.
fn refusal(path: &Path, error: OpenError) -> Error {
    let shown = path.display();
    match error {
        OpenError::InUse => Error::StartFailed(format!("{shown} is in use by another process")),
        OpenError::Damaged(what) => {
            Error::Disk { action: format!("open {shown}"), cause: what.into() }
        }
        OpenError::Scarce(error) => Error::Overloaded(format!("open {shown}: {error}")),
        OpenError::Disk(cause) => Error::Disk { action: format!("open {shown}"), cause },
    }
}

/// Result of reading a journal file.
enum Read {
    All(Recovered),
    /// The journal belongs to another disk.
    Foreign,
    /// The entry that names the journal's disk is missing or corrupt.
    Unsigned,
}

/// Reads all rows of the journal.
fn read_all(database: &Database, disk: DiskId) -> Result<Read, redb::Error> {
    let txn = database.begin_read()?;
    let identity = match txn.open_table(tables::IDENTITY) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Read::Unsigned),
        Err(error) => return Err(error.into()),
    };
    let stamped = identity.get(tables::IDENTITY_KEY)?;
    let stamped = stamped.as_ref();
    let stamped = stamped.and_then(|row| tables::unframe(tables::IDENTITY_KEY, row.value()));
    match stamped {
        None => return Ok(Read::Unsigned),
        Some(stamped) if *stamped != disk.0 => return Ok(Read::Foreign),
        Some(_) => {}
    }
    let mut recovered = Recovered::default();
    if let Some(row) = identity.get(tables::TAIL_KEY)? {
        let corrupt = || StorageError::Corrupted("the generation of the tail is corrupt".into());
        recovered.tail_generation =
            Some(tables::unpack(tables::TAIL_KEY, row.value()).ok_or_else(corrupt)?);
    }
    match txn.open_table(tables::PARTS) {
        Ok(parts) => {
            let mut rows = 0;
            for row in parts.iter()? {
                let (key, value) = row?;
                recovered.take_part(key.value(), value.value());
                rows += 1;
            }
            if rows != parts.len()? {
                return Err(
                    StorageError::Corrupted("parts are missing from the journal".into()).into()
                );
            }
        }
        Err(TableError::TableDoesNotExist(_)) => return Ok(Read::All(recovered)),
        Err(error) => return Err(error.into()),
    }
    for row in txn.open_table(tables::DECISIONS)?.iter()? {
        let (key, value) = row?;
        let decision = tables::unpack::<DecisionRow>(key.value(), value.value());
        match tables::txn_from_bytes(key.value()).zip(decision) {
            Some(decision) => recovered.decisions.push(decision),
            // The transaction is pending again, and the node will ask for its outcome again.
            None => tracing::warn!(
                "ignoring a corrupt decision in the journal: its transaction is resolved again"
            ),
        }
    }
    Ok(Read::All(recovered))
}

impl Recovered {
    fn take_part(&mut self, key_bytes: &[u8], value: &[u8]) {
        let Some(key) = PartKey::from_bytes(key_bytes) else {
            tracing::error!(
                "ignoring a corrupt part in the journal: its key has {} bytes",
                key_bytes.len()
            );
            return;
        };
        match tables::unframe(key_bytes, value).and_then(tables::split_part) {
            Some((header, payload)) => {
                self.parts.push((key, header, Bytes::copy_from_slice(payload)));
            }
            None => {
                let what = format!("journal: {key} is corrupt");
                self.damaged.push((key, what));
            }
        }
    }
}
