//! Bounded LRU caches for what was read from segments. Names of segments are never reused, and a segment never changes, so
//! entries never need invalidation. Those of replaced segments are dropped all the same, or a small table that changes all the time
//! would fill every cache.
//!
//! - The cache of extents holds encoded bytes, not decoded blocks: the same memory holds many times the rows, and a hit still
//!   saves the lookup in the file, the copy and the checksum. Only the decoding remains.
//! - The cache of rows holds the few rows of a block that a scan for last values has chosen. Dashboards ask for the same ones
//!   again and again, and each would cost the decoding of a whole block for every column. It also holds the series of
//!   blocks without a key index.
//! - The cache of columns holds the decoded blocks in which an index has found rows, so that one row does not cost a block.
//! - The filter cache holds the blocks in which no row passed a predicate.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{Hash, Hasher},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::SchemaRef,
};
use bytes::Bytes;
use foldhash::HashSet;

use super::{indexes::SegmentIndexes, lock};
use crate::segment::SegmentKey;

/// A single entry may take at most the budget divided by this number.
const SHARE: usize = 8;
/// Indexes, and likewise the cache of columns, may take the memory for rows divided by this number.
const LOOKUP_SHARE: usize = 8;
/// Estimated memory overhead of an entry, in bytes.
const ENTRY_BYTES: usize = 128;
/// Least time between two sweeps, each of which visits all entries. Those of a replaced segment stay for one sweep, since its scans may
/// still add some.
const SWEEP_DELAY: Duration = Duration::from_secs(2);

/// Unique name of an extent: file, segment, number.
pub(crate) type ExtentName = ([u8; 16], u64, usize);

/// Unique name of a column's block: segment, block, position. The commit numbers follow the last column.
pub(crate) type ColumnName = (SegmentKey, usize, usize);

/// A decoded block of a column.
#[derive(Clone, Debug)]
pub(crate) struct CachedColumn {
    pub(crate) values: ArrayRef,
    /// True if a binary search finds its values, as those of a serial key.
    pub(crate) ascends: bool,
}

/// The caches of a store.
#[derive(Debug)]
pub(crate) struct StoreCaches {
    /// Verified extents.
    pub(crate) extents: LruCache<ExtentName, Bytes>,
    /// Decoded rows.
    pub(crate) rows: LruCache<RowsName, RecordBatch>,
    /// The filter cache.
    pub(crate) empty_blocks: LruCache<FilterName, ()>,
    /// Decoded blocks, in their stored type.
    pub(crate) columns: LruCache<ColumnName, CachedColumn>,
    pub(crate) indexes: SegmentIndexes,
    replaced: Mutex<ReplacedSegments>,
}

/// Segments whose entries are to be dropped.
#[derive(Debug, Default)]
struct ReplacedSegments {
    /// Those that were replaced since the last sweep.
    recent: HashSet<SegmentKey>,
    /// Those for the next sweep.
    due: HashSet<SegmentKey>,
    swept: Option<Instant>,
}

impl StoreCaches {
    /// Creates caches with `extent_bytes` for extents, half as much for rows, and an eighth for the filter cache. Indexes and
    /// columns get a share of `memory_bytes`.
    pub(crate) fn new(extent_bytes: usize, memory_bytes: usize) -> Self {
        Self {
            extents: LruCache::new(extent_bytes),
            rows: LruCache::new(extent_bytes / 2),
            empty_blocks: LruCache::new(extent_bytes / 8),
            columns: LruCache::new(memory_bytes / LOOKUP_SHARE),
            indexes: SegmentIndexes::new(memory_bytes / LOOKUP_SHARE),
            replaced: Mutex::default(),
        }
    }

    /// Records segments that new scans no longer read.
    pub(crate) fn retire(&self, segments: impl Iterator<Item = SegmentKey>) {
        lock(&self.replaced).recent.extend(segments);
    }

    /// Drops idle indexes, and the entries of the segments that were retired some time ago.
    pub(crate) fn evict(&self, now: Instant) {
        let gone = lock(&self.replaced).take_due(now);
        self.indexes.evict(now, &gone);
        if gone.is_empty() {
            return;
        }
        self.extents.retain(|&(file, segment, _)| !gone.contains(&SegmentKey { file, segment }));
        self.rows.retain(|name| !gone.contains(&name.segment));
        self.empty_blocks.retain(|name| !gone.contains(&name.segment));
        self.columns.retain(|(segment, ..)| !gone.contains(segment));
    }
}

impl ReplacedSegments {
    fn take_due(&mut self, now: Instant) -> HashSet<SegmentKey> {
        if self.swept.is_some_and(|swept| now < swept + SWEEP_DELAY) {
            return HashSet::default();
        }
        self.swept = Some(now);
        std::mem::replace(&mut self.due, std::mem::take(&mut self.recent))
    }
}

/// Unique name of some rows of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RowsName {
    pub(crate) segment: SegmentKey,
    pub(crate) block: usize,
    /// Positions in the block; none for its distinct rows.
    pub(crate) rows: Vec<usize>,
    /// The requested columns, with the values for rows that lack one.
    pub(crate) columns: SchemaRef,
}

impl Hash for RowsName {
    /// Omits the columns: hashing them takes longer than the rest of a lookup.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.segment, self.block, &self.rows).hash(state);
    }
}

impl RowsName {
    /// Returns the approximate memory of this name and its rows in a cache, in bytes.
    pub(crate) fn memory_bytes(&self, rows: &RecordBatch) -> usize {
        let columns = rows.get_array_memory_size() + rows.num_columns() * ENTRY_BYTES;
        columns + 2 * size_of_val(&*self.rows)
    }
}

