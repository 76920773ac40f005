//! The edges between the buckets of a call of `time_bucket`, in the units of time slices.
//!
//! An *edge* is a time `e` with `time < e` exactly if `bucket(time) < e`, so a range between two edges means the same rows in
//! the source and in the store. Each start of a bucket is one, except where a change of clocks interleaves buckets. The least
//! and the greatest time are edges, too.

use arrow::datatypes::DataType;
use datafusion::{common::ScalarValue, prelude::lit};
use hypertide_proto::time::{DAY_MICROS, TimeRange};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{Scalar, ScalarKind},
    functions::{Function, find_function, kernel_call},
    lower::{Environment, constant_value, scalar_value},
    pg_types::{
        catalog::catalog,
        interval::Interval,
        time_zone::{OffsetCursor, Zone},
    },
};

use super::range_set::RangeSet;

/// Greatest number of buckets that a search for an edge visits.
const STEPS_MAX: usize = 10_000;

/// The buckets of a call of `time_bucket` with constant arguments.
#[derive(Clone, Debug)]
pub struct BucketGrid {
    /// For integer time, the microseconds hold the number.
    pub width: Interval,
    width_argument: ScalarValue,
    /// Arguments after the time: zone, origin and offset.
    later_arguments: Vec<ScalarValue>,
    function: &'static Function,
    time_type: DataType,
    zone: Option<Zone>,
    /// Start of one bucket, if all have the same length.
    phase: Option<i64>,
}

impl BucketGrid {
    /// Evaluates and checks the arguments of a call.
    pub(super) fn of_call(call: &Scalar, environment: &Environment) -> Result<Self, Error> {
        let ScalarKind::Call(procedure, arguments) = &call.kind else {
            unreachable!("it is a call")
        };
        let [width, _, later @ ..] = arguments.as_slice() else { unreachable!("it has a time") };
        // The buckets of UUIDs are those of their times.
        let kernel =
            if procedure.kernel.ends_with("_zone") { "time_bucket_zone" } else { "time_bucket" };
        let function = find_function(kernel).expect("both kernels exist");
        let evaluate = |argument| scalar_value(argument, environment)?.ok_or_else(variable_bucket);
        let width_argument = evaluate(width)?;
        let later_arguments = later.iter().map(evaluate).collect::<Result<Vec<_>, _>>()?;
        let zone = later_arguments.first().and_then(|first| first.try_as_str().flatten());
        let mut grid = Self {
            width: checked_width(&width_argument)?,
            zone: zone.map(Zone::find).transpose()?,
            width_argument,
            later_arguments,
            function,
            time_type: catalog().arrow_type(call.pg_type),
            phase: None,
        };
        grid.check_alignment()?;
        let start = grid.bucket_of(0)?;
        grid.phase = (grid.width.months == 0 && grid.zone.is_none()).then_some(start);
        Ok(grid)
    }

    fn check_alignment(&self) -> Result<(), Error> {
        if self.later_arguments.first().is_some_and(ScalarValue::is_null) {
            return Err(Error::of(
                "22023",
                "origin, offset or time zone of the time bucket function cannot be NULL",
            ));
        }
        if self.alignment().count() > 1 {
            return Err(Error::unsupported(
                "using offset and origin in a time_bucket function at the same time",
            ));
        }
        let offset = match self.alignment().next() {
            Some(ScalarValue::IntervalMonthDayNano(Some(offset))) => Interval::from(*offset),
            _ => Interval::default(),
        };
        if offset.months != 0 && (self.width.months == 0 || offset.days != 0 || offset.micros != 0)
        {
            return Err(invalid_interval(
                "An offset of months needs a width of months, and cannot have days or hours.",
            ));
        }
        let splits_days = offset.micros % DAY_MICROS != 0 || self.width.micros % DAY_MICROS != 0;
        if self.time_type == DataType::Date32 && splits_days {
            return Err(invalid_interval(
                "Width and offset of buckets of dates must be whole days.",
            ));
        }
        Ok(())
    }

    /// Returns the origin or the offset, if one is given.
    fn alignment(&self) -> impl Iterator<Item = &ScalarValue> {
        let after_zone = self.later_arguments.iter().skip(self.zone.is_some().into());
        after_zone.filter(|argument| !argument.is_null())
    }

    /// Returns true if both grids have the same origin or offset.
    pub fn is_aligned_like(&self, other: &Self) -> bool {
        self.alignment().eq(other.alignment())
    }

