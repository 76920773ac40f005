//! The rows of its own transaction that a statement sees: those of earlier statements, not those that it writes itself.

use std::{collections::BTreeMap, sync::Arc};

use hypertide_meta::catalog::OwnChanges;
use hypertide_proto::{
    ids::{ChunkId, NodeId, TxnId},
    time::TimeRange,
};
use hypertide_storage::OwnParts;
use tokio::sync::{Notify, watch};

/// Rows of an open transaction that a statement sees.
///
/// A transaction writes numbered parts to each chunk. A statement sees the parts that were there when it began.
#[derive(Clone, Debug)]
pub struct OwnRows {
    txn: TxnId,
    /// Number of visible parts in each chunk.
    parts: Arc<BTreeMap<ChunkId, u32>>,
    /// Bounds of the times of the deleted rows in each chunk. Only the access node knows them.
    erased: Arc<BTreeMap<ChunkId, TimeRange>>,
    /// The visible parts that some replicas may still lack.
    in_transit: BTreeMap<(ChunkId, NodeId), PartsInTransit>,
    /// Keeps the writer from replacing the visible parts.
    _pin: Option<Arc<dyn std::fmt::Debug + Send + Sync>>,
}

/// Parts that the writer sends to a replica in the background, after a delay.
#[derive(Clone, Debug)]
pub struct PartsInTransit {
    /// Ends the delay.
    pub is_needed: Arc<Notify>,
    /// Closed once the replica has the parts, or waiting for it is of no use.
    pub sending: watch::Receiver<()>,
}

impl PartsInTransit {
    /// Ends the delay, and waits for the delivery. If that has failed, the replica refuses the read.
    pub async fn hurry(&self) {
        self.is_needed.notify_one();
        let mut sending = self.sending.clone();
        while sending.changed().await.is_ok() {}
    }
}

impl OwnRows {
    /// Creates the view of a transaction that has written this number of parts to each chunk.
    pub fn new(txn: TxnId, parts: impl IntoIterator<Item = (ChunkId, u32)>) -> Self {
        Self {
            txn,
            parts: Arc::new(parts.into_iter().collect()),
            erased: Arc::default(),
            in_transit: BTreeMap::new(),
            _pin: None,
        }
    }

    /// Holds the writer's pin of the visible parts.
    pub fn with_pin(self, pin: Arc<dyn std::fmt::Debug + Send + Sync>) -> Self {
        Self { _pin: Some(pin), ..self }
    }

    /// Adds the times in which the transaction has deleted rows.
    pub fn with_erased(self, erased: BTreeMap<ChunkId, TimeRange>) -> Self {
        Self { erased: Arc::new(erased), ..self }
    }

    /// Adds the parts that are on their way to replicas.
    pub fn with_parts_in_transit(
        self,
        in_transit: BTreeMap<(ChunkId, NodeId), PartsInTransit>,
    ) -> Self {
        Self { in_transit, ..self }
    }

    /// Returns the parts for which a read of a chunk at a node has to wait.
    pub fn in_transit(&self, chunk: ChunkId, node: NodeId) -> Option<&PartsInTransit> {
        self.in_transit.get(&(chunk, node)).filter(|parts| parts.sending.has_changed().is_ok())
    }

    /// Returns the changes of a chunk that a reader of a continuous aggregate has to add.
    pub fn changes(&self, chunk: ChunkId) -> OwnChanges {
        OwnChanges {
            has_rows: self.of_chunk(chunk).parts > 0,
            erased: self.erased.get(&chunk).copied(),
        }
    }

    /// Returns the transaction.
    pub fn txn(&self) -> TxnId {
        self.txn
    }

    /// Returns the visible parts of a chunk.
    pub fn of_chunk(&self, chunk: ChunkId) -> OwnParts {
        OwnParts { txn: self.txn, parts: self.parts.get(&chunk).copied().unwrap_or(0) }
    }
}
