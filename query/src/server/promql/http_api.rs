//! Prometheus' HTTP API for queries, labels and metadata, and its remote read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use chrono::Utc;
use hypertide_ingest::{
    IngestLimits,
    body::decompress,
    remote_read::{self, ReadQuery, ReadSeries},
};
use hypertide_promql::{
    LabelMatcher, LabelSet, PromqlError, PromqlQuery, StepRange, format_value, parse_bound_ms,
    parse_duration_ms, parse_selector, parse_time_ms,
};
use hypertide_runtime::Error;
use hypertide_sql::quoting::standard_literal;
use hypertide_write::writer::blocking;
use serde_json::{Value, json};
use tonic::codegen::http::{HeaderValue, Response};

use super::{
    BAD_DATA, LOOKBACK_MS, PromqlRequest, QUERY_TIMEOUT, TIMED_OUT, at_one_snapshot, promql_error,
    series_reader::{NAME_LABEL, SeriesReader, in_micros, label_value, on_days},
};
use crate::server::{
    collectors::{CollectorEndpoints, HttpCall, HttpFailure, JSON, respond},
    console::ScriptSession,
};

/// The release of Prometheus by which Grafana chooses its requests.
const PROMETHEUS_VERSION: &str = "3.0.0";
const READ_LIMITS: IngestLimits = IngestLimits {
    body_bytes: 2 << 20,
    decoded_bytes: 8 << 20,
    labels: 1024,
    series_bytes: 2 << 20,
    latest_micros: i64::MAX,
};

pub(in crate::server) enum ReadEndpoint {
    Query,
    QueryRange,
    RemoteRead,
    Fixed(Value),
    List(ListKind),
}

pub(in crate::server) enum ListKind {
    Series,
    Labels,
    Values(String),
    Metadata,
    Exemplars,
}

struct ListRequest {
    kind: ListKind,
    selectors: Vec<Vec<LabelMatcher>>,
    range_ms: [i64; 2],
    metric: Option<String>,
    limit: usize,
    limit_per_metric: usize,
}

impl ReadEndpoint {
    pub(in crate::server) fn at(path: &str) -> Option<Self> {
        Some(match path.strip_prefix("/api/v1/")? {
            "query" => Self::Query,
            "query_range" => Self::QueryRange,
            "read" => Self::RemoteRead,
            "rules" => Self::Fixed(json!({ "groups": [] })),
            "status/buildinfo" => {
                Self::Fixed(json!({ "version": PROMETHEUS_VERSION, "application": "Hypertide" }))
            }
            "series" => Self::List(ListKind::Series),
            "labels" => Self::List(ListKind::Labels),
            "metadata" => Self::List(ListKind::Metadata),
            "query_exemplars" => Self::List(ListKind::Exemplars),
            other => {
                let name = other.strip_prefix("label/")?.strip_suffix("/values")?;
                Self::List(ListKind::Values(unescape_name(name).unwrap_or_else(|| name.to_owned())))
            }
        })
    }
}

pub(in crate::server) async fn answer(
    endpoints: &CollectorEndpoints,
    endpoint: ReadEndpoint,
    call: &mut HttpCall,
) -> Response<Bytes> {
    let result = async {
        let role = endpoints.logins.log_in(call).await?.name;
        let body = endpoints.read_form(call).await?;
        let (database, caller) = (&call.database, &call.caller);
        let session = endpoints
            .logins
            .open_current(|| ScriptSession::open(&endpoints.engine, &role, &role, database, caller))
            .await?;
        Box::pin(run(session, endpoint, call, body)).await.map_err(|error| match error.state.0 {
            BAD_DATA => HttpFailure::new(400, &error.message),
            state if ["22", "532", "54"].iter().any(|class| state.starts_with(class)) => {
                HttpFailure::new(422, &error.message)
            }
            _ => error.into(),
        })
    };
    result.await.unwrap_or_else(|HttpFailure { status, message }| {
        let kind = match status {
            422 => "execution",
            503 if message == TIMED_OUT => "timeout",
            503 => "unavailable",
            _ => "bad_data",
        };
        respond(
            status,
            JSON,
            json!({ "status": "error", "errorType": kind, "error": message }).to_string(),
        )
    })
}

