//! All values of `time_bucket` in a range, for gap filling.

use std::ops::Range;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;

use super::{ORIGIN, Width, check_days, fixed_bucket, local_bucket, out_of_range};
use crate::{
    Error,
    pg_types::{
        calendar::{DAY_MICROS, check_timestamp},
        interval::Interval,
        time_zone::{OffsetCursor, Zone},
    },
};

/// Rising starts of buckets, from the bucket of a range's start to the last one that begins before its end. Times are
/// integers, days or microseconds, as in their Arrow type.
#[derive(Debug)]
pub struct BucketSeries {
    grid: BucketGrid,
    /// Start of the current bucket.
    current: i64,
    /// Earliest time that may belong to a later bucket.
    probe: i64,
    end: i64,
}

#[derive(Debug)]
enum BucketGrid {
    Integers(i64),
    Dates(Width),
    Timestamps(Width),
    LocalTimes(Width, OffsetCursor),
}

impl BucketSeries {
    /// Creates the series for times of an Arrow type.
    pub fn new(
        time_type: &DataType,
        width: &ScalarValue,
        zone: Option<&str>,
        range: Range<i64>,
    ) -> Result<Self, Error> {
        let mut grid = BucketGrid::new(time_type, width, zone)?;
        let valid = match time_type {
            DataType::Int16 => i16::MIN.into()..i64::from(i16::MAX) + 1,
            DataType::Int32 => i32::MIN.into()..i64::from(i32::MAX) + 1,
            DataType::Date32 => i32::MIN.into()..i64::MAX / DAY_MICROS,
            _ => i64::MIN..i64::MAX,
        };
        let (current, probe) = grid.find_bucket(range.start.max(valid.start))?;
        if current < valid.start {
            return Err(out_of_range());
        }
        Ok(Self { grid, current, probe, end: range.end.min(valid.end) })
    }

    /// Refuses a width that buckets of this type cannot have.
    pub fn check_width(time_type: &DataType, width: &ScalarValue) -> Result<(), Error> {
        BucketGrid::new(time_type, width, None).map(drop)
    }

    /// Returns the start of the current bucket; `None` after the last one.
    #[must_use]
    pub fn current(&self) -> Option<i64> {
        (self.current < self.end).then_some(self.current)
    }

    /// Moves to the next bucket.
    pub fn advance(&mut self) -> Result<(), Error> {
        let last = self.current;
        // After a change of clocks, the probe can be in a bucket that has begun already.
        while self.current <= last {
            if self.probe >= self.end {
                self.current = self.end;
                break;
            }
            (self.current, self.probe) = self.grid.find_bucket(self.probe)?;
        }
        Ok(())
    }
}

impl BucketGrid {
    fn new(time_type: &DataType, width: &ScalarValue, zone: Option<&str>) -> Result<Self, Error> {
        let not_positive = || invalid_gapfill_argument("bucket_width must be greater than 0");
        let width = match *width {
            ScalarValue::Int16(Some(width @ 1..)) => return Ok(Self::Integers(width.into())),
            ScalarValue::Int32(Some(width @ 1..)) => return Ok(Self::Integers(width.into())),
            ScalarValue::Int64(Some(width @ 1..)) => return Ok(Self::Integers(width)),
            ScalarValue::IntervalMonthDayNano(Some(width)) => Interval::from(width),
            _ if width.is_null() => {
                return Err(invalid_gapfill_argument("bucket_width cannot be NULL"));
            }
            _ => return Err(not_positive()),
        };
        if width.key() <= 0 {
            return Err(not_positive());
        }
        let width = Width::new(width)?;
        match (time_type, zone) {
            (DataType::Date32, _) => check_days(width).map(|()| Self::Dates(width)),
            (_, Some(zone)) => Ok(Self::LocalTimes(width, OffsetCursor::new(Zone::find(zone)?))),
            (_, None) => Ok(Self::Timestamps(width)),
        }
    }

    /// Returns the start of a time's bucket, and a later time before which no other bucket begins.
    fn find_bucket(&mut self, time: i64) -> Result<(i64, i64), Error> {
        match self {
            Self::Integers(width) => {
                fixed_bucket(time, *width, 0).map(|own| (own.start, own.valid.end))
            }
            Self::Dates(width) => {
                let bucket =
                    width.bucket(check_timestamp(time.saturating_mul(DAY_MICROS))?, ORIGIN)?;
                Ok((bucket.start / DAY_MICROS, bucket.valid.end / DAY_MICROS))
            }
            Self::Timestamps(width) => {
                width.bucket(check_timestamp(time)?, ORIGIN).map(|own| (own.start, own.valid.end))
            }
            Self::LocalTimes(width, zone) => {
                let find = |width: Width, local| width.bucket(local, ORIGIN);
                let bucket = local_bucket(*width, check_timestamp(time)?, zone, find)?;
                if bucket.valid.end > time {
                    return Ok((bucket.start, bucket.valid.end));
                }
                // An abbreviation such as MSK does not tell how long its offset holds.
                let local = check_timestamp(time.saturating_add(zone.offset_at(time)))?;
                Ok((bucket.start, time.saturating_add(find(*width, local)?.valid.end - local)))
            }
        }
    }
}

/// Error for an argument of `time_bucket_gapfill`.
pub fn invalid_gapfill_argument(fault: impl std::fmt::Display) -> Error {
    Error::of("22023", format_args!("invalid time_bucket_gapfill argument: {fault}"))
}
