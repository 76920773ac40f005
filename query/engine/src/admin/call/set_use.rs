//! The meanings of an administrative function that returns a set, in a select list without FROM.

use std::ops::ControlFlow;

use hypertide_sql::{
    parser::{
        table_name,
        tree_walk::{SyntaxTree, walk_expressions, walk_expressions_mut},
    },
    pg_types::catalog::{ProcedureKind, catalog},
};
use sqlparser::ast::{Expr, FunctionArguments, Query, SetExpr};

use super::{
    bound_call::{BoundCall, function_of, functions_in},
    extraction::has_calls,
    lateral_call::reads_columns,
};
use crate::admin::descriptor::AdminFunction;

/// The meaning of one call. PostgreSQL allows only the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetUse {
    /// It gives the rows of the query, in step with other sets.
    Rows,
    /// It is the only set, and gives the input of the only aggregate.
    Aggregated,
    /// It has at most one row, as a subquery does.
    Value,
}

pub(super) fn count_sets(tree: &dyn SyntaxTree) -> usize {
    functions_in(tree).into_iter().filter(|admin| admin.returns_set()).count()
}

/// Returns the meaning of each set, in the order of a walk that changes the items.
pub(super) fn find_set_uses(items: &mut dyn SyntaxTree) -> Vec<SetUse> {
    let (mut uses, mut aggregates) = (Vec::new(), 0);
    let _ = walk_expressions_mut(items, |expr| {
        if function_of(expr).is_some_and(AdminFunction::returns_set) {
            uses.push(SetUse::Rows);
        } else if let Some(inner) = use_within(expr) {
            aggregates += usize::from(inner == SetUse::Aggregated);
            let within = uses.iter_mut().rev().take(count_sets(&*expr));
            within.filter(|own| **own != SetUse::Value).for_each(|own| *own = inner);
        }
        ControlFlow::<()>::Continue(())
    });
    if aggregates > 1 || uses.len() > 1 {
        let aggregated = uses.iter_mut().filter(|own| **own == SetUse::Aggregated);
        aggregated.for_each(|own| *own = SetUse::Value);
    }
    uses
}

/// Returns the meaning of the sets within an expression; `None` if it leaves them as they are.
fn use_within(expr: &Expr) -> Option<SetUse> {
    let Expr::Function(call) = expr else {
        return matches!(expr, Expr::Case { .. }).then_some(SetUse::Value);
    };
    if matches!(call.args, FunctionArguments::Subquery(_)) {
        return Some(SetUse::Value);
    }
    let (_, name) = table_name(&call.name).ok()?;
    let mut kinds = catalog().callable_procedures(&name).iter().map(|own| own.kind);
    match kinds.any(|kind| matches!(kind, ProcedureKind::Aggregate | ProcedureKind::Window)) {
        true => Some(SetUse::Aggregated),
        false => (name == "coalesce").then_some(SetUse::Value),
    }
}

/// Returns true if the calls in `ARRAY(query)` give it rows. Otherwise the query around it takes them, whose columns they may read.
pub(super) fn gives_elements(query: &Query) -> bool {
    let SetExpr::Select(select) = query.body.as_ref() else { return has_calls(query) };
    let correlated = walk_expressions(&select.projection, |expr| {
        match function_of(expr).map(|_| BoundCall::of_expression(expr, String::new())) {
            Some(Ok(call)) if call.expressions.iter().any(reads_columns) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    });
    match count_sets(&select.projection) {
        0 => has_calls(query) && !has_calls(&select.projection) && !has_calls(&select.selection),
        _ => correlated.is_continue() || !select.from.is_empty(),
    }
}
