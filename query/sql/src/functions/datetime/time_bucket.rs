//! `time_bucket(width, time [, origin | offset])` and `time_bucket(width, time, timezone [, origin [, offset]])`: the start
//! of the bucket that contains a time.
//!
//! Buckets of fixed width are counted from Monday 2000-01-03, so that weeks start on Mondays; buckets of months from
//! January 2000. With a time zone, buckets follow the local time there. The result is not later than the time, unless
//! clocks skip the start of the bucket.
//!
//! Most queries call this function for each row, with a constant width and times almost in order. So the last bucket is
//! remembered: a row within it costs two comparisons.

pub(in crate::functions) mod bucket_series;

use std::ops::Range;

use arrow::{
    array::ArrayRef,
    datatypes::{ArrowPrimitiveType, DataType, Date32Type, Int16Type, Int32Type, Int64Type},
};

use super::values::{LastText, date_of_timestamp, is_infinite, timestamp_of_date};
use crate::{
    Error,
    functions::{Arguments, Function, Reader, Value},
    pg_types::{
        calendar::{self, DAY_MICROS},
        interval::{Interval, interval_out_of_range},
        time_zone::{OffsetCursor, Zone},
        uuid_v7::UuidTime,
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("time_bucket", |args| match args.data_type(1)? {
        DataType::Int16 => integers::<Int16Type>(args),
        DataType::Int32 => integers::<Int32Type>(args),
        DataType::Int64 => integers::<Int64Type>(args),
        DataType::Date32 => dates(args),
        _ => timestamps(args),
    }),
    Function::new("time_bucket_zone", in_zone).names_zone(2).takes_null(),
    Function::new("uuid_bucket", |args| timestamps(&with_uuid_times(args)?)),
    Function::new("uuid_bucket_zone", |args| in_zone(&with_uuid_times(args)?))
        .names_zone(2)
        .takes_null(),
];

/// Monday 2000-01-03, in microseconds since the Unix epoch.
const ORIGIN: i64 = 10_959 * DAY_MICROS;

/// The bucket of a time, with the times for which it is known to be the right one.
#[derive(Clone, Debug)]
struct Bucket {
    start: i64,
    valid: Range<i64>,
}

impl Bucket {
    /// Contains no time.
    const NONE: Self = Self { start: 0, valid: 0..0 };
}

/// Width of buckets of times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Width {
    Micros(i64),
    Months(i64),
}

impl Width {
    fn new(interval: Interval) -> Result<Self, Error> {
        if interval.months == 0 {
            let days = i64::from(interval.days).checked_mul(DAY_MICROS);
            let micros = days.and_then(|days| days.checked_add(interval.micros));
            return positive(micros.ok_or_else(interval_out_of_range)?).map(Self::Micros);
        }
        if interval.days != 0 || interval.micros != 0 {
            let message = "month intervals cannot have day or time component";
            return Err(Error::of("0A000", message));
        }
        positive(interval.months.into()).map(Self::Months)
    }

    /// Finds the bucket of a timestamp, counted from an origin.
    fn bucket(self, time: i64, origin: i64) -> Result<Bucket, Error> {
        let months = match self {
            Self::Micros(width) => return fixed_bucket(time, width, origin),
            Self::Months(months) => months,
        };
        let number = |time: i64| {
            let (year, month, _) = calendar::from_days(time.div_euclid(DAY_MICROS));
            year * 12 + i64::from(month) - 1
        };
        let number_of_time = number(time);
        let first = number_of_time - (number_of_time - number(origin)).rem_euclid(months);
        let start = calendar::first_of_month(first).saturating_mul(DAY_MICROS);
        let end = calendar::first_of_month(first + months).saturating_mul(DAY_MICROS);
        Ok(Bucket { start: calendar::check_timestamp(start)?, valid: start..end })
    }
}

fn positive(width: i64) -> Result<i64, Error> {
    match width {
        ..=0 => Err(Error::of("22023", "period must be greater than 0")),
        _ => Ok(width),
    }
}

/// Finds the bucket of a number, which is counted from an origin.
fn fixed_bucket(value: i64, width: i64, origin: i64) -> Result<Bucket, Error> {
    let start = value
        .checked_sub(origin.rem_euclid(width))
        .and_then(|shifted| value.checked_sub(shifted.rem_euclid(width)));
    let start = start.ok_or_else(out_of_range)?;
    Ok(Bucket { start, valid: start..start.saturating_add(width) })
}

