//! Intervals of policies, and their arithmetic in UTC.

use std::fmt;

use hypertide_proto::time::DAY_MICROS;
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
        let (year, month, date) = civil(day);
        let months = (year * 12 + month - 1).saturating_sub(i64::from(self.months));
        let (year, month) = (months.div_euclid(12), months.rem_euclid(12) + 1);
        let length =
            days_from_civil(year + month / 12, month % 12 + 1, 1) - days_from_civil(year, month, 1);
        let day = days_from_civil(year, month, date.min(length)) - i64::from(self.days);
        day.saturating_mul(DAY_MICROS).saturating_add(within).saturating_sub(self.micros)
    }
}

/// Converts days since the Unix epoch to year, month and day in the proleptic Gregorian calendar.
fn civil(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let (era, of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    // Up to here the year starts in March.
    let (month, next) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    (year + era * 400 + next, month, day)
}

/// The inverse of [`civil`].
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let month = if month > 2 { month - 3 } else { month + 9 };
    let of_year = (153 * month + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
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

    fn at(year: i64, month: i64, day: i64) -> i64 {
        days_from_civil(year, month, day) * DAY_MICROS
    }

    #[test]
    fn days_and_dates_agree() {
        for day in -800_000..800_000 {
            let (year, month, date) = civil(day);
            assert_eq!(days_from_civil(year, month, date), day);
            assert!((1..=12).contains(&month) && (1..=31).contains(&date));
        }
        assert_eq!(civil(0), (1970, 1, 1));
        assert_eq!(civil(19_782), (2024, 2, 29));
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
