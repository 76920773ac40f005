//! The data node's side of a [lookup](hypertide_distributed::lookup): a scan, the tests of computed keys, and the first rows.
//! Each branch of an OR has a scan of its own.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch},
    buffer::BooleanBuffer,
    compute::{SortOptions, concat_batches, filter_record_batch},
    row::{RowConverter, SortField},
};
use datafusion::{
    common::plan_datafusion_err,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{PhysicalExprRef, expressions::Column},
    physical_plan::{ExecutionPlan, projection::ProjectionExec},
};
use futures::TryStreamExt as _;
use hypertide_distributed::{
    Binding, ChunkScanExec, ExpressionKey, ExpressionLookup, ExpressionOrder, NullOrder,
    ScanExpression, ScanOrder, ScannedChunk, bind,
    lookup::{LOOKUP_BYTES_MAX, LOOKUP_ROWS_MAX, WantedRows},
};
use hypertide_proto::{
    error::{Code, RpcError},
    predicate::{Term, Test},
};
use hypertide_sql::{functions::call::comparison_keys, pg_types::pg_type::PgType};
use hypertide_storage::{batch::bytes_of, passing};

use crate::rules::{indexed_key, prepare_expression, scan_expression};

/// Number of rows among which a lookup finds the first ones. A plan can stop its scan earlier.
const SORTED_ROWS_MAX: usize = 1 << 16;
/// Number of replies that the rows of all branches may fill before they are united.
const BRANCHES_FACTOR: usize = 4;
/// Number of batches that a lookup collects before it copies their rows. Each may keep a whole block in memory.
const UNJOINED_BATCHES_MAX: usize = 16;

type Plan = Arc<dyn ExecutionPlan>;

/// The shape of a lookup, ready for any tests.
pub(super) struct DecodedLookup {
    scan: ChunkScanExec,
    keys: Vec<DecodedKey>,
}

struct DecodedKey {
    /// The key over the output of the scan.
    expression: PhysicalExprRef,
    value: ScanExpression,
    /// For a column, which the scan tests, its name.
    column: Option<String>,
    indexed: Option<Arc<ExpressionKey>>,
}

impl DecodedLookup {
    pub(super) fn new(plan: &Plan) -> Result<Self> {
        let (keys, input) = match plan.downcast_ref::<ProjectionExec>() {
            Some(projection) => (projection.expr(), projection.input()),
            None => ([].as_slice(), plan),
        };
        let scan = input.downcast_ref::<ChunkScanExec>();
        let scan = scan.ok_or_else(|| plan_datafusion_err!("a lookup must have a scan"))?.clone();
        let mut decoded = Vec::with_capacity(keys.len());
        for key in keys.iter().map(|key| &key.expr) {
            decoded.push(DecodedKey {
                expression: prepare_expression(key, &scan.schema())?.data,
                value: scan_expression(key, scan.spec())?,
                column: key.downcast_ref::<Column>().map(|own| own.name().to_owned()),
                indexed: indexed_key(key, scan.spec())?,
            });
        }
        Ok(Self { scan, keys: decoded })
    }

    /// Refuses a request for keys that the shape lacks.
    pub(super) fn check(&self, wanted: &WantedRows) -> Result<(), RpcError> {
        let tests = wanted.tests.iter().chain(wanted.branches.iter().flatten());
        let mut keys = tests.map(|(key, _)| *key).chain(wanted.order.iter().map(|own| own.key));
        match keys.all(|key| key < self.keys.len()) {
            true => Ok(()),
            false => Err(RpcError::new(Code::Invalid, "the lookup has no such key")),
        }
    }

