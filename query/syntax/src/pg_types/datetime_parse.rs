//! Reads dates, times and timestamps as PostgreSQL does: `2024-01-05`, `Jan 5, 2024`,
//! `1/5/2024`, `20240105T040506`, `January 8, 99 BC`, `J2451187`, with zones by offset, name or abbreviation, and words
//! such as `now`, `today` and `infinity`.

mod decoder;
mod field;
mod reader;
mod unit;
mod word;

use std::time::{SystemTime, UNIX_EPOCH};

use arrow::datatypes::DataType;
pub(super) use field::{Field, FieldKind, split_fields};
use reader::{Written, read_date_time, read_time};
pub use unit::DateTimeUnit;
pub(super) use word::is_word;

use super::{
    calendar::{DATE_END, DATE_MIN, DAY_MICROS, SECOND_MICROS, TIMESTAMP_END, TIMESTAMP_MIN},
    fast_parse,
    text_output::TextStyle,
    time_zone::Zone,
};
use crate::Error;

/// Reason why a text is not a valid date or time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Invalid syntax.
    Syntax,
    /// A field is out of range.
    Field,
    /// Month or day is out of range, perhaps since the order of the fields is another one.
    FieldOrder,
    /// The offset from UTC is out of range.
    Offset,
    /// The value is beyond the range of the type.
    Range,
    /// Unknown time zone.
    Zone(String),
}

impl Fault {
    /// Returns PostgreSQL's error for a text that is no value of this type.
    pub fn error(self, text: &str, data_type: &DataType) -> Error {
        let name = match data_type {
            DataType::Timestamp(_, Some(_)) => "timestamp with time zone",
            DataType::Timestamp(_, None) => "timestamp",
            DataType::Time64(_) => "time",
            DataType::Utf8 => "time with time zone",
            _ => "date",
        };
        let field = || format!("date/time field value out of range: \"{text}\"");
        match self {
            Self::Syntax => {
                Error::of("22007", format_args!("invalid input syntax for type {name}: \"{text}\""))
            }
            Self::Field => Error::of("22008", field()),
            Self::FieldOrder => Error::of("22008", field())
                .with_hint("Perhaps you need a different \"datestyle\" setting."),
            Self::Offset => {
                let message = format_args!("time zone displacement out of range: \"{text}\"");
                Error::of("22009", message)
            }
            Self::Range => {
                let value = if name == "date" { name } else { "timestamp" };
                Error::of("22008", format_args!("{value} out of range: \"{text}\""))
            }
            Self::Zone(zone) => {
                Error::of("22023", format_args!("time zone \"{zone}\" not recognized"))
            }
        }
    }
}

/// Order in which the numbers of a date such as `01/02/03` are read. A first number of three or more digits is always the year.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum DateOrder {
    /// Month, day, year.
    #[default]
    Mdy,
    /// Day, month, year.
    Dmy,
    /// Year, month, day.
    Ymd,
}

impl DateOrder {
    /// Finds the order for a word of `DateStyle` in upper case.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "MDY" | "US" | "NONEURO" | "NONEUROPEAN" => Some(Self::Mdy),
            "DMY" | "EURO" | "EUROPEAN" => Some(Self::Dmy),
            "YMD" => Some(Self::Ymd),
            _ => None,
        }
    }

    /// Returns the word that SHOW prints.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Mdy => "MDY",
            Self::Dmy => "DMY",
            Self::Ymd => "YMD",
        }
    }
}

/// Time zone and date order of a session, and the moment that `now` stands for.
#[derive(Clone, Copy, Debug)]
pub struct SessionTime {
    /// Time zone.
    pub zone: Zone,
    /// Order of the fields of a date.
    pub date_order: DateOrder,
    /// Start of the transaction in microseconds since the Unix epoch; `None` for the time at which a text is read.
    pub now: Option<i64>,
}

impl From<Zone> for SessionTime {
    fn from(zone: Zone) -> Self {
        TextStyle::from(zone).into()
    }
}

impl From<TextStyle> for SessionTime {
    fn from(style: TextStyle) -> Self {
        Self { zone: style.zone, date_order: style.date_order, now: None }
    }
}

impl SessionTime {
    /// Returns the offset of the zone in seconds, and the local time.
    fn local_now(self) -> (i32, i64) {
        let now = self.now.unwrap_or_else(|| {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
        });
        let offset = self.zone.offset_at(now);
        (offset, now.saturating_add(i64::from(offset) * SECOND_MICROS))
    }
}

