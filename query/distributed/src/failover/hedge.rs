//! Decides when to send a slow fragment to a second replica (hedged reads).
//!
//! - *Late*: the fragment takes longer than 95 % of recent ones, and the budget for duplicate fragments is not used
//!   up.
//! - *Silent*: the node left two trivial requests in a row unanswered. A frozen process keeps its connections open,
//!   so nothing else reveals it as quickly; the leader takes longer to declare a node down.
//!
//! The first node may still answer: the first response wins, and dropping the other stream ends its work. Both read
//! the same snapshot.

use std::time::{Duration, Instant};

use hypertide_proto::{ids::NodeId, wire::storage::ChunksRequest};

use crate::StatementContext;

/// Time without a response after which a node is probed.
const PROBE_AFTER: Duration = Duration::from_millis(400);
/// Time that a node has to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// Number of unanswered probes in a row after which a node counts as silent.
const PROBES: u32 = 2;
/// Pause between probes of a node that answers: it is working and should not be disturbed.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Reason for sending a fragment to a second replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slow {
    /// The fragment takes longer than most.
    Late,
    /// The node does not answer probes or has failed.
    Silent,
}

/// Resolves when a fragment should also be sent to another replica, which may never happen.
pub(crate) async fn slow(statement: &StatementContext, node: NodeId) -> Slow {
    let silent = silent(statement, node);
    let late = async {
        match statement.latencies.patience() {
            Some(patience) => tokio::time::sleep(patience).await,
            None => std::future::pending().await,
        }
        if !statement.latencies.take() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        silent = silent => silent,
        () = late => Slow::Late,
    }
}

/// Resolves when the node has left [`PROBES`] probes in a row unanswered.
pub(crate) async fn silent(statement: &StatementContext, node: NodeId) -> Slow {
    tokio::time::sleep(PROBE_AFTER).await;
    let mut unanswered = 0;
    while unanswered < PROBES {
        let asked = Instant::now();
        match answers(statement, node).await {
            true => {
                unanswered = 0;
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            false => {
                unanswered += 1;
                // A refused connection fails at once, but is no reason to probe again at once.
                tokio::time::sleep(PROBE_TIMEOUT.saturating_sub(asked.elapsed())).await;
            }
        }
    }
    Slow::Silent
}

/// Returns true if the node answers a trivial request.
async fn answers(statement: &StatementContext, node: NodeId) -> bool {
    let image = &statement.snapshot.image;
    let (Some(node), Some(cluster)) = (image.catalog.data_node(node), statement.catalog.cluster())
    else {
        return false;
    };
    let Ok(mut client) = statement.channels.linked_storage(&node.rpc) else { return false };
    // Chunk 0 does not exist, so the response is empty.
    let request = ChunksRequest { cluster: cluster.0.to_vec().into(), chunks: vec![0] };
    let asked = tokio::time::timeout(PROBE_TIMEOUT, client.chunks(request));
    matches!(asked.await, Ok(Ok(_)))
}
