//! Sizes of hypertables and chunks, and compression statistics.
//!
//! Sizes are requested from the data nodes. If one does not respond, its sizes are missing and a warning says so, since a
//! partial result is better than none. Compression statistics of that node then come from the catalog, which has them for
//! one replica of each chunk.
//!
//! PostgreSQL divides a size among table, indexes and TOAST. Here the table accounts for all of it.

use std::collections::BTreeMap;

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{
    ids::{ChunkId, NodeId, Rid},
    wire::storage::{ChunkReport, ChunkState},
};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::regclass;
use hypertide_system_catalog::{
    chunk_relations::ChunkRelation,
    indexes::find_index,
    typed_row::{cell_types::Int8, signed, typed_row},
};

use super::{
    chunks::hypertable,
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, required},
        result_shape::{OneRow, OneValue, RowSet},
        returning,
    },
};
use crate::{
    Session,
    session::{
        Frame,
        resolve_table::relation_named,
        sizes::{
            chunks_of,
            replica_reports::{ReplicaReports, stored_bytes},
            storing_table,
        },
    },
};

pub(super) const HYPERTABLE_SIZE: AdminFunction = AdminFunction {
    name: "hypertable_size",
    summary: "Returns the bytes that all replicas of a table take on disk.",
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(OneValue<Option<Int8>>, hypertable_size),
};

pub(super) const HYPERTABLE_DETAILED_SIZE: AdminFunction = AdminFunction {
    name: "hypertable_detailed_size",
    summary: "Lists the size of a hypertable, by data node if it is distributed.",
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<NodeSizeRow>, hypertable_detailed_size),
};

pub(super) const CHUNKS_DETAILED_SIZE: AdminFunction = AdminFunction {
    name: "chunks_detailed_size",
    summary: "Lists the size of each replica of the chunks of a hypertable.",
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<ReplicaSizeRow>, chunks_detailed_size),
};

pub(super) const APPROXIMATE_ROW_COUNT: AdminFunction = AdminFunction {
    name: "approximate_row_count",
    summary: "Estimates the number of rows in a table from the catalog.",
    parameters: &[required("relation", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(OneValue<Option<Int8>>, approximate_row_count),
};

pub(super) const CHUNK_COMPRESSION_STATS: AdminFunction = AdminFunction {
    name: "chunk_compression_stats",
    summary: "Lists the sizes before and after compression for each replica of a chunk.",
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<ReplicaCompressionRow>, chunk_compression_stats),
};

pub(super) const HYPERTABLE_COMPRESSION_STATS: AdminFunction = AdminFunction {
    name: "hypertable_compression_stats",
    summary: "Lists the sizes before and after compression, by data node if the hypertable is distributed.",
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<NodeCompressionRow>, hypertable_compression_stats),
};

pub(super) const CHUNK_COLUMNSTORE_STATS: AdminFunction =
    AdminFunction { name: "chunk_columnstore_stats", ..CHUNK_COMPRESSION_STATS };

pub(super) const HYPERTABLE_COLUMNSTORE_STATS: AdminFunction =
    AdminFunction { name: "hypertable_columnstore_stats", ..HYPERTABLE_COMPRESSION_STATS };

pub(super) const HYPERTABLE_APPROXIMATE_SIZE: AdminFunction =
    AdminFunction { name: "hypertable_approximate_size", ..HYPERTABLE_SIZE };

