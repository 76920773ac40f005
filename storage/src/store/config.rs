//! Configuration of a chunk store.

use std::{path::PathBuf, time::Duration};

/// Location and limits of a chunk store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Data directory, which contains `node.redb`, `journal.redb` and `chunks/<id>.redb`.
    pub dir: PathBuf,
    /// A chunk's committed rows are flushed when they take this much memory, in bytes.
    pub flush_bytes: usize,
    /// Committed rows are flushed at this age.
    pub flush_age: Duration,
    /// Memory for rows that are not flushed yet, in bytes. Writers wait when it is full. Indexes and the columns that
    /// they lead to take up to a quarter of that in addition.
    pub memory_bytes: usize,
    /// The rows of a transaction spill to a file beyond this size in bytes, or beyond an eighth of the memory.
    pub spill_bytes: usize,
    /// Free disk space in bytes below which no more rows are accepted. Reads and flushes continue, and deletes until
    /// half of it is left.
    pub space_reserve_bytes: u64,
    /// Size of the cache for encoded extents, in bytes. The caches for last values and for filters take up to five
    /// eighths of that in addition.
    pub cache_bytes: usize,
    /// Memory for the segment headers of chunks that nobody reads at the moment, in bytes. They are kept even while
    /// their file is closed.
    pub directory_bytes: usize,
    /// Memory for the deletes whose rows are not purged yet, of chunks that nobody reads at the moment, in bytes. They
    /// are kept together with the segment headers.
    pub deletes_bytes: usize,
    /// Number of further threads for each flush, merge and compression.
    pub encoding_helpers: usize,
    /// Number of chunks that are flushed at once. The same number can be merged, and compressed for policies.
    pub workers: usize,
    /// Size of the files that a start after a disk failure verifies before it serves, in bytes.
    pub audit_bytes: u64,
    /// Maximum number of idle chunk files that stay open.
    pub open_files_max: usize,
    /// Rate at which the scrub reads files, in bytes per second; 0 disables the scrub.
    pub scrub_bytes_per_second: u64,
    /// Time for which deleted rows are kept, for scans at snapshots before the delete.
    pub version_age: Duration,
    /// True to flush, merge and scrub in background threads. If false, this happens only on request, and decisions
    /// reach the disk only together with a change that a caller waits for, so that the sequence of calls alone
    /// determines every write.
    pub background: bool,
}

impl StoreConfig {
    /// Creates a configuration for `dir` with the default limits.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            flush_bytes: 16 << 20,
            flush_age: Duration::from_secs(60),
            memory_bytes: 256 << 20,
            spill_bytes: 256 << 20,
            space_reserve_bytes: 512 << 20,
            cache_bytes: 64 << 20,
            directory_bytes: 64 << 20,
            deletes_bytes: 128 << 20,
            encoding_helpers: (count_cores() / 4).min(3),
            workers: 1,
            audit_bytes: 1 << 30,
            open_files_max: 128,
            scrub_bytes_per_second: 32 << 20,
            version_age: Duration::from_secs(60),
            background: true,
        }
    }

    /// Sets the memory for rows. Above 1 GiB, the caches grow in proportion. A worker takes 512 MiB of it, and four cores.
    #[must_use]
    pub fn with_memory(self, memory_bytes: usize) -> Self {
        let scaled = |bytes: usize| bytes.max((bytes >> 10).saturating_mul(memory_bytes >> 20));
        Self {
            memory_bytes,
            workers: (count_cores() / 4).min(memory_bytes >> 29).max(1),
            cache_bytes: scaled(self.cache_bytes),
            directory_bytes: scaled(self.directory_bytes),
            deletes_bytes: scaled(self.deletes_bytes),
            ..self
        }
    }
}

fn count_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
