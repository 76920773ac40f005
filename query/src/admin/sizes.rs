//! Sizes of hypertables and chunks, and compression statistics.
//!
//! Sizes are requested from the data nodes. They are sizes of files on disk, including free space within the files;
//! rows that are still in memory do not count. If a data node does not respond, its sizes are missing and a warning
//! says so, since a partial result is better than none. Compression statistics of that node then come from the catalog,
//! which has them for one replica of each chunk.
//!
//! PostgreSQL divides a size among table, indexes and TOAST. Here the table accounts for all of it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hypertide_meta::{
    Image,
    catalog::{Chunk, Table},
};
use hypertide_proto::{
    ids::{ChunkId, NodeId, Rid},
    wire::storage::{ChunkReport, ChunkState, ChunksRequest},
};
use hypertide_sql::parser::regclass;

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, required},
    result_shape::{OneValue, RowSet},
    returning,
};
use crate::{
    Error, Session,
    access::Right,
    session::{Frame, resolve_table::find_named},
    system_catalog::typed_row::{cell_types::Int8, signed, typed_row},
};

/// Maximum wait for the reply of a data node.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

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
    summary: "Lists the size of a hypertable on each data node.",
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
    summary: "Lists the sizes before and after compression for each data node.",
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Measure,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<NodeCompressionRow>, hypertable_compression_stats),
};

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
    let Some(table) = table_of(session, frame, arguments, "hypertable")? else {
        return Ok(None);
    };
    let sizes = ask(session, frame, &table).await?;
    let total = sizes.values().map(|report| report.file_bytes).sum::<u64>();
    Ok(Some(signed(total)))
}

/// `hypertable_detailed_size`: one row for each data node, and one without a name for the access nodes, which hold no
/// rows.
async fn hypertable_detailed_size(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<NodeSizeRow>, Error> {
    let table = hypertable(session, frame, arguments)?;
    let sizes = ask(session, frame, &table).await?;
    let mut by_node: BTreeMap<NodeId, u64> = attached(&table).map(|node| (node, 0)).collect();
    for ((_, rid), report) in &sizes {
        *by_node.entry(rid.node).or_default() += report.file_bytes;
    }
    let names = node_names(frame);
    let rows = by_node.iter().map(|(node, bytes)| (*bytes, names.get(node).cloned()));
    let rows = rows.chain([(0, None)]).map(|(bytes, node_name)| NodeSizeRow {
        table_bytes: signed(bytes),
        total_bytes: signed(bytes),
        node_name,
    });
    Ok(rows.collect())
}

/// `chunks_detailed_size`: one row for each replica.
async fn chunks_detailed_size(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<ReplicaSizeRow>, Error> {
    let table = hypertable(session, frame, arguments)?;
    let sizes = ask(session, frame, &table).await?;
    let names = node_names(frame);
    let catalog = &frame.snapshot.image.catalog;
    let rows = sizes.iter().map(|((chunk, rid), report)| ReplicaSizeRow {
        chunk_schema: chunk_schema(&table),
        chunk_name: catalog.chunk(*chunk).map(|chunk| chunk.name.clone()),
        table_bytes: signed(report.file_bytes),
        total_bytes: signed(report.file_bytes),
        node_name: names.get(&rid.node).cloned(),
    });
    Ok(rows.collect())
}

/// `approximate_row_count`: number of committed rows, counted once for each chunk.
async fn approximate_row_count(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Option<i64>, Error> {
    let table = table_of(session, frame, arguments, "relation")?;
    let rows = table.map(|table| {
        let chunks = frame.snapshot.image.catalog.chunks_of(table.id);
        signed(chunks.map(|chunk| chunk.rows).sum::<u64>())
    });
    Ok(rows)
}

/// `chunk_compression_stats`: one row for each replica.
async fn chunk_compression_stats(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<ReplicaCompressionRow>, Error> {
    let table = hypertable(session, frame, arguments)?;
    let found = ask(session, frame, &table).await?;
    let names = node_names(frame);
    let chunks = frame.snapshot.image.catalog.chunks_of(table.id);
    let replicas = chunks.flat_map(|chunk| chunk.in_sync.iter().map(move |rid| (chunk, *rid)));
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

/// `hypertable_compression_stats`: one row for each data node that holds chunks.
async fn hypertable_compression_stats(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<NodeCompressionRow>, Error> {
    let table = hypertable(session, frame, arguments)?;
    let found = ask(session, frame, &table).await?;
    let mut by_node: BTreeMap<NodeId, NodeChunks> = BTreeMap::new();
    for chunk in frame.snapshot.image.catalog.chunks_of(table.id) {
        for rid in &chunk.in_sync {
            let (chunks, count, bytes) = by_node.entry(rid.node).or_default();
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
            node_name: names.get(&node).cloned(),
        }
    });
    Ok(rows.collect())
}

/// Returns the table that an argument names; `None` if the argument is NULL.
fn table_of(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
    parameter: &str,
) -> Result<Option<Arc<Table>>, Error> {
    let Some(relation) = arguments.text(parameter)? else { return Ok(None) };
    let (schema, name) = regclass(&relation)?;
    let path = &session.search_path();
    find_named(&frame.snapshot.image, schema.as_deref(), &name, path).map(Some)
}

fn hypertable(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Arc<Table>, Error> {
    let table = table_of(session, frame, arguments, "hypertable")?;
    let table = table.ok_or_else(|| Error::of("22023", "hypertable cannot be NULL"))?;
    if table.hypertable().is_some() {
        return Ok(table);
    }
    Err(Error::of("TS001", format_args!("table \"{}\" is not a hypertable", table.name)))
}

/// Requests a report about every replica of a table's chunks, by chunk and disk.
async fn ask(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
) -> Result<BTreeMap<(ChunkId, Rid), ChunkReport>, Error> {
    let image: &Image = &frame.snapshot.image;
    let mut by_disk: BTreeMap<Rid, Vec<u64>> = BTreeMap::new();
    for chunk in image.catalog.chunks_of(table.id) {
        for rid in chunk.members() {
            by_disk.entry(rid).or_default().push(chunk.id.0);
        }
    }
    let cluster = session.engine.catalog.cluster();
    let cluster: bytes::Bytes =
        cluster.map_or_else(Default::default, |cluster| cluster.0.to_vec().into());
    let channels = &session.engine.channels;
    let asked = by_disk.into_iter().map(async |(rid, chunks)| {
        let node = image.catalog.data_node(rid.node).filter(|node| node.rid == rid);
        let mut client = channels.linked_storage(&node?.rpc).ok()?;
        let request = ChunksRequest { cluster: cluster.clone(), chunks };
        let answer = tokio::time::timeout(ASK_TIMEOUT, client.chunks(request)).await;
        Some((rid, answer.ok()?.ok()?.into_inner().chunks))
    });
    let asked: Vec<_> = asked.collect();
    let count = asked.len();
    let answers: Vec<_> = futures::future::join_all(asked).await.into_iter().flatten().collect();
    if answers.len() < count {
        let message = format!(
            "{} of {count} data nodes did not respond: their sizes are missing from the result",
            count - answers.len()
        );
        session.notice("WARNING", "01000", message);
    }
    let replicas = answers.into_iter().flat_map(|(rid, reports)| {
        reports.into_iter().map(move |report| ((ChunkId(report.chunk), rid), report))
    });
    Ok(replicas.collect())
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