    /// Returns the width with months of 30 days.
    pub fn nominal_width(&self) -> i128 {
        self.width.key()
    }

    /// Returns true if each bucket of `finer` is known to lie within one bucket of this grid.
    pub(super) fn consists_of(&self, finer: &Self) -> bool {
        let width = finer.nominal_width();
        let is_multiple = self.nominal_width() % width == 0;
        if let Some((own, other)) = self.phase.zip(finer.phase) {
            return is_multiple && (i128::from(own) - i128::from(other)) % width == 0;
        }
        if self.zone != finer.zone || !self.is_aligned_like(finer) {
            return false;
        }
        let day = i128::from(DAY_MICROS);
        let divides = match (self.width.months, finer.width.months) {
            (0, 0) => is_multiple && width % day == 0,
            (0, _) => false,
            (_, 0) => width == day || (self.zone.is_none() && day % width == 0),
            _ => is_multiple,
        };
        self.width == finer.width || (divides && self.alignment().next().is_none())
    }

    /// Returns the last edge that is not after a time.
    pub fn edge_before(&self, time: i64) -> i64 {
        if time == i64::MIN || time == i64::MAX {
            return time;
        }
        if let Some(phase) = self.phase {
            let excess = (i128::from(time) - i128::from(phase)).rem_euclid(self.nominal_width());
            return clamp(i128::from(time) - excess);
        }
        let mut probe = time;
        for _ in 0..STEPS_MAX {
            // Times outside of the calendar have no buckets.
            let Ok(start) = self.bucket_of(probe) else { break };
            if start <= time && self.is_edge(start) {
                return start;
            }
            probe = match self.zone.filter(|_| start > probe) {
                Some(zone) => OffsetCursor::new(zone).span_at(probe).start,
                None => start,
            }
            .saturating_sub(1);
        }
        i64::MIN
    }

    /// Returns the first edge that is not before a time.
    pub fn edge_after(&self, time: i64) -> i64 {
        let mut distance = 0;
        let mut edge = self.edge_before(time);
        while edge < time {
            distance = 2 * distance + self.nominal_width();
            edge = self.edge_before(clamp(i128::from(time) + distance));
        }
        for _ in 0..STEPS_MAX {
            let earlier = self.edge_before(edge.saturating_sub(1));
            if earlier < time || earlier == edge {
                break;
            }
            edge = earlier;
        }
        edge
    }

    /// Extends a range to whole buckets.
    pub fn widen(&self, range: TimeRange) -> TimeRange {
        TimeRange::new(self.edge_before(range.start()), self.edge_after(range.end()))
            .expect("it grows")
    }

    /// Extends a set to whole buckets.
    pub fn widen_all(&self, times: &RangeSet) -> RangeSet {
        times.ranges().map(|range| self.widen(range)).collect()
    }

    /// Returns the buckets that lie wholly in a range.
    pub fn narrow(&self, range: TimeRange) -> Option<TimeRange> {
        TimeRange::new(self.edge_after(range.start()), self.edge_before(range.end()))
    }

    /// Returns the buckets of some times.
    pub fn buckets_at(&self, times: impl IntoIterator<Item = i64>) -> RangeSet {
        times.into_iter().map(|time| self.widen(TimeRange::aligned(time, 1))).collect()
    }

    /// Tests the start of a bucket against the times around the nearest changes of clocks.
    fn is_edge(&self, start: i64) -> bool {
        let Some(zone) = self.zone else { return true };
        let span = OffsetCursor::new(zone).span_at(start);
        let probes =
            [start.saturating_sub(1), start, span.start.saturating_sub(1), span.start, span.end];
        let mut near =
            probes.into_iter().filter(|time| time.abs_diff(start) <= 2 * DAY_MICROS.unsigned_abs());
        near.all(|time| self.bucket_of(time).is_ok_and(|bucket| (bucket < start) == (time < start)))
    }

    fn bucket_of(&self, time: i64) -> Result<i64, Error> {
        let out_of_range = || Error::of("22008", "time bucket out of range");
        let time = self.value_of(time).ok_or_else(out_of_range)?;
        let arguments = [&self.width_argument, &time].into_iter().chain(&self.later_arguments);
        let call = kernel_call(
            self.function,
            arguments.cloned().map(lit).collect(),
            self.time_type.clone(),
        );
        constant_value(&call)?.as_ref().and_then(point_of).ok_or_else(out_of_range)
    }

