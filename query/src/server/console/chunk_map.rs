//! The map of a table's chunks: counts of replicas by time and data node. Its size does not depend on the number of chunks.
//!
//! A column has one time slice, or as many neighbouring ones as needed. Times without chunks take no room.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{Catalog, Chunk, ChunkState, DataNode, Reject};
use hypertide_proto::ids::{NodeId, TableId};
use hypertide_runtime::{
    Error,
    access::{Right, Rights},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cluster_report::{may_monitor, shown_relation};

const COLUMNS_MAX: usize = 500;
/// Number of chunks that are listed by name, the least healthy first.
const LISTED_MAX: usize = 50;

/// The part of a table that the map shows. Times are texts, because the numbers of JavaScript have only 53 bits.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MapWindow {
    table: TableId,
    columns: usize,
    /// Least start of a chunk.
    first: Option<String>,
    /// Greatest start of a chunk.
    last: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum ReplicaState {
    InSync,
    Compressed,
    /// In sync, with its rows in the archive.
    Cold,
    Joining,
    /// Out of the in-sync set.
    Behind,
    /// On a node that does not serve.
    Offline,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum ChunkHealth {
    Unavailable,
    UnderReplicated,
    Healthy,
}

/// Judges the chunks of one table. Without `monitors` it shows only the in-sync sets, like `timescaledb_information.chunks`.
struct ChunkJudge<'a> {
    catalog: &'a Catalog,
    nodes: BTreeMap<NodeId, &'a DataNode>,
    replicas_wanted: usize,
    monitors: bool,
}

/// Computes the map. It visits all chunks of the table.
pub(super) fn draw(catalog: &Catalog, rights: &Rights, window: &MapWindow) -> Result<Value, Error> {
    let table = catalog.table(window.table).filter(|table| catalog.is_visible(table.id));
    let table = table.ok_or(Reject::UnknownTable(window.table))?;
    rights.check(Right::Measure, shown_relation(catalog, table).into())?;
    let starts = read_time(window.first.as_deref(), i64::MIN)?
        ..=read_time(window.last.as_deref(), i64::MAX)?;
    let judge = ChunkJudge {
        catalog,
        nodes: catalog.data_nodes().map(|node| (node.id(), node)).collect(),
        replicas_wanted: catalog.replicas_wanted(table),
        monitors: may_monitor(rights),
    };
    let chunks = catalog.chunks_of(table.id).filter(|chunk| starts.contains(&chunk.time().start()));
    let mut chunks: Vec<_> = chunks.map(|chunk| (chunk, judge.health(chunk))).collect();
    chunks.sort_by_cached_key(|(chunk, _)| chunk.time().start());
    let slices: Vec<_> = chunks.chunk_by(|a, b| a.0.time().start() == b.0.time().start()).collect();
    let width = slices.len().div_ceil(window.columns.clamp(1, COLUMNS_MAX)).max(1);
    let columns: Value =
        slices.chunks(width).filter_map(|slices| judge.describe_column(&slices.concat())).collect();
    let order = [ChunkHealth::Unavailable, ChunkHealth::UnderReplicated, ChunkHealth::Healthy];
    let listed = order
        .iter()
        .flat_map(|wanted| chunks.iter().rev().filter(move |(_, health)| health == wanted));
    let listed =
        listed.take(LISTED_MAX).map(|(chunk, health)| judge.describe_chunk(chunk, *health));
    let time =
        table.hypertable().map(|_| if table.has_integer_time() { "integer" } else { "timestamp" });
    Ok(json!({
        "time": time,
        "nodes": judge.nodes.values().map(|node| node.name.as_str()).collect::<Value>(),
        "total": chunks.len(),
        "columns": columns,
        "chunks": listed.collect::<Value>(),
    }))
}

fn read_time(text: Option<&str>, open_end: i64) -> Result<i64, Error> {
    let time = text.map_or(Ok(open_end), str::parse);
    time.map_err(|error| Error::of("22023", format_args!("invalid time of a chunk: {error}")))
}

impl ChunkJudge<'_> {
    fn replicas(&self, chunk: &Chunk) -> impl Iterator<Item = (&str, ReplicaState)> {
        let whole = if self.catalog.is_cold(chunk.id) {
            ReplicaState::Cold
        } else if chunk.compressed.is_some() {
            ReplicaState::Compressed
        } else {
            ReplicaState::InSync
        };
        let in_sync = chunk.in_sync.iter().map(move |rid| (rid.node, whole));
        let joining = chunk.joining.iter().map(|joiner| (joiner.rid.node, ReplicaState::Joining));
        let left = chunk.left.iter().filter(|(rid, _)| !chunk.has_member(*rid));
        let others = joining.chain(left.map(|(rid, _)| (rid.node, ReplicaState::Behind)));
        in_sync.chain(others.filter(|_| self.monitors)).filter_map(|(id, state)| {
            let node = self.nodes.get(&id)?;
            Some((
                node.name.as_str(),
                if self.monitors && !node.serves() { ReplicaState::Offline } else { state },
            ))
        })
    }

    fn health(&self, chunk: &Chunk) -> ChunkHealth {
        let readable =
            self.replicas(chunk).filter(|(_, state)| *state <= ReplicaState::Cold).count();
        if readable == 0 || chunk.state == ChunkState::Damaged {
            ChunkHealth::Unavailable
        } else if readable < self.replicas_wanted {
            ChunkHealth::UnderReplicated
        } else {
            ChunkHealth::Healthy
        }
    }

    fn describe_column(&self, chunks: &[(&Chunk, ChunkHealth)]) -> Option<Value> {
        let mut healths: BTreeMap<ChunkHealth, u64> = BTreeMap::new();
        let mut cells: BTreeMap<&str, BTreeMap<ReplicaState, u64>> = BTreeMap::new();
        for (chunk, health) in chunks {
            *healths.entry(*health).or_default() += 1;
            for (node, state) in self.replicas(chunk) {
                *cells.entry(node).or_default().entry(state).or_default() += 1;
            }
        }
        let last = chunks.last()?.0.time();
        Some(json!({
            "first": chunks.first()?.0.time().start().to_string(),
            "last": last.start().to_string(),
            "end": last.end().to_string(),
            "health": healths,
            "cells": self.nodes.values().map(|node| cells.get(node.name.as_str())).collect::<Vec<_>>(),
        }))
    }

    fn describe_chunk(&self, chunk: &Chunk, health: ChunkHealth) -> Value {
        json!({
            "name": chunk.name,
            "start": chunk.time().start().to_string(),
            "end": chunk.time().end().to_string(),
            "rows": chunk.rows,
            "health": health,
            "replicas": self.replicas(chunk).collect::<Vec<_>>(),
        })
    }
}
