//! The keys and states of the groups that an aggregate with DISTINCT holds in memory.

use std::{iter, sync::Arc};

use arrow::array::{ArrayRef, AsArray as _, BooleanArray, RecordBatch};
use datafusion::{
    error::Result,
    logical_expr::{Accumulator, EmitTo, GroupsAccumulator},
    physical_expr::{GroupsAccumulatorAdapter, PhysicalExprRef, aggregate::AggregateFunctionExpr},
    physical_plan::aggregates::{
        AggregateExec, AggregateInputMode, AggregateMode, aggregate_expressions,
        create_accumulators, evaluate_group_by, finalize_aggregation,
        group_values::{GroupValues, new_group_values},
        order::GroupClustering,
    },
};

use crate::run_aggregate::{are_sparse, evaluate, evaluate_passing};

pub(super) struct DistinctGroups {
    states: GroupStates,
    clustering: GroupClustering,
    /// The arguments of each function, or the columns of its state.
    operands: Vec<Vec<PhysicalExprRef>>,
    /// Number of rows that were added, once for each grouping set.
    rows: usize,
}

enum GroupStates {
    WithoutKeys(Vec<Box<dyn Accumulator>>),
    ByKeys(Box<dyn GroupValues>, Vec<Box<dyn GroupsAccumulator>>),
}

impl DistinctGroups {
    pub(super) fn new(aggregate: &AggregateExec) -> Result<Self> {
        let (keys, functions) = (aggregate.group_expr(), aggregate.aggr_expr());
        let operands = aggregate_expressions(functions, aggregate.mode(), keys.num_group_exprs())?;
        if keys.is_true_no_grouping() {
            let states = GroupStates::WithoutKeys(create_accumulators(functions)?);
            return Ok(Self { states, clustering: GroupClustering::None, operands, rows: 0 });
        }
        let clustering = GroupClustering::try_new(aggregate.group_clustering_mode())?;
        let states = GroupStates::ByKeys(
            new_group_values(keys.group_schema(&aggregate.input().schema())?, &clustering)?,
            functions.iter().map(create_states).collect::<Result<_>>()?,
        );
        Ok(Self { states, clustering, operands, rows: 0 })
    }

    pub(super) fn add(&mut self, aggregate: &AggregateExec, batch: &RecordBatch) -> Result<()> {
        let is_raw = aggregate.mode().input_mode() == AggregateInputMode::Raw;
        let operands = iter::zip(&self.operands, aggregate.filter_expr())
            .map(|(own, filter)| evaluate_operands(own, filter.as_ref().filter(|_| is_raw), batch));
        let operands = operands.collect::<Result<Vec<_>>>()?;
        let (known, states) = match &mut self.states {
            GroupStates::ByKeys(known, states) => (known, states),
            GroupStates::WithoutKeys(states) => {
                self.rows += batch.num_rows();
                return iter::zip(states, &operands).try_for_each(
                    |(state, (values, _))| match is_raw {
                        true => state.update_batch(values),
                        false => state.merge_batch(values),
                    },
                );
            }
        };
        for keys in evaluate_group_by(aggregate.group_expr(), batch)? {
            self.rows += batch.num_rows();
            let (mut groups, before) = (Vec::new(), known.len());
            known.intern(&keys, &mut groups)?;
            let count = known.len();
            if count > before {
                self.clustering.new_groups(&keys, &groups, count)?;
            }
            for (states, (values, filter)) in states.iter_mut().zip(&operands) {
                let passed: Option<Vec<_>> = filter.as_ref().map(|own| {
                    iter::zip(&groups, own)
                        .filter_map(|(group, passes)| passes?.then_some(*group))
                        .collect()
                });
                match is_raw {
                    true => states.update_batch(
                        values,
                        passed.as_ref().unwrap_or(&groups),
                        None,
                        count,
                    )?,
                    false => states.merge_batch(values, &groups, count)?,
                }
            }
        }
        Ok(())
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(super) fn is_sparse(&self) -> bool {
        matches!(&self.states, GroupStates::ByKeys(keys, _) if are_sparse(keys.len(), self.rows))
    }

    /// Returns the groups to which a sorted input adds no more rows.
    pub(super) fn complete(&self) -> Option<EmitTo> {
        self.clustering.emit_to()
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        match &self.states {
            GroupStates::WithoutKeys(states) => states.iter().map(|own| own.size()).sum(),
            GroupStates::ByKeys(keys, states) => {
                keys.size() + states.iter().map(|own| own.size()).sum::<usize>()
            }
        }
    }

    /// Removes groups, and returns their keys with their states or their results.
    pub(super) fn take(
        &mut self,
        aggregate: &AggregateExec,
        groups: EmitTo,
        as_states: bool,
    ) -> Result<Vec<ArrayRef>> {
        let columns = match &mut self.states {
            GroupStates::WithoutKeys(states) => {
                let mode = if as_states { AggregateMode::Partial } else { AggregateMode::Final };
                finalize_aggregation(states, &mode)?
            }
            GroupStates::ByKeys(keys, states) => {
                let mut columns = keys.emit(groups)?;
                for own in states {
                    columns.extend(if as_states {
                        own.state(groups)?
                    } else {
                        vec![own.evaluate(groups)?]
                    });
                }
                columns
            }
        };
        match groups {
            EmitTo::First(count) => self.clustering.remove_groups(count),
            EmitTo::All => *self = Self::new(aggregate)?,
        }
        Ok(columns)
    }
}

fn create_states(function: &Arc<AggregateFunctionExpr>) -> Result<Box<dyn GroupsAccumulator>> {
    if function.groups_accumulator_supported() {
        return function.create_groups_accumulator();
    }
    let function = Arc::clone(function);
    Ok(Box::new(GroupsAccumulatorAdapter::new(move || function.create_accumulator())))
}

/// Returns the operands of the rows that pass a filter, and its result.
fn evaluate_operands(
    operands: &[PhysicalExprRef],
    filter: Option<&PhysicalExprRef>,
    batch: &RecordBatch,
) -> Result<(Vec<ArrayRef>, Option<BooleanArray>)> {
    let Some(filter) = filter else { return Ok((evaluate(operands, batch)?, None)) };
    let passes = filter.evaluate(batch)?.into_array(batch.num_rows())?.as_boolean().clone();
    Ok((evaluate_passing(operands, batch, &passes)?, Some(passes)))
}
