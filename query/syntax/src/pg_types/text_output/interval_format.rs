//! Writes intervals in the formats of the setting `IntervalStyle`.

use super::{write_display, write_fraction, write_int, write_time};
use crate::pg_types::calendar::SECOND_MICROS;

const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;

/// Output format of intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntervalFormat {
    /// `1 year -3 days +04:00:06`.
    Postgres,
    /// `@ 1 year -3 days 4 hours 6 secs`.
    Verbose,
    /// `P1Y-3DT4H6S`.
    Iso8601,
}

impl IntervalFormat {
    /// Finds a format by its name.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Postgres, Self::Verbose, Self::Iso8601].into_iter().find(|own| own.name() == name)
    }

    /// Returns the value of the setting.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Verbose => "postgres_verbose",
            Self::Iso8601 => "iso_8601",
        }
    }

    pub(super) fn write(self, months: i64, days: i64, micros: i64, out: &mut Vec<u8>) {
        let minutes = micros / MINUTE_MICROS;
        let fields =
            [months / 12, months % 12, days, minutes / 60, minutes % 60, micros % MINUTE_MICROS];
        match self {
            Self::Postgres => write_interval(months, days, micros, out),
            Self::Verbose => write_verbose(fields, out),
            Self::Iso8601 => write_iso8601(fields, out),
        }
    }
}

/// Years, months, days, hours, minutes and microseconds.
type IntervalFields = [i64; 6];

/// Writes an interval in the style `postgres`: `1 year 2 mons -3 days +04:05:06`.
pub fn write_interval(months: i64, days: i64, micros: i64, out: &mut Vec<u8>) {
    let start = out.len();
    let mut negative = false;
    for (value, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
        if value == 0 {
            continue;
        }
        if out.len() > start {
            out.push(b' ');
        }
        // A positive field after a negative one needs a plus sign.
        if negative && value > 0 {
            out.push(b'+');
        }
        negative = value < 0;
        write_int(value, out);
        out.push(b' ');
        out.extend_from_slice(unit.as_bytes());
        if value != 1 {
            out.push(b's');
        }
    }
    if micros == 0 && out.len() > start {
        return;
    }
    if out.len() > start {
        out.push(b' ');
    }
    match micros {
        ..0 => out.push(b'-'),
        _ if negative => out.push(b'+'),
        _ => {}
    }
    write_time(micros.saturating_abs(), out);
}

/// Writes the first field without a sign; `ago` negates all fields.
fn write_verbose(fields: IntervalFields, out: &mut Vec<u8>) {
    let Some(first) = fields.into_iter().find(|field| *field != 0) else {
        return out.extend_from_slice(b"@ 0");
    };
    let [whole @ .., micros] = fields.map(|field| field * first.signum());
    out.push(b'@');
    let units = whole.into_iter().zip(["year", "mon", "day", "hour", "min"]);
    for (value, unit) in units.filter(|(value, _)| *value != 0) {
        write_display(format_args!(" {value} {unit}{}", if value == 1 { "" } else { "s" }), out);
    }
    if micros != 0 {
        out.push(b' ');
        write_seconds(micros, out);
        write_display(if micros.abs() == SECOND_MICROS { " sec" } else { " secs" }, out);
    }
    if first < 0 {
        out.extend_from_slice(b" ago");
    }
}

fn write_iso8601(fields: IntervalFields, out: &mut Vec<u8>) {
    let write_units = |units: &[(i64, char)], out: &mut Vec<u8>| {
        for (value, unit) in units.iter().filter(|(value, _)| *value != 0) {
            write_display(format_args!("{value}{unit}"), out);
        }
    };
    let [years, months, days, hours, minutes, micros] = fields;
    let has_seconds = micros != 0 || fields == [0; 6];
    out.push(b'P');
    write_units(&[(years, 'Y'), (months, 'M'), (days, 'D')], out);
    if hours != 0 || minutes != 0 || has_seconds {
        out.push(b'T');
    }
    write_units(&[(hours, 'H'), (minutes, 'M')], out);
    if has_seconds {
        write_seconds(micros, out);
        out.push(b'S');
    }
}

fn write_seconds(micros: i64, out: &mut Vec<u8>) {
    if micros < 0 {
        out.push(b'-');
    }
    write_int(micros.abs() / SECOND_MICROS, out);
    write_fraction(micros.abs() % SECOND_MICROS, out);
}
