//! Expressions and per-row queries that are compiled once, and evaluated without a plan for any parameters and at any time.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray},
    compute::{cast, filter_record_batch},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::{
    catalog::Session as _,
    common::ScalarValue,
    logical_expr::ScalarUDF,
    physical_expr::{PhysicalExpr, expressions::Column},
};
use hypertide_runtime::{Error, worker_pool::WorkerPool};
use hypertide_sql::{
    binder::{
        schema::TableDefinition,
        tree::{BoundQuery, Relation, Scalar, ScalarKind, SessionValue, TableScan},
    },
    lower::{ExpressionInput, OpenExpression, RowExpressions},
    parser::limits::check_columns,
    pg_types::text_output::TextStyle,
};

use super::{
    catalog_function::slot::with_functions,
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
    /// The function for each [slot](super::catalog_function::slot).
    pub functions: &'a [Arc<ScalarUDF>],
    /// The table for each [slot](super::table_slot).
    pub tables: &'a [Arc<TableDefinition>],
    /// Start of the transaction in microseconds since the Unix epoch.
    pub transaction_start: i64,
    /// Start of the statement, likewise.
    pub statement_start: i64,
    /// Threads for expressions that may take long.
    pub queries: &'a Arc<WorkerPool>,
}

impl<'a> ExecutionValues<'a> {
    /// Returns the value of a parameter, counted from 0.
    pub fn parameter(&self, at: usize) -> Result<&'a ScalarValue, Error> {
        let missing = || Error::of("42P02", format_args!("there is no parameter ${}", at + 1));
        self.parameters.get(at).ok_or_else(missing)
    }

    pub(crate) fn clock(&self, value: SessionValue, rows: usize, data_type: &DataType) -> ArrayRef {
        let micros = match value {
            SessionValue::TransactionStart => self.transaction_start,
            SessionValue::StatementStart => self.statement_start,
        };
        let times = TimestampMicrosecondArray::from_value(micros, rows);
        Arc::new(times.with_data_type(data_type.clone()))
    }
}

/// An expression that is ready to run.
#[derive(Clone, Debug)]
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

    pub(crate) fn of_open(open: OpenExpression, ctx: &QueryContext) -> Result<Self, Error> {
        let OpenExpression { expr, schema, inputs, may_take_long } = open;
        let expr = ctx.create_physical_expr(expr, &schema)?;
        let expr = prepare_expression(&expr, schema.as_arrow())?.data;
        Ok(Self { expr, inputs, schema: Arc::clone(schema.inner()), may_take_long })
    }

    /// Returns the type of the values.
    pub fn data_type(&self) -> Result<DataType, Error> {
        Ok(self.expr.data_type(&self.schema)?)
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
        let inputs = self.input_values(rows, columns, parameter, execution)?;
        if self.is_quick_for(rows) {
            return with_functions(execution.functions, || self.compute(rows, inputs));
        }
        let own = self.clone();
        let functions = execution.functions.to_vec();
        let work =
            Box::pin(async move { Ok(with_functions(&functions, || own.compute(rows, inputs))?) });
        Box::pin(run_interruptibly(execution.queries, work)).await
    }

    fn is_quick_for(&self, rows: usize) -> bool {
        self.expr.is::<Column>() || (!self.may_take_long && rows <= INLINE_ROWS_MAX)
    }

    fn input_values(
        &self,
        rows: usize,
        columns: &[ArrayRef],
        parameter: impl Fn(usize) -> Result<ArrayRef, Error>,
        execution: &ExecutionValues<'_>,
    ) -> Result<Vec<ArrayRef>, Error> {
        let values = self.inputs.iter().zip(self.schema.fields()).map(|(input, field)| {
            let values = match *input {
                ExpressionInput::Column(at) => {
                    Arc::clone(columns.get(at).expect("the rows have all columns of the table"))
                }
                ExpressionInput::Parameter(at) => parameter(at)?,
                ExpressionInput::Clock(value) => execution.clock(value, rows, field.data_type()),
            };
            // Lists may differ in the nullability of their elements.
            let has_type = values.data_type() == field.data_type();
            Ok(if has_type { values } else { cast(&values, field.data_type())? })
        });
        values.collect()
    }

    fn compute(&self, rows: usize, mut inputs: Vec<ArrayRef>) -> Result<ArrayRef, Error> {
        if self.expr.is::<Column>() {
            return Ok(inputs.swap_remove(0));
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&self.schema), inputs, &options)?;
        Ok(self.expr.evaluate(&batch)?.into_array(rows)?)
    }
}

