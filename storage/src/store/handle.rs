//! The database handle of a chunk's file: opened on demand, and closed when too many files are open.
//!
//! The headers of a file and of its segments stay in memory while the file is closed, and most extents are read from
//! the cache. So many chunks can be scanned without one file handle each.
//!
//! - Reads write nothing to the file and wait for no sync, even if a crash left it open. Only a file that redb must read
//!   completely to repair it is opened for writing, so that this happens once.
//! - The first write reopens the file for writing. That costs a sync on opening and another one on closing.
//! - A file that is replaced or deleted loses its name and cannot be reopened. It is *retired* first: if a reader still
//!   uses it, it is opened once more and stays open until the last reader has finished.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use hypertide_proto::ids::ChunkId;
use redb::{Database, ReadTransaction, ReadableDatabase};

use super::{
    contain::contain,
    disk::{
        Ailment, Disk, Health, OpenError, OpenOptionsRedb, ReadDatabase, disk_watch::DiskWatch,
        failed, open_to_read, open_watched,
    },
    held::Held,
};
use crate::Error;

/// Size of redb's page cache, which each open file has and fills with all that is written. Only index pages need it, because
/// extents are kept in the store's own cache.
const CACHE_BYTES: usize = 32 << 10;

/// The open databases of a store, with a limit on their number.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    /// Number of files that may stay open while idle.
    limit: usize,
    count: AtomicUsize,
    clock: AtomicU64,
    /// The handles that are open, and some that were closed since a file was last opened.
    handles: Mutex<Vec<Weak<Handle>>>,
    watch: Arc<DiskWatch>,
}

impl OpenFiles {
    pub(crate) fn new(limit: usize, watch: Arc<DiskWatch>) -> Arc<Self> {
        let (count, clock) = (AtomicUsize::new(0), AtomicU64::new(0));
        Arc::new(Self { limit, count, clock, handles: Mutex::default(), watch })
    }

    /// Returns the number of open files.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the next value of a logical clock.
    pub(crate) fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers an open file, and closes the least recently used ones while there are too many.
    fn opened(&self, handle: &Arc<Handle>) {
        let mut idle: Vec<Arc<Handle>> = {
            let mut handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
            let others = handles.iter().filter_map(Weak::upgrade);
            let others: Vec<Arc<Handle>> = others.collect();
            let open = others.iter().filter(|other| other.is_open() && !Arc::ptr_eq(other, handle));
            *handles = open.chain([handle]).map(Arc::downgrade).collect();
            others
        };
        if self.count() <= self.limit {
            return;
        }
        idle.retain(|other| !Arc::ptr_eq(other, handle));
        idle.sort_by_cached_key(|handle| handle.used.load(Ordering::Relaxed));
        // Done outside of the lock, because closing a file that was written to takes syncs.
        for handle in idle {
            if self.count() <= self.limit {
                return;
            }
            handle.close();
        }
    }
}

/// Mode in which a database is open.
enum Open {
    Reading(ReadDatabase),
    Writing(Held),
}

#[derive(Default)]
struct State {
    open: Option<Open>,
    path: PathBuf,
    /// True if the file has lost its name and must not be opened again.
    retired: bool,
}

/// The database of a chunk's file.
pub(crate) struct Handle {
    chunk: ChunkId,
    disk: Arc<dyn Disk>,
    files: Arc<OpenFiles>,
    health: Arc<Health>,
    state: RwLock<State>,
    /// True while `state` has a database. It can be read without waiting for a disk.
    is_open: AtomicBool,
    /// Logical time of the last use.
    used: AtomicU64,
    /// True if redb found corrupt bytes. It then refuses all further calls until the file is reopened.
    stumbled: AtomicBool,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("chunk", &self.chunk).finish_non_exhaustive()
    }
}

