//! Splits a query that calls functions for each of its rows: `SELECT compress_chunk(c) FROM show_chunks('t') c`.
//!
//! The inner query runs first and returns the arguments, then the functions are called for each of its rows, and the outer
//! query reads the results. If every call is a select item by itself, the inner query also has the other columns, ORDER BY and
//! LIMIT, so that there are no calls for rows that are not returned. Otherwise the outer query computes, sorts and limits.
//!
//! One split takes only the outermost calls. Those in their arguments and in WHERE stay for a split of the inner query.

use std::ops::ControlFlow;

use hypertide_runtime::Error;
use hypertide_sql::parser::{
    fold, select_of,
    tree_walk::{SyntaxTree, walk_expressions_mut},
};
use sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, Ident, InTarget, OrderByKind, Query, Select, SelectItem,
    SetExpr, Statement as Ast, TableFactor, TableWithJoins, Value, WildcardAdditionalOptions,
};

use super::{
    bound_call::{BoundCall, function_of, functions_in},
    row_calls::{ColumnSource, RowCalls},
    table_factor,
};
use crate::admin::descriptor::{AdminFunction, FunctionEffect};

/// Takes the calls out of a SELECT; `None` if it has none. `table` names the table function that returns their results.
pub(super) fn split_query(outer: &mut Query, table: &str) -> Result<Option<RowCalls>, Error> {
    let SetExpr::Select(select) = outer.body.as_ref() else { return Ok(None) };
    let listed = [functions_in(&select.projection), functions_in(&outer.order_by)].concat();
    let first =
        listed.first().copied().or_else(|| functions_in(&select.selection).first().copied());
    let Some(name) = first.map(|admin| admin.name) else { return Ok(None) };
    let grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    if grouped || select.having.is_some() || select.distinct.is_some() {
        return Err(Error::unsupported(format_args!("{name} with GROUP BY, HAVING or DISTINCT")));
    }
    let calls_are_items = !listed.is_empty()
        && select
            .projection
            .iter()
            .all(|item| call_in_item(item).is_some() || functions_in(item).is_empty());
    let mut called = select.projection.iter().filter_map(|item| function_of(call_in_item(item)?.0));
    let limits_set = is_limited(outer) && called.any(AdminFunction::returns_set);
    let limits_effects = is_limited(outer) && listed.iter().copied().any(has_effects);
    let has_wildcard = select.projection.iter().any(is_wildcard);
    let sorts_results = sorts_by_result(outer, &select.projection);
    // Calls with effects run only for the rows of FROM that the limit leaves.
    let limits_from = limits_effects && !select.from.is_empty();
    if calls_are_items && (limits_from || !(limits_set || sorts_results)) {
        return split_items(outer, table).map(Some);
    }
    if calls_are_items && has_wildcard && functions_in(&outer.order_by).is_empty() {
        let mut calls = split_items(outer, table)?;
        outer.order_by = calls.query.order_by.take_if(|_| sorts_results);
        outer.limit_clause = calls.query.limit_clause.take();
        outer.fetch = calls.query.fetch.take();
        return Ok(Some(calls));
    }
    if limits_effects || has_wildcard {
        let other = if has_wildcard { "*" } else { "LIMIT" };
        return Err(Error::unsupported(format_args!(
            "{name} in this place of a query with {other}"
        )));
    }
    split_expressions(outer, table, listed.is_empty()).map(Some)
}

/// Returns true if ORDER BY may need the result of a call.
fn sorts_by_result(query: &Query, items: &[SelectItem]) -> bool {
    let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind)
    else {
        return false;
    };
    keys.iter().any(|key| match &key.expr {
        Expr::Identifier(name) => {
            items.iter().filter_map(call_in_item).any(|(_, column)| column == fold(name))
        }
        Expr::Value(_) if items.iter().any(is_wildcard) => true,
        position @ Expr::Value(_) => {
            position_of(position).and_then(|at| items.get(at)).and_then(call_in_item).is_some()
        }
        other => !functions_in(other).is_empty(),
    })
}

/// Returns the select item, from 0, that a number in ORDER BY stands for.
fn position_of(key: &Expr) -> Option<usize> {
    key.to_string().parse::<usize>().ok()?.checked_sub(1)
}