/// Parses a `timestamptz`; a text without a zone is in that of the session.
pub fn parse_timestamptz(text: &str, session: impl Into<SessionTime>) -> Result<i64, Fault> {
    let session = session.into();
    if let Some((micros, zoned)) = fast_parse::moment(text) {
        return if zoned { Ok(micros) } else { session.zone.to_utc(micros).ok_or(Fault::Range) };
    }
    parse_any_timestamptz(text, session)
}

/// [`parse_timestamptz`] without the fast path.
fn parse_any_timestamptz(text: &str, session: SessionTime) -> Result<i64, Fault> {
    let (local, zone) = match read_date_time(text, session)? {
        Written::Infinity(negative) => return Ok(infinity(negative)),
        Written::Epoch => return Ok(0),
        Written::At(days, micros, zone) => (local_micros(days, micros)?, zone),
    };
    in_range(zone.unwrap_or(session.zone).to_utc(local).ok_or(Fault::Range)?)
}

/// Parses a `timestamp`; a zone in the text is ignored.
pub fn parse_timestamp(text: &str, session: impl Into<SessionTime>) -> Result<i64, Fault> {
    if let Some((micros, _)) = fast_parse::moment(text) {
        return Ok(micros);
    }
    parse_any_timestamp(text, session.into())
}

/// [`parse_timestamp`] without the fast path.
fn parse_any_timestamp(text: &str, session: SessionTime) -> Result<i64, Fault> {
    match read_date_time(text, session)? {
        Written::Infinity(negative) => Ok(infinity(negative)),
        Written::Epoch => Ok(0),
        Written::At(days, micros, _) => local_micros(days, micros).and_then(in_range),
    }
}

/// Parses a `date`; a time in the text is ignored.
pub fn parse_date(text: &str, session: impl Into<SessionTime>) -> Result<i32, Fault> {
    if let Some(days) = fast_parse::day(text) {
        return Ok(days);
    }
    let days = match read_date_time(text, session.into())? {
        Written::Infinity(true) => return Ok(i32::MIN),
        Written::Infinity(false) => return Ok(i32::MAX),
        Written::Epoch => return Ok(0),
        Written::At(days, ..) => i32::try_from(days).map_err(|_| Fault::Range)?,
    };
    if (DATE_MIN..DATE_END).contains(&days) { Ok(days) } else { Err(Fault::Range) }
}

/// Parses a `time` to microseconds since midnight; a zone in the text is ignored.
pub fn parse_time(text: &str, session: impl Into<SessionTime>) -> Result<i64, Fault> {
    parse_timetz(text, session).map(|(micros, _)| micros)
}

/// Parses a `timetz` to microseconds since midnight and the offset from UTC in seconds. Without a zone, it is in that
/// of the session, on the day in the text or today.
pub fn parse_timetz(text: &str, session: impl Into<SessionTime>) -> Result<(i64, i32), Fault> {
    let session = session.into();
    let written = read_time(text, session)?;
    let offset = match (written.zone, written.days) {
        (Some(zone), _) if zone.is_fixed() => zone.offset_at(0),
        // The offset depends on the day. Abbreviations mean their present offset.
        (Some(Zone::Named(_)), None) => return Err(Fault::Syntax),
        (zone, days) => {
            let days = days.unwrap_or_else(|| session.local_now().1.div_euclid(DAY_MICROS));
            let local = local_micros(days, written.micros)?;
            let zone = zone.unwrap_or(session.zone);
            let instant = zone.to_utc(local).ok_or(Fault::Range)?;
            ((local - instant) / SECOND_MICROS) as i32
        }
    };
    Ok((written.micros, offset))
}

const fn infinity(negative: bool) -> i64 {
    if negative { i64::MIN } else { i64::MAX }
}

/// Returns the moment if it is within the range of PostgreSQL's timestamps.
pub fn in_range(micros: i64) -> Result<i64, Fault> {
    if (TIMESTAMP_MIN..TIMESTAMP_END).contains(&micros) { Ok(micros) } else { Err(Fault::Range) }
}

fn local_micros(days: i64, micros: i64) -> Result<i64, Fault> {
    days.checked_mul(DAY_MICROS).and_then(|days| days.checked_add(micros)).ok_or(Fault::Range)
}

#[cfg(test)]
mod tests;
