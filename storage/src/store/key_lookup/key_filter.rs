//! Key filter of a chunk: proves without a scan that a key has no row.
//!
//! The filter follows the replica's commits by their numbers before each use. So it has the rows of every writer, also those
//! that came by a copy, and flushes, merges and compression do not concern it.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use foldhash::{HashMap, HashSet};
use hypertide_proto::{
    ids::{Csn, TxnId},
    predicate::{Predicate, Term, Test, Value},
    time::TimeRange,
};

use super::{
    KeyLookup,
    row_key::{RowKey, row_keys},
};
use crate::{ChunkStore, Error, RowsSince, ScanRequest, chunk::Rows, store::memory::Charge};

/// The filters of a store take at most one of this many bytes of its memory for rows.
const MEMORY_SHARE: usize = 4;
/// Memory for each entry that the hash tables have room for.
const SERIES_BYTES: usize = 20;
const FINGERPRINT_BYTES: usize = 6;
/// Number of transactions whose progress is remembered. The parts of a forgotten one are added again.
const OWNERS_MAX: usize = 256;

/// A superset of the keys of a chunk.
///
/// - It has every row from time `floor` on that was committed up to `followed`, unless it was deleted up to `scanned`.
/// - Aborts and deletes remove nothing.
#[derive(Debug)]
pub(super) struct KeyFilter {
    columns: SchemaRef,
    floor: i64,
    /// The newest time of all series.
    latest: i64,
    followed: Csn,
    scanned: Csn,
    /// The newest time of each series.
    newest: HashMap<u64, i64>,
    /// A hash of each key, kept only for chunks that receive late rows.
    fingerprints: Option<HashSet<u32>>,
    /// Number of pending parts that were added for each reader's own transaction.
    own_parts: BTreeMap<TxnId, u32>,
    /// Charges to the memory for rows, and to the sum of all filters.
    charges: [Charge; 2],
}

/// The state of a filter after it has followed its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FilterState {
    /// It has every row that the lookup sees.
    Complete,
    /// It may lack rows of this lookup, but can serve others.
    Incomplete,
    /// It needs too much memory, or too long a scan.
    TooCostly,
}

impl KeyFilter {
    /// Creates an empty filter for the keys that `earlier` left in doubt; `None` if no filter would do better.
    pub(super) fn for_doubtful(
        store: &ChunkStore,
        columns: SchemaRef,
        keys: &[Option<RowKey>],
        earlier: Option<&Self>,
    ) -> Option<Self> {
        let times = || keys.iter().flatten().map(|key| key.time);
        let oldest = times().min()?;
        let mut floor = oldest;
        let mut has_late_rows = false;
        if let Some(earlier) = earlier {
            has_late_rows =
                earlier.fingerprints.is_some() || times().any(|time| time >= earlier.floor);
            floor = match oldest < earlier.floor {
                // The covered time at least doubles, so that ever older rows cause few loads.
                true => oldest.saturating_sub(earlier.latest.saturating_sub(oldest)),
                false if earlier.fingerprints.is_some() => return None,
                false => earlier.floor,
            };
        }
        Some(Self {
            columns,
            floor,
            latest: oldest,
            followed: Csn(0),
            scanned: Csn(0),
            newest: HashMap::default(),
            fingerprints: has_late_rows.then(HashSet::default),
            own_parts: BTreeMap::new(),
            charges: [store.inner.memory.take(0), store.inner.key_filters.memory.take(0)],
        })
    }

    /// Returns true if the filter is for the columns of this lookup.
    pub(super) fn has_columns_of(&self, lookup: &KeyLookup) -> bool {
        self.columns == *lookup.keys.schema_ref()
    }

    /// Clears the keys that have no row.
    pub(super) fn clear_absent(&self, keys: &mut [Option<RowKey>]) {
        for key in keys {
            key.take_if(|key| key.time >= self.floor && !self.may_contain(*key));
        }
    }

    fn may_contain(&self, key: RowKey) -> bool {
        self.newest.get(&key.series).is_some_and(|newest| key.time <= *newest)
            && self.fingerprints.as_ref().is_none_or(|all| all.contains(&key.fingerprint()))
    }

