//! `date_trunc` and `date_bin`.

use std::ops::Range;

use arrow::array::ArrayRef;

use super::values::{instant_of, is_infinite, session_zone};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{
        calendar::{self, DAY_MICROS, SECOND_MICROS},
        datetime_parse::DateTimeUnit,
        interval::{Interval, interval_out_of_range},
        time_zone::{OffsetCursor, Zone},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("timestamp_trunc", |args| {
        truncate(args, "timestamp without time zone", &mut |_| Ok(Zone::UTC))
    }),
    Function::new("timestamptz_trunc", |args| {
        let zone = session_zone(args, 2)?;
        truncate(args, "timestamp with time zone", &mut |_| Ok(zone))
    })
    .zoned(),
    Function::new("timestamptz_trunc_zone", |args| {
        let zones = args.reader::<&str>(2)?;
        truncate(args, "timestamp with time zone", &mut |row| {
            // An abbreviation stands for its zone here, with summer time.
            Ok(match Zone::find(zones.value(row))? {
                Zone::Abbreviated(zone, _) => Zone::Named(zone),
                zone => zone,
            })
        })
    })
    .names_zone(2),
    Function::new("interval_trunc", |args| {
        args.binary(|unit: &str, interval| truncate_interval(unit, interval))
    }),
    Function::new("timestamp_bin", bin),
    Function::new("timestamptz_bin", bin),
];

const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;
const HOUR_MICROS: i64 = 60 * MINUTE_MICROS;

/// Error for a unit that the type does not have.
pub(super) fn unit_not_supported(unit: &str, type_name: &str) -> Error {
    Error::of("0A000", format_args!("unit \"{unit}\" not supported for type {type_name}"))
}

/// Error for a unit that no type has.
pub(super) fn unit_not_recognized(unit: &str, type_name: &str) -> Error {
    Error::of("22023", format_args!("unit \"{unit}\" not recognized for type {type_name}"))
}

/// Finds the unit of a call of `date_trunc`.
fn truncation_unit(name: &str, type_name: &str) -> Result<DateTimeUnit, Error> {
    let name = name.to_lowercase();
    match DateTimeUnit::find(&name) {
        Some(
            DateTimeUnit::Timezone | DateTimeUnit::TimezoneHour | DateTimeUnit::TimezoneMinute,
        ) => Err(unit_not_supported(&name, type_name)),
        Some(unit) if unit <= DateTimeUnit::Millennium => Ok(unit),
        _ => Err(unit_not_recognized(&name, type_name)),
    }
}

/// Truncates timestamps to a unit in a zone.
struct Truncation {
    unit: DateTimeUnit,
    zone: OffsetCursor,
}

impl Truncation {
    /// Returns the truncated time, and a range of times with the same result. The next row mostly is within it.
    fn truncate(&mut self, instant: i64) -> Result<(i64, Range<i64>), Error> {
        let span = self.zone.span_at(instant);
        let offset = self.zone.offset_at(instant);
        let local = instant.checked_add(offset).ok_or_else(calendar::timestamp_out_of_range)?;
        let start = truncate_local(self.unit, local);
        let truncated = match self.unit >= DateTimeUnit::Day {
            true => instant_of(start, &mut self.zone)?,
            false => calendar::check_timestamp(start - offset)?,
        };
        // Within the unit and this offset, all times have the same result.
        let first = start - offset;
        let end = first.saturating_add(least_length(self.unit)).max(instant.saturating_add(1));
        Ok((truncated, first.max(span.start)..end.min(span.end)))
    }
}

/// Returns the start of the unit that contains a local time.
fn truncate_local(unit: DateTimeUnit, local: i64) -> i64 {
    let fixed = |length: i64| local - local.rem_euclid(length);
    match unit {
        DateTimeUnit::Millisecond => fixed(SECOND_MICROS / 1000),
        DateTimeUnit::Second => fixed(SECOND_MICROS),
        DateTimeUnit::Minute => fixed(MINUTE_MICROS),
        DateTimeUnit::Hour => fixed(HOUR_MICROS),
        DateTimeUnit::Day => fixed(DAY_MICROS),
        _ => first_day_of(unit, local.div_euclid(DAY_MICROS)).map_or(local, |day| day * DAY_MICROS),
    }
}

/// Returns the first day of the unit that contains a day; `None` unless the unit is longer than a day.
fn first_day_of(unit: DateTimeUnit, days: i64) -> Option<i64> {
    let (year, month, _) = calendar::from_days(days);
    // A century begins with the year 1, and a decade with 0.
    let years = |count: i64, first: i64| {
        calendar::first_of_year((year - first).div_euclid(count) * count + first)
    };
    let month = year * 12 + i64::from(month) - 1;
    Some(match unit {
        DateTimeUnit::Week => days + 1 - calendar::iso_day_of_week(days),
        DateTimeUnit::Month => calendar::first_of_month(month),
        DateTimeUnit::Quarter => calendar::first_of_month(month - month.rem_euclid(3)),
        DateTimeUnit::Year => years(1, 0),
        DateTimeUnit::Decade => years(10, 0),
        DateTimeUnit::Century => years(100, 1),
        DateTimeUnit::Millennium => years(1000, 1),
        _ => return None,
    })
}

