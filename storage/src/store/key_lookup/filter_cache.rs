//! The key filters of the chunks that are being written: loads and evicts them.
//!
//! A load reads many rows, which one late row in a large chunk does not justify. So lookups that a better filter would have
//! served earn credit, and a load may read only as many rows as they have earned. Eviction visits each filter in every round
//! of flushes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::Ordering},
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;

use super::{
    KeyLookup,
    key_filter::{FilterState, KeyFilter},
    row_key::RowKey,
};
use crate::{
    ChunkStore, Error,
    store::{lock, memory::Memory},
};

/// Time after which an unused filter is dropped.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// Credit of a lookup, and of each of its doubtful keys, in rows.
const LOOKUP_CREDIT_ROWS: u64 = 16_384;
const KEY_CREDIT_ROWS: u64 = 256;
/// Greatest number of rows that a filter reads at once, while other lookups in the chunk wait.
const SCAN_ROWS_MAX: u64 = 8 << 20;

/// The key filters of a store.
#[derive(Debug)]
pub(crate) struct KeyFilters {
    /// The slot of each chunk, with its last use.
    slots: Mutex<BTreeMap<ChunkId, (SharedSlot, Instant)>>,
    /// Sums the memory of the filters.
    pub(super) memory: Arc<Memory>,
}

type SharedSlot = Arc<Mutex<FilterSlot>>;

#[derive(Debug, Default)]
struct FilterSlot {
    filter: Option<KeyFilter>,
    credit_rows: u64,
    /// Credit at which the next load starts. It doubles with each load that was too costly.
    price_rows: u64,
}

impl Default for KeyFilters {
    fn default() -> Self {
        Self { slots: Mutex::default(), memory: Memory::new(usize::MAX) }
    }
}

impl KeyFilters {
    /// Clears the keys of a lookup that certainly have no row.
    pub(super) fn clear_absent(
        &self,
        store: &ChunkStore,
        lookup: &KeyLookup,
        keys: &mut [Option<RowKey>],
    ) -> Result<(), Error> {
        if store.inner.renewed.load(Ordering::Acquire) {
            return Ok(());
        }
        let slot = self.use_slot(lookup.chunk);
        let mut slot = lock(&slot);
        // An error leaves the slot without its filter.
        if let Some(mut filter) = slot.filter.take().filter(|filter| filter.has_columns_of(lookup))
        {
            match filter.follow_replica(store, lookup, SCAN_ROWS_MAX)? {
                FilterState::Complete => slot.filter.insert(filter).clear_absent(keys),
                FilterState::Incomplete => {
                    slot.filter = Some(filter);
                    return Ok(());
                }
                FilterState::TooCostly => *slot = FilterSlot::default(),
            }
        }
        slot.improve_filter(store, lookup, keys)
    }

    /// Drops the idle filters, or all of them if writers wait for memory.
    pub(crate) fn evict(&self, rows_memory: &Memory, now: Instant) {
        let is_needed = rows_memory.has_waiters();
        lock(&self.slots)
            .retain(|_, (_, used)| !is_needed && now.saturating_duration_since(*used) < IDLE_MAX);
    }

    fn use_slot(&self, chunk: ChunkId) -> SharedSlot {
        let now = Instant::now();
        let mut slots = lock(&self.slots);
        let (slot, used) = slots.entry(chunk).or_insert_with(|| (Arc::default(), now));
        *used = now;
        Arc::clone(slot)
    }
}

impl FilterSlot {
    /// Loads a filter that knows more about the remaining keys, if the credit suffices, and applies it to them.
    fn improve_filter(
        &mut self,
        store: &ChunkStore,
        lookup: &KeyLookup,
        keys: &mut [Option<RowKey>],
    ) -> Result<(), Error> {
        let better =
            KeyFilter::for_doubtful(store, lookup.keys.schema(), keys, self.filter.as_ref());
        let Some(mut filter) = better else { return Ok(()) };
        self.credit_rows +=
            LOOKUP_CREDIT_ROWS + KEY_CREDIT_ROWS * keys.iter().flatten().count() as u64;
        if self.credit_rows < self.price_rows {
            return Ok(());
        }
        match filter.follow_replica(store, lookup, self.credit_rows.min(SCAN_ROWS_MAX))? {
            FilterState::Complete => {
                filter.clear_absent(keys);
                *self = Self { filter: Some(filter), ..Self::default() };
            }
            FilterState::Incomplete | FilterState::TooCostly => {
                self.price_rows = 2 * self.credit_rows
            }
        }
        Ok(())
    }
}
