//! Sorts by series and time in memory: distributes the rows to their series, and sorts the times of each.
//!
//! Scans return long runs of ascending or descending times, which a merge sort passes in linear time. DataFusion's sort takes over
//! if the rows are few or exceed the memory, if there are very many series, or if a time is NULL.

#![expect(clippy::indexing_slicing, reason = "series are numbered below their count")]

use std::{fmt, iter::zip, sync::Arc};

use arrow::{
    array::{Array as _, RecordBatch},
    compute::{SortColumn, interleave_record_batch, lexsort_to_indices},
    datatypes::{Field, Schema},
};
use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::Result,
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryLimit, MemoryReservation},
    },
    logical_expr::EmitTo,
    physical_expr::{LexOrdering, PhysicalExprRef, PhysicalSortExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        aggregates::{
            group_values::{GroupValues, new_group_values},
            order::GroupClustering,
        },
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput as _},
        sorts::sort::SortExec,
        spill::get_record_batch_memory_size,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use hypertide_distributed::{StreamSourceExec, as_integers, is_countable};

use crate::rules::Plan;

const ROWS_MIN: usize = 1024;
/// Greatest number of series, whose keys are sorted without a pause.
const SERIES_MAX: usize = 1 << 17;

/// Operator with the rows of the sort below it, whose input it reads by itself.
#[derive(Clone, Debug)]
pub(super) struct SeriesSortExec {
    sort: Plan,
    order: LexOrdering,
    metrics: ExecutionPlanMetricsSet,
}

impl SeriesSortExec {
    pub(super) fn above(node: &Plan) -> Option<Plan> {
        let order =
            node.downcast_ref::<SortExec>().filter(|sort| sort.fetch().is_none())?.expr().clone();
        let types: Vec<_> =
            order.iter().map(|by| by.expr.data_type(&node.schema()).ok()).collect::<Option<_>>()?;
        let (time, keys) = types.split_last()?;
        let fits = is_countable(time)
            && keys.iter().all(|key| is_countable(key) || key.is_string() || key.is_binary());
        fits.then(|| {
            Arc::new(Self {
                sort: Arc::clone(node),
                order,
                metrics: ExecutionPlanMetricsSet::new(),
            }) as Plan
        })
    }

    async fn run(
        self,
        mut input: SendableRecordBatchStream,
        context: Arc<TaskContext>,
        metrics: BaselineMetrics,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let mut rows = SeriesRows::new(&self, &context)?;
        while let Some(batch) = input.try_next().await? {
            tokio::task::yield_now().await;
            let _timer = metrics.elapsed_compute().timer();
            if !rows.add(batch)? {
                return self.hand_over(rows.batches, Some(input), context);
            }
        }
        if rows.series.iter().map(Vec::len).sum::<usize>() < ROWS_MIN {
            return self.hand_over(rows.batches, None, context);
        }
        let sorted = rows.into_sorted(context.session_config().batch_size(), metrics)?;
        Ok(stream::iter(sorted)
            .then(async |rows| {
                // The task can be cancelled only when it pauses.
                tokio::task::yield_now().await;
                rows
            })
            .boxed())
    }

    fn hand_over(
        &self,
        read: Vec<RecordBatch>,
        rest: Option<SendableRecordBatchStream>,
        context: Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let rows = stream::iter(read).map(Ok).chain(stream::iter(rest).flatten());
        let sort = SortExec::new(
            self.order.clone(),
            StreamSourceExec::of(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows))),
        );
        let sorted = sort.execute(0, context)?;
        let all = sort.metrics().expect("a sort has metrics");
        all.iter()
            .filter(|own| !own.value().name().starts_with("output"))
            .for_each(|own| self.metrics.register(Arc::clone(own)));
        Ok(sorted.boxed())
    }
}

/// The time of a row, with all bits inverted for a descending order, and its batch and position.
type TimedRow = (i64, u32, u32);

/// The rows of one partition of the input.
struct SeriesRows {
    keys: Vec<PhysicalSortExpr>,
    time: PhysicalSortExpr,
    /// `None` without keys.
    numbers: Option<Box<dyn GroupValues>>,
    series: Vec<Vec<TimedRow>>,
    batches: Vec<RecordBatch>,
    memory: MemoryReservation,
    /// Usage of the whole pool from which on the rest is left to sorts that spill, in bytes.
    pool_bytes_max: usize,
    context: Arc<TaskContext>,
}

