//! Deletion of chunks that the catalog no longer has on this node, because they were dropped or moved to another node.
//!
//! ```text
//! here --drop_chunks(at)--> removed at a snapshot --version_age and no lease, low disk space, damage--> deleted
//!   ^-----take_back-----------/
//! ```
//!
//! Statements with an older snapshot may still read a removed chunk, also after a restart. Its file is deleted only
//! after the time for which deleted rows are kept. After that, the *horizon* protects even older statements: at a
//! snapshot before the horizon, an absent chunk may have been deleted, so the statement is refused instead of silently
//! missing rows. The process may end between any two steps of a deletion, so their order matters:
//!
//! 1. Raise the horizon, so that no scan takes the remaining data for complete.
//! 2. Remove the parts from the journal: restored at a start, they would make up an incomplete chunk.
//! 3. Remove the manifest: a file without one is deleted at the next start.
//! 4. Delete the file.

use std::{
    sync::PoisonError,
    time::{Duration, Instant},
};

use hypertide_proto::ids::{ChunkId, Csn};

use super::{ChunkStore, Inner, flush};
use crate::{
    Error, ScanRequest,
    chunk::{Presence, Replicas},
};

impl ChunkStore {
    /// Marks chunks as removed from the catalog as of the snapshot `at`, durably. Scans at older snapshots continue for
    /// as long as old versions are kept. Idempotent. Blocking.
    pub fn drop_chunks(&self, chunks: &[ChunkId], at: Csn) -> Result<(), Error> {
        self.drop_unless(chunks, at, |_, _| false).map(drop)
    }

    /// Like [`ChunkStore::drop_chunks`], but keeps the chunks for which `stays` returns true, and returns them.
    ///
    /// The wait for the write lock may take seconds, in which a copy of the chunk may begin. So `stays` is called after
    /// it, under the same lock on the replicas as the removal: [`ChunkStore::take_back`] either sees the removal and
    /// cancels it, or runs before `stays`. `stays` must not call the store.
    pub(crate) fn drop_unless(
        &self,
        chunks: &[ChunkId],
        at: Csn,
        stays: impl Fn(&Replicas, ChunkId) -> bool,
    ) -> Result<Vec<ChunkId>, Error> {
        let inner = &self.inner;
        inner.check_open()?;
        let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let (kept, removed) = {
            let (mut replicas, now) = (inner.replicas(), Instant::now());
            let here = chunks.iter().copied();
            let here = here.filter(|chunk| replicas.presence(*chunk) == Presence::Here);
            let (kept, removed): (Vec<_>, Vec<_>) =
                here.partition(|chunk| stays(&replicas, *chunk));
            removed.iter().for_each(|chunk| replicas.set_removed(*chunk, at, now));
            (kept, removed)
        };
        if !removed.is_empty() {
            let rows: Vec<_> = removed.into_iter().map(|chunk| (chunk, Some(at))).collect();
            let saved = inner.node.save_removed(&rows);
            saved.inspect_err(|error| inner.note_failure(error))?;
        }
        inner.unlink_unneeded()?;
        Ok(kept)
    }

    /// Cancels the removal of a chunk, durably, because the catalog is about to place a replica here again. The
    /// remaining data becomes the start of the new replica. Blocking.
    pub fn take_back(&self, chunk: ChunkId) -> Result<(), Error> {
        let inner = &self.inner;
        inner.check_open()?;
        if !matches!(inner.replicas().presence(chunk), Presence::Before(_)) {
            return Ok(());
        }
        let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        inner.cancel_removal(chunk)
    }

    /// Returns the removed chunks that are kept for older snapshots.
    #[must_use]
    pub fn removed(&self) -> Vec<ChunkId> {
        self.inner.replicas().removed().into_iter().map(|(chunk, _)| chunk).collect()
    }
}

impl Inner {
    /// Cancels the removal of a chunk, durably, if there is one. The caller holds the write lock.
    pub(super) fn cancel_removal(&self, chunk: ChunkId) -> Result<(), Error> {
        if !matches!(self.replicas().presence(chunk), Presence::Before(_)) {
            return Ok(());
        }
        let saved = self.node.save_removed(&[(chunk, None)]);
        saved.inspect_err(|error| self.note_failure(error))?;
        self.replicas().take_back(chunk);
        Ok(())
    }

    /// Deletes removed chunks that are no longer needed. Blocking.
    pub(super) fn unlink_due(&self) -> Result<(), Error> {
        if self.replicas().removed().is_empty() {
            return Ok(());
        }
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.poison.check()?;
        self.unlink_unneeded()
    }

    /// Does the work of [`Inner::unlink_due`]. The caller holds the write lock.
    fn unlink_unneeded(&self) -> Result<(), Error> {
        if self.replicas().removed().is_empty() {
            return Ok(());
        }
        // If disk space is low, room for new rows matters more than old versions.
        let scarce = self.free_bytes()? < self.config.space_reserve_bytes;
        let now = Instant::now();
        let (age, held) = match scarce {
            true => (Duration::ZERO, Csn(u64::MAX)),
            false => (self.config.version_age, self.kept_snapshot(now)),
        };
        let unneeded = self.replicas().unneeded(age, held, now);
        self.unlink(&unneeded)
    }

    /// Deletes replicas; each is unreadable at snapshots before the given one from now on. The caller holds the write
    /// lock.
    pub(super) fn unlink(&self, unneeded: &[(ChunkId, Csn)]) -> Result<(), Error> {
        let Some(horizon) = unneeded.iter().map(|(_, csn)| *csn).max() else { return Ok(()) };
        let noted = |error: &Error| self.note_failure(error);
        self.node.raise_horizon(horizon).inspect_err(noted)?;
        for (chunk, _) in unneeded {
            let mut replicas = self.replicas();
            let gone = flush::released(replicas.remove(*chunk)).collect();
            // Submitted under the lock, so that the journal removes the old parts before it receives any new one.
            self.journal.submit_lazily(gone);
        }
        self.journal_now(Vec::new())?;
        let rows: Vec<_> = unneeded.iter().map(|(chunk, _)| (*chunk, None)).collect();
        self.node.save_manifests(&rows).inspect_err(noted)?;
        unneeded.iter().try_for_each(|(chunk, _)| self.files.remove(*chunk))?;
        tracing::info!(
            "deleted the files of {} chunks that were removed from the catalog up to commit {horizon}",
            unneeded.len()
        );
        Ok(())
    }

    /// Refuses a scan that would mistake a deleted chunk for an empty one.
    pub(super) fn check_presence(
        &self,
        request: &ScanRequest,
        presence: Presence,
    ) -> Result<(), Error> {
        let ScanRequest { chunk, snapshot, .. } = *request;
        let horizon = self.node.horizon();
        match presence {
            Presence::Here => Ok(()),
            Presence::Absent | Presence::Before(_) if snapshot < horizon => {
                Err(Error::SnapshotTooOld { chunk, horizon, snapshot })
            }
            Presence::Before(csn) if snapshot >= csn => Err(Error::Removed(chunk)),
            Presence::Absent | Presence::Before(_) => Ok(()),
        }
    }
}
