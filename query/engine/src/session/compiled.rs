//! Compiled writes: INSERT statements and the parts of tables, as the [statement cache](super::statement_cache) keeps them.
//!
//! ```text
//! text ─scan─▶ ListedInsert ─┬─ values ───────────────────────────────────┬─▶ columns of the new rows
//!                            └─ InsertTemplate ─bind once─▶ CompiledInsert ┘
//! ```
//!
//! Whatever cannot be compiled is planned, and so is a statement with an error in its text or values: the binder and the plan
//! report it with its position. `hypertide.enable_plan_cache = off` plans all statements.

mod cell_values;
mod compiled_insert;
mod key_programs;
mod listed_insert;
pub(crate) mod rows_query;
mod table_rules;

use arrow::array::RecordBatch;
use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use hypertide_planner::{
    compiled_expression::ExecutionValues,
    reusable_query::in_batches,
    row_program::{RowProgram, StartedProgram},
};
use hypertide_runtime::Error;

pub(crate) use self::{
    cell_values::EvaluatedCells,
    compiled_insert::{CompiledInsert, reads_running_clock},
    key_programs::{KeyLookups, KeyProgram, KeyPrograms},
    listed_insert::{InsertTemplate, ListedInsert},
    table_rules::RuleKind,
};
use super::Frame;
use crate::Session;

impl Session {
    /// Returns the facts of the running statement, which has these parameters.
    pub(crate) fn execution<'a>(&'a self, parameters: &'a [ScalarValue]) -> ExecutionValues<'a> {
        ExecutionValues {
            parameters,
            functions: &[],
            tables: &[],
            transaction_start: self.transaction_start(),
            statement_start: self.current.began.timestamp_micros(),
            queries: &self.engine.queries,
        }
    }
}

impl Frame {
    /// Like [`Session::execution`].
    pub(crate) fn execution<'a>(&'a self, parameters: &'a [ScalarValue]) -> ExecutionValues<'a> {
        ExecutionValues {
            parameters,
            functions: &self.functions,
            tables: &self.tables,
            transaction_start: self.transaction_start,
            statement_start: self.statement.began.timestamp_micros(),
            queries: &self.engine.queries,
        }
    }

    /// Returns the rows of a query by its program; `None` if it has none, or needs a plan in this execution.
    pub(crate) async fn run_program(
        &self,
        program: Option<&RowProgram>,
        parameters: &[ScalarValue],
    ) -> Result<Option<SendableRecordBatchStream>, Error> {
        let Some(started) = self.start_program(program, parameters).await else { return Ok(None) };
        Ok(Some(in_batches(self.finish_program(started, parameters).await?)))
    }

    /// The part of [`Self::run_program`] that has no effects.
    pub(crate) async fn start_program<'p>(
        &self,
        program: Option<&'p RowProgram>,
        parameters: &[ScalarValue],
    ) -> Option<StartedProgram<'p>> {
        // EXPLAIN ANALYZE shows plans.
        let program = program.filter(|_| self.ctx.statement().recorder.is_none());
        program?.start(&self.execution(parameters), Some(&self.ctx)).await
    }

    /// The rest of it.
    pub(crate) async fn finish_program(
        &self,
        program: StartedProgram<'_>,
        parameters: &[ScalarValue],
    ) -> Result<RecordBatch, Error> {
        if program.is_row_by_row() {
            self.note_ordered_calls();
        }
        program.finish(&self.execution(parameters)).await
    }
}

/// Turns an error into the decision to plan, where the statement meets that error again.
fn or_planned<T>(result: Result<Option<T>, Error>) -> Option<T> {
    result.unwrap_or_else(|error| {
        tracing::debug!(state = error.state.0, "planning a write that failed in compiled form");
        None
    })
}
