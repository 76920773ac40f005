//! Prometheus remote read: `prometheus.ReadRequest`, and its response of the type `SAMPLES`.

use prost::encoding::double;

use crate::{
    BodyError, IngestLimits,
    budget::MemoryBudget,
    checks::check_text,
    protobuf::{
        pick_fields, put_bytes, put_fixed64, put_message, put_varint, repeated_bytes,
        repeated_varints, to_zigzag,
    },
    remote_write::{NEGATIVE_SPANS, POSITIVE_SPANS},
    samples::{STALE_BITS, StoredHistogram},
};

const MATCH_OPERATORS: [&str; 4] = ["=", "!=", "=~", "!~"];

/// A selector and a range of time that includes both ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadQuery {
    pub start_ms: i64,
    pub end_ms: i64,
    /// The name of a label, PromQL's operator, and the value.
    pub matchers: Vec<(String, &'static str, String)>,
}

/// A series of a result. Times are milliseconds, and `None` is a stale marker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReadSeries {
    /// Sorted, with `__name__`.
    pub labels: Vec<(String, String)>,
    pub samples: Vec<(i64, Option<f64>)>,
    pub histograms: Vec<(i64, Option<StoredHistogram>)>,
}

/// Decodes a decompressed request.
pub fn decode(body: &[u8], limits: &IngestLimits) -> Result<Vec<ReadQuery>, BodyError> {
    let invalid = |message: &str| BodyError::Invalid(message.into());
    let mut accepted = repeated_varints(body, 2).peekable();
    if accepted.peek().is_some() && !accepted.any(|own| matches!(own, Ok(0) | Err(_))) {
        return Err(invalid("remote read supports only the response type SAMPLES"));
    }
    let budget = MemoryBudget::new(limits);
    let copy_text = |bytes: &[u8]| {
        budget.charge(bytes.len())?;
        let text = check_text(bytes).map(str::to_owned);
        text.map_err(|_| invalid("a matcher contains a NUL character or is not valid UTF-8"))
    };
    let mut queries = Vec::new();
    for query in repeated_bytes(body, 1) {
        let query = query?;
        let mut matchers = Vec::new();
        for matcher in repeated_bytes(query, 3) {
            let [kind, name, value] = pick_fields(matcher?, [1, 2, 3])?;
            let operator = MATCH_OPERATORS.get(kind.varint()? as usize);
            let operator = *operator.ok_or_else(|| invalid("a matcher has an unknown type"))?;
            budget.push(
                &mut matchers,
                (copy_text(name.bytes()?)?, operator, copy_text(value.bytes()?)?),
            )?;
        }
        let [start, end] = pick_fields(query, [1, 2])?;
        let query =
            ReadQuery { start_ms: start.varint()? as i64, end_ms: end.varint()? as i64, matchers };
        budget.push(&mut queries, query)?;
    }
    Ok(queries)
}

/// Encodes one result for each query, and compresses the response with snappy.
pub fn encode(results: Vec<Vec<ReadSeries>>) -> Result<Vec<u8>, BodyError> {
    let mut out = Vec::new();
    for result in results {
        put_message(&mut out, 1, |out| put_result(out, &result));
    }
    compress(&out)
}

/// Encodes and compresses a request of remote write 1.0, which has the layout of one result.
pub fn encode_write(series: &[ReadSeries]) -> Result<Vec<u8>, BodyError> {
    let mut out = Vec::new();
    put_result(&mut out, series);
    compress(&out)
}

fn compress(message: &[u8]) -> Result<Vec<u8>, BodyError> {
    let compressed = snap::raw::Encoder::new().compress_vec(message);
    compressed.map_err(|error| BodyError::TooLarge(format!("cannot compress the series: {error}")))
}

fn put_result(out: &mut Vec<u8>, series: &[ReadSeries]) {
    series.iter().for_each(|own| put_message(out, 1, |out| put_series(out, own)));
}

fn put_series(out: &mut Vec<u8>, series: &ReadSeries) {
    for (name, value) in &series.labels {
        put_message(out, 1, |out| {
            put_bytes(out, 1, name.as_bytes());
            put_bytes(out, 2, value.as_bytes());
        });
    }
    for (time, value) in &series.samples {
        put_message(out, 2, |out| {
            put_fixed64(out, 1, value.map_or(STALE_BITS, f64::to_bits));
            put_varint(out, 2, *time as u64);
        });
    }
    let stale = StoredHistogram { sum: f64::from_bits(STALE_BITS), ..Default::default() };
    for (time, value) in &series.histograms {
        put_message(out, 4, |out| put_histogram(out, *time, value.as_ref().unwrap_or(&stale)));
    }
}

/// Appends the fields of a float histogram.
fn put_histogram(out: &mut Vec<u8>, time_ms: i64, histogram: &StoredHistogram) {
    double::encode(2, &histogram.count, out);
    double::encode(3, &histogram.sum, out);
    put_varint(out, 4, to_zigzag(histogram.bucket_schema.into()));
    double::encode(5, &histogram.zero_threshold, out);
    double::encode(7, &histogram.zero_count, out);
    put_buckets(out, NEGATIVE_SPANS, &histogram.negative_indexes, &histogram.negative_counts);
    put_buckets(out, POSITIVE_SPANS, &histogram.positive_indexes, &histogram.positive_counts);
    put_varint(out, 14, histogram.reset_hint as u64);
    put_varint(out, 15, time_ms as u64);
    double::encode_packed(16, &histogram.bounds, out);
}

fn put_buckets(out: &mut Vec<u8>, spans: u32, indexes: &[i32], counts: &[f64]) {
    let mut end = 0;
    for run in indexes.chunk_by(|a, b| a.checked_add(1) == Some(*b)) {
        let start = i64::from(*run.first().expect("no run is empty"));
        put_message(out, spans, |out| {
            put_varint(out, 1, to_zigzag(start - end));
            put_varint(out, 2, run.len() as u64);
        });
        end = start + run.len() as i64;
    }
    double::encode_packed(spans + 2, counts, out);
}
