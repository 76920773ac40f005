//! Selectors and range functions over any series.
//!
//! The float kernel computes all steps. This module then replaces those whose window has a histogram.

use std::{ops::Range, sync::Arc};

use super::{
    context::QueryContext,
    series::{
        StepSeries,
        StepValue::{self, Float, Histogram},
    },
};
use crate::{
    NativeHistogram, Result, SeriesSamples,
    histogram::ResetHint,
    is_present,
    kernel::{
        accumulator::MergeableAggregate::{Avg, Count, Max, Min, Sum},
        window::{WindowFunction, WindowKernel, floats_differ},
    },
    labels::get_label,
    time::{StepGrid, to_seconds},
};

/// Applies a function to a series of a subquery.
pub(super) fn reduce_steps(
    context: &QueryContext,
    kernel: &WindowKernel,
    series: StepSeries,
    grid: StepGrid,
    parameter: &[f64],
) -> Result<StepSeries> {
    let times: Vec<_> = (0..grid.count).map(|step| grid.time_at(step)).collect();
    let histograms = times.iter().zip(series.histograms).filter_map(|(time, histogram)| {
        let mut histogram = Arc::unwrap_or_clone(histogram?);
        // A subquery skips and repeats samples, which voids hints about their predecessors.
        if histogram.hint != ResetHint::Gauge {
            histogram.hint = ResetHint::Unknown;
        }
        Some((*time, Some(histogram)))
    });
    let histograms = histograms.collect();
    let samples = SeriesSamples { labels: series.labels, times, values: series.values, histograms };
    let output = reduce_samples(context, kernel, samples, parameter)?;
    Ok(StepSeries { drops_name: output.drops_name || series.drops_name, ..output })
}

pub(super) fn reduce_samples(
    context: &QueryContext,
    kernel: &WindowKernel,
    samples: SeriesSamples,
    parameter: &[f64],
) -> Result<StepSeries> {
    let SeriesSamples { labels, times, values, histograms } = samples;
    context.reserve(parameter.len())?;
    context.report_work(times.len())?;
    let is_delta = get_label(&labels, "__temporality__") == "delta";
    let steps = kernel.run(&times, &values, is_delta, &|step| parameter[step], &|work| {
        context.report_work(work)
    })?;
    let mut output = StepSeries::new(labels, kernel.function.drops_name(), steps);
    if histograms.is_empty() {
        return Ok(output);
    }
    let floats = values.into_iter().map(|value| is_present(value).then_some(Float(value)));
    let histograms =
        histograms.into_iter().map(|(time, histogram)| (time, histogram.map(Into::into)));
    let mut samples: Vec<_> = histograms.chain(times.into_iter().zip(floats)).collect();
    // At one time, a value wins over a stale marker, and a histogram over a float.
    samples.sort_by_key(|(time, value)| (*time, value.is_none()));
    samples.dedup_by_key(|(time, _)| *time);
    samples.retain(|(_, value)| value.is_some() || kernel.function.sees_stale_markers());
    let (times, values): (Vec<_>, Vec<_>) = samples.into_iter().unzip();
    let breaks = values.windows(2).map(|pair| is_break(kernel.function, pair)).collect();
    let series = MixedSeries { context, kernel, is_delta, times, values, breaks };
    for (step, window) in kernel.windows.slide(&series.times).enumerate() {
        context.report_work(window.len())?;
        if !series.values[window.clone()].iter().all(|value| matches!(value, Some(Float(_)))) {
            let value = series.reduce(step, window, output.get(step));
            context.store(&mut output, step, value)?;
        }
    }
    Ok(output)
}

/// Replaces each unknown reset hint by a comparison with the previous histogram. The first counts as no reset.
pub(super) fn derive_hints(samples: &mut SeriesSamples) {
    let mut previous = None;
    for histogram in samples.histograms.iter_mut().filter_map(|(_, histogram)| histogram.as_mut()) {
        if histogram.hint == ResetHint::Unknown {
            let is_reset = previous.is_some_and(|previous| histogram.is_reset_from(previous));
            histogram.hint = if is_reset { ResetHint::Reset } else { ResetHint::NoReset };
        }
        previous = Some(&*histogram);
    }
}

/// Returns true if neighbours differ (for `changes`), or have a reset between them (for functions of counters).
fn is_break(function: WindowFunction, pair: &[Option<StepValue>]) -> bool {
    use WindowFunction::{Changes, Increase, Irate, Rate, Resets};
    matches!(function, Changes | Resets | Rate | Increase | Irate)
        && match (pair, function == Changes) {
            ([Some(Float(before)), Some(Float(after))], true) => floats_differ(*before, *after),
            ([Some(Float(before)), Some(Float(after))], false) => after < before,
            ([Some(Histogram(before)), Some(Histogram(after))], true) => after.differs_from(before),
            ([Some(Histogram(before)), Some(Histogram(after))], false) => {
                after.is_reset_from(before)
            }
            _ => true,
        }
}

