//! `_timescaledb_catalog.hypertable` and `dimension`, which applications read although they are TimescaleDB's internals.

use hypertide_meta::{Image, catalog::Rule};
use hypertide_sql::pg_types::pg_type::PgType;

use super::timescale::hypertables_of;
use crate::{
    job_config::PROCEDURE_SCHEMA,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `_timescaledb_catalog.hypertable`.
    pub(crate) struct HypertableCatalogRow {
        id: Int4,
        schema_name: Name,
        table_name: Name,
        associated_schema_name: Name,
        associated_table_prefix: Name,
        num_dimensions: Int2,
        chunk_sizing_func_schema: Name = PROCEDURE_SCHEMA.into(),
        chunk_sizing_func_name: Name = "calculate_chunk_interval".into(),
        chunk_target_size: Int8 = 0,
        compression_state: Int2,
        compressed_hypertable_id: Option<Int4> = None,
        replication_factor: Option<Int2>,
        status: Int4 = 0,
    }
}

pub(crate) fn hypertables(image: &Image) -> Vec<HypertableCatalogRow> {
    let rows = hypertables_of(image).map(|(table, hypertable)| HypertableCatalogRow {
        id: signed(table.id.0),
        schema_name: table.schema.clone(),
        table_name: table.name.clone(),
        associated_schema_name: hypertable.chunk_schema.clone(),
        associated_table_prefix: hypertable.chunk_prefix.clone(),
        num_dimensions: signed(hypertable.dimensions.len()),
        compression_state: hypertable.compression.is_some().into(),
        replication_factor: hypertable.distributed.then_some(hypertable.replication_factor.into()),
    });
    rows.collect()
}

typed_row! {
    /// Row of `_timescaledb_catalog.dimension`.
    pub(crate) struct DimensionCatalogRow {
        id: Int4,
        hypertable_id: Int4,
        column_name: Name,
        column_type: RegType,
        aligned: Bool,
        num_slices: Option<Int2>,
        partitioning_func_schema: Option<Name>,
        partitioning_func: Option<Name>,
        interval_length: Option<Int8>,
        compress_interval_length: Option<Int8>,
        integer_now_func_schema: Option<Name>,
        integer_now_func: Option<Name>,
    }
}

pub(crate) fn dimensions(image: &Image) -> Vec<DimensionCatalogRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        let compressed_together =
            hypertable.compression.as_ref().and_then(|how| how.chunk_interval);
        for dimension in &hypertable.dimensions {
            let column =
                table.columns.column(&dimension.column).expect("a dimension names a column");
            let (interval_length, num_slices) = match &dimension.rule {
                Rule::Time { interval, .. } => (Some(*interval), None),
                Rule::Hash { buckets } => (None, Some(signed(buckets.len()))),
            };
            let clock =
                interval_length.and(table.now_function()).and_then(|id| image.catalog.routine(id));
            rows.push(DimensionCatalogRow {
                id: signed(dimension.id.0),
                hypertable_id: signed(table.id.0),
                column_name: column.name.clone(),
                column_type: PgType::of_column(column.column_type).oid.into(),
                aligned: interval_length.is_some(),
                num_slices,
                partitioning_func_schema: num_slices.map(|_| PROCEDURE_SCHEMA.into()),
                partitioning_func: num_slices.map(|_| "get_partition_hash".into()),
                interval_length,
                compress_interval_length: interval_length.and(compressed_together),
                integer_now_func_schema: clock.map(|clock| clock.header.schema.clone()),
                integer_now_func: clock.map(|clock| clock.header.name.clone()),
            });
        }
    }
    rows
}
