//! Values of the setting `timezone`. As in PostgreSQL, a number such as `-2` counts hours east of UTC, but `-02:00` has the
//! form of POSIX and counts west.

use super::{NAMED_HOURS_MAX, Zone, offset_text, parse_offset, parse_posix};

impl Zone {
    /// Finds the zone for a value of the setting.
    pub fn of_setting(text: &str) -> Option<Self> {
        match parse_hours(text) {
            Some(seconds) => Some(Self::Fixed(seconds)),
            None if text.contains(':') => Self::named(text),
            None => Self::parse(text),
        }
    }

    /// Returns a value of the setting as SHOW prints it; `None` if it names no zone.
    pub fn canonical_setting(text: &str) -> Option<String> {
        let text = text.trim();
        Some(match Self::of_setting(text)? {
            Self::Fixed(seconds) if parse_hours(text).is_some() => {
                Self::setting_for_offset(seconds)
            }
            Self::Fixed(_) if parse_posix(text).is_some() => text.to_ascii_uppercase(),
            zone => zone.to_string(),
        })
    }

    /// Returns the value of the setting for an offset in seconds east of UTC, such as `<+02>-02`.
    pub fn setting_for_offset(seconds: i32) -> String {
        match seconds {
            0 => "<+00>-00".to_owned(),
            _ => format!("<{}>{}", offset_text(seconds), offset_text(-seconds)),
        }
    }
}

/// Converts `5.5` or `+0530` to seconds.
fn parse_hours(text: &str) -> Option<i32> {
    let hours: f64 = text.parse().ok()?;
    let is_in_range = hours.abs() <= f64::from(NAMED_HOURS_MAX);
    parse_offset(text).ok().or_else(|| is_in_range.then(|| (hours * 60.0).round() as i32 * 60))
}
