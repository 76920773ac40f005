//! Dates, times, timestamps and intervals.
//!
//! Timestamps are microseconds since the Unix epoch, dates are days; their least and greatest values are the
//! infinities.
//! `timetz` is held as text.

mod age;
mod arithmetic;
mod at_time_zone;
mod comparison;
mod construction;
mod conversion;
mod extraction;
mod interval_operators;
mod overlaps;
mod series;
mod template;
pub(super) mod time_bucket;
mod timetz;
mod truncation;
mod values;

use super::Function;

/// Tables of the family, one a file.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    age::FUNCTIONS,
    arithmetic::FUNCTIONS,
    at_time_zone::FUNCTIONS,
    comparison::DATE_TIMESTAMP,
    comparison::DATE_TIMESTAMPTZ,
    comparison::TIMESTAMP_DATE,
    comparison::TIMESTAMP_TIMESTAMPTZ,
    comparison::TIMESTAMPTZ_DATE,
    comparison::TIMESTAMPTZ_TIMESTAMP,
    construction::FUNCTIONS,
    conversion::FUNCTIONS,
    extraction::FUNCTIONS,
    interval_operators::FUNCTIONS,
    overlaps::FUNCTIONS,
    series::FUNCTIONS,
    template::FUNCTIONS,
    time_bucket::FUNCTIONS,
    timetz::FUNCTIONS,
    truncation::FUNCTIONS,
];

#[cfg(test)]
mod tests;
