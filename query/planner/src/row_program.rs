//! Row programs: queries over a few rows that are compiled once, and then run on the thread of their session without a plan.
//!
//! ```text
//! SELECT c.name FROM orders o JOIN customers c ON c.id = o.customer WHERE o.id = $1 AND c.name LIKE $2
//!
//! join    look up orders by id in ($1)
//! join    look up customers by id in (the values of o.customer), and pair the rows by these
//! filter  c.id = o.customer
//! filter  c.name LIKE $2
//! ```
//!
//! - Joins, filters, computed columns, ORDER BY, LIMIT and [recursion] are [steps] of its own. Subqueries and common table expressions
//!   are [subprograms](subprogram), and most other relations [operators](operator) with a kept plan.
//! - Its rows come from [lookups](super::table_lookup) in ordinary tables, from VALUES, and from earlier parts of its statement.
//! - It has no effects and reports no error. If anything fails, or its rows are too many, the caller runs a plan.

mod compiler;
mod join_tree;
mod key_tests;
mod operator;
mod recursion;
mod steps;
mod subprogram;

use std::sync::atomic::{AtomicU32, Ordering};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    datatypes::SchemaRef,
};
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::BoundQuery,
    lower::{Environment, Strictness, lower_query},
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

pub use self::key_tests::fixed_value;
use self::{
    compiler::ProgramCompiler,
    steps::{ProgramRows, ProgramRun},
    subprogram::RowSubprogram,
};
use super::{
    compiled_expression::ExecutionValues,
    context::QueryContext,
    query_plan::{result_columns, with_nested_types},
    reusable_query::PARAMETER_BYTES_MAX,
    table_lookup::needs_plan,
};

/// Number of executions that do not try a program after it has needed a plan.
const SKIPPED_RUNS: u32 = 16;

/// A query that is ready for any values of its parameters, as long as the definitions that it was bound with.
#[derive(Debug)]
pub struct RowProgram {
    body: RowSubprogram,
    /// Columns of the result.
    pub columns: SchemaRef,
    /// True if it reads a table of the catalog.
    pub(crate) has_lookups: bool,
    pub(crate) has_operators: bool,
    runs_to_skip: AtomicU32,
}

impl RowProgram {
    /// Compiles a query whose statement has parameters of these types; `None` if it needs a plan.
    pub fn new(
        query: &BoundQuery,
        parameters: &[PgType],
        style: TextStyle,
        ctx: &QueryContext,
    ) -> Option<Self> {
        let mut compiler = ProgramCompiler::new(style, ctx);
        let ids: Vec<_> = query.output.iter().map(|column| column.id).collect();
        let (body, types) =
            compiler.compile_subprogram(query.relation.clone(), Some(&ids), parameters.len())?;
        let null = |pg_type: &PgType| ScalarValue::try_from(&catalog().arrow_type(*pg_type)).ok();
        let nulls = parameters.iter().map(null).collect::<Option<_>>()?;
        let environment =
            Environment { parameters: nulls, transaction_start: 0, statement_start: 0, style };
        // The plan has described the result to the client.
        let planned = lower_query(query, &environment, Strictness::Eager).ok()?;
        let columns = result_columns(query, &planned.plan);
        let types = types.iter().map(|(_, data_type)| data_type);
        columns.fields().iter().map(|field| field.data_type()).eq(types).then(|| Self {
            body,
            columns,
            has_lookups: compiler.has_lookups,
            has_operators: compiler.has_operators,
            runs_to_skip: AtomicU32::new(0),
        })
    }

    /// Returns all rows of the query; `None` if this execution needs a plan. Only lookups and operators need the context.
    pub async fn run(
        &self,
        execution: &ExecutionValues<'_>,
        ctx: Option<&QueryContext>,
    ) -> Option<RecordBatch> {
        let skips = self.runs_to_skip.load(Ordering::Relaxed);
        if skips > 0 {
            self.runs_to_skip.store(skips - 1, Ordering::Relaxed);
            return None;
        }
        let rows = Box::pin(self.try_run(execution, ctx)).await.inspect_err(|error| {
            tracing::debug!(state = error.state.0, "a row program needs a plan");
            self.runs_to_skip.store(SKIPPED_RUNS, Ordering::Relaxed);
        });
        rows.ok()
    }

    async fn try_run(
        &self,
        execution: &ExecutionValues<'_>,
        ctx: Option<&QueryContext>,
    ) -> Result<RecordBatch, Error> {
        let bytes: usize = execution.parameters.iter().map(ScalarValue::size).sum();
        if bytes > PARAMETER_BYTES_MAX {
            return Err(needs_plan("the parameters are too large"));
        }
        let ProgramRows { count, columns } =
            self.body.run(ProgramRun { execution: *execution, ctx, last_step: None }).await?;
        let schema = with_nested_types(&self.columns, &columns);
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        Ok(RecordBatch::try_new_with_options(schema, columns, &options)?)
    }
}
