//! Abstraction of the file system under the store, and opening of database files that may be damaged.
//!
//! All file system access of the store goes through [`Disk`], so that tests can simulate power loss, errors and wrong
//! data at every call. redb reports only that an operation failed; the kind of the I/O error is kept in the file's
//! [`Health`].

pub(super) mod disk_watch;
pub(super) mod timed_disk;

use std::{
    fmt,
    fs::{File, OpenOptions},
    io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use redb::{
    BackendError, Builder, DatabaseError, ReadOnlyDatabase, ReadTransaction, ReadableDatabase,
    StorageBackend, TransactionError, backends::FileBackend,
};

use super::{contain::contain, held::Held};
use crate::Error;

/// Number of retries for a free file handle in operations that must not fail, and the pause before each: 20 s in all. A
/// deadline would also run out while the process is frozen.
const SCARCITY_RETRIES: u32 = 1_000;
const SCARCITY_PAUSE: Duration = Duration::from_millis(20);

/// A file system. Directory entries are durable only after [`Disk::sync_dir`], file contents after the file's own sync.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Opens a file, or creates an empty one.
    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>>;

    /// Returns the size of a file in bytes; `None` if it does not exist.
    fn size(&self, path: &Path) -> io::Result<Option<u64>>;

    /// Creates a directory and its parents.
    fn make_dir(&self, dir: &Path) -> io::Result<()>;

    /// Creates the directory `dir` below `all`. If `dir` is new, everything else below `all` is deleted.
    fn keep_only_dir(&self, all: &Path, dir: &Path) -> io::Result<()>;

    /// Lists the files in a directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;

    /// Renames a file and replaces any file of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a file, if it exists.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the entries of a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Reads a small text file; `None` if it does not exist.
    fn read_note(&self, path: &Path) -> io::Result<Option<String>>;

    /// Writes a small text file durably, except for its directory entry.
    fn write_note(&self, path: &Path, text: &str) -> io::Result<()>;

    /// Drops the file from the system's page cache where that is possible, so that later reads come from the medium.
    fn forget_cached(&self, path: &Path) -> io::Result<()>;

    /// Returns the free space of the file system that holds this directory, in bytes.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;

    /// Draws a random id, which names a file or a directory for ever.
    fn draw_id(&self) -> [u8; 16];
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileDisk;

impl Disk for FileDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        Ok(Box::new(FileBackend::new(file)))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        absent_as_none(std::fs::metadata(path).map(|meta| meta.len()))
    }

    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir)
    }

    fn keep_only_dir(&self, all: &Path, dir: &Path) -> io::Result<()> {
        if !dir.exists() {
            absent_as_none(std::fs::remove_dir_all(all))?;
        }
        std::fs::create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        absent_as_none(std::fs::remove_file(path)).map(|_| ())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn read_note(&self, path: &Path) -> io::Result<Option<String>> {
        absent_as_none(std::fs::read(path)).map(|note| note.map(|bytes| text_of(&bytes)))
    }

    fn write_note(&self, path: &Path, text: &str) -> io::Result<()> {
        std::fs::write(path, text)?;
        File::open(path)?.sync_all()
    }

    fn forget_cached(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
        nix::fcntl::posix_fadvise(&file, 0, 0, advice)?;
        Ok(())
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let stat = nix::sys::statvfs::statvfs(dir)?;
        Ok(stat.blocks_available() * stat.fragment_size())
    }

    fn draw_id(&self) -> [u8; 16] {
        *uuid::Uuid::new_v4().as_bytes()
    }
}

fn absent_as_none<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Accepts a partly written note.
fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The most severe fault that calls on an open file have reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ailment {
    /// All calls succeeded.
    None,
    /// A read failed: these bytes are lost, others may still be readable.
    Unreadable,
    /// A write found no free space. Earlier contents are intact.
    Full,
    /// A write or a sync failed: the contents on disk are unknown.
    Broken,
}

/// The most severe fault of an open file.
#[derive(Debug, Default)]
pub(crate) struct Health(AtomicU8);

impl Health {
    /// Returns the most severe fault so far.
    pub(crate) fn ailment(&self) -> Ailment {
        match self.0.load(Ordering::Acquire) {
            0 => Ailment::None,
            1 => Ailment::Unreadable,
            2 => Ailment::Full,
            _ => Ailment::Broken,
        }
    }

    fn note<T>(
        &self,
        result: Result<T, BackendError>,
        ailment: fn(&io::Error) -> Ailment,
    ) -> Result<T, BackendError> {
        result.map_err(|error| {
            let error = io::Error::from(error);
            self.0.fetch_max(ailment(&error) as u8, Ordering::AcqRel);
            error.into()
        })
    }
}

