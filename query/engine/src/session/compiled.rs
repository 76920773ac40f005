//! Compiled writes: INSERT statements and the rules of tables, bound once and shared by all sessions of an access node.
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
mod table_rules;
pub(crate) mod trigger_value;

use std::sync::Arc;

use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use hypertide_planner::{
    compiled_expression::ExecutionValues, reusable_query::single_batch, row_program::RowProgram,
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::{Error, generation_cache::GenerationCache};
use hypertide_sql::parser::value_list::TemplateText;

pub(crate) use self::{
    cell_values::EvaluatedCells,
    compiled_insert::CompiledInsert,
    key_programs::{KeyLookups, KeyProgram, KeyPrograms},
    listed_insert::ListedInsert,
    table_rules::RuleKind,
};
use self::{listed_insert::InsertTemplate, table_rules::CompiledRules};
use super::Frame;
use crate::Session;

/// The caches of an access node.
#[derive(Debug, Default)]
pub struct CompiledWrites {
    /// `None` for a template that does not parse.
    templates: GenerationCache<TemplateText, Option<Arc<InsertTemplate>>>,
    /// Rules by their table, their kind and the text of a style.
    rules: GenerationCache<(TableId, RuleKind, String), Arc<CompiledRules>>,
    /// Keys by their table and the text of a style.
    keys: GenerationCache<(TableId, String), Arc<KeyPrograms>>,
    /// The lookups by these keys, likewise.
    pub(crate) lookups: GenerationCache<(TableId, String), Arc<KeyLookups>>,
    /// The lookups of only the referenced columns of a parent, by their stored names.
    pub(crate) parent_lookups: GenerationCache<(TableId, Vec<String>), Arc<KeyLookups>>,
}

impl Session {
    /// Returns the facts of the running statement, which has these parameters.
    pub(crate) fn execution<'a>(&'a self, parameters: &'a [ScalarValue]) -> ExecutionValues<'a> {
        ExecutionValues {
            parameters,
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
    ) -> Option<SendableRecordBatchStream> {
        program?.run(&self.execution(parameters), Some(&self.ctx)).await.map(single_batch)
    }
}

/// Turns an error into the decision to plan, where the statement meets that error again.
fn or_planned<T>(result: Result<Option<T>, Error>) -> Option<T> {
    result.unwrap_or_else(|error| {
        tracing::debug!(state = error.state.0, "planning a write that failed in compiled form");
        None
    })
}
