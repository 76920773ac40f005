//! The meanings of an administrative function that returns a set, in a select list without FROM.

use std::ops::ControlFlow;

use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        table_name,
        tree_walk::{SyntaxTree, walk_expressions, walk_expressions_mut},
    },
    pg_types::catalog::{Procedure, ProcedureKind, catalog},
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
    /// It lies in an aggregate or a routine, and gives the rows of FROM, on whose number nothing else depends.
    Source,
    /// It has at most one row, as a subquery does.
    Value,
}

pub(super) fn count_sets(tree: &dyn SyntaxTree) -> usize {
    functions_in(tree).into_iter().filter(|admin| admin.returns_set()).count()
}

/// Returns the meaning of each set, in the order of a walk that changes the items.
pub(super) fn find_set_uses(items: &mut dyn SyntaxTree) -> Vec<SetUse> {
    let (mut uses, mut has_other_counts) = (Vec::new(), false);
    let _ = walk_expressions_mut(items, |expr| {
        if function_of(expr).is_some_and(AdminFunction::returns_set) {
            uses.push(SetUse::Rows);
        } else if let Some(inner) = use_within(expr) {
            let within = uses.iter_mut().rev().take(count_sets(&*expr));
            within.filter(|own| **own != SetUse::Value).for_each(|own| *own = inner);
        }
        has_other_counts |= procedures_of(expr)
            .iter()
            .any(|own| own.returns_set || (is_aggregate(own) && count_sets(&*expr) == 0));
        ControlFlow::<()>::Continue(())
    });
    if has_other_counts || uses.len() > 1 {
        let sources = uses.iter_mut().filter(|own| **own == SetUse::Source);
        sources.for_each(|own| *own = SetUse::Value);
    }
    uses
}

/// Returns the meaning of the sets within an expression; `None` if it leaves them as they are.
fn use_within(expr: &Expr) -> Option<SetUse> {
    let Expr::Function(call) = expr else {
        return matches!(expr, Expr::Case { .. }).then_some(SetUse::Value);
    };
    if matches!(call.args, FunctionArguments::Subquery(_))
        || table_name(&call.name).is_ok_and(|(_, name)| name == "coalesce")
    {
        return Some(SetUse::Value);
    }
    // The routine of a user may be an aggregate.
    let procedures = procedures_of(expr);
    (procedures.is_empty() || procedures.iter().any(is_aggregate)).then_some(SetUse::Source)
}

/// Returns the built-in functions that an expression may call.
fn procedures_of(expr: &Expr) -> &'static [Procedure] {
    let Expr::Function(call) = expr else { return &[] };
    let name = table_name(&call.name).ok().filter(|_| function_of(expr).is_none());
    name.map_or(&[], |(_, name)| catalog().callable_procedures(&name))
}

const fn is_aggregate(procedure: &Procedure) -> bool {
    matches!(procedure.kind, ProcedureKind::Aggregate | ProcedureKind::Window)
}

/// Returns true if the calls in `ARRAY(query)` give it rows. Otherwise the query around it takes them, whose columns they may read.
pub(super) fn gives_elements(query: &Query) -> Result<bool, Error> {
    let SetExpr::Select(select) = query.body.as_ref() else { return Ok(has_calls(query)) };
    if count_sets(&select.projection) == 0 {
        return Ok(has_calls(query)
            && !has_calls(&select.projection)
            && !has_calls(&select.selection));
    }
    let correlated = walk_expressions(&select.projection, |expr| {
        match function_of(expr).map(|_| BoundCall::of_expression(expr, String::new())) {
            Some(Ok(call)) if call.expressions.iter().any(reads_columns) => {
                ControlFlow::Break(call.admin.name)
            }
            _ => ControlFlow::Continue(()),
        }
    });
    match correlated.break_value().filter(|_| select.from.is_empty()) {
        Some(name) => {
            Err(Error::unsupported(format_args!("{name} of an outer column within ARRAY"))
                .with_hint("Call it in FROM, and collect its rows with array_agg."))
        }
        None => Ok(true),
    }
}
