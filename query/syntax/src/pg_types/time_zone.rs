//! Time zones: names of the IANA database, abbreviations, and fixed offsets.

mod abbreviations;
mod named_zone;
mod offset_cursor;
mod setting;
mod zone_database;

use std::fmt;

pub use named_zone::{NamedZone, OffsetSpan};
pub use offset_cursor::OffsetCursor;
pub use zone_database::{ZoneDatabase, ZoneState};

use super::calendar::{DAY_MICROS, SECOND_MICROS};
use crate::Error;

/// Maximum offset from UTC that PostgreSQL accepts in a value, in hours.
const OFFSET_HOURS_MAX: i32 = 15;
/// Maximum offset in the name of a zone such as `UTC+3`, in hours.
const NAMED_HOURS_MAX: i32 = 167;

/// A time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Zone {
    /// Seconds east of UTC.
    Fixed(i32),
    /// A zone of the IANA database.
    Named(&'static NamedZone),
    /// An abbreviation whose offset has changed over time, with the zone that tells it.
    Abbreviated(&'static NamedZone, &'static str),
}

impl Zone {
    /// UTC.
    pub const UTC: Self = Self::Fixed(0);

    /// Finds a zone by its name in upper or lower case, or by an offset east of UTC such as `+05:30`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if ["utc", "gmt", "z", "zulu", "etc/utc"].iter().any(|name| text.eq_ignore_ascii_case(name))
        {
            return Some(Self::UTC);
        }
        match parse_offset(text) {
            Ok(seconds) => Some(Self::Fixed(seconds)),
            Err(_) => Self::named(text),
        }
    }

    /// Finds a zone by its full name or by PostgreSQL's form of POSIX: `UTC+3` is three hours **west** of UTC.
    pub fn named(text: &str) -> Option<Self> {
        match NamedZone::find(text) {
            Some(zone) => Some(Self::Named(zone)),
            None => parse_posix(text).map(Self::Fixed),
        }
    }

    /// Finds the zone of an abbreviation such as `CEST`.
    pub fn abbreviated(text: &str) -> Option<Self> {
        let name = text.to_ascii_lowercase();
        if let Ok(at) = abbreviations::FIXED.binary_search_by_key(&name.as_str(), |entry| entry.0) {
            return abbreviations::FIXED.get(at).map(|(_, seconds)| Self::Fixed(*seconds));
        }
        let at =
            abbreviations::MOVING.binary_search_by_key(&name.as_str(), |entry| entry.0).ok()?;
        let (name, zone) = abbreviations::MOVING.get(at)?;
        NamedZone::find(zone).map(|zone| Self::Abbreviated(zone, name))
    }

    /// Finds the zone of AT TIME ZONE: an abbreviation or a name.
    pub fn find(text: &str) -> Result<Self, Error> {
        Self::abbreviated(text)
            .or_else(|| Self::named(text))
            .ok_or_else(|| Error::of("22023", format_args!("time zone \"{text}\" not recognized")))
    }

    /// Returns the offset at a moment, in seconds east of UTC. The moment is in microseconds since the Unix epoch.
    pub fn offset_at(self, instant: i64) -> i32 {
        (self.span_at(instant).offset / SECOND_MICROS) as i32
    }

    /// Returns the offset at a moment and the time in which it is valid.
    fn span_at(self, instant: i64) -> OffsetSpan {
        let always = |offset| OffsetSpan { start: i64::MIN, end: i64::MAX, offset };
        match self {
            Self::Fixed(seconds) => always(i64::from(seconds) * SECOND_MICROS),
            Self::Named(zone) => zone.span_at(instant),
            Self::Abbreviated(zone, name) => match zone.offset_of(name, instant) {
                Some(offset) => OffsetSpan { start: instant, end: instant, offset },
                None => zone.span_at(instant),
            },
        }
    }

    /// Returns true if the offset never changes.
    pub fn is_fixed(self) -> bool {
        let span = self.span_at(0);
        (span.start, span.end) == (i64::MIN, i64::MAX)
    }

    /// Converts a moment to local time, both in microseconds since the Unix epoch.
    pub fn to_local(self, instant: i64) -> Option<i64> {
        instant.checked_add(self.span_at(instant).offset)
    }

    /// Converts local time to UTC, both in microseconds since the Unix epoch.
    ///
    /// If clocks show this time twice, the later moment counts, as in PostgreSQL. If they skip it, the offset before
    /// the gap applies.
    pub fn to_utc(self, local: i64) -> Option<i64> {
        if let Self::Abbreviated(zone, name) = self {
            let near = Self::Named(zone).to_utc(local)?;
            let offset = zone.offset_of(name, near);
            return offset.map_or(Some(near), |offset| local.checked_sub(offset));
        }
        // Offsets are less than a day, and changes of clocks are days apart.
        let before = self.span_at(local.saturating_sub(DAY_MICROS));
        let early = local.checked_sub(before.offset)?;
        if before.end == i64::MAX || early.saturating_add(DAY_MICROS) < before.end {
            return Some(early);
        }
        let late = local.checked_sub(self.span_at(before.end).offset)?;
        let is_before = early < before.end && late < before.end;
        let is_after = early > before.end && late >= before.end;
        Some(if is_before || (!is_after && early > late) { early } else { late })
    }

    /// Returns the abbreviation of the zone at a moment, such as `CEST`.
    pub fn abbreviation_at(self, instant: i64) -> String {
        match self {
            Self::Fixed(0) => "UTC".to_owned(),
            Self::Fixed(seconds) => offset_text(seconds),
            Self::Named(zone) => zone.abbreviation_at(instant),
            Self::Abbreviated(_, name) => name.to_ascii_uppercase(),
        }
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(0) => f.write_str("UTC"),
            Self::Fixed(seconds) => {
                // Only the form of POSIX, which counts west, can name such a large offset.
                let is_posix = seconds.abs() / 3600 > OFFSET_HOURS_MAX;
                let sign = if (*seconds < 0) == is_posix { '+' } else { '-' };
                let seconds = seconds.abs();
                write!(f, "{sign}{:02}:{:02}", seconds / 3600, seconds / 60 % 60)
            }
            Self::Named(zone) => f.write_str(zone.name()),
            Self::Abbreviated(_, name) => f.write_str(name),
        }
    }
}