async fn run(
    session: ScriptSession,
    endpoint: ReadEndpoint,
    call: &mut HttpCall,
    body: Vec<u8>,
) -> Result<Response<Bytes>, Error> {
    let timeout = read_parameter(call, "timeout", parse_duration_ms)?;
    let timeout = timeout
        .map_or(QUERY_TIMEOUT, |ms| QUERY_TIMEOUT.min(Duration::from_millis(ms.unsigned_abs())));
    let text = match endpoint {
        ReadEndpoint::Fixed(data) => json!({ "status": "success", "data": data }).to_string(),
        ReadEndpoint::Query | ReadEndpoint::QueryRange => {
            let request = read_query(call, matches!(endpoint, ReadEndpoint::QueryRange))?;
            request.run(session, timeout).await?
        }
        ReadEndpoint::List(kind) => {
            let request = ListRequest::read(kind, call)?;
            at_one_snapshot(session, timeout, |reader| Box::pin(request.run(reader))).await?
        }
        ReadEndpoint::RemoteRead => {
            let queries = decompress("snappy", body, &READ_LIMITS)
                .and_then(|body| remote_read::decode(&body, &READ_LIMITS));
            let queries = queries.map_err(|error| Error::of(BAD_DATA, error))?;
            let body = at_one_snapshot(session, timeout, |reader| {
                Box::pin(read_remotely(reader, queries))
            })
            .await?;
            let mut response = respond(200, "application/x-protobuf", body);
            response.headers_mut().insert("content-encoding", HeaderValue::from_static("snappy"));
            return Ok(response);
        }
    };
    Ok(respond(200, JSON, text))
}

fn read_query(call: &HttpCall, is_range: bool) -> Result<PromqlRequest, Error> {
    let time = |name| read_required(call, name, parse_time_ms);
    let steps = match is_range {
        true => StepRange::range(
            time("start")?,
            time("end")?,
            read_required(call, "step", parse_duration_ms)?,
        )
        .map_err(promql_error)?,
        false => StepRange::instant(
            read_parameter(call, "time", parse_time_ms)?
                .unwrap_or_else(|| Utc::now().timestamp_millis()),
        ),
    };
    Ok(PromqlRequest {
        text: read_required(call, "query", |own| Ok(own.to_owned()))?,
        steps,
        lookback_ms: read_parameter(call, "lookback_delta", parse_duration_ms)?
            .filter(|ms| *ms > 0)
            .unwrap_or(LOOKBACK_MS),
        limit: read_limit(call, "limit")?,
    })
}

type ParameterParser<T> = fn(&str) -> Result<T, PromqlError>;

fn read_parameter<T>(
    call: &HttpCall,
    name: &str,
    parse: ParameterParser<T>,
) -> Result<Option<T>, Error> {
    call.parameter(name)
        .map(parse)
        .transpose()
        .map_err(|error| Error::of(BAD_DATA, format!("invalid parameter \"{name}\": {error}")))
}

fn read_required<T>(call: &HttpCall, name: &str, parse: ParameterParser<T>) -> Result<T, Error> {
    read_parameter(call, name, parse)?
        .ok_or_else(|| Error::of(BAD_DATA, format!("the parameter \"{name}\" is missing")))
}

/// Reads a number for which 0 and less mean no limit.
fn read_limit(call: &HttpCall, name: &str) -> Result<Option<usize>, Error> {
    let limit = read_parameter(call, name, |own| {
        own.parse::<i64>().map_err(|error| PromqlError::BadData(error.to_string()))
    })?;
    Ok(limit.filter(|own| *own > 0).map(|own| own as usize))
}

/// Decodes a name such as `U__host_2e_name`, in which clients send other characters than letters and digits.
fn unescape_name(escaped: &str) -> Option<String> {
    let (mut name, mut rest) = (String::new(), escaped.strip_prefix("U__")?);
    while let Some((plain, after)) = rest.split_once('_') {
        let (code, after) = after.split_once('_')?;
        name.push_str(plain);
        name.push(if code.is_empty() {
            '_'
        } else {
            char::from_u32(u32::from_str_radix(code, 16).ok()?)?
        });
        rest = after;
    }
    Some(name + rest)
}

impl ListRequest {
    fn read(kind: ListKind, call: &HttpCall) -> Result<Self, Error> {
        let given = call
            .parameters
            .iter()
            .filter(|own| own.0 == "match[]")
            .map(|own| parse_selector(&own.1).map_err(promql_error));
        let mut selectors = given.collect::<Result<Vec<_>, _>>()?;
        if matches!(kind, ListKind::Exemplars) {
            let query = read_required(call, "query", |own| {
                PromqlQuery::new(own, StepRange::instant(0), LOOKBACK_MS)
            })?;
            selectors = query.selections().iter().map(|own| own.matchers.clone()).collect();
        } else if matches!(kind, ListKind::Series) && selectors.is_empty() {
            return Err(Error::of(BAD_DATA, "the parameter \"match[]\" is missing"));
        }
        Ok(Self {
            kind,
            selectors,
            range_ms: [
                read_parameter(call, "start", parse_bound_ms)?.unwrap_or(i64::MIN),
                read_parameter(call, "end", parse_bound_ms)?.unwrap_or(i64::MAX),
            ],
            metric: call.parameter("metric").map(str::to_owned),
            limit: read_limit(call, "limit")?.unwrap_or(usize::MAX),
            limit_per_metric: read_limit(call, "limit_per_metric")?.unwrap_or(usize::MAX),
        })
    }

