//! Builds one column of the result of gap filling.

use std::{mem::take, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, Int64Array, new_null_array},
    compute::{cast, interleave},
    datatypes::DataType,
};
use datafusion::{common::ScalarValue, error::Result};
use hypertide_sql::{
    Error,
    binder::tree::{FillMethod, FillRule},
    lower::GapColumn,
};

use super::{
    gap_filler::{ArrayCell, GroupRow},
    interpolation::{TimedCell, interpolate},
};

/// Sources of every batch: one NULL, and the computed values. Arrays of the input follow them.
const NULL_SOURCE: usize = 0;
const COMPUTED_SOURCE: usize = 1;
const FIRST_INPUT_SOURCE: usize = 2;

pub(super) struct ColumnFiller {
    position: usize,
    role: GapColumn,
    data_type: DataType,
    /// The value before the current row; `None` for NULL.
    before: Option<TimedCell>,
    /// The argument `next` of the current series.
    after_series: Option<TimedCell>,
    /// Source and row of each value of the batch.
    picks: Vec<(usize, usize)>,
    inputs: Vec<ArrayRef>,
    added_buckets: Vec<i64>,
    interpolated: Vec<ScalarValue>,
}

impl ColumnFiller {
    pub(super) const fn new(position: usize, role: GapColumn, data_type: DataType) -> Self {
        Self {
            position,
            role,
            data_type,
            before: None,
            after_series: None,
            picks: Vec::new(),
            inputs: Vec::new(),
            added_buckets: Vec::new(),
            interpolated: Vec::new(),
        }
    }

    pub(super) fn begin_series(&mut self, first: &GroupRow) -> Result<(), Error> {
        self.before = None;
        if let GapColumn::Filled(FillRule { next: Some(at), .. }) = self.role {
            self.after_series = TimedCell::of_record(first.argument(at))?;
        }
        Ok(())
    }

    /// Applies `prev`, unless a group before the range has given a value.
    pub(super) fn begin_range(&mut self, first: &GroupRow) -> Result<(), Error> {
        if let GapColumn::Filled(FillRule { method, prev: Some(at), .. }) = self.role
            && self.before.is_none()
        {
            self.before = match method {
                FillMethod::Linear => TimedCell::of_record(first.argument(at))?,
                FillMethod::LastValue | FillMethod::LastNonNull => {
                    first.argument(at).map(|value| TimedCell { time: i64::MIN, value })
                }
            };
        }
        Ok(())
    }

    pub(super) fn push_group(&mut self, time: i64, group: &GroupRow) {
        let value = group.value(self.position);
        let GapColumn::Filled(rule) = &self.role else { return self.push_cell(value) };
        if value.is_some() || rule.method != FillMethod::LastNonNull {
            self.before = value.map(|value| TimedCell { time, value });
        }
        self.push_last_value();
    }

    /// Adds the value of a missing bucket. `first` and `next` are the first and the next group of its series.
    pub(super) fn push_gap(
        &mut self,
        time: i64,
        first: &GroupRow,
        next: Option<&GroupRow>,
    ) -> Result<(), Error> {
        match &self.role {
            GapColumn::SeriesKey | GapColumn::SeriesValue => {
                self.push_cell(first.value(self.position))
            }
            GapColumn::Empty => self.push_cell(None),
            GapColumn::Bucket => {
                self.picks.push((COMPUTED_SOURCE, self.added_buckets.len()));
                self.added_buckets.push(time);
            }
            GapColumn::Filled(rule) => match rule.method {
                FillMethod::LastValue | FillMethod::LastNonNull => self.push_last_value(),
                FillMethod::Linear => self.push_interpolated(time, next)?,
            },
        }
        Ok(())
    }

    fn push_last_value(&mut self) {
        self.push_cell(self.before.clone().map(|before| before.value));
    }

    fn push_interpolated(&mut self, time: i64, next: Option<&GroupRow>) -> Result<(), Error> {
        let after = match next {
            Some(group) => {
                let time = group.time()?;
                group.value(self.position).map(|value| TimedCell { time, value })
            }
            None => self.after_series.clone(),
        };
        match self.before.as_ref().zip(after) {
            Some((before, after)) => {
                self.picks.push((COMPUTED_SOURCE, self.interpolated.len()));
                self.interpolated.push(interpolate(before, &after, time)?);
            }
            None => self.push_cell(None),
        }
        Ok(())
    }

    fn push_cell(&mut self, cell: Option<ArrayCell>) {
        let Some(ArrayCell { array, row }) = cell else { return self.picks.push((NULL_SOURCE, 0)) };
        let known = self.inputs.iter().rposition(|input| Arc::ptr_eq(input, &array));
        let input = known.unwrap_or_else(|| {
            self.inputs.push(array);
            self.inputs.len() - 1
        });
        self.picks.push((FIRST_INPUT_SOURCE + input, row));
    }

    /// Returns the values that were added since the last call.
    pub(super) fn finish(&mut self) -> Result<ArrayRef> {
        let null = new_null_array(&self.data_type, 1);
        let computed = if !self.added_buckets.is_empty() {
            cast(&Int64Array::from(take(&mut self.added_buckets)), &self.data_type)?
        } else if !self.interpolated.is_empty() {
            ScalarValue::iter_to_array(take(&mut self.interpolated))?
        } else {
            Arc::clone(&null)
        };
        let inputs = take(&mut self.inputs);
        let sources: Vec<&dyn Array> =
            [&null, &computed].into_iter().chain(&inputs).map(AsRef::as_ref).collect();
        Ok(interleave(&sources, &take(&mut self.picks))?)
    }
}