impl Handle {
    /// Creates the handle of an existing file, which is opened on first use.
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        files: &Arc<OpenFiles>,
        (chunk, path): (ChunkId, &Path),
    ) -> Arc<Self> {
        Arc::new(Self {
            chunk,
            disk: Arc::clone(disk),
            files: Arc::clone(files),
            health: Arc::default(),
            state: RwLock::new(State { path: path.to_owned(), ..State::default() }),
            is_open: AtomicBool::new(false),
            used: AtomicU64::new(0),
            stumbled: AtomicBool::new(false),
        })
    }

    /// Creates the file, which must not exist.
    pub(crate) fn create(self: &Arc<Self>) -> Result<(), Error> {
        let mut state = self.state_mut();
        let held = open(self.disk.as_ref(), &state.path, (self.chunk, &self.health))?;
        self.put(&mut state, Open::Writing(held));
        drop(state);
        self.files.opened(self);
        Ok(())
    }

    /// Returns true if a disk operation failed in a way that only reopening the file can clear.
    pub(crate) fn ailing(&self) -> bool {
        self.health.ailment() != Ailment::None
    }

    /// Records a new name of the file.
    pub(crate) fn renamed(&self, path: &Path) {
        path.clone_into(&mut self.state_mut().path);
    }

    /// Prepares the handle for the loss of the file's name. With `read_on`, a reader still needs the file, so it is
    /// opened now, while the name is valid. If that fails, the reader gets an error, never the contents of another
    /// file.
    pub(crate) fn retire(self: &Arc<Self>, read_on: bool) {
        if read_on && let Err(error) = self.open(false) {
            tracing::debug!("{error}");
        }
        self.state_mut().retired = true;
    }

    /// Runs a read transaction on the state that the last write left.
    pub(crate) fn read<T>(
        self: &Arc<Self>,
        work: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, Error> {
        let state = self.files.watch.time_reader(|| self.open(false))?;
        self.contained("read", || match &state.open {
            Some(Open::Reading(database)) => work(&database.begin_read()?),
            Some(Open::Writing(database)) => work(&database.begin_read()?),
            None => Err(redb::Error::DatabaseClosed),
        })
    }

    /// Runs a write on the database.
    pub(crate) fn write<T>(
        self: &Arc<Self>,
        work: impl FnOnce(&Database) -> Result<T, redb::Error>,
    ) -> Result<T, Error> {
        let state = self.open(true)?;
        self.contained("write", || match &state.open {
            Some(Open::Writing(database)) => work(database),
            _ => Err(redb::Error::DatabaseClosed),
        })
    }

    fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the database if necessary. It stays open for as long as the returned guard lives.
    fn open(self: &Arc<Self>, to_write: bool) -> Result<RwLockReadGuard<'_, State>, Error> {
        self.used.store(self.files.tick(), Ordering::Relaxed);
        let enough = |state: &State| match &state.open {
            Some(_) if !state.retired && self.stumbled.load(Ordering::Acquire) => false,
            Some(Open::Writing(_)) => true,
            Some(Open::Reading(_)) => !to_write,
            None => false,
        };
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        if enough(&state) {
            return Ok(state);
        }
        drop(state);
        let mut state = self.state_mut();
        if !enough(&state) {
            self.open_anew(&mut state, to_write)?;
        }
        let state = RwLockWriteGuard::downgrade(state);
        self.files.opened(self);
        Ok(state)
    }

    fn open_anew(&self, state: &mut State, to_write: bool) -> Result<(), Error> {
        let chunk = self.chunk;
        if state.retired {
            let what = format!("the file of chunk {chunk} was replaced or removed");
            return Err(Error::Overloaded(what));
        }
        // redb does not allow two handles on one file.
        self.let_go(state);
        let size = self.disk.size(&state.path);
        let size = size.map_err(failed(format_args!("look for the file of chunk {chunk}")))?;
        if size.unwrap_or(0) == 0 {
            return Err(Error::Damaged { chunk, what: "its file is missing or empty".into() });
        }
        let (disk, watched) = (self.disk.as_ref(), (chunk, &self.health));
        let reading = match to_write {
            true => None,
            false => open_to_read(disk, &state.path, CACHE_BYTES, &self.health)
                .map_err(|error| refusal(watched, error))?,
        };
        let open = match reading {
            Some(reading) => Open::Reading(reading),
            None => Open::Writing(open(disk, &state.path, watched)?),
        };
        self.put(state, open);
        Ok(())
    }

    fn put(&self, state: &mut State, open: Open) {
        self.stumbled.store(false, Ordering::Release);
        self.files.count.fetch_add(1, Ordering::Relaxed);
        self.is_open.store(true, Ordering::Release);
        state.open = Some(open);
    }

    fn let_go(&self, state: &mut State) {
        let Some(open) = state.open.take() else { return };
        self.is_open.store(false, Ordering::Release);
        self.files.count.fetch_sub(1, Ordering::Relaxed);
        if let Open::Writing(held) = &open
            && self.stumbled.load(Ordering::Acquire)
        {
            held.distrust();
        }
        if let Err(what) = contain(|| drop(open)) {
            tracing::warn!("cannot close the file of chunk {}: {what}", self.chunk);
        }
    }

    /// Closes the file, unless it is in use right now or could not be opened again.
    fn close(&self) {
        let Ok(mut state) = self.state.try_write() else { return };
        if !state.retired {
            self.let_go(&mut state);
        }
    }

    /// Closes the file for good, after all running operations have finished.
    pub(crate) fn end(&self) {
        let mut state = self.state_mut();
        self.let_go(&mut state);
        state.retired = true;
    }

    /// Runs an operation on the database. Errors and panics caused by corrupt bytes become [`Error::Damaged`], all
    /// others disk errors.
    fn contained<T>(
        &self,
        verb: &str,
        work: impl FnOnce() -> Result<T, redb::Error>,
    ) -> Result<T, Error> {
        let chunk = self.chunk;
        let what = match contain(work) {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) if is_damage(&error, self.health.ailment()) => error.to_string(),
            Ok(Err(error)) => {
                let action = format!("{verb} the file of chunk {chunk}");
                return Err(failure(chunk, (action, error), self.health.ailment()));
            }
            Err(what) => what,
        };
        self.stumbled.store(true, Ordering::Release);
        Err(Error::Damaged { chunk, what })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.end();
    }
}

