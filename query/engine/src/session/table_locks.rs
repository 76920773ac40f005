//! The table locks that the statements of a session take by themselves, and the ends of a transaction's locks.

use std::collections::BTreeSet;

use hypertide_meta::{
    Image,
    catalog::{Catalog, Command, LockKey, LockMode, Reject, Relation, TableChange},
};
use hypertide_proto::{
    ids::{ChunkId, TableId},
    version::ClusterVersion,
};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_write::{
    locks::LockScope,
    writer::{Committed, WriteTag, Writer},
};

use super::resolve_table::relation_named;
use crate::Session;

/// Number of times that a statement follows a name to another table. Each time, a migration has committed while it waited.
pub(crate) const REPLACEMENTS_MAX: usize = 1000;

/// Number of fences that a commit waits for. A table is locked after its first one, so few are needed.
const FENCE_WAITS_MAX: usize = 64;

/// The conditions under which DDL waits for open writers, and makes new ones wait.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DdlFences {
    /// True if the client's transaction has further statements. Below cluster version 8, other DDL takes no fence.
    pub(crate) is_in_block: bool,
    /// True if the writers may belong to the session's own client, which waits for this session.
    pub(crate) are_forbidden: bool,
}

impl Session {
    /// Locks the table of this name, or the one that has the name after the wait. Leaves all errors of the name to the statement.
    pub(crate) async fn lock_named(
        &self,
        schema: Option<&str>,
        name: &str,
        mode: LockMode,
    ) -> Result<(), Error> {
        let path = self.search_path();
        let find =
            |image: &Image| relation_named(image, schema, name, &path).ok().map(Relation::id);
        let mut image = self.engine.catalog.image();
        let mut found = find(&image);
        if found.is_none() || mode != LockMode::RowExclusive {
            image = self.engine.catalog.barrier(self.commit_deadline()).await?;
            found = find(&image);
        }
        for _ in 0..REPLACEMENTS_MAX {
            let Some(table) = found else { return Ok(()) };
            if !(mode == LockMode::RowExclusive && self.locks.try_lock_for_write(table)) {
                Box::pin(self.lock_table(table, mode)).await?;
            }
            let before = std::mem::replace(&mut image, self.engine.catalog.image());
            if !image.catalog.shares_definitions(&before.catalog) {
                found = find(&image);
            }
            if found == Some(table) {
                return Ok(());
            }
        }
        Err(replaced_too_often(name))
    }

    /// Locks the tables that a command changes.
    pub(crate) async fn lock_for_command(&self, command: &Command) -> Result<(), Error> {
        // Even a session whose fence has expired must free the writers from the constraints that it has not added.
        if matches!(command, Command::AlterTable { changes, .. } if matches!(changes[..], [TableChange::EndTrial(_)]))
        {
            return Ok(());
        }
        self.check_locks()?;
        self.lock_called_routines().await?;
        let Some(mode) = command.lock_mode() else { return Ok(()) };
        let image = self.engine.catalog.image();
        for id in command.used_tables() {
            let is_converted = matches!(command, Command::CreateHypertable { .. })
                && image.catalog.table(*id).is_some_and(|table| table.hypertable().is_some());
            if !is_converted {
                self.lock_table(*id, mode).await?;
            }
        }
        Ok(())
    }

    /// Locks a table for a change of its rows or its definition. DDL that needs no fence counts as a writer, unless the table
    /// has locks to wait for.
    pub(crate) async fn lock_table(&self, id: TableId, mode: LockMode) -> Result<(), Error> {
        // The stronger mode costs no message.
        if mode == LockMode::AccessShare && self.locks.try_lock_for_write(id) {
            return Ok(());
        }
        let key = LockKey::Table(id);
        let image = self.engine.locks.image();
        let catalog = &image.catalog;
        // Others see neither new nor temporary tables, and only refreshes write to materialized views and stores.
        let has_writers = catalog.table(id).is_some_and(|table| table.materialized.is_none())
            && !catalog.is_temporary(id)
            && catalog.cagg_stored_in(id).is_none();
        let DdlFences { is_in_block, are_forbidden } = self.ddl_fences;
        let since = match is_in_block || self.routines.scope.is_some() {
            true => ClusterVersion::LOCKS,
            false => ClusterVersion::SAFE_DEFAULTS,
        };
        let needs_fence = !are_forbidden && has_writers && catalog.cluster_version() >= since;
        let has_rivals =
            !catalog.lock_queue(key).entries().is_empty() && !self.locks.is_writer_of(id);
        match mode != LockMode::RowExclusive && (needs_fence || has_rivals) {
            true if is_in_block => Box::pin(self.locks.lock_table(id, mode, true)).await?,
            true => self.locks.acquire(key, mode, LockScope::Transaction, true).await?,
            false => self.locks.lock_for_write(id).await?,
        };
        Ok(())
    }

