//! Sums of `double precision`, the most common aggregate of metrics.
//!
//! Values are added in their order, as PostgreSQL does. An overflow is looked for once for each run of rows in one group.

use std::{collections::VecDeque, iter::zip, sync::Arc};

use arrow::array::{Array as _, ArrayRef, AsArray as _, Float64Array};
use datafusion::{common::ScalarValue, error::Result, logical_expr::Accumulator};

use super::{
    fold::wrong_arguments,
    group_states::{GroupStates, no_frame_states},
};
use crate::Error;

/// The sum of each group; `None` for a group without values.
#[derive(Default)]
pub(super) struct FloatSums(Vec<Option<f64>>);

impl FloatSums {
    /// Adds rows without nulls.
    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn add(&mut self, mut values: &[f64], mut groups: &[usize]) -> Result<(), Error> {
        while let Some(&group) = groups.first() {
            // Unlike zero, -0 changes no value that is added to it.
            let before = self.0[group].unwrap_or(-0.0);
            let (mut total, mut rows) = (before, 0);
            for (value, own) in zip(values, groups) {
                if *own != group {
                    break;
                }
                total += value;
                rows += 1;
            }
            if !total.is_finite() {
                values[..rows].iter().try_fold(before, add_checked)?;
            }
            self.0[group] = Some(total);
            (values, groups) = (&values[rows..], &groups[rows..]);
        }
        Ok(())
    }
}

impl GroupStates for FloatSums {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self::default())
    }

    fn for_frames(&self) -> Option<Box<dyn Accumulator>> {
        Some(Box::new(FloatFrame::default()))
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn resize(&mut self, count: usize) {
        self.0.resize(count, None);
    }

    #[expect(clippy::indexing_slicing, reason = "each row has a group")]
    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let column = Some(floats(arguments)?).filter(|column| column.len() == groups.len());
        let column = column.ok_or_else(wrong_arguments)?;
        let Some(nulls) = column.nulls() else { return self.add(column.values(), groups) };
        let mut present = nulls.valid_slices();
        present.try_for_each(|(from, to)| self.add(&column.values()[from..to], &groups[from..to]))
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.update(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        Ok(vec![Arc::new(self.0.iter().take(count).collect::<Float64Array>())])
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.0.drain(..count);
        Ok(())
    }

    fn row_states(&self, arguments: &[ArrayRef]) -> Option<Vec<ArrayRef>> {
        Some(arguments.to_vec())
    }

    fn size(&self) -> usize {
        self.0.capacity() * size_of::<Option<f64>>()
    }
}

/// The values in the frame of a window that loses rows at its start, without NULLs.
#[derive(Debug, Default)]
struct FloatFrame(VecDeque<f64>);

fn floats(arguments: &[ArrayRef]) -> Result<&Float64Array, Error> {
    arguments.first().and_then(|column| column.as_primitive_opt()).ok_or_else(wrong_arguments)
}

impl Accumulator for FloatFrame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.extend(floats(values)?.iter().flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let values = floats(values)?;
        self.0.drain(..values.len() - values.null_count());
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(sum_floats(self.0.iter())?))
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        Err(no_frame_states())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Err(no_frame_states())
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.0.capacity() * size_of::<f64>()
    }
}

/// Adds values in their order; `None` if there are none.
#[inline]
pub fn sum_floats<'a>(
    mut values: impl Iterator<Item = &'a f64> + Clone,
) -> Result<Option<f64>, Error> {
    let total = values.clone().copied().reduce(|sum, value| sum + value);
    if total.is_some_and(|total| !total.is_finite()) {
        values.try_fold(0.0, add_checked)?;
    }
    Ok(total)
}

fn add_checked(sum: f64, value: &f64) -> Result<f64, Error> {
    checked_float(sum + value, [sum, *value]).map(|()| sum + value)
}

/// Fails if finite values have an infinite sum.
pub(super) fn checked_float(sum: f64, [a, b]: [f64; 2]) -> Result<(), Error> {
    match sum.is_infinite() && a.is_finite() && b.is_finite() {
        true => Err(Error::of("22003", "value out of range: overflow")),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums(values: &[Option<f64>], groups: &[usize]) -> Result<Vec<Option<u64>>, Error> {
        let mut sums = FloatSums(vec![None; 3]);
        sums.update(&[Arc::new(Float64Array::from(values.to_vec()))], groups)?;
        Ok(sums.0.iter().map(|sum| sum.map(f64::to_bits)).collect())
    }

    #[test]
    fn values_are_added_in_their_order() {
        let values = [Some(0.1), Some(-0.0), None, Some(0.2), Some(0.3), None];
        let expected = [Some(0.1 + 0.2 + 0.3), Some(-0.0), None].map(|sum| sum.map(f64::to_bits));
        assert_eq!(sums(&values, &[0, 1, 0, 0, 0, 2]).unwrap(), expected);
    }

    #[test]
    fn only_finite_values_overflow() {
        let [max, infinity] = [f64::MAX, f64::INFINITY].map(Some);
        assert!(sums(&[max, max, Some(f64::NAN)], &[0; 3]).is_err());
        assert_eq!(sums(&[infinity, max, max], &[0; 3]).unwrap()[0], infinity.map(f64::to_bits));
    }
}
