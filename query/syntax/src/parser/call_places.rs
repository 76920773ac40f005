//! Refuses functions with side effects wherever they might not run exactly as often as the statement says.
//!
//! Their calls are taken out of a query and run before it. This is right only where nothing in the query decides
//! whether they run: `SELECT f(…)`, `SELECT … FROM f(…)`, `CALL f(…)`, and a call for each row of a query. A query
//! without FROM has one row, or none if its WHERE says so. A plan can call `set_config` itself, so that may stand anywhere in a
//! query or a change.

use std::ops::ControlFlow;

use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr,
    JoinConstraint, JoinOperator, ObjectName, Query, Select, SelectItem, SetExpr, Statement as Ast,
    TableFactor, Value,
};

use super::{
    names::table_name,
    tree_walk::{SyntaxTree, WalkStep, walk},
};
use crate::Error;

/// Functions that may leave out the evaluation of an argument.
const LAZY: [&str; 3] = ["coalesce", "nullif", "case"];
/// Hint of the refusal.
const HINT: &str = "Call functions that change something as SELECT f(…), SELECT * FROM f(…) or CALL f(…), or for each \
    row of a query.";

/// Callback that returns true if a function changes something, so that the number of its calls matters.
pub type HasEffects = fn(&ObjectName) -> bool;

/// The check of the places at which a statement calls functions with side effects.
#[derive(Clone, Copy)]
pub(super) struct CallPlaces {
    pub(super) has_effects: HasEffects,
}

/// Refuses a query whose calls cannot all run before it.
pub fn check_call_places(query: &Ast, has_effects: HasEffects) -> Result<(), Error> {
    let places = CallPlaces { has_effects };
    places.check(query, places.certain_calls(query), false)
}

impl CallPlaces {
    /// Refuses the statement if one of its calls might not run as often as it says.
    pub(super) fn check_statement(self, statement: &Ast) -> Result<(), Error> {
        self.check(statement, self.certain_calls(statement), has_plan(statement))
    }

    /// Refuses every call in the query of a definition or of COPY.
    pub(super) fn check_inner_query(self, query: &Query) -> Result<(), Error> {
        self.check(query, 0, false)
    }

    /// Refuses the statement if it has more than `certain` calls of functions with side effects.
    fn check(
        self,
        statement: &dyn SyntaxTree,
        certain: usize,
        has_plan: bool,
    ) -> Result<(), Error> {
        let mut found: Vec<ObjectName> = Vec::new();
        let _: ControlFlow<()> = walk(statement, |step| {
            if let WalkStep::Expr(expr) = step {
                found.extend(self.called(expr).cloned());
            } else if let WalkStep::TableFactor(factor) = step {
                found.extend(self.called_factor(factor).cloned());
            }
            ControlFlow::Continue(())
        });
        let sets_config =
            |name: &ObjectName| table_name(name).is_ok_and(|(_, name)| name == "set_config");
        if has_plan && found.iter().all(sets_config) {
            return Ok(());
        }
        match found.first() {
            Some(name) if found.len() > certain => {
                let (_, name) = table_name(name)?;
                Err(Error::unsupported(format_args!("{name} in this place")).with_hint(HINT))
            }
            _ => Ok(()),
        }
    }

    /// Counts the calls of a statement that certainly run as often as it says.
    fn certain_calls(self, statement: &Ast) -> usize {
        match statement {
            Ast::Query(query) => self.of_query(query),
            Ast::Explain { statement, .. } | Ast::Prepare { statement, .. } => {
                self.certain_calls(statement)
            }
            _ => 0,
        }
    }

    fn of_query(self, query: &Query) -> usize {
        let SetExpr::Select(select) = query.body.as_ref() else { return 0 };
        let grouped =
            !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
        if grouped
            || select.having.is_some()
            || select.distinct.is_some()
            || select.qualify.is_some()
        {
            return 0;
        }
        let limited = query.limit_clause.is_some() || query.fetch.is_some();
        let plain = query.with.is_none() && select.selection.is_none() && !limited;
        match select.from.as_slice() {
            [only] if only.joins.is_empty() && self.called_factor(&only.relation).is_some() => {
                usize::from(plain)
            }
            _ if !limited
                && last_joined(select).is_some_and(|last| self.called_factor(last).is_some()) =>
            {
                1
            }
            _ => {
                let alone = items(select).filter(|item| self.called(item).is_some()).count();
                let within: usize = items(select).map(|expr| self.evaluated(expr)).sum();
                // With calls inside of expressions, the function runs for all rows before the limit applies.
                let listed = if limited && within > alone { 0 } else { within };
                let derived = only_subquery(select).filter(|_| plain);
                listed + derived.map_or(0, |subquery| self.of_query(subquery))
            }
        }
    }

    /// Counts the calls in an expression that run whenever it is evaluated.
    fn evaluated(self, expr: &Expr) -> usize {
        match expr {
            Expr::Function(function) => {
                let inner: usize = arguments(function).map(|expr| self.evaluated(expr)).sum();
                inner + usize::from(self.called(expr).is_some())
            }
            Expr::BinaryOp { op: BinaryOperator::And | BinaryOperator::Or, .. } => 0,
            Expr::BinaryOp { left, right, .. } => self.evaluated(left) + self.evaluated(right),
            Expr::Nested(inner)
            | Expr::Cast { expr: inner, .. }
            | Expr::UnaryOp { expr: inner, .. }
            | Expr::IsNull(inner)
            | Expr::IsNotNull(inner) => self.evaluated(inner),
            _ => 0,
        }
    }

    fn called(self, expr: &Expr) -> Option<&ObjectName> {
        let Expr::Function(function) = expr else { return None };
        Some(&function.name).filter(|name| (self.has_effects)(name))
    }

    fn called_factor(self, factor: &TableFactor) -> Option<&ObjectName> {
        let name = match factor {
            TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } => {
                name
            }
            _ => return None,
        };
        Some(name).filter(|name| (self.has_effects)(name))
    }
}

fn has_plan(statement: &Ast) -> bool {
    match statement {
        Ast::Query(_) | Ast::Insert(_) | Ast::Update(_) | Ast::Delete(_) | Ast::Merge(_) => true,
        Ast::Explain { statement, .. } | Ast::Prepare { statement, .. } => has_plan(statement),
        _ => false,
    }
}

/// Returns the last item of FROM if it is joined with every row of those before it.
fn last_joined(select: &Select) -> Option<&TableFactor> {
    let last = select.from.last()?;
    let Some(join) = last.joins.last() else { return Some(&last.relation) };
    let is_unconditional = match &join.join_operator {
        JoinOperator::CrossJoin(_) => true,
        JoinOperator::Join(on)
        | JoinOperator::Inner(on)
        | JoinOperator::Left(on)
        | JoinOperator::LeftOuter(on) => {
            matches!(on, JoinConstraint::On(Expr::Value(own)) if own.value == Value::Boolean(true))
        }
        _ => false,
    };
    is_unconditional.then_some(&join.relation)
}

/// Returns the subquery that is all of FROM.
fn only_subquery(select: &Select) -> Option<&Query> {
    let [only] = select.from.as_slice() else { return None };
    let TableFactor::Derived { subquery, .. } = &only.relation else { return None };
    only.joins.is_empty().then_some(&**subquery)
}

fn items(select: &Select) -> impl Iterator<Item = &Expr> {
    select.projection.iter().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    })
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
