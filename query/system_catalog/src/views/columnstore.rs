//! The compression settings of each hypertable and compressed chunk, in the syntax of their options.

use hypertide_meta::{Image, catalog::Compression};

use super::timescale::{hypertables_of, time_column};
use crate::{
    chunk_relations::chunk_oid,
    job_config::{in_days, span_text},
    pg_catalog::oid,
    typed_row::typed_row,
};

typed_row! {
    /// Row of `hypertable_compression_settings` and `hypertable_columnstore_settings`.
    pub(crate) struct HypertableSettingsRow {
        hypertable: RegClass,
        segmentby: Option<Text>,
        orderby: Option<Text>,
        compress_interval_length: Option<Text>,
        index: Option<Jsonb> = None,
    }
}

pub(crate) fn hypertable_settings(image: &Image) -> Vec<HypertableSettingsRow> {
    let rows = hypertables_of(image).map(|(table, hypertable)| {
        let how = hypertable.compression.as_ref();
        let is_integer =
            time_column(table, hypertable).is_some_and(|time| time.column_type.integer());
        let width_text =
            |width: i64| if is_integer { width.to_string() } else { span_text(in_days(width)) };
        HypertableSettingsRow {
            hypertable: oid::of_table(table),
            segmentby: how.and_then(segmentby_text),
            orderby: how.and_then(orderby_text),
            compress_interval_length: how.and_then(|how| how.chunk_interval).map(width_text),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `chunk_compression_settings` and `chunk_columnstore_settings`. The settings are the hypertable's present ones.
    pub(crate) struct ChunkSettingsRow {
        hypertable: RegClass,
        chunk: RegClass,
        segmentby: Option<Text>,
        orderby: Option<Text>,
        index: Option<Jsonb> = None,
    }
}

pub(crate) fn chunk_settings(image: &Image) -> Vec<ChunkSettingsRow> {
    let mut rows = Vec::new();
    for (table, hypertable) in hypertables_of(image) {
        let Some(how) = &hypertable.compression else { continue };
        let compressed =
            image.catalog.chunks_of(table.id).filter(|chunk| chunk.compressed.is_some());
        rows.extend(compressed.map(|chunk| ChunkSettingsRow {
            hypertable: oid::of_table(table),
            chunk: chunk_oid(chunk),
            segmentby: segmentby_text(how),
            orderby: orderby_text(how),
        }));
    }
    rows
}

fn segmentby_text(how: &Compression) -> Option<String> {
    (!how.segment_by.is_empty()).then(|| how.segment_by.join(","))
}

fn orderby_text(how: &Compression) -> Option<String> {
    let columns = how.order_by.iter().map(|by| {
        let order = match (by.descending, by.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        format!("{}{order}", oid::quoted(&by.column))
    });
    (!how.order_by.is_empty()).then(|| columns.collect::<Vec<_>>().join(","))
}
