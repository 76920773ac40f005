//! Heartbeats: report to every access node that this node is alive, and the progress of its chunks. A heartbeat
//! costs as much as there are chunks that changed since the last one.
//!
//! A reply names chunks that the catalog no longer has on this node, because they were dropped or their replica was
//! removed. These are removed, with two exceptions. A chunk with pending parts stays, because their acknowledgement
//! still counts if the replica returns. A chunk that is being copied to this node stays, because the reply may be
//! outdated. Such chunks are reported again, so that a later reply names them again.
//!
//! The removal waits for writes to chunk files, so it runs in a task of its own: a node that sends no heartbeats for
//! two seconds is suspected to be dead. The exceptions are determined after that wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn},
    version::ClusterVersion,
    wire::meta::{self as wire, ChunkCompression, ChunkProgress, HeartbeatReply, HeartbeatRequest},
};
use tokio::{net::TcpStream, task::JoinHandle};

use super::{
    DataNode, Membership, incoming_definitions::IncomingDefinitions, transfers::Transfers,
};
use crate::{
    ChunkReport, ChunkState, ChunkStore, FailedTask, chunk::StoreVersion,
    store::directory_format::format_of, tables::Definitions,
};

const INTERVAL: Duration = Duration::from_millis(500);
/// Shorter than the interval, so that a dead access node delays nothing.
const TIMEOUT: Duration = Duration::from_millis(400);
/// Time for which a heartbeat waits until the definitions of the catalog are saved.
const SAVE_PATIENCE: Duration = Duration::from_millis(100);
/// Maximum number of failed tasks in a heartbeat.
const TASKS_MAX: usize = 100;
/// Number of chunks above which a report is too costly to build again and again for an access node that is down.
const CHEAP_REPORT_CHUNKS: usize = 1_000;

/// The state that an access node has acknowledged.
#[derive(Debug, Default)]
struct Told {
    /// Version of the store in the last acknowledged report; `None` requires a full report.
    reported: Option<StoreVersion>,
    /// Version of the list of removed nodes that it sent last.
    revocations: u64,
    /// Number of chunks in the last report, if that was not acknowledged.
    unacknowledged: usize,
}

/// Sends heartbeats until an access node no longer knows this disk, or most of them refuse this node.
pub(super) async fn run(node: &DataNode) {
    let mut told: BTreeMap<String, Told> = BTreeMap::new();
    let mut removal = Removal::default();
    let mut incoming = IncomingDefinitions::default();
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(member) = node.membership() else { continue };
        let addresses = node.access.addresses();
        told.retain(|address, _| addresses.contains(address));
        for address in addresses {
            told.entry(address).or_default();
        }
        let started = Instant::now();
        // Only the duration of the write matters.
        drop(node.store.probe_disk());
        let common = common(node, &member, &incoming);
        let mut sends = Vec::with_capacity(told.len());
        for (address, told) in &mut told {
            sends.push(beat(node, address, told, &common));
        }
        let replies = join_all(sends).await;
        tracing::trace!("heartbeat took {:?}", started.elapsed());
        // An access node replies `Stale` only after checking the current catalog, so this is not a lagging one.
        let errors = replies.iter().filter_map(|reply| reply.as_ref().err());
        let codes: Vec<Code> = errors.map(|error| error.code).collect();
        let denials = codes.iter().filter(|code| **code == Code::Denied).count();
        if codes.contains(&Code::Stale) || denials * 2 > replies.len() {
            return;
        }
        let replies = replies.into_iter().flatten().collect();
        let dropped = take_replies(node, replies, &mut incoming).await;
        node.store.report_again(&removal.go_on(node, dropped).await);
    }
}

/// Returns the part of the heartbeat that is the same for all access nodes.
fn common(
    node: &DataNode,
    member: &Membership,
    incoming: &IncomingDefinitions,
) -> HeartbeatRequest {
    let (incoming_hash, incoming_bytes) = incoming.progress();
    HeartbeatRequest {
        cluster: member.cluster.0.to_vec().into(),
        rid: Some(member.rid.into()),
        disk: node.store.identity().disk.0.to_vec().into(),
        progress: Vec::new(),
        full: false,
        // If the free space is unknown, report zero, so that no chunk is placed here.
        free_bytes: node.store.free_bytes().unwrap_or(0),
        reserve_bytes: node.store.reserve_bytes(),
        disk_slow: node.store.is_slow(),
        memory_bytes: hypertide_proto::process_usage::resident_bytes(),
        pid: std::process::id(),
        damaged: node.store.damaged().into_iter().map(|chunk| chunk.0).collect(),
        definitions_hash: node.store.definitions_hash(),
        incoming_hash,
        incoming_bytes,
        failed_tasks: node.store.failed_tasks().into_iter().take(TASKS_MAX).map(failed).collect(),
        copied_bytes: node.transfers.received().clone(),
        revocations_version: 0,
        zone: node.zone.clone(),
        workers: node.store.workers() as u32,
        program_version: ClusterVersion::CURRENT.0,
    }
}

