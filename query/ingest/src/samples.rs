//! Decoded rows for the tables of the schema `prometheus`.

pub(crate) mod builder;
pub(crate) mod histogram;

use std::{collections::BTreeMap, iter, ops::Range};

pub use histogram::StoredHistogram;

use crate::{RefusedPoints, budget::list_bytes};

/// The NaN that marks a series as stale.
pub(crate) const STALE_BITS: u64 = 0x7ff0_0000_0000_0002;

/// The samples of one request.
///
/// - The `series` of a sample is a position in `series`. Each entry has a sample, a histogram or an exemplar.
/// - Entries may repeat; `metadata` is sorted and distinct.
/// - No text contains NUL.
#[derive(Debug, Default)]
pub struct SampleBatch {
    pub series: Vec<SeriesEntry>,
    pub samples: Vec<FloatSample>,
    pub histograms: Vec<HistogramSample>,
    pub exemplars: Vec<ExemplarSample>,
    pub metadata: Vec<MetricMetadata>,
    pub refused: RefusedPoints,
    /// The encoded series: `metric NUL (name NUL value NUL)*`, sorted by name.
    arena: String,
}

/// The identity of a series. Tables store it, so its computation must not change.
#[derive(Clone, Debug)]
pub struct SeriesEntry {
    /// xxh3 of the encoded series.
    pub hash: u128,
    /// The upper 16 bits of the metric's xxh3, then the lower 48 bits of `hash`.
    pub id: i64,
    encoded: Range<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FloatSample {
    pub series: u32,
    pub micros: i64,
    /// `None` is a stale marker.
    pub value: Option<f64>,
    pub start_micros: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct HistogramSample {
    pub series: u32,
    pub micros: i64,
    /// `None` is a stale marker.
    pub value: Option<StoredHistogram>,
    pub start_micros: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ExemplarSample {
    pub series: u32,
    pub micros: i64,
    pub value: f64,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MetricMetadata {
    pub metric: String,
    /// A word such as `counter`.
    pub kind: String,
    pub unit: String,
    pub help: String,
}

impl SampleBatch {
    pub fn metric(&self, entry: &SeriesEntry) -> &str {
        self.split_series(entry).next().expect("a series starts with its metric")
    }

    /// Returns the labels in the order of their names, without `__name__` and empty values.
    pub fn labels<'a>(
        &'a self,
        entry: &SeriesEntry,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let mut texts = self.split_series(entry).skip(1);
        iter::from_fn(move || texts.next().zip(texts.next()))
    }

    pub fn memory_bytes(&self) -> usize {
        let histograms =
            self.histograms.iter().flat_map(|own| &own.value).map(StoredHistogram::heap_bytes);
        let exemplars = self.exemplars.iter().map(|own| {
            let texts = own.labels.iter().map(|(name, value)| name.len() + value.len());
            label_map_bytes(own.labels.len(), texts.sum())
        });
        let metadata =
            self.metadata.iter().flat_map(|own| [&own.metric, &own.kind, &own.unit, &own.help]);
        histograms.chain(exemplars).chain(metadata.map(String::len)).sum::<usize>()
            + list_bytes(&self.series)
            + list_bytes(&self.samples)
            + list_bytes(&self.histograms)
            + list_bytes(&self.exemplars)
            + list_bytes(&self.metadata)
            + self.arena.capacity()
    }

    fn split_series(&self, entry: &SeriesEntry) -> std::str::SplitTerminator<'_, char> {
        self.arena[entry.encoded.start as usize..entry.encoded.end as usize].split_terminator('\0')
    }
}

/// Bounds the memory of an exemplar's labels: a node of the map takes up to 640 bytes, and a split leaves it five entries.
fn label_map_bytes(labels: usize, text_bytes: usize) -> usize {
    labels.div_ceil(5) * 640 + text_bytes
}
