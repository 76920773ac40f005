//! `extract`, which returns numerics, and `date_part`, which returns doubles.

use arrow::array::ArrayRef;

use super::{
    timetz::TimeTz,
    truncation::{unit_not_recognized, unit_not_supported},
    values::{LastText, is_infinite, is_infinite_date, session_zone, timestamp_of_date},
};
use crate::{
    Error,
    functions::{Arguments, Function, Value, number::short_columns::ShortOutput},
    pg_types::{
        calendar::{self, DAY_MICROS, SECOND_MICROS, UNIX_EPOCH_JULIAN},
        datetime_parse::DateTimeUnit,
        interval::Interval,
        numeric::{Numeric, ShortNumeric},
        time_zone::{OffsetCursor, Zone},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("extract_timestamp", |args| extract(args, TIMESTAMP, &mut timestamp_part))
        .short(|args| short_parts(args, Zone::UTC, Part::to_short)),
    Function::new("timestamp_part", |args| date_part(args, TIMESTAMP, &mut timestamp_part))
        .short(|args| short_parts(args, Zone::UTC, Part::to_f64)),
    Function::new("extract_timestamptz", |args| {
        let mut zone = OffsetCursor::new(session_zone(args, 2)?);
        extract(args, TIMESTAMPTZ, &mut |unit, time| instant_part(unit, time, &mut zone))
    })
    .short(|args| short_parts(args, session_zone(args, 2).ok()?, Part::to_short))
    .zoned(),
    Function::new("timestamptz_part", |args| {
        let mut zone = OffsetCursor::new(session_zone(args, 2)?);
        date_part(args, TIMESTAMPTZ, &mut |unit, time| instant_part(unit, time, &mut zone))
    })
    .short(|args| short_parts(args, session_zone(args, 2).ok()?, Part::to_f64))
    .zoned(),
    Function::new("extract_date", |args| extract(args, "date", &mut date_part_of)),
    Function::new("date_part_text_date", |args| {
        date_part(args, TIMESTAMP, &mut |unit, date| timestamp_part(unit, timestamp_of_date(date)?))
    }),
    Function::new("extract_time", |args| extract(args, TIME, &mut time_part)),
    Function::new("time_part", |args| date_part(args, TIME, &mut time_part)),
    Function::new("extract_timetz", |args| extract(args, TIMETZ, &mut timetz_part)),
    Function::new("timetz_part", |args| date_part(args, TIMETZ, &mut timetz_part)),
    Function::new("extract_interval", |args| extract(args, "interval", &mut interval_part)).short(
        |args| {
            let (unit, intervals) = (constant_unit(args)?, args.reader::<Interval>(1).ok()?);
            args.short_rows(|row| interval_part(unit, intervals.value(row)).ok()??.to_short())
        },
    ),
    Function::new("interval_part", |args| date_part(args, "interval", &mut interval_part)),
];

const TIMESTAMP: &str = "timestamp without time zone";
const TIMESTAMPTZ: &str = "timestamp with time zone";
const TIME: &str = "time without time zone";
const TIMETZ: &str = "time with time zone";
const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;
const HOUR_MICROS: i64 = 60 * MINUTE_MICROS;
const DAY_SECONDS: i64 = DAY_MICROS / SECOND_MICROS;

/// A property of a time, before it becomes a number of the result type.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Part {
    /// NULL.
    Missing,
    /// Infinity; true if it is negative.
    Infinite(bool),
    /// A whole number.
    Whole(i64),
    /// Microseconds within a minute, shown as seconds.
    Second(i64),
    /// Microseconds within a minute, shown as milliseconds.
    Millisecond(i64),
    /// Microseconds, shown as seconds.
    Epoch(i128),
    /// Length of an interval, shown as seconds.
    Length(Interval),
    /// Julian day, and the microseconds since midnight as its fraction.
    Julian(i64, i64),
}

/// Result of looking for a property; `None` if the type does not have it.
type PartResult = Result<Option<Part>, Error>;

