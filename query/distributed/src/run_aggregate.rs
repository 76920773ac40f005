//! A partial aggregate that looks up a group once for each run of rows with equal keys.
//!
//! Compressed chunks are sorted by series and time. So `GROUP BY` series and time bucket meets hundreds of rows of one group in
//! sequence, and DataFusion's operator would spend half of the query on hashing and comparing the same keys again.

use std::{fmt, iter, ops::Range, sync::Arc};

use datafusion::{
    arrow::{
        array::{
            Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, RecordBatchOptions,
            UInt64Array, new_empty_array,
        },
        compute::{FilterBuilder, partition, take_arrays, take_record_batch},
        datatypes::{DataType, Decimal64Type, Field, Int64Type, Schema},
    },
    common::tree_node::TreeNodeRecursion,
    error::Result,
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    functions_aggregate::count::Count,
    logical_expr::{EmitTo, GroupsAccumulator},
    physical_expr::{
        PhysicalExpr, aggregate::AggregateFunctionExpr, expressions::Column, utils::collect_columns,
    },
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
        aggregates::{
            AggregateExec, AggregateMode, GroupClusteringMode, PhysicalGroupBy, evaluate_group_by,
            group_values::{GroupValues, new_group_values},
            order::GroupClustering,
        },
        empty::EmptyExec,
        execution_plan::ChildrenPropertiesMode,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use hypertide_sql::functions::{long_runs, short_operand};

/// Least average length of the runs of a batch. With shorter ones, copying their keys costs more than it saves.
const RUN_ROWS_MIN: usize = 4;
/// Number of groups from which they are passed on early, if most of them have a single row.
const SPARSE_GROUPS: usize = 100_000;
/// Greatest number of grouping sets. Rows are grouped by all keys, and each set gets a copy of these groups for the final step to merge.
const GROUPING_SETS_MAX: usize = 8;

/// Operator with the input and output of a partial [`AggregateExec`]. Like that, it may return a group more than once.
#[derive(Debug)]
pub struct RunAggregateExec {
    aggregate: AggregateExec,
    metrics: ExecutionPlanMetricsSet,
}

impl RunAggregateExec {
    /// Returns the operator that replaces an aggregate, or `None` if the aggregate needs more than it can do.
    pub fn replacing(aggregate: &AggregateExec) -> Option<Self> {
        let (keys, schema) = (aggregate.group_expr(), aggregate.schema());
        let mut key_types = schema.fields().iter().take(keys.expr().len());
        let is_flat = |key: &DataType| key.is_primitive() || key.is_string() || key.is_binary();
        let is_plain = |function: &Arc<AggregateFunctionExpr>| {
            function.groups_accumulator_supported()
                && function.order_bys().is_empty()
                && !function.is_distinct()
        };
        let fits = *aggregate.mode() == AggregateMode::Partial
            && *aggregate.group_clustering_mode() == GroupClusteringMode::None
            && aggregate.limit_options().is_none()
            && !keys.is_empty()
            && keys.groups().len() <= GROUPING_SETS_MAX
            && key_types.all(|field| is_flat(field.data_type()))
            && aggregate.aggr_expr().iter().all(is_plain);
        fits.then(|| Self { aggregate: aggregate.clone(), metrics: ExecutionPlanMetricsSet::new() })
    }

    /// Returns the groups that grouping sets have even without rows.
    fn empty_sets(&self, context: Arc<TaskContext>) -> Result<Option<SendableRecordBatchStream>> {
        if !self.aggregate.group_expr().has_grouping_set() {
            return Ok(None);
        }
        let nothing = Arc::new(EmptyExec::new(self.aggregate.input().schema()));
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        Arc::new(self.aggregate.clone())
            .replace_children(vec![nothing], options)?
            .execute(0, context)
            .map(Some)
    }

    /// Returns the aggregate that this operator replaces.
    pub(super) const fn replaced(&self) -> &AggregateExec {
        &self.aggregate
    }
}

impl DisplayAs for RunAggregateExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Run")?;
        self.aggregate.fmt_as(format, f)
    }
}

