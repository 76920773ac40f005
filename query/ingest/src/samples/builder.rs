//! The construction of a [`SampleBatch`] under the limits of a request.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{
    ExemplarSample, FloatSample, HistogramSample, MetricMetadata, STALE_BITS, SampleBatch,
    SeriesEntry, StoredHistogram, label_map_bytes,
};
use crate::{
    BodyError, IngestLimits,
    budget::MemoryBudget,
    checks::{
        EARLIEST_MICROS, PointResult, check_series_size, check_text, check_time, excerpt, refuse,
    },
};

pub(crate) const NAME_LABEL: &[u8] = b"__name__";

/// The unchecked name and value of a label.
pub(crate) type RawLabel<'a> = (&'a [u8], &'a [u8]);

pub(crate) struct SampleBuilder<'a> {
    pub batch: SampleBatch,
    pub limits: &'a IngestLimits,
    pub budget: &'a MemoryBudget,
    /// The series being encoded. One check of it is faster than a check of each label.
    encoded: Vec<u8>,
}

/// The checked times of a sample.
#[derive(Clone, Copy)]
pub(crate) struct SampleTime {
    pub micros: i64,
    start_micros: Option<i64>,
}

impl SampleTime {
    /// Checks the time. A start that is 0 or out of range counts as unknown.
    pub(crate) fn new(micros: i64, start_micros: i64, limits: &IngestLimits) -> PointResult<Self> {
        check_time(micros, limits)?;
        let known =
            start_micros != 0 && (EARLIEST_MICROS..=limits.latest_micros).contains(&start_micros);
        Ok(Self { micros, start_micros: known.then_some(start_micros) })
    }
}

impl<'a> SampleBuilder<'a> {
    pub(crate) fn new(limits: &'a IngestLimits, budget: &'a MemoryBudget) -> Self {
        Self { batch: SampleBatch::default(), limits, budget, encoded: Vec::new() }
    }

    pub(crate) fn finish(mut self) -> SampleBatch {
        self.batch.metadata.sort_unstable();
        self.batch.metadata.dedup();
        self.batch
    }

    /// Runs `add`, and removes its series and points again if it refuses them or adds no point.
    pub(crate) fn add_or_refuse(
        &mut self,
        points: u64,
        metric: &[u8],
        add: impl FnOnce(&mut Self) -> PointResult,
    ) -> Result<(), BodyError> {
        let count =
            |own: &SampleBatch| [own.samples.len(), own.histograms.len(), own.exemplars.len()];
        let before @ [samples, histograms, exemplars] = count(&self.batch);
        let series = self.batch.series.len();
        let result = add(self);
        // The arena keeps the removed series: the budget then also bounds the work spent on them.
        if result.is_err() || count(&self.batch) == before {
            self.batch.series.truncate(series);
            self.batch.samples.truncate(samples);
            self.batch.histograms.truncate(histograms);
            self.batch.exemplars.truncate(exemplars);
        }
        result.or_else(|fault| fault.in_metric(metric).note(&mut self.batch.refused, points, 0))
    }

    /// Adds a series and returns its position.
    pub(crate) fn add_series(
        &mut self,
        metric: &[u8],
        labels: &mut Vec<RawLabel>,
    ) -> PointResult<u32> {
        if metric.is_empty() {
            refuse!("a series has no metric name");
        }
        let bytes = self.sort_labels(metric.len(), labels)?;
        let separators = 1 + 2 * labels.len();
        self.encoded.clear();
        self.budget.reserve(&mut self.encoded, bytes + separators)?;
        self.encoded.extend_from_slice(metric);
        self.encoded.push(0);
        for &(name, value) in labels.iter() {
            if name == NAME_LABEL {
                refuse!("the label \"__name__\" occurs twice");
            }
            for text in [name, value] {
                self.encoded.extend_from_slice(text);
                self.encoded.push(0);
            }
        }
        let has_nul = memchr::memchr_iter(0, &self.encoded).count() > separators;
        let (Ok(text), false) = (str::from_utf8(&self.encoded), has_nul) else {
            // Symbols can repeat a long label at no cost to the sender; the charge bounds that work.
            self.budget.charge(bytes)?;
            refuse!("a label contains a NUL character or is not valid UTF-8");
        };
        let start = self.batch.arena.len() as u32;
        self.budget.push_text(&mut self.batch.arena, text)?;
        let hash = xxh3_128(&self.encoded);
        let id = (xxh3_64(metric) & (u64::MAX << 48)) | (hash as u64 & (u64::MAX >> 16));
        let entry =
            SeriesEntry { hash, id: id as i64, encoded: start..self.batch.arena.len() as u32 };
        self.budget.push(&mut self.batch.series, entry)?;
        Ok(self.batch.series.len() as u32 - 1)
    }

