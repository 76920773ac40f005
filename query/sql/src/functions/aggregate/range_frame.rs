//! RANGE frames whose ends DataFusion cannot compute: by the calendar of a time zone, or over types that it cannot add.
//!
//! Kernels compute for each row its position on an axis, and the positions at which its frame starts and ends:
//!
//! ```text
//! ORDER BY t RANGE '1 day' PRECEDING     own: range_point(t, '0')   start: range_point(t, '-1 day')   end: own
//! ```
//!
//! The window function only compares these positions.

use std::{cmp::Ordering, ops::Range, sync::Arc};

use arrow::{
    array::{Array as _, ArrayRef, Decimal128Array, make_comparator},
    compute::SortOptions,
    datatypes::DataType,
};
use datafusion::{logical_expr::Expr, prelude::lit};

use crate::{
    Error,
    functions::{Arguments, Function, Value},
    pg_types::{
        calendar::{self, DAY_MICROS, SECOND_MICROS},
        datetime_parse::parse_timetz,
        interval::Interval,
        numeric::Numeric,
        time_zone::{OffsetCursor, Zone},
    },
};

pub(in crate::functions) const FUNCTIONS: &[Function] = &[
    Function::new("range_point", range_point).zoned(),
    // The third argument stands for the sum of opposite infinities.
    Function::new("range_point_numeric", |args| {
        args.ternary(|value: Numeric, distance: Numeric, unlimited: Numeric| {
            let point = value.add(&distance)?;
            Ok(if point.is_nan() && !value.is_nan() { unlimited } else { point })
        })
    }),
];

/// Positions of a row and of the ends of its frame. They have one Arrow type, and are NULL where the sort key is.
#[derive(Clone, Debug)]
pub struct RangePoints {
    /// Position of the row.
    pub own: Expr,
    /// Position at which the frame starts; `None` if it is unbounded.
    pub start: Option<Expr>,
    /// Position at which the frame ends; `None` if it is unbounded.
    pub end: Option<Expr>,
}

impl RangePoints {
    /// Returns the positions as arguments for [`find_frames`]. A boolean marks an unbounded end.
    pub(super) fn to_arguments(&self) -> [Expr; 3] {
        let end = |point: &Option<Expr>| point.clone().unwrap_or_else(|| lit(true));
        [self.own.clone(), end(&self.start), end(&self.end)]
    }
}

/// Returns the frame of each row of a sorted partition.
///
/// As in PostgreSQL, neither end ever moves back, although its position may: one month before March 30 at noon lies after
/// one month before March 31 at dawn.
pub(super) fn find_frames(
    [own, start, end]: [&ArrayRef; 3],
    descending: bool,
) -> Result<Vec<Range<usize>>, Error> {
    let rows = own.len();
    let options = SortOptions { descending, nulls_first: rows > 0 && own.is_null(0) };
    let find_ends = |points: &ArrayRef, unbounded: usize, is_passed: fn(Ordering) -> bool| {
        if *points.data_type() == DataType::Boolean {
            return Ok::<_, Error>(vec![unbounded; rows]);
        }
        let compare = make_comparator(own, points, options)?;
        let mut at = 0;
        let advance = |row| {
            while at < rows && is_passed(compare(at, row)) {
                at += 1;
            }
            at
        };
        Ok((0..rows).map(advance).collect())
    };
    let starts = find_ends(start, 0, Ordering::is_lt)?;
    let ends = find_ends(end, rows, Ordering::is_le)?;
    Ok(starts.into_iter().zip(ends).map(|(start, end)| start..end.max(start)).collect())
}

/// Adds an interval to a date, time or interval. A time of day does not wrap at midnight, and ignores days and months.
fn range_point(args: &Arguments) -> Result<ArrayRef, Error> {
    let mut zone = OffsetCursor::new(args.text_style(2)?.zone);
    match args.data_type(0)? {
        DataType::Timestamp(_, Some(_)) => {
            each_point(args, |time, by| Ok(by.added_to_instant(time, &mut zone)?.into()))
        }
        DataType::Timestamp(_, None) => {
            each_point(args, |time, by| Ok(by.added_to_timestamp(time)?.into()))
        }
        DataType::Date32 => each_point(args, |days: i32, by| {
            if matches!(days, i32::MIN | i32::MAX) {
                return Ok(i128::from(days.signum()) * i128::from(i64::MAX));
            }
            let midnight = i64::from(days).checked_mul(DAY_MICROS);
            Ok(by
                .added_to_timestamp(midnight.ok_or_else(calendar::timestamp_out_of_range)?)?
                .into())
        }),
        DataType::Time64(_) => each_point(args, |time: i64, by| Ok((time + by.micros).into())),
        DataType::Interval(_) => each_point(args, |span: Interval, by| Ok(span.key() + by.key())),
        data_type => each_point(args, |text: &str, by| {
            let (time, offset) =
                parse_timetz(text, Zone::UTC).map_err(|fault| fault.error(text, data_type))?;
            // Equal moments are ordered by their zones, from east to west.
            let moment = time + by.micros - i64::from(offset) * SECOND_MICROS;
            Ok((i128::from(moment) << i32::BITS) - i128::from(offset))
        }),
    }
}

fn each_point<'a, T: Value<'a>>(
    args: &'a Arguments,
    mut add: impl FnMut(T, Interval) -> Result<i128, Error>,
) -> Result<ArrayRef, Error> {
    let values = args.reader::<Option<T>>(0)?;
    let distances = args.reader::<Interval>(1)?;
    let point = |row| values.value(row).map(|value| add(value, distances.value(row))).transpose();
    let points: Decimal128Array = (0..args.rows()).map(point).collect::<Result<_, _>>()?;
    Ok(Arc::new(points.with_data_type(args.result_type().clone())))
}