/// Returns an offset as `+05` or `+05:30`.
fn offset_text(seconds: i32) -> String {
    let sign = if seconds < 0 { '-' } else { '+' };
    let (hours, minutes) = (seconds.abs() / 3600, seconds.abs() / 60 % 60);
    match minutes {
        0 => format!("{sign}{hours:02}"),
        _ => format!("{sign}{hours:02}:{minutes:02}"),
    }
}

/// Reason why a text is not an offset from UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetFault {
    /// It has another form.
    Syntax,
    /// It is too large.
    Range,
}

/// Parses an offset such as `+05`, `+05:30`, `+0530` or `-04:56:02` to seconds east of UTC. The whole text must match.
pub fn parse_offset(text: &str) -> Result<i32, OffsetFault> {
    match text.strip_prefix('-') {
        Some(digits) => parse_digits(digits).map(|seconds| -seconds),
        None => parse_digits(text.strip_prefix('+').ok_or(OffsetFault::Syntax)?),
    }
}

/// Parses an offset without its sign to seconds.
pub(super) fn parse_digits(digits: &str) -> Result<i32, OffsetFault> {
    if !digits.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(OffsetFault::Syntax);
    }
    let (first, mut rest) = leading_number(digits)?;
    let mut fields = [first, 0, 0];
    if rest.is_empty() && digits.len() > 2 {
        fields = [first / 100, first % 100, 0];
    }
    for field in fields.iter_mut().skip(1) {
        let Some(after) = rest.strip_prefix(':') else { break };
        (*field, rest) = leading_number(after)?;
    }
    let [hours, minutes, seconds] = fields;
    if hours > OFFSET_HOURS_MAX || minutes > 59 || seconds > 59 {
        return Err(OffsetFault::Range);
    }
    let total = (hours * 60 + minutes) * 60 + seconds;
    if rest.is_empty() { Ok(total) } else { Err(OffsetFault::Syntax) }
}

/// Reads the digits at the start of a text, which may be none. Returns their value and the rest.
fn leading_number(text: &str) -> Result<(i32, &str), OffsetFault> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    match digits {
        "" => Ok((0, rest)),
        _ => digits.parse().map(|value| (value, rest)).map_err(|_| OffsetFault::Range),
    }
}

/// Adds hours, minutes and seconds.
fn parse_clock<'a>(mut fields: impl Iterator<Item = &'a str>) -> Option<i32> {
    let mut number = |max: i32| match fields.next() {
        None => Some(0),
        Some(field) => {
            let right = (1..=3).contains(&field.len()) && field.bytes().all(|b| b.is_ascii_digit());
            field.parse().ok().filter(|value| right && *value <= max)
        }
    };
    let seconds = number(NAMED_HOURS_MAX)? * 3600 + number(59)? * 60 + number(59)?;
    fields.next().is_none().then_some(seconds)
}

/// Parses a zone without summer time in the form of POSIX: an abbreviation, which may be missing, and the time that is
/// to be added for UTC.
fn parse_posix(text: &str) -> Option<i32> {
    let offset = match text.strip_prefix('<') {
        Some(rest) => rest.split_once('>')?.1,
        // The abbreviation may have all other characters.
        None => text.trim_start_matches(|c: char| !c.is_ascii_digit() && !"+-,".contains(c)),
    };
    let (sign, clock) = match offset.strip_prefix('-') {
        Some(clock) => (1, clock),
        None => (-1, offset.strip_prefix('+').unwrap_or(offset)),
    };
    if clock.is_empty() {
        return None;
    }
    parse_clock(clock.split(':')).map(|seconds| sign * seconds)
}

#[cfg(test)]
mod tests;