    pub(crate) fn add_float(
        &mut self,
        series: u32,
        time: SampleTime,
        value: Option<f64>,
    ) -> PointResult {
        let SampleTime { micros, start_micros } = time;
        let value = value.filter(|value| value.to_bits() != STALE_BITS);
        let sample = FloatSample { series, micros, value, start_micros };
        Ok(self.budget.push(&mut self.batch.samples, sample)?)
    }

    pub(crate) fn add_histogram(
        &mut self,
        series: u32,
        time: SampleTime,
        value: Option<StoredHistogram>,
    ) -> PointResult {
        let SampleTime { micros, start_micros } = time;
        let sample = HistogramSample { series, micros, value, start_micros };
        Ok(self.budget.push(&mut self.batch.histograms, sample)?)
    }

    pub(crate) fn add_exemplar(
        &mut self,
        series: u32,
        micros: i64,
        value: f64,
        labels: &mut Vec<RawLabel>,
    ) -> PointResult {
        check_time(micros, self.limits)?;
        let bytes = self.sort_labels(0, labels)?;
        self.budget.charge(label_map_bytes(labels.len(), bytes))?;
        let mut exemplar = ExemplarSample { series, micros, value, labels: BTreeMap::new() };
        for (name, value) in labels {
            exemplar.labels.insert(check_text(name)?.into(), check_text(value)?.into());
        }
        Ok(self.budget.push(&mut self.batch.exemplars, exemplar)?)
    }

    /// Adds metadata. It is only descriptive, so U+FFFD replaces NUL and invalid UTF-8.
    pub(crate) fn add_metadata(
        &mut self,
        metric: &[u8],
        kind: &str,
        unit: &[u8],
        help: &[u8],
    ) -> Result<(), BodyError> {
        if metric.is_empty() || metric.len() > self.limits.series_bytes {
            return Ok(());
        }
        let [metric, kind, unit, help] = [metric, kind.as_bytes(), unit, help].map(|bytes| {
            let bytes = bytes.get(..self.limits.series_bytes).unwrap_or(bytes);
            let text = String::from_utf8_lossy(bytes).replace('\0', "\u{fffd}");
            self.budget.charge(text.capacity()).map(|()| text)
        });
        let metadata = MetricMetadata { metric: metric?, kind: kind?, unit: unit?, help: help? };
        self.budget.push(&mut self.batch.metadata, metadata)
    }

    /// Removes empty labels, sorts and checks the others, and returns their bytes with the metric's.
    fn sort_labels(&self, metric_bytes: usize, labels: &mut Vec<RawLabel>) -> PointResult<usize> {
        labels.retain(|(_, value)| !value.is_empty());
        let bytes = labels.iter().fold(metric_bytes, |sum, own| sum + own.0.len() + own.1.len());
        check_series_size(labels.len(), bytes, self.limits)?;
        if !labels.is_sorted_by(|a, b| a.0.first() < b.0.first() || a.0 < b.0) {
            labels.sort_unstable_by_key(|own| own.0);
            if let Some([twice, _]) = labels.array_windows().find(|[a, b]| a.0 == b.0) {
                refuse!("the label \"{}\" occurs twice", excerpt(twice.0));
            }
        }
        if labels.first().is_some_and(|(name, _)| name.is_empty()) {
            refuse!("a label has no name");
        }
        Ok(bytes)
    }
}