fn failed(task: FailedTask) -> wire::FailedTask {
    let FailedTask { chunk, task, error, failing_for } = task;
    let failing_seconds = failing_for.as_secs();
    wire::FailedTask { chunk: chunk.0, task: task.to_owned(), error, failing_seconds }
}

async fn beat(
    node: &DataNode,
    address: &str,
    told: &mut Told,
    common: &HeartbeatRequest,
) -> Result<HeartbeatReply, RpcError> {
    if told.unacknowledged > CHEAP_REPORT_CHUNKS {
        check_reachable(address).await?;
    }
    let (reports, version) = node.store.report_changes(told.reported.unwrap_or_default());
    told.unacknowledged = reports.len();
    let request = HeartbeatRequest {
        progress: reports.iter().map(progress).collect(),
        full: told.reported.is_none(),
        revocations_version: told.revocations,
        ..common.clone()
    };
    let reply = send(node, address, request).await;
    let reply =
        reply.inspect_err(|error| tracing::debug!("heartbeat to {address} failed: {error}"))?;
    // After `Stale`, or `Denied` of most access nodes, this node registers again, and stops with the refusal.
    let cluster = ClusterVersion(reply.cluster_version);
    let own = cluster.admit_node("this data node", ClusterVersion::CURRENT);
    own.map_err(|refusal| RpcError::new(Code::Stale, refusal))?;
    let other = cluster.admit_node("an access node", ClusterVersion(reply.program_version));
    other.map_err(|refusal| RpcError::new(Code::Denied, refusal))?;
    (told.reported, told.unacknowledged) = ((!reply.resync).then_some(version), 0);
    if let Some(revoked) = &reply.revoked {
        node.learn_revoked(revoked)?;
        told.revocations = revoked.version;
    }
    Ok(reply)
}

/// Fails unless the address accepts a connection.
async fn check_reachable(address: &str) -> Result<(), RpcError> {
    let connected = tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await;
    let failed =
        |error| RpcError::new(Code::Unavailable, format_args!("connect to {address}: {error}"));
    connected.unwrap_or_else(|late| Err(late.into())).map(drop).map_err(failed)
}

async fn send(
    node: &DataNode,
    address: &str,
    request: HeartbeatRequest,
) -> Result<HeartbeatReply, RpcError> {
    let mut client = node.channels.meta(address)?;
    let mut request = tonic::Request::new(request);
    request.set_timeout(TIMEOUT);
    let reply = tokio::time::timeout(TIMEOUT, client.heartbeat(request)).await;
    let late = |_| tonic::Status::deadline_exceeded("no answer in time");
    Ok(reply.map_err(late)??.into_inner())
}

pub(super) fn progress(report: &ChunkReport) -> ChunkProgress {
    ChunkProgress {
        chunk: report.chunk.0,
        applied_csn: report.applied_csn.0,
        rows: report.rows,
        bytes: report.segment_bytes,
        cold_line: report.cold_line,
        recent_bytes: report.recent_bytes,
        recent_rows: report.recent_rows,
        chain: report.chain.to_be_bytes().to_vec().into(),
        compression: (report.state != ChunkState::Plain).then_some(ChunkCompression {
            csn: report.compressed_csn.0,
            before_bytes: report.before_bytes,
            after_bytes: report.after_bytes,
        }),
    }
}

