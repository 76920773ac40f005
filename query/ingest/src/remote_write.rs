//! Prometheus remote write: `prometheus.WriteRequest` (1.0) and `io.prometheus.write.v2.Request` (2.0).
//!
//! ```text
//!          1.0                                          2.0
//! request  1 series, 3 metadata                         4 symbols, 5 series
//! series   1 labels, 2 samples, 3 exemplars,            1 pairs of symbols, 2 samples, 3 histograms,
//!          4 histograms                                 4 exemplars, 5 metadata
//! ```

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::{
    BodyError, IngestLimits,
    budget::MemoryBudget,
    checks::{PointResult, refuse},
    protobuf::{
        WireResult, WireValue, fields, from_zigzag, pick_fields, repeated_bytes, repeated_fixed64,
        repeated_varints,
    },
    samples::{
        STALE_BITS, SampleBatch, StoredHistogram,
        builder::{NAME_LABEL, RawLabel, SampleBuilder, SampleTime},
        histogram::{BucketList, SCHEMA_MAX},
    },
};

/// The fields of a histogram's spans. Each is followed by the field of the deltas, then that of the float counts.
pub(crate) const NEGATIVE_SPANS: u32 = 8;
pub(crate) const POSITIVE_SPANS: u32 = 11;

const METRIC_KINDS: [&str; 8] =
    ["unknown", "counter", "gauge", "histogram", "gaugehistogram", "summary", "info", "stateset"];

/// Decodes a decompressed request of the version that `content_type` names.
pub fn decode(
    content_type: &str,
    body: &[u8],
    limits: &IngestLimits,
) -> Result<SampleBatch, BodyError> {
    let budget = MemoryBudget::new(limits);
    let mut out = SampleBuilder::new(limits, &budget);
    let mut reader =
        SeriesReader { is_version_2: is_version_2(content_type)?, ..Default::default() };
    if reader.is_version_2 {
        for symbol in repeated_bytes(body, 4) {
            budget.push(&mut reader.symbols, symbol?)?;
        }
    }
    for field in fields(body) {
        match (field?, reader.is_version_2) {
            ((1, series), false) | ((5, series), true) => {
                reader.read_series(series.bytes()?, &mut out)?
            }
            ((3, metadata), false) => {
                let [kind, metric, help, unit] = pick_fields(metadata.bytes()?, [1, 2, 4, 5])?;
                out.add_metadata(
                    metric.bytes()?,
                    kind_name(kind.varint()?),
                    unit.bytes()?,
                    help.bytes()?,
                )?;
            }
            ((1 | 5, _), _) => {
                let message = "the body is not of the remote write version that Content-Type names";
                return Err(BodyError::Invalid(message.into()));
            }
            _ => {}
        }
    }
    Ok(out.finish())
}

#[derive(Default)]
struct SeriesReader<'a> {
    is_version_2: bool,
    symbols: Vec<&'a [u8]>,
    /// The labels of the current series or exemplar.
    labels: Vec<RawLabel<'a>>,
    /// The field numbers and messages of the current series' points.
    points: Vec<(u32, &'a [u8])>,
    /// The metrics whose metadata is added; 2.0 repeats it in every series.
    described: BTreeSet<&'a [u8]>,
}

impl<'a> SeriesReader<'a> {
    fn read_series(&mut self, message: &'a [u8], out: &mut SampleBuilder) -> Result<(), BodyError> {
        let mut metadata: &[u8] = &[];
        self.points.clear();
        for field in fields(message) {
            match field? {
                (number @ 2..=4, point) => {
                    out.budget.push(&mut self.points, (number, point.bytes()?))?
                }
                (5, value) if self.is_version_2 => metadata = value.bytes()?,
                _ => {}
            }
        }
        let count = self.points.len() as u64;
        if let Err(fault) = self.read_labels(message, out.budget) {
            return fault.note(&mut out.batch.refused, count, 0);
        }
        let name = self.labels.iter().position(|(name, _)| *name == NAME_LABEL);
        let metric = name.map_or(&[][..], |at| self.labels.remove(at).1);
        out.add_or_refuse(count, metric, |out| {
            let series = out.add_series(metric, &mut self.labels)?;
            self.read_metadata(metric, metadata, out)?;
            let points = std::mem::take(&mut self.points);
            for &(number, point) in &points {
                if let Err(fault) = self.read_point(series, number, point, out) {
                    fault.in_metric(metric).note(&mut out.batch.refused, 1, 0)?;
                }
            }
            self.points = points;
            Ok(())
        })
    }

    fn read_point(
        &mut self,
        series: u32,
        number: u32,
        point: &'a [u8],
        out: &mut SampleBuilder,
    ) -> PointResult {
        let read_time =
            |time, start| SampleTime::new(read_micros(time)?, read_micros(start)?, out.limits);
        match (number, self.is_version_2) {
            (2, _) => {
                let [value, time, start] = pick_fields(point, [1, 2, 3])?;
                out.add_float(series, read_time(time, start)?, Some(value.double()?))
            }
            (4, false) | (3, true) => {
                let [time, start] = pick_fields(point, [15, 17])?;
                out.add_histogram(
                    series,
                    read_time(time, start)?,
                    read_histogram(point, out.budget)?,
                )
            }
            _ => {
                let [value, time] = pick_fields(point, [2, 3])?;
                self.read_labels(point, out.budget)?;
                out.add_exemplar(series, read_micros(time)?, value.double()?, &mut self.labels)
            }
        }
    }

