//! The [indexes](ValueIndex) of the segments of a store: builds them, and keeps them within a budget.
//!
//! An index is derived from the verified blocks of its segment, and is never stored. So it cannot be stale or damaged on disk. It
//! has all stored rows, whether visible or deleted, and serves every snapshot.
//!
//! A build costs several scans, so it waits for the second use. An index that is in use is never displaced: a table whose indexes do
//! not fit is partly scanned, instead of being indexed again and again. Eviction visits each index in every round of flushes.

mod tuple_order;

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, Mutex, Weak},
    time::{Duration, Instant},
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::DataType,
};
use bytes::Bytes;
use foldhash::HashSet;
use hypertide_proto::{ids::ChunkId, wire::storage::IndexSize};

pub use self::tuple_order::TupleOrder;
use super::{block_reader::BlockReader, file::ChunkFile, lock};
use crate::{
    Error,
    segment::{Segment, SegmentKey, ValueIndex, ValueIndexBuilder},
};

/// The use at which an index is built, and the factor by which that number grows if the build fails or finds no room.
const FIRST_BUILD_USE: u64 = 2;
const RETRY_FACTOR: u64 = 8;
/// Time after which a build is given up, since its scan cannot be cancelled meanwhile.
const BUILD_TIME_MAX: Duration = Duration::from_secs(5);
/// Number of rows whose keys are computed at once. A key may need much time and memory for each.
const COMPUTED_ROWS: usize = 256;
/// Time after which an unused index makes room for another one.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Number of slots beyond which no further one is made. It bounds the work of an eviction.
const SLOTS_MAX: usize = 1 << 16;
/// Estimated memory of a slot without its index and name, in bytes.
const SLOT_BYTES: usize = 256;

type KeyFunction = dyn Fn(Vec<ArrayRef>) -> Result<ArrayRef, Error> + Send + Sync;

/// The value by which rows are indexed: a column, or a function of columns.
#[derive(Clone)]
pub struct IndexKey {
    name: KeyName,
    compute: Arc<KeyFunction>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct KeyName {
    columns: Vec<String>,
    /// Empty for a plain column.
    definition: Bytes,
    /// True if texts are indexed by their order instead of their hash.
    sorts_texts: bool,
    /// For a [`TupleOrder`], the key under which its size is reported.
    first_part: Option<Arc<Self>>,
}

impl IndexKey {
    /// Creates the key of a column.
    #[must_use]
    pub fn of_column(name: &str) -> Self {
        Self::computed(vec![name.to_owned()], Bytes::new(), |mut arrays| Ok(arrays.remove(0)))
    }

    /// Creates a key that `compute` derives from these columns. Keys with the same `definition` must give the same values.
    pub fn computed(
        columns: Vec<String>,
        definition: Bytes,
        compute: impl Fn(Vec<ArrayRef>) -> Result<ArrayRef, Error> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: KeyName { columns, definition, sorts_texts: false, first_part: None },
            compute: Arc::new(compute),
        }
    }

    /// Returns the key of an index that finds ranges of texts.
    pub(crate) fn sorting_texts(&self) -> Self {
        Self { name: KeyName { sorts_texts: true, ..self.name.clone() }, ..self.clone() }
    }

    /// Returns the key of an index that has values of this type in their order.
    #[must_use]
    pub fn for_order_of(self, values: &DataType) -> Self {
        if matches!(values, DataType::Utf8 | DataType::Binary) {
            self.sorting_texts()
        } else {
            self
        }
    }

    /// Computes the key of rows that have its columns.
    pub fn evaluate(&self, rows: &RecordBatch) -> Result<ArrayRef, Error> {
        let columns = self.name.columns.iter().map(|name| {
            let values = rows.column_by_name(name).cloned();
            values.ok_or_else(|| Error::Invalid(format!("the rows of a key lack column {name}")))
        });
        (self.compute)(columns.collect::<Result<_, _>>()?)
    }

    pub(crate) const fn sorts_texts(&self) -> bool {
        self.name.sorts_texts
    }

    /// Returns the column that is the key; `None` for a computed key.
    pub(crate) fn column(&self) -> Option<&str> {
        self.name.columns.first().filter(|_| self.name.definition.is_empty()).map(String::as_str)
    }
}

impl fmt::Debug for IndexKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IndexKey").field("columns", &self.name.columns).finish_non_exhaustive()
    }
}

/// The indexes of a store.
#[derive(Debug)]
pub(crate) struct SegmentIndexes {
    bytes_max: usize,
    state: Mutex<IndexSlots>,
}

