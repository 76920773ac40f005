//! Computes moving sums, counts and averages over `ROWS n PRECEDING` and its kin a batch at a time.
//!
//! DataFusion's operator slices arrays and builds a value for each row. This one keeps the rows that later frames need, and loops.

#![expect(clippy::indexing_slicing, reason = "frames lie within the kept rows")]

use std::{fmt, ops::Range, sync::Arc};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, Float64Array, Int64Array, RecordBatch},
    compute::{concat_batches, partition},
    datatypes::{DataType, Float64Type, Int64Type},
};
use datafusion::{
    common::{
        ScalarValue,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{WindowFrameBound, WindowFrameUnits},
    physical_expr::{PhysicalExprRef, window::SlidingAggregateWindowExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties, WindowExpr,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput as _},
        stream::RecordBatchStreamAdapter,
        windows::BoundedWindowAggExec,
    },
};
use futures::{TryStreamExt as _, stream};
use hypertide_runtime::Error;
use hypertide_sql::functions::aggregate::sum_floats;

use super::Plan;

/// Greatest distance of a frame's end from its row.
const DISTANCE_MAX: u64 = 4096;

/// Puts a [`MovingSumsExec`] above each window operator whose functions it can compute.
pub(crate) fn compute_moving_sums(plan: Plan) -> Result<Plan> {
    let plan = plan.transform_up(|node| {
        Ok(MovingSumsExec::above(&node).map_or_else(|| Transformed::no(node), Transformed::yes))
    });
    Ok(plan?.data)
}

/// Operator with the rows of the window operator below it, whose input it reads by itself.
#[derive(Clone, Debug)]
struct MovingSumsExec {
    window: Plan,
    keys: Vec<PhysicalExprRef>,
    functions: Vec<MovingSum>,
    metrics: ExecutionPlanMetricsSet,
}

#[derive(Clone, Debug)]
struct MovingSum {
    compute: fn(&ArrayRef, &[Range<usize>]) -> Result<ArrayRef>,
    argument: PhysicalExprRef,
    /// Distances of the first and the last row of a frame.
    ends: [isize; 2],
}

impl MovingSum {
    fn of(function: &Arc<dyn WindowExpr>) -> Option<Self> {
        let aggregate =
            function.as_any().downcast_ref::<SlidingAggregateWindowExpr>()?.get_aggregate_expr();
        let frame = function.get_window_frame();
        let [argument] = function.expressions().try_into().ok()?;
        // Only the name tells that there is a filter.
        let is_plain = frame.units == WindowFrameUnits::Rows
            && function.name().contains(" ROWS ")
            && !function.name().contains(" FILTER ");
        let compute = match (aggregate.fun().name(), aggregate.field().data_type()) {
            ("pg.sum_float8", _) => float_sums,
            ("pg.window_count", _) => counts,
            ("sum", DataType::Int64) => integer_sums,
            _ => return None,
        };
        let distance = |bound: &WindowFrameBound| match bound {
            WindowFrameBound::CurrentRow => Some(0),
            WindowFrameBound::Preceding(ScalarValue::UInt64(Some(rows @ ..=DISTANCE_MAX))) => {
                Some(-(*rows as isize))
            }
            WindowFrameBound::Following(ScalarValue::UInt64(Some(rows @ ..=DISTANCE_MAX))) => {
                Some(*rows as isize)
            }
            _ => None,
        };
        is_plain.then_some(Self {
            compute,
            argument,
            ends: [distance(&frame.start_bound)?, distance(&frame.end_bound)?],
        })
    }
}

/// Returns the sum of each frame, from those of all first rows.
fn frame_totals(
    values: impl Iterator<Item = i128>,
    frames: &[Range<usize>],
) -> impl Iterator<Item = i128> {
    let mut total = 0;
    let totals = [0].into_iter().chain(values).map(|value| {
        total += value;
        total
    });
    let totals: Vec<i128> = totals.collect();
    frames.iter().map(move |frame| totals[frame.end] - totals[frame.start])
}

fn counts(values: &ArrayRef, frames: &[Range<usize>]) -> Result<ArrayRef> {
    Ok(Arc::new(match values.logical_nulls() {
        Some(nulls) => Int64Array::from_iter_values(
            frame_totals(nulls.iter().map(i128::from), frames).map(|count| count as i64),
        ),
        None => Int64Array::from_iter_values(frames.iter().map(|frame| frame.len() as i64)),
    }))
}

fn integer_sums(values: &ArrayRef, frames: &[Range<usize>]) -> Result<ArrayRef> {
    let values = values.as_primitive::<Int64Type>();
    let counts = frame_totals(values.iter().map(|own| own.is_some().into()), frames);
    let sums = frame_totals(values.iter().map(|own| own.map_or(0, i128::from)), frames);
    let sums =
        sums.zip(counts).map(|(sum, count)| (count > 0).then(|| i64::try_from(sum)).transpose());
    Ok(Arc::new(
        sums.collect::<Result<Int64Array, _>>()
            .map_err(|_| Error::of("22003", "bigint out of range"))?,
    ))
}