/// Splits a query in which every call is a select item by itself.
fn split_items(outer: &mut Query, table: &str) -> Result<RowCalls, Error> {
    let all = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
    let mut inner = std::mem::replace(outer, query_of(all, Some(table_factor(table, table)))?);
    let mut calls = Vec::new();
    let mut order = Vec::new();
    let select = select_in(&mut inner);
    for item in std::mem::take(&mut select.projection) {
        if let Some((expr, column)) = call_in_item(&item) {
            let call = BoundCall::of_expression(expr, column)?;
            select
                .projection
                .push(named_item(stand_in_for(&call), &format!("{table}_p{}", calls.len())));
            order.push(ColumnSource::Replaced);
            calls.push(call);
        } else {
            order.push(if is_wildcard(&item) {
                ColumnSource::Wildcard
            } else {
                ColumnSource::Kept
            });
            select.projection.push(item);
        }
    }
    let is_starred = |source: &ColumnSource| *source == ColumnSource::Wildcard;
    if let Some(first) = order.iter().position(is_starred)
        && let Some(last) = order.iter().rposition(is_starred)
        && order.drain(first..last).any(|source| source == ColumnSource::Replaced)
    {
        return Err(Error::unsupported(
            "an administration function between two * in a select list",
        ));
    }
    RowCalls::new(inner, calls, order, table)
}

/// Returns the value that holds the position of a call in the inner query, for numbers in ORDER BY. It is the first argument,
/// which functions such as `compress_chunk` return.
fn stand_in_for(call: &BoundCall) -> Expr {
    let first = call.expressions.first().filter(|first| functions_in(*first).is_empty());
    first.cloned().unwrap_or_else(|| Expr::value(Value::Boolean(true)))
}

/// Splits a query whose expressions read the results of calls. With `takes_filters`, these are the conditions of WHERE.
fn split_expressions(
    outer: &mut Query,
    table: &str,
    takes_filters: bool,
) -> Result<RowCalls, Error> {
    let mut inner = query_of(Vec::new(), Some(table_factor(table, table)))?;
    outer.with = None;
    let select = select_in(outer);
    std::mem::swap(&mut select.from, &mut select_in(&mut inner).from);
    let conditions = conjuncts(select.selection.take()).into_iter();
    let (late, early) =
        conditions.partition(|condition| takes_filters && !functions_in(condition).is_empty());
    select.selection = all_of(late);
    select_in(&mut inner).selection = all_of(early);
    let names: Vec<String> = select.projection.iter_mut().filter_map(keep_name).collect();

    let mut called = MovedExpressions { prefix: format!("{table}_r"), moved: Vec::new() };
    let mut kept = MovedExpressions { prefix: format!("{table}_k"), moved: Vec::new() };
    let mut move_parts = |tree: &mut dyn SyntaxTree| {
        called.move_outermost(tree, &|expr| function_of(expr).is_some());
        kept.move_outermost(tree, &|expr| {
            reads_inner_query(expr) && called.number_of(expr).is_none()
        });
    };
    move_parts(&mut select.projection);
    move_parts(&mut select.selection);
    if let Some(OrderByKind::Expressions(keys)) =
        outer.order_by.as_mut().map(|order| &mut order.kind)
    {
        for key in keys {
            if !matches!(&key.expr, Expr::Identifier(name) if names.contains(&fold(name))) {
                move_parts(&mut key.expr);
            }
        }
    }
    let order = [
        vec![ColumnSource::Kept; kept.moved.len()],
        vec![ColumnSource::Called; called.moved.len()],
    ]
    .concat();
    select_in(&mut inner).projection =
        kept.into_named().map(|(expr, name)| named_item(expr, &name)).collect();
    let calls = called.into_named().map(|(expr, name)| BoundCall::of_expression(&expr, name));
    RowCalls::new(inner, calls.collect::<Result<_, _>>()?, order, table)
}

/// Expressions that leave the outer query, which reads each as a column with the prefix and its number.
struct MovedExpressions {
    prefix: String,
    moved: Vec<Expr>,
}

impl MovedExpressions {
    /// Moves the wanted expressions that lie in no other wanted one.
    fn move_outermost(&mut self, tree: &mut dyn SyntaxTree, is_wanted: &dyn Fn(&Expr) -> bool) {
        let _ = walk_expressions_mut(tree, |expr| {
            if is_wanted(expr) {
                self.restore_parts(expr);
                let column =
                    Expr::Identifier(quoted_name(&format!("{}{}", self.prefix, self.moved.len())));
                self.moved.push(std::mem::replace(expr, column));
            }
            ControlFlow::<()>::Continue(())
        });
    }

