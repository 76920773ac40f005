//! The columns of the states of an aggregate with DISTINCT, and their division into small batches.

use std::{iter, ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, ListArray, RecordBatch, UInt32Array},
    buffer::OffsetBuffer,
    compute::{interleave, take},
    datatypes::{DataType, Schema, SchemaRef},
};
use datafusion::{
    error::Result,
    execution::{TaskContext, memory_pool::MemoryLimit},
    physical_expr::aggregate::AggregateFunctionExpr,
    physical_plan::{
        ExecutionPlan as _,
        aggregates::{AggregateExec, AggregateMode, create_accumulators, finalize_aggregation},
    },
};
use futures::{StreamExt as _, stream};
use hypertide_sql::functions::aggregate::has_small_states;

use super::BatchStream;

/// Sorts and repartitions fill their batches by the number of rows. Such a batch of states takes this part of the memory: one in so many.
const MEMORY_SHARE: usize = 32;

/// A row of states, and some positions in each of its lists.
type GroupPiece = (usize, Range<usize>);

#[derive(Clone, Debug)]
pub struct StateLayout {
    /// The keys, and then the state of each function.
    pub schema: SchemaRef,
    pub(super) keys: usize,
    /// Positions of the states that list distinct values.
    pub lists: Vec<usize>,
    functions: Vec<Arc<AggregateFunctionExpr>>,
}

impl StateLayout {
    /// Returns `None` if an aggregate has no DISTINCT, or another function with an order or a large state.
    pub fn of(aggregate: &AggregateExec) -> Result<Option<Self>> {
        let (keys, functions) = (aggregate.group_expr().num_group_exprs(), aggregate.aggr_expr());
        if !functions.iter().any(|own| own.is_distinct()) {
            return Ok(None);
        }
        let mut fields: Vec<_> = aggregate.schema().fields().iter().take(keys).cloned().collect();
        let mut lists = Vec::new();
        for function in functions {
            let (name, states) = (function.fun().name(), function.state_fields()?);
            match (function.is_distinct(), &function.expressions()[..], &states[..]) {
                _ if !function.order_bys().is_empty() => return Ok(None),
                (false, ..) if has_small_states(name) => {}
                (true, [_], [state])
                    if matches!(name, "count" | "sum")
                        && matches!(state.data_type(), DataType::List(_)) =>
                {
                    lists.push(fields.len());
                }
                _ => return Ok(None),
            }
            fields.extend(states);
        }
        Ok(Some(Self {
            schema: Arc::new(Schema::new(fields)),
            keys,
            lists,
            functions: functions.to_vec(),
        }))
    }

    /// Cuts states into batches with about as many values as other batches have rows. Their order stays. A large group takes several
    /// rows, of which only the first has the states of the other functions.
    pub(super) fn cut(&self, states: RecordBatch, context: &TaskContext) -> Result<BatchStream> {
        let size = context.session_config().batch_size();
        let lists: Vec<ListArray> =
            self.lists.iter().map(|at| states.column(*at).as_list().clone()).collect();
        let width = match context.memory_pool().memory_limit() {
            MemoryLimit::Finite(limit) if self.keys > 0 => {
                let value_bytes = lists
                    .iter()
                    .map(|own| own.values().get_buffer_memory_size() / own.values().len().max(1));
                (limit / MEMORY_SHARE / size / value_bytes.sum::<usize>().max(1)).clamp(1, size)
            }
            _ => size,
        };
        let mut pieces = (0..states.num_rows()).flat_map(move |group| {
            let end = lists.iter().fold(1, |end, own| end.max(own.value_length(group) as usize));
            (0..end).step_by(width).map(move |start| (group, start..end.min(start + width)))
        });
        let neutral = finalize_aggregation(
            &mut create_accumulators(&self.functions)?,
            &AggregateMode::Partial,
        )?;
        let layout = self.clone();
        let batches = iter::from_fn(move || {
            let (mut rows, mut values) = (Vec::new(), 0);
            while values < size
                && let Some(piece) = pieces.next()
            {
                values += piece.1.len();
                rows.push(piece);
            }
            (values > 0).then(|| layout.copy_pieces(&states, &neutral, &rows))
        });
        Ok(stream::iter(batches).boxed())
    }

    fn copy_pieces(
        &self,
        states: &RecordBatch,
        neutral: &[ArrayRef],
        pieces: &[GroupPiece],
    ) -> Result<RecordBatch> {
        let groups = UInt32Array::from_iter_values(pieces.iter().map(|own| own.0 as u32));
        let sources: Vec<_> = pieces
            .iter()
            .map(|(group, values)| if values.start == 0 { (0, *group) } else { (1, 0) })
            .collect();
        let neutral = iter::repeat_n(None, self.keys).chain(neutral.iter().map(Some));
        let columns =
            states.columns().iter().zip(neutral).enumerate().map(|(at, (own, neutral))| {
                match neutral {
                    _ if self.lists.contains(&at) => copy_values(own.as_list(), pieces),
                    Some(neutral) if sources.contains(&(1, 0)) => {
                        Ok(interleave(&[own, neutral], &sources)?)
                    }
                    _ => Ok(take(own, &groups, None)?),
                }
            });
        Ok(RecordBatch::try_new(states.schema(), columns.collect::<Result<_>>()?)?)
    }
}

#[expect(clippy::indexing_slicing, reason = "each group has a list")]
fn copy_values(lists: &ListArray, pieces: &[GroupPiece]) -> Result<ArrayRef> {
    let (field, offsets, values, _) = lists.clone().into_parts();
    let ranges = pieces.iter().map(|(group, own)| {
        let [start, end] = [offsets[*group] as u32, offsets[group + 1] as u32];
        start + own.start as u32..end.min(start + own.end as u32)
    });
    let values = take(&values, &UInt32Array::from(Vec::from_iter(ranges.clone().flatten())), None)?;
    Ok(Arc::new(ListArray::try_new(
        field,
        OffsetBuffer::from_lengths(ranges.map(|own| own.len())),
        values,
        None,
    )?))
}
