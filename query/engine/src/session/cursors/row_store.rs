//! The batches of a cursor's result, in memory or in a file.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
};
use datafusion::{
    common::utils::memory::get_record_batch_memory_size,
    execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation},
};
use futures::{StreamExt as _, stream};
use hypertide_runtime::Error;
use hypertide_write::spool::{RowStream, SpoolPiece};
use tokio::sync::OnceCell;

/// Memory for the batches of a cursor, without the newest one and the one that the client reads.
const MEMORY_BYTES_MAX: usize = 1 << 20;
/// Size of the passed rows up to which a cursor with neither SCROLL nor NO SCROLL can go back.
const PASSED_BYTES_MAX: usize = 4 << 20;

/// Consecutive batches of a result.
///
/// - No batch is empty, and those in the file precede those in memory.
/// - Batches are discarded only if `scrolls` is false.
pub(super) struct RowStore {
    batches: VecDeque<StoredBatch>,
    /// Offset of the next row.
    end: u64,
    /// Size of all batches so far.
    total_bytes: usize,
    scrolls: Option<bool>,
    memory: MemoryReservation,
    /// The offset and the rows of the batch in which the last fetch ended, so that small fetches decode it only once.
    decoded: (u64, Arc<OnceCell<RecordBatch>>),
}

struct StoredBatch {
    offsets: Range<u64>,
    /// Size of all earlier batches.
    bytes_before: usize,
    place: BatchPlace,
}

#[derive(Clone)]
enum BatchPlace {
    /// The rows, with their size in bytes.
    Memory(RecordBatch, usize),
    File(SpoolPiece),
}

/// The rows that a fetch takes from one batch.
struct BatchSlice {
    place: BatchPlace,
    decoded: Arc<OnceCell<RecordBatch>>,
    /// Offsets in the batch.
    rows: Range<u64>,
    is_reversed: bool,
}

impl RowStore {
    pub(super) fn new(end: u64, scrolls: Option<bool>, pool: &Arc<dyn MemoryPool>) -> Self {
        let memory = MemoryConsumer::new("the rows of a cursor").register(pool);
        Self {
            batches: VecDeque::new(),
            end,
            total_bytes: 0,
            scrolls,
            memory,
            decoded: (end, Arc::default()),
        }
    }

    pub(super) const fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn batch_count(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn can_scroll(&self) -> bool {
        self.scrolls != Some(false)
    }

    pub(super) fn push(&mut self, rows: RecordBatch) {
        let offsets = self.end..self.end + rows.num_rows() as u64;
        if offsets.is_empty() {
            return;
        }
        let bytes = get_record_batch_memory_size(&rows) + size_of::<StoredBatch>();
        self.end = offsets.end;
        self.memory.grow(bytes);
        let place = BatchPlace::Memory(rows, bytes);
        self.batches.push_back(StoredBatch { offsets, bytes_before: self.total_bytes, place });
        self.total_bytes += bytes;
    }

    /// Discards the batches before an offset, unless the cursor may return to them.
    pub(super) fn discard_before(&mut self, offset: u64) {
        let passed = self.index_of(offset);
        let passed_bytes =
            self.batches.get(passed).map_or(self.total_bytes, |batch| batch.bytes_before);
        if self.scrolls.unwrap_or(passed_bytes <= PASSED_BYTES_MAX) {
            return;
        }
        self.scrolls = Some(false);
        for batch in self.batches.drain(..passed) {
            self.memory.shrink(batch.place.memory_bytes());
        }
    }

    /// Returns the oldest batch in memory with its offset, if the batches take too much memory.
    pub(super) fn excess_batch(&self) -> Option<(u64, RecordBatch)> {
        let spilled =
            self.batches.partition_point(|batch| matches!(batch.place, BatchPlace::File(_)));
        let oldest = self.batches.get(spilled)?;
        let BatchPlace::Memory(rows, bytes) = &oldest.place else {
            unreachable!("it follows those in the file")
        };
        (self.memory.size() - bytes > MEMORY_BYTES_MAX)
            .then(|| (oldest.offsets.start, rows.clone()))
    }

    /// Frees the memory of the batch at this offset. The client may have passed it while it was written.
    pub(super) fn note_spilled(&mut self, offset: u64, piece: SpoolPiece) {
        let index = self.index_of(offset);
        if let Some(batch) =
            self.batches.get_mut(index).filter(|batch| batch.offsets.start == offset)
        {
            self.memory.shrink(batch.place.memory_bytes());
            batch.place = BatchPlace::File(piece);
        }
    }

    /// Returns the rows at these offsets, all of which must be stored.
    pub(super) fn select(&mut self, offsets: Range<u64>, is_reversed: bool) -> RowStream {
        if offsets.is_empty() {
            return stream::empty().boxed();
        }
        assert!(self.batches.front().is_some_and(|first| first.offsets.start <= offsets.start));
        let indexes = self.index_of(offsets.start)..=self.index_of(offsets.end - 1);
        let mut batches: Vec<_> = self.batches.range(indexes).collect();
        if is_reversed {
            batches.reverse();
        }
        let mut slices = Vec::with_capacity(batches.len());
        for StoredBatch { offsets: own, place, .. } in batches {
            if self.decoded.0 != own.start {
                self.decoded = (own.start, Arc::default());
            }
            let rows =
                offsets.start.saturating_sub(own.start)..offsets.end.min(own.end) - own.start;
            slices.push(BatchSlice {
                place: place.clone(),
                decoded: Arc::clone(&self.decoded.1),
                rows,
                is_reversed,
            });
        }
        stream::iter(slices).then(BatchSlice::read).boxed()
    }

    /// Returns the number of batches that end before the row at this offset.
    fn index_of(&self, offset: u64) -> usize {
        self.batches.partition_point(|batch| batch.offsets.end <= offset)
    }
}

impl BatchPlace {
    const fn memory_bytes(&self) -> usize {
        match self {
            Self::Memory(_, bytes) => *bytes,
            Self::File(_) => 0,
        }
    }
}

impl BatchSlice {
    async fn read(self) -> Result<RecordBatch, Error> {
        let Self { place, decoded, rows, is_reversed } = self;
        let batch = match place {
            BatchPlace::Memory(batch, _) => batch,
            BatchPlace::File(piece) => {
                decoded.get_or_try_init(|| piece.read_batch()).await?.clone()
            }
        };
        if is_reversed && batch.num_columns() > 0 {
            return Ok(take_record_batch(&batch, &UInt64Array::from_iter_values(rows.rev()))?);
        }
        Ok(batch.slice(rows.start as usize, (rows.end - rows.start) as usize))
    }
}
