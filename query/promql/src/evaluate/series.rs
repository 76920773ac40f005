//! The series that operators exchange.

use std::{collections::BTreeMap, sync::Arc};

use crate::{ABSENT, LabelSet, NativeHistogram, Result, execution_error, is_present};

/// Longer values of labels count as points, since a query can produce them.
const FREE_LABEL_BYTES: usize = 128;

#[derive(Clone, Debug)]
pub(super) enum StepValue {
    Float(f64),
    Histogram(Arc<NativeHistogram>),
}

impl From<NativeHistogram> for StepValue {
    fn from(histogram: NativeHistogram) -> Self {
        Self::Histogram(Arc::new(histogram))
    }
}

/// A series with a float, a histogram or nothing at each step.
#[derive(Debug)]
pub(crate) struct StepSeries {
    pub labels: LabelSet,
    /// The name stays until the query ends, so that series which differ only by it stay apart.
    pub drops_name: bool,
    /// [`ABSENT`] at steps without a float.
    pub values: Vec<f64>,
    /// Empty, or as long as `values`.
    pub histograms: Vec<Option<Arc<NativeHistogram>>>,
}

impl StepSeries {
    pub(super) fn new(labels: LabelSet, drops_name: bool, values: Vec<f64>) -> Self {
        Self { labels, drops_name, values, histograms: Vec::new() }
    }

    pub(crate) fn float_at(&self, step: usize) -> Option<f64> {
        Some(self.values[step]).filter(|value| is_present(*value))
    }

    pub(crate) fn histogram_at(&self, step: usize) -> Option<&NativeHistogram> {
        self.histograms.get(step)?.as_deref()
    }

    pub(super) fn is_filled(&self, step: usize) -> bool {
        is_present(self.values[step]) || self.histogram_at(step).is_some()
    }

    pub(super) fn filled_steps(&self) -> impl Iterator<Item = usize> {
        (0..self.values.len()).filter(|step| self.is_filled(*step))
    }

    #[inline]
    pub(super) fn get(&self, step: usize) -> Option<StepValue> {
        let histogram = || self.histograms.get(step)?.clone().map(StepValue::Histogram);
        self.float_at(step).map(StepValue::Float).or_else(histogram)
    }

    #[inline]
    pub(super) fn set(&mut self, step: usize, value: Option<StepValue>) {
        self.values[step] = ABSENT;
        if let Some(slot) = self.histograms.get_mut(step) {
            *slot = None;
        }
        match value {
            None => {}
            // A change of sign can turn a stored NaN into the marker.
            Some(StepValue::Float(value)) => {
                self.values[step] = if is_present(value) { value } else { f64::NAN }
            }
            Some(StepValue::Histogram(histogram)) => {
                self.histograms.resize(self.values.len(), None);
                self.histograms[step] = Some(histogram);
            }
        }
    }

    /// Returns the memory, in points.
    pub(super) fn weight(&self) -> usize {
        let histograms = self.histograms.iter().flatten().map(|histogram| histogram.weight());
        self.values.len() + histograms.sum::<usize>() + weigh_labels(&self.labels)
    }
}

pub(super) fn weigh_labels(labels: &LabelSet) -> usize {
    labels
        .iter()
        .map(|(name, value)| (name.len() + value.len()).saturating_sub(FREE_LABEL_BYTES) / 16)
        .sum()
}

pub(super) fn group_series(
    input: Vec<StepSeries>,
    key_of: impl Fn(&LabelSet) -> LabelSet,
) -> BTreeMap<LabelSet, Vec<StepSeries>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for series in input {
        groups.entry(key_of(&series.labels)).or_default().push(series);
    }
    groups
}

/// Unites series with equal labels, keeping their order. It fails if two have a value at one step.
pub(super) fn merge_equal_labels(input: Vec<StepSeries>) -> Result<Vec<StepSeries>> {
    let mut numbers = BTreeMap::new();
    let mut targets = Vec::new();
    for series in &input {
        let next = numbers.len();
        targets.push(*numbers.entry((&series.labels, series.drops_name)).or_insert(next));
    }
    let mut output = Vec::<StepSeries>::new();
    for (series, target) in input.into_iter().zip(targets) {
        let Some(target) = output.get_mut(target) else {
            output.push(series);
            continue;
        };
        for step in series.filled_steps() {
            if target.is_filled(step) {
                return execution_error(format!(
                    "two series of a result have the labels {:?}",
                    series.labels
                ));
            }
            target.set(step, series.get(step));
        }
    }
    Ok(output)
}
