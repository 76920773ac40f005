//! Counters of the work that this access node has done for each database and table, for `pg_stat_database` and its like.
//!
//! They live in memory, and begin at 0 when the node starts. Counting takes one short lock and no message. A statement that
//! reads a view asks all access nodes, and adds their counters.

pub mod column_samples;
pub mod node_load;
pub mod row_counts;
pub mod table_profiles;
pub mod temp_files;

use std::{
    collections::BTreeMap,
    ops::AddAssign,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicI64},
    time::Duration,
};

use chrono::{DateTime, Utc};
use column_samples::TableSamples;
use hypertide_meta::{CatalogWriter, catalog::DatabaseId};
use hypertide_proto::ids::TableId;
use row_counts::RowCounts;
use serde::{Deserialize, Serialize};
use table_profiles::TableProfiles;

/// Least number of entries at which those of dropped objects are removed.
const SWEPT_ENTRIES_MIN: usize = 1024;

/// The counters of an access node.
#[derive(Debug)]
pub struct NodeStatistics {
    pub started_at: DateTime<Utc>,
    pub row_counts: RowCounts,
    pub samples: TableSamples,
    pub profiles: TableProfiles,
    catalog: Arc<dyn CatalogWriter>,
    counters: Mutex<StatisticsReport>,
}

/// The counters of one access node, or their sums.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StatisticsReport {
    pub databases: BTreeMap<DatabaseId, DatabaseCounters>,
    tables: BTreeMap<TableId, TableCounters>,
    /// By their tables and names.
    #[serde(default)]
    indexes: BTreeMap<TableId, BTreeMap<String, IndexCounters>>,
    /// Number of entries after the last sweep.
    #[serde(skip)]
    swept_entries: usize,
}

/// The work in a database.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseCounters {
    pub statements: u64,
    pub commits: u64,
    pub rollbacks: u64,
    pub deadlocks: u64,
    pub sessions: u64,
    /// Sessions that lost their client, that a fatal error ended, and that an operator ended.
    pub sessions_abandoned: u64,
    pub sessions_fatal: u64,
    pub sessions_killed: u64,
    /// Closed temporary files of access nodes and data nodes, and their size.
    pub temp_files: u64,
    pub temp_bytes: u64,
    pub session_time: Duration,
    pub active_time: Duration,
    pub idle_in_block_time: Duration,
    /// Sums over all tables, also those that no longer exist.
    pub tables: TableCounters,
    pub reset_at: Option<DateTime<Utc>>,
}

/// The work on a table. As in PostgreSQL, changed rows also count if their transaction block rolls back.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TableCounters {
    pub scans: u64,
    /// Rows that data nodes have sent, after their filters and aggregates.
    pub rows_read: u64,
    /// The share of these two for which an index was fit.
    pub indexed: IndexCounters,
    /// Extents of segments that scans read from files, and those that they found in the cache.
    pub blocks_read: u64,
    pub blocks_cached: u64,
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
    /// Number of ANALYZE statements, and the time of the last one.
    pub analyses: u64,
    pub analyzed_at: Option<DateTime<Utc>>,
}

/// The scans whose conditions or order an index fits, and the rows that they have sent.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexCounters {
    pub scans: u64,
    pub rows: u64,
}

/// The executions of a prepared statement.
#[derive(Debug, Default)]
pub struct PlanCounts {
    /// Those from the statement cache or from a compiled INSERT.
    pub reused: AtomicI64,
    /// Those that were bound and planned.
    pub planned: AtomicI64,
}

/// The counters that a reset sets to 0.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ResetTarget {
    /// A database and its tables.
    Database(DatabaseId),
    Table(TableId),
}

impl NodeStatistics {
    pub fn new(catalog: Arc<dyn CatalogWriter>) -> Self {
        Self {
            started_at: Utc::now(),
            row_counts: RowCounts::default(),
            samples: TableSamples::default(),
            profiles: TableProfiles::default(),
            catalog,
            counters: Mutex::default(),
        }
    }

    pub fn count_in_database(
        &self,
        database: DatabaseId,
        count: impl FnOnce(&mut DatabaseCounters),
    ) {
        count(self.lock().databases.entry(database).or_default());
    }

    pub fn count_in_table(
        &self,
        database: DatabaseId,
        table: TableId,
        count: impl Fn(&mut TableCounters),
    ) {
        let mut counters = self.lock();
        count(&mut counters.databases.entry(database).or_default().tables);
        count(counters.tables.entry(table).or_default());
    }

