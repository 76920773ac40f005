//! The build side of a [join by ranges](super::range_join), and the search in it.
//!
//! The ranges of a key are sorted by their start. A search walks back from the last one that starts early enough, as long as one
//! of the earlier ones ends late enough. The join's filter then decides about each pair.

#![expect(clippy::indexing_slicing, reason = "all positions come from this table and its rows")]

use std::{
    iter::zip,
    sync::{Arc, Mutex},
};

use arrow::{
    array::{
        Array as _, ArrayRef, AsArray as _, Int64Array, RecordBatch, RecordBatchOptions,
        UInt32Array, new_null_array,
    },
    compute::{filter, take},
    datatypes::SchemaRef,
};
use datafusion::{
    common::{JoinSide, JoinType},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext, memory_pool::MemoryReservation},
    physical_expr::PhysicalExprRef,
    physical_plan::{
        ExecutionPlanProperties as _,
        joins::utils::{ColumnIndex, build_join_schema},
        limit::LimitStream,
        metrics::BaselineMetrics,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{TryStreamExt as _, stream};
use hypertide_distributed::{SeriesIndex, YieldExec, as_integers};

use super::{Plan, lock};
use crate::{
    context::BATCH_ROWS,
    rules::{JoinParts, join_parts::JoinRange},
};

/// Number of ranges that a search visits between two pauses.
const VISITS_MAX: usize = 1 << 20;

/// Some rows of one side; `None` stands for NULLs.
type SideRows<'a> = Option<(&'a RecordBatch, &'a UInt32Array)>;

pub(super) struct RangeTable {
    join: Plan,
    value: PhysicalExprRef,
    output: Vec<ColumnIndex>,
    rows: RecordBatch,
    index: SeriesIndex,
    /// By the numbers of the index.
    ranges: Vec<Vec<RowRange>>,
    /// The rows that have a partner in the partitions that have ended, and the number of the others.
    matched: Mutex<(Vec<bool>, usize)>,
    _memory: MemoryReservation,
}

#[derive(Clone)]
struct RowRange {
    first: i64,
    last: i64,
    /// The greatest end of this range and those before it.
    reach: i64,
    row: u32,
}

impl RangeTable {
    pub(super) fn new(
        join: Plan,
        range: JoinRange,
        rows: RecordBatch,
        memory: MemoryReservation,
    ) -> Result<Self> {
        let parts = JoinParts::of(&join).expect("it is a join");
        let mut index = SeriesIndex::default();
        let keys =
            parts.keys.iter().map(|(key, _)| compute(key, &rows)).collect::<Result<Vec<_>>>()?;
        let numbers = index.insert(&keys, rows.num_rows())?;
        let [first, last] = range.bounds.map(|bound| as_integers(&compute(&bound, &rows)?));
        let mut ranges = vec![Vec::new(); index.count()];
        for (row, own) in zip(0.., zip(numbers, zip(&first?, &last?))) {
            if let (Some(number), (Some(first), Some(last))) = own {
                ranges[number as usize].push(RowRange { first, last, reach: last, row });
            }
        }
        for own in &mut ranges {
            own.sort_unstable_by_key(|range| range.first);
            (1..own.len()).for_each(|at| own[at].reach = own[at].last.max(own[at - 1].reach));
        }
        let (_, all) =
            build_join_schema(&parts.sides[0].schema(), &parts.sides[1].schema(), &parts.kind);
        let output = parts
            .projection
            .map_or_else(|| all.clone(), |kept| kept.iter().map(|at| all[*at].clone()).collect());
        let matched = Mutex::new((
            vec![false; rows.num_rows()],
            join.output_partitioning().partition_count(),
        ));
        Ok(Self { join, value: range.value, output, rows, index, ranges, matched, _memory: memory })
    }

    /// Returns the result for a partition of the probe side.
    pub(super) fn probe(
        self: Arc<Self>,
        partition: usize,
        context: Arc<TaskContext>,
        metrics: BaselineMetrics,
    ) -> Result<SendableRecordBatchStream> {
        let side = self.parts().sides[1];
        // This search pauses by itself, and is slow for small pieces.
        let side = if side.is::<YieldExec>() { side.children()[0] } else { side };
        let input = Some(side.execute(partition, context)?);
        let join = Arc::clone(&self.join);
        let search = RangeSearch {
            input,
            batch: None,
            matched: vec![false; self.rows.num_rows()],
            rest: Vec::new(),
            table: self,
        };
        let rows = stream::try_unfold(search, |mut search| async move {
            Ok(search.next_batch().await?.map(|batch| (batch, search)))
        });
        let rows = Box::pin(RecordBatchStreamAdapter::new(join.schema(), rows));
        Ok(Box::pin(LimitStream::new(rows, 0, join.fetch(), metrics)))
    }

    fn parts(&self) -> JoinParts<'_> {
        JoinParts::of(&self.join).expect("it is a join")
    }

    fn result(&self, sides: [SideRows<'_>; 2]) -> Result<RecordBatch> {
        combine(self.join.schema(), &self.output, sides)
    }
}

fn compute(expr: &PhysicalExprRef, rows: &RecordBatch) -> Result<ArrayRef> {
    expr.evaluate(rows)?.into_array(rows.num_rows())
}

fn combine(
    schema: SchemaRef,
    columns: &[ColumnIndex],
    sides: [SideRows<'_>; 2],
) -> Result<RecordBatch> {
    let count = sides[0].or(sides[1]).expect("one side has rows").1.len();
    let columns = zip(columns, schema.fields()).map(|(column, field)| {
        match sides[usize::from(column.side == JoinSide::Right)] {
            Some((rows, chosen)) => take(rows.column(column.index), chosen, None),
            None => Ok(new_null_array(field.data_type(), count)),
        }
    });
    let columns = columns.collect::<Result<_, _>>()?;
    Ok(RecordBatch::try_new_with_options(
        schema,
        columns,
        &RecordBatchOptions::new().with_row_count(Some(count)),
    )?)
}

/// Returns the rows of a join's first side that it returns without a partner.
fn single_rows(kind: JoinType, matched: &[bool]) -> Vec<u32> {
    let wanted = match kind {
        JoinType::LeftSemi => true,
        JoinType::Left | JoinType::LeftAnti | JoinType::Full => false,
        _ => return Vec::new(),
    };
    zip(0.., matched).filter(|(_, own)| **own == wanted).map(|(row, _)| row).collect()
}

/// The work on one partition.
struct RangeSearch {
    table: Arc<RangeTable>,
    /// `None` after its end.
    input: Option<SendableRecordBatchStream>,
    batch: Option<ProbeBatch>,
    /// For each build row.
    matched: Vec<bool>,
    /// Build rows that the last partition has yet to return.
    rest: Vec<u32>,
}

struct ProbeBatch {
    rows: RecordBatch,
    numbers: Vec<Option<u32>>,
    values: Int64Array,
    matched: Vec<bool>,
    next: usize,
    /// Number of ranges that the search of the next row has not visited, if it has begun.
    unvisited: Option<usize>,
}

impl RangeSearch {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        while let Some(input) = &mut self.input {
            let rows = match self.batch.take() {
                Some(batch) if batch.next == batch.rows.num_rows() => {
                    let single = UInt32Array::from(single_rows(
                        self.table.parts().kind.swap(),
                        &batch.matched,
                    ));
                    Some(self.table.result([None, Some((&batch.rows, &single))])?)
                }
                Some(batch) => {
                    tokio::task::yield_now().await;
                    self.join_some(batch)?
                }
                None => {
                    match input.try_next().await? {
                        Some(rows) => self.batch = Some(ProbeBatch::new(rows, &self.table)?),
                        None => self.finish(),
                    }
                    None
                }
            };
            if rows.as_ref().is_some_and(|rows| rows.num_rows() > 0) {
                return Ok(rows);
            }
        }
        let single =
            UInt32Array::from(self.rest.split_off(self.rest.len().saturating_sub(BATCH_ROWS)));
        (!single.is_empty())
            .then(|| self.table.result([Some((&self.table.rows, &single)), None]))
            .transpose()
    }

    fn join_some(&mut self, batch: ProbeBatch) -> Result<Option<RecordBatch>> {
        let batch = self.batch.insert(batch);
        let table = &self.table;
        let parts = table.parts();
        let [left, right] = batch.next_pairs(table);
        if left.is_empty() {
            return Ok(None);
        }
        let condition = parts.filter.expect("it has the range");
        let pairs = combine(
            Arc::clone(condition.schema()),
            condition.column_indices(),
            [Some((&table.rows, &left)), Some((&batch.rows, &right))],
        )?;
        let passed = compute(condition.expression(), &pairs)?;
        let (left, right) =
            (filter(&left, passed.as_boolean())?, filter(&right, passed.as_boolean())?);
        let [left, right]: [&UInt32Array; 2] = [left.as_primitive(), right.as_primitive()];
        left.values().iter().for_each(|row| self.matched[*row as usize] = true);
        right.values().iter().for_each(|row| batch.matched[*row as usize] = true);
        let returns_pairs = parts.kind == JoinType::Inner || parts.kind.is_outer();
        returns_pairs
            .then(|| table.result([Some((&table.rows, left)), Some((&batch.rows, right))]))
            .transpose()
    }

    fn finish(&mut self) {
        self.input = None;
        let (matched, running) = &mut *lock(&self.table.matched);
        zip(&mut *matched, &self.matched).for_each(|(all, own)| *all |= own);
        *running -= 1;
        if *running == 0 {
            self.rest = single_rows(self.table.parts().kind, matched);
        }
    }
}

impl ProbeBatch {
    fn new(rows: RecordBatch, table: &RangeTable) -> Result<Self> {
        let keys = table
            .parts()
            .keys
            .iter()
            .map(|(_, key)| compute(key, &rows))
            .collect::<Result<Vec<_>>>()?;
        Ok(Self {
            numbers: table.index.find(&keys, rows.num_rows())?,
            values: as_integers(&compute(&table.value, &rows)?)?,
            matched: vec![false; rows.num_rows()],
            next: 0,
            unvisited: None,
            rows,
        })
    }

    /// Returns the next build and probe rows of which the one lies in the range of the other.
    fn next_pairs(&mut self, table: &RangeTable) -> [UInt32Array; 2] {
        let (mut left, mut right, mut visits) = (Vec::new(), Vec::new(), 0);
        'rows: while let Some(number) = self.numbers.get(self.next) {
            if let Some(number) = number.filter(|_| self.values.is_valid(self.next)) {
                let value = self.values.value(self.next);
                let ranges = &table.ranges[number as usize];
                let count = self
                    .unvisited
                    .take()
                    .unwrap_or_else(|| ranges.partition_point(|own| own.first <= value));
                for (at, range) in ranges[..count]
                    .iter()
                    .enumerate()
                    .rev()
                    .take_while(|(_, own)| own.reach >= value)
                {
                    if left.len() == BATCH_ROWS || visits == VISITS_MAX {
                        self.unvisited = Some(at + 1);
                        break 'rows;
                    }
                    visits += 1;
                    if range.last >= value {
                        left.push(range.row);
                        right.push(self.next as u32);
                    }
                }
            }
            self.next += 1;
        }
        [left.into(), right.into()]
    }
}
