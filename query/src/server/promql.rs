//! PromQL over the schema `prometheus`. Its selectors are SQL queries of the caller's role at one snapshot, so rights, policies and
//! push-down apply as to any other.

pub(super) mod http_api;
mod pushed_selection;
mod series_reader;

use std::time::Duration;

use futures::future::BoxFuture;
use hypertide_ingest::samples::StoredHistogram;
use hypertide_promql::{
    HistogramParts, NativeHistogram, PromqlError, PromqlQuery, STALE_BITS, SelectedData,
    SeriesSamples, StepRange,
};
use hypertide_runtime::Error;
use hypertide_sql::parser::set::SettingScope;
use hypertide_write::writer::blocking;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::series_reader::SeriesReader;
use super::{collectors::run_sql, console::ScriptSession};

pub(super) const LOOKBACK_MS: i64 = 5 * 60 * 1000;
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
const POINTS_MAX: usize = 50_000_000;
/// Memory for a point of a result, with its text.
const POINT_BYTES: usize = 64;
/// Evaluations at a time, each with an equal part of the memory.
const EVALUATIONS_MAX: usize = 4;
static EVALUATIONS: Semaphore = Semaphore::const_new(EVALUATIONS_MAX);
/// SQLSTATE of a wrong query or parameter.
const BAD_DATA: &str = "42601";
const TIMED_OUT: &str = "the query timed out";

pub(super) struct PromqlRequest {
    pub(super) text: String,
    pub(super) steps: StepRange,
    pub(super) lookback_ms: i64,
    /// Number of series in the answer.
    pub(super) limit: Option<usize>,
}

impl PromqlRequest {
    /// Returns the answer in the JSON of Prometheus' API.
    pub(super) async fn run(
        self,
        session: ScriptSession,
        timeout: Duration,
    ) -> Result<String, Error> {
        at_one_snapshot(session, timeout, |reader| Box::pin(self.evaluate(reader))).await
    }

    async fn evaluate(self, reader: &mut SeriesReader) -> Result<String, Error> {
        let query =
            PromqlQuery::new(&self.text, self.steps, self.lookback_ms).map_err(promql_error)?;
        let mut data = Vec::new();
        for selection in query.selections() {
            let found = reader
                .find_series(&selection.matchers, [selection.start_ms, selection.end_ms])
                .await?;
            let histograms = reader.read_histograms(&found).await?;
            if histograms.iter().all(Vec::is_empty)
                && let Some(partials) = reader.push_selection(selection, &found).await?
            {
                data.push(SelectedData::Partials(partials));
                continue;
            }
            let samples = reader.read_samples(&found).await?;
            let series = found.labels.into_iter().zip(samples).zip(histograms).map(
                |((labels, samples), histograms)| {
                    let (times, values) = samples
                        .into_iter()
                        .map(|(at, value)| (at, value.unwrap_or(f64::from_bits(STALE_BITS))))
                        .unzip();
                    let histograms = histograms
                        .into_iter()
                        .map(|(at, own)| Ok((at, own.map(native_histogram).transpose()?)));
                    Ok(SeriesSamples {
                        labels,
                        times,
                        values,
                        histograms: histograms.collect::<Result<_, Error>>()?,
                    })
                },
            );
            data.push(SelectedData::Samples(series.collect::<Result<_, Error>>()?));
        }
        let points_max = POINTS_MAX.min(
            reader.script.session.engine().config.memory_bytes / EVALUATIONS_MAX / POINT_BYTES,
        );
        let _turn = EVALUATIONS.acquire().await.expect("it is never closed");
        let ended = CancellationToken::new();
        let _end_on_drop = ended.clone().drop_guard();
        blocking(move || {
            Ok(query
                .evaluate(data, points_max, &|| ended.is_cancelled())
                .map_err(promql_error)?
                .to_json(self.limit))
        })
        .await
    }
}

/// Runs reads in one transaction, until they are cancelled or their time is over.
async fn at_one_snapshot<T>(
    script: ScriptSession,
    timeout: Duration,
    read: impl for<'a> FnOnce(&'a mut SeriesReader) -> BoxFuture<'a, Result<T, Error>>,
) -> Result<T, Error> {
    script.seat.backend.arm();
    let interruption = tokio::time::timeout(timeout, script.session.interruption());
    let mut reader = Box::new(SeriesReader::new(script));
    let work = async {
        let session = &mut reader.script.session;
        session.settings_mut().set("application_name", "PromQL", SettingScope::Session)?;
        run_sql(
            session,
            "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY",
            Vec::new(),
            &mut |_| Ok(()),
        )
        .await?;
        read(&mut reader).await
    };
    let result = tokio::select! {
        result = work => result,
        error = interruption => Err(error.unwrap_or_else(|_| Error::of("57014", TIMED_OUT))),
    };
    Box::pin(reader.script.session.close()).await;
    result
}

pub(super) fn promql_error(error: PromqlError) -> Error {
    match error {
        PromqlError::BadData(_) => Error::of(BAD_DATA, error),
        PromqlError::Execution(_) => Error::of("22000", error),
        PromqlError::Cancelled => Error::of("57014", error),
    }
}

fn native_histogram(own: StoredHistogram) -> Result<NativeHistogram, Error> {
    NativeHistogram::from_parts(HistogramParts {
        count: own.count,
        sum: own.sum,
        bucket_schema: own.bucket_schema,
        zero_threshold: own.zero_threshold,
        zero_count: own.zero_count,
        positive_indexes: own.positive_indexes,
        positive_counts: own.positive_counts,
        negative_indexes: own.negative_indexes,
        negative_counts: own.negative_counts,
        bounds: own.bounds,
        reset_hint: own.reset_hint,
    })
    .map_err(promql_error)
}
