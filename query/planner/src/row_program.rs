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
//! - Its rows come from [lookups](super::table_lookup) in ordinary tables, from transition tables and VALUES, and from earlier parts
//!   of its statement.
//! - Up to its [final calls](final_calls) it has no effects and reports no error. If anything fails, or its rows are too many, the caller runs a plan.

mod compiler;
mod condition_moves;
mod exists_keys;
mod final_calls;
mod fit_forms;
mod join_tree;
mod key_tests;
mod limited_join;
mod lookup_tests;
mod operator;
mod optional_filter;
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
    binder::tree::{BoundQuery, ColumnId},
    lower::{Environment, Strictness, lower_query},
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

pub use self::key_tests::fixed_value;
use self::{
    compiler::ProgramCompiler,
    final_calls::FinalCalls,
    steps::{JoinSource, ProgramRows, ProgramRun, ProgramStep},
    subprogram::RowSubprogram,
};
use super::{
    compiled_expression::ExecutionValues,
    context::QueryContext,
    query_plan::{result_columns, with_nested_types},
    reusable_query::PARAMETER_BYTES_MAX,
    table_lookup::NEEDS_SENT_ROWS,
};

/// Number of executions that do not try a program after it has needed a plan.
const SKIPPED_RUNS: u32 = 16;

/// A query that is ready for any values of its parameters, as long as the definitions that it was bound with.
#[derive(Debug)]
pub struct RowProgram {
    body: RowSubprogram,
    final_calls: Option<FinalCalls>,
    /// Columns of the result.
    pub columns: SchemaRef,
    /// True if it reads an ordinary table or a transition table.
    pub(crate) reads_tables: bool,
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
        let mut relation = query.relation.clone();
        let taken = compiler.take_final_calls(&mut relation)?;
        let outputs = taken.is_empty().then_some(ids.as_slice());
        let (body, found) = compiler.compile_subprogram(relation, outputs, parameters.len())?;
        let (final_calls, types) = match taken.is_empty() {
            true => (None, found),
            false => compiler
                .compile_final_calls(&taken, found, &ids)
                .map(|(calls, types)| (Some(calls), types))?,
        };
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
            final_calls,
            columns,
            reads_tables: compiler.reads_tables,
            has_operators: compiler.has_operators,
            runs_to_skip: AtomicU32::new(0),
        })
    }

    /// Lets the lookup of the table with a column take a reservation along. Returns true if it tests all conditions on that table
    /// alone; `None` if there is no such lookup, or if anything but these and LIMIT may drop one of its rows.
    pub fn mark_source(&mut self, column: ColumnId) -> Option<bool> {
        let mut steps = self.body.main.steps.iter_mut();
        let (lookup, tests, conditions, later) = steps.find_map(|step| {
            let (join, later) = match step {
                ProgramStep::Join(join) => (join.as_mut(), [].as_slice()),
                ProgramStep::LimitedJoin(limited) => (&mut limited.join, limited.later.as_slice()),
                _ => return None,
            };
            let JoinSource::Stored(lookup, tests) = &mut join.source else { return None };
            let conditions = join.left_conditions.as_ref().map_or(0, Vec::len);
            tests.columns.contains(&column).then_some((lookup, &*tests, conditions, later))
        })?;
        let dropping = later.iter().chain(steps.map(|step| &*step)).filter(|step| match step {
            ProgramStep::Join(join) => join.left_conditions.is_none(),
            other => matches!(other, ProgramStep::Filter(_) | ProgramStep::LimitedJoin(_)),
        });
        // A row that was found by the values of earlier rows passes the joined conditions with one of them.
        lookup.is_source = conditions + dropping.count() == tests.joined + tests.untested;
        lookup.is_source.then_some(tests.untested == 0)
    }

    /// Returns true if the program ends with calls that must run only once.
    pub const fn has_final_calls(&self) -> bool {
        self.final_calls.is_some()
    }

    /// Returns true if the program has recently needed a plan, and then counts this execution as skipped.
    pub fn skip_run(&self) -> bool {
        self.runs_to_skip
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
            .is_ok()
    }

    /// Finds the rows, without any effect; `None` if this execution needs a plan. Only lookups and operators need the context.
    pub async fn start(
        &self,
        execution: &ExecutionValues<'_>,
        ctx: Option<&QueryContext>,
    ) -> Option<StartedProgram<'_>> {
        let bytes: usize = execution.parameters.iter().map(ScalarValue::size).sum();
        if bytes > PARAMETER_BYTES_MAX || self.skip_run() {
            return None;
        }
        let run = ProgramRun { execution: *execution, ctx, last_step: None };
        let rows = Box::pin(self.body.run(run)).await.inspect_err(|error| {
            tracing::debug!(state = error.state.0, "a row program needs a plan");
            if error.state.0 != NEEDS_SENT_ROWS {
                self.runs_to_skip.store(SKIPPED_RUNS, Ordering::Relaxed);
            }
        });
        Some(StartedProgram { program: self, rows: rows.ok()? })
    }
}

/// A program that has found its rows.
pub struct StartedProgram<'a> {
    program: &'a RowProgram,
    rows: ProgramRows,
}

impl StartedProgram<'_> {
    /// Returns true if a reader of only the first row would not need all its calls.
    pub const fn calls_for_later_rows(&self) -> bool {
        self.program.has_final_calls() && self.rows.count > 1
    }

    /// Returns true if its calls observe each other, and so run row by row.
    pub fn is_row_by_row(&self) -> bool {
        self.program.final_calls.as_ref().is_some_and(|calls| calls.is_row_by_row)
    }

    /// Notes that a plan takes over, so that the next executions begin with one.
    pub fn give_up(&self) {
        self.program.runs_to_skip.store(SKIPPED_RUNS, Ordering::Relaxed);
    }

    /// Makes the final calls, and returns all rows of the query.
    pub async fn finish(self, execution: &ExecutionValues<'_>) -> Result<RecordBatch, Error> {
        let Self { program, mut rows } = self;
        if let Some(calls) = &program.final_calls {
            let run = ProgramRun { execution: *execution, ctx: None, last_step: None };
            rows = Box::pin(calls.run(rows, run)).await?;
        }
        let schema = with_nested_types(&program.columns, &rows.columns);
        let options = RecordBatchOptions::new().with_row_count(Some(rows.count));
        Ok(RecordBatch::try_new_with_options(schema, rows.columns, &options)?)
    }
}
