//! Backoff of optimistic writes: after a refusal, which costs an abort, the next writes to the table do not try.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hypertide_proto::ids::TableId;

/// Number of writes that do not try after a refusal.
const SKIPPED_WRITES: u32 = 16;
/// Number of entries beyond which the oldest table is forgotten.
const ENTRIES_MAX: usize = 4096;

/// The assumption of an optimistic write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteAssumption {
    /// None of its keys has a row.
    NewKeys,
    /// No other transaction writes the same keys.
    NoCompetitor,
    /// The row with its key exists, and no other transaction holds it.
    FreeRow,
    /// The same for the rows of a condition that names no primary key, of which there are a few.
    FoundRows,
    /// It assigns each unique key its old value.
    SameKeys,
    /// The first replica vouches for its reservation. It does not if it has just restarted, or runs an older release.
    Witness,
}

type SkippedWrites = BTreeMap<(TableId, WriteAssumption), u32>;

/// The writes that remain to be skipped, shared by the sessions of an access node.
#[derive(Clone, Debug, Default)]
pub struct RefusalBackoff(Arc<Mutex<SkippedWrites>>);

impl RefusalBackoff {
    /// Counts a write, and returns true if it may make this assumption.
    pub fn admit_write(&self, table: TableId, assumption: WriteAssumption) -> bool {
        let mut skipped = self.lock();
        let Some(left) = skipped.remove(&(table, assumption)) else { return true };
        if left > 1 {
            skipped.insert((table, assumption), left - 1);
        }
        false
    }

    /// Notes that a write with this assumption was refused.
    pub fn note_refusal(&self, table: TableId, assumption: WriteAssumption) {
        let mut skipped = self.lock();
        if skipped.len() >= ENTRIES_MAX {
            skipped.pop_first();
        }
        skipped.insert((table, assumption), SKIPPED_WRITES);
    }

    fn lock(&self) -> MutexGuard<'_, SkippedWrites> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
