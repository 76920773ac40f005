//! The states of an aggregate with DISTINCT in files, and the totals from them.
//!
//! Each value becomes a row, so that DataFusion can spill while it removes the duplicates:
//!
//! ```text
//! file of (keys, a)             ── GROUP BY keys, a ── partial count(a) ─┐
//! file of (keys, b)             ── GROUP BY keys, b ── partial sum(b) ───┼─ final step without DISTINCT
//! file of (keys, other states)  ─────────────────────────────────────────┘
//! ```

use std::{iter, ops::Range, sync::Arc};

use arrow::{
    array::{AsArray as _, RecordBatch, UInt32Array},
    compute::take_arrays,
    datatypes::{Schema, SchemaRef},
};
use datafusion::{
    error::Result,
    execution::TaskContext,
    physical_expr::{
        PhysicalExprRef,
        aggregate::{AggregateExprBuilder, AggregateFunctionExpr},
        expressions::{Column, cast, lit},
    },
    physical_plan::{
        ExecutionPlan as _, SpillManager,
        aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy},
        metrics::SpillMetrics,
        sorts::sort::SortExec,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{BatchStream, Plan, StateLayout};
use crate::{StreamSourceExec, run_aggregate::evaluate};

/// Returns readers of the files: one for each function with DISTINCT, and the last for the others.
pub(super) async fn write_files(
    mut states: BatchStream,
    layout: &StateLayout,
    context: &TaskContext,
    metrics: &SpillMetrics,
) -> Result<Vec<Plan>> {
    let mut files = Vec::new();
    for empty in split_states(&RecordBatch::new_empty(Arc::clone(&layout.schema)), layout)? {
        let spills = SpillManager::new(context.runtime_env(), metrics.clone(), empty.schema())
            .with_compression_type(context.session_config().spill_compression());
        files.push((spills.create_in_progress_file("distinct values")?, spills));
    }
    while let Some(batch) = states.try_next().await? {
        for ((file, _), rows) in iter::zip(&mut files, split_states(&batch, layout)?) {
            if rows.num_rows() > 0 && rows.num_columns() > 0 {
                file.append_batch(&rows)?;
            }
        }
        // Rows from memory never wait, and the statement may be cancelled.
        tokio::task::yield_now().await;
    }
    let readers = files.into_iter().map(|(mut file, spills)| {
        let schema = Arc::clone(spills.schema());
        let rows =
            stream::iter(file.finish()?).map(move |own| spills.read_spill_as_stream(own, None));
        Ok(StreamSourceExec::of(Box::pin(RecordBatchStreamAdapter::new(
            schema,
            rows.try_flatten(),
        ))))
    });
    readers.collect()
}

/// Returns the rows of the aggregate, in the order that it promises.
pub(super) fn compute_totals(
    files: Vec<Plan>,
    aggregate: &AggregateExec,
    context: Arc<TaskContext>,
) -> Result<BatchStream> {
    let (keys, mut functions) =
        (aggregate.group_expr().num_group_exprs(), aggregate.aggr_expr().to_vec());
    let (distinct, others): (Vec<_>, Vec<_>) =
        functions.iter_mut().enumerate().partition(|(_, own)| own.is_distinct());
    // Each plan has the states of the functions at these positions.
    let (mut sources, mut files) = (Vec::new(), files.into_iter());
    for ((at, function), file) in distinct.into_iter().zip(&mut files) {
        let values = group(AggregateMode::Single, keys + 1, Vec::new(), file)?;
        let call = AggregateExprBuilder::new(
            Arc::new(function.fun().clone()),
            columns(&values, keys..keys + 1),
        );
        *function = Arc::new(call.schema(values.schema()).alias(function.name()).build()?);
        sources.push((
            group(AggregateMode::Partial, keys, vec![Arc::clone(function)], values)?,
            vec![at],
        ));
    }
    sources.extend(files.map(|file| (file, others.iter().map(|(at, _)| *at).collect())));
    let mut fields: Vec<_> = aggregate.schema().fields().iter().take(keys).cloned().collect();
    for function in &functions {
        fields.extend(function.state_fields()?);
    }
    let schema = Arc::new(Schema::new(fields));
    let states = sources.into_iter().map(|(source, present)| {
        let all = with_neutral_states(&source, keys, &functions, &present)?;
        Ok(run_as(source, all, Arc::clone(&schema), Arc::clone(&context)))
    });
    let states = stream::iter(states.collect::<Result<Vec<_>>>()?).flatten();
    let states = StreamSourceExec::of(Box::pin(RecordBatchStreamAdapter::new(schema, states)));
    let mut totals = group(AggregateMode::Final, keys, functions, states)?;
    if let Some(order) = aggregate.properties().output_ordering() {
        totals = Arc::new(SortExec::new(order.clone(), totals));
    }
    // A sum of decimals has become wider.
    let schema = aggregate.schema();
    let results = iter::zip(columns(&totals, 0..schema.fields().len()), schema.fields())
        .map(|(own, field)| cast(own, &totals.schema(), field.data_type().clone()))
        .collect::<Result<_>>()?;
    Ok(run_as(totals, results, schema, context))
}

/// Returns the rows for each file.
fn split_states(states: &RecordBatch, layout: &StateLayout) -> Result<Vec<RecordBatch>> {
    let keys = states.project(&Vec::from_iter(0..layout.keys))?;
    let values = layout.lists.iter().map(|at| {
        let (field, offsets, values, _) = states.column(*at).as_list::<i32>().clone().into_parts();
        let rows =
            (0..).zip(offsets.lengths()).flat_map(|(row, length)| iter::repeat_n(row, length));
        let rows = UInt32Array::from(Vec::<u32>::from_iter(rows));
        let mut columns = take_arrays(keys.columns(), &rows, None)?;
        columns.push(values.slice(offsets.first() as usize, rows.len()));
        let fields: Vec<_> = keys.schema_ref().fields().iter().cloned().chain([field]).collect();
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
    });
    let others: Vec<_> =
        (0..states.num_columns()).filter(|at| !layout.lists.contains(at)).collect();
    Ok(values.chain([states.project(&others)]).collect::<Result<_, _>>()?)
}

fn columns(plan: &Plan, positions: Range<usize>) -> Vec<PhysicalExprRef> {
    positions.map(|at| Arc::new(Column::new(plan.schema().field(at).name(), at)) as _).collect()
}

/// Returns an aggregate whose keys are the first columns of its input.
fn group(
    mode: AggregateMode,
    keys: usize,
    functions: Vec<Arc<AggregateFunctionExpr>>,
    input: Plan,
) -> Result<Plan> {
    let (schema, filters) = (input.schema(), vec![None; functions.len()]);
    let names = schema.fields().iter().map(|own| own.name().clone());
    let keys = PhysicalGroupBy::new_single(iter::zip(columns(&input, 0..keys), names).collect());
    Ok(Arc::new(AggregateExec::try_new(mode, keys, functions, filters, input, schema)?))
}

/// Returns the keys and states of a plan, and for each function that it lacks the state of no rows.
fn with_neutral_states(
    source: &Plan,
    keys: usize,
    functions: &[Arc<AggregateFunctionExpr>],
    present: &[usize],
) -> Result<Vec<PhysicalExprRef>> {
    let mut own = columns(source, 0..source.schema().fields().len()).into_iter();
    let mut all: Vec<_> = own.by_ref().take(keys).collect();
    for (at, function) in functions.iter().enumerate() {
        let neutral = function.create_accumulator()?.state()?;
        match present.contains(&at) {
            true => all.extend(own.by_ref().take(neutral.len())),
            false => all.extend(neutral.into_iter().map(lit)),
        }
    }
    Ok(all)
}

/// Computes columns from the rows of a plan. It starts when it is read, and takes no share of the memory before.
fn run_as(
    plan: Plan,
    columns: Vec<PhysicalExprRef>,
    schema: SchemaRef,
    context: Arc<TaskContext>,
) -> BatchStream {
    let rows = stream::once(async move { plan.execute(0, context) }).try_flatten();
    rows.map(move |own| Ok(RecordBatch::try_new(Arc::clone(&schema), evaluate(&columns, &own?)?)?))
        .boxed()
}
