//! Tells from the body of a routine whether its calls need the caller's session.

use std::ops::ControlFlow;

use hypertide_meta::catalog::Catalog;
use hypertide_planner::catalog_function::{CallEffects, lock_calls::is_lock_function};
use hypertide_sql::parser::{
    Statement, table_name,
    tree_walk::{SyntaxTree, WalkStep, walk},
};
use sqlparser::ast::{Expr, ObjectName};

use crate::{admin::registry, session::routines::compiled_routine::CompiledRoutine};

/// Returns what a call may do beyond computing its result. Many functions are volatile only because that is the default.
pub(super) fn effects_of(routine: &CompiledRoutine, catalog: &Catalog) -> CallEffects {
    let CompiledRoutine { code, program, .. } = routine;
    let needs_session = |name: &ObjectName| {
        registry::has_effects(name)
            || table_name(name).is_ok_and(|(_, name)| {
                is_lock_function(&name)
                    || (code.is_volatile && catalog.routines_named(&name).next().is_some())
            })
    };
    let of_statements = program.embedded.iter().map(|sql| match &*sql.statement {
        // Each query of a volatile routine takes a new snapshot.
        Statement::Query(tree)
            if (code.is_volatile && reads_tables(tree)) || calls_any(tree, needs_session) =>
        {
            CallEffects::Possible
        }
        Statement::Query(_) => CallEffects::None,
        _ if code.is_volatile => CallEffects::Certain,
        _ => CallEffects::None,
    });
    let is_open = program.uses_cursors || (code.is_volatile && !program.executed.is_empty());
    of_statements.fold(if is_open { CallEffects::Possible } else { CallEffects::None }, Ord::max)
}

/// Returns true if an expression in the tree calls a function whose name passes a test.
pub(super) fn calls_any(tree: &dyn SyntaxTree, test: impl Fn(&ObjectName) -> bool) -> bool {
    has_step(
        tree,
        |step| matches!(step, WalkStep::Expr(Expr::Function(function)) if test(&function.name)),
    )
}

fn reads_tables(tree: &dyn SyntaxTree) -> bool {
    has_step(tree, |step| matches!(step, WalkStep::TableFactor(_)))
}

fn has_step(tree: &dyn SyntaxTree, test: impl Fn(WalkStep<'_>) -> bool) -> bool {
    walk(tree, |step| if test(step) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        .is_break()
}
