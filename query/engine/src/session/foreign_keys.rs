//! Checks of foreign keys at the end of a statement and at the commit. `docs/internals/lock-protocol.md` has the rules.
//!
//! ```text
//! noted keys ── known to the block ── wait for a remover, hold ── cache of the access node ── parent ── child ── 23503
//! ```
//!
//! Each step passes on only the keys that it cannot settle. Steady ingest ends at the cache, and sends no message.

mod constraint_modes;
mod key_check;
pub(crate) mod key_queries;
mod parent_cache;
mod postponed_check;
pub(crate) mod violation;

use std::{collections::BTreeSet, mem::take};

use futures::TryStreamExt as _;
use hypertide_distributed::Snapshot;
use hypertide_meta::{
    Image,
    catalog::{
        Catalog, CheckedKeys, ForeignKeyId, KeyClasses, LockKey, LockMode, Table, TableLink,
    },
};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::{Error, settings::REPLICATION_ROLE};
use hypertide_write::{
    deliver::contended,
    kept_rows::KeptRows,
    locks::{LockPatience, LockScope, TablePart},
    references::{ChangedSide, KeyDigest, KeyValues},
    writer::{Committed, WriteTag, Writer},
};

use self::key_check::KeyCheck;
pub(crate) use self::{
    constraint_modes::ConstraintModes, key_queries::check_all_rows, parent_cache::ParentKeyCache,
};
use super::Frame;
use crate::Session;

/// Numbers of keys of a statement, and of its transaction, up to which [`Session::lock_referenced`] locks them.
const STATEMENT_LOCKS_MAX: usize = 16;
const SHARED_LOCKS_MAX: usize = 32;
/// Refusals of a commit after which it makes the writers of its parents wait.
const FREE_REFUSALS_MAX: u32 = 8;

impl Session {
    /// Returns true if `session_replication_role` turns off foreign keys and ordinary triggers.
    pub(crate) fn is_replica(&self) -> bool {
        self.settings.get(REPLICATION_ROLE) == Some("replica")
    }

    /// Returns true if changes of a table neither check one of its foreign keys nor run its actions.
    pub(crate) fn ignores_key(&self, changed: &Table, id: ForeignKeyId) -> bool {
        self.is_replica() || changed.disabled_keys.contains(&id)
    }

    /// Checks the keys that a statement has noted, or keeps them for the commit. Its referential actions must have run.
    pub(crate) async fn check_statement_keys(&mut self, writer: &mut Writer) -> Result<(), Error> {
        let image = writer.context().catalog.image();
        let noted = &mut writer.statement.keys;
        let removed =
            take(&mut noted.orphaning).into_iter().map(|(id, log)| (id, ChangedSide::Parent, log));
        let added =
            take(&mut noted.added).into_iter().map(|(id, keys)| (id, ChangedSide::Child, keys.log));
        let logs: Vec<_> = removed.chain(added).collect();
        let may_be_unused = take(&mut noted.has_run_actions);
        for (id, side, log) in logs {
            // Another session may have dropped the key.
            let Some(link) = image.catalog.foreign_key(id) else { continue };
            if side == ChangedSide::Child && self.ignores_key(link.child, id) {
                continue;
            }
            writer.references.first_steps.entry(id).or_insert(writer.step);
            if self.block.constraint_modes.is_deferred(link) {
                let deferred = writer.references.deferred.entry((id, side)).or_default();
                let mut portions = log.joined();
                while let Some(rows) = portions.try_next().await? {
                    deferred.push(self.engine.small_limit(), rows).await?;
                }
                continue;
            }
            if side == ChangedSide::Child && self.block.is_explicit() {
                Box::pin(self.lock_referenced(writer, link, &log)).await?;
            }
            self.check_log(writer, KeyCheck { id, side, may_be_unused }, &log).await?;
        }
        Ok(())
    }

    /// Commits a transaction whose foreign keys hold, again as long as the catalog finds their checks outdated.
    pub(super) async fn commit_checked(
        &mut self,
        writer: &mut Writer,
        tag: Option<WriteTag>,
    ) -> Result<Committed, Error> {
        self.locks.await_overtaking_fences().await?;
        let mut refusals = 0;
        loop {
            if refusals > 0 || needs_commit_check(writer) {
                Box::pin(self.check_commit_keys(writer, refusals)).await?;
            }
            let committed = self.commit_after_fences(writer, tag).await;
            refusals += 1;
            if !take(&mut writer.references.is_refused) || refusals > 2 * FREE_REFUSALS_MAX {
                return committed;
            }
        }
    }