impl ExecutionPlan for RunAggregateExec {
    fn name(&self) -> &'static str {
        "RunAggregateExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.aggregate.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.aggregate.children()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.aggregate.apply_expressions(visit)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let replaced = Arc::new(self.aggregate.clone()).replace_children(children, options)?;
        let by_runs = replaced.downcast_ref().and_then(Self::replacing);
        Ok(by_runs.map_or(replaced, |by_runs| Arc::new(by_runs)))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        self.replace_children(children, options)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let batch_rows = context.session_config().batch_size();
        let aggregation = Aggregation {
            aggregate: self.aggregate.clone(),
            memory: MemoryConsumer::new(self.name())
                .with_can_spill(true)
                .register(context.memory_pool()),
            metrics: BaselineMetrics::new(&self.metrics, partition),
            input: Some(self.aggregate.input().execute(partition, Arc::clone(&context))?),
        };
        let states = stream::try_unfold(aggregation, |mut aggregation| async move {
            let states = aggregation.next_states().await;
            states.map(|states| states.map(|states| (states, aggregation)))
        });
        let states = states.map_ok(|sets| stream::iter(sets).map(Result::Ok)).try_flatten();
        let states = states.chain(stream::iter(self.empty_sets(context)?).flatten());
        let batches = states.map_ok(move |states: RecordBatch| {
            let rows = states.num_rows();
            let piece = move |start| Ok(states.slice(start, batch_rows.min(rows - start)));
            stream::iter((0..rows).step_by(batch_rows).map(piece))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches.try_flatten())))
    }
}

/// The work on one partition.
struct Aggregation {
    aggregate: AggregateExec,
    /// `None` after its end.
    input: Option<SendableRecordBatchStream>,
    memory: MemoryReservation,
    metrics: BaselineMetrics,
}

impl Aggregation {
    /// Reads until the input ends, memory runs out, or grouping proves useless. Returns keys and states of the groups, for each grouping set.
    async fn next_states(&mut self) -> Result<Option<Vec<RecordBatch>>> {
        self.memory.free();
        let mut groups = Groups::new(&self.aggregate)?;
        while let Some(input) = &mut self.input {
            let Some(batch) = input.next().await.transpose()? else {
                self.input = None;
                break;
            };
            let _timer = self.metrics.elapsed_compute().timer();
            groups.add(&self.aggregate, &batch)?;
            let is_full = self.memory.try_resize(groups.size()).is_err();
            if are_sparse(groups.keys.len(), groups.rows) || (is_full && !groups.keys.is_empty()) {
                break;
            }
        }
        if groups.keys.is_empty() {
            return Ok(None);
        }
        let sets = groups.into_sets(self.aggregate.group_expr())?.into_iter();
        let sets = sets.map(|columns| {
            Ok(RecordBatch::try_new(self.aggregate.schema(), columns)?.record_output(&self.metrics))
        });
        sets.collect::<Result<_>>().map(Some)
    }
}

/// Keys and states of groups, which are numbered from 0.
struct Groups {
    keys: Box<dyn GroupValues>,
    /// States of each function.
    states: Vec<Box<dyn GroupsAccumulator>>,
    /// Number of rows that were added.
    rows: usize,
}

impl Groups {
    fn new(aggregate: &AggregateExec) -> Result<Self> {
        let key_schema = PhysicalGroupBy::new_single(aggregate.group_expr().expr().to_vec())
            .group_schema(&aggregate.input().schema())?;
        let states = aggregate.aggr_expr().iter().map(|one| one.create_groups_accumulator());
        Ok(Self {
            keys: new_group_values(key_schema, &GroupClustering::None)?,
            states: states.collect::<Result<_>>()?,
            rows: 0,
        })
    }

