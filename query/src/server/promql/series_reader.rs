//! Finds the series of a selector, and then their points by id and day. Every column is cast, since users may change the tables.

#![expect(clippy::indexing_slicing, reason = "series are numbered by their positions")]

use std::{collections::BTreeSet, fmt::Write as _};

use arrow::{
    array::{Array as _, ArrowPrimitiveType, AsArray as _, RecordBatch},
    datatypes::{Float64Type, Int16Type, Int32Type, Int64Type, TimestampMicrosecondType},
};
use datafusion::{
    common::HashMap,
    execution::memory_pool::{MemoryConsumer, MemoryReservation},
};
use hypertide_ingest::samples::StoredHistogram;
use hypertide_promql::{LabelMatcher, LabelSet};
use hypertide_runtime::Error;
use hypertide_sql::quoting::standard_literal;
use hypertide_storage::batch::bytes_of;

use crate::server::{
    collectors::{DAY_MICROS, SCHEMA, run_sql, time_literal},
    console::ScriptSession,
};

pub(super) const NAME_LABEL: &str = "__name__";
/// Memory of a set of labels beside its texts, and of one day of a series.
const LABELS_BYTES: usize = 1024;
const DAY_BYTES: usize = 48;

/// For each series, its points in the order of their milliseconds.
type SeriesPoints<T> = Vec<Vec<(i64, T)>>;

pub(super) struct SeriesReader {
    pub(super) script: ScriptSession,
    /// Accounts for all that was read.
    memory: MemoryReservation,
}

/// The series that have a row on a day of a range.
pub(super) struct FoundSeries {
    pub(super) labels: Vec<LabelSet>,
    /// Positions in `labels` by id and number of the day.
    pub(super) places: HashMap<(i64, i64), usize>,
    /// The first and the last microsecond.
    pub(super) range: [i64; 2],
}

impl SeriesReader {
    pub(super) fn new(script: ScriptSession) -> Self {
        let memory = MemoryConsumer::new("the series of a PromQL query")
            .register(&script.session.engine().runtime.memory_pool);
        Self { script, memory }
    }

