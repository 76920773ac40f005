//! Intervals of policies, and their arithmetic in UTC.

use std::fmt;

use hypertide_proto::{
    calendar::{first_of_month, from_days},
    time::DAY_MICROS,
};
use serde::{Deserialize, Serialize};

/// An interval as in SQL. Months and days have no fixed length in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Span {
    /// Months.
    pub months: i32,
    /// Days.
    pub days: i32,
    /// Microseconds; in an age of rows with integer time, the units of that column.
    pub micros: i64,
}

impl Span {
    /// Creates an age of rows with integer time.
    #[must_use]
    pub const fn of_units(units: i64) -> Self {
        Self { months: 0, days: 0, micros: units }
    }

    /// Returns the length in microseconds by which SQL compares intervals: a month has 30 days.
    #[must_use]
    pub fn nominal_micros(self) -> i128 {
        (i128::from(self.months) * 30 + i128::from(self.days)) * i128::from(DAY_MICROS)
            + i128::from(self.micros)
    }

    /// Subtracts the interval from a time in microseconds since the Unix epoch. Months are calendar months; a day that
    /// the target month lacks becomes its last day.
    #[must_use]
    pub fn before(self, micros: i64) -> i64 {
        let (day, within) = (micros.div_euclid(DAY_MICROS), micros.rem_euclid(DAY_MICROS));
        let (year, month, date) = from_days(day);
        let month = (year * 12 + i64::from(month) - 1).saturating_sub(i64::from(self.months));
        let day = (first_of_month(month) + i64::from(date)).min(first_of_month(month + 1)) - 1;
        let day = day - i64::from(self.days);
        day.saturating_mul(DAY_MICROS).saturating_add(within).saturating_sub(self.micros)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { months, days, micros } = self;
        write!(f, "{months}mon {days}d {micros}us")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: i64, month: u8, day: u8) -> i64 {
        hypertide_proto::calendar::to_days(year, month, day).unwrap() * DAY_MICROS
    }

    #[test]
    fn months_are_those_of_the_calendar() {
        let month = Span { months: 1, ..Span::default() };
        assert_eq!(month.before(at(2024, 3, 31)), at(2024, 2, 29));
        assert_eq!(month.before(at(2023, 1, 15)), at(2022, 12, 15));
        assert_eq!(month.before(at(2023, 12, 31)), at(2023, 11, 30));
        let mixed = Span { months: 14, days: 1, micros: 5 };
        assert_eq!(mixed.before(at(2024, 3, 10)), at(2023, 1, 9) - 5);
        let huge = Span { months: i32::MAX, days: i32::MAX, micros: i64::MAX };
        assert!(huge.before(0) < 0);
    }
}