pub(super) const HYPERTABLE_APPROXIMATE_DETAILED_SIZE: AdminFunction = AdminFunction {
    name: "hypertable_approximate_detailed_size",
    summary: "Returns the size of a hypertable as one row.",
    parameters: &[required("relation", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(OneRow<TotalSizeRow>, total_size_row),
};

pub(super) const HYPERTABLE_INDEX_SIZE: AdminFunction = AdminFunction {
    name: "hypertable_index_size",
    summary: "Returns 0, since indexes take no space.",
    parameters: &[required("index_name", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(OneValue<Option<Int8>>, index_size),
};

typed_row! {
    /// Row of `hypertable_approximate_detailed_size`.
    struct TotalSizeRow {
        table_bytes: Int8,
        index_bytes: Int8 = 0,
        toast_bytes: Int8 = 0,
        total_bytes: Int8,
    }
}

typed_row! {
    /// Row of `hypertable_detailed_size`.
    struct NodeSizeRow {
        table_bytes: Int8,
        index_bytes: Int8 = 0,
        toast_bytes: Int8 = 0,
        total_bytes: Int8,
        node_name: Option<Text>,
    }
}

typed_row! {
    /// Row of `chunks_detailed_size`.
    struct ReplicaSizeRow {
        chunk_schema: Option<Text>,
        chunk_name: Option<Text>,
        table_bytes: Int8,
        index_bytes: Int8 = 0,
        toast_bytes: Int8 = 0,
        total_bytes: Int8,
        node_name: Option<Text>,
    }
}

typed_row! {
    /// Row of `chunk_compression_stats`.
    struct ReplicaCompressionRow {
        chunk_schema: Option<Text>,
        chunk_name: Text,
        compression_status: Text,
        before_compression_table_bytes: Option<Int8>,
        before_compression_index_bytes: Option<Int8>,
        before_compression_toast_bytes: Option<Int8>,
        before_compression_total_bytes: Option<Int8>,
        after_compression_table_bytes: Option<Int8>,
        after_compression_index_bytes: Option<Int8>,
        after_compression_toast_bytes: Option<Int8>,
        after_compression_total_bytes: Option<Int8>,
        node_name: Option<Text>,
    }
}

typed_row! {
    /// Row of `hypertable_compression_stats`.
    struct NodeCompressionRow {
        total_chunks: Int8,
        number_compressed_chunks: Int8,
        before_compression_table_bytes: Option<Int8>,
        before_compression_index_bytes: Option<Int8>,
        before_compression_toast_bytes: Option<Int8>,
        before_compression_total_bytes: Option<Int8>,
        after_compression_table_bytes: Option<Int8>,
        after_compression_index_bytes: Option<Int8>,
        after_compression_toast_bytes: Option<Int8>,
        after_compression_total_bytes: Option<Int8>,
        node_name: Option<Text>,
    }
}

/// `hypertable_size`: total size of all replicas, in bytes.
async fn hypertable_size(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Option<i64>, Error> {
    let Some(chunks) = named_chunks(frame, arguments, "hypertable")? else { return Ok(None) };
    let reports = fetch_reports(session, frame, &chunks).await;
    Ok(Some(signed(reports.values().map(stored_bytes).sum::<u64>())))
}

/// `hypertable_approximate_detailed_size`.
async fn total_size_row(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<TotalSizeRow, Error> {
    let table = hypertable(session, frame, arguments, "relation")?;
    let bytes =
        signed(table_reports(session, frame, &table).await.values().map(stored_bytes).sum::<u64>());
    Ok(TotalSizeRow { table_bytes: bytes, total_bytes: bytes })
}

/// `hypertable_index_size`: NULL for a relation that is no index, as in TimescaleDB.
async fn index_size(
    _session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Option<i64>, Error> {
    let Some(text) = arguments.text("index_name")? else { return Ok(None) };
    let (schema, name) = regclass(&text)?;
    let image = &frame.snapshot.image;
    match find_index(image, &frame.path, schema.as_deref(), &name) {
        Some(_) => Ok(Some(0)),
        None => relation_named(image, schema.as_deref(), &name, &frame.path).map(|_| None),
    }
}

/// `hypertable_detailed_size`: one row for each data node of a distributed hypertable, and one without a name for the rest.
async fn hypertable_detailed_size(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<NodeSizeRow>, Error> {
    let table = hypertable(session, frame, arguments, "hypertable")?;
    let sizes = table_reports(session, frame, &table).await;
    let mut by_node: BTreeMap<_, u64> =
        attached(&table).map(|node| (shown_node(&table, node), 0)).collect();
    for ((_, rid), report) in &sizes {
        *by_node.entry(shown_node(&table, rid.node)).or_default() += stored_bytes(report);
    }
    let rest = by_node.remove(&None).unwrap_or(0);
    let names = node_names(frame);
    let rows = by_node
        .iter()
        .map(|(node, bytes)| (*bytes, node.and_then(|node| names.get(&node).cloned())));
    let rows = rows.chain([(rest, None)]).map(|(bytes, node_name)| NodeSizeRow {
        table_bytes: signed(bytes),
        total_bytes: signed(bytes),
        node_name,
    });
    Ok(rows.collect())
}

/// `chunks_detailed_size`: one row for each replica of a distributed hypertable, else their sum for each chunk.
async fn chunks_detailed_size(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<ReplicaSizeRow>, Error> {
    let table = hypertable(session, frame, arguments, "hypertable")?;
    let sizes = table_reports(session, frame, &table).await;
    let names = node_names(frame);
    let catalog = &frame.snapshot.image.catalog;
    let mut by_row: BTreeMap<(ChunkId, Option<NodeId>), (NodeId, u64)> = BTreeMap::new();
    for ((chunk, rid), report) in &sizes {
        let row = by_row.entry((*chunk, shown_node(&table, rid.node))).or_insert((rid.node, 0));
        row.1 += stored_bytes(report);
    }
    let rows = by_row.into_iter().map(|((chunk, _), (node, bytes))| ReplicaSizeRow {
        chunk_schema: chunk_schema(&table),
        chunk_name: catalog.chunk(chunk).map(|chunk| chunk.name.clone()),
        table_bytes: signed(bytes),
        total_bytes: signed(bytes),
        node_name: names.get(&node).cloned(),
    });
    Ok(rows.collect())
}

/// `approximate_row_count`: number of committed rows, counted once for each chunk.
async fn approximate_row_count(
    _session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Option<i64>, Error> {
    let chunks = named_chunks(frame, arguments, "relation")?;
    Ok(chunks.map(|chunks| signed(chunks.iter().map(|chunk| chunk.rows).sum::<u64>())))
}

/// `chunk_compression_stats`: one row for each replica of a distributed hypertable, else for each chunk.
async fn chunk_compression_stats(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<ReplicaCompressionRow>, Error> {
    let table = hypertable(session, frame, arguments, "hypertable")?;
    let found = table_reports(session, frame, &table).await;
    let names = node_names(frame);
    let chunks = frame.snapshot.image.catalog.chunks_of(table.id);
    let shown = if is_distributed(&table) { usize::MAX } else { 1 };
    let replicas =
        chunks.flat_map(|chunk| chunk.in_sync.iter().take(shown).map(move |rid| (chunk, *rid)));
    let rows = replicas.map(|(chunk, rid)| {
        let (before, after) = compressed(chunk, found.get(&(chunk.id, rid))).unzip();
        let status = if after.is_some() { "Compressed" } else { "Uncompressed" };
        ReplicaCompressionRow {
            chunk_schema: chunk_schema(&table),
            chunk_name: chunk.name.clone(),
            compression_status: status.to_owned(),
            before_compression_table_bytes: before.map(signed),
            before_compression_index_bytes: before.and(Some(0)),
            before_compression_toast_bytes: before.and(Some(0)),
            before_compression_total_bytes: before.map(signed),
            after_compression_table_bytes: after.map(signed),
            after_compression_index_bytes: after.and(Some(0)),
            after_compression_toast_bytes: after.and(Some(0)),
            after_compression_total_bytes: after.map(signed),
            node_name: names.get(&rid.node).cloned(),
        }
    });
    Ok(rows.collect())
}

/// Returns the bytes of a replica before and after compression; `None` if it is not compressed. Without a report of the
/// replica, the catalog's numbers for the chunk are used.
fn compressed(chunk: &Chunk, replica: Option<&ChunkReport>) -> Option<(u64, u64)> {
    match replica {
        Some(report) if report.state() == ChunkState::Plain => None,
        Some(report) => Some((report.before_bytes, report.after_bytes)),
        None => chunk.compressed.map(|done| (done.before_bytes, done.after_bytes)),
    }
}

/// Number of chunks on a node, number of compressed chunks, and their bytes before and after compression.
type NodeChunks = (u64, u64, Option<(u64, u64)>);

/// `hypertable_compression_stats`: one row for each data node with chunks of a distributed hypertable, or one of totals.
async fn hypertable_compression_stats(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<NodeCompressionRow>, Error> {
    let table = hypertable(session, frame, arguments, "hypertable")?;
    let found = table_reports(session, frame, &table).await;
    let mut by_node: BTreeMap<Option<NodeId>, NodeChunks> = BTreeMap::new();
    if !is_distributed(&table) {
        by_node.insert(None, NodeChunks::default());
    }
    for chunk in frame.snapshot.image.catalog.chunks_of(table.id) {
        // Totals count each chunk once.
        let counted = if is_distributed(&table) { chunk.in_sync.len() } else { 1 };
        for rid in chunk.in_sync.iter().take(counted) {
            let (chunks, count, bytes) = by_node.entry(shown_node(&table, rid.node)).or_default();
            *chunks += 1;
            if let Some(done) = compressed(chunk, found.get(&(chunk.id, *rid))) {
                *count += 1;
                let (before, after) = bytes.get_or_insert((0, 0));
                *before += done.0;
                *after += done.1;
            }
        }
    }
    let names = node_names(frame);
    let rows = by_node.into_iter().map(|(node, (chunks, compressed, bytes))| {
        let (before, after) = bytes.unzip();
        NodeCompressionRow {
            total_chunks: signed(chunks),
            number_compressed_chunks: signed(compressed),
            before_compression_table_bytes: before.map(signed),
            before_compression_index_bytes: before.and(Some(0)),
            before_compression_toast_bytes: before.and(Some(0)),
            before_compression_total_bytes: before.map(signed),
            after_compression_table_bytes: after.map(signed),
            after_compression_index_bytes: after.and(Some(0)),
            after_compression_toast_bytes: after.and(Some(0)),
            after_compression_total_bytes: after.map(signed),
            node_name: node.and_then(|node| names.get(&node).cloned()),
        }
    });
    Ok(rows.collect())
}

/// Returns the chunks of the table, continuous aggregate or chunk that an argument names; `None` for NULL or an unknown OID.
fn named_chunks<'a>(
    frame: &'a Frame,
    arguments: &Arguments,
    parameter: &str,
) -> Result<Option<Vec<&'a Chunk>>, Error> {
    let image = &frame.snapshot.image;
    if let Some(ScalarValue::Int64(Some(oid))) = arguments.get(parameter) {
        return Ok(chunks_of(image, *oid));
    }
    let Some(text) = arguments.text(parameter)? else { return Ok(None) };
    if let Ok(oid) = text.parse() {
        return Ok(chunks_of(image, oid));
    }
    let (schema, name) = regclass(&text)?;
    if let Some(found) =
        schema.as_ref().and_then(|schema| ChunkRelation::named(&image.catalog, schema, &name))
    {
        return Ok(Some(vec![found.chunk]));
    }
    let relation = relation_named(image, schema.as_deref(), &name, &frame.path)?;
    let table =
        storing_table(&image.catalog, relation).ok_or_else(|| Error::wrong_kind(&name, "table"))?;
    Ok(Some(image.catalog.chunks_of(table.id).collect()))
}

type ReportsByReplica = BTreeMap<(ChunkId, Rid), ChunkReport>;

async fn table_reports(session: &mut Session, frame: &Frame, table: &Table) -> ReportsByReplica {
    let chunks: Vec<&Chunk> = frame.snapshot.image.catalog.chunks_of(table.id).collect();
    fetch_reports(session, frame, &chunks).await
}

/// Requests a report about every replica of these chunks, and warns of missing ones.
async fn fetch_reports(
    session: &mut Session,
    frame: &Frame,
    chunks: &[&Chunk],
) -> ReportsByReplica {
    let ReplicaReports { reports, asked, silent } = ReplicaReports::fetch(frame, chunks).await;
    if !silent.is_empty() {
        let message = format!(
            "{} of {asked} data nodes did not respond: their sizes are missing from the result",
            silent.len()
        );
        session.notice("WARNING", "01000", message);
    }
    reports
}

fn is_distributed(table: &Table) -> bool {
    table.hypertable().is_some_and(|made| made.distributed)
}

/// Returns the node whose row counts a replica. Users of a hypertable that is not distributed expect one row.
fn shown_node(table: &Table, node: NodeId) -> Option<NodeId> {
    is_distributed(table).then_some(node)
}

fn attached(table: &Table) -> impl Iterator<Item = NodeId> {
    table.hypertable().into_iter().flat_map(|made| made.data_nodes.iter().copied())
}

fn node_names(frame: &Frame) -> BTreeMap<NodeId, String> {
    let nodes = frame.snapshot.image.catalog.data_nodes();
    nodes.map(|node| (node.id(), node.name.clone())).collect()
}

fn chunk_schema(table: &Table) -> Option<String> {
    table.hypertable().map(|made| made.chunk_schema.clone())
}