    fn add(&mut self, aggregate: &AggregateExec, batch: &RecordBatch) -> Result<()> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        self.rows += batch.num_rows();
        let keys = aggregate.group_expr().input_exprs();
        let (RowGroups { of_rows, runs }, firsts) = if keys
            .iter()
            .any(|key| short_operand(key).is_some())
        {
            self.look_up_distinct(&keys, batch).map(|(groups, firsts)| (groups, Some(firsts)))?
        } else {
            (RowGroups::find(self.keys.as_mut(), &evaluate(&keys, batch)?, batch.num_rows())?, None)
        };
        let count = self.keys.len();
        for ((function, filter), states) in
            iter::zip(aggregate.aggr_expr(), aggregate.filter_expr()).zip(&mut self.states)
        {
            let filter = filter
                .as_ref()
                .map(|own| own.evaluate(batch)?.into_array(batch.num_rows()))
                .transpose()?;
            if let Some((rows, groups)) =
                firsts.as_ref().filter(|_| filter.is_none() && takes_first_row(function))
            {
                states.update_batch(
                    &evaluate(&function.expressions(), rows)?,
                    groups,
                    None,
                    count,
                )?;
                continue;
            }
            let filter = filter
                .as_ref()
                .map(|own| own.as_boolean())
                .filter(|own| own.true_count() < own.len());
            // A computed argument could fail for a row that the filter excludes.
            if let Some(filter) = filter
                .filter(|_| function.expressions().iter().any(|own| !own.children().is_empty()))
            {
                let passed =
                    iter::zip(&of_rows, filter).filter(|(_, passes)| *passes == Some(true));
                let groups: Vec<_> = passed.map(|(group, _)| *group).collect();
                states.update_batch(
                    &evaluate_passing(&function.expressions(), batch, filter)?,
                    &groups,
                    None,
                    count,
                )?;
                continue;
            }
            let arguments = evaluate(&function.expressions(), batch)?;
            let counts_every_row = function.fun().inner().is::<Count>()
                && filter.is_none()
                && arguments.iter().all(|argument| argument.logical_null_count() == 0);
            match runs.as_ref().filter(|_| counts_every_row) {
                Some(runs) => states.merge_batch(&runs.lengths, &runs.groups, count)?,
                None => states.update_batch(&arguments, &of_rows, filter, count)?,
            }
        }
        Ok(())
    }

    /// Groups a batch by the short forms of its numerics, and computes the real keys only for the first row of each of these groups.
    /// Also returns those rows with their groups.
    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn look_up_distinct(
        &mut self,
        keys: &[Arc<dyn PhysicalExpr>],
        batch: &RecordBatch,
    ) -> Result<(RowGroups, (RecordBatch, Vec<usize>))> {
        let short: Vec<_> =
            keys.iter().map(|key| short_operand(key).unwrap_or_else(|| Arc::clone(key))).collect();
        let as_integers = |own: ArrayRef| match own.as_primitive_opt::<Decimal64Type>() {
            Some(scaled) => Arc::new(scaled.reinterpret_cast::<Int64Type>()),
            None => own,
        };
        let short: Vec<ArrayRef> = evaluate(&short, batch)?.into_iter().map(as_integers).collect();
        let fields: Vec<_> =
            short.iter().map(|own| Field::new("", own.data_type().clone(), true)).collect();
        let mut distinct = new_group_values(Arc::new(Schema::new(fields)), &GroupClustering::None)?;
        let mut found = RowGroups::find(distinct.as_mut(), &short, batch.num_rows())?;
        let mut firsts = vec![0; distinct.len()];
        found.of_rows.iter().enumerate().rev().for_each(|(row, group)| firsts[*group] = row as u64);
        let firsts = take_record_batch(batch, &UInt64Array::from(firsts))?;
        let mut groups = Vec::new();
        self.keys.intern(&evaluate(keys, &firsts)?, &mut groups)?;
        let of_runs = found.runs.iter_mut().flat_map(|runs| &mut runs.groups);
        found.of_rows.iter_mut().chain(of_runs).for_each(|group| *group = groups[*group]);
        Ok((found, (firsts, groups)))
    }

    /// Returns the memory in use, in bytes.
    fn size(&self) -> usize {
        self.keys.size() + self.states.iter().map(|states| states.size()).sum::<usize>()
    }

    fn into_sets(mut self, by: &PhysicalGroupBy) -> Result<Vec<Vec<ArrayRef>>> {
        let keys = RecordBatch::try_from_iter(
            self.keys.emit(EmitTo::All)?.into_iter().map(|own| ("", own)),
        )?;
        let columns =
            (0..keys.num_columns()).map(|at| (Arc::new(Column::new("", at)) as _, String::new()));
        let by = PhysicalGroupBy::new(
            columns.collect(),
            by.null_expr().to_vec(),
            by.groups().to_vec(),
            by.has_grouping_set(),
        );
        let mut sets = evaluate_group_by(&by, &keys)?;
        for states in &mut self.states {
            let states = states.state(EmitTo::All)?;
            sets.iter_mut().for_each(|columns| columns.extend_from_slice(&states));
        }
        Ok(sets)
    }
}

