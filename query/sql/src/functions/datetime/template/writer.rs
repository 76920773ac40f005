//! Writes a time by a template.

use std::fmt::{self, Write};

use super::{
    names::{DAYS, MONTHS, ROMAN_MONTHS},
    pattern::{Field, LetterCase, Node, Pattern, Template},
};
use crate::pg_types::{
    calendar::{self, DAY_MICROS, SECOND_MICROS, UNIX_EPOCH_JULIAN},
    interval::Interval,
};

/// Width of the names of months and days.
const NAME_WIDTH: usize = 9;

/// Parts of a time for a template. Those of an interval may be negative.
#[derive(Clone, Debug)]
pub(super) struct ShownTime {
    interval: bool,
    /// 0 for 1 BC.
    year: i64,
    month: i64,
    day: i64,
    /// Days since the Unix epoch.
    days: i64,
    day_of_year: i64,
    /// Microseconds since midnight.
    micros: i64,
    /// Seconds east of UTC.
    offset: i64,
    zone: String,
}

impl ShownTime {
    /// Takes a local time apart. The name of the zone is empty without one.
    pub(super) fn of_local(local: i64, offset: i64, zone: impl FnOnce() -> String) -> Self {
        let days = local.div_euclid(DAY_MICROS);
        let (year, month, day) = calendar::from_days(days);
        Self {
            interval: false,
            year,
            month: month.into(),
            day: day.into(),
            days,
            day_of_year: days - calendar::first_of_year(year) + 1,
            micros: local.rem_euclid(DAY_MICROS),
            offset,
            zone: zone(),
        }
    }

    /// Takes an interval apart. Patterns for dates show the date with the numbers of the interval.
    pub(super) fn of_interval(interval: Interval) -> Self {
        let months = i64::from(interval.months);
        let day = i64::from(interval.days);
        Self {
            interval: true,
            year: months / 12,
            month: months % 12,
            day,
            days: calendar::first_of_month(months - 1) + day - 1,
            day_of_year: months * 30 + day,
            micros: interval.micros,
            offset: 0,
            zone: String::new(),
        }
    }

    /// Returns the year as it is counted: without a year 0.
    fn signed_year(&self, year: i64) -> i64 {
        if self.interval || year > 0 { year } else { 1 - year }
    }

    fn hour(&self) -> i64 {
        self.micros / (3600 * SECOND_MICROS)
    }
}

/// A time with the template by which it is written.
#[derive(Debug)]
pub(super) struct Shown<'a> {
    pub(super) template: &'a Template,
    pub(super) time: ShownTime,
}

impl Template {
    /// Returns the length of the periods of local time within which it gives one text for one offset, in microseconds.
    pub(super) fn unit_micros(&self) -> i64 {
        let units = self.nodes.iter().map(|node| {
            let Node::Field(field) = node else { return DAY_MICROS };
            match field.pattern {
                Pattern::Half(_) | Pattern::Hour12 | Pattern::Hour24 => 3600 * SECOND_MICROS,
                Pattern::Minute => 60 * SECOND_MICROS,
                Pattern::Second | Pattern::SecondOfDay | Pattern::ZoneName => SECOND_MICROS,
                Pattern::Fraction(_) | Pattern::Millisecond | Pattern::Microsecond => 1,
                _ => DAY_MICROS,
            }
        });
        units.min().unwrap_or(DAY_MICROS)
    }
}

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.template.nodes.iter().try_for_each(|node| match node {
            Node::Field(field) => write_field(f, field, &self.time),
            Node::Text(letter) | Node::Separator(letter) | Node::Space(letter) => {
                f.write_char(*letter)
            }
        })
    }
}