fn out_of_range() -> Error {
    Error::of("22003", "timestamp out of range")
}

/// Computes buckets of integers. The optional third argument is the offset.
fn integers<T: ArrowPrimitiveType>(args: &Arguments) -> Result<ArrayRef, Error>
where
    T::Native: for<'a> Value<'a> + TryFrom<i64>,
    i64: From<T::Native>,
{
    let widths = args.reader::<T::Native>(0)?;
    let values = args.reader::<T::Native>(1)?;
    let offsets = (args.count() > 2).then(|| args.reader::<T::Native>(2)).transpose()?;
    let constant = args.is_constant_but(1);
    let mut last = Bucket::NONE;
    args.relabeled(args.each_number::<T>(|row| {
        let value = i64::from(values.value(row));
        if !constant || !last.valid.contains(&value) {
            let offset = offsets.as_ref().map_or(0, |offsets| offsets.value(row).into());
            last = fixed_bucket(value, positive(widths.value(row).into())?, offset)?;
        }
        T::Native::try_from(last.start).map_err(|_| out_of_range())
    })?)
}

/// Optional argument after the time.
enum Alignment<'a> {
    None,
    Origin(Reader<'a, i64>),
    OriginDate(Reader<'a, i32>),
    Offset(Reader<'a, Interval>),
}

impl<'a> Alignment<'a> {
    fn new(args: &'a Arguments) -> Result<Self, Error> {
        if args.count() < 3 {
            return Ok(Self::None);
        }
        Ok(match args.data_type(2)? {
            DataType::Interval(_) => Self::Offset(args.reader(2)?),
            DataType::Date32 => Self::OriginDate(args.reader(2)?),
            _ => Self::Origin(args.reader(2)?),
        })
    }

    /// Finds the bucket of a timestamp.
    fn bucket(&self, row: usize, width: Width, time: i64) -> Result<Bucket, Error> {
        match self {
            Self::None => width.bucket(time, ORIGIN),
            Self::Origin(origins) => width.bucket(time, origins.value(row)),
            Self::OriginDate(origins) => width.bucket(time, timestamp_of_date(origins.value(row))?),
            Self::Offset(offsets) => shifted_bucket(width, time, offsets.value(row), ORIGIN),
        }
    }
}

/// Finds the bucket of a timestamp among buckets that are moved by an offset.
fn shifted_bucket(width: Width, time: i64, offset: Interval, origin: i64) -> Result<Bucket, Error> {
    let moved = offset.negated()?.added_to_timestamp(time)?;
    let bucket = width.bucket(moved, origin)?;
    let start = offset.added_to_timestamp(bucket.start)?;
    // An offset of months has another length for each time.
    let valid = match offset.months {
        0 => start..start.saturating_add(bucket.valid.end - bucket.start),
        _ => 0..0,
    };
    Ok(Bucket { start, valid })
}

fn timestamps(args: &Arguments) -> Result<ArrayRef, Error> {
    let widths = args.reader::<Interval>(0)?;
    let alignment = Alignment::new(args)?;
    args.relabeled(args.each_bucket(|row, time| {
        if is_infinite(time) {
            return Ok((time, 0..0));
        }
        let bucket = alignment.bucket(row, Width::new(widths.value(row))?, time)?;
        Ok((bucket.start, bucket.valid))
    })?)
}

/// Replaces the UUIDs of the second argument by their times.
fn with_uuid_times(args: &Arguments) -> Result<Arguments, Error> {
    let ids = args.reader::<Option<&str>>(1)?;
    let times = args.each_row(&mut |row| {
        Ok(ids.value(row).map(UuidTime::require_of).transpose()?.map(|time| time.start))
    })?;
    Ok(args.with_argument(1, &times))
}

fn dates(args: &Arguments) -> Result<ArrayRef, Error> {
    let widths = args.reader::<Interval>(0)?;
    let days = args.reader::<i32>(1)?;
    let alignment = Alignment::new(args)?;
    let constant = args.is_constant_but(1);
    let mut last = Bucket::NONE;
    args.relabeled(args.each_number::<Date32Type>(|row| {
        let time = timestamp_of_date(days.value(row))?;
        if !constant || !last.valid.contains(&time) {
            if is_infinite(time) {
                return Ok(days.value(row));
            }
            let width = Width::new(widths.value(row))?;
            if !matches!(alignment, Alignment::Offset(_)) {
                check_days(width)?;
            }
            last = alignment.bucket(row, width, time)?;
        }
        Ok(date_of_timestamp(last.start))
    })?)
}

/// Refuses a width that is not a number of whole days.
fn check_days(width: Width) -> Result<(), Error> {
    match width {
        Width::Micros(..DAY_MICROS) => {
            Err(Error::of("0A000", "interval must not have sub-day precision"))
        }
        Width::Micros(width) if width % DAY_MICROS != 0 => {
            Err(Error::of("0A000", "interval must be a multiple of a day"))
        }
        _ => Ok(()),
    }
}

/// Computes buckets in a time zone. Origin and offset may be NULL.
fn in_zone(args: &Arguments) -> Result<ArrayRef, Error> {
    let widths = args.reader::<Option<Interval>>(0)?;
    let times = args.reader::<Option<i64>>(1)?;
    let names = args.reader::<Option<&str>>(2)?;
    let origins = args.reader::<Option<i64>>(3)?;
    let offsets = args.reader::<Option<Interval>>(4)?;
    let constant = args.is_constant_but(1);
    let mut zones = LastText::new();
    let mut last = Bucket::NONE;
    args.each_row(&mut |row| {
        let Some(((width, time), name)) =
            widths.value(row).zip(times.value(row)).zip(names.value(row))
        else {
            return Ok(None);
        };
        if is_infinite(time) {
            return Ok(Some(time));
        }
        if !constant || !last.valid.contains(&time) {
            let zone = zones.get(name, |name| Zone::find(name).map(OffsetCursor::new))?;
            let origin = match origins.value(row) {
                Some(origin) => origin.saturating_add(zone.offset_at(origin)),
                None => ORIGIN,
            };
            let offset = offsets.value(row).unwrap_or_default();
            last = local_bucket(Width::new(width)?, time, zone, |width, local| {
                shifted_bucket(width, local, offset, origin)
            })?;
        }
        Ok(Some(last.start))
    })
}

/// Returns the end of the bucket that begins at a moment, or else the moment plus the width.
pub(in crate::functions) fn bucket_end(
    start: i64,
    interval: Interval,
    zone: &mut OffsetCursor,
    origin: Option<i64>,
    offset: Interval,
) -> Result<i64, Error> {
    let sum = interval.added_to_instant(start, zone)?;
    let Ok(width) = Width::new(interval) else { return Ok(sum) };
    let origin = origin.map_or(ORIGIN, |origin| origin.saturating_add(zone.offset_at(origin)));
    let find = |width, local| shifted_bucket(width, local, offset, origin);
    let mut probe = start;
    // Each step passes a change of clocks or the end of the bucket.
    loop {
        let bucket = local_bucket(width, probe, zone, find)?;
        if bucket.valid.end <= probe || (probe == start && bucket.start != start) {
            return Ok(sum);
        }
        if bucket.start > start {
            return Ok(probe);
        }
        probe = bucket.valid.end;
    }
}

/// Finds the bucket of a moment by its local time.
fn local_bucket(
    width: Width,
    time: i64,
    zone: &mut OffsetCursor,
    find: impl FnOnce(Width, i64) -> Result<Bucket, Error>,
) -> Result<Bucket, Error> {
    let span = zone.span_at(time);
    let has_days = matches!(width, Width::Months(_) | Width::Micros(DAY_MICROS..));
    let mut local = time.saturating_add(span.offset);
    // A day that has begun goes on when clocks are set back to before its start.
    if has_days && time.saturating_sub(span.start) < DAY_MICROS {
        let before = span.start.saturating_sub(1);
        local = local.max(before.saturating_add(zone.offset_at(before)));
    }
    let bucket = find(width, local)?;
    let start = zone.to_utc(bucket.start).ok_or_else(calendar::timestamp_out_of_range)?;
    let start = if has_days { zone.first_showing(start) } else { start };
    // A shorter bucket whose start clocks show twice becomes two buckets. A start that clocks skip
    // stays as it is, so that the bucket has one value, although that is later than its first rows.
    let earlier = bucket.start.saturating_sub(span.offset);
    let shown_twice = start > time && zone.to_local(earlier) == Some(bucket.start);
    let start = if shown_twice { earlier } else { start };
    let first = bucket.valid.start.saturating_sub(span.offset).max(span.start);
    let end = bucket.valid.end.saturating_sub(span.offset).min(span.end);
    Ok(Bucket { start, valid: first..end })
}
