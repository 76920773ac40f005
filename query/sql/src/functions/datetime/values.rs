//! Values and arguments that several kernels of this family read.

use arrow::{
    array::{Array, ArrayRef},
    datatypes::{DataType, IntervalMonthDayNano},
};

use crate::{
    Error,
    functions::{Arguments, Output, Value},
    pg_types::{
        calendar::{self, DATE_END, DATE_MIN, DAY_MICROS},
        interval::Interval,
        time_zone::{OffsetCursor, Zone},
    },
};

impl<'a> Value<'a> for Interval {
    type Array = <IntervalMonthDayNano as Value<'a>>::Array;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        IntervalMonthDayNano::open(array)
    }

    fn value(array: &Self::Array, row: usize, null: bool) -> Self {
        IntervalMonthDayNano::value(array, row, null).into()
    }
}

impl Output for Interval {
    type Builder = Vec<Option<Self>>;

    fn builder(rows: usize) -> Self::Builder {
        Vec::with_capacity(rows)
    }

    fn append(builder: &mut Self::Builder, value: Option<Self>) {
        builder.push(value);
    }

    fn finish(builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
        let mut values = IntervalMonthDayNano::builder(builder.len());
        for value in builder {
            IntervalMonthDayNano::append(&mut values, value.map(Self::to_arrow).transpose()?);
        }
        IntervalMonthDayNano::finish(values, result)
    }
}

/// Returns the session's time zone, which is the last argument of a kernel, or the one before the start of the
/// transaction.
pub(super) fn session_zone(args: &Arguments, at: usize) -> Result<Zone, Error> {
    Ok(args.text_style(at)?.zone)
}

/// Value that is made from a text argument. The text mostly is the same for all rows, so that it is read once.
#[derive(Debug)]
pub(super) struct LastText<T> {
    last: Option<(String, T)>,
}

impl<T> LastText<T> {
    /// Creates an empty one.
    pub(super) const fn new() -> Self {
        Self { last: None }
    }

    /// Returns the value of a text.
    pub(super) fn get(
        &mut self,
        text: &str,
        read: impl FnOnce(&str) -> Result<T, Error>,
    ) -> Result<&mut T, Error> {
        if self.last.as_ref().is_none_or(|(known, _)| known != text) {
            self.last = Some((text.to_owned(), read(text)?));
        }
        Ok(&mut self.last.as_mut().expect("it was just set").1)
    }
}

/// Returns true for the timestamps `infinity` and `-infinity`.
pub(super) const fn is_infinite(timestamp: i64) -> bool {
    matches!(timestamp, i64::MIN | i64::MAX)
}

/// Returns true for the dates `infinity` and `-infinity`.
pub(super) const fn is_infinite_date(date: i32) -> bool {
    matches!(date, i32::MIN | i32::MAX)
}

/// Returns the infinite timestamp with the sign of an infinite date.
const fn infinite_timestamp(date: i32) -> i64 {
    if date < 0 { i64::MIN } else { i64::MAX }
}

/// Converts a date to a timestamp.
pub(super) fn timestamp_of_date(date: i32) -> Result<i64, Error> {
    if is_infinite_date(date) {
        return Ok(infinite_timestamp(date));
    }
    let timestamp = i64::from(date).checked_mul(DAY_MICROS);
    timestamp.ok_or_else(|| Error::of("22008", "date out of range for timestamp"))
}

/// Converts a timestamp to its date.
pub(super) fn date_of_timestamp(timestamp: i64) -> i32 {
    match timestamp {
        i64::MIN => i32::MIN,
        i64::MAX => i32::MAX,
        _ => timestamp.div_euclid(DAY_MICROS) as i32,
    }
}

/// Returns the date if it is finite and within PostgreSQL's range.
pub(super) fn check_date(date: Option<i32>) -> Result<i32, Error> {
    let date = date.filter(|date| (DATE_MIN..DATE_END).contains(date));
    date.ok_or_else(|| Error::of("22008", "date out of range"))
}

/// Converts a local time to a moment.
pub(super) fn instant_of(local: i64, zone: &mut OffsetCursor) -> Result<i64, Error> {
    if is_infinite(local) {
        return Ok(local);
    }
    let instant = zone.to_utc(local).ok_or_else(calendar::timestamp_out_of_range)?;
    calendar::check_timestamp(instant)
}

/// Converts a moment to local time.
pub(super) fn local_of(instant: i64, zone: &mut OffsetCursor) -> Result<i64, Error> {
    if is_infinite(instant) {
        return Ok(instant);
    }
    let local = zone.to_local(instant).ok_or_else(calendar::timestamp_out_of_range)?;
    calendar::check_timestamp(local)
}
