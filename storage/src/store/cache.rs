//! Bounded LRU caches for what was read from segments. Names of segments are never reused, and a segment never changes, so
//! entries never need invalidation.
//!
//! - The cache of extents holds encoded bytes, not decoded blocks: the same memory holds many times the rows, and a hit still
//!   saves the lookup in the file, the copy and the checksum. Only the decoding remains.
//! - The cache of rows holds the few rows of a block that a scan for last values has chosen. Dashboards ask for the same ones
//!   again and again, and each would cost the decoding of a whole block for every column.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    sync::{Mutex, MutexGuard, PoisonError},
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use bytes::Bytes;

use crate::segment::SegmentKey;

/// A single entry may take at most the budget divided by this number.
const SHARE: usize = 8;
/// Estimated memory overhead of an entry, in bytes.
const ENTRY_BYTES: usize = 128;

/// Unique name of an extent: file, segment, number.
pub(crate) type ExtentName = ([u8; 16], u64, usize);

/// Verified extents.
pub(crate) type ExtentCache = LruCache<ExtentName, Bytes>;
/// Decoded rows.
pub(crate) type RowCache = LruCache<RowsName, RecordBatch>;

/// Unique name of some rows of a block.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RowsName {
    pub(crate) segment: SegmentKey,
    pub(crate) block: usize,
    /// Positions in the block.
    pub(crate) rows: Vec<usize>,
    /// The requested columns, with the values for rows that lack one.
    pub(crate) columns: SchemaRef,
}

/// A value that a cache can hold. Cloning it is cheap.
pub(crate) trait Cached: Clone {
    /// Returns the approximate memory of an entry with this value, in bytes.
    fn entry_bytes(&self) -> usize;
}

impl Cached for Bytes {
    fn entry_bytes(&self) -> usize {
        self.len() + ENTRY_BYTES
    }
}

impl Cached for RecordBatch {
    fn entry_bytes(&self) -> usize {
        let positions = 2 * self.num_rows() * size_of::<usize>();
        self.get_array_memory_size() + positions + (1 + self.num_columns()) * ENTRY_BYTES
    }
}

/// Counters of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Entries found in the cache.
    pub hits: u64,
    /// Entries that had to be read from a file.
    pub misses: u64,
    /// Size of the entries, in bytes.
    pub bytes: usize,
}

#[derive(Debug)]
struct State<K, V> {
    entries: HashMap<K, (V, u64)>,
    /// Names in order of last use.
    order: BTreeMap<u64, K>,
    clock: u64,
    stats: CacheStats,
}

/// Values in memory; the least recently used are dropped first.
#[derive(Debug)]
pub(crate) struct LruCache<K, V> {
    limit: usize,
    state: Mutex<State<K, V>>,
}

impl<K: Clone + Eq + Hash, V: Cached> LruCache<K, V> {
    /// Creates a cache of at most `limit` bytes.
    pub(crate) fn new(limit: usize) -> Self {
        let (entries, order) = Default::default();
        Self {
            limit,
            state: Mutex::new(State { entries, order, clock: 0, stats: CacheStats::default() }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<K, V>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, name: &K) -> Option<V> {
        let mut state = self.lock();
        state.clock += 1;
        let State { entries, order, clock, stats } = &mut *state;
        let Some((value, used)) = entries.get_mut(name) else {
            stats.misses += 1;
            return None;
        };
        stats.hits += 1;
        let name = order.remove(used).expect("every entry has a place in the order");
        order.insert(*clock, name);
        *used = *clock;
        Some(value.clone())
    }

    /// Adds a value, unless it is too large for the budget.
    pub(crate) fn put(&self, name: K, value: &V) {
        if value.entry_bytes() > self.limit / SHARE {
            return;
        }
        let mut state = self.lock();
        state.clock += 1;
        let State { entries, order, clock, stats } = &mut *state;
        if let Some((old, used)) = entries.insert(name.clone(), (value.clone(), *clock)) {
            order.remove(&used);
            stats.bytes -= old.entry_bytes();
        }
        order.insert(*clock, name);
        stats.bytes += value.entry_bytes();
        while stats.bytes > self.limit
            && let Some((_, oldest)) = order.pop_first()
        {
            if let Some((gone, _)) = entries.remove(&oldest) {
                stats.bytes -= gone.entry_bytes();
            }
        }
    }

    pub(crate) fn stats(&self) -> CacheStats {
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
        let cache = ExtentCache::new(8 * (1000 + ENTRY_BYTES));
        for number in 0..8 {
            cache.put(name(number), &Bytes::from(vec![number as u8; 1000]));
        }
        assert!(cache.get(&name(0)).is_some());
        cache.put(name(8), &Bytes::from(vec![8; 1000]));
        assert_eq!(cache.get(&name(1)), None);
        assert_eq!(cache.get(&name(0)), Some(Bytes::from(vec![0; 1000])));
        let stats = cache.stats();
        assert_eq!((stats.hits, stats.misses), (2, 1));
        assert_eq!(stats.bytes, 8 * (1000 + ENTRY_BYTES));
        cache.put(name(0), &Bytes::from(vec![9; 10]));
        assert_eq!(cache.stats().bytes, 7 * (1000 + ENTRY_BYTES) + 10 + ENTRY_BYTES);
        cache.put(name(9), &Bytes::from(vec![0; 2000]));
        assert_eq!(cache.get(&name(9)), None);
        let state = cache.lock();
        assert_eq!(state.order.len(), state.entries.len());
    }
}