    /// Returns the wanted rows of some chunks; `None` if they are too many.
    pub(super) async fn find(
        &self,
        wanted: &WantedRows,
        chunks: &[ScannedChunk],
        binding: &Binding,
        context: &Arc<TaskContext>,
    ) -> Result<Option<RecordBatch>> {
        // The partitions of a scan share its chunks, so the first one alone reads all of them.
        let start = |wanted: &WantedRows| {
            bind(&self.scan_for(wanted, chunks), binding)?.0.execute(0, Arc::clone(context))
        };
        if wanted.branches.is_empty() {
            return self.collect(start(wanted)?, wanted).await;
        }
        let (mut parts, mut count, mut bytes) = (Vec::new(), 0, 0);
        for branch in &wanted.branches {
            let tests = [wanted.tests.as_slice(), branch].concat();
            let own =
                WantedRows { tests, branches: Vec::new(), order: wanted.order.clone(), ..*wanted };
            let Some(rows) = self.collect(start(&own)?, &own).await? else { return Ok(None) };
            count += rows.num_rows();
            bytes += bytes_of(&rows);
            if !fits_reply(count / BRANCHES_FACTOR, bytes / BRANCHES_FACTOR) {
                return Ok(None);
            }
            parts.push(rows);
        }
        let (rows, _) = self.limit(self.unite(&parts, &wanted.branches)?, wanted)?;
        Ok(fits_reply(rows.num_rows(), bytes_of(&rows)).then_some(rows))
    }

    /// Keeps of each branch the rows that pass no earlier one. If that has left out such a row, it has found enough better ones.
    fn unite(&self, parts: &[RecordBatch], branches: &[Vec<(usize, Test)>]) -> Result<RecordBatch> {
        let rows = concat_batches(&self.scan.schema(), parts)?;
        let values = self.keys.iter().map(|key| key.evaluate(&rows));
        let values: Vec<ArrayRef> = values.collect::<Result<_>>()?;
        let mut are_new = BooleanBuffer::new_set(rows.num_rows());
        let mut are_kept = BooleanBufferBuilder::new(rows.num_rows());
        for (part, tests) in parts.iter().zip(branches) {
            are_kept.append_buffer(&are_new.slice(are_kept.len(), part.num_rows()));
            let passed = tests.iter().fold(are_new.clone(), |passed, (key, test)| {
                &passed & passing(test, values.get(*key).expect("it was checked")).values()
            });
            are_new = &are_new ^ &passed;
        }
        Ok(filter_record_batch(&rows, &are_kept.finish().into())?)
    }

    fn key(&self, at: usize) -> &DecodedKey {
        self.keys.get(at).expect("the request was checked")
    }

    /// Returns the scan for a request without branches. It may return further rows.
    fn scan_for(&self, wanted: &WantedRows, chunks: &[ScannedChunk]) -> Plan {
        let mut spec = self.scan.spec().clone();
        spec.chunks = chunks.to_vec();
        let mut computed = Vec::new();
        for (at, test) in &wanted.tests {
            let key = self.key(*at);
            if let Some(column) = key.column.clone() {
                spec.predicate.terms.push(Term { column, test: test.clone() });
            } else {
                computed.push((&key.value, test));
                spec.expression_lookups.extend(
                    key.indexed.clone().map(|key| ExpressionLookup { key, test: test.clone() }),
                );
            }
        }
        let keys = wanted.order.iter();
        let keys = keys.map_while(|own| Some((self.key(own.key).indexed.clone()?, own.options())));
        if let Some(rows) = wanted.first.filter(|_| !wanted.order.is_empty()) {
            let conditions =
                computed.iter().map(|&(value, test)| (value.clone(), test.clone())).collect();
            spec.expression_order =
                Some(Arc::new(ExpressionOrder { keys: keys.collect(), rows, conditions }));
        }
        // The scan cannot count rows that a computed key may exclude.
        let first = wanted.first.filter(|rows| *rows > 0 && computed.is_empty());
        match spec.order.take() {
            Some(order) => spec.order = first.map(|_| ScanOrder { rows: first, ..order }),
            None => spec.limit = first.filter(|_| wanted.order.is_empty()).map(|rows| rows as u64),
        }
        Arc::new(self.scan.with_similar(spec))
    }

