//! Partial state of the aggregates that read their rows in the order of time.
//!
//! The rows of hash partitions, and late rows, overlap in time with other rows of their group. So a partial keeps its points,
//! and only the final step sorts and summarizes them. Partials travel between nodes, but are never stored.

use std::cmp::Ordering;

use super::{
    EncodedSummary, FieldReader, FieldWriter, MergeableState, SummaryType, invalid_argument,
};
use crate::{Error, pg_types::calendar::check_timestamp};

/// Bit that tells the encoding of a partial from that of its summary.
const PARTIAL_TAG: u8 = 0x80;

/// A value at a finite time.
#[derive(Clone, Copy, Debug)]
pub struct TimedValue {
    /// Microseconds since the Unix epoch.
    pub time: i64,
    pub value: f64,
}

impl TimedValue {
    pub fn new(time: i64, value: f64) -> Result<Self, Error> {
        // With one zero and one NaN, `total_cmp` gives PostgreSQL's order.
        let value = if value.is_nan() { f64::NAN } else { value + 0.0 };
        Ok(Self { time: check_timestamp(time)?, value })
    }

    /// Orders by time, then by value.
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        self.time.cmp(&other.time).then(self.value.total_cmp(&other.value))
    }

    /// Returns the point at a time on the line to a later point.
    pub(super) fn interpolate(self, later: Self, time: i64) -> Self {
        let share = micros_between(self.time, time) / micros_between(self.time, later.time);
        Self { time, value: self.value + (later.value - self.value) * share }
    }
}

/// Returns the distance of two times, which may exceed 63 bits.
pub(super) const fn micros_between(one: i64, other: i64) -> f64 {
    one.abs_diff(other) as f64
}

/// Summary of the points in a range of time.
pub trait SeriesSummary: EncodedSummary + Clone {
    /// Returns the earliest point.
    fn first(&self) -> TimedValue;

    /// Returns the latest point.
    fn last(&self) -> TimedValue;

    /// Returns the summary of a single point, with the options of this one.
    fn with_only(&self, point: TimedValue) -> Self;

    /// Combines the options of two summaries, such as their methods, and leaves the points alone.
    fn merge_options(&mut self, other: &Self) -> Result<(), Error>;

    /// Adds the points of a summary that begins after this one ends.
    fn append(&mut self, later: &Self) -> Result<(), Error>;
}

/// Points or summaries in any order; at least one of them.
pub struct SeriesPartial<S> {
    /// Holds the options of all rows; its points do not count.
    pub options: S,
    pub points: Vec<TimedValue>,
    /// Arguments of `rollup`.
    summaries: Vec<S>,
}

impl<S: SeriesSummary> SeriesPartial<S> {
    /// Creates the state of a row from the summary of its point.
    pub fn of_row(row: S) -> Self {
        Self { points: vec![row.first()], options: row, summaries: Vec::new() }
    }

    /// Returns the points in order. Of those with the same time the least counts, whichever node has it.
    fn sorted_points(&self) -> Vec<TimedValue> {
        let mut points = self.points.clone();
        points.sort_by(TimedValue::compare);
        points.dedup_by_key(|point| point.time);
        points
    }
}

impl<S: SeriesSummary> MergeableState for SeriesPartial<S> {
    fn merge(&mut self, other: Self) -> Result<(), Error> {
        self.points.extend(other.points);
        self.summaries.extend(other.summaries);
        self.options.merge_options(&other.options)
    }

    fn to_result(&self) -> Result<String, Error> {
        let mut summaries: Vec<&S> = self.summaries.iter().collect();
        summaries.sort_by_key(|summary| summary.first().time);
        let points = self.sorted_points().into_iter().map(|point| self.options.with_only(point));
        let mut parts = points.chain(summaries.into_iter().cloned());
        let mut whole = parts.next().expect("a partial is not empty");
        for part in parts {
            if part.first().time <= whole.last().time {
                let name = S::TYPE.name();
                let message = format!("cannot roll up {name} values that overlap in time");
                let hint = "Group by the columns that identify a series.";
                return Err(invalid_argument(message).with_hint(hint));
            }
            whole.append(&part)?;
        }
        whole.merge_options(&self.options)?;
        Ok(whole.to_text())
    }

    fn from_result(text: &str) -> Result<Self, Error> {
        let summary = S::from_text(text)?;
        Ok(Self { options: summary.clone(), points: Vec::new(), summaries: vec![summary] })
    }

    fn heap_bytes(&self) -> usize {
        self.points.capacity() * size_of::<TimedValue>()
            + self.summaries.capacity() * size_of::<S>()
    }
}

impl<S: SeriesSummary> EncodedSummary for SeriesPartial<S> {
    const TYPE: SummaryType = S::TYPE;
    const TAG: u8 = S::TAG | PARTIAL_TAG;

    /// Writes each point as the change of the step in time, and the changed bits of the value. Regular points take few bytes.
    fn write(&self, out: &mut FieldWriter) {
        self.options.write(out);
        out.put_unsigned(self.summaries.len() as u64);
        self.summaries.iter().for_each(|summary| summary.write(out));
        let mut last = TimedValue { time: 0, value: 0.0 };
        let mut last_step = 0;
        for point in self.sorted_points() {
            let step = point.time.wrapping_sub(last.time);
            out.put_signed(step.wrapping_sub(last_step));
            out.put_unsigned((point.value.to_bits() ^ last.value.to_bits()).reverse_bits());
            last = point;
            last_step = step;
        }
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let options = S::read(fields)?;
        let summaries: Vec<S> =
            (0..fields.take_unsigned()?).map(|_| S::read(fields)).collect::<Option<_>>()?;
        let mut points = Vec::new();
        let mut last = TimedValue { time: 0, value: 0.0 };
        let mut step = 0_i64;
        while !fields.0.is_empty() {
            step = step.wrapping_add(fields.take_signed()?);
            let bits = last.value.to_bits() ^ fields.take_unsigned()?.reverse_bits();
            last = TimedValue::new(last.time.wrapping_add(step), f64::from_bits(bits)).ok()?;
            points.push(last);
        }
        (points.is_empty() != summaries.is_empty()).then_some(Self { options, points, summaries })
    }
}