    fn read_labels(&mut self, message: &'a [u8], budget: &MemoryBudget) -> PointResult {
        self.labels.clear();
        if self.is_version_2 {
            let mut references = repeated_varints(message, 1);
            while let Some(name) = references.next().transpose()? {
                let Some(value) = references.next() else {
                    refuse!("the number of label references is odd")
                };
                let label = (self.find_symbol(name)?, self.find_symbol(value?)?);
                budget.push(&mut self.labels, label)?;
            }
        } else {
            for label in repeated_bytes(message, 1) {
                let [name, value] = pick_fields(label?, [1, 2])?;
                budget.push(&mut self.labels, (name.bytes()?, value.bytes()?))?;
            }
        }
        Ok(())
    }

    /// Adds the metadata of a 2.0 series under the name of its family, as 1.0 sends it.
    fn read_metadata(
        &mut self,
        metric: &'a [u8],
        message: &[u8],
        out: &mut SampleBuilder,
    ) -> PointResult {
        if message.is_empty() || !self.described.insert(metric) {
            return Ok(());
        }
        out.budget.charge(4 * size_of::<&[u8]>())?;
        let [kind, help, unit] = pick_fields(message, [1, 3, 4])?.map(WireValue::varint);
        let kind = kind_name(kind?);
        let suffixes: &[&str] = match kind {
            "histogram" | "summary" => &["_bucket", "_sum", "_count"],
            "gaugehistogram" => &["_bucket", "_gsum", "_gcount"],
            _ => &[],
        };
        let family =
            suffixes.iter().find_map(|own| metric.strip_suffix(own.as_bytes())).unwrap_or(metric);
        Ok(out.add_metadata(family, kind, self.find_symbol(unit?)?, self.find_symbol(help?)?)?)
    }

    fn find_symbol(&self, reference: u64) -> PointResult<&'a [u8]> {
        match self.symbols.get(reference as usize) {
            Some(symbol) => Ok(symbol),
            None => refuse!("symbol {reference} is not among the {} symbols", self.symbols.len()),
        }
    }
}

fn is_version_2(content_type: &str) -> Result<bool, BodyError> {
    let lower = content_type.to_ascii_lowercase();
    let mut parts = lower.split(';').map(str::trim);
    let is_protobuf = matches!(parts.next(), Some("" | "application/x-protobuf"));
    match parts.find_map(|part| part.strip_prefix("proto=")).map(|name| name.trim_matches('"')) {
        None | Some("prometheus.writerequest") if is_protobuf => Ok(false),
        Some("io.prometheus.write.v2.request") if is_protobuf => Ok(true),
        _ => Err(BodyError::Unsupported(format!(
            "unknown content type \"{content_type:.100}\"; use application/x-protobuf with \
             proto=prometheus.WriteRequest or proto=io.prometheus.write.v2.Request"
        ))),
    }
}

fn kind_name(number: u64) -> &'static str {
    METRIC_KINDS.get(number as usize).unwrap_or(&"unknown")
}

fn read_micros(milliseconds: WireValue) -> WireResult<i64> {
    Ok((milliseconds.varint()? as i64).saturating_mul(1000))
}

fn read_histogram(message: &[u8], budget: &MemoryBudget) -> PointResult<Option<StoredHistogram>> {
    let [count, float_count, sum, schema, threshold, zeros, float_zeros, hint] =
        pick_fields(message, [1, 2, 3, 4, 5, 6, 7, 14])?;
    if sum.fixed64()? == STALE_BITS {
        return Ok(None);
    }
    let schema = schema.sint32()?;
    // Prometheus reserves the schemas up to 52 for finer exponential buckets.
    let (..=52, hint @ 0..=3) = (schema, hint.varint()?) else {
        refuse!("a histogram has an unknown schema or reset hint");
    };
    let positive = read_buckets(message, POSITIVE_SPANS, schema, budget)?;
    let negative = read_buckets(message, NEGATIVE_SPANS, schema, budget)?;
    let mut histogram = StoredHistogram {
        count: count.varint()? as f64 + float_count.double()?,
        sum: sum.double()?,
        bucket_schema: schema.min(SCHEMA_MAX),
        zero_threshold: threshold.double()?,
        zero_count: zeros.varint()? as f64 + float_zeros.double()?,
        positive_indexes: positive.indexes,
        positive_counts: positive.counts,
        negative_indexes: negative.indexes,
        negative_counts: negative.counts,
        bounds: Vec::new(),
        reset_hint: hint as i16,
    };
    for bound in repeated_fixed64(message, 16) {
        budget.push(&mut histogram.bounds, f64::from_bits(bound?))?;
    }
    histogram.check(!float_count.is_present())?;
    Ok(Some(histogram))
}

fn read_buckets(
    message: &[u8],
    spans: u32,
    schema: i32,
    budget: &MemoryBudget,
) -> PointResult<BucketList> {
    let mut running = 0;
    let integers = repeated_varints(message, spans + 1).map(|delta| {
        running += i128::from(from_zigzag(delta?));
        Ok(running as f64)
    });
    let floats = repeated_fixed64(message, spans + 2).map(|bits| bits.map(f64::from_bits));
    let mut counts = integers.chain(floats);
    let mut buckets = BucketList::default();
    let mut index = 0;
    for (position, span) in repeated_bytes(message, spans).enumerate() {
        let [offset, length] = pick_fields(span?, [1, 2])?;
        if position > 0 && offset.sint32()? < 0 {
            refuse!("the spans of a histogram overlap");
        }
        index += i64::from(offset.sint32()?);
        for _ in 0..length.varint()? {
            let Some(count) = counts.next() else {
                refuse!("a histogram has fewer buckets than its spans")
            };
            buckets.add(schema, index, count?, budget)?;
            index += 1;
        }
    }
    if counts.next().transpose()?.is_some() {
        refuse!("a histogram has more buckets than its spans");
    }
    Ok(buckets)
}
