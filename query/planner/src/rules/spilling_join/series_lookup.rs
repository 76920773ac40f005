//! Joins a scan with a small table by one lookup for each series, instead of one for each row.
//!
//! Segments are sorted by series, so the key of `metrics JOIN devices` repeats in thousands of rows. Batches with such runs
//! bypass the hash join: they keep their columns, and get the values of their partners repeated.
//!
//! ```text
//! scan ──┬─ short runs ── hash join ──┬── result
//!        └─ long runs ─── lookup ─────┘
//! ```
//!
//! Expressions above still see each pair of rows. Aggregating below the join would instead turn `sum(value * factor)` into
//! `sum(value) * factor`, which rounds and overflows differently.

use std::{
    collections::HashMap,
    iter::repeat_n,
    ops::Range,
    sync::{Arc, Mutex},
    task::{Poll, ready},
};

use arrow::{
    array::{
        Array, ArrayRef, AsArray as _, BooleanArray, BooleanBufferBuilder, RecordBatch,
        RecordBatchOptions, StringArray, UInt32Array,
    },
    buffer::NullBuffer,
    compute::{concat, concat_batches, filter, partition, take},
    datatypes::DataType,
};
use datafusion::{
    common::{JoinType, NullEquality, ScalarValue},
    error::Result,
    execution::SendableRecordBatchStream,
    physical_expr::{PhysicalExprRef, expressions::Column},
    physical_plan::{
        ExecutionPlan as _,
        joins::HashJoinExec,
        metrics::{Count, ExecutionPlanMetricsSet, MetricBuilder},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, stream};
use hypertide_sql::functions::long_runs;

use super::{join_input::BuildInput, lock};
use crate::rules::push_down::scan_hints::scan_below;

/// Least average length of the runs of a batch that bypasses the hash join.
const RUN_ROWS_MIN: usize = 64;
/// Rows in long runs, for each row of the build side, after which indexing that side is worth its time.
const PROBES_PER_BUILD_ROW: usize = 4;
/// Greatest length of a text that is repeated in one step, in bytes. Longer ones might overflow the offsets of an array.
const REPEATED_BYTES_MAX: usize = 1024;

/// The lookups of one partition of a join.
pub(super) struct SeriesLookup {
    join: Arc<HashJoinExec>,
    build: Arc<BuildInput>,
    build_key: PhysicalExprRef,
    /// Position of the key on the probe side.
    probe_key: usize,
    /// Number of rows in long runs so far.
    probed_rows: usize,
    table: Option<PartnerTable>,
    lookups: Count,
    output_rows: Count,
}

impl SeriesLookup {
    /// Returns `None` unless the join probes with a column of a scan, and its result for a row depends on that row alone.
    pub(super) fn new(
        join: &Arc<HashJoinExec>,
        build: &Arc<BuildInput>,
        metrics: &ExecutionPlanMetricsSet,
        partition: usize,
    ) -> Option<Self> {
        let [(build_key, probe_key)] = join.on() else { return None };
        let key_type = probe_key.data_type(&join.right().schema()).ok()?;
        let probe_key = probe_key.downcast_ref::<Column>()?.index();
        let fits =
            matches!(join.join_type(), JoinType::Inner | JoinType::Right | JoinType::RightSemi)
                && join.null_equality() == NullEquality::NullEqualsNothing
                && join.filter().is_none()
                && join.fetch().is_none()
                && (key_type.is_integer() || key_type == DataType::Utf8)
                && build_key.data_type(&join.left().schema()).is_ok_and(|own| own == key_type)
                && join.properties().output_ordering().is_none()
                && scan_below(join.right(), true).is_some();
        fits.then(|| Self {
            join: Arc::clone(join),
            build: Arc::clone(build),
            build_key: Arc::clone(build_key),
            probe_key,
            probed_rows: 0,
            table: None,
            lookups: MetricBuilder::new(metrics).counter("series_lookups", partition),
            output_rows: MetricBuilder::new(metrics).output_rows(partition),
        })
    }

    /// Returns the result of the join. `hash_join` gets the batches with short runs, and must poll them in its own task.
    pub(super) fn run_beside(
        mut self,
        mut probe: SendableRecordBatchStream,
        hash_join: impl FnOnce(SendableRecordBatchStream) -> Result<SendableRecordBatchStream>,
    ) -> Result<SendableRecordBatchStream> {
        let join = Arc::clone(&self.join);
        let output_rows = self.output_rows.clone();
        let bypass = Arc::new(Mutex::new(None));
        let inlet = Arc::clone(&bypass);
        let schema = probe.schema();
        let short_runs = stream::poll_fn(move |context| {
            let Some(batch) = ready!(probe.poll_next_unpin(context)?) else {
                return Poll::Ready(None);
            };
            let Some(matched) = self.look_up(&batch)? else { return Poll::Ready(Some(Ok(batch))) };
            let earlier = lock(&inlet).replace(matched);
            assert!(earlier.is_none(), "a hash join returns when its input is pending");
            // No waker is needed: the stream below finds the batch, and then polls the hash join again.
            Poll::Pending
        });
        let mut joined = hash_join(Box::pin(RecordBatchStreamAdapter::new(schema, short_runs)))?;
        let schema = joined.schema();
        let rows = stream::poll_fn(move |context| {
            loop {
                let mut waiting = lock(&bypass);
                if let Some(matched) = waiting.as_mut()
                    && let Some(batch) = MatchedRuns::next_pairs(matched, &join)?
                {
                    output_rows.add(batch.num_rows());
                    return Poll::Ready(Some(Ok(batch)));
                }
                *waiting = None;
                drop(waiting);
                let polled = joined.poll_next_unpin(context);
                if polled.is_ready() || lock(&bypass).is_none() {
                    return polled;
                }
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
    }

    /// Finds the partners of each run; `None` leaves the batch to the hash join.
    fn look_up(&mut self, batch: &RecordBatch) -> Result<Option<MatchedRuns>> {
        let Some(build) = self.build.few_rows.get() else { return Ok(None) };
        let keys = batch.column(self.probe_key);
        let Some(runs) = find_long_runs(keys)? else { return Ok(None) };
        self.probed_rows += batch.num_rows();
        let build_rows = || build.iter().map(RecordBatch::num_rows).sum::<usize>();
        let table = match &mut self.table {
            Some(table) => table,
            None if self.probed_rows < build_rows() * PROBES_PER_BUILD_ROW => return Ok(None),
            none => {
                let rows = concat_batches(&self.join.left().schema(), build)?;
                none.insert(PartnerTable::new(rows, &self.build_key)?)
            }
        };
        self.lookups.add(runs.len());
        let runs = runs.into_iter().map(|run| {
            let partners = table.by_key.get(&ScalarValue::try_from_array(keys, run.start)?);
            Ok((run.len(), partners.map_or_else(Arc::default, Arc::clone)))
        });
        let runs = runs.collect::<Result<_>>()?;
        Ok(Some(MatchedRuns { build: table.rows.clone(), probe: batch.clone(), runs, round: 0 }))
    }
}

fn find_long_runs(keys: &ArrayRef) -> Result<Option<Vec<Range<usize>>>> {
    let are_long = |runs: usize| runs * RUN_ROWS_MIN <= keys.len();
    if let Some(texts) = keys.as_string_opt() {
        return Ok(long_runs(texts).filter(|runs| are_long(runs.len())));
    }
    let runs = partition(std::slice::from_ref(keys))?;
    Ok(are_long(runs.len()).then(|| runs.ranges()))
}

/// The build side, with the positions of the rows of each key except NULL.
struct PartnerTable {
    rows: RecordBatch,
    by_key: HashMap<ScalarValue, Arc<Vec<u32>>>,
}

impl PartnerTable {
    fn new(rows: RecordBatch, key: &PhysicalExprRef) -> Result<Self> {
        let keys = key.evaluate(&rows)?.into_array_of_size(rows.num_rows())?;
        let mut by_key: HashMap<_, Arc<Vec<u32>>> = HashMap::with_capacity(keys.len());
        for row in (0..keys.len()).filter(|row| keys.is_valid(*row)) {
            let partners = by_key.entry(ScalarValue::try_from_array(&keys, row)?).or_default();
            Arc::make_mut(partners).push(row as u32);
        }
        Ok(Self { rows, by_key })
    }
}

/// A batch of the probe side with its partners. Round n pairs each run with its n-th partner, so no result is longer than the
/// batch.
struct MatchedRuns {
    build: RecordBatch,
    probe: RecordBatch,
    /// Length and partners of each run.
    runs: Vec<(usize, Arc<Vec<u32>>)>,
    round: usize,
}

impl MatchedRuns {
    /// Returns the result of the next round; `None` after the last one.
    fn next_pairs(&mut self, join: &HashJoinExec) -> Result<Option<RecordBatch>> {
        let is_semi = *join.join_type() == JoinType::RightSemi;
        let keeps_all = *join.join_type() == JoinType::Right && self.round == 0;
        let mut kept = BooleanBufferBuilder::new(self.probe.num_rows());
        let mut repeats = Vec::new();
        for (rows, partners) in &self.runs {
            let partner = partners.get(self.round).copied();
            let is_kept = keeps_all || partner.is_some();
            kept.append_n(*rows, is_kept);
            repeats.extend(is_kept.then_some((partner, *rows)));
        }
        if repeats.is_empty() || (is_semi && self.round > 0) {
            return Ok(None);
        }
        self.round += 1;
        let kept = BooleanArray::new(kept.finish(), None);
        let build_columns = if is_semi { 0 } else { self.build.num_columns() };
        let column = |at: usize| match at.checked_sub(build_columns) {
            Some(at) => Ok(filter(self.probe.column(at), &kept)?),
            None => repeat_values(self.build.column(at), &repeats),
        };
        let columns: Result<_> = match join.projection.as_deref() {
            Some(projection) => projection.iter().copied().map(column).collect(),
            None => (0..build_columns + self.probe.num_columns()).map(column).collect(),
        };
        let options = RecordBatchOptions::new().with_row_count(Some(kept.true_count()));
        Ok(Some(RecordBatch::try_new_with_options(join.schema(), columns?, &options)?))
    }
}

/// Repeats the value at each position so many times; NULL for no position.
fn repeat_values(values: &ArrayRef, repeats: &[(Option<u32>, usize)]) -> Result<ArrayRef> {
    let repeat_text = |(at, times): &(Option<u32>, usize)| {
        let at = at.map(|at| at as usize).filter(|at| values.is_valid(*at))?;
        let text = values.as_string_opt::<i32>()?.value(at);
        (text.len() <= REPEATED_BYTES_MAX).then(|| StringArray::new_repeated(text, *times))
    };
    if let Some(runs) = repeats.iter().map(repeat_text).collect::<Option<Vec<_>>>() {
        return Ok(concat(&runs.iter().map(|run| run as &dyn Array).collect::<Vec<_>>())?);
    }
    let rows = repeats.iter().map(|(_, times)| times).sum();
    let mut positions = Vec::with_capacity(rows);
    let mut valid = BooleanBufferBuilder::new(rows);
    for (at, times) in repeats {
        positions.extend(repeat_n(at.unwrap_or(0), *times));
        valid.append_n(*times, at.is_some());
    }
    let nulls = Some(NullBuffer::new(valid.finish())).filter(|nulls| nulls.null_count() > 0);
    Ok(take(values, &UInt32Array::new(positions.into(), nulls), None)?)
}
