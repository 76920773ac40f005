//! Selectors and range functions over floats.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::accumulator::{
    MergeableAggregate, SlidingAggregate, mean_of, quantile_of, sum_of, variance_of,
};
use crate::{
    ABSENT, Result, execution_error, is_present,
    time::{StepWindows, to_seconds},
};

/// A reduction of the samples in a window to one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WindowFunction {
    /// An instant selector: the newest sample, unless that is a stale marker.
    Select,
    /// The time of the sample that `Select` takes.
    Timestamp,
    OverTime(MergeableAggregate),
    First,
    Last,
    Present,
    Rate,
    Increase,
    Delta,
    Irate,
    Idelta,
    Changes,
    Resets,
    Stddev,
    Stdvar,
    Quantile,
    Deriv,
    PredictLinear,
}

impl WindowFunction {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "first_over_time" => Self::First,
            "last_over_time" => Self::Last,
            "present_over_time" => Self::Present,
            "rate" => Self::Rate,
            "increase" => Self::Increase,
            "delta" => Self::Delta,
            "irate" => Self::Irate,
            "idelta" => Self::Idelta,
            "changes" => Self::Changes,
            "resets" => Self::Resets,
            "stddev_over_time" => Self::Stddev,
            "stdvar_over_time" => Self::Stdvar,
            "quantile_over_time" => Self::Quantile,
            "deriv" => Self::Deriv,
            "predict_linear" => Self::PredictLinear,
            _ => Self::OverTime(MergeableAggregate::from_name(name.strip_suffix("_over_time")?)?),
        })
    }

    pub(crate) fn drops_name(self) -> bool {
        !matches!(self, Self::Select | Self::First | Self::Last)
    }

    pub(crate) fn sees_stale_markers(self) -> bool {
        matches!(self, Self::Select | Self::Timestamp)
    }

    /// Returns true if the cost is O(samples + steps), however much the windows overlap.
    pub(super) fn is_linear(self) -> bool {
        use WindowFunction::*;
        match self {
            Select | Timestamp | OverTime(_) | First | Last | Present => true,
            Rate | Increase | Delta | Irate | Idelta => true,
            Changes | Resets | Stddev | Stdvar | Quantile | Deriv | PredictLinear => false,
        }
    }
}

/// A function with its windows, which must have passed their `check`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WindowKernel {
    pub function: WindowFunction,
    pub windows: StepWindows,
}

impl WindowKernel {
    /// Returns a value for each step. A function that is not linear reports each window's length to `report_work`.
    pub(crate) fn run(
        &self,
        times: &[i64],
        values: &[f64],
        is_delta: bool,
        parameter_at: &dyn Fn(usize) -> f64,
        report_work: &dyn Fn(usize) -> Result<()>,
    ) -> Result<Vec<f64>> {
        check_samples(times, values.len())?;
        if !self.function.sees_stale_markers() && !values.iter().all(|value| is_present(*value)) {
            let (times, values) = remove_stale_markers(times, values);
            return self.run(&times, &values, is_delta, parameter_at, report_work);
        }
        let mut scan = SeriesScan { times, values, is_delta, ..SeriesScan::default() };
        if matches!(self.function, WindowFunction::Rate | WindowFunction::Increase) && !is_delta {
            let resets = values.windows(2).enumerate().filter(|(_, pair)| pair[1] < pair[0]);
            (scan.peak_positions, scan.peaks) = resets.map(|(at, pair)| (at, pair[0])).unzip();
        }
        let is_linear = self.function.is_linear();
        let repeats = self.windows.is_pinned && self.function != WindowFunction::PredictLinear;
        let mut output = vec![ABSENT; self.windows.steps.count];
        for (step, window) in self.windows.slide(times).enumerate() {
            if repeats && step > 0 && parameter_at(step).to_bits() == parameter_at(0).to_bits() {
                output[step] = output[0];
            } else if !window.is_empty() {
                if !is_linear {
                    report_work(window.len())?;
                }
                output[step] = self.reduce(&mut scan, step, window, parameter_at);
            }
        }
        Ok(output)
    }

