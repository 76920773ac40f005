//! Names the columns of steps that make rows of their own: recursions, VALUES, expanded sets and filled gaps.

use std::sync::Arc;

use datafusion::physical_plan::{
    ExecutionPlan, recursive_query::RecursiveQueryExec, unnest::UnnestExec,
};
use hypertide_planner::gap_fill::GapFillExec;
use hypertide_sql::{
    binder::tree::FillMethod,
    functions::quote_identifier,
    lower::{GapColumn, is_computed_name, recursion_columns},
    pg_types::catalog::catalog,
};

use super::sql_text::SqlText;

/// Returns the columns of a recursion by their names in the plan; nothing for another operator.
pub(super) fn name_recursion(plan: &Arc<dyn ExecutionPlan>) -> Vec<(String, SqlText)> {
    let Some(recursion) = plan.downcast_ref::<RecursiveQueryExec>() else { return Vec::new() };
    let names = recursion_columns(recursion.name());
    let texts = names.map(|name| SqlText::operand(quote_identifier(&name)));
    plan.schema().fields().iter().map(|field| field.name().clone()).zip(texts).collect()
}

/// Rewrites the texts that an operator took from its input, where it returns other values.
pub(super) fn name_new_columns(plan: &Arc<dyn ExecutionPlan>, columns: &mut [SqlText]) {
    for ((at, text), field) in columns.iter_mut().enumerate().zip(plan.schema().fields()) {
        if let Some(function) = applied_function(plan, at, &text.to_string()) {
            *text = SqlText::operand(format!("{function}({text})"));
        } else if plan.children().is_empty() && is_computed_name(field.name()) {
            *text = SqlText::operand(format!("column{}", at + 1));
        }
    }
}

fn applied_function(plan: &Arc<dyn ExecutionPlan>, at: usize, text: &str) -> Option<&'static str> {
    if let Some(unnest) = plan.downcast_ref::<UnnestExec>() {
        let called = text.split_once('(').map_or(&[][..], |(name, _)| catalog().procedures(name));
        let is_list =
            unnest.list_column_indices().iter().any(|list| list.index_in_input_schema == at);
        return (is_list && !called.iter().any(|function| function.returns_set))
            .then_some("unnest");
    }
    match plan.downcast_ref::<GapFillExec>()?.layout.columns.get(at)? {
        GapColumn::Filled(rule) if rule.method == FillMethod::Linear => Some("interpolate"),
        GapColumn::Filled(_) => Some("locf"),
        _ => None,
    }
}
