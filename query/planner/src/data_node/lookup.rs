//! The data node's side of a [lookup](hypertide_distributed::lookup): a scan, the tests of computed keys, and the first rows.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch},
    compute::{SortOptions, concat_batches, filter_record_batch, kernels::rank::rank},
};
use datafusion::{
    common::plan_datafusion_err,
    error::Result,
    execution::TaskContext,
    physical_expr::{PhysicalExprRef, expressions::Column},
    physical_plan::{ExecutionPlan, projection::ProjectionExec},
};
use futures::TryStreamExt as _;
use hypertide_distributed::{
    ChunkScanExec, ExpressionKey, ExpressionLookup, ExpressionOrder, NullOrder, ScanExpression,
    ScanOrder, ScannedChunk,
    lookup::{KeyOrder, LOOKUP_BYTES_MAX, LOOKUP_ROWS_MAX, WantedRows},
};
use hypertide_proto::{
    error::{Code, RpcError},
    predicate::Term,
};
use hypertide_sql::{functions::call::comparison_keys, pg_types::pg_type::PgType};
use hypertide_storage::{IndexLookup, batch::bytes_of, passing};

use crate::rules::{indexed_key, prepare_expression, scan_expression};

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

    /// Returns the scan of some chunks for the wanted rows. It may return further rows.
    pub(super) fn scan_for(
        &self,
        wanted: &WantedRows,
        chunks: Vec<ScannedChunk>,
    ) -> Result<Plan, RpcError> {
        let mut spec = self.scan.spec().clone();
        spec.chunks = chunks;
        let key_at = |at: usize| {
            self.keys
                .get(at)
                .ok_or_else(|| RpcError::new(Code::Invalid, "the lookup has no such key"))
        };
        let mut computed = Vec::new();
        for (at, test) in &wanted.tests {
            let key = key_at(*at)?;
            if let Some(column) = key.column.clone() {
                spec.predicate.terms.push(Term { column, test: test.clone() });
            } else {
                computed.push((&key.value, test));
                let indexed = key.indexed.clone().filter(|_| IndexLookup::supports(test));
                spec.expression_lookups
                    .extend(indexed.map(|key| ExpressionLookup { key, test: test.clone() }));
            }
        }
        if let Some(KeyOrder { key, descending, nulls_first }) = wanted.order
            && let Some((key, rows)) = key_at(key)?.indexed.clone().zip(wanted.first)
        {
            let conditions =
                computed.iter().map(|&(value, test)| (value.clone(), test.clone())).collect();
            let options = SortOptions { descending, nulls_first };
            spec.expression_order =
                Some(Arc::new(ExpressionOrder { key, options, rows, conditions }));
        }
        let first =
            wanted.first.filter(|rows| *rows > 0 && computed.is_empty() && wanted.order.is_none());
        match spec.order.take() {
            Some(order) => spec.order = first.map(|_| ScanOrder { rows: first, ..order }),
            None => spec.limit = first.map(|rows| rows as u64),
        }
        Ok(Arc::new(self.scan.with_similar(spec)))
    }

    /// Runs a bound scan and returns the wanted rows; `None` if they are too many.
    pub(super) async fn collect(
        &self,
        scan: Plan,
        wanted: &WantedRows,
        context: &Arc<TaskContext>,
    ) -> Result<Option<RecordBatch>> {
        let mut found = RecordBatch::new_empty(scan.schema());
        // The partitions of a scan share its chunks, so the first one alone reads all of them.
        let mut batches = scan.execute(0, Arc::clone(context))?;
        while let Some(rows) = batches.try_next().await? {
            let rows = self.filter_by_computed_keys(rows, wanted)?;
            found = match found.num_rows() {
                0 => rows,
                _ => concat_batches(found.schema_ref(), [&found, &rows])?,
            };
            let mut is_complete = false;
            if let Some(first) = wanted.first.filter(|first| found.num_rows() >= *first) {
                let order = self.sort_values(&found, wanted)?;
                is_complete = order.is_none();
                found = match order {
                    Some((values, options)) => keep_first(&found, &values, options, first)?,
                    None => found.slice(0, first),
                };
            }
            if found.num_rows() > LOOKUP_ROWS_MAX || bytes_of(&found) > LOOKUP_BYTES_MAX {
                return Ok(None);
            }
            if is_complete {
                break;
            }
        }
        Ok(Some(found))
    }

    /// Returns the values by which rows are ordered; `None` if any will do.
    fn sort_values(
        &self,
        rows: &RecordBatch,
        wanted: &WantedRows,
    ) -> Result<Option<(ArrayRef, SortOptions)>> {
        if let Some(KeyOrder { key, descending, nulls_first }) = wanted.order {
            let key = &self.keys.get(key).expect("the scan was made for this key").expression;
            let values = key.evaluate(rows)?.into_array_of_size(rows.num_rows())?;
            return Ok(Some((values, SortOptions { descending, nulls_first })));
        }
        let Some(order) = &self.scan.spec().order else { return Ok(None) };
        let values = Arc::clone(rows.column(rows.schema_ref().index_of(&order.column)?));
        Ok(Some((values, SortOptions::new(order.descending, order.nulls != NullOrder::Last))))
    }

    fn filter_by_computed_keys(
        &self,
        mut rows: RecordBatch,
        wanted: &WantedRows,
    ) -> Result<RecordBatch> {
        for (key, test) in &wanted.tests {
            if let Some(DecodedKey { expression: key, column: None, .. }) = self.keys.get(*key)
                && rows.num_rows() > 0
            {
                let values = key.evaluate(&rows)?.into_array_of_size(rows.num_rows())?;
                rows = filter_record_batch(&rows, &passing(test, &values))?;
            }
        }
        Ok(rows)
    }
}

/// Returns the first `count` rows in an order, and those that tie with the last one.
fn keep_first(
    rows: &RecordBatch,
    values: &ArrayRef,
    options: SortOptions,
    count: usize,
) -> Result<RecordBatch> {
    let values = &match values.data_type().is_floating() {
        true => comparison_keys(values, PgType::FLOAT8)?,
        false => Arc::clone(values),
    };
    // Equal values share the greatest of their ranks.
    let ranks = rank(values, Some(options))?;
    let last = ranks.iter().filter(|rank| **rank as usize >= count).min();
    let are_kept: Vec<bool> =
        ranks.iter().map(|rank| last.is_none_or(|last| rank <= last)).collect();
    Ok(filter_record_batch(rows, &BooleanArray::from(are_kept))?)
}