    #[inline]
    fn reduce(
        &self,
        scan: &mut SeriesScan,
        step: usize,
        window: Range<usize>,
        parameter_at: &dyn Fn(usize) -> f64,
    ) -> f64 {
        use WindowFunction::*;
        let times = &scan.times[window.clone()];
        let values = &scan.values[window.clone()];
        let last = values.len() - 1;
        let count_pairs = |test: fn(f64, f64) -> bool| {
            values.windows(2).filter(|pair| test(pair[0], pair[1])).count() as f64
        };
        match self.function {
            Select | Last => values[last],
            Timestamp if is_present(values[last]) => to_seconds(times[last]),
            Timestamp => ABSENT,
            First => values[0],
            Present => 1.0,
            OverTime(MergeableAggregate::Count) => values.len() as f64,
            OverTime(aggregate) => scan.sliding.advance(aggregate, scan.values, window),
            Rate | Increase if scan.is_delta => {
                scan.sliding.advance(MergeableAggregate::Sum, scan.values, window) / self.divisor()
            }
            Rate | Increase | Delta | Irate | Idelta | Deriv | PredictLinear if last == 0 => ABSENT,
            Rate | Increase | Delta => {
                let change = values[last] - values[0] + scan.sum_peaks(window);
                change * self.extrapolate(step, times, values[0], change)
            }
            Irate => {
                let starts_at_zero = scan.is_delta || values[last] < values[last - 1];
                let base = if starts_at_zero { 0.0 } else { values[last - 1] };
                (values[last] - base) / to_seconds(times[last] - times[last - 1])
            }
            Idelta => values[last] - values[last - 1],
            Changes => count_pairs(floats_differ),
            Resets => count_pairs(|before, after| after < before),
            Stddev => variance_of(values).sqrt(),
            Stdvar => variance_of(values),
            Quantile => quantile_of(parameter_at(step), &mut values.to_vec()),
            Deriv => fit_line(times, values, times[0]).0,
            PredictLinear => {
                let (slope, now) = fit_line(times, values, self.windows.steps.time_at(step));
                now + slope * parameter_at(step)
            }
        }
    }

    /// Returns the seconds of a window for `rate`, and else 1.
    pub(crate) fn divisor(&self) -> f64 {
        if self.function == WindowFunction::Rate { to_seconds(self.windows.range_ms) } else { 1.0 }
    }

    /// Returns the factor that turns the change between the outer samples into the function's result.
    ///
    /// A gap of 1.1 intervals at an edge means that the series begins or ends there, and counts as half an interval.
    /// A counter does not extend back below zero.
    #[inline]
    pub(crate) fn extrapolate(&self, step: usize, times: &[i64], first: f64, change: f64) -> f64 {
        let last = times.len() - 1;
        let covered = to_seconds(times[last] - times[0]);
        let interval = covered / last as f64;
        let end_ms = self.windows.ends().time_at(step);
        let gaps = [times[0] - (end_ms - self.windows.range_ms), end_ms - times[last]];
        let [mut before, after] =
            gaps.map(to_seconds).map(|gap| if gap < interval * 1.1 { gap } else { interval / 2.0 });
        if self.function != WindowFunction::Delta && change > 0.0 && first >= 0.0 {
            before = before.min(covered * (first / change));
        }
        (covered + before + after) / covered / self.divisor()
    }
}

/// A series, and the state that its windows share.
#[derive(Default)]
struct SeriesScan<'a> {
    times: &'a [i64],
    values: &'a [f64],
    is_delta: bool,
    /// The last value of a counter before each reset.
    peaks: Vec<f64>,
    peak_positions: Vec<usize>,
    sliding: SlidingAggregate,
}

impl SeriesScan<'_> {
    #[inline]
    fn sum_peaks(&mut self, window: Range<usize>) -> f64 {
        let count_before = |end| self.peak_positions.partition_point(|position| *position < end);
        let peaks = count_before(window.start)..count_before(window.end - 1);
        if peaks.is_empty() {
            return 0.0;
        }
        self.sliding.advance(MergeableAggregate::Sum, &self.peaks, peaks)
    }
}

fn check_samples(times: &[i64], values: usize) -> Result<()> {
    if times.len() != values || !times.is_sorted_by(|a, b| a < b) {
        return execution_error("a series needs strictly ascending times, with one value for each");
    }
    Ok(())
}

fn remove_stale_markers(times: &[i64], values: &[f64]) -> (Vec<i64>, Vec<f64>) {
    times.iter().zip(values).filter(|(_, value)| is_present(**value)).unzip()
}

pub(crate) fn floats_differ(a: f64, b: f64) -> bool {
    a != b && !(a.is_nan() && b.is_nan())
}

/// Returns the slope of the least-squares line, and its value at `origin_ms`.
fn fit_line(times: &[i64], values: &[f64], origin_ms: i64) -> (f64, f64) {
    let seconds = times.iter().map(|time| to_seconds(time - origin_ms));
    let center = sum_of(seconds.clone()).divide_sum(times.len() as f64);
    let mean = mean_of(values);
    let spread = sum_of(seconds.clone().map(|x| (x - center).powi(2))).divide_sum(1.0);
    let slope =
        sum_of(seconds.zip(values).map(|(x, y)| (x - center) * (y - mean))).divide_sum(spread);
    (slope, mean - slope * center)
}