/// Floats and histograms of a series in the order of time.
struct MixedSeries<'a> {
    context: &'a QueryContext<'a>,
    kernel: &'a WindowKernel,
    is_delta: bool,
    times: Vec<i64>,
    values: Vec<Option<StepValue>>,
    /// [`is_break`] for each sample and its successor.
    breaks: Vec<bool>,
}

impl MixedSeries<'_> {
    fn reduce(
        &self,
        step: usize,
        window: Range<usize>,
        of_floats: Option<StepValue>,
    ) -> Option<StepValue> {
        use WindowFunction::*;
        let last = window.end - 1;
        let has_floats = |window: Range<usize>| {
            self.values[window].iter().any(|value| matches!(value, Some(Float(_))))
        };
        match self.kernel.function {
            Select | Last => self.values[last].clone(),
            Timestamp => self.values[last].as_ref().map(|_| Float(to_seconds(self.times[last]))),
            First => self.values[window.start].clone(),
            Present => Some(Float(1.0)),
            OverTime(Count) => Some(Float(window.len() as f64)),
            Changes | Resets => {
                Some(Float(self.breaks[window.start..last].iter().filter(|b| **b).count() as f64))
            }
            OverTime(Min | Max) | Stddev | Stdvar | Quantile | Deriv | PredictLinear => {
                if has_floats(window) {
                    self.context.note_skipped_histograms();
                }
                of_floats
            }
            OverTime(Sum | Avg) | Rate | Increase | Delta if has_floats(window.clone()) => {
                self.context.omit_mixed_types()
            }
            OverTime(aggregate) => {
                self.context.sum_histograms(&self.histograms_in(window), aggregate == Avg)
            }
            Rate | Increase if self.is_delta => self
                .context
                .combine(&self.histograms_in(window), None, self.kernel.divisor())
                .map(into_gauge),
            Rate | Increase | Delta | Irate | Idelta if window.len() < 2 => None,
            Rate | Increase | Delta => {
                let histograms = self.histograms_in(window.clone());
                let change = self.compute_change(&histograms, window.start)?;
                let factor = self.kernel.extrapolate(
                    step,
                    &self.times[window],
                    histograms[0].count,
                    change.count,
                );
                Some(into_gauge(change.scale(factor, 1.0)))
            }
            function @ (Irate | Idelta) => {
                let seconds = to_seconds(self.times[last] - self.times[last - 1]);
                let change = match self.histograms_in(last - 1..window.end).as_slice() {
                    [] => return of_floats,
                    [_] => return self.context.omit_mixed_types(),
                    [_, newest] if self.is_delta && function == Irate => (*newest).clone(),
                    pair => self.compute_change(pair, last - 1)?,
                };
                Some(into_gauge(change.scale(1.0, if function == Irate { seconds } else { 1.0 })))
            }
        }
    }

    fn histograms_in(&self, window: Range<usize>) -> Vec<&NativeHistogram> {
        let values = self.values[window].iter().flatten();
        values
            .filter_map(|value| if let Histogram(h) = value { Some(&**h) } else { None })
            .collect()
    }

    /// Computes the change over the histograms from position `start` on, adding the last one before each reset.
    fn compute_change(
        &self,
        histograms: &[&NativeHistogram],
        start: usize,
    ) -> Option<NativeHistogram> {
        let last = histograms.len() - 1;
        let is_gauge = |position: usize| histograms[position].hint == ResetHint::Gauge;
        if matches!(self.kernel.function, WindowFunction::Delta | WindowFunction::Idelta) {
            if !is_gauge(0) || !is_gauge(last) {
                self.context.warn("delta and idelta expect gauges, but a histogram is a counter");
            }
        } else if (0..=last).any(is_gauge) {
            self.context
                .warn("rate, irate and increase expect counters, but a histogram is a gauge");
        }
        let peaks =
            (1..=last).filter(|position| *position == last || self.breaks[start + position]);
        let peaks: Vec<_> = peaks.map(|position| histograms[position]).collect();
        // Before a reset the first histogram cancels out, so its layout does not matter.
        self.context.combine(&peaks, (!self.breaks[start]).then_some(histograms[0]), 1.0)
    }
}

fn into_gauge(mut histogram: NativeHistogram) -> StepValue {
    histogram.hint = ResetHint::Gauge;
    histogram.into()
}