impl Part {
    fn to_numeric(self) -> Result<Option<Numeric>, Error> {
        let scaled = |value: i128, scale| Numeric::from_decimal(value, scale);
        Ok(Some(match self {
            Self::Missing => return Ok(None),
            Self::Infinite(true) => Numeric::NEGATIVE_INFINITY,
            Self::Infinite(false) => Numeric::INFINITY,
            Self::Whole(value) => scaled(value.into(), 0),
            Self::Second(micros) => scaled(micros.into(), 6),
            Self::Millisecond(micros) => scaled(micros.into(), 3),
            Self::Epoch(micros) => scaled(micros, 6),
            Self::Length(Interval { months, days, micros }) => {
                // A year counts 365.25 days here, and a month 30.
                let quarters = i64::from(months / 12) * 1461
                    + i64::from(months % 12) * 120
                    + i64::from(days) * 4;
                let whole = i128::from(quarters) * i128::from(DAY_MICROS / 4);
                scaled(whole + i128::from(micros), 6)
            }
            Self::Julian(day, micros) => {
                let day_length = scaled(DAY_MICROS.into(), 0);
                scaled(day.into(), 0).add(&scaled(micros.into(), 0).div(&day_length)?)?
            }
        }))
    }

    #[inline]
    fn to_short(self) -> Option<ShortNumeric> {
        match self {
            Self::Whole(value) => Some(value.into()),
            Self::Second(micros) => ShortNumeric::new(micros.into(), 6),
            Self::Millisecond(micros) => ShortNumeric::new(micros.into(), 3),
            Self::Epoch(micros) => ShortNumeric::new(micros, 6),
            Self::Length(Interval { months: 0, days, micros }) => {
                ShortNumeric::new(i128::from(days) * i128::from(DAY_MICROS) + i128::from(micros), 6)
            }
            _ => None,
        }
    }

    /// Returns the number as a double. The order of operations is PostgreSQL's, for the same last digits.
    #[inline]
    fn to_f64(self) -> Option<f64> {
        let second = |micros: i64| (micros / SECOND_MICROS) as f64;
        let rest = |micros: i64| (micros % SECOND_MICROS) as f64;
        Some(match self {
            Self::Missing => return None,
            Self::Infinite(true) => f64::NEG_INFINITY,
            Self::Infinite(false) => f64::INFINITY,
            Self::Whole(value) => value as f64,
            Self::Second(micros) => second(micros) + rest(micros) / 1e6,
            Self::Millisecond(micros) => second(micros) * 1000.0 + rest(micros) / 1000.0,
            Self::Epoch(micros) => {
                i64::try_from(micros).map_or_else(|_| micros as f64, |own| own as f64) / 1e6
            }
            Self::Length(Interval { months, days, micros }) => {
                let day = DAY_SECONDS as f64;
                micros as f64 / 1e6
                    + 365.25 * day * f64::from(months / 12)
                    + 30.0 * day * f64::from(months % 12)
                    + day * f64::from(days)
            }
            Self::Julian(day, micros) => {
                day as f64 + (second(micros) + rest(micros) / 1e6) / DAY_SECONDS as f64
            }
        })
    }
}

fn extract<'a, T: Value<'a>>(
    args: &'a Arguments,
    type_name: &str,
    part: &mut dyn FnMut(DateTimeUnit, T) -> PartResult,
) -> Result<ArrayRef, Error> {
    let mut find = finder(args, type_name, part)?;
    args.each_row(&mut |row| find(row)?.to_numeric())
}

fn date_part<'a, T: Value<'a>>(
    args: &'a Arguments,
    type_name: &str,
    part: &mut dyn FnMut(DateTimeUnit, T) -> PartResult,
) -> Result<ArrayRef, Error> {
    let mut find = finder(args, type_name, part)?;
    args.each_row(&mut |row| Ok(find(row)?.to_f64()))
}

fn constant_unit(args: &Arguments) -> Option<DateTimeUnit> {
    let name = args.reader::<&str>(0).ok().filter(|_| args.is_constant(0))?.value(0);
    DateTimeUnit::find(&name.to_lowercase())
}

