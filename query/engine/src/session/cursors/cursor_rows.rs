//! The query of a cursor, and the rows that it has returned.
//!
//! A query that stands still keeps memory on all its nodes, and old versions of rows. So when the client pauses, a task moves
//! the rest of the result to disk, which ends the query.

use std::{
    ops::Range,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use datafusion::execution::SendableRecordBatchStream;
use futures::{FutureExt as _, TryStreamExt as _};
use hypertide_runtime::{Error, statistics::temp_files::TempFiles};
use hypertide_write::spool::{DISK_FULL, RowStream, SpoolFile};

use super::row_store::RowStore;
use crate::Engine;

/// Time without a fetch after which the query goes on by itself.
const PAUSE: Duration = Duration::from_secs(2);
/// Size of the file, and number of stored batches, at which the query waits for its client instead.
const AHEAD_BYTES_MAX: u64 = 1 << 30;
const AHEAD_BATCHES_MAX: usize = 1 << 16;

/// The result of a cursor. Its readers can be dropped at any time without losing a row.
pub(super) struct CursorRows {
    /// Held while a batch is computed. A fetch of stored rows does not wait for it.
    query: tokio::sync::Mutex<CursorQuery>,
    store: Mutex<RowStore>,
    /// Number of requests of the client, by which the task notices a pause.
    requests: AtomicU64,
    temp_files: Arc<TempFiles>,
}

struct CursorQuery {
    /// `None` after the last row.
    rows: Result<Option<SendableRecordBatchStream>, Error>,
    /// The file lives as long as one of its batches.
    file: Weak<SpoolFile>,
}

impl CursorRows {
    /// Takes a query whose next row has this offset. `scrolls` is the option of DECLARE.
    pub(super) fn new(
        rows: SendableRecordBatchStream,
        offset: u64,
        scrolls: Option<bool>,
        engine: &Engine,
    ) -> Arc<Self> {
        Arc::new(Self {
            query: CursorQuery { rows: Ok(Some(rows)), file: Weak::new() }.into(),
            store: RowStore::new(offset, scrolls, &engine.runtime.memory_pool).into(),
            requests: AtomicU64::new(0),
            temp_files: Arc::clone(&engine.temp_files),
        })
    }

    /// Reads until the result has `count` rows or ends, and returns the number of rows so far. Unless the cursor scrolls, the
    /// rows before the offset `kept_from` are discarded.
    pub(super) async fn read_to(&self, count: u64, kept_from: u64) -> Result<u64, Error> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        loop {
            self.store().discard_before(kept_from);
            let known = self.store().end();
            if known >= count || !self.read_batch(known).await? {
                return Ok(known);
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    pub(super) fn can_scroll(&self) -> bool {
        self.store().can_scroll()
    }

    /// Returns rows that [`Self::read_to`] has read and kept.
    pub(super) fn select(&self, offsets: Range<u64>, is_reversed: bool) -> RowStream {
        self.store().select(offsets, is_reversed)
    }

    /// Reads whenever the client pauses, until the query ends.
    pub(super) async fn read_ahead(self: Arc<Self>) {
        loop {
            let requests = self.requests.load(Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
            while self.requests.load(Ordering::Relaxed) == requests && self.has_room().await {
                let known = self.store().end();
                // The client meets an error of the query when it gets there, and one of the disk only if it needs the disk.
                if !matches!(self.read_batch(known).await, Ok(true)) {
                    return;
                }
            }
        }
    }

    async fn has_room(&self) -> bool {
        let file = self.query.lock().await.file.upgrade();
        file.is_none_or(|file| file.bytes() < AHEAD_BYTES_MAX)
            && self.store().batch_count() < AHEAD_BATCHES_MAX
    }

    /// Reads the batch after the first `known` rows, unless the other reader has. Returns false if there is none.
    async fn read_batch(&self, known: u64) -> Result<bool, Error> {
        let mut guard = self.query.lock().await;
        let query = &mut *guard;
        if self.store().end() > known {
            return Ok(true);
        }
        let Some(rows) = query.rows.as_mut().map_err(|error| error.clone())? else {
            return Ok(false);
        };
        self.spill(&mut query.file).await.map_err(|error| match error.state.0 {
            DISK_FULL => Error::of(DISK_FULL, "the access node has no space for the rows of the cursor")
                .with_hint("Free disk space on the access node, or fetch fewer rows at once, without SCROLL and HOLD."),
            _ => error,
        })?;
        match AssertUnwindSafe(rows.try_next()).catch_unwind().await {
            Ok(Ok(Some(batch))) => self.store().push(batch),
            Ok(Ok(None)) => query.rows = Ok(None),
            Ok(Err(error)) => query.rows = Err(error.into()),
            Err(_) => query.rows = Err(Error::query_panicked()),
        }
        Ok(true)
    }

    /// Moves batches to the file until the others fit into memory.
    async fn spill(&self, current: &mut Weak<SpoolFile>) -> Result<(), Error> {
        loop {
            let Some((offset, batch)) = self.store().excess_batch() else { return Ok(()) };
            let file = match current.upgrade() {
                Some(file) => file,
                None => SpoolFile::create(&self.temp_files).await?,
            };
            *current = Arc::downgrade(&file);
            let piece = file.append_batch(batch).await?;
            self.store().note_spilled(offset, piece);
        }
    }

    fn store(&self) -> MutexGuard<'_, RowStore> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
