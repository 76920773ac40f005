//! The check of one portion of keys.

use std::{collections::BTreeSet, sync::Arc};

use hypertide_distributed::Snapshot;
use hypertide_meta::{
    Image,
    catalog::{ForeignKeyId, LockKey, LockMode, TableLink},
};
use hypertide_runtime::Error;
use hypertide_write::{
    references::{ChangedSide, DigestSet, KeyValues},
    writer::Writer,
};

use super::{
    key_queries::{find_parent_keys, find_referencing},
    violation::{concurrent_change, violation},
};
use crate::{Session, session::Frame};

/// Rows of a parent up to which its first check reads all keys into the cache.
const PRELOADED_ROWS_MAX: u64 = 65_536;

/// The check that keys exist in the parent of a foreign key.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyCheck {
    pub(super) id: ForeignKeyId,
    pub(super) side: ChangedSide,
    /// True if a missing key is an error only if a search finds it in the child.
    pub(super) may_be_unused: bool,
}

impl KeyCheck {
    /// Checks keys at the snapshot of `image`, which has the foreign key, or at a later one.
    pub(super) async fn run(
        self,
        session: &mut Session,
        writer: &mut Writer,
        image: &Image,
        keys: &KeyValues<'_>,
    ) -> Result<(), Error> {
        // The DDL of a block leaves no marks before its commit. Its deletes do, by their locks.
        let unknown = match writer.context().has_staged_ddl() {
            true => keys.clone(),
            false => session.engine.parent_keys.without_known(&image.catalog, keys)?,
        };
        match unknown.count() {
            0 => Ok(()),
            _ => Box::pin(self.look_up(session, writer, &unknown)).await,
        }
    }

    /// Reads the keys from the parent, again after each wait for a transaction that removes one.
    async fn look_up(
        self,
        session: &mut Session,
        writer: &mut Writer,
        keys: &KeyValues<'_>,
    ) -> Result<(), Error> {
        let parent = keys.key.parent;
        let read: Vec<_> =
            [parent].into_iter().chain(self.may_be_unused.then_some(self.id.child)).collect();
        let is_cached = !writer.has_changed(parent) && !writer.context().has_staged_ddl();
        let mut held = BTreeSet::new();
        loop {
            let frame = session.frame_for_keys(writer, self.side, &read).await?;
            let image = &frame.snapshot.image;
            let Some(link) = image.catalog.foreign_key(self.id) else { return Ok(()) };
            let found = match is_cached {
                true => find_and_cache(&frame, link, keys).await?,
                false => find_parent_keys(&frame, link, Some(keys)).await?,
            };
            let missing = keys.filter_by(|digest| !found.contains(&digest))?;
            if missing.count() > 0 {
                self.refuse_missing(session, &frame, link, missing).await?;
            }
            let awaited: Vec<_> =
                removal_locks(image, keys, &found)?.difference(&held).copied().collect();
            if awaited.is_empty() || self.side == ChangedSide::Parent {
                return Ok(());
            }
            drop(frame);
            for lock in awaited {
                session.lock_until_end(lock, LockMode::Share).await?;
                held.insert(lock);
            }
        }
    }

    async fn refuse_missing(
        self,
        session: &mut Session,
        frame: &Frame,
        link: TableLink<'_>,
        missing: KeyValues<'_>,
    ) -> Result<(), Error> {
        let used = match self.may_be_unused {
            true => find_referencing(frame, link, &missing).await?,
            false => Some(KeyValues { key: link.key, rows: missing.rows.slice(0, 1) }),
        };
        let Some(used) = used else { return Ok(()) };
        if let Some(view) = session.block.settled_view().filter(|_| self.side == ChangedSide::Child)
        {
            let snapshot = Snapshot {
                csn: view.snapshot(),
                view: Some(Arc::clone(view)),
                ..frame.snapshot.clone()
            };
            let older = session.frame_of(snapshot)?;
            if !find_parent_keys(&older, link, Some(&used)).await?.is_empty() {
                return Err(concurrent_change());
            }
        }
        Err(violation(frame, link, self.side, &used))
    }
}

/// Returns at least those of the keys that the parent has, and caches them. The frame must read only committed rows of it.
pub(super) async fn find_and_cache(
    frame: &Frame,
    link: TableLink<'_>,
    keys: &KeyValues<'_>,
) -> Result<DigestSet, Error> {
    let Frame { snapshot: Snapshot { image, .. }, engine, .. } = frame;
    let reads_all = image.catalog.written(link.parent.id).rows <= PRELOADED_ROWS_MAX
        && engine.parent_keys.begin_preload(link);
    let found = find_parent_keys(frame, link, (!reads_all).then_some(keys)).await?;
    engine.parent_keys.insert(image, link.parent, &found);
    Ok(found)
}

/// Warns of a key that the parent has only after the snapshot of a REPEATABLE READ transaction. PostgreSQL refuses such a row.
pub(super) async fn warn_of_newer_keys(
    session: &mut Session,
    writer: &mut Writer,
    id: ForeignKeyId,
    keys: &KeyValues<'_>,
) -> Result<(), Error> {
    let Some(view) = session.block.settled_view().map(Arc::clone) else { return Ok(()) };
    let parent = keys.key.parent;
    let csn = view.snapshot();
    if writer.context().catalog.image().catalog.chunks_of(parent).all(|chunk| chunk.last_csn <= csn)
    {
        return Ok(());
    }
    let newest = session.frame_for_keys(writer, ChangedSide::Child, &[parent]).await?;
    let Some(link) = newest.snapshot.image.catalog.foreign_key(id) else { return Ok(()) };
    let older = session.frame_of(Snapshot { csn, ..newest.snapshot.clone() })?;
    let seen = find_parent_keys(&older, link, Some(keys)).await?;
    if keys.digests()?.iter().any(|digest| !seen.contains(digest)) {
        let message = format!(
            "a new row of table \"{}\" references a key of table \"{}\" that the snapshot of the transaction lacks",
            link.child.name, link.parent.name
        );
        session.notice("WARNING", "01000", message);
    }
    Ok(())
}

/// Returns the locks under which open transactions may have removed those of the keys that were `found`.
pub(super) fn removal_locks(
    image: &Image,
    keys: &KeyValues<'_>,
    found: &DigestSet,
) -> Result<BTreeSet<LockKey>, Error> {
    let digests = keys.digests()?.into_iter().filter(|digest| found.contains(digest));
    let locks = digests
        .flat_map(|digest| [None, Some(digest.short())])
        .map(|hash| LockKey::ParentKey(keys.key.parent, hash));
    Ok(locks.filter(|lock| image.catalog.lock_queue(*lock).key_removers() > 0).collect())
}
