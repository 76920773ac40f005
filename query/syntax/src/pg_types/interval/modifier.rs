//! Modifiers of the type interval: the fields of `interval day to hour`, and the precision of `interval(3)`.

use super::Interval;
use crate::{
    Error,
    pg_types::{
        calendar,
        calendar::{DAY_MICROS, SECOND_MICROS},
    },
};

/// Precision that a modifier without one has.
const PRECISION_NONE: i32 = 0xffff;
/// Greatest number of decimals of a second.
const PRECISION_MAX: i32 = 6;
const MINUTE_MICROS: i64 = 60 * SECOND_MICROS;
const HOUR_MICROS: i64 = 60 * MINUTE_MICROS;
/// 2000-01-01. PostgreSQL counts timestamps from it, and rounds halves away from it.
const MILLENNIUM: i64 = 10_957 * DAY_MICROS;

/// Smallest unit that a modifier allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Smallest {
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
}

/// Fields of `interval day to hour`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FieldRange {
    /// Last field.
    pub(super) smallest: Smallest,
    /// True for `interval minute to second`.
    pub(super) from_minute: bool,
}

/// Bits of the fields in a modifier.
const FIELD_BITS: [(i32, Smallest); 6] = [
    (1 << 12, Smallest::Second),
    (1 << 11, Smallest::Minute),
    (1 << 10, Smallest::Hour),
    (1 << 3, Smallest::Day),
    (1 << 1, Smallest::Month),
    (1 << 2, Smallest::Year),
];
/// Bits of a modifier that allows all fields.
const ALL_FIELDS: i32 = 0x7fff;

/// Returns the fields of a modifier; `None` if it allows all.
pub(super) fn field_range(modifier: i32) -> Option<FieldRange> {
    let bits = (modifier >> 16) & ALL_FIELDS;
    if modifier < 0 || bits == ALL_FIELDS {
        return None;
    }
    let (_, smallest) = FIELD_BITS.iter().find(|(bit, _)| bits & bit != 0)?;
    Some(FieldRange { smallest: *smallest, from_minute: bits == (1 << 12 | 1 << 11) })
}

/// Cuts off units that the modifier does not allow, and rounds the seconds to its precision.
pub fn fit_interval(interval: Interval, modifier: i32) -> Result<Interval, Error> {
    if modifier < 0 {
        return Ok(interval);
    }
    let Interval { months, days, micros } = interval;
    let cut = |unit: i64| Interval { micros: micros / unit * unit, ..interval };
    let mut fitted = match field_range(modifier).map(|range| range.smallest) {
        Some(Smallest::Year) => Interval { months: months / 12 * 12, days: 0, micros: 0 },
        Some(Smallest::Month) => Interval { months, days: 0, micros: 0 },
        Some(Smallest::Day) => Interval { months, days, micros: 0 },
        Some(Smallest::Hour) => cut(HOUR_MICROS),
        Some(Smallest::Minute) => cut(MINUTE_MICROS),
        Some(Smallest::Second) | None => interval,
    };
    let precision = modifier & 0xffff;
    if precision != PRECISION_NONE {
        if precision > PRECISION_MAX {
            let message = format_args!(
                "interval({precision}) precision must be between 0 and {PRECISION_MAX}"
            );
            return Err(Error::of("22023", message));
        }
        fitted.micros = round_to_precision(fitted.micros, precision);
    }
    Ok(fitted)
}

/// Rounds microseconds to a number of decimals of a second, half away from zero.
pub fn round_to_precision(micros: i64, precision: i32) -> i64 {
    let unit = 10_i64.pow((PRECISION_MAX - precision.clamp(0, PRECISION_MAX)).unsigned_abs());
    let rest = micros % unit;
    let down = micros - rest;
    match rest.abs() * 2 >= unit {
        true if unit > 1 => down.saturating_add(unit * rest.signum()),
        _ => down,
    }
}

/// Rounds a timestamp to a number of decimals of a second.
pub fn round_timestamp(timestamp: i64, precision: i32) -> Result<i64, Error> {
    if matches!(timestamp, i64::MIN | i64::MAX) {
        return Ok(timestamp);
    }
    let rounded = round_to_precision(timestamp.saturating_sub(MILLENNIUM), precision);
    calendar::check_timestamp(rounded.saturating_add(MILLENNIUM))
}
