//! Snapshot leases: data nodes keep the deleted rows, dropped chunks and moved replicas that a snapshot in use sees.
//!
//! Every statement and every REPEATABLE READ transaction holds a [`SnapshotLease`]. Data nodes keep old versions for a
//! minute in any case, so a short use sends no message. While there are longer ones, the access node regularly sends
//! the oldest of their snapshots to each data node, which protects all later snapshots, too.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use hypertide_meta::CatalogWriter;
use hypertide_proto::{
    client::Channels, error::RpcError, ids::Csn, wire::storage::HoldSnapshotRequest,
};
use tokio::runtime::Handle;

/// Time for which data nodes keep the data of a snapshot after the last request to do so.
const LEASE_MS: u32 = 60_000;
/// Duration of a use from which on data nodes learn of it. Several requests may fail before they remove anything.
const LONG_USE: Duration = Duration::from_secs(20);
/// Pause between two renewals, and the longest wait for a data node to confirm one.
const RENEWAL: Duration = Duration::from_secs(5);

/// The snapshots in use on an access node.
#[derive(Debug)]
pub struct SnapshotLeases {
    catalog: Arc<dyn CatalogWriter>,
    channels: Channels,
    uses: Arc<Mutex<SnapshotUses>>,
}

#[derive(Debug, Default)]
struct SnapshotUses {
    last_number: u64,
    /// Time from which on each use is long, by its snapshot and number.
    long_from: BTreeMap<(Csn, u64), Instant>,
}

/// One use of a snapshot, which ends on drop.
#[derive(Debug)]
pub struct SnapshotLease {
    key: (Csn, u64),
    uses: Arc<Mutex<SnapshotUses>>,
}

impl SnapshotLeases {
    /// Creates an empty set, and starts the task that renews its leases.
    pub fn start(
        catalog: Arc<dyn CatalogWriter>,
        channels: Channels,
        runtime: &Handle,
    ) -> Arc<Self> {
        let leases = Arc::new(Self { catalog, channels, uses: Arc::default() });
        runtime.spawn(keep_renewing(Arc::downgrade(&leases)));
        leases
    }

    /// Begins a use of a snapshot that was just taken.
    pub fn acquire(&self, snapshot: Csn) -> SnapshotLease {
        self.add_use(snapshot, Instant::now() + LONG_USE)
    }

    /// Begins a use of another transaction's snapshot, which may be of any age.
    pub fn acquire_imported(&self, snapshot: Csn) -> SnapshotLease {
        self.add_use(snapshot, Instant::now())
    }

    fn add_use(&self, snapshot: Csn, long_from: Instant) -> SnapshotLease {
        let mut uses = lock(&self.uses);
        uses.last_number += 1;
        let key = (snapshot, uses.last_number);
        uses.long_from.insert(key, long_from);
        SnapshotLease { key, uses: Arc::clone(&self.uses) }
    }

    /// Returns the oldest snapshot whose use is long at `now`.
    pub fn oldest_in_long_use(&self, now: Instant) -> Option<Csn> {
        let uses = lock(&self.uses);
        let oldest = uses.long_from.iter().find(|(_, from)| **from <= now);
        oldest.map(|((snapshot, _), _)| *snapshot)
    }

    /// Asks all data nodes to keep what a snapshot sees. A node that misses the requests of a whole lease may remove old
    /// versions, and then refuses to read at the snapshot.
    pub async fn renew(self: Arc<Self>, snapshot: Csn) {
        let Some(cluster) = self.catalog.cluster() else { return };
        let cluster = cluster.0.to_vec().into();
        let request = HoldSnapshotRequest { cluster, csn: snapshot.0, lease_ms: LEASE_MS };
        let image = self.catalog.image();
        let mut calls = Vec::new();
        for node in image.catalog.data_nodes() {
            calls.push(self.send_renewal(&node.rpc, request.clone()));
        }
        futures::future::join_all(calls).await;
    }

    async fn send_renewal(&self, address: &str, request: HoldSnapshotRequest) {
        let call = async {
            let mut client = self.channels.linked_storage(address)?;
            client.hold_snapshot(request).await?;
            Ok::<_, RpcError>(())
        };
        let answer = tokio::time::timeout(RENEWAL, call).await;
        if !matches!(answer, Ok(Ok(()))) {
            tracing::debug!(address, ?answer, "data node did not confirm the lease of a snapshot");
        }
    }
}

impl Drop for SnapshotLease {
    fn drop(&mut self) {
        lock(&self.uses).long_from.remove(&self.key);
    }
}

async fn keep_renewing(leases: Weak<SnapshotLeases>) {
    loop {
        tokio::time::sleep(RENEWAL).await;
        let Some(leases) = leases.upgrade() else { return };
        if let Some(snapshot) = leases.oldest_in_long_use(Instant::now()) {
            leases.renew(snapshot).await;
        }
    }
}

fn lock(uses: &Mutex<SnapshotUses>) -> MutexGuard<'_, SnapshotUses> {
    uses.lock().unwrap_or_else(PoisonError::into_inner)
}
