//! Snapshots that several sessions share: `pg_export_snapshot()` and `SET TRANSACTION SNAPSHOT`.
//!
//! A REPEATABLE READ transaction exports its snapshot under a name, and other transactions on the same access node can
//! import it. The name is the position in the Raft log that `hypertide_snapshot()` returns. A snapshot exists as long
//! as a transaction uses it; the list of names has only weak references.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use hypertide_meta::Image;
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};

use super::Frame;
use crate::Session;

/// Name of the function that exports a snapshot.
pub(super) const EXPORT_FUNCTION: &str = "pg_export_snapshot";

/// The exported snapshots of open transactions. Several may have the same name.
#[derive(Clone, Debug, Default)]
pub struct ExportedSnapshots(Arc<Mutex<Vec<Weak<Image>>>>);

impl ExportedSnapshots {
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<Image>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the snapshot of a transaction; returns true if it was not exported before.
    fn add(&self, view: &Arc<Image>) -> bool {
        let view = Arc::downgrade(view);
        let mut views = self.lock();
        views.retain(|view| view.strong_count() > 0);
        let new = !views.iter().any(|other| other.ptr_eq(&view));
        if new {
            views.push(view);
        }
        new
    }

    fn find(&self, name: &str) -> Option<Arc<Image>> {
        let index: u64 = name.parse().ok()?;
        self.lock().iter().filter_map(Weak::upgrade).find(|view| view.applied == index)
    }
}

/// Makes a transaction read at a snapshot that another transaction exported.
pub(crate) fn import(session: &mut Session, name: &str) -> Result<(), Error> {
    if session.block.settled_view().is_some() {
        let message = "SET TRANSACTION SNAPSHOT must be called before any query";
        return Err(Error::of("25001", message));
    }
    if !session.block.is_explicit() || !session.repeats_reads() {
        let message = "a snapshot-importing transaction must have isolation level REPEATABLE READ";
        return Err(Error::of("22023", message));
    }
    let view = session.engine.exported_snapshots.find(name).ok_or_else(|| {
        Error::of("22023", format_args!("invalid snapshot identifier: \"{name}\"")).with_hint(
            "A snapshot exists only on its access node, and only as long as the transaction that exported it.",
        )
    })?;
    // A backup reads all databases at one snapshot.
    let scope = session.engine.scope();
    let view = if view.catalog.scope() == scope { view } else { view.with_scope(scope) };
    if view.catalog.database(scope.database).is_none() {
        return Err(Error::of(
            "22023",
            format_args!("snapshot \"{name}\" is older than this database"),
        ));
    }
    session.block.set_view(view, &session.engine.leases);
    Ok(())
}

/// Exports the snapshot of a statement and returns its name. As data nodes keep old rows for it, this is not for roles that
/// can read no table.
pub(super) fn export(frame: &Frame) -> Result<String, Error> {
    let mut tables = frame.snapshot.image.catalog.tables();
    if !tables.any(|table| frame.rights.allows(Right::Read, Object::Table(table))) {
        frame.rights.check(Right::Read, Object::Function(EXPORT_FUNCTION))?;
    }
    let view = frame.facts.fixed_view.as_ref().ok_or_else(|| {
        let message =
            "pg_export_snapshot() requires a transaction with isolation level REPEATABLE READ";
        Error::of("25001", message)
    })?;
    let engine = &frame.engine;
    if engine.exported_snapshots.add(view) {
        // An export announces a long use.
        tokio::spawn(Arc::clone(&engine.leases).renew(view.snapshot()));
    }
    Ok(view.applied.to_string())
}
