//! Sums, extremes and other statistics of floats.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{ABSENT, is_present};

/// Fewer than 2^60 values below this limit cannot overflow a sum.
const HUGE_MIN: f64 = 1e290;
const HUGE_SCALE: f64 = (1_u64 << 60) as f64;

/// An aggregate with a state of fixed size. The numbers are part of the format of partials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MergeableAggregate {
    Sum = 1,
    Avg = 2,
    Count = 3,
    Min = 4,
    Max = 5,
}

impl MergeableAggregate {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "sum" => Self::Sum,
            "avg" => Self::Avg,
            "count" => Self::Count,
            "min" => Self::Min,
            "max" => Self::Max,
            _ => return None,
        })
    }

    #[inline]
    pub(crate) fn add(self, state: &mut FloatAccumulator, value: f64) {
        match self {
            Self::Sum | Self::Avg if value.abs() < HUGE_MIN => {
                // Knuth's two-sum recovers the rounding error without a branch.
                let sum = state.value + value;
                let added = sum - state.value;
                state.error += (state.value - (sum - added)) + (value - added);
                state.value = sum;
            }
            Self::Sum | Self::Avg => state.huge += value / HUGE_SCALE,
            Self::Min | Self::Max if state.count == 0.0 => state.value = value,
            Self::Min => state.value = state.value.min(value),
            Self::Max => state.value = state.value.max(value),
            Self::Count => {}
        }
        state.count += 1.0;
    }

    /// Adds each step of a series to the state of that step.
    pub(crate) fn add_steps(self, states: &mut [FloatAccumulator], values: &[f64]) {
        for (state, value) in states.iter_mut().zip(values).filter(|(_, value)| is_present(**value))
        {
            self.add(state, *value);
        }
    }

    #[inline]
    pub(crate) fn merge(self, state: &mut FloatAccumulator, other: &FloatAccumulator) {
        if other.count > 0.0 {
            self.add(state, other.value);
            state.count += other.count - 1.0;
            state.error += other.error;
            state.huge += other.huge;
        }
    }

    pub(crate) fn finish(self, state: &FloatAccumulator) -> f64 {
        match self {
            _ if state.count == 0.0 => ABSENT,
            Self::Sum => state.divide_sum(1.0),
            Self::Avg => state.divide_sum(state.count),
            Self::Count => state.count,
            Self::Min | Self::Max => state.value,
        }
    }
}

/// State of a [`MergeableAggregate`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FloatAccumulator {
    pub count: f64,
    /// The sum or the extreme.
    pub value: f64,
    /// Rounding errors of the sum.
    pub error: f64,
    /// Scaled sum of the values that are huge or not finite, so that a mean does not overflow.
    pub huge: f64,
}

impl FloatAccumulator {
    pub(crate) fn divide_sum(&self, divisor: f64) -> f64 {
        (self.value + self.error) / divisor + self.huge / divisor * HUGE_SCALE
    }
}

/// Aggregate over a window that only moves forward, at two additions for each value.
///
/// It never subtracts, so a huge value or NaN leaves no trace in later windows.
#[derive(Default)]
pub(super) struct SlidingAggregate {
    /// Element `n` covers the `n + 1` values before `tail_range`.
    suffixes: Vec<FloatAccumulator>,
    tail: FloatAccumulator,
    tail_range: Range<usize>,
}

impl SlidingAggregate {
    /// Takes the same aggregate and values in each call, and a window that is not empty.
    pub(super) fn advance(
        &mut self,
        aggregate: MergeableAggregate,
        values: &[f64],
        window: Range<usize>,
    ) -> f64 {
        if window.start >= self.tail_range.start {
            let mut state = FloatAccumulator::default();
            self.tail = state;
            self.tail_range = window.end..window.end;
            self.suffixes.clear();
            self.suffixes.extend(values[window.clone()].iter().rev().map(|value| {
                aggregate.add(&mut state, *value);
                state
            }));
        }
        for value in &values[self.tail_range.end..window.end] {
            aggregate.add(&mut self.tail, *value);
        }
        self.tail_range.end = window.end;
        let mut state = self.suffixes[self.tail_range.start - window.start - 1];
        aggregate.merge(&mut state, &self.tail);
        aggregate.finish(&state)
    }
}

pub(crate) fn sum_of(values: impl Iterator<Item = f64>) -> FloatAccumulator {
    let mut state = FloatAccumulator::default();
    values.for_each(|value| MergeableAggregate::Sum.add(&mut state, value));
    state
}

/// Computes the mean relative to the first value, so that equal values give exactly that value.
pub(super) fn mean_of(values: &[f64]) -> f64 {
    values[0] + sum_of(values.iter().map(|value| value - values[0])).divide_sum(values.len() as f64)
}

pub(crate) fn variance_of(values: &[f64]) -> f64 {
    let mean = mean_of(values);
    sum_of(values.iter().map(|value| (value - mean).powi(2))).divide_sum(values.len() as f64)
}

/// Interpolates between the two nearest ranks. NaN is the smallest value.
pub(crate) fn quantile_of(quantile: f64, values: &mut [f64]) -> f64 {
    invalid_quantile_result(quantile).unwrap_or_else(|| {
        let order = |a: &f64, b: &f64| b.is_nan().cmp(&a.is_nan()).then(a.total_cmp(b));
        let rank = quantile * (values.len() - 1) as f64;
        let (_, lower, above) = values.select_nth_unstable_by(rank as usize, order);
        let upper = above.iter().copied().min_by(order).unwrap_or(*lower);
        *lower * (1.0 - rank.fract()) + upper * rank.fract()
    })
}

/// Returns -Inf below 0, +Inf above 1, and NaN for NaN.
pub(crate) fn invalid_quantile_result(quantile: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&quantile)).then_some(quantile * f64::INFINITY)
}
