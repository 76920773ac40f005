//! `timescaledb_information`: hypertables, chunks, dimensions, data nodes.

use hypertide_meta::{
    Image,
    catalog::{Chunk, Hypertable, Rule, Table, TableKind},
};
use hypertide_proto::{schema::Column, time::TimeRange};
use hypertide_runtime::access::SUPERUSER;

use super::to_micros;
use crate::typed_row::{signed, typed_row};

/// Status bit: the chunk is compressed.
pub const STATUS_COMPRESSED: i64 = 1;
/// Status bit: rows were added after the compression.
const STATUS_PARTIAL: i64 = 8;

pub(super) fn hypertables_of(image: &Image) -> impl Iterator<Item = (&Table, &Hypertable)> {
    image.catalog.tables().filter_map(|table| match &table.kind {
        TableKind::Hypertable(hypertable) => Some((table, hypertable)),
        TableKind::Reference => None,
    })
}

pub(super) fn node_names(
    image: &Image,
    nodes: impl Iterator<Item = hypertide_proto::ids::NodeId>,
) -> Vec<String> {
    let mut names: Vec<String> = nodes
        .filter_map(|node| image.catalog.data_node(node))
        .map(|node| node.name.clone())
        .collect();
    names.sort();
    names.dedup();
    names
}

typed_row! {
    /// Row of `timescaledb_information.hypertables`.
    pub(crate) struct HypertableRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        owner: Text,
        num_dimensions: Int4,
        num_chunks: Int8,
        compression_enabled: Bool,
        is_distributed: Bool,
        replication_factor: Int4,
        data_nodes: TextArray,
        tablespaces: Option<TextArray> = None,
        primary_dimension: Option<Text>,
        primary_dimension_type: Option<Text>,
    }
}

pub(crate) fn hypertables(image: &Image) -> Vec<HypertableRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        if image.catalog.cagg_stored_in(table.id).is_some() {
            continue;
        }
        let time = time_column(table, hypertable);
        rows.push(HypertableRow {
            hypertable_schema: table.schema.clone(),
            hypertable_name: table.name.clone(),
            owner: table.owner.clone(),
            num_dimensions: signed(hypertable.dimensions.len()),
            num_chunks: signed(image.catalog.chunks_of(table.id).count()),
            compression_enabled: hypertable.compression.is_some(),
            is_distributed: hypertable.distributed,
            replication_factor: hypertable.replication_factor.into(),
            data_nodes: node_names(image, hypertable.data_nodes.iter().copied()),
            primary_dimension: time.map(|column| column.name.clone()),
            primary_dimension_type: time.map(|column| column.column_type.to_string()),
        });
    }
    rows
}

/// Returns the column of the time dimension.
pub(super) fn time_column<'a>(table: &'a Table, hypertable: &Hypertable) -> Option<&'a Column> {
    let dimension = hypertable.dimensions.first()?;
    table.columns.column(&dimension.column)
}

typed_row! {
    /// Row of `timescaledb_information.chunks`.
    pub(crate) struct ChunkInformationRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        chunk_schema: Text,
        chunk_name: Text,
        primary_dimension: Option<Text>,
        primary_dimension_type: Option<Text>,
        range_start: Option<TimestampTz>,
        range_end: Option<TimestampTz>,
        range_start_integer: Option<Int8>,
        range_end_integer: Option<Int8>,
        is_compressed: Bool,
        chunk_tablespace: Option<Text> = None,
        data_nodes: TextArray,
        chunk_creation_time: TimestampTz,
        /// Not in TimescaleDB: the chunk's id, which names its file on data nodes.
        chunk_id: Int8,
    }
}

pub(crate) fn chunks(image: &Image) -> Vec<ChunkInformationRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        let time = time_column(table, hypertable);
        let is_integer = time.is_some_and(|column| column.column_type.integer());
        for chunk in image.catalog.chunks_of(table.id) {
            let slice = chunk.slices.first().copied().unwrap_or(TimeRange::ALL);
            rows.push(ChunkInformationRow {
                hypertable_schema: table.schema.clone(),
                hypertable_name: table.name.clone(),
                chunk_schema: hypertable.chunk_schema.clone(),
                chunk_name: chunk.name.clone(),
                primary_dimension: time.map(|column| column.name.clone()),
                primary_dimension_type: time.map(|column| column.column_type.to_string()),
                range_start: (!is_integer).then_some(slice.start()),
                range_end: (!is_integer).then_some(slice.end()),
                range_start_integer: is_integer.then_some(slice.start()),
                range_end_integer: is_integer.then_some(slice.end()),
                is_compressed: chunk.compressed.is_some(),
                data_nodes: node_names(image, replicas(chunk)),
                chunk_creation_time: to_micros(chunk.created_ms),
                chunk_id: signed(chunk.id.0),
            });
        }
    }
    rows
}

fn replicas(chunk: &Chunk) -> impl Iterator<Item = hypertide_proto::ids::NodeId> {
    chunk.members().map(|rid| rid.node)
}