/// Returns true if there are many groups, and more than four for every five rows.
pub(super) const fn are_sparse(groups: usize, rows: usize) -> bool {
    groups >= SPARSE_GROUPS && groups * 5 > rows * 4
}

/// Returns true for the function that gives the value of a key that is compared in another form.
pub fn takes_first_row(function: &AggregateFunctionExpr) -> bool {
    function.fun().name() == "first_value"
        && function.order_bys().is_empty()
        && !function.ignore_nulls()
}

/// The group of each row of a batch, and the runs unless they are too short.
struct RowGroups {
    of_rows: Vec<usize>,
    runs: Option<Runs>,
}

impl RowGroups {
    /// Looks up keys, and adds those that are new.
    fn find(known: &mut dyn GroupValues, keys: &[ArrayRef], rows: usize) -> Result<Self> {
        let mut groups = Vec::new();
        let Some(runs) = find_runs(keys, rows / RUN_ROWS_MIN)? else {
            known.intern(keys, &mut groups)?;
            return Ok(Self { of_rows: groups, runs: None });
        };
        let starts = UInt64Array::from_iter_values(runs.iter().map(|run| run.start as u64));
        known.intern(&take_arrays(keys, &starts, None)?, &mut groups)?;
        let mut of_rows = Vec::with_capacity(rows);
        for (run, group) in iter::zip(&runs, &groups) {
            of_rows.resize(run.end, *group);
        }
        let lengths = runs.iter().map(|run: &Range<usize>| run.len() as i64);
        let lengths: ArrayRef = Arc::new(Int64Array::from_iter_values(lengths));
        Ok(Self { of_rows, runs: Some(Runs { groups, lengths: [lengths] }) })
    }
}

/// The runs of equal keys in a batch.
struct Runs {
    groups: Vec<usize>,
    /// Number of rows of each run, which is its state of `count`.
    lengths: [ArrayRef; 1],
}

/// Returns the runs of rows with equal keys; `None` if there are more than `runs_max`.
fn find_runs(keys: &[ArrayRef], runs_max: usize) -> Result<Option<Vec<Range<usize>>>> {
    if let [key] = keys
        && let Some(runs) = key.as_string_opt().and_then(long_runs)
    {
        return Ok(Some(runs));
    }
    let runs = partition(keys)?;
    Ok((runs.len() <= runs_max).then(|| runs.ranges()))
}

/// Computes expressions for the rows that pass a filter, and copies only the columns that they read.
pub(super) fn evaluate_passing(
    exprs: &[Arc<dyn PhysicalExpr>],
    batch: &RecordBatch,
    filter: &BooleanArray,
) -> Result<Vec<ArrayRef>> {
    let filter = FilterBuilder::new(filter).optimize().build();
    if filter.count() == 0 {
        return exprs
            .iter()
            .map(|own| Ok(new_empty_array(&own.data_type(batch.schema_ref())?)))
            .collect();
    }
    let read: Vec<_> = exprs.iter().flat_map(collect_columns).map(|own| own.index()).collect();
    let columns = batch.columns().iter().enumerate().map(|(at, own)| match read.contains(&at) {
        true => filter.filter(own),
        false => Ok(own.slice(0, filter.count())),
    });
    let options = RecordBatchOptions::new().with_row_count(Some(filter.count()));
    evaluate(
        exprs,
        &RecordBatch::try_new_with_options(
            batch.schema(),
            columns.collect::<Result<_, _>>()?,
            &options,
        )?,
    )
}