#[derive(Debug, Default)]
struct IndexSlots {
    slots: HashMap<(SegmentKey, KeyName), IndexSlot>,
    /// Sum of the bytes of the slots.
    bytes: usize,
    /// True if there was no room for a slot or an index since the last eviction.
    is_full: bool,
}

#[derive(Debug)]
struct IndexSlot {
    segment: Weak<Segment>,
    /// The index, and the chunk of its segment.
    index: Option<(Arc<ValueIndex>, ChunkId)>,
    /// Memory of the slot. That of its index counts from the start of the build.
    bytes: usize,
    uses: u64,
    /// The use at which the next build starts.
    build_use: u64,
    last_use: Instant,
}

/// The state of the index of one segment.
pub(crate) enum IndexState {
    Built(Arc<ValueIndex>),
    /// The caller must call [`SegmentIndexes::build`].
    Due,
    Missing,
}

impl SegmentIndexes {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, state: Mutex::default() }
    }

    /// Counts a use of an index, and returns its state. It is due only if the caller `may_build`.
    pub(crate) fn use_index(
        &self,
        segment: &Arc<Segment>,
        key: &IndexKey,
        may_build: bool,
    ) -> IndexState {
        let mut state = lock(&self.state);
        let IndexSlots { slots, bytes, is_full } = &mut *state;
        let name = (segment.key(), key.name.clone());
        let slot_bytes = SLOT_BYTES + key.name.definition.len();
        let has_room = slots.len() < SLOTS_MAX && *bytes + slot_bytes <= self.bytes_max;
        if !has_room && !slots.contains_key(&name) {
            *is_full = true;
            return IndexState::Missing;
        }
        let slot = slots.entry(name).or_insert_with(|| {
            *bytes += slot_bytes;
            IndexSlot::new(segment, slot_bytes)
        });
        slot.segment = Arc::downgrade(segment);
        slot.uses += 1;
        slot.last_use = Instant::now();
        if let Some((index, _)) = &slot.index {
            return IndexState::Built(Arc::clone(index));
        }
        if !may_build || slot.uses < slot.build_use || slot.bytes > slot_bytes {
            return IndexState::Missing;
        }
        slot.build_use = slot.uses.saturating_mul(RETRY_FACTOR);
        if *bytes + index_bytes(segment, key) > self.bytes_max {
            *is_full = true;
            return IndexState::Missing;
        }
        *bytes += index_bytes(segment, key);
        slot.bytes += index_bytes(segment, key);
        IndexState::Due
    }

    /// Builds an index that is due. Without one the segment is scanned, which reports any error that concerns its rows.
    pub(crate) fn build(
        &self,
        file: &ChunkFile,
        chunk: ChunkId,
        segment: &Segment,
        key: &IndexKey,
    ) -> Option<Arc<ValueIndex>> {
        let index = match read_index(BlockReader::of(file, chunk), segment, key) {
            Ok(index) => index.map(Arc::new),
            Err(error) => {
                tracing::debug!(%chunk, ?key, %error, "cannot index a segment");
                None
            }
        };
        let mut state = lock(&self.state);
        let IndexSlots { slots, bytes, .. } = &mut *state;
        // An eviction may have replaced the slot by one that has no room for the index.
        if let Some(slot) = slots.get_mut(&(segment.key(), key.name.clone()))
            && slot.bytes == SLOT_BYTES + key.name.definition.len() + index_bytes(segment, key)
            && slot.index.is_none()
        {
            slot.index = index.clone().map(|index| (index, chunk));
            if index.is_none() {
                slot.bytes -= index_bytes(segment, key);
                *bytes -= index_bytes(segment, key);
            }
        }
        index
    }

    /// Drops the indexes that are idle and whose segment is not in memory. If others need room, one of the two suffices.
    /// Also drops those of the `replaced` segments.
    ///
    /// A segment also leaves the memory when its file is closed, as by the scrub, and returns with the next scan.
    pub(crate) fn evict(&self, now: Instant, replaced: &HashSet<SegmentKey>) {
        let mut state = lock(&self.state);
        let is_full = std::mem::take(&mut state.is_full);
        let is_idle = |slot: &IndexSlot| now.saturating_duration_since(slot.last_use) > IDLE_MAX;
        state.slots.retain(|(key, _), slot| {
            match (slot.segment.strong_count() > 0, is_idle(slot)) {
                _ if replaced.contains(key) => false,
                (true, false) => true,
                (false, true) => false,
                (true, true) | (false, false) => !is_full,
            }
        });
        let bytes = state.slots.values().map(|slot| slot.bytes).sum();
        if bytes < state.bytes && is_full {
            // Those that were refused need not wait for their next turn.
            state.slots.values_mut().for_each(|slot| slot.build_use = FIRST_BUILD_USE);
        }
        state.bytes = bytes;
    }

    /// Returns the memory of all indexes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        lock(&self.state).bytes
    }

    /// Returns the memory of the built indexes of each chunk.
    pub(crate) fn sizes(&self) -> BTreeMap<ChunkId, Vec<IndexSize>> {
        let state = lock(&self.state);
        let mut sums: BTreeMap<_, u64> = BTreeMap::new();
        for ((_, name), slot) in &state.slots {
            if let Some((_, chunk)) = slot.index {
                let name = name.first_part.as_deref().unwrap_or(name);
                *sums.entry((chunk, &name.columns, !name.definition.is_empty())).or_default() +=
                    slot.bytes as u64;
            }
        }
        let mut sizes: BTreeMap<ChunkId, Vec<IndexSize>> = BTreeMap::new();
        for ((chunk, columns, is_computed), bytes) in sums {
            sizes.entry(chunk).or_default().push(IndexSize {
                columns: columns.clone(),
                is_computed,
                bytes,
            });
        }
        sizes
    }
}

