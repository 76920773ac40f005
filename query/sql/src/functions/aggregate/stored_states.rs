//! Aggregate functions whose arguments are states of another one, as continuous aggregates store them.

use arrow::{
    array::{Array as _, ArrayRef},
    compute::{filter, is_not_null},
};

use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::Error;

/// Merges the states in its only argument, and skips NULL.
pub(super) struct StoredStates(pub(super) Box<dyn GroupStates>);

impl GroupStates for StoredStates {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self(self.0.fresh()))
    }

    fn count(&self) -> usize {
        self.0.count()
    }

    fn resize(&mut self, count: usize) {
        self.0.resize(count);
    }

    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let [states] = arguments else { return Err(wrong_arguments()) };
        let present = groups.iter().enumerate().filter(|(row, _)| states.is_valid(*row));
        let groups: Vec<usize> = present.map(|(_, group)| *group).collect();
        self.0.merge(&[filter(states, &is_not_null(states)?)?], &groups)
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.0.merge(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        self.0.states(count)
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.0.remove(count)
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}