fn write_field(f: &mut fmt::Formatter<'_>, field: &Field, time: &ShownTime) -> fmt::Result {
    match field.pattern {
        Pattern::Half(_) => {
            let afternoon = time.hour() % 24 >= 12;
            write_name(f, field, pair(field, afternoon, ["am", "pm"], ["a.m.", "p.m."]))
        }
        Pattern::Era(_) => {
            let before = time.year <= 0;
            write_name(f, field, pair(field, before, ["ad", "bc"], ["a.d.", "b.c."]))
        }
        Pattern::MonthName => write_name(f, field, name_at(&MONTHS, time.month - 1)),
        Pattern::DayName => write_name(f, field, name_at(&DAYS, calendar::day_of_week(time.days))),
        Pattern::ShortMonthName => {
            write_name(f, field, name_at(&MONTHS, time.month - 1).get(..3).unwrap_or_default())
        }
        Pattern::ShortDayName => {
            let day = name_at(&DAYS, calendar::day_of_week(time.days));
            write_name(f, field, day.get(..3).unwrap_or_default())
        }
        Pattern::RomanMonth => write_roman_month(f, field, time),
        Pattern::ZoneName => write_name(f, field, &time.zone),
        Pattern::ZoneHour => write!(f, "{}{:02}", sign(time.offset), time.offset.abs() / 3600),
        Pattern::ZoneMinute => write!(f, "{:02}", time.offset.abs() / 60 % 60),
        Pattern::ZoneOffset => {
            let width = if field.unpadded { 0 } else { 2 };
            write!(f, "{}{:0width$}", sign(time.offset), time.offset.abs() / 3600)?;
            match time.offset.abs() / 60 % 60 {
                0 if time.offset % 3600 == 0 => Ok(()),
                minutes => write!(f, ":{minutes:02}"),
            }
        }
        Pattern::Exact => Ok(()),
        Pattern::Quarter if time.month == 0 => Ok(()),
        _ => write_number(f, field, time),
    }
}

const fn sign(offset: i64) -> char {
    if offset < 0 { '-' } else { '+' }
}

