//! The status of the cluster: the state of its nodes and the contents of the data nodes.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use hypertide_proto::{
    ids::{AccessId, ChunkId, Rid},
    wire::meta::{
        ChunkCounts, DamagedReplica, NodeStatus, RebalanceStatus, StatusReply, StatusRequest,
    },
};
use tonic::Request;

use crate::{
    catalog::{Chunk, DiskState, Health},
    init::ask_identity,
    node::{CatalogWriter, Image, MetaNode},
};

/// Time limit for an access node to answer a probe.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for the leader's answer.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);

const UP: &str = "up";
const DOWN: &str = "down";
const JOINING: &str = "joining";

/// The role and progress of an access node in its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// True if it leads, as far as it knows.
    pub leads: bool,
    /// Raft term.
    pub term: u64,
    /// Index of the last log entry that its catalog has applied.
    pub applied: u64,
    /// True if the catalog of another voter was found to differ from its own.
    pub catalog_differs: bool,
}

impl MetaNode {
    /// Returns the resident memory of a data node by its last heartbeat; `None` if it is silent.
    #[must_use]
    pub fn reported_memory_bytes(&self, rid: Rid) -> Option<u64> {
        self.fleet().memory_bytes(rid)
    }

    /// Returns the size of the rows in all replicas of a chunk by the last heartbeats, also of silent nodes.
    #[must_use]
    pub fn reported_chunk_bytes(&self, chunk: &Chunk) -> u64 {
        chunk.members().filter_map(|rid| self.fleet().replica_bytes(rid, chunk.id)).sum()
    }

    /// Returns the node's role and progress in its Raft group; `None` if it belongs to none.
    #[must_use]
    pub fn place(&self) -> Option<Place> {
        let leader = &self.member().ok()?.leader;
        Some(Place {
            leads: leader.here(),
            term: leader.view().term,
            applied: self.image().applied,
            catalog_differs: leader.group().comparison_points().differs(),
        })
    }
}

/// Returns the status from the leader, or from this node if the leader does not answer.
pub(crate) async fn ask(node: &MetaNode) -> StatusReply {
    if let Some(reply) = ask_leader(node).await {
        return reply;
    }
    own(node).await
}

async fn ask_leader(node: &MetaNode) -> Option<StatusReply> {
    let member = node.member().ok().filter(|member| !member.leader.here())?;
    let mut client = member.leader.leader_client().ok()?;
    let mut request = Request::new(StatusRequest { forwarded: true });
    request.set_timeout(LEADER_TIMEOUT);
    let asked = tokio::time::timeout(LEADER_TIMEOUT, client.status(request)).await;
    Some(asked.ok()?.ok()?.into_inner())
}

/// Returns the status as this node knows it.
pub(crate) async fn own(node: &MetaNode) -> StatusReply {
    let image = node.image();
    let Ok(member) = node.member() else {
        let nodes = vec![access_status(node, &image, (node.id(), node.rpc()), JOINING).await];
        return StatusReply { nodes, ..StatusReply::default() };
    };
    let view = member.leader.view();
    let members = view.voters.iter().chain(&view.learners).map(async |access| {
        let status =
            access_status(node, &image, (access.0, member.leader.address(access)), UP).await;
        match view.learners.contains(access) {
            true => NodeStatus { membership: "learner".to_owned(), ..status },
            false => status,
        }
    });
    let mut nodes = futures::future::join_all(members).await;
    nodes.extend(data_nodes(node, &image));
    let (transfers, totals) = {
        let jobs = node.jobs();
        (jobs.transfers(), jobs.totals())
    };
    let damaged = damaged(node, &image);
    let failed = nodes.iter().flat_map(|node| &node.failed_tasks).map(|failed| failed.chunk);
    let mentioned = failed.chain(transfers.iter().map(|transfer| transfer.chunk));
    let chunk_name = |id: u64| Some((id, image.catalog.chunk(ChunkId(id))?.name.clone()));
    let chunk_names = mentioned.filter_map(chunk_name).collect();
    let (unreplicated_table_count, unreplicated_tables) = image.catalog.unreplicated_tables();
    StatusReply {
        cluster: Bytes::copy_from_slice(&member.leader.group().cluster().0),
        leader: view.leader.map(|id| id.to_string()).unwrap_or_default(),
        term: view.term,
        applied: image.applied,
        nodes,
        transfers,
        rebalance: Some(RebalanceStatus {
            enabled: image.catalog.rebalancing().enabled,
            bytes_per_second: image.catalog.rebalancing().bytes_per_second,
            repair_bytes_per_second: Some(image.catalog.rebalancing().repair_rate()),
            ..totals
        }),
        chunks: Some(counts(&image, &damaged)),
        damaged,
        chunk_names,
        cluster_version: image.catalog.cluster_version().0,
        default_replication_factor: image.catalog.default_replication_factor().into(),
        unreplicated_tables,
        unreplicated_table_count,
    }
}