    /// Counts work on a table for these indexes, too. It must also be counted by [`Self::count_in_table`].
    pub fn count_in_indexes(
        &self,
        database: DatabaseId,
        table: TableId,
        names: &[impl AsRef<str>],
        counts: IndexCounters,
    ) {
        if names.is_empty() {
            return;
        }
        self.count_in_table(database, table, |table| table.indexed += counts);
        let mut counters = self.lock();
        let indexes = counters.indexes.entry(table).or_default();
        for name in names.iter().map(AsRef::as_ref) {
            if !indexes.contains_key(name) {
                let image = self.catalog.image();
                let keys =
                    image.catalog.table(table).into_iter().flat_map(|table| &table.columns.keys);
                let defined = image.catalog.index_definitions(table).map(|(_, index)| &index.name);
                let existing: Vec<_> = defined.chain(keys.map(|key| &key.name)).collect();
                indexes.retain(|name, _| existing.contains(&name));
                indexes.insert(name.to_owned(), IndexCounters::default());
            }
            *indexes.get_mut(name).expect("it was added") += counts;
        }
    }

    pub fn count_temp_files(&self, database: DatabaseId, files: u64, bytes: u64) {
        self.count_in_database(database, |counters| {
            counters.temp_files += files;
            counters.temp_bytes += bytes;
        });
    }

    pub fn report(&self) -> StatisticsReport {
        self.lock().clone()
    }

    pub fn reset(&self, target: ResetTarget) {
        let image = self.catalog.image();
        let mut counters = self.lock();
        match target {
            ResetTarget::Table(table) => _ = counters.tables.remove(&table),
            ResetTarget::Database(database) => {
                counters
                    .tables
                    .retain(|table, _| image.catalog.scope_of(*table).database != database);
                counters.databases.insert(
                    database,
                    DatabaseCounters { reset_at: Some(Utc::now()), ..DatabaseCounters::default() },
                );
            }
        }
        counters.drop_orphaned_indexes();
    }

    /// Locks the counters. Each time that their number has doubled, it removes those of dropped objects.
    fn lock(&self) -> MutexGuard<'_, StatisticsReport> {
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        if counters.entries() >= SWEPT_ENTRIES_MIN.max(2 * counters.swept_entries) {
            let image = self.catalog.image();
            counters.tables.retain(|id, _| image.catalog.table(*id).is_some());
            counters.databases.retain(|id, _| image.catalog.database(*id).is_some());
            counters.drop_orphaned_indexes();
            counters.swept_entries = counters.entries();
        }
        counters
    }
}

impl StatisticsReport {
    pub fn of_table(&self, table: TableId) -> TableCounters {
        self.tables.get(&table).copied().unwrap_or_default()
    }

    pub fn of_index(&self, table: TableId, name: &str) -> IndexCounters {
        self.indexes.get(&table).and_then(|all| all.get(name)).copied().unwrap_or_default()
    }

    fn drop_orphaned_indexes(&mut self) {
        self.indexes.retain(|table, _| self.tables.contains_key(table));
    }

    fn entries(&self) -> usize {
        self.tables.len() + self.databases.len()
    }
}

impl AddAssign for StatisticsReport {
    fn add_assign(&mut self, other: Self) {
        for (id, counters) in other.databases {
            *self.databases.entry(id).or_default() += counters;
        }
        for (id, counters) in other.tables {
            *self.tables.entry(id).or_default() += counters;
        }
        for (id, indexes) in other.indexes {
            for (name, counters) in indexes {
                *self.indexes.entry(id).or_default().entry(name).or_default() += counters;
            }
        }
    }
}

impl TableCounters {
    /// Returns the scans that no index fits.
    pub const fn sequential_scans(&self) -> u64 {
        self.scans.saturating_sub(self.indexed.scans)
    }

    /// Returns the rows of these scans. A scan that stops early may have counted its rows only for its index.
    pub const fn sequential_rows(&self) -> u64 {
        self.rows_read.saturating_sub(self.indexed.rows)
    }
}

impl AddAssign for IndexCounters {
    fn add_assign(&mut self, other: Self) {
        self.scans += other.scans;
        self.rows += other.rows;
    }
}

impl AddAssign for DatabaseCounters {
    fn add_assign(&mut self, other: Self) {
        self.statements += other.statements;
        self.commits += other.commits;
        self.rollbacks += other.rollbacks;
        self.deadlocks += other.deadlocks;
        self.sessions += other.sessions;
        self.sessions_abandoned += other.sessions_abandoned;
        self.sessions_fatal += other.sessions_fatal;
        self.sessions_killed += other.sessions_killed;
        self.temp_files += other.temp_files;
        self.temp_bytes += other.temp_bytes;
        self.session_time += other.session_time;
        self.active_time += other.active_time;
        self.idle_in_block_time += other.idle_in_block_time;
        self.tables += other.tables;
        self.reset_at = self.reset_at.max(other.reset_at);
    }
}

impl AddAssign for TableCounters {
    fn add_assign(&mut self, other: Self) {
        self.scans += other.scans;
        self.rows_read += other.rows_read;
        self.indexed += other.indexed;
        self.blocks_read += other.blocks_read;
        self.inserted += other.inserted;
        self.updated += other.updated;
        self.deleted += other.deleted;
        self.blocks_cached += other.blocks_cached;
        self.analyses += other.analyses;
        self.analyzed_at = self.analyzed_at.max(other.analyzed_at);
    }
}
