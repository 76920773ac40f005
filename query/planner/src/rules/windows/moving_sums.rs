//! Computes moving sums, counts, averages and extremes over `ROWS n PRECEDING` and its kin, and [running totals](super::running_totals), a batch at a time.
//!
//! DataFusion's operator slices arrays and builds a value for each row. This one keeps the rows that later frames need, and loops.

#![expect(clippy::indexing_slicing, reason = "frames lie within the kept rows")]

use std::{cmp::Ordering, collections::VecDeque, fmt, ops::Range, sync::Arc};

use arrow::{
    array::{
        Array as _, ArrayRef, AsArray as _, Float64Array, Int64Array, RecordBatch, UInt64Array,
        make_comparator,
    },
    compute::{SortOptions, concat_batches, partition, take},
    datatypes::{DataType, Float64Type, Int64Type},
};
use datafusion::{
    common::{ScalarValue, tree_node::TreeNodeRecursion},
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

use super::{Plan, running_totals::RunningTotal};

/// Greatest distance of a frame's end from its row.
const DISTANCE_MAX: u64 = 4096;

/// Operator with the rows of the window operator below it, whose input it reads by itself.
#[derive(Clone, Debug)]
pub(super) struct MovingSumsExec {
    window: Plan,
    keys: Vec<PhysicalExprRef>,
    /// The keys and the order, if a frame ends with the last row that is equal in these.
    peer_keys: Option<Vec<PhysicalExprRef>>,
    functions: Vec<FrameFunction>,
    metrics: ExecutionPlanMetricsSet,
}

#[derive(Clone, Debug)]
enum FrameFunction {
    Moving(MovingSum),
    Running(RunningTotal),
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
        let compute: fn(&ArrayRef, &[Range<usize>]) -> _ =
            match (aggregate.fun().name(), aggregate.field().data_type()) {
                ("pg.sum_float8", _) => float_sums,
                ("pg.window_count", _) => counts,
                ("sum", DataType::Int64) => integer_sums,
                ("pg.window_min", own) if own.is_primitive() => {
                    |values, frames| extremes(values, frames, Ordering::Less)
                }
                ("pg.window_max", own) if own.is_primitive() => {
                    |values, frames| extremes(values, frames, Ordering::Greater)
                }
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
        (frame.units == WindowFrameUnits::Rows).then_some(Self {
            compute,
            argument,
            ends: [distance(&frame.start_bound)?, distance(&frame.end_bound)?],
        })
    }

    fn frames(&self, partitions: &[Range<usize>], wanted: &Range<usize>) -> Vec<Range<usize>> {
        let [first, last] = self.ends;
        let mut frames = Vec::with_capacity(wanted.len());
        for own in partitions {
            let within = |row: usize, distance| {
                row.saturating_add_signed(distance).clamp(own.start, own.end)
            };
            frames.extend(
                (own.start.max(wanted.start)..own.end.min(wanted.end))
                    .map(|row| within(row, first)..within(row, (last + 1).max(first))),
            );
        }
        frames
    }
}

/// Returns the runs of rows with equal keys.
fn equal_runs(keys: &[PhysicalExprRef], rows: &RecordBatch) -> Result<Vec<Range<usize>>> {
    if keys.is_empty() {
        return Ok(Vec::from_iter(std::iter::once(0..rows.num_rows())));
    }
    let values = keys.iter().map(|key| key.evaluate(rows)?.into_array(rows.num_rows()));
    Ok(partition(&values.collect::<Result<Vec<_>>>()?)?.ranges())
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

/// Keeps the rows of a frame that beat all its later ones. Both ends of the frames ascend.
fn extremes(values: &ArrayRef, frames: &[Range<usize>], winning: Ordering) -> Result<ArrayRef> {
    let compare = make_comparator(values, values, SortOptions::default())?;
    let (mut leaders, mut next) = (VecDeque::new(), 0);
    let best = frames.iter().map(|frame| {
        for row in (next..frame.end).filter(|row| values.is_valid(*row)) {
            while leaders.pop_back_if(|own| compare(*own, row) != winning).is_some() {}
            leaders.push_back(row);
        }
        next = frame.end;
        while leaders.pop_front_if(|own| *own < frame.start).is_some() {}
        leaders.front().map(|row| *row as u64)
    });
    Ok(take(values, &best.collect::<UInt64Array>(), None)?)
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
    pub(super) fn above(node: &Plan) -> Option<Plan> {
        let window = node
            .downcast_ref::<BoundedWindowAggExec>()
            .filter(|own| own.input_order_mode == InputOrderMode::Sorted)?;
        let first = window.window_expr().first()?;
        let keys = first.partition_by().to_vec();
        let functions = window.window_expr().iter().map(|own| {
            // Only the name tells that there is a filter.
            let is_plain = own.name().contains(" BETWEEN ") && !own.name().contains(" FILTER ");
            (is_plain && own.partition_by() == keys && own.order_by() == first.order_by())
                .then_some(())?;
            MovingSum::of(own)
                .map(FrameFunction::Moving)
                .or_else(|| RunningTotal::of(own).map(FrameFunction::Running))
        });
        let functions: Vec<_> = functions.collect::<Option<_>>()?;
        let has_peers = functions
            .iter()
            .any(|own| matches!(own, FrameFunction::Running(total) if total.includes_peers));
        let peer_keys = has_peers.then(|| {
            keys.iter().chain(first.order_by().iter().map(|by| &by.expr)).cloned().collect()
        });
        Some(Arc::new(Self {
            window: Arc::clone(node),
            keys,
            peer_keys,
            functions,
            metrics: ExecutionPlanMetricsSet::new(),
        }))
    }

    /// Returns the number of rows that frames need before and after their row.
    fn reach(&self) -> [usize; 2] {
        [-1, 1].map(|sign| {
            self.functions
                .iter()
                .flat_map(|own| match own {
                    FrameFunction::Moving(sum) => sum.ends,
                    FrameFunction::Running(_) => [-1, 0],
                })
                .fold(0, |far, end| (end * sign).max(far))
                .unsigned_abs()
        })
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
    /// The last row that was returned.
    last: Option<RecordBatch>,
    metrics: BaselineMetrics,
}

impl MovingRows {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let [before, after] = self.operator.reach();
        while self.input.is_some() {
            self.read_more().await?;
            let _timer = self.metrics.elapsed_compute().timer();
            let peers = self
                .operator
                .peer_keys
                .as_ref()
                .map_or(Ok(Vec::new()), |keys| equal_runs(keys, &self.kept))?;
            let mut end = self.kept.num_rows();
            if self.input.is_some() {
                end = end.saturating_sub(after);
                end = peers.iter().map(|own| own.start).rfind(|start| *start <= end).unwrap_or(end);
            }
            if end > self.returned {
                let rows = self.extend(self.returned..end, &peers)?;
                let dropped = end.saturating_sub(before);
                self.kept = self.kept.slice(dropped, self.kept.num_rows() - dropped);
                self.returned = end - dropped;
                self.last = Some(rows.slice(rows.num_rows() - 1, 1));
                return Ok(Some(rows.record_output(&self.metrics)));
            }
        }
        Ok(None)
    }

    /// Reads more rows than are kept, so that many peers are copied only a few times.
    async fn read_more(&mut self) -> Result<()> {
        let (mut batches, mut count) = (vec![self.kept.clone()], 0);
        while let Some(input) = self.input.as_mut().filter(|_| count <= self.kept.num_rows()) {
            // Sorted rows never make the task wait, and it can be cancelled only when it pauses.
            tokio::task::yield_now().await;
            match input.try_next().await? {
                Some(rows) => {
                    count += rows.num_rows();
                    batches.push(rows);
                }
                None => self.input = None,
            }
        }
        self.kept = concat_batches(&self.kept.schema(), &batches)?;
        Ok(())
    }

    /// Returns the result for some of the kept rows, which divide no peers.
    fn extend(&self, wanted: Range<usize>, peers: &[Range<usize>]) -> Result<RecordBatch> {
        let partitions = equal_runs(&self.operator.keys, &self.kept)?;
        let rows = self.kept.slice(wanted.start, wanted.len());
        let mut columns = rows.columns().to_vec();
        for function in &self.operator.functions {
            columns.push(match function {
                FrameFunction::Moving(sum) => {
                    let values =
                        sum.argument.evaluate(&self.kept)?.into_array(self.kept.num_rows())?;
                    (sum.compute)(&values, &sum.frames(&partitions, &wanted))?
                }
                FrameFunction::Running(total) => {
                    let starts =
                        partitions.iter().filter_map(|own| own.start.checked_sub(wanted.start));
                    let totals = total.compute(
                        &rows,
                        self.last.as_ref().map(|own| own.column(columns.len())),
                        starts,
                    )?;
                    let peers = peers.iter().filter(|own| wanted.contains(&own.start));
                    let ends = peers.flat_map(|own| {
                        std::iter::repeat_n((own.end - 1 - wanted.start) as u64, own.len())
                    });
                    if total.includes_peers {
                        take(&totals, &UInt64Array::from_iter_values(ends), None)?
                    } else {
                        totals
                    }
                }
            });
        }
        Ok(RecordBatch::try_new(self.operator.schema(), columns)?)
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
            last: None,
            metrics: BaselineMetrics::new(&self.metrics, partition),
        };
        let rows = stream::try_unfold(work, |mut work| async move {
            Ok(work.next_batch().await?.map(|rows| (rows, work)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
