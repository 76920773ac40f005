//! The schema `prometheus`, which all series of remote write and OTLP share.

#![expect(
    clippy::indexing_slicing,
    reason = "parts, points and series are numbered by their positions"
)]

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{
        ArrayRef, ArrowPrimitiveType, BooleanArray, Float64Array, Int16Array, Int32Array,
        Int64Array, ListArray, RecordBatch, StringArray,
    },
    compute::filter_record_batch,
    datatypes::{Float64Type, Int32Type},
};
use chrono::Utc;
use hypertide_engine::{ExistingKeys, Session};
use hypertide_ingest::samples::{MetricMetadata, SampleBatch, SeriesEntry, StoredHistogram};
use hypertide_meta::{
    Image,
    catalog::{Catalog, Table},
};
use hypertide_runtime::Error;
use serde_json::json;

use super::{
    series_ids::SeriesCache,
    table_access::{
        ChunkAllowance, KeyMatches, append, check_key, current_image, define, partition_table,
        time_array,
    },
    write_group::{DecodedPoints, WritePart},
};

pub(in crate::server) const SCHEMA: &str = "prometheus";
pub(in crate::server) const DAY_MICROS: i64 = 24 * HOUR_MICROS;
const HOUR_MICROS: i64 = 3_600_000_000;
/// The tables of the three kinds of points, with the columns after their key.
const POINT_TABLES: [(&str, &str); 3] = [
    ("samples", "value double precision, start_time timestamptz"),
    (
        "histograms",
        "count double precision, sum double precision, bucket_schema int, zero_threshold double precision, \
         zero_count double precision, positive_indexes int[], positive_counts double precision[], negative_indexes int[], \
         negative_counts double precision[], bounds double precision[], reset_hint smallint, start_time timestamptz",
    ),
    ("exemplars", "value double precision, labels jsonb"),
];
const SAMPLES: usize = 0;
const HISTOGRAMS: usize = 1;
const EXEMPLARS: usize = 2;
const SERIES_TABLE: &str = "CREATE TABLE prometheus.series (day timestamptz, series_id bigint, metric text NOT NULL, \
    labels jsonb NOT NULL, PRIMARY KEY (series_id, day))";
const METADATA_TABLE: &str = "CREATE TABLE prometheus.metadata (metric text, type text, unit text, help text, \
    PRIMARY KEY (metric, type, unit, help))";
const METRICS_VIEW: &str = "CREATE VIEW prometheus.metrics WITH (security_invoker) AS \
    SELECT time, metric, labels, value FROM prometheus.samples \
    JOIN prometheus.series USING (series_id) WHERE day = time_bucket('1 day', time) AND value IS NOT NULL";

/// A sample, a histogram or an exemplar.
struct PointPlace<'a> {
    part: usize,
    batch: &'a SampleBatch,
    /// Position among those of its kind in the batch.
    at: usize,
    series: &'a SeriesEntry,
    micros: i64,
    id: i64,
}

/// Writes the points in one transaction. Unless it `compares`, an existing key is an error.
pub(super) async fn write_samples(
    session: &mut Session,
    cache: &SeriesCache,
    parts: &mut [WritePart],
    compares: bool,
) -> Result<(), Error> {
    let requests = Vec::from_iter(parts.iter().map(|own| Arc::clone(&own.write)));
    let batches = Vec::from_iter(requests.iter().map(|own| match &own.points {
        DecodedPoints::Samples(batch) => batch,
        DecodedPoints::Lines(..) => unreachable!("the schema has samples"),
    }));
    let image = define_tables(session).await?;
    let catalog = &image.catalog;
    let mut points = list_points(session, catalog, &batches, parts)?;
    assign_ids(session, cache, catalog, &mut points).await?;
    let metadata = Vec::from_iter(batches.iter().flat_map(|own| &own.metadata));
    write_metadata(session, find_table(catalog, "metadata")?, &metadata).await?;
    let mut writes = Vec::new();
    for (kind, points) in points.iter().enumerate() {
        if points.is_empty() {
            continue;
        }
        let (table, mut rows) =
            (find_table(catalog, POINT_TABLES[kind].0)?, build_rows(kind, points)?);
        check_key(table, &["series_id", "time"])?;
        points.iter().for_each(|own| parts[own.part].outcome.stored[kind] += 1);
        if compares {
            let found = KeyMatches::find(session, table, &rows, &["series_id", "time"]).await?;
            rows = keep_new_rows(kind, points, &rows, &found, parts)?;
        }
        writes.push((table, rows));
    }
    if parts.iter().any(WritePart::is_spoiled) {
        return Ok(());
    } else if writes.len() > 1 {
        session.begin_together();
    }
    for (table, rows) in writes {
        append(session, table, rows, ExistingKeys::Refuse).await?;
    }
    Box::pin(session.end_together()).await
}

