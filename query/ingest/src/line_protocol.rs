//! InfluxDB line protocol: `measurement[,tag=value]* field=value[,field=value]* [timestamp]`.

mod batch;
mod parser;
mod scanner;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, cmp::Reverse};

use batch::LineBatchBuilder;
pub use batch::{CellValue, DecodedLine, LineBatch, LineCell, MeasurementLines, TextSpan};
use parser::{LineParser, ParsedLine};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    BodyError, IngestLimits,
    budget::MemoryBudget,
    checks::{PointResult, excerpt, refuse},
    samples::{
        SampleBatch,
        builder::{RawLabel, SampleBuilder, SampleTime},
    },
};

/// The longest identifier of SQL.
const NAME_BYTES_MAX: usize = 63;

/// The unit of timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimePrecision {
    /// The magnitude of each timestamp decides.
    Auto,
    Nanoseconds,
    Microseconds,
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
}

impl TimePrecision {
    /// Parses the parameter `precision` of InfluxDB 1, 2 or 3.
    pub fn parse(api_version: u8, text: Option<&str>) -> Result<Self, BodyError> {
        match (api_version, text.unwrap_or_default()) {
            (3, "" | "auto") => Ok(Self::Auto),
            (_, "" | "ns") | (1, "n") | (3, "nanosecond") => Ok(Self::Nanoseconds),
            (_, "us") | (1, "u" | "µ") | (3, "microsecond") => Ok(Self::Microseconds),
            (_, "ms") | (3, "millisecond") => Ok(Self::Milliseconds),
            (_, "s") | (3, "second") => Ok(Self::Seconds),
            (1, "m") => Ok(Self::Minutes),
            (1, "h") => Ok(Self::Hours),
            (_, other) => Err(BodyError::Invalid(format!(
                "unknown precision \"{other:.100}\"; use ns, us, ms or s"
            ))),
        }
    }

    fn to_nanos(self, timestamp: i64) -> Option<i64> {
        timestamp.checked_mul(match (self, timestamp.unsigned_abs()) {
            (Self::Hours, _) => 3_600_000_000_000,
            (Self::Minutes, _) => 60_000_000_000,
            (Self::Seconds, _) | (Self::Auto, ..5_000_000_000) => 1_000_000_000,
            (Self::Milliseconds, _) | (Self::Auto, ..5_000_000_000_000) => 1_000_000,
            (Self::Microseconds, _) | (Self::Auto, ..5_000_000_000_000_000) => 1000,
            (Self::Nanoseconds | Self::Auto, _) => 1,
        })
    }
}

/// Decodes lines for one table a measurement. A line without a timestamp gets `now_nanos`.
pub fn decode(
    body: &[u8],
    precision: TimePrecision,
    now_nanos: i64,
    limits: &IngestLimits,
) -> Result<LineBatch, BodyError> {
    let budget = &MemoryBudget::new(limits);
    let mut builder = LineBatchBuilder::default();
    let parser = LineParser { precision, now_nanos, limits, budget, names_are_columns: true };
    let refused = parser.parse_body(body, |line| Ok(builder.add_line(line, budget)?))?;
    Ok(LineBatch { refused, ..builder.batch })
}

/// Decodes each field into a sample of the series `measurement_field`. A refused field costs only itself.
pub fn decode_samples(
    body: &[u8],
    precision: TimePrecision,
    now_nanos: i64,
    limits: &IngestLimits,
) -> Result<SampleBatch, BodyError> {
    let budget = &MemoryBudget::new(limits);
    let mut out = SampleBuilder::new(limits, budget);
    let mut metric = String::new();
    let parser = LineParser { precision, now_nanos, limits, budget, names_are_columns: false };
    let refused = parser.parse_body(body, |line| add_samples(line, &mut metric, &mut out))?;
    out.batch.refused.extend(refused);
    Ok(out.finish())
}

/// Returns the start of a line, for an error. Numbers start at 1 and count every line break.
pub fn line_text(body: &[u8], line: u32) -> String {
    let mut starts = [0].into_iter().chain(memchr::memchr_iter(b'\n', body).map(|at| at + 1));
    let rest = line.checked_sub(1).and_then(|skipped| body.get(starts.nth(skipped as usize)?..));
    excerpt(rest.unwrap_or_default()).lines().next().unwrap_or_default().to_owned()
}

/// Fits a name into an identifier: a long one becomes its first 54 bytes, `_` and 8 digits of its hash.
pub fn short_name(name: &str) -> Cow<'_, str> {
    if name.len() <= NAME_BYTES_MAX {
        return name.into();
    }
    let start = &name[..name.floor_char_boundary(54)];
    format!("{start}_{:08x}", xxh3_64(name.as_bytes()) as u32).into()
}

fn add_samples(line: &mut ParsedLine, metric: &mut String, out: &mut SampleBuilder) -> PointResult {
    let texts = &line.texts;
    let time = SampleTime::new(line.nanos.div_euclid(1000), 0, out.limits)?;
    let _loan = out.budget.lend(line.tags.len() * size_of::<RawLabel>())?;
    let tags =
        line.tags.iter().map(|(key, value)| (key.of(texts).as_bytes(), value.of(texts).as_bytes()));
    let mut labels = Vec::from_iter(tags);
    line.fields.sort_unstable_by_key(|(key, _)| (key.of(texts), Reverse(*key)));
    line.fields.dedup_by_key(|(key, _)| key.of(texts));
    let measurement = line.measurement.of(texts);
    metric.clear();
    out.budget.push_text(metric, measurement)?;
    for &(key, value) in &line.fields {
        let key = key.of(texts);
        metric.truncate(measurement.len());
        if key != "value" {
            out.budget.push_text(metric, "_")?;
            out.budget.push_text(metric, key)?;
        }
        let added = sample_value(key, value).and_then(|value| {
            let series = out.add_series(metric.as_bytes(), &mut labels)?;
            out.add_float(series, time, Some(value))
        });
        added.or_else(|fault| fault.note(&mut out.batch.refused, 1, line.number))?;
    }
    Ok(())
}

fn sample_value(key: &str, value: CellValue) -> PointResult<f64> {
    match value {
        CellValue::Float(value) => Ok(value),
        CellValue::Integer(value) => Ok(value as f64),
        CellValue::Large(value) => Ok(value as f64),
        CellValue::Boolean(value) => Ok(value.into()),
        CellValue::Tag(_) | CellValue::Text(_) => {
            refuse!(
                "the field \"{key:.100}\" is a text, which the database prometheus cannot store"
            )
        }
    }
}
