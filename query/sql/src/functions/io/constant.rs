//! Quoted literals as constants of their type.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray, TimestampMicrosecondArray};
use datafusion::common::ScalarValue;
use hypertide_proto::schema::UTC;

use super::input::read_column;
use crate::{
    Error,
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

/// Reads a quoted literal by the input function of its type.
///
/// `now` is the start of the transaction in microseconds since the Unix epoch. The
/// value is not adjusted to the modifier of the type: PostgreSQL does that by a cast after it. Only the fields of an
/// interval matter here: they tell the unit of `interval '5' minute`.
pub fn read_constant(
    pg_type: PgType,
    text: &str,
    style: TextStyle,
    now: i64,
) -> Result<ScalarValue, Error> {
    // The usual keys need no arrays.
    let plain = match pg_type {
        PgType::TEXT | PgType::VARCHAR => (!text.contains('\0')).then(|| text.into()),
        PgType::INT4 => text.parse::<i32>().ok().map(ScalarValue::from),
        PgType::INT8 => text.parse::<i64>().ok().map(ScalarValue::from),
        _ => None,
    };
    if let Some(value) = plain {
        return Ok(value);
    }
    let value = read_constants(pg_type, StringArray::from(vec![text]), style, now)?;
    Ok(ScalarValue::try_from_array(&value, 0)?)
}

/// Like [`read_constant`], for many literals of one type.
pub fn read_constants(
    pg_type: PgType,
    texts: StringArray,
    style: TextStyle,
    now: i64,
) -> Result<ArrayRef, Error> {
    let now = TimestampMicrosecondArray::from(vec![now]).with_timezone(UTC);
    let session = [Arc::new(StringArray::from(vec![style.to_string()])) as _, Arc::new(now) as _];
    read_column(Arc::new(texts), pg_type, session)
}
