//! Data nodes that failed recently. Statements avoid them while another replica can be read, so that a dead node
//! costs one failed call and not one per statement.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use hypertide_proto::ids::NodeId;

/// Time for which a failed node is avoided.
const AVOIDED_FOR: Duration = Duration::from_secs(3);

/// Recently failed nodes, shared by all statements of an access node.
#[derive(Clone, Debug, Default)]
pub struct Suspects {
    failed: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

impl Suspects {
    /// Records a failure of a node. Returns true if the node was not avoided before.
    pub(crate) fn add(&self, node: NodeId) -> bool {
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let before = failed.insert(node, Instant::now());
        before.is_none_or(|at| at.elapsed() >= AVOIDED_FOR)
    }

    /// Returns the nodes to avoid now.
    pub fn now(&self) -> BTreeSet<NodeId> {
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        failed.retain(|_, at| at.elapsed() < AVOIDED_FOR);
        failed.keys().copied().collect()
    }
}
