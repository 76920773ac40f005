//! Intervals as PostgreSQL has them: months, days and microseconds, which are kept apart since their lengths differ.
//!
//! Comparisons count a month as 30 days and a day as 24 hours: see [`Interval::key`].

mod iso8601;
mod modifier;
mod parse;
mod scale;

use arrow::datatypes::IntervalMonthDayNano;
pub use modifier::{fit_interval, round_timestamp, round_to_precision};
pub use parse::parse_interval;

use super::{
    calendar::{self, DAY_MICROS},
    time_zone::OffsetCursor,
};
use crate::Error;

const MICRO_NANOS: i64 = 1000;
const MONTHS_OF_YEAR: i64 = 12;
/// Days of a month where its name is not known.
const MONTH_DAYS: i32 = 30;

/// An interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    /// Months, twelve for each year.
    pub months: i32,
    /// Days.
    pub days: i32,
    /// Microseconds, which may be more than a day.
    pub micros: i64,
}

impl From<IntervalMonthDayNano> for Interval {
    fn from(value: IntervalMonthDayNano) -> Self {
        Self { months: value.months, days: value.days, micros: value.nanoseconds / MICRO_NANOS }
    }
}

/// Error for a result that an interval cannot hold.
pub fn interval_out_of_range() -> Error {
    Error::of("22008", "interval out of range")
}

impl Interval {
    /// Creates an interval of days and a time.
    pub const fn of_days(days: i32, micros: i64) -> Self {
        Self { months: 0, days, micros }
    }

    /// Returns the interval in Arrow's form, which counts nanoseconds: its time is at most 292 years.
    pub fn to_arrow(self) -> Result<IntervalMonthDayNano, Error> {
        let nanos = self.micros.checked_mul(MICRO_NANOS).ok_or_else(interval_out_of_range)?;
        Ok(IntervalMonthDayNano::new(self.months, self.days, nanos))
    }

    /// Returns the length in microseconds. Intervals with the same key are equal, others are ordered by it.
    pub fn key(self) -> i128 {
        let days = i64::from(self.months) * i64::from(MONTH_DAYS) + i64::from(self.days);
        i128::from(days) * i128::from(DAY_MICROS) + i128::from(self.micros)
    }

    /// Adds an interval.
    pub fn plus(self, other: Self) -> Result<Self, Error> {
        self.combined(other, i32::checked_add, i64::checked_add)
    }

    /// Subtracts an interval.
    pub fn minus(self, other: Self) -> Result<Self, Error> {
        self.combined(other, i32::checked_sub, i64::checked_sub)
    }

    /// Returns the interval with the opposite sign.
    pub fn negated(self) -> Result<Self, Error> {
        Self::default().minus(self)
    }

    fn combined(
        self,
        other: Self,
        units: fn(i32, i32) -> Option<i32>,
        micros: fn(i64, i64) -> Option<i64>,
    ) -> Result<Self, Error> {
        let combined = || {
            Some(Self {
                months: units(self.months, other.months)?,
                days: units(self.days, other.days)?,
                micros: micros(self.micros, other.micros)?,
            })
        };
        combined().ok_or_else(interval_out_of_range)
    }

    /// Turns each 24 hours into a day, and gives both the same sign.
    pub fn justify_hours(self) -> Result<Self, Error> {
        let whole = (self.micros / DAY_MICROS) as i32;
        let days = self.days.checked_add(whole).ok_or_else(interval_out_of_range)?;
        Ok(Self { days, micros: self.micros % DAY_MICROS, ..self }.with_time_signed_as_days())
    }

    fn with_time_signed_as_days(mut self) -> Self {
        if self.days > 0 && self.micros < 0 {
            self.days -= 1;
            self.micros += DAY_MICROS;
        } else if self.days < 0 && self.micros > 0 {
            self.days += 1;
            self.micros -= DAY_MICROS;
        }
        self
    }