impl IndexSlot {
    fn new(segment: &Arc<Segment>, bytes: usize) -> Self {
        Self {
            segment: Arc::downgrade(segment),
            index: None,
            bytes,
            uses: 0,
            build_use: FIRST_BUILD_USE,
            last_use: Instant::now(),
        }
    }
}

fn index_bytes(segment: &Segment, key: &IndexKey) -> usize {
    segment.rows() as usize * ValueIndex::row_bytes(key.name.sorts_texts)
}

/// Reads the keys of all rows. Returns `None` if the segment lacks a column, or if the keys have a type that cannot be indexed.
fn read_index(
    mut reader: BlockReader<'_>,
    segment: &Segment,
    key: &IndexKey,
) -> Result<Option<ValueIndex>, Error> {
    let positions = key.name.columns.iter().map(|name| segment.schema().index_of(name).ok());
    let Some(positions) = positions.collect::<Option<Vec<usize>>>() else { return Ok(None) };
    let mut builder = ValueIndexBuilder::new(key.name.sorts_texts);
    let deadline = Instant::now() + BUILD_TIME_MAX;
    for block in 0..segment.block_count() {
        let columns = positions.iter().map(|position| reader.column(segment, block, *position));
        let columns: Vec<ArrayRef> = columns.collect::<Result<_, _>>()?;
        let rows = segment.block_rows(block).count();
        for start in (0..rows).step_by(COMPUTED_ROWS) {
            if Instant::now() > deadline {
                return Err(Error::Overloaded("its keys take too long".to_owned()));
            }
            let count = COMPUTED_ROWS.min(rows - start);
            let keys = (key.compute)(columns.iter().map(|all| all.slice(start, count)).collect())?;
            if builder.add(&keys).is_none() {
                return Ok(None);
            }
        }
    }
    Ok(builder.finish())
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, RecordBatch};

    use super::*;
    use crate::segment::encode;

    /// Returns a new copy of the same segment, as opening its file does.
    fn open_segment() -> Arc<Segment> {
        let values: ArrayRef = Arc::new(Int64Array::from(vec![1]));
        let rows = RecordBatch::try_from_iter([("k", values)]).unwrap();
        let key = SegmentKey { file: [7; 16], segment: 1 };
        Arc::new(Segment::open(key, &encode(key, &rows, &[1]).unwrap().header).unwrap())
    }

    #[test]
    fn a_slot_outlives_the_closing_of_its_file_until_it_is_idle() {
        let (indexes, key) = (SegmentIndexes::new(1 << 20), IndexKey::of_column("k"));
        assert!(matches!(indexes.use_index(&open_segment(), &key, true), IndexState::Missing));
        indexes.evict(Instant::now(), &HashSet::default());
        let segment = open_segment();
        assert!(matches!(indexes.use_index(&segment, &key, true), IndexState::Due));
        let later = Instant::now() + 2 * IDLE_MAX;
        indexes.evict(later, &HashSet::default());
        assert!(indexes.bytes() > 0);
        drop(segment);
        indexes.evict(later, &HashSet::default());
        assert_eq!(indexes.bytes(), 0);
    }

    #[test]
    fn the_slot_of_a_replaced_segment_is_dropped_at_once() {
        let (indexes, segment) = (SegmentIndexes::new(1 << 20), open_segment());
        indexes.use_index(&segment, &IndexKey::of_column("k"), true);
        assert!(indexes.bytes() > 0);
        indexes.evict(Instant::now(), &[segment.key()].into_iter().collect());
        assert_eq!(indexes.bytes(), 0);
    }
}