    /// Adds the new commits and the reader's own parts. Scans at most `scan_rows_max` rows for that.
    pub(super) fn follow_replica(
        &mut self,
        store: &ChunkStore,
        lookup: &KeyLookup,
        scan_rows_max: u64,
    ) -> Result<FilterState, Error> {
        let tail = store.inner.replicas().tail(lookup.chunk, self.followed);
        let Some(tail) = tail.filter(|tail| tail.held >= lookup.last) else {
            return Ok(FilterState::Incomplete);
        };
        let fits = match tail.parts.filter(|parts| parts.iter().all(|part| part.spilled.is_none()))
        {
            Some(parts) => self.add_parts(store, &parts)?,
            None => self.add_scanned(store, lookup, tail.held, scan_rows_max)?,
        };
        if !fits {
            return Ok(FilterState::TooCostly);
        }
        self.followed = tail.held;
        if lookup.snapshot < self.scanned.min(tail.last_delete) {
            return Ok(FilterState::Incomplete);
        }
        self.follow_own_parts(store, lookup)
    }

    fn follow_own_parts(
        &mut self,
        store: &ChunkStore,
        lookup: &KeyLookup,
    ) -> Result<FilterState, Error> {
        let Some(own) = lookup.own else { return Ok(FilterState::Complete) };
        let first = self.own_parts.remove(&own.txn).unwrap_or(0);
        let parts = store.inner.replicas().own_tail(lookup.chunk, own, first);
        let Some(parts) = parts else { return Ok(FilterState::Incomplete) };
        if !self.add_parts(store, &parts)? {
            return Ok(FilterState::TooCostly);
        }
        if self.own_parts.len() >= OWNERS_MAX {
            self.own_parts.clear();
        }
        self.own_parts.insert(own.txn, own.parts);
        Ok(FilterState::Complete)
    }

    /// Adds the commits up to `to` by a scan; returns false if they are too large.
    fn add_scanned(
        &mut self,
        store: &ChunkStore,
        lookup: &KeyLookup,
        to: Csn,
        rows_max: u64,
    ) -> Result<bool, Error> {
        let time = self.columns.field(0).name();
        let term = Term { column: time.clone(), test: Test::GtEq(Value::Int(self.floor.into())) };
        let scan = store.scan(ScanRequest {
            chunk: lookup.chunk,
            last: to,
            snapshot: to,
            own: None,
            columns: Arc::clone(&self.columns),
            predicate: Predicate { terms: vec![term] },
        })?;
        let mut scan = match self.followed {
            Csn(0) => scan,
            after => scan.since(time, vec![RowsSince { time: TimeRange::ALL, after }])?,
        };
        self.scanned = to;
        while let Some(batch) = scan.next() {
            let stats = scan.stats();
            if stats.rows + stats.rows_skipped > rows_max || !self.add_rows(store, &batch?)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn add_parts(&mut self, store: &ChunkStore, parts: &[Arc<Rows>]) -> Result<bool, Error> {
        for part in parts {
            for batch in part.read_batches()? {
                if !self.add_rows(store, &batch)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Adds the keys of rows; returns false if the filter has outgrown the memory.
    fn add_rows(&mut self, store: &ChunkStore, rows: &RecordBatch) -> Result<bool, Error> {
        let keys = row_keys(&self.columns, rows)?;
        for key in keys.into_iter().flatten().filter(|key| key.time >= self.floor) {
            let newest = self.newest.entry(key.series).or_insert(key.time);
            *newest = key.time.max(*newest);
            self.latest = key.time.max(self.latest);
            if let Some(fingerprints) = &mut self.fingerprints {
                fingerprints.insert(key.fingerprint());
            }
        }
        let bytes = self.newest.capacity() * SERIES_BYTES
            + self.fingerprints.as_ref().map_or(0, HashSet::capacity) * FINGERPRINT_BYTES;
        let growth = bytes - self.charges[0].bytes();
        self.charges.iter_mut().for_each(|charge| charge.grow(growth));
        let inner = &store.inner;
        Ok(growth == 0 || inner.key_filters.memory.used() <= inner.memory.limit() / MEMORY_SHARE)
    }
}
