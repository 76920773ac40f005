//! Summary of a counter: a value that only rises, except when it is reset to zero.

use std::ops::Range;

use super::{
    EncodedSummary, FieldReader, FieldWriter, MergeableState as _, PairMoments, SeriesSummary,
    SummaryType, TimedValue, invalid_argument, series_partial::micros_between,
};
use crate::{
    Error,
    pg_types::calendar::{DAY_MICROS, SECOND_MICROS, check_timestamp},
};

/// 2000-01-01, from which the Toolkit counts the seconds of the regression line.
const LINE_ORIGIN: i64 = 10_957 * DAY_MICROS;
/// Seconds by which the closed ranges of Prometheus end before a half-open one.
const RANGE_END_SECONDS: f64 = 0.001;
/// Distance from a bound, in average steps, within which Prometheus assumes that a series reaches it.
const REACH_STEPS: f64 = 1.1;

/// Result of `counter_agg`.
///
/// - With a single point, `head` and `tail` hold it twice. Otherwise their times rise.
/// - There are fewer changes than points, and no more resets than changes.
#[derive(Clone, Debug)]
pub struct CounterSummary {
    /// The first two points.
    pub head: CounterStep,
    /// The last two points.
    pub tail: CounterStep,
    /// Sum of the values before each reset.
    lost: f64,
    pub resets: i64,
    pub changes: i64,
    /// Values as they would be without resets, over seconds.
    pub line: PairMoments,
    /// Range for extrapolation. The infinite timestamps stand for missing ends.
    pub bounds: Option<Range<i64>>,
}

/// Two successive points of a counter.
#[derive(Clone, Copy, Debug)]
pub struct CounterStep {
    from: TimedValue,
    to: TimedValue,
}

impl CounterStep {
    fn is_reset(self) -> bool {
        self.to.value < self.from.value
    }

    /// Returns the point from which the counter rose.
    fn base(self) -> TimedValue {
        if self.is_reset() { TimedValue { value: 0.0, ..self.from } } else { self.from }
    }

    pub fn delta(self) -> f64 {
        self.to.value - self.base().value
    }

    pub fn rate(self) -> Option<f64> {
        per_second(self.delta(), seconds_between(self.from.time, self.to.time))
    }
}

impl CounterSummary {
    pub fn new(point: TimedValue, bounds: Option<Range<i64>>) -> Self {
        let step = CounterStep { from: point, to: point };
        let seconds = (point.time - LINE_ORIGIN) as f64 / SECOND_MICROS as f64;
        let line = PairMoments::of(point.value, seconds);
        Self { head: step, tail: step, lost: 0.0, resets: 0, changes: 0, line, bounds }
    }

    pub const fn count(&self) -> i64 {
        self.line.x.count
    }

    pub fn delta(&self) -> f64 {
        self.last().value + self.lost - self.first().value
    }

    pub fn seconds(&self) -> f64 {
        seconds_between(self.first().time, self.last().time)
    }

    pub fn rate(&self) -> Option<f64> {
        per_second(self.delta(), self.seconds())
    }

    /// Returns the time at which the regression line is zero.
    pub fn zero_time(&self) -> Result<Option<i64>, Error> {
        let seconds = self.line.x_intercept().filter(|seconds| seconds.is_finite());
        let micros = seconds.map(|seconds| (seconds * SECOND_MICROS as f64).round() as i64);
        micros.map(|micros| check_timestamp(micros.saturating_add(LINE_ORIGIN))).transpose()
    }

    /// Returns the points at the ends of a bucket, as far as the points before and after it determine them.
    pub fn bucket_edges(
        &self,
        bucket: &Range<i64>,
        [before, after]: [Option<TimedValue>; 2],
    ) -> [Option<TimedValue>; 2] {
        let between = |from, to, time| CounterStep { from, to }.base().interpolate(to, time);
        [
            before.map(|before| between(before, self.first(), bucket.start)),
            after.map(|after| between(self.last(), after, bucket.end)),
        ]
    }

    /// Fails unless the summary has finite bounds around all its points.
    fn checked_bounds(&self) -> Result<&Range<i64>, Error> {
        let finite = self.bounds.as_ref().filter(|own| own.start > i64::MIN && own.end < i64::MAX);
        let bounds = finite.ok_or_else(|| {
            invalid_argument("extrapolation of a counter needs finite bounds")
                .with_hint("Pass them to counter_agg or with_bounds.")
        })?;
        match bounds.start <= self.first().time && self.last().time < bounds.end {
            true => Ok(bounds),
            false => Err(invalid_argument("the bounds of a counter must contain all its points")),
        }
    }