/// Unique name of the rows of a block that pass a predicate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FilterName {
    pub(crate) segment: SegmentKey,
    pub(crate) block: usize,
    /// The encoded terms. A hash would be smaller, but a client could craft a collision that hides rows from others.
    pub(crate) terms: Vec<Arc<[u8]>>,
}

impl FilterName {
    /// Returns the size of the encoded terms, in bytes.
    pub(crate) fn terms_bytes(&self) -> usize {
        self.terms.iter().map(|term| term.len()).sum()
    }

    /// Returns the approximate memory of this name in a cache, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.terms_bytes() + 2 * (size_of::<Self>() + size_of_val(&*self.terms))
    }
}

/// Counters of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Entries found in the cache.
    pub hits: u64,
    /// Entries that had to be read from their source.
    pub misses: u64,
    /// Size of the entries, in bytes.
    pub bytes: usize,
}

#[derive(Debug)]
struct CacheEntry<V> {
    value: V,
    bytes: usize,
    /// Time of the last use, by the clock of the cache.
    used: u64,
    /// Its key in the order: an earlier use.
    placed: u64,
}

#[derive(Debug)]
struct CacheState<K, V> {
    entries: HashMap<K, CacheEntry<V>>,
    /// Names in order of use. A hit does not move its name, which costs more than the rest of it; an eviction does.
    order: BTreeMap<u64, K>,
    clock: u64,
    stats: CacheStats,
}

/// Values in memory; the least recently used are dropped first.
#[derive(Debug)]
pub struct LruCache<K, V> {
    limit: usize,
    state: Mutex<CacheState<K, V>>,
}

impl<K: Clone + Eq + Hash, V: Clone> LruCache<K, V> {
    /// Creates a cache of at most `limit` bytes.
    pub fn new(limit: usize) -> Self {
        let (entries, order) = Default::default();
        Self {
            limit,
            state: Mutex::new(CacheState {
                entries,
                order,
                clock: 0,
                stats: CacheStats::default(),
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CacheState<K, V>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a value, and counts that as a use.
    pub fn get(&self, name: &K) -> Option<V> {
        let mut state = self.lock();
        state.clock += 1;
        let CacheState { entries, clock, stats, .. } = &mut *state;
        let Some(CacheEntry { value, used, .. }) = entries.get_mut(name) else {
            stats.misses += 1;
            return None;
        };
        stats.hits += 1;
        *used = *clock;
        Some(value.clone())
    }

    /// Adds a value that takes about `bytes` of memory, unless it is too large for the budget.
    pub fn put(&self, name: K, value: V, bytes: usize) {
        let bytes = bytes + ENTRY_BYTES;
        if bytes > self.limit / SHARE {
            return;
        }
        let mut state = self.lock();
        state.clock += 1;
        let CacheState { entries, order, clock, stats } = &mut *state;
        let entry = CacheEntry { value, bytes, used: *clock, placed: *clock };
        if let Some(old) = entries.insert(name.clone(), entry) {
            order.remove(&old.placed);
            stats.bytes -= old.bytes;
        }
        order.insert(*clock, name);
        stats.bytes += bytes;
        while stats.bytes > self.limit
            && let Some((_, oldest)) = order.pop_first()
        {
            let entry = entries.get_mut(&oldest).expect("the order lists only entries");
            if entry.placed < entry.used {
                entry.placed = entry.used;
                order.insert(entry.placed, oldest);
            } else {
                stats.bytes -= entry.bytes;
                entries.remove(&oldest);
            }
        }
    }

    pub(crate) fn remove(&self, name: &K) {
        let mut state = self.lock();
        if let Some(entry) = state.entries.remove(name) {
            state.order.remove(&entry.placed);
            state.stats.bytes -= entry.bytes;
        }
    }

    /// Drops the entries whose names fail a test.
    fn retain(&self, stays: impl Fn(&K) -> bool) {
        let mut state = self.lock();
        let CacheState { entries, order, stats, .. } = &mut *state;
        let dropped: Vec<_> = entries.extract_if(|name, _| !stays(name)).collect();
        for (_, entry) in &dropped {
            order.remove(&entry.placed);
            stats.bytes -= entry.bytes;
        }
        // Scans need not wait while the values are freed.
        drop(state);
    }

    /// Returns its counters.
    pub fn stats(&self) -> CacheStats {
        self.lock().stats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> ExtentName {
        ([7; 16], 1, number)
    }

    #[test]
    fn the_least_recently_used_go_and_the_budget_holds() {
        let cache = LruCache::new(8 * (1000 + ENTRY_BYTES));
        for number in 0..8 {
            cache.put(name(number), number, 1000);
        }
        assert!(cache.get(&name(0)).is_some());
        cache.put(name(8), 8, 1000);
        assert_eq!(cache.get(&name(1)), None);
        assert_eq!(cache.get(&name(0)), Some(0));
        let stats = cache.stats();
        assert_eq!((stats.hits, stats.misses), (2, 1));
        assert_eq!(stats.bytes, 8 * (1000 + ENTRY_BYTES));
        cache.put(name(0), 9, 10);
        assert_eq!(cache.stats().bytes, 7 * (1000 + ENTRY_BYTES) + 10 + ENTRY_BYTES);
        cache.put(name(9), 0, 2000);
        assert_eq!(cache.get(&name(9)), None);
        let state = cache.lock();
        assert_eq!(state.order.len(), state.entries.len());
    }
}
