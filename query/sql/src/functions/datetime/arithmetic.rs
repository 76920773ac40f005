//! Sums and differences of dates, times, timestamps and intervals.

use arrow::{
    array::{ArrayRef, Int64Array},
    buffer::ScalarBuffer,
    datatypes::Int64Type,
};

use super::values::{
    check_date, instant_of, is_infinite, is_infinite_date, session_zone, timestamp_of_date,
};
use crate::{
    Error,
    functions::{Arguments, Function, Value},
    pg_types::{
        calendar::DAY_MICROS,
        interval::Interval,
        time_zone::{OffsetCursor, Zone},
    },
};

/// Greatest distance of a time from 1970, and greatest part of an interval, for which no sum leaves the range of timestamps.
/// In microseconds: about 4,500 and 570 years.
const NEAR_MICROS: u64 = 1 << 57;
const SHIFT_MICROS_MAX: u64 = 1 << 54;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("date_pli", |args| args.binary(date_plus_days)),
    Function::new("integer_pl_date_int4_date", |args| {
        args.binary(|days: i32, date: i32| date_plus_days(date, days))
    }),
    Function::new("date_mii", |args| {
        args.binary(|date: i32, days: i32| match is_infinite_date(date) {
            true => Ok(date),
            false => check_date(date.checked_sub(days)),
        })
    }),
    Function::new("date_mi", |args| args.binary(days_between)),
    Function::new("date_pl_interval", |args| args.binary(date_plus_interval)),
    Function::new("interval_pl_date_interval_date", |args| {
        args.binary(|interval, date| date_plus_interval(date, interval))
    }),
    Function::new("date_mi_interval", |args| {
        args.binary(|date, interval: Interval| date_plus_interval(date, interval.negated()?))
    }),
    Function::new("timestamp_pl_interval", |args| move_timestamps(args, 0, 1, Ok)),
    Function::new("interval_pl_timestamp_interval_timestamp", |args| {
        move_timestamps(args, 1, 0, Ok)
    }),
    Function::new("timestamp_mi_interval", |args| move_timestamps(args, 0, 1, Interval::negated)),
    Function::new("timestamptz_pl_interval", |args| move_instants(args, 0, 1, Ok)).zoned(),
    Function::new("interval_pl_timestamptz_interval_timestamptz", |args| {
        move_instants(args, 1, 0, Ok)
    })
    .zoned(),
    Function::new("timestamptz_mi_interval", |args| move_instants(args, 0, 1, Interval::negated))
        .zoned(),
    Function::new("timestamp_mi", |args| args.binary(time_between)),
    Function::new("time_pl_interval", |args| {
        args.binary(|time: i64, interval: Interval| Ok(move_time(time, interval.micros)))
    }),
    Function::new("interval_pl_time_interval_time", |args| {
        args.binary(|interval: Interval, time: i64| Ok(move_time(time, interval.micros)))
    }),
    Function::new("time_mi_interval", |args| {
        args.binary(|time: i64, interval: Interval| {
            Ok(move_time(time, -(interval.micros % DAY_MICROS)))
        })
    }),
    Function::new("time_mi_time", |args| {
        args.binary(|a: i64, b: i64| Ok(Interval::of_days(0, a - b)))
    }),
    Function::new("datetime_timestamp", |args| args.binary(date_with_time)),
    Function::new("timedate_pl_time_date", |args| {
        args.binary(|time, date| date_with_time(date, time))
    }),
    Function::new("timestamptz_date_time", |args| {
        let mut zone = OffsetCursor::new(session_zone(args, 2)?);
        let dates = args.reader::<i32>(0)?;
        let times = args.reader::<i64>(1)?;
        args.relabeled(args.each_number::<Int64Type>(|row| {
            instant_of(date_with_time(dates.value(row), times.value(row))?, &mut zone)
        })?)
    })
    .zoned(),
];

fn date_plus_days(date: i32, days: i32) -> Result<i32, Error> {
    match is_infinite_date(date) {
        true => Ok(date),
        false => check_date(date.checked_add(days)),
    }
}