    /// Returns the increase within the bounds, by the rules of Prometheus's `increase`.
    pub fn extrapolated_delta(&self) -> Result<Option<f64>, Error> {
        let bounds = self.checked_bounds()?;
        let Some(rate) = self.rate() else { return Ok(None) };
        let step = self.seconds() / (self.count() - 1) as f64;
        let mut before = seconds_between(bounds.start, self.first().time);
        if rate > 0.0 && self.first().value >= 0.0 {
            // The counter was never below zero.
            before = before.min(self.first().value / rate);
        }
        let after = seconds_between(self.last().time, bounds.end) - RANGE_END_SECONDS;
        let reach = |gap: f64| if gap < step * REACH_STEPS { gap } else { step / 2.0 };
        let covered = self.seconds() + reach(before) + reach(after);
        Ok(Some(self.delta() * (covered / self.seconds())))
    }

    pub fn extrapolated_rate(&self) -> Result<Option<f64>, Error> {
        let bounds = self.checked_bounds()?;
        let seconds = seconds_between(bounds.start, bounds.end) - RANGE_END_SECONDS;
        Ok(self.extrapolated_delta()?.and_then(|delta| per_second(delta, seconds)))
    }

    fn is_consistent(&self) -> bool {
        let Self { head, tail, .. } = self;
        let is_ordered = |step: &CounterStep| match self.count() {
            1 => step.from.time == step.to.time && step.to.time == head.from.time,
            _ => step.from.time < step.to.time && head.from.time <= step.from.time,
        };
        let has_valid_counts = self.resets <= self.changes && self.changes < self.count();
        is_ordered(head) && is_ordered(tail) && has_valid_counts
    }
}

impl SeriesSummary for CounterSummary {
    fn first(&self) -> TimedValue {
        self.head.from
    }

    fn last(&self) -> TimedValue {
        self.tail.to
    }

    fn with_only(&self, point: TimedValue) -> Self {
        Self::new(point, self.bounds.clone())
    }

    fn merge_options(&mut self, other: &Self) -> Result<(), Error> {
        let both = self.bounds.take().into_iter().chain(other.bounds.clone());
        self.bounds = both.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
        Ok(())
    }

    fn append(&mut self, later: &Self) -> Result<(), Error> {
        let joint = CounterStep { from: self.last(), to: later.first() };
        if self.count() == 1 {
            self.head = joint;
        }
        self.tail = if later.count() == 1 { joint } else { later.tail };
        if joint.is_reset() {
            self.lost += joint.from.value;
        }
        // This checks the sum of the counts, which bounds the two sums below.
        self.line.merge(later.line.raised_by(self.lost))?;
        self.resets += later.resets + i64::from(joint.is_reset());
        self.changes += later.changes + i64::from(joint.from.value != joint.to.value);
        self.lost += later.lost;
        Ok(())
    }
}

impl EncodedSummary for CounterSummary {
    const TYPE: SummaryType = SummaryType::Counter;

    fn write(&self, out: &mut FieldWriter) {
        for point in [self.head.from, self.head.to, self.tail.from, self.tail.to] {
            out.put_point(point);
        }
        out.put_float(self.lost);
        out.put_count(self.resets);
        out.put_count(self.changes);
        self.line.write(out);
        out.put_flag(self.bounds.is_some());
        if let Some(bounds) = &self.bounds {
            out.put_signed(bounds.start);
            out.put_signed(bounds.end);
        }
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let summary = Self {
            head: CounterStep { from: fields.take_point()?, to: fields.take_point()? },
            tail: CounterStep { from: fields.take_point()?, to: fields.take_point()? },
            lost: fields.take_float()?,
            resets: fields.take_count()?,
            changes: fields.take_count()?,
            line: PairMoments::read(fields)?,
            bounds: match fields.take_flag()? {
                true => Some(fields.take_signed()?..fields.take_signed()?),
                false => None,
            },
        };
        summary.is_consistent().then_some(summary)
    }
}

fn seconds_between(one: i64, other: i64) -> f64 {
    micros_between(one, other) / SECOND_MICROS as f64
}

fn per_second(amount: f64, seconds: f64) -> Option<f64> {
    (seconds > 0.0).then(|| amount / seconds)
}
