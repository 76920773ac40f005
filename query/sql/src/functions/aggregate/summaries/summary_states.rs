//! Summaries as the states of groups.

use arrow::{array::ArrayRef, datatypes::DataType};

use crate::{
    Error,
    functions::{
        Arguments,
        aggregate::{group_states::GroupStates, own_function::NewStates},
    },
    pg_types::summary::{MergeableState, TimedValue},
};

/// Adds the rows of a batch to their groups.
type AddRows<S> = fn(&Arguments, SummaryRows<'_, S>) -> Result<(), Error>;

struct SummaryStates<S> {
    /// `None` for a group without rows that count.
    states: Vec<Option<S>>,
    /// Sum over all states. DataFusion asks for it after each batch.
    heap_bytes: usize,
    add_rows: AddRows<S>,
}

/// Creates states without groups.
pub(super) fn new_states<S: MergeableState>(add_rows: AddRows<S>) -> NewStates {
    Ok(Box::new(SummaryStates { states: Vec::new(), heap_bytes: 0, add_rows }))
}

impl<S: MergeableState> SummaryStates<S> {
    fn add_batch(
        &mut self,
        columns: &[ArrayRef],
        groups: &[usize],
        add: AddRows<S>,
    ) -> Result<(), Error> {
        let columns = columns.iter().cloned().map(|column| (column, false)).collect();
        let args = Arguments::new(columns, groups.len(), true, DataType::Utf8)?;
        add(&args, SummaryRows { owner: self, groups })
    }

    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn encode_first(
        &self,
        count: usize,
        encode: fn(&S) -> Result<String, Error>,
    ) -> Result<ArrayRef, Error> {
        let texts = Arguments::new(Vec::new(), count, true, DataType::Utf8)?;
        texts.each_row(&mut |group| self.states[group].as_ref().map(encode).transpose())
    }
}

impl<S: MergeableState> GroupStates for SummaryStates<S> {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self { states: Vec::new(), heap_bytes: 0, add_rows: self.add_rows })
    }

    fn count(&self) -> usize {
        self.states.len()
    }

    fn resize(&mut self, count: usize) {
        self.states.resize_with(count, || None);
    }

    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.add_batch(arguments, groups, self.add_rows)
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.add_batch(states, groups, |args, rows| rows.merge_texts(args, S::from_text))
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        Ok(vec![self.encode_first(count, |state| Ok(state.to_text()))?])
    }

    fn results(&self, count: usize) -> Result<ArrayRef, Error> {
        self.encode_first(count, S::to_result)
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        let removed = self.states.drain(..count).flatten();
        self.heap_bytes -= removed.map(|state| state.heap_bytes()).sum::<usize>();
        // An aggregate that spills expects the memory back.
        self.states.shrink_to(2 * self.states.len());
        Ok(())
    }

    fn size(&self) -> usize {
        self.states.capacity() * size_of::<Option<S>>() + self.heap_bytes
    }
}

/// The rows of a batch, each with the state of its group.
pub(super) struct SummaryRows<'a, S> {
    owner: &'a mut SummaryStates<S>,
    groups: &'a [usize],
}

impl<S: MergeableState> SummaryRows<'_, S> {
    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    pub(super) fn for_each(
        self,
        add: impl Fn(&mut Option<S>, usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for (row, group) in self.groups.iter().enumerate() {
            let state = &mut self.owner.states[*group];
            self.owner.heap_bytes -= state.as_ref().map_or(0, S::heap_bytes);
            add(state, row)?;
            self.owner.heap_bytes += state.as_ref().map_or(0, S::heap_bytes);
        }
        Ok(())
    }

    /// Visits the rows that have a time in the argument `at`, and a value in the next one.
    pub(super) fn for_each_point(
        self,
        args: &Arguments,
        at: usize,
        add: impl Fn(&mut Option<S>, TimedValue, usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let times = args.reader::<Option<i64>>(at)?;
        let values = args.reader::<Option<f64>>(at + 1)?;
        self.for_each(|state, row| match times.value(row).zip(values.value(row)) {
            Some((time, value)) => add(state, TimedValue::new(time, value)?, row),
            None => Ok(()),
        })
    }

    /// Merges the states that the only argument encodes.
    pub(super) fn merge_texts(
        self,
        args: &Arguments,
        decode: fn(&str) -> Result<S, Error>,
    ) -> Result<(), Error> {
        let texts = args.reader::<Option<&str>>(0)?;
        self.for_each(|state, row| match texts.value(row) {
            Some(text) => merge_into(state, decode(text)?),
            None => Ok(()),
        })
    }
}

pub(super) fn merge_into<S: MergeableState>(state: &mut Option<S>, other: S) -> Result<(), Error> {
    match state {
        Some(own) => own.merge(other)?,
        None => *state = Some(other),
    }
    Ok(())
}
