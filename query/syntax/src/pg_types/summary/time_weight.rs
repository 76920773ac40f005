//! The integral of a series over time, from which its time-weighted average follows.

use std::ops::Range;

use super::{
    EncodedSummary, FieldReader, FieldWriter, SeriesSummary, SummaryType, TimedValue,
    invalid_argument, series_partial::micros_between,
};
use crate::Error;

/// Course of a series between two points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeightMethod {
    /// The earlier value holds.
    Locf,
    /// A straight line.
    Linear,
}

impl WeightMethod {
    pub fn parse(name: &str) -> Result<Self, Error> {
        let names = [("locf", Self::Locf), ("linear", Self::Linear), ("trapezoidal", Self::Linear)];
        let found = names.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
        found.map(|(_, method)| method).ok_or_else(|| {
            invalid_argument(format_args!("unknown method \"{name}\" of time_weight"))
                .with_hint("Use 'linear' or 'locf'.")
        })
    }

    fn point_between(self, earlier: TimedValue, later: TimedValue, time: i64) -> TimedValue {
        match self {
            Self::Locf => TimedValue { time, ..earlier },
            Self::Linear => earlier.interpolate(later, time),
        }
    }
}

/// Result of `time_weight`. The first point is not later than the last.
#[derive(Clone, Debug)]
pub struct TimeWeightSummary {
    method: WeightMethod,
    first: TimedValue,
    last: TimedValue,
    /// Integral between both points, with time in microseconds.
    pub integral: f64,
}

impl TimeWeightSummary {
    pub const fn new(method: WeightMethod, point: TimedValue) -> Self {
        Self { method, first: point, last: point, integral: 0.0 }
    }

    /// Returns the average; `None` for a single point.
    pub fn average(&self) -> Option<f64> {
        let micros = micros_between(self.first.time, self.last.time);
        (micros > 0.0).then(|| self.integral / micros)
    }

    /// Returns the points at the ends of a bucket, as far as the points before and after it determine them.
    pub fn bucket_edges(
        &self,
        bucket: &Range<i64>,
        [before, after]: [Option<TimedValue>; 2],
    ) -> [Option<TimedValue>; 2] {
        // The last value holds even if no point follows.
        let after = after.or((self.method == WeightMethod::Locf).then_some(self.last));
        [
            before.map(|before| self.method.point_between(before, self.first, bucket.start)),
            after.map(|after| self.method.point_between(self.last, after, bucket.end)),
        ]
    }
}

impl SeriesSummary for TimeWeightSummary {
    fn first(&self) -> TimedValue {
        self.first
    }

    fn last(&self) -> TimedValue {
        self.last
    }

    fn with_only(&self, point: TimedValue) -> Self {
        Self::new(self.method, point)
    }

    fn merge_options(&mut self, other: &Self) -> Result<(), Error> {
        match self.method == other.method {
            true => Ok(()),
            false => Err(invalid_argument("cannot combine time weights of different methods")),
        }
    }

    fn append(&mut self, later: &Self) -> Result<(), Error> {
        let height = match self.method {
            WeightMethod::Locf => self.last.value,
            WeightMethod::Linear => self.last.value.midpoint(later.first.value),
        };
        self.integral += height * micros_between(self.last.time, later.first.time) + later.integral;
        self.last = later.last;
        Ok(())
    }
}

impl EncodedSummary for TimeWeightSummary {
    const TYPE: SummaryType = SummaryType::TimeWeight;

    fn write(&self, out: &mut FieldWriter) {
        out.put_flag(self.method == WeightMethod::Linear);
        out.put_point(self.first);
        out.put_point(self.last);
        out.put_float(self.integral);
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let method = if fields.take_flag()? { WeightMethod::Linear } else { WeightMethod::Locf };
        let first = fields.take_point()?;
        let last = fields.take_point().filter(|last| first.time <= last.time)?;
        Some(Self { method, first, last, integral: fields.take_float()? })
    }
}
