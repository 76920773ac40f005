//! The calendar of SQL: the range of its times, ISO weeks and Julian days.

pub use hypertide_proto::{
    calendar::{days_of_month, first_of_month, from_days, to_days},
    time::DAY_MICROS,
};

use crate::Error;

/// Microseconds in a second.
pub const SECOND_MICROS: i64 = 1_000_000;
/// Earliest timestamp of PostgreSQL: 4714-11-24 BC, in microseconds since the Unix epoch.
pub const TIMESTAMP_MIN: i64 = -210_866_803_200_000_000;
/// End of the finite timestamps, in the year 294247, exclusive: the largest number stands for infinity. PostgreSQL
/// counts from the year 2000 and therefore goes 30 years further.
pub const TIMESTAMP_END: i64 = i64::MAX;
/// Earliest date of PostgreSQL: 4714-11-24 BC, in days since the Unix epoch.
pub const DATE_MIN: i32 = -2_440_588;
/// End of PostgreSQL's dates, exclusive: 5874898-01-01.
pub const DATE_END: i32 = 2_145_042_906;

/// Julian day of 1970-01-01.
pub const UNIX_EPOCH_JULIAN: i64 = 2_440_588;

/// Error for a result beyond the range of timestamps.
pub fn timestamp_out_of_range() -> Error {
    Error::of("22008", "timestamp out of range")
}

/// Returns the timestamp if it is finite and within PostgreSQL's range.
pub fn check_timestamp(micros: i64) -> Result<i64, Error> {
    match (TIMESTAMP_MIN..TIMESTAMP_END).contains(&micros) {
        true => Ok(micros),
        false => Err(timestamp_out_of_range()),
    }
}

/// Returns the first day of a year that exists.
pub fn first_of_year(year: i64) -> i64 {
    first_of_month(year * 12)
}

/// Returns the day of the week: 0 for Sunday to 6 for Saturday.
pub fn day_of_week(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

/// Returns the day of the week by ISO 8601: 1 for Monday to 7 for Sunday.
pub fn iso_day_of_week(days: i64) -> i64 {
    (days + 3).rem_euclid(7) + 1
}

/// Returns the number of the day in its year, from 1.
pub fn day_of_year(days: i64) -> i64 {
    days - first_of_year(from_days(days).0) + 1
}

/// Returns year and week by ISO 8601: a week belongs to the year that has its Thursday.
pub fn iso_week(days: i64) -> (i64, i64) {
    let thursday = days + 4 - iso_day_of_week(days);
    (from_days(thursday).0, (day_of_year(thursday) - 1) / 7 + 1)
}

/// Returns the Monday of a week by ISO 8601.
pub fn monday_of_iso_week(year: i64, week: i64) -> i64 {
    let in_first_week = first_of_year(year) + 3;
    in_first_week + 1 - iso_day_of_week(in_first_week) + (week - 1) * 7
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn days_survive(days in i64::from(DATE_MIN)..i64::from(DATE_END)) {
            let (year, month, day) = from_days(days);
            prop_assert_eq!(to_days(year, month, day), Some(days));
            let (year, week) = iso_week(days);
            prop_assert_eq!(monday_of_iso_week(year, week) + iso_day_of_week(days) - 1, days);
        }
    }

    #[test]
    fn known_days() {
        assert_eq!(from_days(0), (1970, 1, 1));
        assert_eq!(from_days(-1), (1969, 12, 31));
        assert_eq!(to_days(2000, 2, 29), Some(11_016));
        assert_eq!(to_days(1900, 2, 29), None);
        assert_eq!(to_days(-4713, 11, 24), Some(i64::from(DATE_MIN)));
        assert_eq!(to_days(5_874_898, 1, 1), Some(i64::from(DATE_END)));
        assert_eq!((day_of_week(0), iso_day_of_week(3)), (4, 7), "Thursday and Sunday");
        assert_eq!(iso_week(to_days(2024, 12, 30).unwrap()), (2025, 1));
        assert_eq!(day_of_year(to_days(2024, 12, 31).unwrap()), 366);
        assert_eq!(TIMESTAMP_MIN, i64::from(DATE_MIN) * DAY_MICROS);
    }
}