    /// Turns each 30 days into a month, and gives both the same sign.
    pub fn justify_days(self) -> Result<Self, Error> {
        let mut justified = self.with_whole_months()?;
        if justified.months > 0 && justified.days < 0 {
            justified.months -= 1;
            justified.days += MONTH_DAYS;
        } else if justified.months < 0 && justified.days > 0 {
            justified.months += 1;
            justified.days -= MONTH_DAYS;
        }
        Ok(justified)
    }

    fn with_whole_months(self) -> Result<Self, Error> {
        let months = self.months.checked_add(self.days / MONTH_DAYS);
        let months = months.ok_or_else(interval_out_of_range)?;
        Ok(Self { months, days: self.days % MONTH_DAYS, ..self })
    }

    /// Turns 24 hours into days and 30 days into months, and gives all parts the same sign.
    pub fn justify_interval(self) -> Result<Self, Error> {
        // Days that become months first leave room for the days of the time.
        let mut justified = self.with_whole_months()?;
        justified.days += (justified.micros / DAY_MICROS) as i32;
        justified.micros %= DAY_MICROS;
        justified = justified.with_whole_months()?;
        let rest = i64::from(justified.days) * DAY_MICROS + justified.micros;
        if justified.months > 0 && rest < 0 {
            justified.months -= 1;
            justified.days += MONTH_DAYS;
        } else if justified.months < 0 && rest > 0 {
            justified.months += 1;
            justified.days -= MONTH_DAYS;
        }
        Ok(justified.with_time_signed_as_days())
    }

    /// Adds the interval to a timestamp without time zone, given in microseconds since the Unix epoch. First the months
    /// move the date, which stays in its month, then the days, then the time.
    pub fn added_to_timestamp(self, timestamp: i64) -> Result<i64, Error> {
        if is_infinite(timestamp) {
            return Ok(timestamp);
        }
        let local = add_months(timestamp, self.months)
            .and_then(|local| add_days(local, self.days))
            .and_then(|local| local.checked_add(self.micros));
        local.ok_or_else(calendar::timestamp_out_of_range).and_then(calendar::check_timestamp)
    }

    /// Adds the interval to a moment. Months and days are those of the calendar and clocks in the zone, so that a day
    /// may have 23 or 25 hours.
    pub fn added_to_instant(self, instant: i64, zone: &mut OffsetCursor) -> Result<i64, Error> {
        if is_infinite(instant) {
            return Ok(instant);
        }
        let mut move_clock = |instant: i64, change: &dyn Fn(i64) -> Option<i64>| {
            let local = zone.to_local(instant).and_then(change);
            local.and_then(|local| zone.to_utc(local)).ok_or_else(calendar::timestamp_out_of_range)
        };
        let mut moved = instant;
        if self.months != 0 {
            moved = move_clock(moved, &|local| add_months(local, self.months))?;
        }
        if self.days != 0 {
            moved = move_clock(moved, &|local| add_days(local, self.days))?;
        }
        let moved = moved.checked_add(self.micros).ok_or_else(calendar::timestamp_out_of_range)?;
        calendar::check_timestamp(moved)
    }
}

/// Returns true for the timestamps `infinity` and `-infinity`.
const fn is_infinite(timestamp: i64) -> bool {
    matches!(timestamp, i64::MIN | i64::MAX)
}

/// Adds days to a timestamp. The days alone may exceed the range of timestamps.
fn add_days(timestamp: i64, days: i32) -> Option<i64> {
    let moved = i128::from(timestamp) + i128::from(days) * i128::from(DAY_MICROS);
    i64::try_from(moved).ok()
}

/// Adds months to a timestamp. A day that the month does not have becomes its last one.
fn add_months(timestamp: i64, months: i32) -> Option<i64> {
    if months == 0 {
        return Some(timestamp);
    }
    let (year, month, day) = calendar::from_days(timestamp.div_euclid(DAY_MICROS));
    let month = year * MONTHS_OF_YEAR + i64::from(month) - 1 + i64::from(months);
    let first = calendar::first_of_month(month);
    let last = calendar::first_of_month(month + 1) - 1;
    let days = (first + i64::from(day) - 1).min(last);
    days.checked_mul(DAY_MICROS)?.checked_add(timestamp.rem_euclid(DAY_MICROS))
}

#[cfg(test)]
mod tests;