/// A query that filters rows in memory and computes values from each: RETURNING, DO UPDATE, a change by key, or the rules and
/// computed keys of a table. For a few rows this is many times faster than optimizing a plan and running its operators.
#[derive(Clone, Debug)]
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
            fields.push(column.pg_type.field(&column.name, output.data_type()?));
            outputs.push(output);
        }
        let columns = Arc::new(query.result_schema(fields));
        Ok(Some(Self { conditions, outputs, columns }))
    }

    /// Compiles a query that was planned with the values of one execution. Its columns have no names.
    pub fn of_planned(query: RowExpressions, ctx: &QueryContext) -> Result<Self, Error> {
        let compile = |all: Vec<OpenExpression>| -> Result<Vec<_>, Error> {
            all.into_iter().map(|open| CompiledExpression::of_open(open, ctx)).collect()
        };
        let (conditions, outputs) = (compile(query.conditions)?, compile(query.outputs)?);
        let field = |own: &CompiledExpression| Ok(Field::new("", own.data_type()?, true));
        let fields: Vec<_> = outputs.iter().map(field).collect::<Result<_, Error>>()?;
        Ok(Self { conditions, outputs, columns: Arc::new(Schema::new(fields)) })
    }

    /// Runs the query over rows with all columns of its table. No batch of the result is empty.
    pub async fn run(
        &self,
        rows: &RecordBatch,
        execution: &ExecutionValues<'_>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let mut results = Vec::new();
        for start in (0..rows.num_rows()).step_by(BATCH_ROWS) {
            let rows = rows.slice(start, BATCH_ROWS.min(rows.num_rows() - start));
            if self
                .conditions
                .iter()
                .chain(&self.outputs)
                .all(|own| own.is_quick_for(rows.num_rows()))
            {
                results.extend(self.run_here(rows, execution)?);
                continue;
            }
            let ExecutionValues { transaction_start, statement_start, .. } = *execution;
            let (own, parameters) = (self.clone(), execution.parameters.to_vec());
            let queries = Arc::clone(execution.queries);
            let work = Box::pin(async move {
                let (parameters, queries) = (parameters.as_slice(), &queries);
                let execution = ExecutionValues {
                    parameters,
                    functions: &[],
                    tables: &[],
                    transaction_start,
                    statement_start,
                    queries,
                };
                Ok(own.run_here(rows, &execution)?)
            });
            results.extend(Box::pin(run_interruptibly(execution.queries, work)).await?);
        }
        Ok(results)
    }

    /// Like [`Self::run`], on the caller's thread; `None` if no row passes.
    pub fn run_here(
        &self,
        mut rows: RecordBatch,
        execution: &ExecutionValues<'_>,
    ) -> Result<Option<RecordBatch>, Error> {
        let evaluate = |own: &CompiledExpression, rows: &RecordBatch| {
            let count = rows.num_rows();
            let parameter = |at| Ok(execution.parameter(at)?.to_array_of_size(count)?);
            own.compute(count, own.input_values(count, rows.columns(), parameter, execution)?)
        };
        for condition in &self.conditions {
            let passed = cast(&evaluate(condition, &rows)?, &DataType::Boolean)?;
            rows = filter_record_batch(&rows, passed.as_boolean())?;
            if rows.num_rows() == 0 {
                return Ok(None);
            }
        }
        let arrays = self.outputs.iter().map(|output| evaluate(output, &rows));
        let arrays = arrays.collect::<Result<Vec<_>, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let schema = with_nested_types(&self.columns, &arrays);
        Ok(Some(RecordBatch::try_new_with_options(schema, arrays, &options)?))
    }
}