impl SeriesRows {
    fn new(sort: &SeriesSortExec, context: &Arc<TaskContext>) -> Result<Self> {
        let (time, keys) = sort.order.split_last().expect("an order has a key");
        let fields =
            keys.iter().map(|by| Ok(Field::new("", by.expr.data_type(&sort.schema())?, true)));
        let schema = Arc::new(Schema::new(fields.collect::<Result<Vec<_>>>()?));
        Ok(Self {
            keys: keys.to_vec(),
            time: time.clone(),
            numbers: (!keys.is_empty())
                .then(|| new_group_values(schema, &GroupClustering::None))
                .transpose()?,
            series: vec![Vec::new()],
            batches: Vec::new(),
            memory: MemoryConsumer::new(sort.name()).register(context.memory_pool()),
            pool_bytes_max: match context.memory_pool().memory_limit() {
                MemoryLimit::Finite(bytes) => bytes / 2,
                MemoryLimit::Infinite | MemoryLimit::Unknown => usize::MAX,
            },
            context: Arc::clone(context),
        })
    }

    /// Keeps a batch, and returns false if the general sort has to take over.
    fn add(&mut self, rows: RecordBatch) -> Result<bool> {
        let batch = self.batches.len() as u32;
        self.batches.push(rows.clone());
        let values_of =
            |by: &PhysicalSortExpr| by.expr.evaluate(&rows)?.into_array(rows.num_rows());
        let times = as_integers(&values_of(&self.time)?)?;
        let mut bytes =
            get_record_batch_memory_size(&rows) + 2 * rows.num_rows() * size_of::<TimedRow>();
        let mut of_rows = vec![0; rows.num_rows()];
        if let Some(numbers) = &mut self.numbers {
            let before = numbers.size();
            numbers.intern(
                &self.keys.iter().map(values_of).collect::<Result<Vec<_>>>()?,
                &mut of_rows,
            )?;
            self.series.resize(numbers.len(), Vec::new());
            bytes += numbers.size().saturating_sub(before);
        }
        let flip = -i64::from(self.time.options.descending);
        for (row, (time, number)) in zip(0.., zip(times.values(), of_rows)) {
            self.series[number].push((time ^ flip, batch, row));
        }
        let has_room =
            self.context.memory_pool().reserved().saturating_add(bytes) <= self.pool_bytes_max;
        Ok(times.null_count() == 0
            && self.series.len() <= SERIES_MAX
            && has_room
            && self.memory.try_grow(bytes).is_ok())
    }

    fn into_sorted(
        self,
        batch_rows: usize,
        metrics: BaselineMetrics,
    ) -> Result<impl Iterator<Item = Result<RecordBatch>> + Send> {
        let Self { keys, numbers, mut series, batches, memory, .. } = self;
        let mut order = vec![0];
        if let Some(mut numbers) = numbers {
            let columns = zip(numbers.emit(EmitTo::All)?, keys)
                .map(|(values, by)| SortColumn { values, options: Some(by.options) });
            order = lexsort_to_indices(&columns.collect::<Vec<_>>(), None)?.values().to_vec();
        }
        let mut rows = order.into_iter().flat_map(move |number| {
            let mut own = std::mem::take(&mut series[number as usize]);
            own.sort_by_key(|(time, ..)| *time);
            own
        });
        Ok(std::iter::from_fn(move || {
            let (_timer, _held) = (metrics.elapsed_compute().timer(), &memory);
            let places: Vec<_> = rows
                .by_ref()
                .take(batch_rows)
                .map(|(_, batch, row)| (batch as usize, row as usize))
                .collect();
            (!places.is_empty())
                .then(|| Ok(interleave_record_batch(&Vec::from_iter(&batches), &places)?))
        }))
    }
}

impl DisplayAs for SeriesSortExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SeriesSortExec {
    fn name(&self) -> &'static str {
        "SeriesSortExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.sort.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.sort]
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

    hypertide_distributed::rebuild_with_inputs!(|_own, [sort]| Self::above(&sort).unwrap_or(sort));

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.sort.children()[0].execute(partition, Arc::clone(&context))?;
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let rows = stream::once(self.clone().run(input, context, metrics.clone())).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            rows.map_ok(move |rows| rows.record_output(&metrics)),
        )))
    }
}
