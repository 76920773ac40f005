//! Views of continuous aggregates: TimescaleDB's, `hypertide.caggs` and `hypertide.cagg_chunks`.

use hypertide_meta::{
    Image,
    catalog::{Cagg, Table},
};
use hypertide_planner::cagg::range_set::RangeSet;
use hypertide_proto::{ids::TableId, time::TimeRange};

use crate::{
    table_ddl::point,
    typed_row::{signed, typed_row},
    view_query,
};

/// Number of ranges that a text about buckets shows.
const SHOWN_RANGES_MAX: usize = 4;

typed_row! {
    /// Row of `timescaledb_information.continuous_aggregates`.
    pub(crate) struct CaggInformationRow {
        hypertable_schema: Name,
        hypertable_name: Name,
        view_schema: Name,
        view_name: Name,
        view_owner: Name,
        materialized_only: Bool,
        compression_enabled: Bool,
        materialization_hypertable_schema: Name,
        materialization_hypertable_name: Name,
        view_definition: Text,
    }
}

pub(crate) fn continuous_aggregates(image: &Image) -> Vec<CaggInformationRow> {
    let rows = image.catalog.caggs().map(|found| {
        let source = table_of(image, found.cagg.source);
        let store = table_of(image, found.cagg.store);
        CaggInformationRow {
            hypertable_schema: source.schema.clone(),
            hypertable_name: source.name.clone(),
            view_schema: found.view.header.schema.clone(),
            view_name: found.view.header.name.clone(),
            view_owner: found.view.header.owner.clone(),
            materialized_only: found.cagg.materialized_only,
            compression_enabled: store.hypertable().is_some_and(|made| made.compression.is_some()),
            materialization_hypertable_schema: store.schema.clone(),
            materialization_hypertable_name: store.name.clone(),
            view_definition: view_query::current_text(&image.catalog, found.view) + ";",
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `hypertide.caggs`.
    pub(crate) struct CaggStateRow {
        view_schema: Text,
        view_name: Text,
        /// The continuous aggregate that the definition reads; NULL if it reads a hypertable.
        derived_from: Option<Text>,
        /// False if a refresh computes each changed bucket from all its rows.
        incremental: Bool,
        source_chunks: Int8,
        /// Chunks of the source with changes that the store lacks.
        unfolded_chunks: Int8,
        covered_ranges: Int8,
        /// Buckets below this time were dropped: an integer, or microseconds since the Unix epoch.
        floor: Option<Int8>,
/// Frozen or closed buckets in which a refresh has found changes that the view does not show.
ignored_changes: Option<Text>,
    }
}

pub(crate) fn states(image: &Image) -> Vec<CaggStateRow> {
    let catalog = &image.catalog;
    let rows = catalog.caggs().map(|found| {
        let lower = catalog.cagg_stored_in(found.cagg.source).map(|lower| &lower.view.header);
        let unfolded = catalog
            .chunks_of(found.cagg.source)
            .filter(|chunk| !found.has_folded(chunk, TimeRange::ALL));
        CaggStateRow {
            view_schema: found.view.header.schema.clone(),
            view_name: found.view.header.name.clone(),
            derived_from: lower.map(|lower| view_query::full_name(&lower.schema, &lower.name)),
            incremental: found.cagg.incremental,
            source_chunks: signed(catalog.chunk_count(found.cagg.source)),
            unfolded_chunks: signed(unfolded.count()),
            covered_ranges: signed(found.coverage.ranges().len()),
            floor: found.cagg.floor,
            ignored_changes: describe_buckets(
                table_of(image, found.cagg.store),
                &ignoring_buckets(found.cagg),
            ),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `hypertide.cagg_chunks`: a chunk of the source of a continuous aggregate.
    pub(crate) struct CaggChunkRow {
        view_schema: Text,
        view_name: Text,
        /// The value of the store's column `chunk`.
        chunk_id: Int8,
        chunk_name: Text,
        is_folded: Bool,
    }
}

pub(crate) fn source_chunks(image: &Image) -> Vec<CaggChunkRow> {
    let rows = image.catalog.caggs().flat_map(|found| {
        image.catalog.chunks_of(found.cagg.source).map(move |chunk| CaggChunkRow {
            view_schema: found.view.header.schema.clone(),
            view_name: found.view.header.name.clone(),
            chunk_id: signed(chunk.id.0),
            chunk_name: chunk.name.clone(),
            is_folded: found.has_folded(chunk, TimeRange::ALL),
        })
    });
    rows.collect()
}

fn table_of(image: &Image, id: TableId) -> &Table {
    image.catalog.table(id).expect("a continuous aggregate has its source and its store")
}

/// Returns the buckets of a view that have ignored changes.
pub fn ignoring_buckets(cagg: &Cagg) -> RangeSet {
    RangeSet::of(&cagg.history.ignored)
        .intersection(&RangeSet::between(cagg.floor.unwrap_or(i64::MIN), i64::MAX))
}

/// Returns the warning about such buckets; `None` if there are none.
pub fn describe_ignored(view: &str, store: &Table, buckets: &RangeSet) -> Option<String> {
    let buckets = describe_buckets(store, buckets)?;
    Some(format!(
        "continuous aggregate \"{view}\" ignores changes in buckets of which chunks were dropped: {buckets}"
    ))
}

/// Shows buckets as ranges of literals, such as `[0, 20), [40, 50)`; `None` if there are none.
pub fn describe_buckets(store: &Table, buckets: &RangeSet) -> Option<String> {
    let bucket = store.columns.columns.first().expect("a store begins with the bucket");
    let show = |time| point(bucket.column_type, time).unwrap_or_default();
    let ranges = buckets.coarsened(SHOWN_RANGES_MAX);
    let texts: Vec<_> = ranges
        .ranges()
        .map(|range| format!("[{}, {})", show(range.start()), show(range.end())))
        .collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}