/// Returns the members' replicas that were reported to have corrupt data.
fn damaged(node: &MetaNode, image: &Image) -> Vec<DamagedReplica> {
    let counts = |id: &ChunkId, rid: Rid| {
        image.catalog.chunk(*id).is_some_and(|chunk| chunk.has_member(rid))
    };
    let reported = node.fleet().damaged();
    let members = reported.into_iter().filter(|(id, rid)| counts(id, *rid));
    members.map(|(id, rid)| DamagedReplica { chunk: id.0, rid: Some(rid.into()) }).collect()
}

fn counts(image: &Image, damaged: &[DamagedReplica]) -> ChunkCounts {
    let wrong: BTreeSet<u64> = damaged.iter().map(|replica| replica.chunk).collect();
    let sum = image.catalog.standings(|chunk| wrong.contains(&chunk.0));
    ChunkCounts {
        total: sum.total,
        in_sync: sum.in_sync,
        under_replicated: sum.under_replicated,
        joining: sum.joining,
        damaged: sum.damaged,
        unavailable: sum.unavailable,
        crowded: sum.crowded,
    }
}

/// Asks an access node whether it is up. `state` is its state if it answers.
async fn access_status(
    node: &MetaNode,
    image: &Image,
    (id, rpc): (AccessId, String),
    state: &str,
) -> NodeStatus {
    let registered = image.catalog.access_node(id).cloned();
    let answer = if id == node.id() {
        Some((std::process::id(), node.tuning().program_version.0))
    } else {
        let asked = ask_identity(&node.config().channels, &rpc, 0, PROBE_TIMEOUT).await.ok();
        asked
            .filter(|answer| answer.access == id.0)
            .map(|answer| (answer.pid, answer.program_version))
    };
    let state = match (&answer, &registered) {
        (None, _) => DOWN,
        (Some(_), None) => JOINING,
        (Some(_), Some(_)) => state,
    };
    let (pg, flight, http) =
        registered.map(|node| (node.pg, node.flight, node.http)).unwrap_or_default();
    NodeStatus {
        name: id.to_string(),
        role: "access".to_owned(),
        state: state.to_owned(),
        pid: answer.map_or(0, |(pid, _)| pid),
        program_version: answer.map(|(_, version)| version),
        rpc,
        pg,
        flight,
        http,
        id: id.0,
        membership: "voter".to_owned(),
        ..NodeStatus::default()
    }
}

fn data_nodes(node: &MetaNode, image: &Image) -> Vec<NodeStatus> {
    let status = |data: &crate::catalog::DataNode| {
        let heard = node.fleet().summary(data.rid);
        let state = match data.health {
            Health::Up if data.unavailable => DOWN.to_owned(),
            Health::Up if data.disk_state != DiskState::Ready => data.disk_state.to_string(),
            health => health.to_string(),
        };
        NodeStatus {
            name: data.name.clone(),
            role: "data".to_owned(),
            state,
            pid: heard.pid,
            program_version: node.fleet().program_version(data.rid).map(|version| version.0),
            // A node that is down is counted with the chunks that the catalog places on it.
            chunks: if heard.up { heard.chunks } else { placed(image, data.rid) },
            bytes: heard.bytes,
            rows: heard.rows,
            rpc: data.rpc.clone(),
            http: data.http.clone(),
            id: data.id().0,
            membership: image.catalog.node_state(data).to_string(),
            incarnation: data.rid.incarnation.0,
            free_bytes: heard.free_bytes,
            blocked: data.block_new_chunks,
            zone: data.zone.clone(),
            failed_tasks: node.fleet().failed_tasks(data.rid),
            ..NodeStatus::default()
        }
    };
    image.catalog.data_nodes().map(status).collect()
}

fn placed(image: &Image, rid: Rid) -> u64 {
    image.catalog.all_tables().map(|table| image.catalog.replicas(table.id, rid.node)).sum()
}
