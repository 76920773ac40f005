//! Functions that make dates and times from numbers, and those that read the clock.

use std::fmt;

use arrow::{
    array::{ArrayRef, Int64Array},
    datatypes::Int64Type,
};

use super::values::{LastText, check_date, instant_of, session_zone};
use crate::{
    Error,
    functions::{Arguments, Function, Reader},
    pg_types::{
        calendar::{self, DAY_MICROS, SECOND_MICROS},
        interval::{Interval, interval_out_of_range},
        time_zone::{OffsetCursor, OffsetFault, Zone, parse_offset},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("make_date", |args| {
        args.ternary(|year: i32, month, day| {
            // The message has the year as it is counted internally: 0 for 1 BC.
            make_date(year, month, day, if year < 0 { year + 1 } else { year })
        })
    }),
    Function::new("make_time", |args| args.ternary(make_time)),
    Function::new("make_timestamp", |args| {
        let fields = TimestampFields::new(args)?;
        args.relabeled(args.each_number::<Int64Type>(|row| fields.timestamp(row))?)
    }),
    Function::new("make_timestamptz", |args| {
        let fields = TimestampFields::new(args)?;
        let mut zone = OffsetCursor::new(session_zone(args, 6)?);
        args.relabeled(
            args.each_number::<Int64Type>(|row| instant_of(fields.timestamp(row)?, &mut zone))?,
        )
    })
    .zoned(),
    Function::new("make_timestamptz_at_timezone", |args| {
        let fields = TimestampFields::new(args)?;
        let names = args.reader::<&str>(6)?;
        let mut zones = LastText::new();
        args.relabeled(args.each_number::<Int64Type>(|row| {
            let zone = zones.get(names.value(row), |name| zone_of(name).map(OffsetCursor::new))?;
            instant_of(fields.timestamp(row)?, zone)
        })?)
    })
    .names_zone(6),
    Function::new("make_interval", make_interval),
    Function::new("float8_timestamptz", |args| args.unary(timestamp_of_seconds)),
    Function::new("clock_timestamp", |args| {
        let now = |_| chrono::Utc::now().timestamp_micros();
        args.relabeled(Int64Array::from_iter_values((0..args.rows()).map(now)))
    })
    .volatile(),
    Function::new("timeofday", |args| {
        let zone = session_zone(args, 0)?;
        args.each_row(&mut |_| {
            let now = chrono::Utc::now();
            let instant = now.timestamp_micros();
            let offset = chrono::TimeDelta::seconds(zone.offset_at(instant).into());
            let local = (now + offset).format("%a %b %d %H:%M:%S%.6f %Y");
            Ok(format!("{local} {}", zone.abbreviation_at(instant)))
        })
    })
    .zoned()
    .volatile(),
];

/// Returns the day in days since the Unix epoch. Negative years are BC. Messages show `shown_year`.
fn make_date(year: i32, month: i32, day: i32, shown_year: i32) -> Result<i32, Error> {
    let astronomical = if year < 0 { i64::from(year) + 1 } else { year.into() };
    let part = |value: i32| u8::try_from(value).unwrap_or(0);
    let days = calendar::to_days(astronomical, part(month), part(day)).filter(|_| year != 0);
    let text = format_args!("{shown_year}-{month:02}-{day:02}");
    let days = days
        .ok_or_else(|| Error::of("22008", format_args!("date field value out of range: {text}")))?;
    i32::try_from(days)
        .ok()
        .and_then(|days| check_date(Some(days)).ok())
        .ok_or_else(|| Error::of("22008", format_args!("date out of range: {text}")))
}

/// Returns the time in microseconds since midnight. It may be 24:00.
fn make_time(hour: i32, minute: i32, second: f64) -> Result<i64, Error> {
    // The comparison is false for NaN.
    let fits =
        (0..=24).contains(&hour) && (0..60).contains(&minute) && (0.0..=60.0).contains(&second);
    let micros = (second * SECOND_MICROS as f64).round_ties_even() as i64;
    let time = (i64::from(hour) * 60 + i64::from(minute)) * 60 * SECOND_MICROS + micros;
    if fits && time <= DAY_MICROS {
        return Ok(time);
    }
    let second = ShortFloat(second);
    let message = format_args!("time field value out of range: {hour}:{minute:02}:{second:02}");
    Err(Error::of("22008", message))
}

/// Arguments of `make_timestamp`.
struct TimestampFields<'a> {
    date: [Reader<'a, i32>; 3],
    clock: [Reader<'a, i32>; 2],
    second: Reader<'a, f64>,
}

impl<'a> TimestampFields<'a> {
    fn new(args: &'a Arguments) -> Result<Self, Error> {
        Ok(Self {
            date: [args.reader(0)?, args.reader(1)?, args.reader(2)?],
            clock: [args.reader(3)?, args.reader(4)?],
            second: args.reader(5)?,
        })
    }

    fn timestamp(&self, row: usize) -> Result<i64, Error> {
        let [year, month, day] = self.date.each_ref().map(|part| part.value(row));
        let [hour, minute] = self.clock.each_ref().map(|part| part.value(row));
        let date = make_date(year, month, day, year)?;
        let time = make_time(hour, minute, self.second.value(row))?;
        let timestamp =
            i64::from(date).checked_mul(DAY_MICROS).and_then(|day| day.checked_add(time));
        timestamp.and_then(|time| calendar::check_timestamp(time).ok()).ok_or_else(|| {
            let second = ShortFloat(self.second.value(row));
            let message = format_args!(
                "timestamp out of range: {year}-{month:02}-{day:02} {hour}:{minute:02}:{second:02}"
            );
            Error::of("22008", message)
        })
    }
}

/// Finds the zone of `make_timestamptz`. Offsets are east of UTC here, as in values.
fn zone_of(name: &str) -> Result<Zone, Error> {
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        let message = format_args!("invalid input syntax for type numeric time zone: \"{name}\"");
        return Err(Error::of("22023", message)
            .with_hint("Numeric time zones must have \"-\" or \"+\" as first character."));
    }
    match parse_offset(name) {
        Ok(seconds) => Ok(Zone::Fixed(seconds)),
        Err(OffsetFault::Range) => {
            Err(Error::of("22023", format_args!("numeric time zone \"{name}\" out of range")))
        }
        Err(OffsetFault::Syntax) => Zone::find(name),
    }
}

fn make_interval(args: &Arguments) -> Result<ArrayRef, Error> {
    let mut parts = Vec::with_capacity(6);
    for at in 0..6 {
        parts.push(args.reader::<i32>(at)?);
    }
    let seconds = args.reader::<f64>(6)?;
    args.each_row(&mut |row| {
        let mut values = parts.iter().map(|part| i64::from(part.value(row)));
        let mut next = || values.next().unwrap_or_default();
        let months = next() * 12 + next();
        let days = next() * 7 + next();
        let minutes = next() * 60 + next();
        let micros = (seconds.value(row) * SECOND_MICROS as f64).round_ties_even();
        let fits = (i64::MIN as f64..i64::MAX as f64).contains(&micros);
        let micros = (minutes * 60 * SECOND_MICROS).checked_add(micros as i64).filter(|_| fits);
        let interval = || {
            Some(Interval {
                months: i32::try_from(months).ok()?,
                days: i32::try_from(days).ok()?,
                micros: micros?,
            })
        };
        interval().ok_or_else(interval_out_of_range)
    })
}

/// Converts seconds since the Unix epoch to a timestamp, with the rounding of PostgreSQL, which counts from 2000.
fn timestamp_of_seconds(seconds: f64) -> Result<i64, Error> {
    const MILLENNIUM_SECONDS: f64 = 946_684_800.0;
    if seconds.is_nan() {
        return Err(Error::of("22008", "timestamp cannot be NaN"));
    }
    if seconds.is_infinite() {
        return Ok(if seconds < 0.0 { i64::MIN } else { i64::MAX });
    }
    let micros = ((seconds - MILLENNIUM_SECONDS) * SECOND_MICROS as f64).round_ties_even();
    let timestamp = (i64::MIN as f64..i64::MAX as f64)
        .contains(&micros)
        .then(|| (micros as i64).checked_add(MILLENNIUM_SECONDS as i64 * SECOND_MICROS))
        .flatten();
    timestamp.and_then(|timestamp| calendar::check_timestamp(timestamp).ok()).ok_or_else(|| {
        let seconds = ShortFloat(seconds);
        Error::of("22008", format_args!("timestamp out of range: \"{seconds}\""))
    })
}

/// A number with six digits, as the format `%g` of the programming language C shows it.
struct ShortFloat(f64);

impl fmt::Display for ShortFloat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rounded = format!("{:.5e}", self.0);
        let Some((digits, exponent)) = rounded.split_once('e') else {
            return f.write_str(&rounded);
        };
        let exponent: i32 = exponent.parse().unwrap_or_default();
        let text = match exponent {
            -4..6 => {
                let decimals = (5 - exponent).unsigned_abs() as usize;
                let fixed = format!("{:.decimals$}", self.0);
                let whole = !fixed.contains('.');
                if whole { fixed } else { trim_zeros(&fixed).to_owned() }
            }
            _ => {
                let sign = if exponent < 0 { '-' } else { '+' };
                format!("{}e{sign}{:02}", trim_zeros(digits), exponent.unsigned_abs())
            }
        };
        // The width counts zeros before the number.
        write!(f, "{text:0>width$}", width = f.width().unwrap_or_default())
    }
}

fn trim_zeros(number: &str) -> &str {
    number.trim_end_matches('0').trim_end_matches('.')
}