/// Computes the epoch, or one part of the clock or the date, of finite timestamps. The date is computed only where it changes.
fn short_parts<R: ShortOutput + Copy>(
    args: &Arguments,
    zone: Zone,
    convert: impl Fn(Part) -> Option<R>,
) -> Option<ArrayRef> {
    let unit = constant_unit(args)?;
    let (times, mut zone) = (args.reader::<i64>(1).ok()?, OffsetCursor::new(zone));
    let (mut known_day, mut of_day) = (None, None);
    args.short_rows(|row| {
        let time = Some(times.value(row)).filter(|time| !is_infinite(*time))?;
        if unit == DateTimeUnit::Epoch {
            return convert(Part::Epoch(time.into()));
        }
        let local = time.saturating_add(zone.offset_at(time));
        if let Some(part) = clock_part(unit, local.rem_euclid(DAY_MICROS)) {
            return convert(part);
        }
        let day = local.div_euclid(DAY_MICROS);
        if known_day.replace(day) != Some(day) {
            of_day = day_part(unit, day).and_then(&convert);
        }
        of_day
    })
}

/// Returns a function that finds the property of a row. Its name is read again only if it changes.
fn finder<'a, T: Value<'a>>(
    args: &'a Arguments,
    type_name: &str,
    part: &mut dyn FnMut(DateTimeUnit, T) -> PartResult,
) -> Result<impl FnMut(usize) -> Result<Part, Error>, Error> {
    let names = args.reader::<&str>(0)?;
    let values = args.reader::<T>(1)?;
    let mut units = LastText::new();
    Ok(move |row| {
        let name = names.value(row);
        let unit = units.get(name, |name| {
            let name = name.to_lowercase();
            DateTimeUnit::find(&name).ok_or_else(|| unit_not_recognized(&name, type_name))
        })?;
        let found = part(*unit, values.value(row))?;
        found.ok_or_else(|| unit_not_supported(&name.to_lowercase(), type_name))
    })
}

fn timestamp_part(unit: DateTimeUnit, timestamp: i64) -> PartResult {
    Ok(match unit {
        _ if is_infinite(timestamp) => Some(part_of_infinity(unit, timestamp < 0)),
        DateTimeUnit::Epoch => Some(Part::Epoch(timestamp.into())),
        _ => local_part(unit, timestamp),
    })
}

fn instant_part(unit: DateTimeUnit, instant: i64, zone: &mut OffsetCursor) -> PartResult {
    if is_infinite(instant) {
        return Ok(Some(part_of_infinity(unit, instant < 0)));
    }
    let offset = zone.offset_at(instant);
    Ok(match unit {
        DateTimeUnit::Epoch => Some(Part::Epoch(instant.into())),
        _ => zone_part(unit, offset / SECOND_MICROS)
            .or_else(|| local_part(unit, instant.saturating_add(offset))),
    })
}

/// Returns a part of an infinite time. Those that grow with time are infinite, too; the others have no value.
fn part_of_infinity(unit: DateTimeUnit, negative: bool) -> Part {
    match unit {
        DateTimeUnit::Year
        | DateTimeUnit::Decade
        | DateTimeUnit::Century
        | DateTimeUnit::Millennium
        | DateTimeUnit::Julian
        | DateTimeUnit::IsoYear
        | DateTimeUnit::Epoch => Part::Infinite(negative),
        _ => Part::Missing,
    }
}

/// Returns a part of an offset, given in seconds east of UTC.
fn zone_part(unit: DateTimeUnit, offset: i64) -> Option<Part> {
    Some(Part::Whole(match unit {
        DateTimeUnit::Timezone => offset,
        DateTimeUnit::TimezoneHour => offset / 3600,
        DateTimeUnit::TimezoneMinute => offset / 60 % 60,
        _ => return None,
    }))
}

fn local_part(unit: DateTimeUnit, local: i64) -> Option<Part> {
    let days = local.div_euclid(DAY_MICROS);
    let time = local.rem_euclid(DAY_MICROS);
    match unit {
        DateTimeUnit::Julian => Some(Part::Julian(days + UNIX_EPOCH_JULIAN, time)),
        _ => clock_part(unit, time).or_else(|| day_part(unit, days)),
    }
}

