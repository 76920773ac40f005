//! Sums, counts and extremes from the start of a partition to each row. The total of one batch is the first value of the next.

use std::{cmp::Ordering, iter::zip, sync::Arc};

use arrow::{
    array::{
        Array as _, ArrayRef, ArrowPrimitiveType, AsArray as _, LargeBinaryArray, PrimitiveArray,
        RecordBatch, UInt64Array, make_comparator, new_null_array,
    },
    compute::{SortOptions, cast, concat, is_not_null, take},
    datatypes::{DataType, Decimal128Type, Float64Type, Int64Type},
};
use datafusion::{
    error::Result,
    logical_expr::{WindowFrameBound, WindowFrameUnits},
    physical_expr::{PhysicalExprRef, window::PlainAggregateWindowExpr},
    physical_plan::WindowExpr,
};
use hypertide_sql::{Error, functions::aggregate::sum_floats, pg_types::numeric::Numeric};

/// A call over `UNBOUNDED PRECEDING AND CURRENT ROW`.
#[derive(Clone, Debug)]
pub(super) struct RunningTotal {
    /// Takes values of the result's type, each with true if it begins a partition.
    accumulate: fn(&ArrayRef, &[bool]) -> Result<ArrayRef>,
    argument: PhysicalExprRef,
    result: DataType,
    is_count: bool,
    pub(super) includes_peers: bool,
}

impl RunningTotal {
    pub(super) fn of(function: &Arc<dyn WindowExpr>) -> Option<Self> {
        let aggregate =
            function.as_any().downcast_ref::<PlainAggregateWindowExpr>()?.get_aggregate_expr();
        let (name, result) = (aggregate.fun().name(), aggregate.field().data_type().clone());
        let accumulate: fn(&ArrayRef, &[bool]) -> _ = match (name, &result) {
            ("sum" | "pg.window_count", DataType::Int64) => |values, starts| {
                sums::<Int64Type>(values, starts, |a, b| {
                    a.checked_add(b).ok_or_else(|| Error::of("22003", "bigint out of range"))
                })
            },
            ("sum" | "pg.sum_int8", DataType::Decimal128(..)) => |values, starts| {
                sums::<Decimal128Type>(values, starts, |a, b| {
                    a.checked_add(b).ok_or_else(|| Error::of("22003", "numeric field overflow"))
                })
            },
            ("pg.sum_float8", _) => |values, starts| {
                sums::<Float64Type>(values, starts, |a, b| {
                    Ok(sum_floats([a, b].iter())?.expect("there are values"))
                })
            },
            ("pg.sum_numeric", _) => numeric_sums,
            (_, own) if own.is_nested() => return None,
            ("pg.window_min", _) => |values, starts| extremes(values, starts, Ordering::Less),
            ("pg.window_max", _) => |values, starts| extremes(values, starts, Ordering::Greater),
            _ => return None,
        };
        let [argument] = function.expressions().try_into().ok()?;
        let frame = function.get_window_frame();
        (frame.start_bound.is_unbounded() && frame.end_bound == WindowFrameBound::CurrentRow)
            .then_some(Self {
                accumulate,
                argument,
                result,
                is_count: name == "pg.window_count",
                includes_peers: frame.units != WindowFrameUnits::Rows,
            })
    }

    /// Returns the total up to each row, given that of the row before and the rows at which partitions begin.
    #[expect(clippy::indexing_slicing, reason = "there is a flag for each row")]
    pub(super) fn compute(
        &self,
        rows: &RecordBatch,
        before: Option<&ArrayRef>,
        starts: impl Iterator<Item = usize>,
    ) -> Result<ArrayRef> {
        let values = self.argument.evaluate(rows)?.into_array(rows.num_rows())?;
        let values = if self.is_count { Arc::new(is_not_null(&values)?) } else { values };
        let before = before.cloned().unwrap_or_else(|| new_null_array(&self.result, 1));
        let values = concat(&[&before, &cast(&values, &self.result)?])?;
        let mut is_start = vec![false; values.len()];
        starts.filter(|row| *row < rows.num_rows()).for_each(|row| is_start[row + 1] = true);
        Ok((self.accumulate)(&values, &is_start)?.slice(1, rows.num_rows()))
    }
}

/// Combines each value with the total before it, and skips NULLs.
fn scan<T: Clone>(
    values: impl Iterator<Item = Option<T>>,
    starts: &[bool],
    combine: impl Fn(T, T) -> Result<T, Error>,
) -> Result<Vec<Option<T>>> {
    let (mut totals, mut total) = (Vec::with_capacity(starts.len()), None);
    for (value, is_start) in zip(values, starts) {
        total = match (total.filter(|_| !is_start), value) {
            (Some(total), Some(value)) => Some(combine(total, value)?),
            (total, value) => total.or(value),
        };
        totals.push(total.clone());
    }
    Ok(totals)
}

fn sums<T: ArrowPrimitiveType>(
    values: &ArrayRef,
    starts: &[bool],
    add: impl Fn(T::Native, T::Native) -> Result<T::Native, Error>,
) -> Result<ArrayRef> {
    let totals = scan(values.as_primitive::<T>().iter(), starts, add)?;
    Ok(Arc::new(PrimitiveArray::<T>::from_iter(totals).with_data_type(values.data_type().clone())))
}

fn numeric_sums(values: &ArrayRef, starts: &[bool]) -> Result<ArrayRef> {
    let values =
        values.as_binary::<i64>().iter().map(|own| own.map(Numeric::from_wire).transpose());
    let totals =
        scan(values.collect::<Result<Vec<_>, _>>()?.into_iter(), starts, |a, b| a.add(&b))?;
    Ok(Arc::new(
        totals.iter().map(|own| own.as_ref().map(Numeric::to_wire)).collect::<LargeBinaryArray>(),
    ))
}

fn extremes(values: &ArrayRef, starts: &[bool], winning: Ordering) -> Result<ArrayRef> {
    let compare = make_comparator(values, values, SortOptions::default())?;
    let rows = (0..values.len()).map(|row| values.is_valid(row).then_some(row as u64));
    let best = scan(rows, starts, |best, row| {
        Ok(if compare(best as usize, row as usize) == winning { best } else { row })
    })?;
    Ok(take(values, &UInt64Array::from(best), None)?)
}
