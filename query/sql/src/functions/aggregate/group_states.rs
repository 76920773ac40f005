//! States of own aggregate functions, and their use as DataFusion's accumulators.
//!
//! A state consists of one or more Arrow columns, the first of which has the type of the result. So data nodes send states,
//! and access nodes merge them, without any form in between.

use std::{fmt, mem::size_of_val};

use arrow::{
    array::{Array, ArrayRef, BooleanArray},
    compute::{concat, filter, not, nullif, prep_null_mask_filter},
};
use datafusion::{
    common::ScalarValue,
    error::{DataFusionError, Result},
    logical_expr::{Accumulator, EmitTo, GroupsAccumulator},
};

use crate::Error;

/// States of many groups, which are numbered from 0.
pub(super) trait GroupStates: Send + Sync {
    /// Returns states of the same kind without any group.
    fn fresh(&self) -> Box<dyn GroupStates>;

    /// Returns states without any group that have the same columns and results, if they are faster for GROUP BY.
    fn for_many_groups(&self) -> Option<Box<dyn GroupStates>> {
        None
    }

    /// Returns an accumulator with the results of [`FrameRows`], if there is a faster one.
    fn for_frames(&self) -> Option<Box<dyn Accumulator>> {
        None
    }

    /// Returns the number of groups.
    fn count(&self) -> usize;

    /// Adds empty groups up to this number.
    fn resize(&mut self, count: usize);

    /// Adds rows. `groups` tells the group of each.
    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error>;

    /// Adds states. `groups` tells the group of each.
    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error>;

    /// Returns the states of the first groups.
    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error>;

    /// Returns the results of the first groups. For most functions they are the first column of the states.
    fn results(&self, count: usize) -> Result<ArrayRef, Error> {
        Ok(self.states(count)?.into_iter().next().expect("a state has at least one column"))
    }

    /// Removes the first groups. The numbers of the others fall accordingly.
    fn remove(&mut self, count: usize) -> Result<(), Error>;

    /// Returns the states of single rows if they are the arguments themselves, and rows of NULLs have no influence.
    fn row_states(&self, _arguments: &[ArrayRef]) -> Option<Vec<ArrayRef>> {
        None
    }

    /// Returns the memory in use.
    fn size(&self) -> usize;
}

/// Accumulator for many groups.
pub(super) struct ManyGroups(pub(super) Box<dyn GroupStates>);

impl ManyGroups {
    fn take<T>(
        &mut self,
        emit: EmitTo,
        read: fn(&dyn GroupStates, usize) -> Result<T, Error>,
    ) -> Result<T> {
        let count = match emit {
            EmitTo::All => self.0.count(),
            EmitTo::First(count) => count,
        };
        let states = read(self.0.as_ref(), count)?;
        self.0.remove(count)?;
        Ok(states)
    }
}

impl GroupsAccumulator for ManyGroups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        condition: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.0.resize(count);
        let Some(condition) = condition else { return Ok(self.0.update(values, groups)?) };
        let kept = |row: usize| condition.is_valid(row) && condition.value(row);
        let groups = groups.iter().enumerate().filter(|(row, _)| kept(*row));
        let groups: Vec<usize> = groups.map(|(_, group)| *group).collect();
        let values = values.iter().map(|array| filter(array, condition));
        Ok(self.0.update(&values.collect::<Result<Vec<_>, _>>()?, &groups)?)
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.0.resize(count);
        Ok(self.0.merge(states, groups)?)
    }

    fn evaluate(&mut self, emit: EmitTo) -> Result<ArrayRef> {
        self.take(emit, |groups, count| groups.results(count))
    }

    fn state(&mut self, emit: EmitTo) -> Result<Vec<ArrayRef>> {
        self.take(emit, |groups, count| groups.states(count))
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        condition: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let excluded = condition.map(|condition| not(&prep_null_mask_filter(condition)));
        if let Some(excluded) = excluded.transpose()? {
            let kept = values.iter().map(|array| nullif(array, &excluded));
            if let Some(states) = self.0.row_states(&kept.collect::<Result<Vec<_>, _>>()?) {
                return Ok(states);
            }
        } else if let Some(states) = self.0.row_states(values) {
            return Ok(states);
        }
        let rows: Vec<usize> = (0..values.first().map_or(0, |array| array.len())).collect();
        let mut groups = Self(self.0.fresh());
        groups.update_batch(values, &rows, condition, rows.len())?;
        groups.state(EmitTo::All)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

/// Accumulator for a single group, or for the growing frame of a window.
pub(super) struct OneGroup(Box<dyn GroupStates>);

impl OneGroup {
    /// Creates the accumulator. The states have no group yet.
    pub(super) fn new(mut states: Box<dyn GroupStates>) -> Self {
        states.resize(1);
        Self(states)
    }
}

impl fmt::Debug for OneGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OneGroup").finish_non_exhaustive()
    }
}

/// Returns the group of each row if there is only one.
fn one_group(arrays: &[ArrayRef]) -> Vec<usize> {
    vec![0; arrays.first().map_or(0, |array| array.len())]
}

impl Accumulator for OneGroup {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        Ok(self.0.update(values, &one_group(values))?)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        Ok(self.0.merge(states, &one_group(states))?)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&self.0.results(1)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let states = self.0.states(1)?;
        states.iter().map(|state| ScalarValue::try_from_array(state, 0)).collect()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.size()
    }
}

/// Accumulator for a window whose frame loses rows at its start. It computes each frame from its rows, as PostgreSQL does for
/// functions that cannot take a value back exactly.
pub(super) struct FrameRows {
    /// States without a group.
    empty: Box<dyn GroupStates>,
    /// Rows of the frame.
    rows: Vec<ArrayRef>,
}

impl FrameRows {
    pub(super) const fn new(empty: Box<dyn GroupStates>) -> Self {
        Self { empty, rows: Vec::new() }
    }
}

/// Error for a plan that merges the accumulators of windows.
pub(super) fn no_frame_states() -> DataFusionError {
    Error::of("XX000", "the rows of a window frame have no states").into()
}

impl fmt::Debug for FrameRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameRows").field("rows", &one_group(&self.rows).len()).finish()
    }
}

impl Accumulator for FrameRows {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.rows = match self.rows.is_empty() {
            true => values.to_vec(),
            false => {
                let both = self.rows.iter().zip(values).map(|(old, new)| concat(&[old, new]));
                both.collect::<Result<_, _>>()?
            }
        };
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let gone = one_group(values).len();
        for array in &mut self.rows {
            *array = array.slice(gone, array.len() - gone);
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        Err(no_frame_states())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut frame = OneGroup::new(self.empty.fresh());
        if !self.rows.is_empty() {
            frame.update_batch(&self.rows)?;
        }
        frame.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Err(no_frame_states())
    }

    fn size(&self) -> usize {
        let rows: usize = self.rows.iter().map(|array| array.get_array_memory_size()).sum();
        size_of_val(self) + rows
    }
}
