//! The query of a cursor, and the rows that it has returned.
//!
//! A query that stands still keeps memory on all its nodes, and old versions of rows. So when the client pauses, a task moves
//! the rest of the result to disk, which ends the query.

use std::{
    ops::Range,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
};
use datafusion::execution::{SendableRecordBatchStream, memory_pool::MemoryPool};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use hypertide_runtime::{Error, statistics::temp_files::TempFiles};
use hypertide_write::{
    kept_rows::{KeptBatch, KeptRows, SMALL_LIST_BYTES},
    spool::{DISK_FULL, RowStream},
};
use tokio::sync::{Mutex, OnceCell};

use crate::Engine;

/// Time without a fetch after which the query goes on by itself.
const PAUSE: Duration = Duration::from_secs(2);
/// Size of the file, and number of stored batches, at which the query waits for its client instead.
const AHEAD_BYTES_MAX: u64 = 1 << 30;
const AHEAD_BATCHES_MAX: usize = 1 << 16;

/// Size of the passed rows up to which a cursor with neither SCROLL nor NO SCROLL can go back.
const PASSED_BYTES_MAX: usize = 4 << 20;

/// The result of a cursor. Its readers can be dropped at any time without losing a row.
pub(super) struct CursorRows {
    /// Held while a batch is computed. A fetch of stored rows does not wait for it.
    query: Mutex<CursorQuery>,
    store: Mutex<StoredRows>,
    /// Number of the rows that the client received before the first stored one.
    skipped: u64,
    /// Number of requests of the client, by which the task notices a pause.
    requests: AtomicU64,
    pool: Arc<dyn MemoryPool>,
    temp_files: Arc<TempFiles>,
}

struct CursorQuery {
    /// `None` after the last row.
    rows: Result<Option<SendableRecordBatchStream>, Error>,
    /// A batch that waits for the lock of the store.
    computed: Option<RecordBatch>,
}

struct StoredRows {
    kept: KeptRows,
    /// Rows are discarded only if this is false.
    scrolls: Option<bool>,
    /// The offsets and the rows of the batch in which the last fetch ended, so that small fetches decode it only once.
    decoded: (Range<usize>, Arc<OnceCell<RecordBatch>>),
}

impl CursorRows {
    /// Takes a query whose next row has this offset. `scrolls` is the option of DECLARE.
    pub(super) fn new(
        rows: SendableRecordBatchStream,
        offset: u64,
        scrolls: Option<bool>,
        engine: &Engine,
    ) -> Arc<Self> {
        let store = StoredRows { kept: KeptRows::default(), scrolls, decoded: Default::default() };
        Arc::new(Self {
            query: CursorQuery { rows: Ok(Some(rows)), computed: None }.into(),
            store: store.into(),
            skipped: offset,
            requests: AtomicU64::new(0),
            pool: Arc::clone(&engine.runtime.memory_pool),
            temp_files: Arc::clone(&engine.temp_files),
        })
    }