/// Classifies a failed operation by the fault that the disk reported.
pub(super) fn failure(
    chunk: ChunkId,
    (action, error): (String, redb::Error),
    ailment: Ailment,
) -> Error {
    match ailment {
        Ailment::Unreadable => {
            Error::Damaged { chunk, what: format!("the disk cannot read its file: {error}") }
        }
        Ailment::Full => Error::DiskFull(format!("cannot {action}: {error}")),
        Ailment::None | Ailment::Broken => failed(action)(error),
    }
}

/// Returns true if a redb error means that bytes are corrupt, not that the disk failed.
pub(crate) fn is_damage(error: &redb::Error, ailment: Ailment) -> bool {
    match error {
        // If an earlier I/O error was not a fault of the disk, it was a read beyond the end of the file.
        redb::Error::PreviousIo => ailment == Ailment::None,
        redb::Error::Io(error) => matches!(
            error.kind(),
            std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::InvalidData
        ),
        // Table definitions are stored in the file, so a wrong definition is corruption, too.
        redb::Error::Corrupted(_)
        | redb::Error::TableDoesNotExist(_)
        | redb::Error::TableTypeMismatch { .. }
        | redb::Error::TableIsMultimap(_)
        | redb::Error::TableIsNotMultimap(_)
        | redb::Error::TypeDefinitionChanged { .. } => true,
        _ => false,
    }
}

const OPTIONS: OpenOptionsRedb = OpenOptionsRedb { cache_bytes: CACHE_BYTES, verify: false };

/// Opens or creates a chunk's file for writing.
pub(super) fn open(
    disk: &dyn Disk,
    path: &Path,
    (chunk, health): (ChunkId, &Arc<Health>),
) -> Result<Held, Error> {
    let opened = open_watched(disk, path, OPTIONS, Arc::clone(health));
    opened.map_err(|error| refusal((chunk, health), error))
}

fn refusal((chunk, health): (ChunkId, &Arc<Health>), error: OpenError) -> Error {
    let action = || format!("open the file of chunk {chunk}");
    match error {
        OpenError::Damaged(what) => Error::Damaged { chunk, what },
        // A running scan still holds a handle that has failed.
        OpenError::InUse => Error::Overloaded(format!("cannot {}: it is in use", action())),
        OpenError::Scarce(error) => Error::Overloaded(format!("cannot {}: {error}", action())),
        OpenError::Disk(cause) => match health.ailment() {
            Ailment::Unreadable => {
                Error::Damaged { chunk, what: format!("the disk cannot read its file: {cause}") }
            }
            Ailment::Full => Error::DiskFull(format!("cannot {}: {cause}", action())),
            Ailment::None | Ailment::Broken => Error::Disk { action: action(), cause },
        },
    }
}
