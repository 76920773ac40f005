//! Results, and their form in Prometheus' HTTP API.

use std::fmt::{self, Display, Write};

use serde_json::json;

use crate::{
    LabelSet, NativeHistogram, SeriesSamples,
    evaluate::{QueryNotes, StepSeries},
    histogram::ValueBucket,
    time::StepGrid,
};

/// The result of a query, with its warnings and infos.
#[derive(Debug)]
pub struct QueryAnswer {
    pub(crate) data: AnswerData,
    /// The time of an instant query.
    pub(crate) time_ms: i64,
    pub(crate) notes: QueryNotes,
}

#[derive(Debug)]
pub(crate) enum AnswerData {
    Text(String),
    Scalar(Vec<StepSeries>),
    Vector(Vec<StepSeries>),
    Steps(Vec<StepSeries>, StepGrid),
    Samples(Vec<SeriesSamples>),
}

impl AnswerData {
    /// Builds a matrix, which the API orders by labels.
    pub(crate) fn sort_steps(mut series: Vec<StepSeries>, grid: StepGrid) -> Self {
        series.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        Self::Steps(series, grid)
    }
}

impl QueryAnswer {
    /// Returns the body of a successful response with at most `limit` series. As in the API, 0 means no limit.
    pub fn to_json(&self, limit: Option<usize>) -> String {
        let mut body = String::new();
        let limit = limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        self.write_body(&mut body, limit).expect("a string takes any text");
        body
    }

