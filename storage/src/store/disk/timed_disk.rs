//! A disk that reports all its calls, and those on its files, to a [`DiskWatch`].

use std::{
    io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::Arc,
};

use redb::{BackendError, StorageBackend};

use super::{Disk, disk_watch::DiskWatch};

/// A disk whose calls are timed.
#[derive(Debug)]
pub(crate) struct TimedDisk {
    pub(crate) inner: Arc<dyn Disk>,
    pub(crate) watch: Arc<DiskWatch>,
}

impl Disk for TimedDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        let inner = self.watch.reads.time(|| self.inner.open(path))?;
        Ok(Box::new(TimedFile { inner, watch: Arc::clone(&self.watch) }))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        self.watch.reads.time(|| self.inner.size(path))
    }

    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.make_dir(dir))
    }

    fn keep_only_dir(&self, all: &Path, dir: &Path) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.keep_only_dir(all, dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.watch.reads.time(|| self.inner.list(dir))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.sync_dir(dir))
    }

    fn read_note(&self, path: &Path) -> io::Result<Option<String>> {
        self.watch.reads.time(|| self.inner.read_note(path))
    }

    fn write_note(&self, path: &Path, text: &str) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.write_note(path, text))
    }

    fn forget_cached(&self, path: &Path) -> io::Result<()> {
        self.watch.changes.time(|| self.inner.forget_cached(path))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.watch.reads.time(|| self.inner.free_bytes(dir))
    }

    fn draw_id(&self) -> [u8; 16] {
        self.inner.draw_id()
    }
}

#[derive(Debug)]
struct TimedFile {
    inner: Box<dyn StorageBackend>,
    watch: Arc<DiskWatch>,
}

impl StorageBackend for TimedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.watch.reads.time(|| self.inner.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.watch.reads.time(|| self.inner.read(offset, out))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.watch.changes.time(|| self.inner.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.watch.changes.time(|| self.inner.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.watch.changes.time(|| self.inner.write(offset, data))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.watch.changes.time(|| self.inner.close())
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