    /// Checks the deferred keys, and again those that may have been removed since their check. The catalog has refused the
    /// commit `refusals` times.
    async fn check_commit_keys(&mut self, writer: &mut Writer, refusals: u32) -> Result<(), Error> {
        for ((id, side), log) in take(&mut writer.references.deferred) {
            self.check_log(writer, KeyCheck { id, side, may_be_unused: true }, &log).await?;
        }
        if refusals == FREE_REFUSALS_MAX {
            for parent in writer.references.checked.keys() {
                self.lock_until_end(LockKey::Table(*parent), LockMode::Share).await?;
            }
        }
        let image = match refusals {
            0 => writer.context().catalog.image(),
            _ => writer.context().catalog.barrier(self.commit_deadline()).await?,
        };
        if !has_outdated_checks(writer, &image.catalog) {
            return Ok(());
        }
        let found = take(&mut writer.references.found);
        for (id, log) in &found {
            self.check_again(writer, &image, *id, log).await?;
        }
        writer.references.found = found;
        writer
            .references
            .checked
            .values_mut()
            .for_each(|checked| checked.snapshot = image.snapshot());
        Ok(())
    }

    /// Checks those of the keys that `image` shows to be endangered since their last check. If a remover may have passed
    /// this node, a key that exists could belong to another parent by now.
    async fn check_again(
        &mut self,
        writer: &mut Writer,
        image: &Image,
        id: ForeignKeyId,
        log: &KeptRows,
    ) -> Result<(), Error> {
        let Some(TableLink { key, .. }) = image.catalog.foreign_key(id) else { return Ok(()) };
        let checked =
            *writer.references.checked.get(&key.parent).expect("the commit relies on found keys");
        let removals = image.catalog.key_removals(key.parent);
        let was_passed = image.catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
            && image.catalog.was_silent_after(writer.access_node(), checked.snapshot);
        let mut portions = log.joined();
        while let Some(rows) = portions.try_next().await? {
            let keys = KeyValues { key, rows }
                .filter_by(|digest| removals.endangers(digest.short(), checked.snapshot))?;
            KeyCheck { id, side: ChangedSide::Child, may_be_unused: true }
                .run(self, writer, image, &keys)
                .await?;
            if was_passed && keys.count() > 0 {
                return Err(contended(
                    "A referenced key may have been replaced while this access node did not respond.",
                ));
            }
        }
        Ok(())
    }

    /// Checks keys. The commit relies on those of a child from now on.
    async fn check_log(
        &mut self,
        writer: &mut Writer,
        check: KeyCheck,
        log: &KeptRows,
    ) -> Result<(), Error> {
        let image = writer.context().catalog.image();
        let Some(TableLink { key, .. }) = image.catalog.foreign_key(check.id) else {
            return Ok(());
        };
        let mut portions = log.joined();
        while let Some(rows) = portions.try_next().await? {
            let mut keys = KeyValues { key, rows };
            // DDL of the block may remove rows without a tombstone.
            let uses_known = check.side == ChangedSide::Child
                && writer.is_in_block()
                && !writer.context().has_staged_ddl();
            if uses_known {
                keys = writer.references.known.without_known(check.id, keys)?;
            }
            if keys.count() == 0 {
                continue;
            }
            if check.side == ChangedSide::Child {
                self.hold_referenced(&keys).await?;
            }
            // Only a catalog from after the hold has the marks of all earlier removers.
            let image = writer.context().catalog.image();
            if image.catalog.foreign_key(check.id).is_none() {
                break;
            }
            check.run(self, writer, &image, &keys).await?;
            if uses_known && !check.may_be_unused {
                writer.references.known.add(Some(check.id), &keys)?;
            }
            if check.side == ChangedSide::Child {
                if self.block.settled_view().is_some() {
                    Box::pin(key_check::warn_of_newer_keys(self, writer, check.id, &keys)).await?;
                }
                writer.references.rely_on(key.parent, checked_at(&image, &keys)?);
                writer
                    .references
                    .found
                    .entry(check.id)
                    .or_default()
                    .push(self.engine.small_limit(), keys.rows)
                    .await?;
            }
        }
        Ok(())
    }

    /// Refuses removed keys that the parent lacks while rows reference them, whatever the timing of the foreign key.
    pub(crate) async fn check_removed_keys(
        &mut self,
        writer: &mut Writer,
        id: ForeignKeyId,
        log: &KeptRows,
    ) -> Result<(), Error> {
        self.check_log(writer, KeyCheck { id, side: ChangedSide::Parent, may_be_unused: true }, log)
            .await
    }

