//! Decides which of the transactions that are pending at a data node no access node will finish.
//!
//! Readers wait for this answer, so a silent access node is watched in the background.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, TxnId},
    wire::{meta::StillOpenRequest, types},
};

use crate::node::{CatalogWriter, MetaNode};

/// Age of a pending transaction from which its access node is watched.
const WATCHED_AGE: Duration = Duration::from_secs(3);
/// Age after which it is aborted, unless its access node still has it open.
const OPEN_MAX: Duration = Duration::from_secs(30);
/// Time limit for an access node to say which of its transactions are open, and the least time between two probes.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that was not asked for so long may have been back meanwhile.
const WATCH_GAP_MAX: Duration = Duration::from_secs(15);

/// The access nodes with old pending transactions.
#[derive(Debug)]
pub(crate) struct CoordinatorWatch {
    node: Arc<MetaNode>,
    watched: Mutex<BTreeMap<AccessId, WatchedNode>>,
}

#[derive(Debug)]
struct WatchedNode {
    probed: Instant,
    /// Start of the first question since its last answer, if that has failed.
    silent_since: Option<Instant>,
}

impl CoordinatorWatch {
    pub(crate) fn new(node: Arc<MetaNode>) -> Arc<Self> {
        Arc::new(Self { node, watched: Mutex::default() })
    }

    /// Takes undecided transactions with their ages, and returns those to abort.
    pub(crate) async fn find_abandoned(
        self: &Arc<Self>,
        cluster: &Bytes,
        pending: Vec<(TxnId, Duration)>,
    ) -> Vec<TxnId> {
        let mut overdue: BTreeMap<AccessId, Vec<TxnId>> = BTreeMap::new();
        for (txn, age) in pending.into_iter().filter(|(_, age)| *age > WATCHED_AGE) {
            overdue.entry(txn.access).or_default().extend((age > OPEN_MAX).then_some(txn));
        }
        // The rest is for a data node that first asks the silent node itself.
        let silence_max = Duration::from_millis(self.node.tuning().lock_expiry_ms) * 5 / 6;
        let asked = overdue.into_iter().map(async |(access, mut txns)| {
            let silence = self.probe(cluster, access);
            if txns.is_empty() || silence.is_some_and(|silence| silence < silence_max) {
                return Vec::new();
            }
            match self.ask_open(cluster, access, txns.clone()).await {
                Some(open) => txns.retain(|txn| !open.contains(txn)),
                None if silence.is_none() => txns.clear(),
                None => {}
            }
            txns
        });
        futures::future::join_all(asked).await.concat()
    }

    fn watched(&self) -> MutexGuard<'_, BTreeMap<AccessId, WatchedNode>> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a question if one is due, and returns for how long the node has been silent.
    fn probe(self: &Arc<Self>, cluster: &Bytes, access: AccessId) -> Option<Duration> {
        let mut watched = self.watched();
        watched.retain(|_, node| node.probed.elapsed() < WATCH_GAP_MAX);
        let known = watched.get(&access);
        let silent_since = known.and_then(|node| node.silent_since);
        if known.is_none_or(|node| node.probed.elapsed() >= OPEN_TIMEOUT) {
            watched.insert(access, WatchedNode { probed: Instant::now(), silent_since });
            let (watch, cluster) = (Arc::clone(self), cluster.clone());
            tokio::spawn(async move { watch.ask_open(&cluster, access, Vec::new()).await });
        }
        silent_since.map(|since| since.elapsed())
    }

    /// Returns those of the transactions that the node has open; `None` if it is silent.
    async fn ask_open(
        &self,
        cluster: &Bytes,
        access: AccessId,
        txns: Vec<TxnId>,
    ) -> Option<Vec<TxnId>> {
        let began = Instant::now();
        let answer = self.call(cluster.clone(), access, txns).await;
        if let Some(node) = self.watched().get_mut(&access) {
            if let (Err(error), None) = (&answer, node.silent_since) {
                tracing::info!(
                    "could not ask access node {access} for its open transactions: {error}"
                );
            }
            node.silent_since = answer.is_err().then(|| node.silent_since.unwrap_or(began));
        }
        answer.ok()
    }

    async fn call(
        &self,
        cluster: Bytes,
        access: AccessId,
        txns: Vec<TxnId>,
    ) -> Result<Vec<TxnId>, RpcError> {
        if access == self.node.id() {
            return Ok(self.node.still_open(txns));
        }
        let image = self.node.image();
        let Some(other) = image.catalog.access_node(access) else { return Ok(Vec::new()) };
        let mut client = self.node.config().channels.meta(&other.rpc)?;
        let txns = txns.into_iter().map(types::TxnId::from).collect();
        let asked = client.still_open(StillOpenRequest { cluster, txns });
        let answer = tokio::time::timeout(OPEN_TIMEOUT, asked)
            .await
            .map_err(|_| RpcError::new(Code::DeadlineExceeded, "it did not answer in time"))?;
        Ok(answer?.into_inner().open.into_iter().map(TxnId::from).collect())
    }
}