    /// Returns the last value of the time column's type that is not after a time; `None` outside of the type's range.
    pub(super) fn value_of(&self, time: i64) -> Option<ScalarValue> {
        Some(match &self.time_type {
            DataType::Int16 => ScalarValue::Int16(Some(time.try_into().ok()?)),
            DataType::Int32 => ScalarValue::Int32(Some(time.try_into().ok()?)),
            DataType::Date32 => {
                ScalarValue::Date32(Some(time.div_euclid(DAY_MICROS).try_into().ok()?))
            }
            DataType::Timestamp(_, zone) => {
                ScalarValue::TimestampMicrosecond(Some(time), zone.clone())
            }
            _ => ScalarValue::Int64(Some(time)),
        })
    }
}

/// Converts a value of a time column to the units of slices; `None` for NULL and for other types.
pub fn point_of(value: &ScalarValue) -> Option<i64> {
    match value {
        ScalarValue::Int16(time) => time.map(i64::from),
        ScalarValue::Int32(time) => time.map(i64::from),
        ScalarValue::Int64(time) | ScalarValue::TimestampMicrosecond(time, _) => *time,
        ScalarValue::Date32(days) => days.map(|days| i64::from(days).saturating_mul(DAY_MICROS)),
        _ => None,
    }
}

/// Returns the error for an argument of `time_bucket` that can change.
pub fn variable_bucket() -> Error {
    Error::of("0A000", "only immutable expressions allowed in time bucket function")
        .with_hint("Use constants for the width, the origin, the offset and the time zone.")
}

fn checked_width(argument: &ScalarValue) -> Result<Interval, Error> {
    let width = match argument {
        ScalarValue::IntervalMonthDayNano(width) => width.map(Interval::from),
        number => point_of(number).map(|width| Interval::of_days(0, width)),
    };
    let width =
        width.ok_or_else(|| Error::of("22023", "invalid bucket width for time bucket function"))?;
    if width.months != 0 && (width.days != 0 || width.micros != 0) {
        return Err(invalid_interval("A width has either months, or days and hours."));
    }
    if width.key() <= 0 {
        return Err(Error::of("22023", "time bucket width must be greater than zero"));
    }
    Ok(width)
}

fn invalid_interval(detail: &str) -> Error {
    Error::of("0A000", "invalid interval specified").with_detail(detail)
}

fn clamp(time: i128) -> i64 {
    time.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

#[cfg(test)]
mod tests {
    use chrono::DateTime;
    use hypertide_sql::pg_types::pg_type::PgType;

    use super::*;

    const MINUTE: i64 = 60_000_000;

    fn zoned_grid(minutes: i64, zone: &str) -> BucketGrid {
        let width = Interval::of_days(0, minutes * MINUTE);
        let time_type = catalog().arrow_type(PgType::TIMESTAMPTZ);
        BucketGrid {
            width,
            width_argument: ScalarValue::IntervalMonthDayNano(width.to_arrow().ok()),
            later_arguments: vec![
                zone.into(),
                (&time_type).try_into().unwrap(),
                ScalarValue::IntervalMonthDayNano(None),
            ],
            function: find_function("time_bucket_zone").unwrap(),
            time_type,
            zone: Zone::find(zone).ok(),
            phase: None,
        }
    }

    #[test]
    fn edges_separate_times_and_buckets_alike_when_clocks_change() {
        for (zone, change) in [
            ("Europe/Berlin", "2024-03-31T01:00:00Z"),
            ("Europe/Berlin", "2024-10-27T01:00:00Z"),
            ("America/Havana", "2024-03-10T05:00:00Z"),
            ("America/Havana", "2024-11-03T05:00:00Z"),
        ] {
            let change = DateTime::parse_from_rfc3339(change).unwrap().timestamp_micros();
            for minutes in [25, 45, 60, 120, 1440] {
                let grid = zoned_grid(minutes, zone);
                let times = (-36..36).map(|step| change + step * 5 * MINUTE);
                let rows: Vec<_> =
                    times.map(|time| (time, grid.bucket_of(time).unwrap())).collect();
                for (time, _) in rows.iter().step_by(3) {
                    let edges = [grid.edge_before(*time), grid.edge_after(*time)];
                    assert!(edges[0] <= *time && *time <= edges[1]);
                    assert!(edges[1].abs_diff(edges[0]) < 3 * DAY_MICROS.unsigned_abs());
                    for edge in edges {
                        let agree =
                            rows.iter().all(|(time, bucket)| (*time < edge) == (*bucket < edge));
                        assert!(agree, "{zone}, {minutes} minutes, edge {edge}");
                    }
                }
            }
        }
    }
}