/// Adopts the addresses of access nodes and the catalog's definitions. Returns the chunks that the catalog no longer
/// has on this node, with a snapshot from which on that is so.
async fn take_replies(
    node: &DataNode,
    replies: Vec<HeartbeatReply>,
    incoming: &mut IncomingDefinitions,
) -> (BTreeSet<ChunkId>, Csn) {
    let (mut dropped, mut at) = (BTreeSet::new(), Csn(0));
    let mut version = ClusterVersion::UNVERSIONED;
    // The lease only rises, so an access node that lags must not hold it back. The leader also knows when there is none.
    let leader = replies.iter().find(|reply| reply.is_leader).map(|reply| reply.archive_lease);
    if let Some(lease) = leader.or_else(|| replies.iter().map(|reply| reply.archive_lease).max()) {
        node.store.archive().set_lease(lease.map(Csn));
    }
    for reply in replies {
        version = version.max(ClusterVersion(reply.cluster_version));
        if let Some(definitions) = reply.definitions.and_then(|piece| incoming.add(&piece)) {
            keep(node, definitions).await;
        }
        node.access.learn(reply.access.into_iter().map(|member| member.rpc).collect());
        if !reply.dropped.is_empty() {
            at = at.max(Csn(reply.dropped_csn));
        }
        dropped.extend(reply.dropped.into_iter().map(ChunkId));
    }
    save_cluster(node, version).await;
    dropped.retain(|chunk| !node.store.report(&[*chunk]).is_empty());
    (dropped, at)
}

/// The removal of chunks that the catalog no longer has on this node. One runs at a time.
#[derive(Debug, Default)]
struct Removal {
    /// The running removal, which returns the chunks that must stay for now.
    running: Option<JoinHandle<Vec<ChunkId>>>,
}

impl Removal {
    /// Starts to remove these chunks. Returns the ones, also of earlier calls, that must stay for now.
    async fn go_on(
        &mut self,
        node: &DataNode,
        (dropped, at): (BTreeSet<ChunkId>, Csn),
    ) -> Vec<ChunkId> {
        let mut kept = Vec::new();
        if let Some(ended) = self.running.take_if(|running| running.is_finished()) {
            match ended.await {
                Ok(stayed) => kept = stayed,
                Err(error) => tracing::warn!("cannot remove chunks: {error}"),
            }
        }
        let dropped: Vec<ChunkId> = dropped.into_iter().collect();
        if self.running.is_some() {
            kept.extend(dropped);
        } else if !dropped.is_empty() {
            let (store, transfers) = (Arc::clone(&node.store), Arc::clone(&node.transfers));
            self.running = Some(tokio::task::spawn_blocking(move || {
                remove_chunks(&store, &transfers, dropped, at)
            }));
        }
        kept
    }
}

/// Removes chunks, except for those that must stay for now. Returns these.
fn remove_chunks(
    store: &ChunkStore,
    transfers: &Transfers,
    dropped: Vec<ChunkId>,
    at: Csn,
) -> Vec<ChunkId> {
    let now = Instant::now();
    let kept = store.drop_unless(&dropped, at, |replicas, chunk| {
        transfers.lately(chunk) || !replicas.pending(&[chunk], now).is_empty()
    });
    match kept {
        Ok(kept) => {
            let removed = dropped.len() - kept.len();
            if removed > 0 {
                tracing::info!(
                    "removed {removed} chunks that the catalog no longer has on this node"
                );
            }
            kept
        }
        Err(error) => {
            tracing::warn!("cannot remove chunks: {error}");
            dropped
        }
    }
}

/// Saves a copy of the catalog's definitions, from which the catalog can be rebuilt if all access nodes are lost.
///
/// Heartbeats go on while the disk does not respond, since they report it. Access nodes send the definitions again until
/// a heartbeat confirms them.
async fn keep(node: &DataNode, definitions: Definitions) {
    let Ok(one) = Arc::clone(&node.saving).try_lock_owned() else { return };
    let store = Arc::clone(&node.store);
    let saving = tokio::task::spawn_blocking(move || {
        if let Err(error) = store.save_definitions(definitions) {
            tracing::warn!("cannot save a copy of the catalog's definitions: {error}");
        }
        drop(one);
    });
    if let Ok(Err(error)) = tokio::time::timeout(SAVE_PATIENCE, saving).await {
        tracing::warn!("saving a copy of the catalog's definitions panicked: {error}");
    }
}

/// Saves the addresses of the access nodes, the removed nodes and the format of the cluster version for the next start.
async fn save_cluster(node: &DataNode, version: ClusterVersion) {
    let mut identity = node.store.identity();
    let mut addresses = node.access.addresses();
    addresses.sort_unstable();
    let mut saved = identity.access.clone();
    saved.sort_unstable();
    let revoked = node.revoked();
    let format = identity.format.max(format_of(version));
    if saved != addresses || identity.revoked != revoked || identity.format != format {
        identity.format = format;
        (identity.access, identity.revoked) = (addresses, revoked);
        if let Err(error) = node.save(identity).await {
            tracing::warn!("cannot save the members and the version of the cluster: {error}");
        }
    }
}
