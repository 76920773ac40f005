//! Views about the cluster: the schema `hypertide` (nodes, replicas, copies, moves, rebalancing) and
//! `chunk_replication_status`.

use std::collections::BTreeSet;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use hypertide_meta::{
    Image,
    catalog::{Chunk, ChunkState, Order, Table},
};
use hypertide_planner::stored_table::advice;
use hypertide_proto::{
    ids::{ChunkId, NodeId, Rid},
    wire::meta::{NodeStatus, StatusReply, Transfer},
};

use super::{
    timescale::{hypertables_of, node_names},
    to_micros,
};
use crate::{
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `timescaledb_experimental.chunk_replication_status`.
    pub(crate) struct ReplicationStatusRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        chunk_schema: Text,
        chunk_name: Text,
        desired_num_replicas: Int4,
        num_replicas: Int4,
        replica_nodes: TextArray,
        non_replica_nodes: TextArray,
    }
}

pub(crate) fn chunk_replication_status(image: &Image) -> Vec<ReplicationStatusRow> {
    let mut rows = Vec::new();
    for (table, made) in hypertables_of(image) {
        for chunk in image.catalog.chunks_of(table.id) {
            let holds = |node: &NodeId| chunk.in_sync.iter().any(|rid| rid.node == *node);
            let others = made.data_nodes.iter().copied().filter(|node| !holds(node));
            rows.push(ReplicationStatusRow {
                hypertable_schema: table.schema.clone(),
                hypertable_name: table.name.clone(),
                chunk_schema: made.chunk_schema.clone(),
                chunk_name: chunk.name.clone(),
                desired_num_replicas: made.replication_factor.into(),
                num_replicas: signed(chunk.in_sync.len()),
                replica_nodes: node_names(image, chunk.in_sync.iter().map(|rid| rid.node)),
                non_replica_nodes: node_names(image, others),
            });
        }
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.replicas`: every replica in the catalog, including those of reference tables.
    pub(crate) struct ReplicaRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        chunk_name: Text,
        chunk_id: Int8,
        chunk_state: Text,
        epoch: Int8,
        node_name: Text,
        incarnation: Int8,
        /// in-sync, joining, left (outside the write set, may return) or damaged.
        state: Text,
        /// The replica holds all commits up to this one; `complete` is true if that includes the
        /// last commit.
        csn: Int8,
        complete: Bool,
        /// Advice to the operator for a damaged chunk.
        advice: Option<Text>,
    }
}

pub(crate) fn replicas(image: &Image, status: &StatusReply) -> Vec<ReplicaRow> {
    let mut rows = Vec::new();
    let wrong: BTreeSet<(u64, Rid)> = status
        .damaged
        .iter()
        .filter_map(|replica| Some((replica.chunk, replica.rid?.into())))
        .collect();
    for table in image.catalog.tables() {
        for chunk in image.catalog.chunks_of(table.id) {
            for (rid, state, csn) in copies(chunk) {
                let damaged = wrong.contains(&(chunk.id.0, rid));
                rows.push(ReplicaRow {
                    hypertable_schema: table.schema.clone(),
                    hypertable_name: table.name.clone(),
                    chunk_name: chunk.name.clone(),
                    chunk_id: signed(chunk.id.0),
                    chunk_state: chunk.state.to_string(),
                    epoch: signed(chunk.epoch.0),
                    node_name: node_name(image, rid.node),
                    incarnation: signed(rid.incarnation.0),
                    state: if damaged { "damaged" } else { state }.into(),
                    csn: signed(csn),
                    complete: !damaged && csn == chunk.last_csn.0,
                    advice: (chunk.state == ChunkState::Damaged).then(|| advice(chunk)),
                });
            }
        }
    }
    rows
}

/// Returns the replicas of a chunk with their state and the commit up to which they are complete.
fn copies(chunk: &Chunk) -> Vec<(Rid, &'static str, u64)> {
    let in_sync = chunk.in_sync.iter().map(|rid| (*rid, "in-sync", chunk.last_csn.0));
    let joining = chunk.joining.iter().map(|joiner| (joiner.rid, "joining", joiner.csn.0));
    let left = chunk.left.iter().map(|(rid, csn)| (*rid, "left", csn.0));
    in_sync.chain(joining).chain(left).collect()
}

typed_row! {
    /// Rows of `hypertide.joins`: copies that are running, have recently ended, or will be retried.
    pub(crate) struct ReplicaJoinRow {
        hypertable_schema: Option<Text>,
        hypertable_name: Option<Text>,
        chunk_name: Option<Text>,
        chunk_id: Int8,
        source_node: Option<Text>,
        target_node: Option<Text>,
        /// return, repair, order, drain or rebalance.
        reason: Text,
        /// copying, joining, done or failed.
        phase: Text,
        bytes: Int8,
        whole: Bool,
        elapsed_ms: Int8,
        failures: Int4,
        error: Option<Text>,
    }
}

pub(crate) fn joins(image: &Image, status: &StatusReply) -> Vec<ReplicaJoinRow> {
    let mut rows = Vec::new();
    for transfer in &status.transfers {
        let of = owner(image, ChunkId(transfer.chunk));
        rows.push(ReplicaJoinRow {
            hypertable_schema: of.map(|(table, _)| table.schema.clone()),
            hypertable_name: of.map(|(table, _)| table.name.clone()),
            chunk_name: of.map(|(_, chunk)| chunk.name.clone()),
            chunk_id: signed(transfer.chunk),
            source_node: end(image, transfer.source),
            target_node: end(image, transfer.target),
            reason: transfer.reason.clone(),
            phase: transfer.phase.clone(),
            bytes: signed(transfer.bytes),
            whole: transfer.whole,
            elapsed_ms: signed(transfer.elapsed_ms),
            failures: transfer.failures.into(),
            error: error_of(transfer),
        });
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.moves`: unfinished copies and moves that operators ordered.
    pub(crate) struct ChunkMoveRow {
        operation_id: Text,
        kind: Text,
        chunk_name: Option<Text>,
        chunk_id: Int8,
        source_node: Option<Text>,
        destination_node: Text,
        ordered_at: TimestampTz,
        /// waiting, copying, joining, failed or done.
        phase: Text,
        bytes: Int8,
        error: Option<Text>,
    }
}

pub(crate) fn moves(image: &Image, status: &StatusReply) -> Vec<ChunkMoveRow> {
    let mut rows = Vec::new();
    for order in image.catalog.orders() {
        let transfer = status.transfers.iter().rev().find(|transfer| carries(transfer, order));
        let copied = image
            .catalog
            .chunk(order.chunk)
            .is_some_and(|chunk| chunk.in_sync.iter().any(|rid| rid.node == order.target));
        let phase = match transfer {
            _ if copied => "done",
            Some(transfer) => &transfer.phase,
            None => "waiting",
        };
        rows.push(ChunkMoveRow {
            operation_id: order.operation.clone(),
            kind: if order.source.is_some() { "move" } else { "copy" }.into(),
            chunk_name: owner(image, order.chunk).map(|(_, chunk)| chunk.name.clone()),
            chunk_id: signed(order.chunk.0),
            source_node: order.source.map(|node| node_name(image, node)),
            destination_node: node_name(image, order.target),
            ordered_at: to_micros(order.at_ms),
            phase: phase.into(),
            bytes: signed(transfer.map_or(0, |transfer| transfer.bytes)),
            error: transfer.and_then(error_of),
        });
    }
    rows
}

fn error_of(transfer: &Transfer) -> Option<String> {
    (!transfer.error.is_empty()).then(|| transfer.error.clone())
}

fn carries(transfer: &Transfer, order: &Order) -> bool {
    let target = transfer.target.map(Rid::from).map(|rid| rid.node);
    transfer.chunk == order.chunk.0 && target == Some(order.target)
}

typed_row! {
    /// The only row of `hypertide.rebalancing`. Totals count from the start of the current leader's term.
    pub(crate) struct RebalancingStatusRow {
        enabled: Bool,
        bytes_per_second: Int8,
        running: Int8,
        copies_done: Int8,
        moves_done: Int8,
        bytes_copied: Int8,
        repair_bytes_per_second: Int8,
    }
}

pub(crate) fn rebalancing(image: &Image, status: &StatusReply) -> Vec<RebalancingStatusRow> {
    let now = status.rebalance.unwrap_or_default();
    vec![RebalancingStatusRow {
        enabled: now.enabled,
        bytes_per_second: signed(now.bytes_per_second),
        running: signed(now.running),
        copies_done: signed(now.copies_done),
        moves_done: signed(now.moves_done),
        bytes_copied: signed(now.bytes_copied),
        repair_bytes_per_second: signed(image.catalog.rebalancing().repair_rate()),
    }]
}

typed_row! {
    /// Rows of `hypertide.nodes`: access nodes and data nodes.
    pub(crate) struct NodeRow {
        node_name: Text,
        role: Text,
        state: Text,
        /// voter or learner for access nodes; active, draining or drained for data nodes.
        membership: Text,
        leader: Option<Bool>,
        chunks: Option<Int8>,
        bytes: Option<Int8>,
        rows: Option<Int8>,
        free_bytes: Option<Int8>,
        new_chunks_blocked: Option<Bool>,
        incarnation: Option<Int8>,
        rpc: Text,
        zone: Option<Text>,
    }
}

pub(crate) fn nodes(_image: &Image, status: &StatusReply) -> Vec<NodeRow> {
    let mut rows = Vec::new();
    for node in &status.nodes {
        let data = node.role == "data";
        let of_data = |value: u64| data.then(|| signed(value));
        let NodeStatus { name, role, state, membership, .. } = node;
        rows.push(NodeRow {
            node_name: name.clone(),
            role: role.clone(),
            state: state.clone(),
            membership: membership.clone(),
            leader: (!data).then(|| *name == status.leader),
            chunks: of_data(node.chunks),
            bytes: of_data(node.bytes),
            rows: of_data(node.rows),
            free_bytes: of_data(node.free_bytes),
            new_chunks_blocked: data.then_some(node.blocked),
            incarnation: of_data(node.incarnation),
            zone: node.zone.clone(),
            rpc: node.rpc.clone(),
        });
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.access_nodes`, by which a client finds the other ports of a cluster.
    pub(crate) struct AccessNodeRow {
        node_name: Text,
        /// True for the node of this session.
        is_local: Bool,
        pg: Text,
        flight: Text,
        rpc: Text,
    }
}

pub(crate) fn access_nodes(context: &SystemTableContext<'_>) -> Vec<AccessNodeRow> {
    let own = context.catalog.rpc();
    let nodes = context.snapshot.image.catalog.access_nodes().filter(|node| !node.retired);
    let rows = nodes.map(|node| AccessNodeRow {
        node_name: node.id.to_string(),
        is_local: node.rpc == own,
        pg: node.pg.clone(),
        flight: node.flight.clone(),
        rpc: node.rpc.clone(),
    });
    rows.collect()
}

typed_row! {
    /// The only row of `hypertide.cluster`.
    pub(crate) struct ClusterRow {
        leader: Option<Text>,
        term: Int8,
        cluster_version: Int8,
        chunks: Int8,
        in_sync: Int8,
        under_replicated: Int8,
        joining: Int8,
        damaged: Int8,
        unavailable: Int8,
        /// The whole status as protobuf in Base64, for the commands of a role that may not use the internal port.
        report: Text,
    }
}

pub(crate) fn summary(_image: &Image, status: &StatusReply) -> Vec<ClusterRow> {
    let counts = status.chunks.unwrap_or_default();
    vec![ClusterRow {
        leader: Some(status.leader.clone()).filter(|leader| !leader.is_empty()),
        term: signed(status.term),
        cluster_version: status.cluster_version.into(),
        chunks: signed(counts.total),
        in_sync: signed(counts.in_sync),
        under_replicated: signed(counts.under_replicated),
        joining: signed(counts.joining),
        damaged: signed(counts.damaged),
        unavailable: signed(counts.unavailable),
        report: BASE64_STANDARD.encode(prost::Message::encode_to_vec(status)),
    }]
}

fn owner(image: &Image, id: ChunkId) -> Option<(&Table, &Chunk)> {
    let chunk = image.catalog.chunk(id).filter(|chunk| image.catalog.is_visible(chunk.table))?;
    Some((image.catalog.table(chunk.table)?, chunk))
}

fn end(image: &Image, rid: Option<hypertide_proto::wire::types::Rid>) -> Option<String> {
    rid.map(|rid| node_name(image, Rid::from(rid).node))
}

/// Returns the name of a node, or its id if it no longer exists.
fn node_name(image: &Image, node: NodeId) -> String {
    let known = image.catalog.data_node(node);
    known.map_or_else(|| node.to_string(), |node| node.name.clone())
}