    /// Makes removers of a few keys wait for the transaction, while the cluster is too old for reports of held keys.
    async fn lock_referenced(
        &mut self,
        writer: &mut Writer,
        link: TableLink<'_>,
        log: &KeptRows,
    ) -> Result<(), Error> {
        if link.child.hypertable().is_none()
            && self.engine.locks.image().catalog.cluster_version() < ClusterVersion::SAFE_DEFAULTS
            && log.count() <= STATEMENT_LOCKS_MAX
            && writer.references.lock_count < SHARED_LOCKS_MAX
        {
            writer.references.lock_count += log.count();
            self.locks
                .acquire_all(key_locks(link, log).await?, LockMode::Share, LockPatience::Waits)
                .await?;
        }
        Ok(())
    }

    /// Locks keys that the transaction has removed. A later snapshot has all rows that can ever reference them.
    pub(crate) async fn lock_removed(
        &mut self,
        writer: &mut Writer,
        link: TableLink<'_>,
        log: &KeptRows,
    ) -> Result<(), Error> {
        let keys = match self.locks.has_room_for(log.count()) {
            true => key_locks(link, log).await?,
            false => [LockKey::ParentKey(link.parent.id, None)].into(),
        };
        writer.lock_parent_keys(keys, LockMode::RowExclusive).await
    }

    /// Waits for those who remove or lock one of the keys, and makes later ones wait for the transaction.
    async fn hold_referenced(&mut self, keys: &KeyValues<'_>) -> Result<(), Error> {
        self.locks.hold_parts(keys.key.parent, key_parts(keys)?).await.map(drop)
    }

    async fn lock_until_end(&mut self, key: LockKey, mode: LockMode) -> Result<(), Error> {
        self.locks.acquire(key, mode, LockScope::Transaction, true).await.map(drop)
    }

    /// Returns a context that reads the newest rows, even in REPEATABLE READ, and the transaction's own changes of these tables.
    /// `side` is the one whose changes it checks.
    pub(crate) async fn frame_for_keys(
        &mut self,
        writer: &mut Writer,
        side: ChangedSide,
        tables: &[TableId],
    ) -> Result<Frame, Error> {
        // The catalog that has granted the lock of a removed key has all its children. A load may name the parents of a moment ago.
        let may_share = side == ChangedSide::Parent || self.routines.scope.is_some();
        let mut image = self.pass_barrier(writer.context().catalog.as_ref(), may_share).await?;
        let mut own = None;
        if tables.iter().any(|table| writer.has_changed(*table)) {
            image = Box::pin(writer.follow_chunks(self.commit_deadline())).await?;
            own = writer.written();
        }
        self.frame_of(Snapshot { own, ..Snapshot::newest_of(image) })
    }
}

fn key_parts(keys: &KeyValues<'_>) -> Result<BTreeSet<TablePart>, Error> {
    let part = |digest: KeyDigest| TablePart::Key(keys.key.parent, Some(digest.short()));
    Ok(keys.digests()?.into_iter().map(part).collect())
}

/// Returns the summary of a check that began with this catalog.
fn checked_at(image: &Image, keys: &KeyValues<'_>) -> Result<CheckedKeys, Error> {
    let classes = KeyClasses::of(keys.digests()?.into_iter().map(KeyDigest::short));
    Ok(CheckedKeys { snapshot: image.snapshot(), classes })
}

async fn key_locks(link: TableLink<'_>, log: &KeptRows) -> Result<BTreeSet<LockKey>, Error> {
    let mut locks = BTreeSet::new();
    let mut portions = log.joined();
    while let Some(rows) = portions.try_next().await? {
        for digest in (KeyValues { key: link.key, rows }).digests()? {
            locks.insert(LockKey::ParentKey(link.parent.id, Some(digest.short())));
        }
    }
    Ok(locks)
}

/// Returns true if [`Session::check_commit_keys`] has work to do before the first attempt to commit.
fn needs_commit_check(writer: &Writer) -> bool {
    let noted = &writer.references;
    !noted.deferred.is_empty()
        || (!noted.checked.is_empty()
            && has_outdated_checks(writer, &writer.context().catalog.image().catalog))
}

fn has_outdated_checks(writer: &Writer, catalog: &Catalog) -> bool {
    let mut checked = writer.references.checked.iter();
    checked.any(|(parent, keys)| catalog.key_removals(*parent).marks_after(*keys).next().is_some())
}
