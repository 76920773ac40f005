//! The foreign keys of a postponed write, which must be checked before its group commits.
//!
//! Other statements check them after the write, as PostgreSQL does. Nobody can tell the difference unless the check waits or fails. So
//! this one does neither: it frees its keys, and the statement writes by itself and checks them again.

use std::time::Instant;

use futures::TryStreamExt as _;
use hypertide_meta::catalog::ForeignKeyId;
use hypertide_runtime::Error;
use hypertide_write::{
    references::{ChangedSide, KeyValues, NotedKeys},
    writer::Writer,
};

use super::{
    checked_at,
    key_check::{find_and_cache, removal_locks},
    key_parts,
};
use crate::Session;

impl Session {
    /// Commits the postponed write of a statement in a group. If that fails, writes it, and leaves checks and commit to the statement.
    pub(crate) async fn end_postponed(
        &mut self,
        writer: &mut Writer,
        deadline: Instant,
    ) -> Result<(), Error> {
        if writer.has_postponed() && !self.locks.has_claim() {
            let mut noted = NotedKeys::default();
            let may_commit = !writer.statement.keys.awaits_check()
                || Box::pin(self.try_check_added(writer, &mut noted)).await?;
            if may_commit && writer.commit_postponed(noted.checked, deadline).await? {
                return Ok(());
            }
            // The write may wait for a transaction that goes on to remove one of the keys.
            self.locks.free_parts();
        }
        writer.write_postponed(deadline).await
    }

    /// Holds the keys of the new rows, and notes their checks. Returns false unless all of them are free and committed.
    async fn try_check_added(
        &mut self,
        writer: &mut Writer,
        noted: &mut NotedKeys,
    ) -> Result<bool, Error> {
        let image = self.engine.catalog.image();
        let logs = writer.statement.keys.added.iter().map(|(id, keys)| (*id, keys.log.joined()));
        for (id, mut portions) in logs.collect::<Vec<_>>() {
            let Some(link) = image.catalog.foreign_key(id) else { return Ok(false) };
            if self.ignores_key(link.child, id) {
                continue;
            }
            while let Some(rows) = portions.try_next().await? {
                let keys = KeyValues { key: link.key, rows };
                if !self.try_check(writer, id, &keys, noted).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    async fn try_check(
        &mut self,
        writer: &mut Writer,
        id: ForeignKeyId,
        keys: &KeyValues<'_>,
        noted: &mut NotedKeys,
    ) -> Result<bool, Error> {
        if !self.locks.hold_free_parts(keys.key.parent, key_parts(keys)?) {
            return Ok(false);
        }
        // Only a catalog from after the hold has the marks of all earlier removers.
        let image = self.engine.catalog.image();
        if image.catalog.foreign_key(id).is_none() {
            return Ok(false);
        }
        noted.rely_on(keys.key.parent, checked_at(&image, keys)?);
        let unknown = self.engine.parent_keys.without_known(&image.catalog, keys)?;
        if unknown.count() == 0 {
            return Ok(true);
        }
        let frame = self.frame_for_keys(writer, ChangedSide::Child, &[]).await?;
        let newest = &frame.snapshot.image;
        let Some(link) = newest.catalog.foreign_key(id) else { return Ok(false) };
        let found = find_and_cache(&frame, link, &unknown).await?;
        Ok(unknown.digests()?.iter().all(|digest| found.contains(digest))
            && removal_locks(newest, &unknown, &found)?.is_empty())
    }
}
