//! Expressions and per-row queries that are compiled once, and evaluated without a plan for any parameters and at any time.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray},
    compute::{cast, filter_record_batch},
    datatypes::{DataType, Schema, SchemaRef},
};
use datafusion::{
    catalog::Session as _,
    common::ScalarValue,
    physical_expr::{PhysicalExpr, expressions::Column},
};
use hypertide_runtime::{Error, worker_pool::WorkerPool};
use hypertide_sql::{
    binder::tree::{
        BoundQuery, ColumnSource, Relation, Scalar, ScalarKind, SessionValue, TableScan,
    },
    lower::{ExpressionInput, OpenExpression},
    parser::limits::check_columns,
    pg_types::text_output::TextStyle,
};

use super::{
    context::{BATCH_ROWS, QueryContext},
    query_plan::with_nested_types,
    query_task::run_interruptibly,
    rules::prepare_expression,
};

/// Rows for which a quick expression runs on the caller's thread, since waking another one would take longer.
const INLINE_ROWS_MAX: usize = 1024;

/// The facts of one execution of a statement.
#[derive(Clone, Copy, Debug)]
pub struct ExecutionValues<'a> {
    pub parameters: &'a [ScalarValue],
    /// Start of the transaction in microseconds since the Unix epoch.
    pub transaction_start: i64,
    /// Start of the statement, likewise.
    pub statement_start: i64,
    /// Threads for expressions that may take long.
    pub queries: &'a WorkerPool,
}

impl<'a> ExecutionValues<'a> {
    /// Returns the value of a parameter, counted from 0.
    pub fn parameter(&self, at: usize) -> Result<&'a ScalarValue, Error> {
        let missing = || Error::of("42P02", format_args!("there is no parameter ${}", at + 1));
        self.parameters.get(at).ok_or_else(missing)
    }

    fn clock(&self, value: SessionValue, rows: usize, data_type: &DataType) -> ArrayRef {
        let micros = match value {
            SessionValue::TransactionStart => self.transaction_start,
            SessionValue::StatementStart => self.statement_start,
        };
        let times = TimestampMicrosecondArray::from_value(micros, rows);
        Arc::new(times.with_data_type(data_type.clone()))
    }
}

/// An expression that is ready to run.
#[derive(Debug)]
pub struct CompiledExpression {
    expr: Arc<dyn PhysicalExpr>,
    inputs: Vec<ExpressionInput>,
    /// A field for each input.
    schema: SchemaRef,
    may_take_long: bool,
}

impl CompiledExpression {
    /// Compiles an expression over the rows of `scan`; `None` if it needs a plan.
    pub fn new(
        scalar: &Scalar,
        scan: Option<&TableScan>,
        style: TextStyle,
        ctx: &QueryContext,
    ) -> Result<Option<Self>, Error> {
        let open = OpenExpression::of(scalar, scan, style, Arc::clone(ctx.config().options()))?;
        open.map(|open| Self::of_open(open, ctx)).transpose()
    }

    /// Compiles an expression of a routine; see [`OpenExpression::for_routine`].
    pub fn for_routine(
        scalar: &Scalar,
        style: TextStyle,
        ctx: &QueryContext,
    ) -> Result<Self, Error> {
        Self::of_open(
            OpenExpression::for_routine(scalar, style, Arc::clone(ctx.config().options()))?,
            ctx,
        )
    }

    fn of_open(open: OpenExpression, ctx: &QueryContext) -> Result<Self, Error> {
        let OpenExpression { expr, schema, inputs, may_take_long } = open;
        let expr = ctx.create_physical_expr(expr, &schema)?;
        let expr = prepare_expression(&expr, schema.as_arrow())?.data;
        Ok(Self { expr, inputs, schema: Arc::clone(schema.inner()), may_take_long })
    }

    /// Returns the parameter that is the whole expression.
    pub fn only_parameter(&self) -> Option<usize> {
        let [ExpressionInput::Parameter(at)] = *self.inputs else { return None };
        self.expr.is::<Column>().then_some(at)
    }

