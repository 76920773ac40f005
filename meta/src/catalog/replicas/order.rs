//! Orders of operators: copies and moves of single chunks, and the options of rebalancing.
//!
//! An order is a row of the catalog, so a new leader continues it. The row of a move is removed when the move is
//! complete. The row of a copy stays, so that the extra replica is not removed as surplus.

use std::fmt;

use hypertide_proto::ids::{ChunkId, NodeId};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Outcome, Reject, RowKey, apply::Step};

/// Default of [`Rebalancing::bytes_per_second`].
const BYTES_PER_SECOND: u64 = 100 << 20;

/// An operator's order to copy or move a chunk to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    /// Name by which the operation can be queried and cancelled.
    pub operation: String,
    /// The chunk.
    pub chunk: ChunkId,
    /// The node that is to receive a replica.
    pub target: NodeId,
    /// The node whose replica is removed afterwards; `None` for a copy.
    pub source: Option<NodeId>,
    /// Time of the order: milliseconds of log time.
    pub at_ms: u64,
}

/// Options of rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rebalancing {
    /// True if the leader moves chunks to balance the nodes. Repairs do not depend on it.
    pub enabled: bool,
    /// Rate limit of a single copy in bytes per second.
    pub bytes_per_second: u64,
    /// The same for a copy that replaces a missing replica, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair_bytes_per_second: Option<u64>,
}

impl Rebalancing {
    /// Returns the rate limit of a repair in bytes per second.
    #[must_use]
    pub fn repair_rate(&self) -> u64 {
        self.repair_bytes_per_second.unwrap_or(self.bytes_per_second)
    }
}

impl Default for Rebalancing {
    fn default() -> Self {
        Self { enabled: true, bytes_per_second: BYTES_PER_SECOND, repair_bytes_per_second: None }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, chunk, target, source, .. } = self;
        match source {
            Some(source) => write!(f, "{operation}: move {chunk} from {source} to {target}"),
            None => write!(f, "{operation}: copy {chunk} to {target}"),
        }
    }
}

impl fmt::Display for Rebalancing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { enabled, bytes_per_second, repair_bytes_per_second } = self;
        write!(f, "rebalancing enabled={enabled} bytes_per_second={bytes_per_second}")?;
        repair_bytes_per_second.iter().try_for_each(|rate| write!(f, " repair={rate}"))
    }
}

impl Catalog {
    /// Records an order to copy or move a chunk.
    pub(crate) fn order_copy(&mut self, order: &Order, step: &mut Step) -> Result<Outcome, Reject> {
        let refuse = |message: String| Err(Reject::InvalidMove(message));
        let chunk = self.existing_chunk(order.chunk)?;
        let node = |id: NodeId| {
            self.data_nodes.get(&id).ok_or_else(|| Reject::UnknownNode(id.to_string()))
        };
        let target = node(order.target)?;
        if let Some(source) = order.source {
            let source = node(source)?;
            if source.id() == target.id() {
                return refuse("source and destination data node match".to_owned());
            }
            if !chunk.in_sync.contains(&source.rid) {
                let (chunk, source) = (&chunk.name, &source.name);
                return refuse(format!(
                    "chunk \"{chunk}\" does not exist on source data node \"{source}\""
                ));
            }
        }
        if chunk.in_sync.contains(&target.rid) {
            let (chunk, target) = (&chunk.name, &target.name);
            return refuse(format!(
                "chunk \"{chunk}\" already exists on destination data node \"{target}\""
            ));
        }
        let key = (order.chunk, order.target);
        let same = |other: &&Order| other.operation == order.operation;
        if self.orders.contains_key(&key) || self.orders.values().any(|other| same(&other)) {
            return refuse(format!("operation \"{}\" is already in progress", order.operation));
        }
        if order.source.is_some() && self.moves_buckets() {
            self.pin_ordered(chunk.clone(), step);
        }
        self.orders.insert(key, Order { at_ms: step.at_ms, ..order.clone() });
        step.changes.touch(RowKey::Order(key.0, key.1));
        Ok(Outcome::Done)
    }

    /// Cancels an order. The usual placement rules then apply to the replicas that it created.
    pub(crate) fn cancel_order(
        &mut self,
        operation: &str,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let order = self.orders.values().find(|order| order.operation == operation);
        let Some(key) = order.map(|order| (order.chunk, order.target)) else {
            return Err(Reject::InvalidMove(format!("operation \"{operation}\" does not exist")));
        };
        self.remove_order(key, step);
        Ok(Outcome::Changed(vec![key.0]))
    }

    /// Sets the options of rebalancing.
    pub(crate) fn set_rebalancing(
        &mut self,
        wanted: &Rebalancing,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.counters.rebalancing = wanted.clone();
        step.changes.touch(RowKey::Counters);
        Ok(Outcome::Done)
    }

    /// Returns all orders, sorted by chunk and target.
    pub fn orders(&self) -> impl Iterator<Item = &Order> {
        self.orders.values()
    }

    /// Returns true if an order names the chunk.
    pub(crate) fn has_order(&self, chunk: ChunkId) -> bool {
        self.orders.range((chunk, NodeId(0))..=(chunk, NodeId(u64::MAX))).next().is_some()
    }

    /// Returns the options of rebalancing.
    #[must_use]
    pub fn rebalancing(&self) -> &Rebalancing {
        &self.counters.rebalancing
    }

    pub(crate) fn orders_at(&self, node: NodeId) -> impl Iterator<Item = (ChunkId, NodeId)> {
        let at = move |order: &&Order| order.target == node || order.source == Some(node);
        self.orders.values().filter(at).map(|order| (order.chunk, order.target))
    }

    pub(crate) fn remove_order(&mut self, key: (ChunkId, NodeId), step: &mut Step) {
        if self.orders.remove(&key).is_some() {
            step.changes.touch(RowKey::Order(key.0, key.1));
        }
    }
}