    /// Runs a query. `take` returns the bytes that it keeps of the rows. Before the first write there are no tables, and no rows.
    pub(super) async fn query(
        &mut self,
        sql: &str,
        mut take: impl FnMut(&RecordBatch) -> Result<usize, Error> + Send,
    ) -> Result<(), Error> {
        let Self { script, memory } = self;
        let result = run_sql(&mut script.session, sql, Vec::new(), &mut |rows| {
            Ok(memory.try_grow(take(&rows)?)?)
        })
        .await;
        let image = script.session.engine().catalog.image();
        match result {
            Err(error)
                if matches!(error.state.0, "42P01" | "3F000" | "25P02")
                    && image.catalog.relation_named(SCHEMA, "series").is_none() =>
            {
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the rows of a query of texts.
    pub(super) async fn read_texts<const N: usize>(
        &mut self,
        sql: &str,
    ) -> Result<Vec<[String; N]>, Error> {
        let mut all = Vec::new();
        self.query(sql, |rows| {
            all.extend(
                (0..rows.num_rows())
                    .map(|row| std::array::from_fn(|at| text_at(rows, at, row).to_owned())),
            );
            Ok(4 * bytes_of(rows))
        })
        .await?;
        Ok(all)
    }

    pub(super) async fn find_series(
        &mut self,
        matchers: &[LabelMatcher],
        range_ms: [i64; 2],
    ) -> Result<FoundSeries, Error> {
        let range = in_micros(range_ms);
        let mut sql = format!(
            "SELECT series_id::int8, day::timestamptz, metric::text, labels::text FROM prometheus.series WHERE {}",
            on_days(range)
        );
        for own in matchers {
            if let Some(value) = own.exact_value().filter(|value| !value.is_empty()) {
                write!(sql, " AND {} = {}", label_value(&own.name), standard_literal(value))
                    .expect("it is memory");
            }
        }
        let (mut positions, mut places) = (HashMap::new(), HashMap::new());
        self.query(&sql, |rows| {
            let mut bytes = 0;
            for (row, (id, day)) in ids_and_times(rows).enumerate() {
                let (metric, text) = (text_at(rows, 2, row), text_at(rows, 3, row));
                if matchers.iter().any(|own| own.name == NAME_LABEL && !own.matches(metric)) {
                    continue;
                }
                let mut labels = parse_labels(text)?;
                labels.insert(NAME_LABEL.to_owned(), metric.to_owned());
                if matchers
                    .iter()
                    .all(|own| own.matches(labels.get(&own.name).map_or("", String::as_str)))
                {
                    let next = positions.len();
                    places.insert(
                        (id, day.div_euclid(DAY_MICROS)),
                        *positions.entry(labels).or_insert(next),
                    );
                    bytes += DAY_BYTES + (positions.len() - next) * (LABELS_BYTES + text.len());
                }
            }
            Ok(bytes)
        })
        .await?;
        let mut labels = vec![LabelSet::new(); positions.len()];
        positions.into_iter().for_each(|(own, at)| labels[at] = own);
        Ok(FoundSeries { labels, places, range })
    }

    /// Returns `None` for a stale marker.
    pub(super) async fn read_samples(
        &mut self,
        found: &FoundSeries,
    ) -> Result<SeriesPoints<Option<f64>>, Error> {
        self.read_points(found, "samples", "value::float8", |rows, row| {
            Ok(number_at::<Float64Type>(rows, 2, row))
        })
        .await
    }

    pub(super) async fn read_histograms(
        &mut self,
        found: &FoundSeries,
    ) -> Result<SeriesPoints<Option<StoredHistogram>>, Error> {
        let columns = "count::float8, sum::float8, bucket_schema::int, zero_threshold::float8, zero_count::float8, positive_indexes::int[], \
            positive_counts::float8[], negative_indexes::int[], negative_counts::float8[], bounds::float8[], reset_hint::int2";
        self.read_points(found, "histograms", columns, |rows, row| {
            let float = |at| number_at::<Float64Type>(rows, at, row);
            let read = |count| {
                Some(StoredHistogram {
                    count,
                    sum: float(3)?,
                    bucket_schema: number_at::<Int32Type>(rows, 4, row)?,
                    zero_threshold: float(5)?,
                    zero_count: float(6)?,
                    positive_indexes: list_at::<Int32Type>(rows, 7, row)?,
                    positive_counts: list_at::<Float64Type>(rows, 8, row)?,
                    negative_indexes: list_at::<Int32Type>(rows, 9, row)?,
                    negative_counts: list_at::<Float64Type>(rows, 10, row)?,
                    bounds: list_at::<Float64Type>(rows, 11, row)?,
                    reset_hint: number_at::<Int16Type>(rows, 12, row)?,
                })
            };
            float(2)
                .map(|count| {
                    read(count).ok_or_else(|| {
                        Error::of("22004", "a row of prometheus.histograms has a count and a NULL")
                    })
                })
                .transpose()
        })
        .await
    }

    pub(super) async fn read_exemplars(
        &mut self,
        found: &FoundSeries,
    ) -> Result<SeriesPoints<(Option<f64>, LabelSet)>, Error> {
        self.read_points(found, "exemplars", "value::float8, labels::text", |rows, row| {
            Ok((number_at::<Float64Type>(rows, 2, row), parse_labels(text_at(rows, 3, row))?))
        })
        .await
    }

    /// Of the points of a series in one millisecond, the first counts.
    async fn read_points<T: Send>(
        &mut self,
        found: &FoundSeries,
        table: &str,
        columns: &str,
        value: impl Fn(&RecordBatch, usize) -> Result<T, Error> + Send + Sync,
    ) -> Result<SeriesPoints<T>, Error> {
        let mut points = Vec::from_iter(found.labels.iter().map(|_| Vec::new()));
        let image = self.script.session.engine().catalog.image();
        let is_unused = image
            .catalog
            .table_named(SCHEMA, table)
            .is_some_and(|own| image.catalog.chunks_of(own.id).next().is_none());
        if points.is_empty() || is_unused {
            return Ok(points);
        }
        let sql = format!(
            "SELECT series_id::int8, time::timestamptz, {columns} FROM prometheus.{table} WHERE {}",
            found.of_points()
        );
        self.query(&sql, |rows| {
            for (row, (id, time)) in ids_and_times(rows).enumerate() {
                if let Some(at) = found.places.get(&(id, time.div_euclid(DAY_MICROS))) {
                    points[*at].push((time, value(rows, row)?));
                }
            }
            Ok(bytes_of(rows) + rows.num_rows() * size_of::<T>())
        })
        .await?;
        for own in &mut points {
            own.sort_by_key(|point| point.0);
            own.iter_mut().for_each(|point| point.0 = point.0.div_euclid(1000));
            own.dedup_by_key(|point| point.0);
        }
        Ok(points)
    }
}

impl FoundSeries {
    /// Returns the condition on the ids. Those of a metric lie close together, so their bounds skip most segments.
    pub(super) fn of_ids(&self) -> String {
        let ids = BTreeSet::from_iter(self.places.keys().map(|own| own.0));
        let (Some(first), Some(last)) = (ids.first(), ids.last()) else {
            return "false".to_owned();
        };
        let list = Vec::from_iter(ids.iter().map(i64::to_string)).join(",");
        format!("series_id BETWEEN '{first}' AND '{last}' AND series_id = ANY ('{{{list}}}')")
    }

    pub(super) fn of_points(&self) -> String {
        let [start, end] = self.range.map(time_literal);
        format!("time BETWEEN {start} AND {end} AND {}", self.of_ids())
    }
}

pub(super) const fn in_micros([start_ms, end_ms]: [i64; 2]) -> [i64; 2] {
    [start_ms.saturating_mul(1000), end_ms.saturating_mul(1000).saturating_add(999)]
}

/// Returns the condition on the rows of `series` for a range of microseconds.
pub(super) fn on_days(range: [i64; 2]) -> String {
    let [first, last] =
        range.map(|own| time_literal(own.div_euclid(DAY_MICROS).saturating_mul(DAY_MICROS)));
    format!("day BETWEEN {first} AND {last}")
}

/// Returns the SQL for a label of a row of `series`.
pub(super) fn label_value(name: &str) -> String {
    if name == NAME_LABEL {
        "metric::text".to_owned()
    } else {
        format!("labels ->> {}", standard_literal(name))
    }
}

fn parse_labels(text: &str) -> Result<LabelSet, Error> {
    serde_json::from_str(text).map_err(|error| {
        Error::of("22000", format!("stored labels must be an object of texts: {error}"))
    })
}

fn ids_and_times(rows: &RecordBatch) -> impl Iterator<Item = (i64, i64)> {
    let times = rows.column(1).as_primitive::<TimestampMicrosecondType>().values();
    rows.column(0).as_primitive::<Int64Type>().values().iter().copied().zip(times.iter().copied())
}

fn text_at(rows: &RecordBatch, column: usize, row: usize) -> &str {
    let texts = rows.column(column).as_string::<i32>();
    if texts.is_valid(row) { texts.value(row) } else { "" }
}

pub(super) fn number_at<T: ArrowPrimitiveType>(
    rows: &RecordBatch,
    column: usize,
    row: usize,
) -> Option<T::Native> {
    let numbers = rows.column(column).as_primitive::<T>();
    numbers.is_valid(row).then(|| numbers.value(row))
}

fn list_at<T: ArrowPrimitiveType>(
    rows: &RecordBatch,
    column: usize,
    row: usize,
) -> Option<Vec<T::Native>> {
    let lists = rows.column(column).as_list::<i32>();
    lists.is_valid(row).then(|| lists.value(row))?.as_primitive::<T>().iter().collect()
}
