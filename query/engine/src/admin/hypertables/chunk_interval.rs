//! The width of a hypertable's time slices, from the value that a statement gives.

use arrow::datatypes::{DataType, IntervalUnit};
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Table;
use hypertide_proto::{schema::ColumnType, time::DAY_MICROS};
use hypertide_runtime::{Error, SqlState};
use hypertide_sql::pg_types::interval::parse_interval;

use crate::{Notice, Session};

/// Days in a month, to convert an interval to a fixed width.
const MONTH_DAYS: i64 = 30;
const SECOND_MICROS: i64 = 1_000_000;
/// Type modifier of a plain `interval`.
const NO_MODIFIER: i32 = -1;
const INVALID_PARAMETER_VALUE: &str = "22023";

/// Returns the type of the time column of a table, which must be a hypertable.
pub(crate) fn time_type(table: &Table) -> ColumnType {
    let time = table.hypertable().and_then(|made| made.dimensions.first());
    let column = time.and_then(|time| table.columns.column(&time.column));
    column.expect("a hypertable has a time column").column_type
}

/// Returns the default width for a time column, as in TimescaleDB.
pub(crate) fn default_width(session: &mut Session, time_type: ColumnType) -> Result<i64, Error> {
    let setting = session.settings.get("timescaledb.default_chunk_time_interval");
    match (time_type, setting.filter(|text| !text.is_empty()).map(ScalarValue::from)) {
        (ColumnType::SmallInt, _) => Ok(10_000),
        (ColumnType::Integer, _) => Ok(100_000),
        (ColumnType::BigInt, _) => Ok(1_000_000),
        (_, Some(interval)) => slice_width(session, &interval, time_type),
        (_, None) => Ok(7 * DAY_MICROS),
    }
}

/// Converts an interval, an integer or the text of either to a width in the unit of the time column. For a column that is no
/// integer, an integer counts microseconds.
pub(crate) fn slice_width(
    session: &mut Session,
    value: &ScalarValue,
    time_type: ColumnType,
) -> Result<i64, Error> {
    let is_integer = time_type.integer();
    let wrong_type = || {
        Error::of(INVALID_PARAMETER_VALUE, "invalid interval type for the time dimension")
            .with_hint(
                "Use an interval of the type of the time column: INTERVAL '1 day', or an integer.",
            )
    };
    let width = match value {
        ScalarValue::IntervalMonthDayNano(Some(value)) if !is_integer => {
            let days = i64::from(value.months) * MONTH_DAYS + i64::from(value.days);
            days.checked_mul(DAY_MICROS)
                .and_then(|micros| micros.checked_add(value.nanoseconds / 1000))
        }
        ScalarValue::Utf8(Some(text)) if is_integer => {
            Some(text.trim().parse().map_err(|_| wrong_type())?)
        }
        ScalarValue::Utf8(Some(text)) => {
            return slice_width(session, &parse_width(text)?, time_type);
        }
        other => match other.cast_to(&DataType::Int64) {
            Ok(ScalarValue::Int64(Some(width))) if other.data_type().is_integer() => Some(width),
            _ => return Err(wrong_type()),
        },
    };
    let width = width.filter(|width| *width > 0).ok_or_else(|| {
        Error::of(
            INVALID_PARAMETER_VALUE,
            format_args!("invalid interval: must be between 1 and {}", i64::MAX),
        )
    })?;
    if !is_integer && value.data_type().is_integer() && width < SECOND_MICROS {
        session.notice_with(Notice {
            severity: "WARNING",
            state: SqlState("01000"),
            message: "unexpected interval: smaller than one second".into(),
            detail: None,
            hint: Some("An integer counts microseconds.".into()),
        });
    }
    Ok(width)
}

/// Reads the text of an integer or an interval. Arrow has a few spellings that PostgreSQL lacks.
fn parse_width(text: &str) -> Result<ScalarValue, Error> {
    if let Ok(micros) = text.trim().parse() {
        return Ok(ScalarValue::Int64(Some(micros)));
    }
    match parse_interval(text, NO_MODIFIER) {
        Ok(interval) => Ok(ScalarValue::IntervalMonthDayNano(Some(interval.to_arrow()?))),
        Err(error) => ScalarValue::from(text)
            .cast_to(&DataType::Interval(IntervalUnit::MonthDayNano))
            .map_err(|_| error.into()),
    }
}
