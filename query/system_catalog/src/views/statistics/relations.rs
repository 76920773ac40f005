//! Statistics of tables, indexes and sequences. The figures of a hypertable are those of all its chunks.

use hypertide_meta::{
    Image,
    catalog::{Relation, Table},
};
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};
use hypertide_write::waits::survey::SessionSurvey;

use crate::{
    indexes::RelationIndex,
    pg_catalog::oid,
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

/// Unit of `relpages`.
const PAGE_BYTES: u64 = 8192;
/// Assumed size of a value whose length varies.
const VARYING_BYTES: u64 = 32;

typed_row! {
    /// Row of `pg_stat_all_tables`. A count of the rows stands for an automatic ANALYZE.
    pub(crate) struct TableStatisticsRow {
        relid: Oid,
        schemaname: Name,
        relname: Name,
        seq_scan: Int8,
        seq_tup_read: Int8,
        idx_scan: Option<Int8>,
        idx_tup_fetch: Option<Int8>,
        n_tup_ins: Int8,
        n_tup_upd: Int8,
        n_tup_del: Int8,
        n_tup_hot_upd: Int8 = 0,
        n_live_tup: Int8,
        n_dead_tup: Int8,
        n_mod_since_analyze: Int8,
        n_ins_since_vacuum: Int8,
        last_vacuum: Option<TimestampTz> = None,
        last_autovacuum: Option<TimestampTz> = None,
        last_analyze: Option<TimestampTz>,
        last_autoanalyze: Option<TimestampTz>,
        vacuum_count: Int8 = 0,
        autovacuum_count: Int8 = 0,
        analyze_count: Int8,
        autoanalyze_count: Int8,
    }
}

pub(crate) fn tables(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<TableStatisticsRow> {
    let image = &context.snapshot.image;
    let rows = image.catalog.tables().map(|table| {
        let counts = survey.statistics.of_table(table.id);
        let estimate = context.waits.statistics.row_counts.estimate(&image.catalog, table.id);
        TableStatisticsRow {
            relid: oid::of_table(table),
            schemaname: table.schema.clone(),
            relname: table.name.clone(),
            seq_scan: signed(counts.sequential_scans()),
            seq_tup_read: signed(counts.sequential_rows()),
            idx_scan: index_counter(image, table, counts.indexed.scans),
            idx_tup_fetch: index_counter(image, table, counts.indexed.rows),
            n_tup_ins: signed(counts.inserted),
            n_tup_upd: signed(counts.updated),
            n_tup_del: signed(counts.deleted),
            n_live_tup: signed(estimate.rows),
            n_dead_tup: signed(estimate.dead_rows),
            last_analyze: counts.analyzed_at.map(|time| time.timestamp_micros()),
            analyze_count: signed(counts.analyses),
            n_mod_since_analyze: signed(estimate.uncounted_rows),
            n_ins_since_vacuum: signed(counts.inserted),
            last_autoanalyze: estimate.counted_at.map(|time| time.timestamp_micros()),
            autoanalyze_count: signed(estimate.counts),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_statio_all_tables`.
    pub(crate) struct TableBlocksRow {
        relid: Oid,
        schemaname: Name,
        relname: Name,
        heap_blks_read: Int8,
        heap_blks_hit: Int8,
        idx_blks_read: Option<Int8>,
        idx_blks_hit: Option<Int8>,
        toast_blks_read: Option<Int8> = None,
        toast_blks_hit: Option<Int8> = None,
        tidx_blks_read: Option<Int8> = None,
        tidx_blks_hit: Option<Int8> = None,
    }
}

pub(crate) fn table_blocks(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<TableBlocksRow> {
    let image = &context.snapshot.image;
    let rows = image.catalog.tables().map(|table| TableBlocksRow {
        relid: oid::of_table(table),
        schemaname: table.schema.clone(),
        relname: table.name.clone(),
        heap_blks_read: signed(survey.statistics.of_table(table.id).blocks_read),
        heap_blks_hit: signed(survey.statistics.of_table(table.id).blocks_cached),
        idx_blks_read: index_counter(image, table, 0),
        idx_blks_hit: index_counter(image, table, 0),
    });
    rows.collect()
}

/// Returns a counter of all indexes of a table, or NULL if there are none.
fn index_counter(image: &Image, table: &Table, count: u64) -> Option<i64> {
    RelationIndex::all_of(&image.catalog, Relation::Table(table)).next().map(|_| signed(count))
}

typed_row! {
    /// Row of `pg_stat_all_indexes`.
    pub(crate) struct IndexStatisticsRow {
        relid: Oid,
        indexrelid: Oid,
        schemaname: Name,
        relname: Name,
        indexrelname: Name,
        idx_scan: Int8,
        idx_tup_read: Int8,
        idx_tup_fetch: Int8,
    }
}

pub(crate) fn indexes(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<IndexStatisticsRow> {
    let rows = RelationIndex::all(&context.snapshot.image.catalog).map(|index| {
        let counts = survey.statistics.of_index(index.relation.id(), index.name());
        IndexStatisticsRow {
            relid: oid::of_relation(index.relation.id()),
            indexrelid: oid::of_index(&index),
            schemaname: index.relation.schema().into(),
            relname: index.relation.name().into(),
            indexrelname: index.name().into(),
            idx_scan: signed(counts.scans),
            idx_tup_read: signed(counts.rows),
            idx_tup_fetch: signed(counts.rows),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_statio_all_indexes`.
    pub(crate) struct IndexBlocksRow {
        relid: Oid,
        indexrelid: Oid,
        schemaname: Name,
        relname: Name,
        indexrelname: Name,
        idx_blks_read: Int8 = 0,
        idx_blks_hit: Int8 = 0,
    }
}

pub(crate) fn index_blocks(image: &Image) -> Vec<IndexBlocksRow> {
    let rows = RelationIndex::all(&image.catalog).map(|index| IndexBlocksRow {
        relid: oid::of_relation(index.relation.id()),
        indexrelid: oid::of_index(&index),
        schemaname: index.relation.schema().into(),
        relname: index.relation.name().into(),
        indexrelname: index.name().into(),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_statio_all_sequences`.
    pub(crate) struct SequenceBlocksRow {
        relid: Oid,
        schemaname: Name,
        relname: Name,
        blks_read: Int8 = 0,
        blks_hit: Int8 = 0,
    }
}

pub(crate) fn sequence_blocks(image: &Image) -> Vec<SequenceBlocksRow> {
    let rows = image.catalog.sequences().map(|sequence| SequenceBlocksRow {
        relid: oid::of_relation(sequence.id),
        schemaname: sequence.header.schema.clone(),
        relname: sequence.header.name.clone(),
    });
    rows.collect()
}

/// Returns `relpages` and `reltuples`. The pages are those that the rows would fill without compression.
pub(crate) fn estimate_size(
    context: &SystemTableContext<'_>,
    relation: Relation<'_>,
) -> (i64, f32) {
    let table = match relation {
        Relation::Table(table) => table,
        Relation::View(_) => return (0, -1.0),
        Relation::Sequence(_) => return (1, 1.0),
    };
    let rows = context
        .waits
        .statistics
        .row_counts
        .estimate(&context.snapshot.image.catalog, table.id)
        .rows;
    let widths = table.columns.columns.iter().map(|column| {
        let entry = catalog().type_entry(PgType::of_column(column.column_type).oid);
        entry.and_then(|entry| u64::try_from(entry.length).ok()).unwrap_or(VARYING_BYTES)
    });
    let pages = rows.saturating_mul(widths.sum()).div_ceil(PAGE_BYTES);
    (signed(pages).min(i32::MAX.into()), rows as f32)
}