    /// Waits for the writers of chunks that the transaction is about to drop, and makes new ones wait. Other chunks stay free.
    pub(crate) async fn lock_chunks(&self, table: TableId, ids: &[ChunkId]) -> Result<(), Error> {
        let keys = chunk_locks(&self.engine.locks.image().catalog, table, ids);
        if keys.is_empty() || self.ddl_fences.are_forbidden {
            return Ok(());
        }
        while !self.locks.acquire_or_give_way(keys.clone(), LockMode::Share).await? {}
        Ok(())
    }

    /// Commits a transaction. If a fence that was granted while this node was silent refuses it, waits and proposes it again.
    pub(super) async fn commit_after_fences(
        &mut self,
        writer: &mut Writer,
        tag: Option<WriteTag>,
    ) -> Result<Committed, Error> {
        let mut waits = 0;
        loop {
            writer.locks = self.locks.claim();
            let refusal = match writer.commit_in_group(tag, self.commit_deadline()).await {
                Err(error) if writer.is_locked_out => error,
                // A client would retry as if it still had its locks.
                Err(error) if error.state.0 == "40001" => {
                    return self.locks.check_held().and(Err(error));
                }
                result => return result,
            };
            writer.is_locked_out = false;
            waits += 1;
            let waited = match waits > FENCE_WAITS_MAX {
                true => Err(refusal),
                false => self.locks.await_overtaking_fences().await,
            };
            if let Err(error) = waited {
                return writer.give_up_commit(error).await;
            }
        }
    }

    /// Ends the session if its locks have expired: its client would go on as if it had them.
    pub(crate) fn check_locks(&self) -> Result<(), Error> {
        self.locks.check_held().inspect_err(|error| self.end_if_expired(error))
    }

    /// Ends the session if the error says that its locks have expired.
    pub(super) fn end_if_expired(&self, error: &Error) {
        if let Some(backend) = &self.backend
            && error.state == Error::from(Reject::LockLost).state
        {
            backend.terminate();
        }
    }

    /// Ends the locks of a transaction that is over. As in PostgreSQL, an error ends those since the last savepoint.
    pub fn end_unused_locks(&self) {
        match self.status() {
            // A block counts as failed while its COPY waits for rows.
            _ if self.copying => {}
            TransactionStatus::Idle => self.locks.end_transaction(),
            TransactionStatus::Open => self.locks.follow_savepoints(self.block.savepoint_count()),
            TransactionStatus::Failed => self.locks.roll_back_to(self.block.savepoint_count()),
        }
    }

    /// Like [`Self::end_unused_locks`], and waits until others can get them.
    pub(crate) async fn release_unused_locks(&self) {
        self.end_unused_locks();
        self.locks.await_releases().await;
    }
}

/// Returns a lock for each run of these chunks that no other chunk interrupts.
fn chunk_locks(catalog: &Catalog, table: TableId, ids: &[ChunkId]) -> BTreeSet<LockKey> {
    if catalog.cluster_version() < ClusterVersion::SAFE_DEFAULTS {
        return BTreeSet::new();
    }
    let ids: BTreeSet<_> = ids.iter().copied().collect();
    let mut slices: Vec<_> =
        catalog.chunks_of(table).map(|chunk| (chunk.time(), ids.contains(&chunk.id))).collect();
    slices.sort_unstable();
    let runs = slices.split(|(_, is_dropped)| !is_dropped);
    runs.filter_map(|run| run.iter().map(|(times, _)| *times).reduce(|all, next| all.hull(&next)))
        .map(|times| LockKey::Chunks(table, times))
        .collect()
}

/// Returns the error after [`REPLACEMENTS_MAX`].
pub(crate) fn replaced_too_often(name: impl std::fmt::Display) -> Error {
    Error::of(
        "40001",
        format_args!(
            "relation \"{name}\" was replaced {REPLACEMENTS_MAX} times while the statement waited for it"
        ),
    )
}