typed_row! {
    /// Row of `timescaledb_information.compression_settings`: a segmentby or orderby column.
    pub(crate) struct CompressionSettingRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        attname: Text,
        segmentby_column_index: Option<Int4>,
        orderby_column_index: Option<Int4>,
        orderby_asc: Option<Bool>,
        orderby_nullsfirst: Option<Bool>,
    }
}

pub(crate) fn compression_settings(image: &Image) -> Vec<CompressionSettingRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        let Some(compression) = &hypertable.compression else { continue };
        let plain = |column: &str| CompressionSettingRow {
            hypertable_schema: table.schema.clone(),
            hypertable_name: table.name.clone(),
            attname: column.into(),
            segmentby_column_index: None,
            orderby_column_index: None,
            orderby_asc: None,
            orderby_nullsfirst: None,
        };
        for (number, column) in (1..).zip(&compression.segment_by) {
            rows.push(CompressionSettingRow {
                segmentby_column_index: Some(number),
                ..plain(column)
            });
        }
        for (number, by) in (1..).zip(&compression.order_by) {
            rows.push(CompressionSettingRow {
                orderby_column_index: Some(number),
                orderby_asc: Some(!by.descending),
                orderby_nullsfirst: Some(by.nulls_first),
                ..plain(&by.column)
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `_timescaledb_catalog.chunk`, which users read for the status: 1 is compressed, 8 has uncompressed rows as well.
    pub(crate) struct ChunkCatalogRow {
        id: Int4,
        hypertable_id: Int4,
        schema_name: Text,
        table_name: Text,
        compressed_chunk_id: Option<Int4> = None,
        dropped: Bool = false,
        status: Int4,
        osm_chunk: Bool = false,
        creation_time: TimestampTz,
    }
}

pub(crate) fn chunk_catalog(image: &Image) -> Vec<ChunkCatalogRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        for chunk in image.catalog.chunks_of(table.id) {
            rows.push(ChunkCatalogRow {
                id: signed(chunk.id.0),
                hypertable_id: signed(table.id.0),
                schema_name: hypertable.chunk_schema.clone(),
                table_name: chunk.name.clone(),
                status: compression_status(chunk),
                creation_time: to_micros(chunk.created_ms),
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `timescaledb_information.dimensions`.
    pub(crate) struct DimensionRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        dimension_number: Int8,
        column_name: Text,
        column_type: Option<Text>,
        dimension_type: Text,
        time_interval: Option<Interval>,
        integer_interval: Option<Int8>,
        integer_now_func: Option<Text>,
        num_partitions: Option<Int4>,
    }
}

pub(crate) fn dimensions(image: &Image) -> Vec<DimensionRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        for (at, dimension) in hypertable.dimensions.iter().enumerate() {
            let column = table.columns.column(&dimension.column);
            let integer = column.is_some_and(|column| column.column_type.integer());
            let (kind, interval, now, partitions) = match &dimension.rule {
                Rule::Time { interval, now_function } => {
                    let now = now_function.and_then(|id| image.catalog.routine(id));
                    ("Time", Some(*interval), now.map(|now| now.header.name.clone()), None)
                }
                Rule::Hash { buckets } => ("Space", None, None, Some(buckets.len())),
            };
            rows.push(DimensionRow {
                hypertable_schema: table.schema.clone(),
                hypertable_name: table.name.clone(),
                dimension_number: signed(at + 1),
                column_name: dimension.column.clone(),
                column_type: column.map(|column| {
                    crate::user_types::declared_name(&image.catalog, column.column_type)
                }),
                dimension_type: kind.into(),
                time_interval: interval.filter(|_| !integer),
                integer_interval: interval.filter(|_| integer),
                integer_now_func: now,
                num_partitions: partitions.map(signed),
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `timescaledb_information.data_nodes`.
    pub(crate) struct DataNodeInformationRow {
        node_name: Text,
        owner: Text = SUPERUSER.into(),
        options: TextArray,
    }
}

pub(crate) fn data_nodes(image: &Image) -> Vec<DataNodeInformationRow> {
    let mut rows = Vec::new();
    for node in image.catalog.data_nodes() {
        let (host, port) = node.rpc.rsplit_once(':').unwrap_or((&node.rpc, ""));
        let options = vec![
            format!("host={host}"),
            format!("port={port}"),
            format!("dbname={}", hypertide_sql::DATABASE),
        ];
        rows.push(DataNodeInformationRow { node_name: node.name.clone(), options });
    }
    rows
}

/// Status of a chunk in the bits that TimescaleDB uses.
pub fn compression_status(chunk: &Chunk) -> i64 {
    match (chunk.compressed, chunk.partially_compressed()) {
        (None, _) => 0,
        (Some(_), false) => STATUS_COMPRESSED,
        (Some(_), true) => STATUS_COMPRESSED | STATUS_PARTIAL,
    }
}