/// Returns the length of a unit, or less where it varies.
const fn least_length(unit: DateTimeUnit) -> i64 {
    match unit {
        DateTimeUnit::Millisecond => SECOND_MICROS / 1000,
        DateTimeUnit::Second => SECOND_MICROS,
        DateTimeUnit::Minute => MINUTE_MICROS,
        DateTimeUnit::Hour => HOUR_MICROS,
        DateTimeUnit::Day => DAY_MICROS,
        DateTimeUnit::Week => 7 * DAY_MICROS,
        DateTimeUnit::Month => 28 * DAY_MICROS,
        DateTimeUnit::Quarter => 90 * DAY_MICROS,
        DateTimeUnit::Year
        | DateTimeUnit::Decade
        | DateTimeUnit::Century
        | DateTimeUnit::Millennium => 365 * DAY_MICROS,
        _ => 1,
    }
}

fn truncate(
    args: &Arguments,
    type_name: &str,
    zone: &mut dyn FnMut(usize) -> Result<Zone, Error>,
) -> Result<ArrayRef, Error> {
    let units = args.reader::<&str>(0)?;
    let constant = args.is_constant_but(1);
    let mut truncation: Option<Truncation> = None;
    let find = |row: usize, time: i64| {
        if is_infinite(time) {
            return Ok((time, 0..0));
        }
        let known = match truncation.as_mut().filter(|_| constant) {
            Some(known) => known,
            None => {
                let unit = truncation_unit(units.value(row), type_name)?;
                truncation.insert(Truncation { unit, zone: OffsetCursor::new(zone(row)?) })
            }
        };
        known.truncate(time)
    };
    args.relabeled(args.each_bucket(find)?)
}

fn truncate_interval(name: &str, interval: Interval) -> Result<Interval, Error> {
    let Interval { months, days, micros } = interval;
    let cut_months = |unit: i32| Interval { months: months / unit * unit, days: 0, micros: 0 };
    let cut_micros = |unit: i64| Interval { months, days, micros: micros / unit * unit };
    Ok(match truncation_unit(name, "interval")? {
        DateTimeUnit::Millennium => cut_months(12_000),
        DateTimeUnit::Century => cut_months(1200),
        DateTimeUnit::Decade => cut_months(120),
        DateTimeUnit::Year => cut_months(12),
        DateTimeUnit::Quarter => cut_months(3),
        DateTimeUnit::Month => cut_months(1),
        DateTimeUnit::Day => Interval { months, days, micros: 0 },
        DateTimeUnit::Hour => cut_micros(HOUR_MICROS),
        DateTimeUnit::Minute => cut_micros(MINUTE_MICROS),
        DateTimeUnit::Second => cut_micros(SECOND_MICROS),
        DateTimeUnit::Millisecond => cut_micros(SECOND_MICROS / 1000),
        DateTimeUnit::Week => {
            let error = unit_not_supported(&name.to_lowercase(), "interval");
            return Err(error.with_detail("Months usually have fractional weeks."));
        }
        _ => interval,
    })
}

fn bin(args: &Arguments) -> Result<ArrayRef, Error> {
    let strides = args.reader::<Interval>(0)?;
    let origins = args.reader::<i64>(2)?;
    args.relabeled(args.each_bucket(|row, time| {
        let origin = origins.value(row);
        if is_infinite(time) {
            return Ok((time, 0..0));
        }
        if is_infinite(origin) {
            return Err(Error::of("22008", "origin out of range"));
        }
        let stride = stride_micros(strides.value(row))?;
        let distance = i128::from(time) - i128::from(origin);
        let start = i128::from(time) - distance.rem_euclid(stride.into());
        let start = i64::try_from(start).map_err(|_| calendar::timestamp_out_of_range())?;
        Ok((calendar::check_timestamp(start)?, start..start.saturating_add(stride)))
    })?)
}

fn stride_micros(stride: Interval) -> Result<i64, Error> {
    if stride.months != 0 {
        let message = "timestamps cannot be binned into intervals containing months or years";
        return Err(Error::of("0A000", message));
    }
    let days = i64::from(stride.days).checked_mul(DAY_MICROS);
    let micros = days.and_then(|days| days.checked_add(stride.micros));
    match micros.ok_or_else(interval_out_of_range)? {
        ..=0 => Err(Error::of("22008", "stride must be greater than zero")),
        micros => Ok(micros),
    }
}
