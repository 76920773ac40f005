//! Mergeable result of a program, and its bytes.
//!
//! ```text
//! floats for each step: u8 | aggregate, or 0: u8 | steps: u16 | floats: f64 …        little endian
//!   1: the value
//!   4: count, value, error, huge
//! ```

use super::accumulator::{FloatAccumulator, MergeableAggregate};
use crate::{Result, execution_error, is_present, time::STEPS_MAX};

/// State of one group at each step.
#[derive(Clone, Debug)]
pub struct StepPartial {
    aggregate: Option<MergeableAggregate>,
    /// Values of a single series. The first merge under an aggregate moves them to `states`.
    values: Vec<f64>,
    states: Vec<FloatAccumulator>,
}

impl StepPartial {
    pub(super) fn new(aggregate: Option<MergeableAggregate>, values: Vec<f64>) -> Self {
        Self { aggregate, values, states: Vec::new() }
    }

    /// Adds a partial of the same program. Without an aggregate, at most one may have a value at each step.
    pub fn merge(&mut self, other: &Self) -> Result<()> {
        let steps = self.count_steps();
        other.check_shape(self.aggregate, steps)?;
        let Some(aggregate) = self.aggregate else {
            for (own, other) in self.values.iter_mut().zip(&other.values) {
                if is_present(*other) && is_present(std::mem::replace(own, *other)) {
                    return execution_error("two partials of one series have a value at one step");
                }
            }
            return Ok(());
        };
        self.absorb_values(aggregate, &other.values);
        for (state, other) in self.states.iter_mut().zip(&other.states) {
            aggregate.merge(state, other);
        }
        Ok(())
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let width = if self.states.is_empty() { 1 } else { 4 };
        let mut bytes = Vec::with_capacity(4 + 8 * usize::from(width) * self.count_steps());
        bytes.extend([width, self.aggregate.map_or(0, |aggregate| aggregate as u8)]);
        bytes.extend((self.count_steps() as u16).to_le_bytes());
        let states = self.states.iter().flat_map(|s| [s.count, s.value, s.error, s.huge]);
        bytes.extend(self.values.iter().copied().chain(states).flat_map(f64::to_le_bytes));
        bytes
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        use MergeableAggregate::{Avg, Count, Max, Min, Sum};
        let malformed = || execution_error("the bytes are not a partial of PromQL");
        let Some((&[width, code, low, high], body)) = bytes.split_first_chunk() else {
            return malformed();
        };
        let steps = usize::from(u16::from_le_bytes([low, high]));
        let is_known = matches!((width, code), (1, 0) | (1 | 4, 1..=5));
        if !is_known || steps > STEPS_MAX || body.len() != 8 * usize::from(width) * steps {
            return malformed();
        }
        let aggregate = [Sum, Avg, Count, Min, Max].into_iter().find(|known| *known as u8 == code);
        let words = body.as_chunks().0;
        if width == 1 {
            return Ok(Self::new(
                aggregate,
                words.iter().copied().map(f64::from_le_bytes).collect(),
            ));
        }
        let states = words.as_chunks().0.iter().map(|state| {
            let [count, value, error, huge] = state.map(f64::from_le_bytes);
            FloatAccumulator { count, value, error, huge }
        });
        Ok(Self { aggregate, values: Vec::new(), states: states.collect() })
    }

    pub(crate) fn check_shape(
        &self,
        aggregate: Option<MergeableAggregate>,
        steps: usize,
    ) -> Result<()> {
        if self.aggregate != aggregate || self.count_steps() != steps {
            return execution_error("a partial belongs to another program");
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Vec<f64> {
        let Some(aggregate) = self.aggregate else { return self.values };
        self.absorb_values(aggregate, &[]);
        self.states.iter().map(|state| aggregate.finish(state)).collect()
    }

    fn count_steps(&self) -> usize {
        self.values.len().max(self.states.len())
    }

    /// Adds the own values and `others` to the states.
    fn absorb_values(&mut self, aggregate: MergeableAggregate, others: &[f64]) {
        self.states.resize(self.count_steps(), FloatAccumulator::default());
        aggregate.add_steps(&mut self.states, &std::mem::take(&mut self.values));
        aggregate.add_steps(&mut self.states, others);
    }
}
