//! Settings of a session that decide how values are read from text and written as text.

use std::{fmt, str::FromStr};

use super::{
    datetime_parse::DateOrder,
    text_output::{DateFormat, IntervalFormat},
    time_zone::Zone,
};
use crate::Error;

/// Settings that affect the text of values.
///
/// Plans carry them as one constant: the zone, followed by what differs from the defaults, as in `Europe/Berlin;DMY;escape`.
/// So data nodes and the keys of caches get all of them together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextStyle {
    /// Setting `timezone`.
    pub zone: Zone,
    /// Order of the setting `DateStyle`.
    pub date_order: DateOrder,
    /// Output format of the setting `DateStyle`.
    pub date_format: DateFormat,
    /// Setting `IntervalStyle`.
    pub interval_format: IntervalFormat,
    /// Setting `bytea_output`: true for `escape`, false for `hex`.
    pub bytea_escape: bool,
}

impl TextStyle {
    /// Returns the name of the zone in the text of a style.
    pub fn zone_name_in(text: &str) -> &str {
        text.split_once(';').map_or(text, |(zone, _)| zone)
    }
}

impl Default for TextStyle {
    fn default() -> Self {
        Zone::UTC.into()
    }
}

impl From<Zone> for TextStyle {
    fn from(zone: Zone) -> Self {
        Self {
            zone,
            date_order: DateOrder::default(),
            date_format: DateFormat::Iso,
            interval_format: IntervalFormat::Postgres,
            bytea_escape: false,
        }
    }
}

impl fmt::Display for TextStyle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { zone, date_order, date_format, interval_format, bytea_escape } = *self;
        zone.fmt(f)?;
        if date_order != DateOrder::default() {
            write!(f, ";{}", date_order.name())?;
        }
        if date_format != DateFormat::Iso {
            write!(f, ";{}", date_format.name())?;
        }
        if interval_format != IntervalFormat::Postgres {
            write!(f, ";{}", interval_format.name())?;
        }
        f.write_str(if bytea_escape { ";escape" } else { "" })
    }
}

impl FromStr for TextStyle {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let unknown = || Error::of("22023", format_args!("time zone \"{text}\" not recognized"));
        let mut parts = text.split(';');
        let mut style = Self::from(parts.next().and_then(Zone::parse).ok_or_else(unknown)?);
        for part in parts {
            if part == "escape" {
                style.bytea_escape = true;
            } else if let Some(format) = DateFormat::parse(part) {
                style.date_format = format;
            } else if let Some(format) = IntervalFormat::parse(part) {
                style.interval_format = format;
            } else {
                style.date_order = DateOrder::parse(part).ok_or_else(unknown)?;
            }
        }
        Ok(style)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_style_is_read_from_its_text() {
        for text in [
            "UTC",
            "UTC;Postgres;iso_8601",
            "+05:30;YMD",
            "UTC+20;escape",
            "Europe/Berlin;DMY;escape",
        ] {
            let style: TextStyle = text.parse().unwrap();
            assert_eq!(style.to_string().parse(), Ok(style), "{text}");
        }
        assert!("UTC;x".parse::<TextStyle>().is_err());
    }
}
