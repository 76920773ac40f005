//! The samples of tables from which this access node estimates the rows of plans, and the rule for taking them again.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Catalog, WrittenState};
use hypertide_proto::ids::TableId;

/// Number of tables above which the entry that was used longest ago is dropped.
const TABLES_MAX: usize = 256;
/// A profile is outdated when one row was written for this number of its rows.
const CHANGED_SHARE: u64 = 5;
/// Age at which any change outdates a profile. The catalog does not count deleted rows.
const AGE_MAX: Duration = Duration::from_secs(60);
/// Pause after a sample, in multiples of the time that it took.
const PAUSE_FACTOR: u32 = 50;

/// The rows of a table at some moment.
#[derive(Debug)]
pub struct TableProfile {
    /// Random rows. Columns have the names of chunk stores.
    pub sample: RecordBatch,
    /// Estimated number of distinct values of each of these columns in the table.
    pub distinct: Vec<f64>,
    pub live_rows: u64,
    pub written: WrittenState,
}

impl TableProfile {
    /// Estimates how many of the rows that were written to some chunks are not deleted.
    pub fn live_among(&self, written: u64) -> u64 {
        match self.written.rows {
            0 => written,
            all => (written as f64 * self.live_rows as f64 / all as f64).ceil() as u64,
        }
    }
}

/// The need of a table for a new profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProfileNeed {
    Outdated,
    /// It has none, or most of its rows have changed.
    Urgent,
}

/// The profiles of an access node.
#[derive(Debug, Default)]
pub struct TableProfiles {
    entries: Mutex<BTreeMap<TableId, ProfileEntry>>,
    /// Held while a sample is taken in the background.
    pub sampling: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct ProfileEntry {
    profile: Option<(Arc<TableProfile>, Instant)>,
    used_at: Instant,
    paused_until: Instant,
}

impl TableProfiles {
    pub fn get(&self, table: TableId) -> Option<Arc<TableProfile>> {
        self.lock().get(&table)?.profile.as_ref().map(|(profile, _)| Arc::clone(profile))
    }

    /// Returns the need of a table, if it has one. Other callers then find none until the deadline or the next record.
    pub fn claim(
        &self,
        catalog: &Catalog,
        table: TableId,
        deadline: Instant,
    ) -> Option<ProfileNeed> {
        self.with_entry(table, |entry| {
            let need = entry
                .need(catalog.written(table))
                .filter(|_| entry.paused_until <= Instant::now())?;
            entry.paused_until = deadline;
            Some(need)
        })
    }

    pub fn record(&self, catalog: &Catalog, table: TableId, profile: TableProfile, took: Duration) {
        self.lock().retain(|id, _| catalog.table(*id).is_some());
        self.with_entry(table, |entry| {
            entry.profile = Some((Arc::new(profile), Instant::now()));
            entry.paused_until = Instant::now() + took * PAUSE_FACTOR;
        });
    }

    fn with_entry<T>(&self, table: TableId, work: impl FnOnce(&mut ProfileEntry) -> T) -> T {
        let now = Instant::now();
        let mut all = self.lock();
        if all.len() >= TABLES_MAX && !all.contains_key(&table) {
            let oldest = all.iter().min_by_key(|(_, entry)| entry.used_at).map(|(id, _)| *id);
            all.remove(&oldest.expect("there are entries"));
        }
        let entry = all.entry(table).or_insert(ProfileEntry {
            profile: None,
            used_at: now,
            paused_until: now,
        });
        entry.used_at = now;
        work(entry)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TableId, ProfileEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProfileEntry {
    fn need(&self, written: WrittenState) -> Option<ProfileNeed> {
        let Some((profile, taken)) = &self.profile else { return Some(ProfileNeed::Urgent) };
        let changed = written.rows.abs_diff(profile.written.rows);
        if changed > profile.written.rows.min(written.rows) {
            return Some(ProfileNeed::Urgent);
        }
        let is_old = written != profile.written && taken.elapsed() > AGE_MAX;
        (is_old || changed > profile.live_rows / CHANGED_SHARE).then_some(ProfileNeed::Outdated)
    }
}
