//! The locks of chunks and parent keys that a writer takes for its session.

use std::{collections::BTreeSet, time::Duration};

use hypertide_meta::catalog::{Chunk, LockKey, LockMode, Table};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;

use super::{Writer, closed_concurrently};
use crate::{
    locks::{LockPatience, SessionLocks, TablePart},
    split_by_chunk::Group,
};

impl Writer {
    /// Makes a drop of the chunks for these rows wait for the transaction. Returns true after a wait for such a drop.
    pub(super) async fn hold_new_chunks(
        &mut self,
        table: &Table,
        groups: &[Group],
    ) -> Result<bool, Error> {
        let times = groups
            .iter()
            .filter(|group| !self.found.contains_key(&(table.id, group.key.clone())))
            .filter_map(|group| group.point.first())
            .map(|time| TablePart::Time(table.id, *time))
            .collect();
        self.hold_times(table.id, times).await
    }

    /// Does the same for the chunks of tombstones. The statement runs again if one of them is gone.
    pub(super) async fn hold_changed_chunks(
        &mut self,
        table: &Table,
        tombstones: &[(Chunk, Tombstone)],
    ) -> Result<(), Error> {
        if table.hypertable().is_none() || self.session_locks.is_none() {
            return Ok(());
        }
        let mut new: Vec<&Chunk> = tombstones.iter().map(|(chunk, _)| chunk).collect();
        new.retain(|chunk| !self.shares.contains_key(&chunk.id));
        let times =
            new.iter().map(|chunk| TablePart::Time(table.id, chunk.time().start())).collect();
        self.hold_times(table.id, times).await?;
        let image = self.context.catalog.image();
        match new.iter().find(|chunk| image.catalog.chunk(chunk.id).is_none()) {
            Some(gone) => Err(closed_concurrently(gone.id)),
            None => Ok(()),
        }
    }

    async fn hold_times(
        &mut self,
        table: TableId,
        times: BTreeSet<TablePart>,
    ) -> Result<bool, Error> {
        match &self.session_locks {
            Some(locks) if !times.is_empty() => locks.hold_parts(table, times).await,
            Some(_) | None => Ok(false),
        }
    }

    /// Returns the locks of the session whose statement has the writer.
    pub fn statement_locks(&self) -> SessionLocks {
        self.session_locks.clone().expect("a statement gets its writer from its session")
    }

    /// Locks the parent keys of rows that the statement holds. The writer of a child may go on to update its parent, so the
    /// statement gives these rows up before it waits, and runs again.
    pub async fn lock_parent_keys(
        &mut self,
        keys: BTreeSet<LockKey>,
        mode: LockMode,
    ) -> Result<(), Error> {
        let patience = if self.repeats_reads {
            LockPatience::Waits
        } else {
            LockPatience::GivesWay(Duration::ZERO)
        };
        let locks = self.statement_locks();
        if Box::pin(locks.acquire_all(keys.clone(), mode, patience)).await?.is_empty() {
            return Ok(());
        }
        locks.note_given_way(keys);
        self.end_statement().await;
        Err(self.run_again())
    }
}
