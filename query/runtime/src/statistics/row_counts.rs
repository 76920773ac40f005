//! Estimates of the number of rows in tables, for `n_live_tup` and `reltuples`.
//!
//! The catalog knows the number of rows that were written to each chunk, but not how many of them were deleted or replaced. An
//! estimate is therefore the last count of the table on this access node, plus the rows that were written since.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use chrono::{DateTime, Utc};
use hypertide_meta::catalog::{Catalog, Table, WrittenState};
use hypertide_proto::ids::TableId;

/// Greatest number of written rows with which a table is counted again after every change.
const SMALL_TABLE_ROWS: u64 = 100_000;
/// Pause between two counts of a larger table, and after a count that failed.
const COUNT_PAUSE: Duration = Duration::from_secs(300);

/// The last count of each table. The search for outdated ones removes those of dropped tables.
#[derive(Debug, Default)]
pub struct RowCounts(Mutex<BTreeMap<TableId, RowCount>>);

#[derive(Clone, Copy, Debug, Default)]
struct RowCount {
    state: WrittenState,
    rows: u64,
    counted_at: Option<DateTime<Utc>>,
    counts: u64,
    paused_until: Option<Instant>,
    /// Deleted rows that data nodes have removed from their files.
    purged: u64,
}

/// The estimated size of a table.
pub struct RowEstimate {
    pub rows: u64,
    /// Deleted and replaced rows that data nodes still store.
    pub dead_rows: u64,
    /// Rows that were written since the last count.
    pub uncounted_rows: u64,
    pub counted_at: Option<DateTime<Utc>>,
    /// Number of counts so far.
    pub counts: u64,
}

impl RowCounts {
    pub fn estimate(&self, catalog: &Catalog, table: TableId) -> RowEstimate {
        let RowCount { state, rows, counted_at, counts, purged, .. } = self.last_count(table);
        let written = catalog.written(table).rows;
        let uncounted_rows = written.saturating_sub(state.rows);
        let rows = written.min(rows + uncounted_rows);
        RowEstimate {
            rows,
            dead_rows: (written - rows).saturating_sub(purged),
            uncounted_rows,
            counted_at,
            counts,
        }
    }

    /// Returns the tables that are due for a count, those with the oldest count first.
    pub fn outdated<'a>(&self, catalog: &'a Catalog) -> Vec<&'a Table> {
        self.lock().retain(|id, _| catalog.table(*id).is_some());
        let is_due = |table: &&Table| {
            let last = self.last_count(table.id);
            last.paused_until.is_none_or(|until| until <= Instant::now())
                && last.state != catalog.written(table.id)
        };
        let mut tables: Vec<&Table> = catalog.tables().filter(is_due).collect();
        tables.sort_by_cached_key(|table| self.last_count(table.id).counted_at);
        tables
    }

    /// Records the count of a table in the newest snapshot of `catalog`; `None` if it has failed.
    pub fn record(&self, catalog: &Catalog, table: TableId, rows: Option<u64>) {
        let state = catalog.written(table);
        let mut all = self.lock();
        let last = all.entry(table).or_default();
        last.paused_until =
            (rows.is_none() || state.rows > SMALL_TABLE_ROWS).then(|| Instant::now() + COUNT_PAUSE);
        if let Some(rows) = rows {
            *last = RowCount {
                state,
                rows,
                counted_at: Some(Utc::now()),
                counts: last.counts + 1,
                // Chunks may have been dropped, so the data nodes are asked again.
                purged: 0,
                ..*last
            };
        }
    }

    /// Records the number of deleted rows that data nodes have removed from the chunks of a table.
    pub fn record_purged(&self, table: TableId, rows: u64) {
        self.lock().entry(table).or_default().purged = rows;
    }

    fn last_count(&self, table: TableId) -> RowCount {
        self.lock().get(&table).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TableId, RowCount>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