fn of_read(error: &io::Error) -> Ailment {
    match error.kind() {
        // The file is shorter than its contents claim: the data is corrupt, but the disk works.
        io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => Ailment::None,
        _ => Ailment::Unreadable,
    }
}

fn of_write(error: &io::Error) -> Ailment {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Ailment::Full,
        _ => Ailment::Broken,
    }
}

fn of_sync(_: &io::Error) -> Ailment {
    Ailment::Broken
}

/// Returns true if an error is a temporary shortage of file handles or memory in the process or the system.
pub(crate) fn is_scarcity(error: &io::Error) -> bool {
    use nix::errno::Errno;
    let scarce = [Errno::EMFILE, Errno::ENFILE, Errno::ENOMEM, Errno::EINTR, Errno::EAGAIN];
    let code = error.raw_os_error().map(Errno::from_raw);
    code.is_some_and(|code| scarce.contains(&code)) || error.kind() == io::ErrorKind::OutOfMemory
}

/// The reason why a database file could not be opened.
#[derive(Debug)]
pub(crate) enum OpenError {
    /// Another process has it open.
    InUse,
    /// The file is corrupt.
    Damaged(String),
    /// No file handle or memory is available at the moment. Nothing was written.
    Scarce(io::Error),
    /// The disk failed.
    Disk(Box<dyn std::error::Error + Send + Sync>),
}

/// Options for opening a database file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenOptionsRedb {
    /// Size of redb's page cache, in bytes.
    pub(crate) cache_bytes: usize,
    /// True to verify all checksums first.
    pub(crate) verify: bool,
}

/// Opens or creates a database file. Panics of redb on a corrupt file become [`OpenError::Damaged`].
pub(crate) fn open_database(
    disk: &dyn Disk,
    path: &Path,
    options: OpenOptionsRedb,
) -> Result<Held, OpenError> {
    open_watched(disk, path, options, Arc::default())
}

/// Opens a file like [`open_database`], and records the faults of its calls in `health`.
pub(crate) fn open_watched(
    disk: &dyn Disk,
    path: &Path,
    options: OpenOptionsRedb,
    health: Arc<Health>,
) -> Result<Held, OpenError> {
    let backend = watched(disk, path, health)?;
    let open = || {
        Builder::new()
            .set_cache_size(options.cache_bytes)
            .set_check_integrity_on_open(options.verify)
            .create_with_backend(backend)
    };
    contain(open).map_err(OpenError::Damaged)?.map(Held::new).map_err(OpenError::of)
}

/// An open database that is only read.
pub(crate) enum ReadDatabase {
    /// The file was closed in order.
    Closed(ReadOnlyDatabase),
    /// A crash left the file open. The changes by which redb prepares it for use stay in memory.
    LeftOpen(Held),
}

impl ReadDatabase {
    pub(crate) fn begin_read(&self) -> Result<ReadTransaction, TransactionError> {
        match self {
            Self::Closed(database) => database.begin_read(),
            Self::LeftOpen(database) => database.begin_read(),
        }
    }
}

/// Opens an existing file like [`open_watched`], but writes nothing to it and syncs nothing. `None` if a crash left it
/// in a state that only a read of the whole file can repair. Verifies no checksums.
pub(crate) fn open_to_read(
    disk: &dyn Disk,
    path: &Path,
    cache_bytes: usize,
    health: &Arc<Health>,
) -> Result<Option<ReadDatabase>, OpenError> {
    let backend = watched(disk, path, Arc::clone(health))?;
    let open = || {
        let mut builder = Builder::new();
        builder.set_cache_size(cache_bytes).open_read_only_with_backend(backend)
    };
    match contain(open).map_err(OpenError::Damaged)? {
        Ok(database) => return Ok(Some(ReadDatabase::Closed(database))),
        Err(DatabaseError::RepairAborted) => {}
        Err(error) => return Err(OpenError::of(error)),
    }
    let backend = watched(disk, path, Arc::clone(health))?;
    let backend = Watched { kept_writes: Some(Mutex::default()), ..backend };
    let open = || {
        let mut builder = Builder::new();
        // Called only before a repair that reads the whole file.
        builder.set_repair_callback(redb::RepairSession::abort);
        builder.set_cache_size(cache_bytes).create_with_backend(backend)
    };
    match contain(open).map_err(OpenError::Damaged)? {
        Ok(database) => {
            let database = Held::new(database);
            // Closing it must not write either.
            database.distrust();
            Ok(Some(ReadDatabase::LeftOpen(database)))
        }
        Err(DatabaseError::RepairAborted) => Ok(None),
        Err(error) => Err(OpenError::of(error)),
    }
}

