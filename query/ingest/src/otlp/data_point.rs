//! The translation of a data point into samples and exemplars.

use super::{
    attributes::AttributeList,
    metric::{DataShape, MetricFamily},
};
use crate::{
    budget::MemoryBudget,
    checks::{PointResult, refuse},
    protobuf::{WireValue, pick_fields, repeated_bytes, repeated_fixed64, repeated_varints},
    samples::{
        StoredHistogram,
        builder::{RawLabel, SampleBuilder, SampleTime},
        histogram::{BucketList, SCHEMA_MAX, check_bounds},
    },
};

const NO_LABEL: RawLabel = (b"", b"");
/// The width that Prometheus gives the zero bucket of an exponential histogram.
const DEFAULT_ZERO_THRESHOLD: f64 = 1e-128;
const GAUGE_HINT: i16 = 3;

pub(super) struct DataPoint<'a> {
    pub time: SampleTime,
    message: &'a [u8],
    family: &'a MetricFamily,
    /// `job` and `instance`.
    target: [RawLabel<'a>; 2],
    attributes: AttributeList<'a>,
    is_stale: bool,
}

impl<'a> DataPoint<'a> {
    pub(super) fn read(
        message: &'a [u8],
        family: &'a MetricFamily,
        target: [RawLabel<'a>; 2],
        out: &SampleBuilder<'a>,
    ) -> PointResult<Self> {
        let (attributes_field, flags_field) = match family.shape {
            DataShape::Gauge | DataShape::Sum | DataShape::Summary => (7, 8),
            DataShape::Histogram => (9, 10),
            DataShape::Exponential => (1, 10),
        };
        let [start, time, flags] = pick_fields(message, [2, 3, flags_field])?;
        if time.fixed64()? == 0 {
            refuse!("a data point has no time");
        }
        let time = SampleTime::new(read_micros(time)?, read_micros(start)?, out.limits)?;
        let attributes = AttributeList::read(message, attributes_field, out.budget)?.rename_keys();
        Ok(Self { time, message, family, target, attributes, is_stale: flags.varint()? & 1 == 1 })
    }

    pub(super) fn add_samples(&self, out: &mut SampleBuilder) -> PointResult {
        match self.family.shape {
            DataShape::Gauge | DataShape::Sum => {
                let value = if self.is_stale { 0.0 } else { read_number(self.message, 4)? };
                let series = self.add_float("", NO_LABEL, value, out)?;
                self.add_exemplars(5, series, &[], out)
            }
            DataShape::Histogram => self.add_histogram(out),
            DataShape::Exponential => {
                let value =
                    (!self.is_stale).then(|| self.read_exponential(out.budget)).transpose()?;
                let series = self.add_series("", NO_LABEL, out)?;
                out.add_histogram(series, self.time, value)?;
                self.add_exemplars(11, series, &[], out)
            }
            DataShape::Summary => {
                for entry in repeated_bytes(self.message, 6) {
                    let [quantile, value] = pick_fields(entry?, [1, 2])?;
                    let quantile = format_bound(quantile.double()?);
                    self.add_float("", (b"quantile", quantile.as_bytes()), value.double()?, out)?;
                }
                self.add_totals(out).map(drop)
            }
        }
    }

    /// Adds `_sum`, which a histogram may lack, and `_count`. Returns the count.
    fn add_totals(&self, out: &mut SampleBuilder) -> PointResult<f64> {
        let [count, sum] = pick_fields(self.message, [4, 5])?;
        if sum.is_present() || self.is_stale || self.family.shape == DataShape::Summary {
            self.add_float("_sum", NO_LABEL, sum.double()?, out)?;
        }
        let count = count.fixed64()? as f64;
        self.add_float("_count", NO_LABEL, count, out).map(|_| count)
    }

    fn add_histogram(&self, out: &mut SampleBuilder) -> PointResult {
        let _loan = out.budget.lend(2 * self.message.len())?;
        let read_list = |number| {
            let list = repeated_fixed64(self.message, number);
            list.collect::<Result<Vec<_>, _>>()
        };
        let mut counts = read_list(6)?;
        let mut bounds: Vec<_> = read_list(7)?.into_iter().map(f64::from_bits).collect();
        check_bounds(&bounds)?;
        if self.is_stale || bounds.len() + counts.len() == 0 {
            counts = vec![0; bounds.len()];
        } else if counts.len() != bounds.len() + 1 {
            refuse!("a histogram has {} buckets for {} bounds", counts.len(), bounds.len());
        }
        bounds.pop_if(|last| *last == f64::INFINITY);
        let total = self.add_totals(out)?;
        let first = out.batch.series.len() as u32;
        let mut running = 0.0;
        for (bound, count) in bounds.iter().zip(counts) {
            running += count as f64;
            self.add_float("_bucket", (b"le", format_bound(*bound).as_bytes()), running, out)?;
        }
        self.add_float("_bucket", (b"le", b"+Inf"), total, out)?;
        self.add_exemplars(8, first, &bounds, out)
    }

    fn read_exponential(&self, budget: &MemoryBudget) -> PointResult<StoredHistogram> {
        let [count, sum, scale, zeros, positive, negative, threshold] =
            pick_fields(self.message, [4, 5, 6, 7, 8, 9, 14])?;
        let scale = scale.sint32()?;
        let threshold = threshold.double()?;
        let positive = read_buckets(positive.bytes()?, scale, budget)?;
        let negative = read_buckets(negative.bytes()?, scale, budget)?;
        let histogram = StoredHistogram {
            count: count.fixed64()? as f64,
            sum: sum.double()?,
            bucket_schema: scale.min(SCHEMA_MAX),
            // It is never 0, so the scale -53 cannot pass for the schema of custom bounds.
            zero_threshold: if threshold == 0.0 { DEFAULT_ZERO_THRESHOLD } else { threshold },
            zero_count: zeros.fixed64()? as f64,
            positive_indexes: positive.indexes,
            positive_counts: positive.counts,
            negative_indexes: negative.indexes,
            negative_counts: negative.counts,
            bounds: Vec::new(),
            reset_hint: if self.family.is_delta { GAUGE_HINT } else { 0 },
        };
        histogram.check(true).map(|()| histogram)
    }

    /// Adds each exemplar of a field to the series of its bucket. The series follow each other from `first`.
    fn add_exemplars(
        &self,
        number: u32,
        first: u32,
        bounds: &[f64],
        out: &mut SampleBuilder,
    ) -> PointResult {
        for exemplar in repeated_bytes(self.message, number) {
            let exemplar = exemplar?;
            out.add_or_refuse(0, self.family.name.as_bytes(), |out| {
                let [time, span, trace] = pick_fields(exemplar, [2, 4, 5])?;
                let micros =
                    if time.fixed64()? == 0 { self.time.micros } else { read_micros(time)? };
                let value = read_number(exemplar, 3)?;
                let span = format_id(span.bytes()?)?;
                let trace = format_id(trace.bytes()?)?;
                let attributes = AttributeList::read(exemplar, 7, out.budget)?.rename_keys();
                let mut labels = attributes
                    .to_labels(&[(b"span_id", span.as_bytes()), (b"trace_id", trace.as_bytes())]);
                let series = first + bounds.partition_point(|bound| *bound < value) as u32;
                out.add_exemplar(series, micros, value, &mut labels)
            })?;
        }
        Ok(())
    }

    fn add_float(
        &self,
        suffix: &str,
        label: RawLabel,
        value: f64,
        out: &mut SampleBuilder,
    ) -> PointResult<u32> {
        let series = self.add_series(suffix, label, out)?;
        out.add_float(series, self.time, (!self.is_stale).then_some(value)).map(|()| series)
    }

    fn add_series(
        &self,
        suffix: &str,
        label: RawLabel,
        out: &mut SampleBuilder,
    ) -> PointResult<u32> {
        let [job, instance] = self.target;
        let delta: RawLabel =
            if self.family.is_delta { (b"__temporality__", b"delta") } else { NO_LABEL };
        let mut labels = self.attributes.to_labels(&[job, instance, delta, label]);
        out.add_series([&self.family.name, suffix].concat().as_bytes(), &mut labels)
    }
}

fn read_micros(nanos: WireValue) -> PointResult<i64> {
    Ok((nanos.fixed64()? / 1000) as i64)
}

/// Reads the value of a point or exemplar; both have the integer in field 6.
fn read_number(message: &[u8], float_field: u32) -> PointResult<f64> {
    match pick_fields(message, [float_field, 6])? {
        [WireValue::Absent, WireValue::Absent] => refuse!("a data point or exemplar has no value"),
        [WireValue::Absent, integer] => Ok(integer.fixed64()? as i64 as f64),
        [float, _] => Ok(float.double()?),
    }
}

fn read_buckets(message: &[u8], scale: i32, budget: &MemoryBudget) -> PointResult<BucketList> {
    let [offset] = pick_fields(message, [1])?;
    let mut buckets = BucketList::default();
    // OTLP numbers a bucket by its lower bound, Prometheus by its upper bound.
    for (index, count) in (i64::from(offset.sint32()?) + 1..).zip(repeated_varints(message, 2)) {
        buckets.add(scale, index, count? as f64, budget)?;
    }
    Ok(buckets)
}

fn format_bound(bound: f64) -> String {
    if bound == f64::NEG_INFINITY { "-Inf".into() } else { bound.to_string() }
}

/// Prints the id of a trace or span. An id of zeros means none.
fn format_id(id: &[u8]) -> PointResult<String> {
    if id.len() > 16 {
        refuse!("an exemplar has an id of more than 16 bytes");
    }
    let number = id.iter().fold(0, |number, byte| (number << 8) | u128::from(*byte));
    Ok(if number == 0 {
        String::new()
    } else {
        format!("{number:0digits$x}", digits = 2 * id.len())
    })
}
