//! Merges the stored partials of one time slice.

use std::{iter::zip, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::{filter_record_batch, not},
    datatypes::{DataType, Schema, SchemaRef},
};
use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext, memory_pool::MemoryConsumer},
    logical_expr::EmitTo,
    physical_expr::{aggregate::AggregateFunctionExpr, expressions::Column},
    physical_plan::{
        ExecutionPlan as _,
        aggregates::{AggregateExec, AggregateMode},
        empty::EmptyExec,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use hypertide_distributed::{ChunkScanExec, StreamSourceExec};
use hypertide_proto::schema;
use tokio::sync::mpsc;

use super::{
    Plan,
    repeated_buckets::{BucketSpans, RepeatedBuckets},
    scan_below, with_inputs,
};
use crate::rules::{prepare_expressions, push_down::scan_hints::column_below};

/// Functions whose result for one row is their argument, if both have the same type.
const KEEPING_FUNCTIONS: [&str; 5] = ["sum", "min", "max", "pg.sum_float4", "pg.sum_float8"];

type Batches = BoxStream<'static, Result<RecordBatch>>;

/// An aggregate whose keys are columns of a scan, among them its time.
#[derive(Debug)]
pub(super) struct SliceMerge {
    /// Output schema.
    pub(super) schema: SchemaRef,
    /// The aggregate in one step, over no rows.
    pub(super) aggregate: Plan,
    /// Positions of the keys in the input, the bucket first.
    key_positions: Vec<usize>,
    /// The same keys in the scan.
    key_columns: Vec<schema::Column>,
    outputs: Vec<SingleOutput>,
}

/// An output column for groups of one row.
#[derive(Debug)]
enum SingleOutput {
    /// The column of the input at this position.
    Kept(usize),
    Computed(Arc<AggregateFunctionExpr>),
}

/// The rows of a time slice.
pub(super) struct SliceRows {
    /// Takes the place of the scan in `input`.
    pub(super) scan: ChunkScanExec,
    pub(super) input: Plan,
    pub(super) partition: usize,
    pub(super) context: Arc<TaskContext>,
}

impl SliceMerge {
    /// Returns the merge for the partial step of an aggregate with this output; `None` if that needs more than it can do.
    pub(super) fn of(partial: &AggregateExec, schema: SchemaRef) -> Result<Option<Self>> {
        let Some(mut keys) = plain_keys(partial) else { return Ok(None) };
        let mut outputs: Vec<_> = keys.iter().map(|(at, _)| SingleOutput::Kept(*at)).collect();
        let time = scan_below(partial.input(), true).and_then(|scan| scan.spec().time.as_ref());
        let bucket = keys.iter().position(|(_, column)| Some(&column.name) == time);
        let is_plain = zip(partial.aggr_expr(), partial.filter_expr())
            .all(|(function, filter)| function.order_bys().is_empty() && filter.is_none());
        let Some(bucket) = bucket.filter(|_| is_plain) else { return Ok(None) };
        keys.swap(0, bucket);

        let input = partial.input().schema();
        let aggregate: Plan = Arc::new(AggregateExec::try_new(
            AggregateMode::Single,
            partial.group_expr().clone(),
            partial.aggr_expr().to_vec(),
            partial.filter_expr().to_vec(),
            Arc::new(EmptyExec::new(Arc::clone(&input))),
            partial.input_schema(),
        )?);
        let aggregate = prepare_expressions(&aggregate)?;
        let prepared = aggregate.downcast_ref::<AggregateExec>().expect("only expressions change");
        for (function, prepared) in zip(partial.aggr_expr(), prepared.aggr_expr()) {
            outputs.push(match kept_argument(function, &input) {
                Some(at) => SingleOutput::Kept(at),
                None if prepared.groups_accumulator_supported() => {
                    SingleOutput::Computed(Arc::clone(prepared))
                }
                None => return Ok(None),
            });
        }
        let (key_positions, key_columns) = keys.into_iter().unzip();
        Ok(Some(Self { schema, aggregate, key_positions, key_columns, outputs }))
    }

    /// Returns the groups of a slice.
    pub(super) async fn run(self: Arc<Self>, slice: SliceRows) -> Result<Batches> {
        let repeated = self.find_repeated(&slice).await?;
        let rows = slice.read()?;
        let Some(repeated) = repeated else { return self.merge_rows(rows, slice.context) };
        if repeated.is_empty() {
            return Ok(rows.map(move |batch| self.finish_singles(&batch?)).boxed());
        }
        // The aggregate drives the scan, and waits while the reader has not taken the single rows.
        let (singles, mut received) = mpsc::channel(1);
        let schema = rows.schema();
        let splitter = RowSplitter { merge: Arc::clone(&self), rows, repeated, singles };
        let shared = stream::try_unfold(splitter, RowSplitter::next_shared);
        let merged = self
            .merge_rows(Box::pin(RecordBatchStreamAdapter::new(schema, shared)), slice.context)?;
        let singles = stream::poll_fn(move |waker| received.poll_recv(waker));
        Ok(stream::select(singles.map(Ok), merged).boxed())
    }

    /// Reads the keys of a slice; `None` if memory runs out.
    async fn find_repeated(&self, slice: &SliceRows) -> Result<Option<RepeatedBuckets>> {
        let scan = slice.scan.preview(self.key_columns.clone());
        let mut keys = scan.execute(slice.partition, Arc::clone(&slice.context))?;
        let memory = MemoryConsumer::new("PartialMergeExec").with_can_spill(true);
        let mut spans =
            BucketSpans::new(&keys.schema(), memory.register(slice.context.memory_pool()))?;
        while let Some(batch) = keys.try_next().await? {
            spans.add(&batch)?;
            if !spans.reserve_memory() {
                return Ok(None);
            }
        }
        Ok(Some(spans.into_repeated()))
    }

    fn merge_rows(
        &self,
        rows: SendableRecordBatchStream,
        context: Arc<TaskContext>,
    ) -> Result<Batches> {
        let aggregate = with_inputs(&self.aggregate, vec![StreamSourceExec::of(rows)])?;
        let schema = Arc::clone(&self.schema);
        let named = move |batch: Result<RecordBatch>| {
            Ok(RecordBatch::try_new(Arc::clone(&schema), batch?.columns().to_vec())?)
        };
        Ok(aggregate.execute(0, context)?.map(named).boxed())
    }

    /// Turns each row into a group.
    fn finish_singles(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let columns = self.outputs.iter().map(|output| match output {
            SingleOutput::Kept(at) => Ok(Arc::clone(rows.column(*at))),
            SingleOutput::Computed(function) => aggregate_each_row(function, rows),
        });
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns.collect::<Result<_>>()?)?)
    }
}

