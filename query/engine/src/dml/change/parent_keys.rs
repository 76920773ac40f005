//! FOR UPDATE on the parent of a foreign key: it waits for the open writers of its rows' children, and stops new ones.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Catalog, LockKey, LockMode, Table};
use hypertide_proto::{row_lock::LockStrength, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_sql::parser::locking_clause::WaitPolicy;
use hypertide_write::{
    locks::{LockPatience, SessionLocks},
    references::{ChangedSide, KeyValues},
    writer::Writer,
};

use super::skip_locked::row_not_available;

/// Unlike the mode of a remover, this one leaves the caches of keys valid.
const MODE: LockMode = LockMode::ShareUpdateExclusive;

/// For each foreign key to a table, the lock of each row; `None` for a key with NULL.
#[derive(Debug, Default)]
pub(super) struct ParentKeys(Vec<Vec<Option<LockKey>>>);

impl ParentKeys {
    /// Computes the locks of rows that have the columns of the unique keys.
    pub(super) fn of(
        catalog: &Catalog,
        table: &Table,
        strength: LockStrength,
        rows: &RecordBatch,
    ) -> Result<Self, Error> {
        let mut all = Vec::new();
        if strength == LockStrength::Update
            && catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
        {
            for link in catalog.foreign_keys_to(table.id) {
                let keys = KeyValues::of_rows(link.key, ChangedSide::Parent, table, rows)?;
                let complete = keys.are_complete()?;
                let locks = keys.digests()?.into_iter().enumerate().map(|(row, digest)| {
                    complete.value(row).then(|| LockKey::ParentKey(table.id, Some(digest.short())))
                });
                all.push(locks.collect());
            }
        }
        Ok(Self(all))
    }

    /// Locks the keys of rows that the statement has reserved.
    pub(super) async fn lock(
        &self,
        writer: &mut Writer,
        table: &Table,
        rows: &[u32],
        policy: WaitPolicy,
    ) -> Result<(), Error> {
        let locks = writer.statement_locks();
        let mut keys = self.keys_of(rows);
        keys.retain(|key| !locks.holds(*key, MODE));
        if keys.is_empty() {
            return Ok(());
        }
        let mut mode = MODE;
        if !locks.has_room_for(keys.len()) {
            // Holders of different rows must be able to share this lock.
            mode = LockMode::RowExclusive;
            keys = [LockKey::ParentKey(table.id, None)].into();
        }
        if policy != WaitPolicy::Fail {
            return writer.lock_parent_keys(keys, mode).await;
        }
        match locks.acquire_all(keys, mode, LockPatience::NoWait).await?.is_empty() {
            true => Ok(()),
            false => Err(row_not_available(&table.name)),
        }
    }

    /// Locks the keys that are free, and returns the rows with other keys. Leaves too many keys to [`Self::lock`].
    pub(super) async fn lock_free(
        &self,
        locks: &SessionLocks,
        rows: &[u32],
    ) -> Result<Vec<u32>, Error> {
        let mut keys = self.keys_of(rows);
        keys.retain(|key| !locks.holds(*key, MODE));
        if keys.is_empty() || !locks.has_room_for(keys.len()) {
            return Ok(Vec::new());
        }
        let refused = locks.acquire_all(keys, MODE, LockPatience::NoWait).await?;
        Ok(rows
            .iter()
            .copied()
            .filter(|row| !self.keys_of(&[*row]).is_disjoint(&refused))
            .collect())
    }

    fn keys_of(&self, rows: &[u32]) -> BTreeSet<LockKey> {
        let mut keys = BTreeSet::new();
        for locks in &self.0 {
            keys.extend(
                rows.iter()
                    .filter_map(|row| *locks.get(*row as usize).expect("each row has an entry")),
            );
        }
        keys
    }
}
