//! Aggregate and window functions over [frames that Hypertide computes](super::range_frame).
//!
//! DataFusion hands such a function the whole partition. The arguments of the inner function are followed by the condition of
//! FILTER, the three positions, and a flag for a descending order.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, BooleanArray, new_empty_array},
    compute::filter,
    datatypes::{Field, FieldRef, Schema},
};
use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::{
        PartitionEvaluator, Signature, TypeSignature, Volatility, WindowFunctionDefinition,
        WindowUDF, WindowUDFImpl,
        function::{PartitionEvaluatorArgs, WindowUDFFieldArgs},
    },
    physical_expr::{
        aggregate::{AggregateExprBuilder, AggregateFunctionExpr},
        expressions::Column,
    },
};

use super::{fold::wrong_arguments, range_frame::find_frames};

/// Number of arguments after those of the inner function.
const FRAME_ARGUMENTS: usize = 5;

#[derive(Debug, PartialEq, Eq, Hash)]
struct RangeFunction {
    name: String,
    inner: WindowFunctionDefinition,
    signature: Signature,
}

/// Returns the function that computes another one over RANGE frames.
pub(super) fn over_ranges(inner: WindowFunctionDefinition) -> Arc<WindowUDF> {
    let name = format!("pg.range.{}", inner.name());
    let signature = Signature::new(TypeSignature::VariadicAny, Volatility::Immutable);
    Arc::new(WindowUDF::from(RangeFunction { name, inner, signature }))
}

impl WindowUDFImpl for RangeFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        let (fields, _) = split_arguments(args.input_fields())?;
        let result = self.inner.return_field(fields, args.name())?;
        Ok(Arc::new(Field::new(args.name(), result.data_type().clone(), true)))
    }

    fn partition_evaluator(
        &self,
        args: PartitionEvaluatorArgs<'_>,
    ) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(match &self.inner {
            WindowFunctionDefinition::WindowUDF(function) => {
                RangeEvaluator::Window(function.partition_evaluator_factory(args)?)
            }
            WindowFunctionDefinition::AggregateUDF(function) => {
                let (fields, _) = split_arguments(args.input_fields())?;
                let columns = fields
                    .iter()
                    .enumerate()
                    .map(|(at, field)| Arc::new(Column::new(field.name(), at)) as _);
                let builder = AggregateExprBuilder::new(Arc::clone(function), columns.collect());
                let builder =
                    builder.schema(Arc::new(Schema::new(fields.to_vec()))).alias(&self.name);
                RangeEvaluator::Aggregate(Box::new(builder.build()?))
            }
        }))
    }
}

/// Computes a function for one partition.
#[derive(Debug)]
enum RangeEvaluator {
    Window(Box<dyn PartitionEvaluator>),
    Aggregate(Box<AggregateFunctionExpr>),
}

impl PartitionEvaluator for RangeEvaluator {
    fn evaluate_all(&mut self, values: &[ArrayRef], _rows: usize) -> Result<ArrayRef> {
        let (values, [kept, own, start, end, descending]) = split_arguments(values)?;
        let descending = descending.as_boolean_opt().ok_or_else(wrong_arguments)?.true_count() > 0;
        let frames = find_frames([own, start, end], descending)?;
        match self {
            Self::Window(function) => function.evaluate_ranges(values, &frames),
            Self::Aggregate(function) => {
                let kept = kept.as_boolean_opt().ok_or_else(wrong_arguments)?;
                let values = values.iter().map(|column| filter(column, kept));
                let values = values.collect::<Result<Vec<_>, _>>()?;
                aggregate_frames(function, &values, &filter_frames(frames, kept))
            }
        }
    }
}

fn split_arguments<T>(arguments: &[T]) -> Result<(&[T], &[T; FRAME_ARGUMENTS])> {
    Ok(arguments.split_last_chunk().ok_or_else(wrong_arguments)?)
}

/// Returns the positions of frames among the rows that pass FILTER.
#[expect(clippy::indexing_slicing, reason = "frames lie within their partition")]
fn filter_frames(frames: Vec<Range<usize>>, kept: &BooleanArray) -> Vec<Range<usize>> {
    let mut kept_before = vec![0; kept.len() + 1];
    for (row, is_kept) in kept.iter().enumerate() {
        kept_before[row + 1] = kept_before[row] + usize::from(is_kept == Some(true));
    }
    frames.into_iter().map(|frame| kept_before[frame.start]..kept_before[frame.end]).collect()
}

/// Aggregates frames whose ends never move back. Each row enters and leaves the accumulator once.
fn aggregate_frames(
    function: &AggregateFunctionExpr,
    values: &[ArrayRef],
    frames: &[Range<usize>],
) -> Result<ArrayRef> {
    let mut accumulator = match frames.last() {
        None => return Ok(new_empty_array(function.field().data_type())),
        Some(Range { start: 0, .. }) => function.create_accumulator()?,
        Some(_) => function.create_sliding_accumulator()?,
    };
    let of_no_rows = function.create_accumulator()?.evaluate()?;
    let slice = |rows: Range<usize>| -> Vec<ArrayRef> {
        values.iter().map(|column| column.slice(rows.start, rows.len())).collect()
    };
    let mut held = &(0..0);
    let mut results = Vec::with_capacity(frames.len());
    for frame in frames {
        if held.end < frame.end {
            accumulator.update_batch(&slice(held.end..frame.end))?;
        }
        if held.start < frame.start {
            accumulator.retract_batch(&slice(held.start..frame.start))?;
        }
        results.push(match results.last() {
            _ if frame.is_empty() => of_no_rows.clone(),
            Some(last) if frame == held => ScalarValue::clone(last),
            _ => accumulator.evaluate()?,
        });
        held = frame;
    }
    ScalarValue::iter_to_array(results)
}