    async fn run(self, reader: &mut SeriesReader) -> Result<String, Error> {
        let mut items = match &self.kind {
            ListKind::Metadata => return self.list_metadata(reader).await,
            ListKind::Exemplars => self.list_exemplars(reader).await?,
            ListKind::Series => {
                self.list_series(reader).await?.iter().map(|own| json!(own)).collect()
            }
            ListKind::Labels => self.list_texts(reader, None).await?,
            ListKind::Values(name) => self.list_texts(reader, Some(name)).await?,
        };
        let warnings = (items.len() > self.limit)
            .then(|| ("warnings", json!(["results truncated due to limit"])));
        items.truncate(self.limit);
        Ok(Value::from_iter(
            [("status", json!("success")), ("data", items.into())].into_iter().chain(warnings),
        )
        .to_string())
    }

    async fn list_series(&self, reader: &mut SeriesReader) -> Result<BTreeSet<LabelSet>, Error> {
        let mut all = BTreeSet::new();
        for matchers in &self.selectors {
            all.extend(reader.find_series(matchers, self.range_ms).await?.labels);
        }
        Ok(all)
    }

    /// Returns the values of a label, or without one the names of all.
    async fn list_texts(
        &self,
        reader: &mut SeriesReader,
        label: Option<&String>,
    ) -> Result<Vec<Value>, Error> {
        let pairs = self.list_series(reader).await?.into_iter().flatten();
        let mut texts = BTreeSet::from_iter(pairs.filter_map(|(name, value)| match label {
            Some(label) => (name == *label).then_some(value),
            None => Some(name),
        }));
        if self.selectors.is_empty() {
            let value = label
                .map_or_else(|| "jsonb_object_keys(labels)".to_owned(), |own| label_value(own));
            let sql = format!(
                "SELECT DISTINCT {value} FROM prometheus.series WHERE {}",
                on_days(in_micros(self.range_ms))
            );
            texts.extend(reader.read_texts::<1>(&sql).await?.into_flattened());
            texts.extend(label.is_none().then(|| NAME_LABEL.to_owned()));
        }
        Ok(texts.into_iter().filter(|own| !own.is_empty()).map(Value::from).collect())
    }

    async fn list_metadata(&self, reader: &mut SeriesReader) -> Result<String, Error> {
        let condition = self
            .metric
            .as_ref()
            .map_or_else(|| "true".to_owned(), |own| format!("metric = {}", standard_literal(own)));
        let sql = format!(
            "SELECT metric::text, type::text, unit::text, help::text FROM prometheus.metadata WHERE {condition} ORDER BY 1, 2, 3, 4"
        );
        let mut metrics: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for [metric, kind, unit, help] in reader.read_texts(&sql).await? {
            let entries = metrics.entry(metric).or_default();
            entries.extend(
                (entries.len() < self.limit_per_metric)
                    .then(|| json!({ "type": kind, "unit": unit, "help": help })),
            );
        }
        Ok(json!({ "status": "success", "data": Value::from_iter(metrics.into_iter().take(self.limit)) }).to_string())
    }

    async fn list_exemplars(&self, reader: &mut SeriesReader) -> Result<Vec<Value>, Error> {
        let mut all = BTreeMap::new();
        for matchers in &self.selectors {
            let found = reader.find_series(matchers, self.range_ms).await?;
            let points = reader.read_exemplars(&found).await?;
            all.extend(found.labels.into_iter().zip(points).filter(|own| !own.1.is_empty()));
        }
        let describe = |(ms, (value, labels)): (i64, (Option<f64>, LabelSet))| json!({ "labels": labels, "value": value.map(format_value), "timestamp": ms as f64 / 1000.0 });
        Ok(all.into_iter().map(|(series, points)| json!({ "seriesLabels": series, "exemplars": Vec::from_iter(points.into_iter().map(describe)) })).collect())
    }
}

async fn read_remotely(
    reader: &mut SeriesReader,
    queries: Vec<ReadQuery>,
) -> Result<Vec<u8>, Error> {
    let mut results = Vec::new();
    for query in queries {
        let matchers = query
            .matchers
            .iter()
            .map(|(name, operator, value)| LabelMatcher::new(name, operator, value))
            .collect::<Result<Vec<_>, _>>();
        let found = reader
            .find_series(&matchers.map_err(promql_error)?, [query.start_ms, query.end_ms])
            .await?;
        let points = reader
            .read_samples(&found)
            .await?
            .into_iter()
            .zip(reader.read_histograms(&found).await?);
        let sorted = BTreeMap::from_iter(found.labels.into_iter().zip(points)).into_iter();
        let series = sorted.map(|(labels, (samples, histograms))| ReadSeries {
            labels: labels.into_iter().collect(),
            samples,
            histograms,
        });
        results.push(
            series.filter(|own| !own.samples.is_empty() || !own.histograms.is_empty()).collect(),
        );
    }
    blocking(move || remote_read::encode(results).map_err(|error| Error::of("54000", error))).await
}