/// Returns a current catalog, after creating the tables that it lacks.
async fn define_tables(session: &mut Session) -> Result<Arc<Image>, Error> {
    let image = current_image(session).await?;
    let lacks = |name: &str| image.catalog.relation_named(SCHEMA, name).is_none();
    let mut statements = Vec::new();
    if lacks("series") {
        statements.push(SERIES_TABLE.to_owned());
        statements.extend(partition_table("prometheus.series", ["day", "series_id"], "1 day"));
    }
    for (name, columns) in POINT_TABLES.into_iter().filter(|own| lacks(own.0)) {
        let table = format!("{SCHEMA}.{name}");
        statements.push(format!("CREATE TABLE {table} (time timestamptz, series_id bigint, {columns}, PRIMARY KEY (series_id, time))"));
        statements.extend(partition_table(&table, ["time", "series_id"], "6 hours"));
    }
    statements.extend(lacks("metadata").then(|| METADATA_TABLE.to_owned()));
    if statements.is_empty() {
        return Ok(image);
    }
    statements.extend(lacks("metrics").then(|| METRICS_VIEW.to_owned()));
    define(session, SCHEMA, &statements).await?;
    current_image(session).await
}

fn find_table<'a>(catalog: &'a Catalog, name: &str) -> Result<&'a Table, Error> {
    catalog
        .table_named(SCHEMA, name)
        .ok_or_else(|| Error::of("42P01", format!("there is no table {SCHEMA}.{name}")))
}

/// Returns the points in the order of a part's range: the position among those of the kind, then kind, series and time.
fn number_points(batch: &SampleBatch) -> impl Iterator<Item = (usize, (usize, u32, i64))> {
    (batch.samples.iter().map(|own| (SAMPLES, own.series, own.micros)).enumerate())
        .chain(batch.histograms.iter().map(|own| (HISTOGRAMS, own.series, own.micros)).enumerate())
        .chain(batch.exemplars.iter().map(|own| (EXEMPLARS, own.series, own.micros)).enumerate())
}

/// Returns the time and series of the point at a position of a part's range.
pub(super) fn name_point_at(batch: &SampleBatch, position: usize) -> String {
    let (_, (_, series, micros)) =
        number_points(batch).nth(position).expect("a range has only points");
    name_point(batch, &batch.series[series as usize], micros)
}

fn name_point(batch: &SampleBatch, series: &SeriesEntry, micros: i64) -> String {
    let labels = BTreeMap::from_iter(batch.labels(series));
    format!("at {} ms for {}{labels:?}", micros / 1000, batch.metric(series))
}

fn list_points<'a>(
    session: &Session,
    catalog: &Catalog,
    batches: &[&'a SampleBatch],
    parts: &mut [WritePart],
) -> Result<[Vec<PointPlace<'a>>; 3], Error> {
    let tables =
        POINT_TABLES.iter().map(|own| find_table(catalog, own.0)).collect::<Result<Vec<_>, _>>()?;
    let mut points = [Vec::new(), Vec::new(), Vec::new()];
    for (part, (batch, own)) in batches.iter().zip(parts).enumerate() {
        let mut allowance = ChunkAllowance::new(session);
        for (at, (kind, series, micros)) in
            number_points(batch).skip(own.range.start).take(own.range.len())
        {
            let series = &batch.series[series as usize];
            match allowance.admit(catalog, tables[kind], micros, series.id) {
                Ok(()) => {
                    points[kind].push(PointPlace { part, batch, at, series, micros, id: series.id })
                }
                Err(cause) => own.outcome.refuse(0, &cause),
            }
        }
    }
    Ok(points)
}

