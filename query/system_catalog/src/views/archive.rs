//! `hypertide.archive`, and the cold chunks in `timescaledb_osm`.

use hypertide_meta::{
    Image,
    catalog::{Archive, Tiering},
};
use hypertide_proto::ids::ChunkId;

use super::{timescale::hypertables_of, to_micros};
use crate::typed_row::{signed, typed_row};

typed_row! {
    /// The only row of `hypertide.archive`, if there is an archive. The range is the one after the last gap.
    pub(crate) struct ArchiveRow {
        location: Text,
        state: Text,
        keep_seconds: Int8,
        every_seconds: Int8,
        restorable_from: Option<TimestampTz>,
        restorable_to: Option<TimestampTz>,
        gaps: Int8,
        lag_seconds: Option<Int8>,
        /// Size of the lines; during a restore, of those that are left.
        bytes: Int8,
        cold_chunks: Int8,
        error: Option<Text>,
    }
}

pub(crate) fn archive(image: &Image) -> Vec<ArchiveRow> {
    let catalog = &image.catalog;
    let row = |archive: &Archive| {
        let Archive { settings, timeline, .. } = archive;
        ArchiveRow {
            location: settings.location.clone(),
            state: archive.state().to_owned(),
            keep_seconds: signed(settings.keep_ms / 1000),
            every_seconds: signed(settings.every_ms / 1000),
            restorable_from: timeline.ranges.last().map(|[first, _]| to_micros(first.time_ms)),
            restorable_to: timeline.newest().map(|last| to_micros(last.time_ms)),
            gaps: signed(timeline.ranges.len().saturating_sub(1)),
            lag_seconds: image.archive_lag().map(|lag| signed(lag.as_secs())),
            bytes: signed(catalog.lines().map(|line| line.bytes).sum::<u64>()),
            cold_chunks: signed(catalog.cold_chunk_count()),
            error: archive.last_error().map(str::to_owned),
        }
    };
    catalog.archive().map(row).into_iter().collect()
}

typed_row! {
    /// Row of `timescaledb_osm.tiered_chunks` and `chunks_queued_for_tiering`.
    pub(crate) struct TieredChunkRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        chunk_name: Text,
        range_start: Option<TimestampTz>,
        range_end: Option<TimestampTz>,
        range_start_integer: Option<Int8>,
        range_end_integer: Option<Int8>,
    }
}

pub(crate) fn tiered_chunks(image: &Image) -> Vec<TieredChunkRow> {
    chunks_where(image, |chunk| image.catalog.is_cold(chunk))
}

pub(crate) fn queued_chunks(image: &Image) -> Vec<TieredChunkRow> {
    chunks_where(image, |chunk| {
        matches!(image.catalog.tiering(chunk), Some(Tiering { up_to: Some(_), line: None, .. }))
    })
}

fn chunks_where(image: &Image, is_chosen: impl Fn(ChunkId) -> bool) -> Vec<TieredChunkRow> {
    let mut rows = Vec::new();
    for (table, _) in hypertables_of(image) {
        let is_integer = table.has_integer_time();
        rows.extend(image.catalog.chunks_of(table.id).filter(|chunk| is_chosen(chunk.id)).map(
            |chunk| TieredChunkRow {
                hypertable_schema: table.schema.clone(),
                hypertable_name: table.name.clone(),
                chunk_name: chunk.name.clone(),
                range_start: (!is_integer).then_some(chunk.time().start()),
                range_end: (!is_integer).then_some(chunk.time().end()),
                range_start_integer: is_integer.then_some(chunk.time().start()),
                range_end_integer: is_integer.then_some(chunk.time().end()),
            },
        ));
    }
    rows
}
