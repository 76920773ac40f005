//! Sends a transaction's parts and its outcome to the data nodes.

mod decision_outbox;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::join_all;
use hypertide_proto::{
    call_stream::{DECIDE, PREPARE},
    decision::Decision,
    deferred_sync::SyncRequest,
    error::{Code, RpcError},
    ids::{ChunkId, Rid, TxnId},
    version::ClusterVersion,
    wire::storage::{DecideRequest, KeyLookup, Part, PrepareReply, PrepareRequest},
};
use hypertide_runtime::Error;

pub use self::decision_outbox::DecisionOutbox;
use self::decision_outbox::HOLD_TIME;
use super::write_context::WriteContext;

/// Time limit of one attempt to make parts durable. A node that hangs is removed from the in-sync set meanwhile, and
/// the next attempt reads the new set from the catalog.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit of one attempt to deliver a decision.
const DECIDE_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts to deliver a decision. A data node that misses all of them asks for it.
const DECIDE_ATTEMPTS: u32 = 3;

/// Result of sending parts to one disk.
#[derive(Debug)]
pub(crate) struct Delivery {
    /// Data node and incarnation.
    pub(crate) rid: Rid,
    /// Chunk and number of each part.
    pub(crate) numbers: Vec<(ChunkId, u32)>,
    pub(crate) sync: SyncRequest,
    pub(crate) outcome: Result<PrepareReply, Refused>,
}

/// Reason why a disk has not accepted parts.
#[derive(Debug)]
pub(crate) struct Refused {
    /// True if a retry, or a change of the chunk's replicas, may solve it.
    pub(crate) transient: bool,
    /// True if a pending transaction has reserved the same rows. The reservation either ends or becomes a conflict.
    pub(crate) reserved: bool,
    /// Error for the client if retries do not help.
    pub(crate) error: Error,
}

impl Refused {
    /// The delivery was cancelled, because the replica of a chunk was removed or the chunk was closed.
    pub(crate) fn needless(chunk: ChunkId) -> Self {
        let error = Error::of("57P03", format_args!("the replicas of chunk {chunk} changed"));
        Self { transient: true, reserved: false, error }
    }
}

/// Parts of a transaction for one disk.
#[derive(Debug)]
pub(crate) struct Shipment {
    /// Transaction id.
    pub(crate) txn: TxnId,
    /// Data node and incarnation.
    pub(crate) rid: Rid,
    /// Parts to send.
    pub(crate) parts: Vec<Part>,
    /// Keys that must have no row, for an ordered append.
    pub(crate) absent_keys: Vec<KeyLookup>,
    pub(crate) sync: SyncRequest,
}

/// Sends parts to one disk.
pub(crate) async fn prepare(
    context: &WriteContext,
    shipment: Shipment,
    deadline: Instant,
) -> Result<PrepareReply, Refused> {
    let rid = shipment.rid;
    let deadline = deadline.min(Instant::now() + PREPARE_TIMEOUT);
    let image = context.catalog.image();
    let node = image.catalog.data_node(rid.node).filter(|node| node.rid == rid);
    let name = node.map_or_else(|| rid.to_string(), |node| node.name.clone());
    let answer = match node {
        Some(node) => {
            // If the request is lost, the data node asks for them.
            let decisions = context.outbox.take(rid).into_iter().map(Into::into).collect();
            let request = PrepareRequest { decisions, ..request(context, shipment, deadline) };
            send(context, &node.rpc, request, deadline).await
        }
        None => {
            Err(RpcError::new(Code::Unavailable, "the data node's current disk is not registered"))
        }
    };
    answer.map_err(|error| {
        // Only errors caused by the rows themselves are final; a failed node may be removed from
        // the replicas.
        let (code, what) = (error.code, format!("[{name}]: {}", error.message));
        let crossed = matches!(code, Code::Reserved | Code::Contended);
        let transient = !crossed && !matches!(code, Code::Invalid | Code::TooLarge);
        let error = match crossed {
            true => contended(match code {
                Code::Reserved => "Another transaction is about to change the same rows.",
                _ => "Another transaction has changed the same rows.",
            }),
            false if code == Code::DiskFull => {
                Error::of("53100", format_args!("data node {name} has no space for more rows"))
                    .with_detail(error.message)
                    .with_hint("Free disk space on the data node, drop chunks, or add a data node.")
            }
            false => {
                let mut error = Error::from(error);
                error.message = what;
                error
            }
        };
        Refused { transient, reserved: code == Code::Reserved, error }
    })
}

