//! Casts among dates, times, timestamps and intervals, and to their declared precision.

use arrow::{
    array::ArrayRef,
    datatypes::{Int32Type, Int64Type},
};

use super::values::{
    date_of_timestamp, instant_of, is_infinite, is_infinite_date, local_of, session_zone,
    timestamp_of_date,
};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{
        calendar::DAY_MICROS,
        interval::{Interval, round_timestamp, round_to_precision},
        time_zone::OffsetCursor,
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("date_timestamp", |args| args.unary(timestamp_of_date)),
    Function::new("date_timestamptz", |args| {
        let dates = args.reader::<i32>(0)?;
        let mut zone = zone_of(args)?;
        let instants = args.each_number::<Int64Type>(|row| {
            instant_of(timestamp_of_date(dates.value(row))?, &mut zone)
        })?;
        args.relabeled(instants)
    })
    .zoned(),
    Function::new("timestamp_date", |args| args.unary(|time: i64| Ok(date_of_timestamp(time)))),
    Function::new("timestamptz_date", |args| {
        let times = args.reader::<i64>(0)?;
        let mut zone = zone_of(args)?;
        // The moments at which the last date holds.
        let (mut date, mut day) = (0, 0..0);
        args.relabeled(args.each_number::<Int32Type>(|row| {
            let time = times.value(row);
            if !day.contains(&time) {
                let local = local_of(time, &mut zone)?;
                date = date_of_timestamp(local);
                day = time_of_day(local).map_or(0..0, |since| {
                    let (span, midnight) = (zone.span_at(time), time - since);
                    span.start.max(midnight)..span.end.min(midnight.saturating_add(DAY_MICROS))
                });
            }
            Ok(date)
        })?)
    })
    .zoned(),
    Function::new("timestamp_timestamptz", |args| convert(args, instant_of)).zoned(),
    Function::new("timestamptz_timestamp", |args| convert(args, local_of)).zoned(),
    Function::new("timestamp_time", |args| args.unary(|time: i64| Ok(time_of_day(time)))),
    Function::new("timestamptz_time", |args| {
        let times = args.reader::<i64>(0)?;
        let mut zone = zone_of(args)?;
        args.each_row(&mut |row| Ok(time_of_day(local_of(times.value(row), &mut zone)?)))
    })
    .zoned(),
    Function::new("time_interval", |args| args.unary(|time: i64| Ok(Interval::of_days(0, time)))),
    Function::new("interval_time", |args| {
        args.unary(|interval: Interval| Ok(interval.micros.rem_euclid(DAY_MICROS)))
    }),
    Function::new("timestamp_scale", |args| args.binary(round_timestamp)),
    Function::new("timestamptz_scale", |args| args.binary(round_timestamp)),
    Function::new("time_scale", |args| {
        args.binary(|time: i64, precision: i32| Ok(round_to_precision(time, precision)))
    }),
    Function::new("date_finite", |args| args.unary(|date: i32| Ok(!is_infinite_date(date)))),
    Function::new("timestamp_finite", |args| args.unary(|time: i64| Ok(!is_infinite(time)))),
    Function::new("date_larger", |args| args.binary(|a: i32, b: i32| Ok(a.max(b)))),
    Function::new("date_smaller", |args| args.binary(|a: i32, b: i32| Ok(a.min(b)))),
    Function::new("time_larger", |args| args.binary(|a: i64, b: i64| Ok(a.max(b)))),
    Function::new("time_smaller", |args| args.binary(|a: i64, b: i64| Ok(a.min(b)))),
    Function::new("timestamp_larger", |args| args.binary(|a: i64, b: i64| Ok(a.max(b)))),
    Function::new("timestamp_smaller", |args| args.binary(|a: i64, b: i64| Ok(a.min(b)))),
];

fn zone_of(args: &Arguments) -> Result<OffsetCursor, Error> {
    session_zone(args, 1).map(OffsetCursor::new)
}

fn convert(
    args: &Arguments,
    convert: fn(i64, &mut OffsetCursor) -> Result<i64, Error>,
) -> Result<ArrayRef, Error> {
    let times = args.reader::<i64>(0)?;
    let mut zone = zone_of(args)?;
    args.relabeled(args.each_number::<Int64Type>(|row| convert(times.value(row), &mut zone))?)
}

/// Returns the time of day; an infinite timestamp has none.
fn time_of_day(timestamp: i64) -> Option<i64> {
    (!is_infinite(timestamp)).then(|| timestamp.rem_euclid(DAY_MICROS))
}