fn name_at(names: &[&'static str], at: i64) -> &'static str {
    usize::try_from(at).ok().and_then(|at| names.get(at)).copied().unwrap_or_default()
}

/// Returns the second or the first of two names, with points if the pattern has them.
fn pair(
    field: &Field,
    second: bool,
    plain: [&'static str; 2],
    dotted: [&'static str; 2],
) -> &'static str {
    let [first_name, second_name] = if field.name.contains('.') { dotted } else { plain };
    if second { second_name } else { first_name }
}

/// Writes a name in the letters of its pattern. Names of months and days are padded.
fn write_name(f: &mut fmt::Formatter<'_>, field: &Field, name: &str) -> fmt::Result {
    let full = matches!(field.pattern, Pattern::MonthName | Pattern::DayName);
    let width = if full && !field.unpadded && !field.localized { NAME_WIDTH } else { 0 };
    let letters = field.letter_case();
    for (at, letter) in name.chars().enumerate() {
        let upper = letters == LetterCase::Upper || (letters == LetterCase::Capitalized && at == 0);
        f.write_char(match upper {
            true => letter.to_ascii_uppercase(),
            false => letter.to_ascii_lowercase(),
        })?;
    }
    (name.len()..width).try_for_each(|_| f.write_char(' '))
}

/// Writes a month in Roman numerals. Whole years of an interval are month XII, and negative months count from the end.
fn write_roman_month(f: &mut fmt::Formatter<'_>, field: &Field, time: &ShownTime) -> fmt::Result {
    let at = match time.month {
        0 if time.year == 0 => return Ok(()),
        0 if time.year > 0 => 11,
        0 => 0,
        month @ ..0 => 12 + month,
        month => month - 1,
    };
    let name = name_at(&ROMAN_MONTHS, at);
    let lower = name.to_ascii_lowercase();
    let name = if field.letter_case() == LetterCase::Lower { lower.as_str() } else { name };
    let width = if field.unpadded { 0 } else { 4 };
    write!(f, "{name:<width$}")
}

/// Writes a number, padded with zeros to the width of its pattern.
fn write_number(f: &mut fmt::Formatter<'_>, field: &Field, time: &ShownTime) -> fmt::Result {
    let second = time.micros / SECOND_MICROS;
    let part = time.micros % SECOND_MICROS;
    let iso_year = || time.signed_year(calendar::iso_week(time.days).0);
    let year = time.signed_year(time.year);
    let fraction = |digits: u8| part / 10_i64.pow(6_u32.saturating_sub(digits.into()));
    let (value, width) = match field.pattern {
        Pattern::Hour12 => (if time.hour() % 12 == 0 { 12 } else { time.hour() % 12 }, 2),
        Pattern::Hour24 => (time.hour(), 2),
        Pattern::Minute => (second / 60 % 60, 2),
        Pattern::Second => (second % 60, 2),
        Pattern::SecondOfDay => (second, 0),
        Pattern::Millisecond => (fraction(3), 3),
        Pattern::Microsecond => (part, 6),
        Pattern::Fraction(digits) => (fraction(digits), digits.into()),
        Pattern::Month => (time.month, 2),
        Pattern::Day => (time.day, 2),
        Pattern::DayOfYear => (time.day_of_year, 3),
        Pattern::IsoDayOfYear => {
            let first = calendar::monday_of_iso_week(calendar::iso_week(time.days).0, 1);
            (time.days - first + 1, 3)
        }
        Pattern::DayOfWeek => (calendar::day_of_week(time.days) + 1, 0),
        Pattern::IsoDayOfWeek => (calendar::iso_day_of_week(time.days), 0),
        Pattern::Week => ((time.day_of_year - 1) / 7 + 1, 2),
        Pattern::IsoWeek => (calendar::iso_week(time.days).1, 2),
        Pattern::WeekOfMonth => ((time.day - 1) / 7 + 1, 0),
        Pattern::Quarter => ((time.month - 1) / 3 + 1, 0),
        Pattern::Century => (century(time), 2),
        Pattern::JulianDay => (time.days + UNIX_EPOCH_JULIAN, 0),
        Pattern::YearWithComma => {
            write!(f, "{},{:03}", year / 1000, year % 1000)?;
            return write_ordinal(f, field, year);
        }
        Pattern::Year(digits) => (last_digits(year, digits), digits.into()),
        Pattern::IsoYear(digits) => (last_digits(iso_year(), digits), digits.into()),
        _ => return Ok(()),
    };
    let width = match field.pattern {
        Pattern::Fraction(_) | Pattern::Millisecond | Pattern::Microsecond => width,
        _ if field.unpadded => 0,
        // A minus sign has a place of its own where intervals usually have one.
        Pattern::Hour12
        | Pattern::Hour24
        | Pattern::Minute
        | Pattern::Second
        | Pattern::Month
        | Pattern::Century
            if value < 0 =>
        {
            width + 1
        }
        Pattern::Year(2..) | Pattern::IsoYear(2..) if year < 0 => width + 1,
        _ => width,
    };
    write!(f, "{value:0width$}")?;
    write_ordinal(f, field, value)
}

const fn last_digits(year: i64, digits: u8) -> i64 {
    match digits {
        4.. => year,
        _ => year % 10_i64.pow(digits as u32),
    }
}

fn century(time: &ShownTime) -> i64 {
    match time.year {
        year if time.interval => year / 100,
        year @ 1.. => (year - 1) / 100 + 1,
        year => year / 100 - 1,
    }
}

/// Writes `st`, `nd`, `rd` or `th` if the pattern asks for an ordinal number.
fn write_ordinal(f: &mut fmt::Formatter<'_>, field: &Field, value: i64) -> fmt::Result {
    let Some(letters) = field.ordinal else { return Ok(()) };
    let ending = match (value.abs() / 10 % 10, value.abs() % 10) {
        (1, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    match letters {
        LetterCase::Upper => f.write_str(&ending.to_ascii_uppercase()),
        _ => f.write_str(ending),
    }
}