    /// Reads until the result has `count` rows or ends, and returns the number of rows so far. Unless the cursor scrolls, the
    /// rows before the offset `kept_from` are discarded.
    pub(super) async fn read_to(&self, count: u64, kept_from: u64) -> Result<u64, Error> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let kept_from = kept_from.saturating_sub(self.skipped) as usize;
        loop {
            let mut store = self.store.lock().await;
            if !store.scrolls.unwrap_or(store.kept.bytes_before(kept_from) <= PASSED_BYTES_MAX) {
                store.scrolls = Some(false);
                store.kept.discard_before(kept_from);
            }
            let stored = store.kept.count();
            drop(store);
            let known = self.skipped + stored as u64;
            if known >= count || !self.read_batch(stored).await? {
                return Ok(known);
            }
        }
    }

    pub(super) async fn can_scroll(&self) -> bool {
        self.store.lock().await.scrolls != Some(false)
    }

    /// Returns rows that [`Self::read_to`] has read and kept.
    pub(super) async fn select(&self, offsets: Range<u64>, is_reversed: bool) -> RowStream {
        if offsets.is_empty() {
            return stream::empty().boxed();
        }
        let [start, end] = [offsets.start, offsets.end].map(|at| (at - self.skipped) as usize);
        let StoredRows { kept, decoded, .. } = &mut *self.store.lock().await;
        let mut batches: Vec<_> =
            kept.batches_from(start).take_while(|batch| batch.offsets.start < end).collect();
        assert!(batches.first().is_some_and(|first| first.offsets.start <= start));
        if is_reversed {
            batches.reverse();
        }
        let mut slices = Vec::with_capacity(batches.len());
        for batch in batches {
            let own = &batch.offsets;
            if decoded.0 != *own {
                *decoded = (own.clone(), Arc::default());
            }
            let rows = start.saturating_sub(own.start)..end.min(own.end) - own.start;
            slices.push(read_slice(batch.clone(), Arc::clone(&decoded.1), rows, is_reversed));
        }
        stream::iter(slices).then(std::convert::identity).boxed()
    }

    /// Reads whenever the client pauses, until the query ends.
    pub(super) async fn read_ahead(self: Arc<Self>) {
        loop {
            let requests = self.requests.load(Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
            while self.requests.load(Ordering::Relaxed) == requests
                && let Some(stored) = self.count_if_room().await
            {
                // The client meets an error of the query when it gets there, and one of the disk only if it needs the disk.
                if !matches!(self.read_batch(stored).await, Ok(true)) {
                    return;
                }
            }
        }
    }

    /// Returns the number of stored rows, unless the query must wait for its client.
    async fn count_if_room(&self) -> Option<usize> {
        let kept = &self.store.lock().await.kept;
        let has_room = kept.file().is_none_or(|file| file.bytes() < AHEAD_BYTES_MAX)
            && kept.batches_from(0).len() < AHEAD_BATCHES_MAX;
        has_room.then(|| kept.count())
    }

    /// Computes or stores the batch after the first `stored` rows, unless the other reader has. Returns false if there is none.
    async fn read_batch(&self, stored: usize) -> Result<bool, Error> {
        let query = &mut *self.query.lock().await;
        let mut store = self.store.lock().await;
        if let Some(batch) = query.computed.take() {
            store.kept.push_in_memory(&self.pool, batch);
        }
        if store.kept.count() > stored {
            return Ok(true);
        }
        let Some(rows) = query.rows.as_mut().map_err(|error| error.clone())? else {
            return Ok(false);
        };
        if store.kept.waiting_bytes() > SMALL_LIST_BYTES {
            store.kept.spill(&self.temp_files).await.map_err(|error| match error.state.0 {
                DISK_FULL => Error::of(DISK_FULL, "the access node has no space for the rows of the cursor")
                    .with_hint("Free disk space on the access node, or fetch fewer rows at once, without SCROLL and HOLD."),
                _ => error,
            })?;
        }
        drop(store);
        match AssertUnwindSafe(rows.try_next()).catch_unwind().await {
            Ok(Ok(Some(batch))) => query.computed = Some(batch),
            Ok(Ok(None)) => query.rows = Ok(None),
            Ok(Err(error)) => query.rows = Err(error.into()),
            Err(_) => query.rows = Err(Error::query_panicked()),
        }
        Ok(true)
    }
}

/// Reads the rows at these positions of a batch.
async fn read_slice(
    batch: KeptBatch,
    decoded: Arc<OnceCell<RecordBatch>>,
    rows: Range<usize>,
    is_reversed: bool,
) -> Result<RecordBatch, Error> {
    let batch = decoded.get_or_try_init(|| batch.read()).await?;
    if is_reversed && batch.num_columns() > 0 {
        let positions = UInt64Array::from_iter_values(rows.rev().map(|at| at as u64));
        return Ok(take_record_batch(batch, &positions)?);
    }
    Ok(batch.slice(rows.start, rows.len()))
}