    /// Puts back the parts of an expression. The walk has visited them just before it, so they are the last ones moved.
    fn restore_parts(&mut self, expr: &mut Expr) {
        let mut first = self.moved.len();
        let _ = walk_expressions_mut(expr, |part| {
            if let Some(number) = self.number_of(part)
                && let Some(moved) = self.moved.get(number)
            {
                part.clone_from(moved);
                first = first.min(number);
            }
            ControlFlow::<()>::Continue(())
        });
        self.moved.truncate(first);
    }

    fn number_of(&self, expr: &Expr) -> Option<usize> {
        let Expr::Identifier(name) = expr else { return None };
        name.value.strip_prefix(&self.prefix)?.parse().ok()
    }

    fn into_named(self) -> impl Iterator<Item = (Expr, String)> {
        let Self { prefix, moved } = self;
        moved.into_iter().enumerate().map(move |(number, expr)| (expr, format!("{prefix}{number}")))
    }
}

fn reads_inner_query(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::Identifier(_)
            | Expr::CompoundIdentifier(_)
            | Expr::Subquery(_)
            | Expr::Exists { .. }
            | Expr::In { target: InTarget::Subquery(_), .. }
    )
}

/// Gives a select item its name as an alias, since it may be that of a part that moves. Returns the name.
pub(super) fn keep_name(item: &mut SelectItem) -> Option<String> {
    let name = match &*item {
        SelectItem::ExprWithAlias { alias, .. } => return Some(fold(alias)),
        SelectItem::UnnamedExpr(expr) => name_of(expr)?,
        _ => return None,
    };
    if let SelectItem::UnnamedExpr(expr) = item {
        *item = named_item(expr.clone(), &name);
    }
    Some(name)
}

fn name_of(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(fold),
        Expr::Function(function) => function.name.0.last()?.as_ident().map(fold),
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => name_of(inner),
        other => reads_inner_query(other).then(|| "?column?".to_owned()),
    }
}

/// Splits a condition at AND.
fn conjuncts(condition: Option<Expr>) -> Vec<Expr> {
    let mut pending = Vec::from_iter(condition);
    let mut parts = Vec::new();
    while let Some(part) = pending.pop() {
        match part {
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                pending.extend([*right, *left])
            }
            other => parts.push(other),
        }
    }
    parts
}

/// Joins conditions by AND.
pub(super) fn all_of(conditions: Vec<Expr>) -> Option<Expr> {
    conditions.into_iter().reduce(|left, right| Expr::BinaryOp {
        left: Box::new(left),
        op: BinaryOperator::And,
        right: Box::new(right),
    })
}

/// Returns the call that a select item consists of, with the name of its column.
pub(super) fn call_in_item(item: &SelectItem) -> Option<(&Expr, String)> {
    match item {
        SelectItem::UnnamedExpr(expr) => {
            function_of(expr).map(|admin| (expr, admin.name.to_owned()))
        }
        SelectItem::ExprWithAlias { expr, alias } => function_of(expr).map(|_| (expr, fold(alias))),
        _ => None,
    }
}

fn is_wildcard(item: &SelectItem) -> bool {
    matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..))
}

pub(super) fn is_limited(query: &Query) -> bool {
    query.limit_clause.is_some() || query.fetch.is_some()
}

pub(super) fn has_effects(admin: &AdminFunction) -> bool {
    admin.effect != FunctionEffect::Reads
}

/// Builds `SELECT items [FROM relation]`.
pub(super) fn query_of(
    items: Vec<SelectItem>,
    relation: Option<TableFactor>,
) -> Result<Query, Error> {
    let Ast::Query(mut query) = select_of(&[])? else { unreachable!("a SELECT is a query") };
    let select = select_in(&mut query);
    select.projection = items;
    select.from.extend(relation.map(|relation| TableWithJoins { relation, joins: Vec::new() }));
    Ok(*query)
}

/// Returns the body of a query that is known to be a plain SELECT.
pub(super) fn select_in(query: &mut Query) -> &mut Select {
    let SetExpr::Select(select) = query.body.as_mut() else {
        unreachable!("the caller has a plain SELECT")
    };
    select
}

pub(super) fn named_item(expr: Expr, name: &str) -> SelectItem {
    SelectItem::ExprWithAlias { expr, alias: quoted_name(name) }
}

pub(super) fn quoted_name(name: &str) -> Ident {
    Ident::with_quote('"', name)
}