    /// Computes the values for at least one row. `parameter` returns the values that a parameter has in these rows.
    pub async fn evaluate(
        &self,
        rows: usize,
        columns: &[ArrayRef],
        parameter: impl Fn(usize) -> Result<ArrayRef, Error>,
        execution: &ExecutionValues<'_>,
    ) -> Result<ArrayRef, Error> {
        let mut arrays = Vec::new();
        for (input, field) in self.inputs.iter().zip(self.schema.fields()) {
            let mut values = match *input {
                ExpressionInput::Column(at) => {
                    Arc::clone(columns.get(at).expect("the rows have all columns of the table"))
                }
                ExpressionInput::Parameter(at) => parameter(at)?,
                ExpressionInput::Clock(value) => execution.clock(value, rows, field.data_type()),
            };
            // Lists may differ in the nullability of their elements.
            if values.data_type() != field.data_type() {
                values = cast(&values, field.data_type())?;
            }
            if self.expr.is::<Column>() {
                return Ok(values);
            }
            arrays.push(values);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)?;
        if !self.may_take_long && rows <= INLINE_ROWS_MAX {
            return Ok(self.expr.evaluate(&batch)?.into_array(rows)?);
        }
        let expr = Arc::clone(&self.expr);
        let work = Box::pin(async move { expr.evaluate(&batch)?.into_array(rows) });
        Box::pin(run_interruptibly(execution.queries, work)).await
    }

    async fn evaluate_over(
        &self,
        rows: &RecordBatch,
        execution: &ExecutionValues<'_>,
    ) -> Result<ArrayRef, Error> {
        let parameter = |at| Ok(execution.parameter(at)?.to_array_of_size(rows.num_rows())?);
        self.evaluate(rows.num_rows(), rows.columns(), parameter, execution).await
    }
}

/// A query that filters rows in memory and computes values from each: RETURNING, DO UPDATE, or the rules of a table.
#[derive(Debug)]
pub struct CompiledQuery {
    conditions: Vec<CompiledExpression>,
    outputs: Vec<CompiledExpression>,
    /// Columns of the result, with their PostgreSQL types.
    pub columns: SchemaRef,
}

impl CompiledQuery {
    /// Compiles a query; `None` if it needs a plan.
    pub fn new(
        query: &BoundQuery,
        style: TextStyle,
        ctx: &QueryContext,
    ) -> Result<Option<Self>, Error> {
        check_columns(query.output.len())?;
        let (filtered, computed) = match &query.relation {
            Relation::Map { input, add } => (input.as_ref(), add.as_slice()),
            other => (other, [].as_slice()),
        };
        let (source, conditions) = match filtered {
            Relation::Filter { input, conditions } => (input.as_ref(), conditions.as_slice()),
            other => (other, [].as_slice()),
        };
        let Relation::Table(scan) = source else { return Ok(None) };
        let compile = |scalar: &Scalar| CompiledExpression::new(scalar, Some(scan), style, ctx);
        let Some(conditions) = conditions.iter().map(compile).collect::<Result<_, _>>()? else {
            return Ok(None);
        };
        let (mut outputs, mut fields) = (Vec::new(), Vec::new());
        for column in &query.output {
            let scanned = Scalar { kind: ScalarKind::Column(column.id), pg_type: column.pg_type };
            let value = computed.iter().find(|(id, _)| *id == column.id).map(|(_, value)| value);
            let Some(output) = compile(value.unwrap_or(&scanned))? else { return Ok(None) };
            fields.push(column.pg_type.field(&column.name, output.expr.data_type(&output.schema)?));
            outputs.push(output);
        }
        let columns = Arc::new(ColumnSource::attach(Schema::new(fields), &query.sources));
        Ok(Some(Self { conditions, outputs, columns }))
    }

    /// Runs the query over rows with all columns of its table. No batch of the result is empty.
    pub async fn run(
        &self,
        rows: &RecordBatch,
        execution: &ExecutionValues<'_>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let mut results = Vec::new();
        'batches: for start in (0..rows.num_rows()).step_by(BATCH_ROWS) {
            let mut rows = rows.slice(start, BATCH_ROWS.min(rows.num_rows() - start));
            for condition in &self.conditions {
                let passed = condition.evaluate_over(&rows, execution).await?;
                rows = filter_record_batch(&rows, cast(&passed, &DataType::Boolean)?.as_boolean())?;
                if rows.num_rows() == 0 {
                    continue 'batches;
                }
            }
            let mut arrays = Vec::with_capacity(self.outputs.len());
            for output in &self.outputs {
                arrays.push(output.evaluate_over(&rows, execution).await?);
            }
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            let schema = with_nested_types(&self.columns, &arrays);
            results.push(RecordBatch::try_new_with_options(schema, arrays, &options)?);
        }
        Ok(results)
    }
}