fn watched(disk: &dyn Disk, path: &Path, health: Arc<Health>) -> Result<Watched, OpenError> {
    let inner = disk.open(path).map_err(|error| match is_scarcity(&error) {
        true => OpenError::Scarce(error),
        false => OpenError::Disk(error.into()),
    })?;
    Ok(Watched { inner, health, kept_writes: None })
}

impl OpenError {
    fn of(error: DatabaseError) -> Self {
        match error {
            DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => Self::InUse,
            // redb reads the version before it verifies the checksum, and no version of this program wrote older files.
            DatabaseError::UpgradeRequired(version) => {
                Self::Damaged(format!("its header has the unknown format version {version}"))
            }
            DatabaseError::Storage(redb::StorageError::Io(error)) => match error.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                    Self::Damaged(error.to_string())
                }
                _ => Self::Disk(error.into()),
            },
            error => Self::Damaged(error.to_string()),
        }
    }
}

/// Makes the entries of a directory durable: redb syncs files, but never the directory that names them.
///
/// Syncing requires an open handle on the directory. If none is available, this waits for one: the change to the
/// directory has already happened and cannot be undone, and continuing without the sync would acknowledge data that may
/// be lost.
pub(crate) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let mut synced = disk.sync_dir(dir);
    for _ in 0..SCARCITY_RETRIES {
        if !synced.as_ref().is_err_and(is_scarcity) {
            break;
        }
        std::thread::sleep(SCARCITY_PAUSE);
        synced = disk.sync_dir(dir);
    }
    synced.map_err(failed(format_args!("sync directory {}", dir.display())))
}

/// Returns a function that converts an I/O or redb error into [`Error::Disk`].
pub(crate) fn failed<E>(action: impl fmt::Display) -> impl FnOnce(E) -> Error
where
    E: Into<redb::Error>,
{
    move |error| Error::Disk { action: action.to_string(), cause: Box::new(error.into()) }
}

/// A file that records the faults of its calls.
#[derive(Debug)]
struct Watched {
    inner: Box<dyn StorageBackend>,
    health: Arc<Health>,
    /// The writes so far, each with its offset, if they stay in memory; `None` if they go to the file. Only for a
    /// database that is opened and read, which changes a few hundred bytes.
    kept_writes: Option<Mutex<KeptWrites>>,
}

type KeptWrites = Vec<(u64, Vec<u8>)>;

impl Watched {
    fn kept_writes(&self) -> Option<MutexGuard<'_, KeptWrites>> {
        let kept = self.kept_writes.as_ref()?;
        Some(kept.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Copies the bytes of a write to the part of `out` that it overlaps. `out` holds the bytes from `offset` on.
fn overlay(out: &mut [u8], offset: u64, (written_at, data): &(u64, Vec<u8>)) {
    let out = out.iter_mut().skip(written_at.saturating_sub(offset) as usize);
    let data = data.iter().skip(offset.saturating_sub(*written_at) as usize);
    out.zip(data).for_each(|(out, byte)| *out = *byte);
}

impl StorageBackend for Watched {
    fn len(&self) -> Result<u64, BackendError> {
        self.health.note(self.inner.len(), of_read)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.health.note(self.inner.read(offset, out), of_read)?;
        for write in self.kept_writes().iter().flat_map(|kept| kept.iter()) {
            overlay(out, offset, write);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if self.kept_writes.is_some() {
            return Err(io::Error::from(io::ErrorKind::Unsupported).into());
        }
        self.health.note(self.inner.set_len(len), of_write)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.kept_writes.is_some() {
            return Ok(());
        }
        self.health.note(self.inner.sync_data(), of_sync)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if let Some(mut kept) = self.kept_writes() {
            kept.push((offset, data.to_vec()));
            return Ok(());
        }
        self.health.note(self.inner.write(offset, data), of_write)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.inner.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_covers_the_bytes_that_it_overlaps() {
        // The bytes from 10 to 15.
        let mut out = [0; 6];
        for (offset, data) in [(8, vec![1; 3]), (12, vec![2]), (15, vec![3; 4])] {
            overlay(&mut out, 10, &(offset, data));
        }
        for offset in [0, 16, 100] {
            overlay(&mut out, 10, &(offset, vec![9; 5]));
        }
        assert_eq!(out, [1, 0, 2, 0, 0, 3]);
    }
}