/// Returns the error for a transaction that lost a conflict with a concurrent one.
pub fn contended(what: impl std::fmt::Display) -> Error {
    Error::of("40001", "could not serialize access due to concurrent update")
        .with_detail(what)
        .with_hint("The transaction might succeed if retried.")
}

/// Returns the request for a shipment, without decisions.
pub(crate) fn request(
    context: &WriteContext,
    shipment: Shipment,
    deadline: Instant,
) -> PrepareRequest {
    let Shipment { txn, rid, parts, absent_keys, sync } = shipment;
    PrepareRequest {
        cluster: context
            .catalog
            .cluster()
            .map_or_else(Bytes::new, |cluster| cluster.0.to_vec().into()),
        txn: Some(txn.into()),
        rid: Some(rid.into()),
        parts,
        absent_keys,
        defers_sync: sync == SyncRequest::Deferred,
        decisions: Vec::new(),
        deadline_ms: left(deadline).as_millis().try_into().unwrap_or(u32::MAX),
    }
}

async fn send(
    context: &WriteContext,
    address: &str,
    request: PrepareRequest,
    deadline: Instant,
) -> Result<PrepareReply, RpcError> {
    let rid = request.rid;
    let call = PREPARE.call(&context.channels, address, request);
    let answer = tokio::time::timeout(left(deadline), call).await;
    let answer = answer
        .map_err(|_| RpcError::new(Code::DeadlineExceeded, "no response before the deadline"))?;
    context.catalog.hints().note_prepared(answer.as_ref().ok());
    let reply = answer.map_err(RpcError::from)?;
    if reply.rid == rid {
        return Ok(reply);
    }
    Err(RpcError::new(Code::WrongNode, "the data node answered with another disk"))
}

fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Sends a transaction's outcome to data nodes, with a few attempts each. Every node gets the links of all chunks: a rebuild of
/// the catalog completes the commit on one disk by the decision in the journal of another.
pub(crate) async fn decide(context: Arc<WriteContext>, disks: BTreeSet<Rid>, decision: Decision) {
    let send = |rid| send_decisions(Arc::clone(&context), rid, vec![decision.clone()]);
    join_all(disks.into_iter().map(send)).await;
}

/// Sends the outcome of a transaction that reserves nothing in the background: at once, or with the next prepares.
pub(crate) fn decide_soon(context: Arc<WriteContext>, disks: BTreeSet<Rid>, decision: Decision) {
    let now = Instant::now();
    let may_wait = context.outbox.count_commit(disks.len(), now)
        && context.staged.is_none()
        && context.catalog.image().catalog.cluster_version() >= ClusterVersion::SMALL_WRITES;
    if !may_wait {
        tokio::spawn(decide(context, disks, decision));
    } else if context.outbox.hold(disks, &decision, now) {
        tokio::spawn(send_overdue(context));
    }
}

/// Sends the decisions that no prepare took along, until none is waiting.
async fn send_overdue(context: Arc<WriteContext>) {
    loop {
        tokio::time::sleep(HOLD_TIME).await;
        let Some(overdue) = context.outbox.take_overdue(Instant::now()) else { return };
        for (rid, decisions) in overdue {
            tokio::spawn(send_decisions(Arc::clone(&context), rid, decisions));
        }
    }
}

async fn send_decisions(context: Arc<WriteContext>, rid: Rid, decisions: Vec<Decision>) {
    let address = context.catalog.image().catalog.data_node(rid.node).map(|node| node.rpc.clone());
    let Some(address) = address else { return };
    for attempt in 1..=DECIDE_ATTEMPTS {
        if tell(&context, &address, &decisions).await {
            return;
        }
        tokio::time::sleep(DECIDE_TIMEOUT / 10 * attempt).await;
    }
    tracing::debug!(%address, "could not deliver decisions; the data node will ask for them");
}

async fn tell(context: &WriteContext, address: &str, decisions: &[Decision]) -> bool {
    let Some(cluster) = context.catalog.cluster() else { return false };
    let request = DecideRequest {
        cluster: cluster.0.to_vec().into(),
        decisions: decisions.iter().cloned().map(Into::into).collect(),
    };
    DECIDE.call_within(&context.channels, address, request, DECIDE_TIMEOUT).await.is_ok()
}