async fn assign_ids(
    session: &mut Session,
    cache: &SeriesCache,
    catalog: &Catalog,
    points: &mut [Vec<PointPlace<'_>>; 3],
) -> Result<(), Error> {
    let now = Utc::now().timestamp_micros();
    let tomorrow = (now.div_euclid(DAY_MICROS) + 1) * DAY_MICROS;
    // For each day its series, and the points that wait for the id of each.
    let mut days: BTreeMap<i64, (Vec<_>, Vec<_>)> = BTreeMap::new();
    for PointPlace { batch, series, micros, id, .. } in points.iter_mut().flatten() {
        // Otherwise all series would be new at midnight.
        let lead = series.id.rem_euclid(HOUR_MICROS);
        let ahead = (tomorrow - lead..tomorrow).contains(micros).then_some((tomorrow, None));
        for (day, id) in
            [(micros.div_euclid(DAY_MICROS) * DAY_MICROS, Some(id))].into_iter().chain(ahead)
        {
            let (wanted, waiting) = days.entry(day).or_default();
            if wanted.last().is_none_or(|own: &(_, &SeriesEntry)| own.1.hash != series.hash) {
                wanted.push((*batch, *series));
            }
            waiting.extend(id.map(|id| (id, wanted.len() - 1)));
        }
    }
    for (day, (wanted, waiting)) in days {
        let ids =
            cache.find_ids(session, catalog, find_table(catalog, "series")?, day, &wanted).await?;
        waiting.into_iter().for_each(|(id, at)| *id = ids[at]);
    }
    Ok(())
}

async fn write_metadata(
    session: &mut Session,
    table: &Table,
    entries: &[&MetricMetadata],
) -> Result<(), Error> {
    let texts = |text: fn(&MetricMetadata) -> &str| {
        Arc::new(StringArray::from_iter_values(entries.iter().map(|own| text(own)))) as ArrayRef
    };
    let rows = RecordBatch::try_from_iter([
        ("metric", texts(|own| &own.metric)),
        ("type", texts(|own| &own.kind)),
        ("unit", texts(|own| &own.unit)),
        ("help", texts(|own| &own.help)),
    ])?;
    append(session, table, rows, ExistingKeys::Skip).await
}

/// Returns the rows whose keys are new. The others are repeated, or refused for their other value.
fn keep_new_rows(
    kind: usize,
    points: &[PointPlace<'_>],
    rows: &RecordBatch,
    found: &KeyMatches,
    parts: &mut [WritePart],
) -> Result<RecordBatch, Error> {
    let names = rows.schema_ref().fields().iter().map(|own| own.name().as_str());
    let names =
        names.filter(|own| kind != EXEMPLARS && !matches!(*own, "start_time" | "reset_hint"));
    let comparisons = names.map(|own| found.comparison_of(own)).collect::<Result<Vec<_>, _>>()?;
    for (row, (point, partner)) in points.iter().zip(&found.partners).enumerate() {
        let outcome = &mut parts[point.part].outcome;
        match partner.map(|other| comparisons.iter().all(|compare| compare(row, other).is_eq())) {
            None => {}
            Some(true) => outcome.repeated += 1,
            Some(false) => {
                outcome.stored[kind] -= 1;
                let name = name_point(point.batch, point.series, point.micros);
                outcome.refused.add(1, 0, format_args!("another value is stored {name}"));
            }
        }
    }
    let are_new = BooleanArray::from_iter(found.partners.iter().map(|own| Some(own.is_none())));
    Ok(filter_record_batch(rows, &are_new)?)
}

fn build_rows(kind: usize, points: &[PointPlace<'_>]) -> Result<RecordBatch, Error> {
    let mut columns = vec![
        ("time", time_array(points.iter().map(|own| Some(own.micros)))),
        ("series_id", Arc::new(Int64Array::from_iter_values(points.iter().map(|own| own.id)))),
    ];
    let samples = || points.iter().map(|own| &own.batch.samples[own.at]);
    let histograms = || points.iter().map(|own| &own.batch.histograms[own.at]);
    let exemplars = || points.iter().map(|own| &own.batch.exemplars[own.at]);
    match kind {
        SAMPLES => {
            columns
                .push(("value", Arc::new(Float64Array::from_iter(samples().map(|own| own.value)))));
            columns.push(("start_time", time_array(samples().map(|own| own.start_micros))));
        }
        HISTOGRAMS => {
            columns.extend(histogram_columns(&Vec::from_iter(
                histograms().map(|own| own.value.as_ref()),
            )));
            columns.push(("start_time", time_array(histograms().map(|own| own.start_micros))));
        }
        _ => {
            columns.push((
                "value",
                Arc::new(Float64Array::from_iter_values(exemplars().map(|own| own.value))),
            ));
            columns.push((
                "labels",
                Arc::new(StringArray::from_iter_values(
                    exemplars().map(|own| json!(own.labels).to_string()),
                )),
            ));
        }
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

fn histogram_columns(values: &[Option<&StoredHistogram>]) -> [(&'static str, ArrayRef); 11] {
    fn lists<T: ArrowPrimitiveType>(
        values: &[Option<&StoredHistogram>],
        list: fn(&StoredHistogram) -> &[T::Native],
    ) -> ArrayRef {
        Arc::new(ListArray::from_iter_primitive::<T, _, _>(
            values.iter().map(|own| own.map(|own| list(own).iter().copied().map(Some))),
        ))
    }
    let floats = |float: fn(&StoredHistogram) -> f64| {
        Arc::new(Float64Array::from_iter(values.iter().map(|own| own.map(float))))
    };
    [
        ("count", floats(|own| own.count)),
        ("sum", floats(|own| own.sum)),
        (
            "bucket_schema",
            Arc::new(Int32Array::from_iter(
                values.iter().map(|own| own.map(|own| own.bucket_schema)),
            )),
        ),
        ("zero_threshold", floats(|own| own.zero_threshold)),
        ("zero_count", floats(|own| own.zero_count)),
        ("positive_indexes", lists::<Int32Type>(values, |own| &own.positive_indexes)),
        ("positive_counts", lists::<Float64Type>(values, |own| &own.positive_counts)),
        ("negative_indexes", lists::<Int32Type>(values, |own| &own.negative_indexes)),
        ("negative_counts", lists::<Float64Type>(values, |own| &own.negative_counts)),
        ("bounds", lists::<Float64Type>(values, |own| &own.bounds)),
        (
            "reset_hint",
            Arc::new(Int16Array::from_iter(values.iter().map(|own| own.map(|own| own.reset_hint)))),
        ),
    ]
}