/// Returns a part of a time of day or of an interval's time.
#[inline]
fn clock_part(unit: DateTimeUnit, time: i64) -> Option<Part> {
    Some(match unit {
        DateTimeUnit::Microsecond => Part::Whole(time % MINUTE_MICROS),
        DateTimeUnit::Millisecond => Part::Millisecond(time % MINUTE_MICROS),
        DateTimeUnit::Second => Part::Second(time % MINUTE_MICROS),
        DateTimeUnit::Minute => Part::Whole(time / MINUTE_MICROS % 60),
        DateTimeUnit::Hour => Part::Whole(time / HOUR_MICROS),
        _ => return None,
    })
}

/// Returns a part of a date.
fn day_part(unit: DateTimeUnit, days: i64) -> Option<Part> {
    let (year, month, day) = calendar::from_days(days);
    // There is no year 0, nor a century 0.
    let signed = |value: i64| if value > 0 { value } else { value - 1 };
    Some(Part::Whole(match unit {
        DateTimeUnit::Day => day.into(),
        DateTimeUnit::Week => calendar::iso_week(days).1,
        DateTimeUnit::Month => month.into(),
        DateTimeUnit::Quarter => i64::from(month - 1) / 3 + 1,
        DateTimeUnit::Year => signed(year),
        DateTimeUnit::Decade => year.div_euclid(10),
        DateTimeUnit::Century => signed((year - 1).div_euclid(100) + 1),
        DateTimeUnit::Millennium => signed((year - 1).div_euclid(1000) + 1),
        DateTimeUnit::DayOfWeek => calendar::day_of_week(days),
        DateTimeUnit::IsoDayOfWeek => calendar::iso_day_of_week(days),
        DateTimeUnit::DayOfYear => calendar::day_of_year(days),
        DateTimeUnit::IsoYear => signed(calendar::iso_week(days).0),
        _ => return None,
    }))
}

fn date_part_of(unit: DateTimeUnit, date: i32) -> PartResult {
    let days = i64::from(date);
    let part = match unit {
        DateTimeUnit::Epoch => Some(Part::Whole(days * DAY_SECONDS)),
        DateTimeUnit::Julian => Some(Part::Whole(days + UNIX_EPOCH_JULIAN)),
        _ => day_part(unit, days),
    };
    Ok(part.map(|part| match is_infinite_date(date) {
        true => part_of_infinity(unit, date < 0),
        false => part,
    }))
}

fn time_part(unit: DateTimeUnit, time: i64) -> PartResult {
    Ok(match unit {
        DateTimeUnit::Epoch => Some(Part::Epoch(time.into())),
        _ => clock_part(unit, time),
    })
}

fn timetz_part(unit: DateTimeUnit, text: &str) -> PartResult {
    let TimeTz { micros, offset } = TimeTz::parse(text)?;
    Ok(match unit {
        DateTimeUnit::Epoch => {
            let offset = i64::from(offset) * SECOND_MICROS;
            Some(Part::Epoch((micros - offset).into()))
        }
        _ => zone_part(unit, offset.into()).or_else(|| clock_part(unit, micros)),
    })
}

fn interval_part(unit: DateTimeUnit, interval: Interval) -> PartResult {
    let years = i64::from(interval.months / 12);
    let months = i64::from(interval.months % 12);
    Ok(Some(match unit {
        DateTimeUnit::Day => Part::Whole(interval.days.into()),
        DateTimeUnit::Month => Part::Whole(months),
        DateTimeUnit::Quarter => Part::Whole(months / 3 + 1),
        DateTimeUnit::Year => Part::Whole(years),
        DateTimeUnit::Decade => Part::Whole(years / 10),
        DateTimeUnit::Century => Part::Whole(years / 100),
        DateTimeUnit::Millennium => Part::Whole(years / 1000),
        DateTimeUnit::Epoch => Part::Length(interval),
        _ => return Ok(clock_part(unit, interval.micros)),
    }))
}