    fn write_body(&self, out: &mut String, limit: usize) -> fmt::Result {
        let (kind, count) = match &self.data {
            AnswerData::Text(_) => ("string", 1),
            AnswerData::Scalar(_) => ("scalar", 1),
            AnswerData::Vector(series) => ("vector", series.len()),
            AnswerData::Steps(series, _) => ("matrix", series.len()),
            AnswerData::Samples(series) => ("matrix", series.len()),
        };
        write!(out, r#"{{"status":"success","data":{{"resultType":"{kind}","result":"#)?;
        self.write_result(out, limit)?;
        out.push('}');
        let warnings = self.notes.warnings.iter().map(|text| format!("PromQL warning: {text}"));
        let cut = (count > limit).then(|| format!("the limit keeps {limit} of {count} series"));
        let infos = self.notes.infos.iter().map(|text| format!("PromQL info: {text}"));
        write_field(out, "warnings", warnings.chain(cut), |out, text| {
            write!(out, "{}", json!(text))
        })?;
        write_field(out, "infos", infos, |out, text| write!(out, "{}", json!(text)))?;
        out.write_char('}')
    }

    fn write_result(&self, out: &mut String, limit: usize) -> fmt::Result {
        let time = display_time(self.time_ms);
        let first_float = |series: &StepSeries| series.float_at(0).expect("no series is empty");
        match &self.data {
            AnswerData::Text(text) => write!(out, "[{time},{}]", json!(text)),
            AnswerData::Scalar(all) => all.iter().try_for_each(|series| {
                write!(out, r#"[{time},"{}"]"#, format_decimal(first_float(series)))
            }),
            AnswerData::Vector(all) => write_list(out, all.iter().take(limit), |out, series| {
                write!(out, r#"{{"metric":{},"#, json!(series.labels))?;
                if let Some(histogram) = series.histogram_at(0) {
                    out.push_str(r#""histogram":"#);
                    write_histogram(out, (self.time_ms, histogram))?;
                } else {
                    out.push_str(r#""value":"#);
                    write_float(out, (self.time_ms, first_float(series)))?;
                }
                out.write_char('}')
            }),
            AnswerData::Steps(all, grid) => {
                write_list(out, all.iter().take(limit), |out, series| {
                    let steps = (0..grid.count).map(|step| (grid.time_at(step), step));
                    let floats =
                        steps.clone().filter_map(|(time, at)| Some((time, series.float_at(at)?)));
                    let histograms =
                        steps.filter_map(|(time, at)| Some((time, series.histogram_at(at)?)));
                    write_series(out, &series.labels, floats, histograms)
                })
            }
            AnswerData::Samples(all) => write_list(out, all.iter().take(limit), |out, series| {
                let floats = series.times.iter().copied().zip(series.values.iter().copied());
                let histograms =
                    series.histograms.iter().filter_map(|(time, h)| Some((*time, h.as_ref()?)));
                write_series(out, &series.labels, floats, histograms)
            }),
        }
    }
}

/// Formats a sample's value: the shortest exact digits, with an exponent below 1e-6 and from 1e21 on.
pub fn format_value(value: f64) -> String {
    display_value(value).to_string()
}

/// Formats a value without an exponent.
pub(crate) fn format_decimal(value: f64) -> String {
    if value.is_finite() { value.to_string() } else { format_value(value) }
}

/// Formats a histogram as the value of a label.
pub(crate) fn format_histogram(histogram: &NativeHistogram) -> String {
    let buckets = histogram.value_buckets().map(|bucket| {
        let (_, open, close) = classify_edges(histogram, bucket);
        let [lower, upper, count] = [bucket.lower, bucket.upper, bucket.count].map(display_value);
        format!(", {open}{lower},{upper}{close}:{count}")
    });
    let [count, sum] = [histogram.count, histogram.sum].map(display_value);
    format!("{{count:{count}, sum:{sum}{}}}", buckets.collect::<String>())
}

fn display_value(value: f64) -> impl Display {
    fmt::from_fn(move |out| match value.abs() {
        f64::INFINITY => out.write_str(if value > 0.0 { "+Inf" } else { "-Inf" }),
        // Integers print several times faster.
        1.0..1e15 if value == value as i64 as f64 => (value as i64).fmt(out),
        1e21.. => out.write_str(&format!("{value:e}").replace('e', "e+")),
        1e-9..1e-6 => out.write_str(&format!("{value:e}").replace("e-", "e-0")),
        ..1e-9 if value != 0.0 => write!(out, "{value:e}"),
        _ => value.fmt(out),
    })
}

fn display_time(time_ms: i64) -> impl Display {
    fmt::from_fn(move |out| match time_ms.abs() % 1000 {
        0 => (time_ms / 1000).fmt(out),
        rest if time_ms < 0 => write!(out, "-{}.{rest:03}", -time_ms / 1000),
        rest => write!(out, "{}.{rest:03}", time_ms / 1000),
    })
}

/// Returns the API's code for the edges that belong to a bucket, and the brackets of that interval.
fn classify_edges(histogram: &NativeHistogram, bucket: ValueBucket) -> (u8, char, char) {
    if bucket.lower > 0.0 || (histogram.is_custom() && bucket.lower.is_finite()) {
        (0, '(', ']')
    } else if bucket.upper < 0.0 && !histogram.is_custom() {
        (1, '[', ')')
    } else {
        (3, '[', ']')
    }
}

fn write_series<'a>(
    out: &mut String,
    labels: &LabelSet,
    floats: impl Iterator<Item = (i64, f64)>,
    histograms: impl Iterator<Item = (i64, &'a NativeHistogram)>,
) -> fmt::Result {
    write!(out, r#"{{"metric":{}"#, json!(labels))?;
    write_field(out, "values", floats, write_float)?;
    write_field(out, "histograms", histograms, write_histogram)?;
    out.write_char('}')
}

fn write_float(out: &mut String, (time_ms, value): (i64, f64)) -> fmt::Result {
    write!(out, r#"[{},"{}"]"#, display_time(time_ms), display_value(value))
}

fn write_histogram(out: &mut String, (time_ms, histogram): (i64, &NativeHistogram)) -> fmt::Result {
    let [count, sum] = [histogram.count, histogram.sum].map(display_value);
    write!(out, r#"[{},{{"count":"{count}","sum":"{sum}""#, display_time(time_ms))?;
    write_field(out, "buckets", histogram.value_buckets(), |out, bucket| {
        let [lower, upper, count] = [bucket.lower, bucket.upper, bucket.count].map(display_value);
        write!(out, r#"[{},"{lower}","{upper}","{count}"]"#, classify_edges(histogram, bucket).0)
    })?;
    out.write_str("}]")
}

/// Appends a list to an object, unless the list is empty.
fn write_field<T>(
    out: &mut String,
    name: &str,
    items: impl Iterator<Item = T>,
    write_item: impl Fn(&mut String, T) -> fmt::Result,
) -> fmt::Result {
    let mut items = items.peekable();
    if items.peek().is_none() {
        return Ok(());
    }
    write!(out, r#","{name}":"#)?;
    write_list(out, items, write_item)
}

fn write_list<T>(
    out: &mut String,
    items: impl Iterator<Item = T>,
    write_item: impl Fn(&mut String, T) -> fmt::Result,
) -> fmt::Result {
    out.push('[');
    for (position, item) in items.enumerate() {
        out.extend((position > 0).then_some(','));
        write_item(out, item)?;
    }
    out.write_char(']')
}
