//! Refuses functions with side effects wherever they might not run exactly as often as the statement says.
//!
//! Their calls are taken out of a query and run before it. This is right only where nothing in the query decides
//! whether they run: `SELECT f(…)`, `SELECT … FROM f(…)`, `CALL f(…)`, and a call for each row of a query.

use std::ops::ControlFlow;

use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr,
    Query, Select, SelectItem, SetExpr, Statement as Ast, TableFactor, Visit, Visitor,
};

use super::admin_function::AdminFunction;
use crate::Error;

/// Functions that may leave out the evaluation of an argument.
const LAZY: [&str; 3] = ["coalesce", "nullif", "case"];

/// Refuses the statement if it calls a function with side effects in another place.
pub(super) fn check(statement: &impl Visit, certain: usize) -> Result<(), Error> {
    let mut found = Calls(Vec::new());
    let _ = Visit::visit(statement, &mut found);
    match found.0.first() {
        Some(name) if found.0.len() > certain => {
            let error = Error::unsupported(format_args!("{} in this place", name.text()));
            Err(error.with_hint(
                "Call functions that change something as SELECT f(…), SELECT * FROM f(…) or CALL f(…), or for each \
                 row of a query.",
            ))
        }
        _ => Ok(()),
    }
}

/// Counts the calls of a statement that certainly run as often as it says.
pub(super) fn certain_calls(statement: &Ast) -> usize {
    match statement {
        Ast::Query(query) => of_query(query),
        Ast::Explain { statement, .. } | Ast::Prepare { statement, .. } => certain_calls(statement),
        _ => 0,
    }
}

/// Calls of functions with side effects.
struct Calls(Vec<AdminFunction>);

impl Visitor for Calls {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.0.extend(called(expr));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        self.0.extend(called_factor(factor));
        ControlFlow::Continue(())
    }
}

fn called(expr: &Expr) -> Option<AdminFunction> {
    let Expr::Function(function) = expr else { return None };
    AdminFunction::of(&function.name).filter(|name| name.has_effects())
}

fn called_factor(factor: &TableFactor) -> Option<AdminFunction> {
    let name = match factor {
        TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } => name,
        _ => return None,
    };
    AdminFunction::of(name).filter(|name| name.has_effects())
}

fn of_query(query: &Query) -> usize {
    let SetExpr::Select(select) = query.body.as_ref() else { return 0 };
    let grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    if grouped || select.having.is_some() || select.distinct.is_some() || select.qualify.is_some() {
        return 0;
    }
    let limited = query.limit_clause.is_some() || query.fetch.is_some();
    let plain = query.with.is_none() && select.selection.is_none() && !limited;
    match select.from.as_slice() {
        [] if plain => items(select).filter(|item| called(item).is_some()).count(),
        [] => 0,
        [only] if only.joins.is_empty() && called_factor(&only.relation).is_some() => {
            usize::from(plain)
        }
        _ => {
            let alone = items(select).filter(|item| called(item).is_some()).count();
            let within: usize = items(select).map(evaluated).sum();
            // With calls inside of expressions, the function runs for all rows before the limit applies.
            if limited && within > alone { 0 } else { within }
        }
    }
}

fn items(select: &Select) -> impl Iterator<Item = &Expr> {
    select.projection.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    })
}

/// Counts the calls in an expression that run whenever it is evaluated.
fn evaluated(expr: &Expr) -> usize {
    match expr {
        Expr::Function(_) if called(expr).is_some() => 1,
        Expr::Function(function) => arguments(function).map(evaluated).sum(),
        Expr::BinaryOp { op: BinaryOperator::And | BinaryOperator::Or, .. } => 0,
        Expr::BinaryOp { left, right, .. } => evaluated(left) + evaluated(right),
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::UnaryOp { expr: inner, .. }
        | Expr::IsNull(inner)
        | Expr::IsNotNull(inner) => evaluated(inner),
        _ => 0,
    }
}

/// Returns the arguments of a function that evaluates all of them for every row.
fn arguments(function: &Function) -> impl Iterator<Item = &Expr> {
    let name = function.name.to_string().to_ascii_lowercase();
    let lazy = LAZY.contains(&name.as_str()) || function.filter.is_some();
    let list = match &function.args {
        FunctionArguments::List(list) if !lazy => list.args.as_slice(),
        _ => &[],
    };
    list.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use crate::parser::parse;

    #[test]
    fn calls_run_exactly_where_the_statement_says() {
        for sql in [
            "SELECT drop_chunks('t', older_than => $1)",
            "SELECT add_data_node('a'), add_data_node('b')",
            "SELECT hypertable_id FROM create_hypertable('t', 'time')",
            "CALL move_chunk('c', 'a', 'b')",
            "SELECT compress_chunk(c) FROM show_chunks('t') c WHERE c LIKE 'x' ORDER BY c LIMIT 1",
            "SELECT count(compress_chunk(c)) FROM show_chunks('t') c",
            "SELECT * FROM show_chunks('t') WHERE show_chunks LIKE 'x' LIMIT 1",
            "EXPLAIN SELECT drop_chunks('t')",
        ] {
            parse(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
        }
        for sql in [
            "SELECT drop_chunks('t') WHERE false",
            "SELECT drop_chunks('t') LIMIT 0",
            "SELECT DISTINCT drop_chunks('t')",
            "SELECT CASE WHEN 1 = 2 THEN drop_chunks('t') END",
            "SELECT coalesce('x', drop_chunks('t'))",
            "WITH x AS (SELECT drop_chunks('t')) SELECT 1",
            "SELECT 1 WHERE EXISTS (SELECT drop_chunks('t'))",
            "SELECT * FROM drop_chunks('t') WHERE false",
            "SELECT * FROM drop_chunks('t') LIMIT 0",
            "SELECT * FROM (SELECT drop_chunks('t')) x",
            "SELECT 1 UNION SELECT drop_chunks('t')",
            "SELECT 1 FROM t JOIN drop_chunks('t') x ON false",
            "SELECT CASE WHEN c = 'x' THEN compress_chunk(c) END FROM show_chunks('t') c",
            "SELECT upper(compress_chunk(c)) FROM show_chunks('t') c LIMIT 1",
            "INSERT INTO t SELECT drop_chunks('t')",
            "INSERT INTO t VALUES (drop_chunks('t'))",
            "DELETE FROM t WHERE a = drop_chunks('t')",
            "COPY (SELECT drop_chunks('t')) TO STDOUT",
            "CALL run_job(add_retention_policy('t', '1 day'))",
        ] {
            assert_eq!(parse(sql).map(|_| ()).expect_err(sql).state.0, "0A000", "{sql}");
        }
    }
}