fn days_between(a: i32, b: i32) -> Result<i32, Error> {
    if is_infinite_date(a) || is_infinite_date(b) {
        return Err(Error::of("22008", "cannot subtract infinite dates"));
    }
    // Both are within the range of dates, which is half that of the type.
    Ok(a.wrapping_sub(b))
}

fn date_plus_interval(date: i32, interval: Interval) -> Result<i64, Error> {
    interval.added_to_timestamp(timestamp_of_date(date)?)
}

fn date_with_time(date: i32, time: i64) -> Result<i64, Error> {
    let midnight = timestamp_of_date(date)?;
    match is_infinite(midnight) {
        true => Ok(midnight),
        false => crate::pg_types::calendar::check_timestamp(midnight.saturating_add(time)),
    }
}

/// Moves a time of day around the clock.
pub(super) const fn move_time(time: i64, micros: i64) -> i64 {
    (time + micros % DAY_MICROS).rem_euclid(DAY_MICROS)
}

fn time_between(a: i64, b: i64) -> Result<Interval, Error> {
    if is_infinite(a) || is_infinite(b) {
        return Err(Error::of("22008", "cannot subtract infinite timestamps"));
    }
    let micros = i128::from(a) - i128::from(b);
    let day = i128::from(DAY_MICROS);
    // No two timestamps are so many days apart that they exceed the type.
    Ok(Interval::of_days((micros / day) as i32, (micros % day) as i64))
}

fn move_timestamps(
    args: &Arguments,
    time_at: usize,
    interval_at: usize,
    change: fn(Interval) -> Result<Interval, Error>,
) -> Result<ArrayRef, Error> {
    if let Some(shifted) = shift_all(args, [time_at, interval_at], change, Zone::UTC) {
        return args.relabeled(shifted);
    }
    let times = args.reader::<i64>(time_at)?;
    let intervals = args.reader::<Interval>(interval_at)?;
    args.relabeled(args.each_number::<Int64Type>(|row| {
        change(intervals.value(row))?.added_to_timestamp(times.value(row))
    })?)
}

fn move_instants(
    args: &Arguments,
    time_at: usize,
    interval_at: usize,
    change: fn(Interval) -> Result<Interval, Error>,
) -> Result<ArrayRef, Error> {
    let zone = session_zone(args, 2)?;
    if let Some(shifted) = shift_all(args, [time_at, interval_at], change, zone) {
        return args.relabeled(shifted);
    }
    let mut zone = OffsetCursor::new(zone);
    let times = args.reader::<i64>(time_at)?;
    let intervals = args.reader::<Interval>(interval_at)?;
    args.relabeled(args.each_number::<Int64Type>(|row| {
        change(intervals.value(row))?.added_to_instant(times.value(row), &mut zone)
    })?)
}

/// Adds an interval to a column; `None` unless it moves all times by the same distance, and none can fail.
fn shift_all(
    args: &Arguments,
    [time_at, interval_at]: [usize; 2],
    change: fn(Interval) -> Result<Interval, Error>,
    zone: Zone,
) -> Option<Int64Array> {
    if args.is_constant(time_at) || !args.is_constant(interval_at) {
        return None;
    }
    let Interval { months, days, micros } = change(args.reader(interval_at).ok()?.value(0)).ok()?;
    let is_even = months == 0 && (days == 0 || matches!(zone, Zone::Fixed(_)));
    let parts = [i64::from(days).saturating_mul(DAY_MICROS), micros];
    let times: ScalarBuffer<i64> = i64::open(args.array(time_at).ok()?.as_ref())?;
    let is_safe = parts.iter().all(|part| part.unsigned_abs() < SHIFT_MICROS_MAX)
        && times.iter().fold(0, |bits, time| bits | time.unsigned_abs()) < NEAR_MICROS;
    (is_even && is_safe).then(|| {
        let shift: i64 = parts.iter().sum();
        Int64Array::new(times.iter().map(|time| time + shift).collect(), args.nulls())
    })
}
