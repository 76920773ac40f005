//! Writes dates and timestamps in the formats of the setting `DateStyle`.

use super::{TextStyle, write_date, write_display, write_time, write_timestamp};
use crate::pg_types::{
    calendar::{self, DAY_MICROS, SECOND_MICROS},
    datetime_parse::DateOrder,
};

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

/// Output format of dates and timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateFormat {
    /// `2024-12-31 18:00:00+01`.
    Iso,
    /// `12/31/2024 18:00:00 CET`, or with the day first.
    Sql,
    /// `31.12.2024 18:00:00 CET`.
    German,
    /// `Tue Dec 31 18:00:00 2024 CET` and `12-31-2024`, or with the day first.
    Postgres,
}

impl DateFormat {
    /// Finds a format by its name in upper or lower case.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::Iso, Self::Sql, Self::German, Self::Postgres];
        all.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// Returns the name as SHOW prints it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Iso => "ISO",
            Self::Sql => "SQL",
            Self::German => "German",
            Self::Postgres => "Postgres",
        }
    }
}

/// Writes a date, given as days since the Unix epoch.
pub(crate) fn write_styled_date(days: i32, style: &TextStyle, out: &mut Vec<u8>) {
    if style.date_format == DateFormat::Iso || matches!(days, i32::MIN | i32::MAX) {
        return write_date(days, out);
    }
    write_fields(days.into(), None, style, out);
    write_era(days.into(), out);
}

/// Writes a timestamp, given as microseconds since the Unix epoch.
pub(crate) fn write_styled_timestamp(
    micros: i64,
    has_zone: bool,
    style: &TextStyle,
    out: &mut Vec<u8>,
) {
    let zone = has_zone.then_some(style.zone);
    if style.date_format == DateFormat::Iso || matches!(micros, i64::MIN | i64::MAX) {
        return write_timestamp(micros, zone, out);
    }
    let offset = zone.map_or(0, |zone| zone.offset_at(micros));
    let local = micros.saturating_add(i64::from(offset) * SECOND_MICROS);
    let days = local.div_euclid(DAY_MICROS);
    write_fields(days, Some(local.rem_euclid(DAY_MICROS)), style, out);
    if let Some(zone) = zone {
        write_display(format_args!(" {}", zone.abbreviation_at(micros)), out);
    }
    write_era(days, out);
}

/// Writes a day, and a time in it, in a format other than ISO.
#[expect(clippy::indexing_slicing, reason = "the calendar has these months and days")]
fn write_fields(days: i64, time: Option<i64>, style: &TextStyle, out: &mut Vec<u8>) {
    let (year, month, day) = calendar::from_days(days);
    let year = if year > 0 { year } else { 1 - year };
    let is_day_first =
        style.date_order == DateOrder::Dmy || style.date_format == DateFormat::German;
    if let (DateFormat::Postgres, Some(time)) = (style.date_format, time) {
        let weekday = DAYS[calendar::day_of_week(days) as usize];
        let month = MONTHS[usize::from(month) - 1];
        match is_day_first {
            true => write_display(format_args!("{weekday} {day:02} {month} "), out),
            false => write_display(format_args!("{weekday} {month} {day:02} "), out),
        }
        write_time(time, out);
        return write_display(format_args!(" {year:04}"), out);
    }
    let separator = match style.date_format {
        DateFormat::Sql => '/',
        DateFormat::German => '.',
        DateFormat::Iso | DateFormat::Postgres => '-',
    };
    let [first, second] = if is_day_first { [day, month] } else { [month, day] };
    write_display(format_args!("{first:02}{separator}{second:02}{separator}{year:04}"), out);
    if let Some(time) = time {
        out.push(b' ');
        write_time(time, out);
    }
}

fn write_era(days: i64, out: &mut Vec<u8>) {
    if days < calendar::first_of_year(1) {
        out.extend_from_slice(b" BC");
    }
}
