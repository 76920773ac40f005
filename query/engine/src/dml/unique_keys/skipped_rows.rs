//! Locks of the rows that fail the WHERE clause of DO UPDATE.
//!
//! As in PostgreSQL, the upsert thus waits for an open change of such a row, after which the row may pass.

use std::collections::HashSet;

use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::take_record_batch,
};
use hypertide_meta::catalog::Chunk;
use hypertide_proto::{row_lock::LockStrength, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;
use hypertide_write::writer::Writer;

use super::{Keyed, Policy, sets_key};
use crate::triggers::old_row_locks::OldRowLocks;

impl Keyed<'_> {
    /// Builds the locks. `pairs` has the positions of the `old` rows and of the new ones that conflict with them, and `passed` those
    /// of the new rows that led to an update.
    pub(super) fn lock_skipped_rows(
        &self,
        writer: &Writer,
        old: &RecordBatch,
        pairs: &[(u32, u32)],
        passed: &[u32],
    ) -> Result<Vec<(Chunk, Tombstone)>, Error> {
        let has_locks =
            self.frame.snapshot.image.catalog.cluster_version() >= ClusterVersion::LOCKS;
        let (Policy::Update(update), true) = (self.policy, has_locks) else {
            return Ok(Vec::new());
        };
        let strength = match sets_key(self.table, &update.clause.assigned) {
            true => LockStrength::Update,
            false => LockStrength::NoKeyUpdate,
        };
        let passed: HashSet<&u32> = passed.iter().collect();
        let skipped = pairs.iter().filter(|(_, new)| !passed.contains(new)).map(|(old, _)| *old);
        let rows = take_record_batch(old, &UInt32Array::from_iter_values(skipped))?;
        let mut locks = OldRowLocks::new(self.frame, self.table, writer);
        locks.add(&rows)?;
        Ok(locks.into_locks(strength))
    }
}