impl SliceRows {
    fn read(&self) -> Result<SendableRecordBatchStream> {
        let input = Arc::clone(&self.input).transform_up(|node| {
            Ok(match node.is::<ChunkScanExec>() {
                true => Transformed::yes(Arc::new(self.scan.clone()) as Plan),
                false => Transformed::no(node),
            })
        });
        input?.data.execute(self.partition, Arc::clone(&self.context))
    }
}

/// Separates the rows that are alone in their groups from the others.
struct RowSplitter {
    merge: Arc<SliceMerge>,
    rows: SendableRecordBatchStream,
    repeated: RepeatedBuckets,
    singles: mpsc::Sender<RecordBatch>,
}

impl RowSplitter {
    /// Sends finished groups until it meets rows that may share theirs, and returns these rows.
    async fn next_shared(mut self) -> Result<Option<(RecordBatch, Self)>> {
        while let Some(mut rows) = self.rows.try_next().await? {
            let is_shared = self.repeated.test(&rows.project(&self.merge.key_positions)?)?;
            let mut shared = None;
            if is_shared.true_count() > 0 {
                shared = Some(filter_record_batch(&rows, &is_shared)?);
                rows = filter_record_batch(&rows, &not(&is_shared)?)?;
            }
            if rows.num_rows() > 0 {
                let groups = self.merge.finish_singles(&rows)?;
                if self.singles.send(groups).await.is_err() {
                    // The reader has gone.
                    break;
                }
            }
            if let Some(shared) = shared {
                return Ok(Some((shared, self)));
            }
        }
        Ok(None)
    }
}

/// Returns the position in the input and the scanned column of each key; `None` if one is computed or nested.
fn plain_keys(partial: &AggregateExec) -> Option<Vec<(usize, schema::Column)>> {
    let groups = Some(partial.group_expr()).filter(|groups| !groups.has_grouping_set())?;
    let is_flat = |key: DataType| key.is_primitive() || key.is_string() || key == DataType::Boolean;
    let keys = groups.expr().iter().map(|(key, _)| {
        let at = key.downcast_ref::<Column>()?.index();
        let column = column_below(partial.input(), key)?;
        is_flat(column.column_type.to_arrow()).then(|| (at, column.clone()))
    });
    keys.collect()
}

/// Returns the position of the column that is a function's result for groups of one row.
fn kept_argument(function: &AggregateFunctionExpr, input: &Schema) -> Option<usize> {
    let at = function.expressions().first()?.downcast_ref::<Column>()?.index();
    let has_type = input.fields().get(at)?.data_type() == function.field().data_type();
    (has_type && KEEPING_FUNCTIONS.contains(&function.fun().name())).then_some(at)
}

fn aggregate_each_row(function: &AggregateFunctionExpr, rows: &RecordBatch) -> Result<ArrayRef> {
    let count = rows.num_rows();
    let arguments = function.expressions().into_iter();
    let arguments = arguments.map(|argument| argument.evaluate(rows)?.into_array_of_size(count));
    let mut states = function.create_groups_accumulator()?;
    states.update_batch(
        &arguments.collect::<Result<Vec<_>>>()?,
        &Vec::from_iter(0..count),
        None,
        count,
    )?;
    states.evaluate(EmitTo::All)
}
