//! Linear interpolation of numbers.

use arrow::array::AsArray as _;
use datafusion::common::ScalarValue;
use hypertide_sql::Error;

use super::gap_filler::ArrayCell;

/// A value with its time.
#[derive(Clone)]
pub(super) struct TimedCell {
    pub(super) time: i64,
    pub(super) value: ArrayCell,
}

impl TimedCell {
    /// Reads a record of time and value; `None` if it or one of its fields is NULL.
    pub(super) fn of_record(record: Option<ArrayCell>) -> Result<Option<Self>, Error> {
        let Some(ArrayCell { array, row }) = record.filter(|own| own.array.is_valid(own.row))
        else {
            return Ok(None);
        };
        let [time, value] = [0, 1].map(|at| ArrayCell::of(array.as_struct().column(at), row));
        time.zip(value)
            .map(|(time, value)| Ok(Self { time: time.to_integer()?, value }))
            .transpose()
    }
}

/// Returns the value at a time on the line through two others.
pub(super) fn interpolate(
    before: &TimedCell,
    after: &TimedCell,
    time: i64,
) -> Result<ScalarValue, Error> {
    use ScalarValue::{Float32, Float64, Int16, Int32, Int64};
    // Each value weighs as much as the other one is away.
    let weights @ [early, late] =
        [i128::from(after.time) - i128::from(time), i128::from(time) - i128::from(before.time)];
    let total = early + late;
    Ok(match (before.value.to_scalar()?, after.value.to_scalar()?) {
        // Rounding must not bend a flat line.
        (a, b) if a == b => a,
        _ if total == 0 => return Err(Error::of("22012", "division by zero")),
        (Int16(Some(a)), Int16(Some(b))) => weighted_integer([a, b], weights)?.into(),
        (Int32(Some(a)), Int32(Some(b))) => weighted_integer([a, b], weights)?.into(),
        (Int64(Some(a)), Int64(Some(b))) => weighted_integer([a, b], weights)?.into(),
        (Float32(Some(a)), Float32(Some(b))) => {
            ((a * early as f32 + b * late as f32) / total as f32).into()
        }
        (Float64(Some(a)), Float64(Some(b))) => {
            ((a * early as f64 + b * late as f64) / total as f64).into()
        }
        _ => unreachable!("the binder checks the types"),
    })
}

/// Returns the exact weighted mean, rounded half away from zero. It can be out of range if `prev` or `next` lies on the wrong
/// side of the gap.
fn weighted_integer<T: Into<i128> + TryFrom<i128>>(
    [a, b]: [T; 2],
    [early, late]: [i128; 2],
) -> Result<T, Error> {
    let total = early + late;
    let sum = (a.into() * early).checked_add(b.into() * late);
    let mean =
        sum.and_then(|sum| sum.checked_add(sum.signum() * (total.abs() / 2))?.checked_div(total));
    mean.and_then(|mean| mean.try_into().ok())
        .ok_or_else(|| Error::of("22003", "interpolated value out of range"))
}