/// Computes expressions for each row of a batch.
pub(super) fn evaluate(
    exprs: &[Arc<dyn PhysicalExpr>],
    batch: &RecordBatch,
) -> Result<Vec<ArrayRef>> {
    exprs.iter().map(|expr| expr.evaluate(batch)?.into_array_of_size(batch.num_rows())).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use datafusion::{
        datasource::memory::MemorySourceConfig,
        execution::runtime_env::RuntimeEnvBuilder,
        functions_aggregate::{count::count_udaf, min_max::max_udaf},
        physical_expr::{aggregate::AggregateExprBuilder, expressions::col},
        physical_plan::collect,
    };

    use super::*;

    /// Key and value of a row.
    type Row = (Option<i64>, Option<i64>);
    /// Number and maximum of the values of each key.
    type Totals = BTreeMap<Option<i64>, (i64, Option<i64>)>;

    /// Returns the totals that the operator computes in so many bytes, and the number of its output rows.
    async fn aggregate(rows: &[Row], bytes: usize) -> (Totals, usize) {
        let batch = |rows: &[Row]| {
            let keys: ArrayRef = Arc::new(rows.iter().map(|row| row.0).collect::<Int64Array>());
            let values: ArrayRef = Arc::new(rows.iter().map(|row| row.1).collect::<Int64Array>());
            RecordBatch::try_from_iter_with_nullable([("k", keys, true), ("v", values, true)])
                .unwrap()
        };
        let schema = batch(&[]).schema();
        let batches = [iter::once(batch(&[])).chain(rows.chunks(1000).map(batch)).collect()];
        let input = MemorySourceConfig::try_new_exec(&batches, Arc::clone(&schema), None).unwrap();
        let functions = [count_udaf(), max_udaf()].map(|function| {
            let call = AggregateExprBuilder::new(function, vec![col("v", &schema).unwrap()]);
            Arc::new(call.schema(Arc::clone(&schema)).alias("a").build().unwrap())
        });
        let keys = PhysicalGroupBy::new_single(vec![(col("k", &schema).unwrap(), "k".into())]);
        let (mode, filters) = (AggregateMode::Partial, vec![None, None]);
        let plan = AggregateExec::try_new(mode, keys, functions.into(), filters, input, schema);
        let plan = Arc::new(RunAggregateExec::replacing(&plan.unwrap()).unwrap());
        let runtime = RuntimeEnvBuilder::new().with_memory_limit(bytes, 1.0).build_arc().unwrap();
        let context = Arc::new(TaskContext::default().with_runtime(runtime));
        let (mut totals, mut returned) = (Totals::new(), 0);
        for states in collect(plan, context).await.unwrap() {
            let column = |at: usize| states.column(at).as_primitive::<Int64Type>().iter();
            for ((key, count), max) in column(0).zip(column(1)).zip(column(2)) {
                let total = totals.entry(key).or_default();
                *total = (total.0 + count.unwrap(), total.1.max(max));
                returned += 1;
            }
        }
        (totals, returned)
    }

    fn expected(rows: &[Row]) -> Totals {
        let mut totals = Totals::new();
        for (key, value) in rows {
            let total = totals.entry(*key).or_default();
            *total = (total.0 + i64::from(value.is_some()), total.1.max(*value));
        }
        totals
    }

    #[tokio::test]
    async fn runs_of_any_length_give_the_totals_of_their_rows() {
        for run_rows in [1, 3, 7, 360, 2500] {
            let key = |row: i64| Some(row / run_rows % 11).filter(|key| *key != 4);
            let value = |row: i64| (row < 5000 || row % 5 != 0).then_some(row * 7 % 1009);
            let rows: Vec<Row> = (0..30_000).map(|row| (key(row), value(row))).collect();
            assert_eq!(aggregate(&rows, 1 << 30).await, (expected(&rows), 11), "{run_rows}");
            let (totals, returned) = aggregate(&rows, 1).await;
            assert_eq!(totals, expected(&rows), "{run_rows} without memory");
            assert!(returned >= 30, "{returned} rows, though no batch could be kept");
        }
        assert_eq!(aggregate(&[], 1).await, (Totals::new(), 0));
    }

    #[tokio::test]
    async fn groups_of_single_rows_are_not_kept_to_the_end() {
        let keys = SPARSE_GROUPS as i64;
        let rows: Vec<Row> = (0..keys + 10).map(|row| (Some(row % keys), Some(row))).collect();
        assert_eq!(aggregate(&rows, 1 << 30).await, (expected(&rows), rows.len()));
    }
}