/// Adds each frame in its order, as PostgreSQL does.
fn float_sums(values: &ArrayRef, frames: &[Range<usize>]) -> Result<ArrayRef> {
    let values = values.as_primitive::<Float64Type>();
    let sums = frames.iter().cloned().map(|frame| match values.nulls() {
        None => sum_floats(values.values()[frame].iter()),
        Some(nulls) => {
            sum_floats(frame.filter(|row| nulls.is_valid(*row)).map(|row| &values.values()[row]))
        }
    });
    Ok(Arc::new(sums.collect::<Result<Float64Array, _>>()?))
}

impl MovingSumsExec {
    fn above(node: &Plan) -> Option<Plan> {
        let window = node
            .downcast_ref::<BoundedWindowAggExec>()
            .filter(|own| own.input_order_mode == InputOrderMode::Sorted)?;
        let keys = window.window_expr().first()?.partition_by().to_vec();
        let functions = window
            .window_expr()
            .iter()
            .map(|own| MovingSum::of(own).filter(|_| own.partition_by() == keys));
        let functions = functions.collect::<Option<_>>()?;
        Some(Arc::new(Self {
            window: Arc::clone(node),
            keys,
            functions,
            metrics: ExecutionPlanMetricsSet::new(),
        }))
    }

    /// Returns the number of rows that frames need before and after their row.
    fn reach(&self) -> [usize; 2] {
        [-1, 1].map(|sign| {
            self.functions
                .iter()
                .flat_map(|own| own.ends)
                .fold(0, |far, end| (end * sign).max(far))
                .unsigned_abs()
        })
    }

    /// Returns the result for some of the rows.
    fn extend(&self, rows: &RecordBatch, wanted: Range<usize>) -> Result<RecordBatch> {
        let compute = |expr: &PhysicalExprRef| expr.evaluate(rows)?.into_array(rows.num_rows());
        let partitions = match self.keys.is_empty() {
            true => Vec::from_iter(std::iter::once(0..rows.num_rows())),
            false => {
                partition(&self.keys.iter().map(compute).collect::<Result<Vec<_>>>()?)?.ranges()
            }
        };
        let mut columns = rows.slice(wanted.start, wanted.len()).columns().to_vec();
        for MovingSum { compute: sum, argument, ends: [first, last] } in &self.functions {
            let mut frames = Vec::with_capacity(wanted.len());
            for own in &partitions {
                let within = |row: usize, distance| {
                    row.saturating_add_signed(distance).clamp(own.start, own.end)
                };
                frames.extend(
                    (own.start.max(wanted.start)..own.end.min(wanted.end))
                        .map(|row| within(row, *first)..within(row, (last + 1).max(*first))),
                );
            }
            columns.push(sum(&compute(argument)?, &frames)?);
        }
        Ok(RecordBatch::try_new(self.schema(), columns)?)
    }
}

/// The work on one partition of the input.
struct MovingRows {
    operator: MovingSumsExec,
    /// `None` after its end.
    input: Option<SendableRecordBatchStream>,
    kept: RecordBatch,
    /// Number of kept rows that were returned already.
    returned: usize,
    metrics: BaselineMetrics,
}

impl MovingRows {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let [before, after] = self.operator.reach();
        while let Some(input) = &mut self.input {
            // Sorted rows never make the task wait, and it can be cancelled only when it pauses.
            tokio::task::yield_now().await;
            match input.try_next().await? {
                Some(rows) => self.kept = concat_batches(&self.kept.schema(), [&self.kept, &rows])?,
                None => self.input = None,
            }
            let end =
                self.kept.num_rows().saturating_sub(if self.input.is_some() { after } else { 0 });
            if end > self.returned {
                let _timer = self.metrics.elapsed_compute().timer();
                let rows = self.operator.extend(&self.kept, self.returned..end)?;
                let dropped = end.saturating_sub(before);
                self.kept = self.kept.slice(dropped, self.kept.num_rows() - dropped);
                self.returned = end - dropped;
                return Ok(Some(rows.record_output(&self.metrics)));
            }
        }
        Ok(None)
    }
}

impl DisplayAs for MovingSumsExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for MovingSumsExec {
    fn name(&self) -> &'static str {
        "MovingSumsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.window.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.window]
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    hypertide_distributed::rebuild_with_inputs!(
        |_own, [window]| Self::above(&window).unwrap_or(window)
    );

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.window.children()[0].execute(partition, context)?;
        let work = MovingRows {
            operator: self.clone(),
            kept: RecordBatch::new_empty(input.schema()),
            input: Some(input),
            returned: 0,
            metrics: BaselineMetrics::new(&self.metrics, partition),
        };
        let rows = stream::try_unfold(work, |mut work| async move {
            Ok(work.next_batch().await?.map(|rows| (rows, work)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