    /// Returns the wanted rows of such a scan; `None` if they are too many.
    async fn collect(
        &self,
        mut batches: SendableRecordBatchStream,
        wanted: &WantedRows,
    ) -> Result<Option<RecordBatch>> {
        let schema = batches.schema();
        let join = |mut parts: Vec<RecordBatch>| match parts.len() {
            1 => Ok(parts.remove(0)),
            _ => concat_batches(&schema, &parts),
        };
        let (mut found, mut count, mut bytes) = (Vec::new(), 0, 0);
        let (mut passed, mut is_complete) = (0, false);
        while !is_complete && let Some(rows) = batches.try_next().await? {
            let rows = self.filter_by_computed_keys(rows, wanted)?;
            if rows.num_rows() == 0 {
                continue;
            }
            passed += rows.num_rows();
            (count, bytes) = (count + rows.num_rows(), bytes + bytes_of(&rows));
            found.push(rows);
            if found.len() == UNJOINED_BATCHES_MAX
                || wanted.first.is_some_and(|first| count >= first)
            {
                let kept;
                (kept, is_complete) = self.limit(join(found)?, wanted)?;
                (count, bytes) = (kept.num_rows(), bytes_of(&kept));
                found = vec![kept];
            }
            if passed > SORTED_ROWS_MAX || !fits_reply(count, bytes) {
                return Ok(None);
            }
        }
        Ok(Some(join(found)?))
    }

    /// Drops the rows beyond the first ones. Also returns true if no further row is of use.
    fn limit(&self, rows: RecordBatch, wanted: &WantedRows) -> Result<(RecordBatch, bool)> {
        let Some(first) = wanted.first.filter(|first| rows.num_rows() >= *first) else {
            return Ok((rows, false));
        };
        let order = self.sort_values(&rows, wanted)?;
        Ok(match order.is_empty() || first == 0 {
            true => (rows.slice(0, first), true),
            false => (keep_first(&rows, order, first)?, false),
        })
    }

    /// Returns the values by which rows are ordered; none if any will do.
    fn sort_values(
        &self,
        rows: &RecordBatch,
        wanted: &WantedRows,
    ) -> Result<Vec<(ArrayRef, SortOptions)>> {
        if let (Some(order), []) = (&self.scan.spec().order, wanted.order.as_slice()) {
            let options = SortOptions::new(order.descending, order.nulls != NullOrder::Last);
            return Ok(vec![(
                Arc::clone(rows.column(rows.schema_ref().index_of(&order.column)?)),
                options,
            )]);
        }
        wanted
            .order
            .iter()
            .map(|own| Ok((self.key(own.key).evaluate(rows)?, own.options())))
            .collect()
    }

    fn filter_by_computed_keys(
        &self,
        mut rows: RecordBatch,
        wanted: &WantedRows,
    ) -> Result<RecordBatch> {
        for (key, test) in &wanted.tests {
            let key = self.key(*key);
            if key.column.is_none() && rows.num_rows() > 0 {
                rows = filter_record_batch(&rows, &passing(test, &key.evaluate(&rows)?))?;
            }
        }
        Ok(rows)
    }
}

impl DecodedKey {
    fn evaluate(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        self.expression.evaluate(rows)?.into_array_of_size(rows.num_rows())
    }
}

const fn fits_reply(rows: usize, bytes: usize) -> bool {
    rows <= LOOKUP_ROWS_MAX && bytes <= LOOKUP_BYTES_MAX
}

/// Returns the first `count` rows in an order, and those that tie with the last one.
fn keep_first(
    rows: &RecordBatch,
    order: Vec<(ArrayRef, SortOptions)>,
    count: usize,
) -> Result<RecordBatch> {
    let (mut fields, mut columns) = (Vec::new(), Vec::new());
    for (mut values, options) in order {
        if values.data_type().is_floating() {
            values = comparison_keys(&values, PgType::FLOAT8)?;
        }
        fields.push(SortField::new_with_options(values.data_type().clone(), options));
        columns.push(values);
    }
    let keys = RowConverter::new(fields)?.convert_columns(&columns)?;
    let last = *Vec::from_iter(&keys).select_nth_unstable(count - 1).1;
    let are_kept: Vec<bool> = keys.iter().map(|key| key <= last).collect();
    Ok(filter_record_batch(rows, &BooleanArray::from(are_kept))?)
}
