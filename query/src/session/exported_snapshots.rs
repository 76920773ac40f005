//! Snapshots that several sessions share: `pg_export_snapshot()` and `SET TRANSACTION SNAPSHOT`.
//!
//! A REPEATABLE READ transaction exports its snapshot under a name, and other transactions on the same access node can
//! import it. The name is the position in the Raft log that `hypertide_snapshot()` returns. A snapshot exists as long
//! as a transaction uses it; the list of names has only weak references. During this time the access node regularly
//! asks the data nodes to keep the deleted rows and dropped chunks that the snapshot sees. These are removed early only
//! if a data node runs out of disk space, or if the access node does not reach it for longer than a lease.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use hypertide_meta::{CatalogWriter, Image};
use hypertide_proto::{client::Channels, wire::storage::HoldSnapshotRequest};

use super::Frame;
use crate::{
    Error, Session,
    access::{Object, Right},
};

/// Name of the function that exports a snapshot.
pub(super) const EXPORT_FUNCTION: &str = "pg_export_snapshot";
/// Time for which data nodes keep the data of a snapshot after the last request to do so.
const LEASE: Duration = Duration::from_secs(60);
/// Pause between two renewals of a lease. Several may fail before the lease ends, and data nodes keep old versions for
/// longer than this even without a lease.
const RENEWAL: Duration = Duration::from_secs(10);
/// Maximum wait for a data node to confirm a renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Exported snapshots, by their position in the Raft log.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExportedSnapshots(Arc<Mutex<BTreeMap<u64, Weak<Image>>>>);

impl ExportedSnapshots {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<Image>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a snapshot; returns true if it was not exported before.
    fn add(&self, view: &Arc<Image>) -> bool {
        let mut named = self.lock();
        named.retain(|_, view| view.strong_count() > 0);
        let new = !named.contains_key(&view.applied);
        if new {
            named.insert(view.applied, Arc::downgrade(view));
        }
        new
    }

    fn find(&self, name: &str) -> Option<Arc<Image>> {
        self.lock().get(&name.parse().ok()?)?.upgrade()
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
    session.block.set_view(view);
    Ok(())
}

/// Exports the snapshot of a statement and returns its name. As data nodes keep old rows for it, this is not for roles that
/// cannot read them.
pub(super) fn export(frame: &Frame) -> Result<String, Error> {
    frame.rights.check(Right::Read, Object::Function(EXPORT_FUNCTION))?;
    let view = frame.facts.fixed_view.as_ref().ok_or_else(|| {
        let message =
            "pg_export_snapshot() requires a transaction with isolation level REPEATABLE READ";
        Error::of("25001", message)
    })?;
    let engine = &frame.engine;
    if engine.exported_snapshots.add(view) {
        tokio::spawn(hold(
            Arc::downgrade(view),
            Arc::clone(&engine.catalog),
            engine.channels.clone(),
        ));
    }
    Ok(view.applied.to_string())
}

/// Asks the data nodes to keep what a snapshot sees, for as long as the snapshot exists. A node that cannot be reached
/// is asked again the next time. If it stays away for longer than [`LEASE`], it may drop old versions, and then refuses
/// to read at the snapshot.
async fn hold(view: Weak<Image>, catalog: Arc<dyn CatalogWriter>, channels: Channels) {
    while let Some(csn) = view.upgrade().map(|view| view.snapshot()) {
        let Some(cluster) = catalog.cluster() else { return };
        let image = catalog.image();
        let asked = image.catalog.data_nodes().filter_map(|node| {
            let mut client = channels.linked_storage(&node.rpc).ok()?;
            let request = HoldSnapshotRequest {
                cluster: cluster.0.to_vec().into(),
                csn: csn.0,
                lease_ms: u32::try_from(LEASE.as_millis()).unwrap_or(u32::MAX),
            };
            let (id, call) = (node.id(), async move { client.hold_snapshot(request).await });
            Some(async move { (id, tokio::time::timeout(RENEWAL_TIMEOUT, call).await) })
        });
        for (node, answer) in futures::future::join_all(asked).await {
            if !matches!(answer, Ok(Ok(_))) {
                tracing::debug!(%node, "data node did not confirm the lease of a snapshot");
            }
        }
        tokio::time::sleep(RENEWAL).await;
    }
}
