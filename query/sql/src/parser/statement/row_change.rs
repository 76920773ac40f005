//! Statements that change rows: INSERT, UPDATE, DELETE and MERGE, alone or in WITH.

use sqlparser::ast::{SetExpr, Statement as Ast};

use super::Statement;

/// A statement with at least one part that changes rows.
#[derive(Clone, Debug)]
pub struct RowChange {
    /// The whole statement, for the binder.
    pub tree: Box<Ast>,
    /// Kind of the part that [`first_change`] returns.
    pub(super) first: ChangeKind,
    /// Kind of the part after the WITH clause; `None` for a query.
    pub(super) body: Option<ChangeKind>,
    /// True if that part is a query or has RETURNING.
    pub(super) returns_rows: bool,
}

/// Kind of a part that changes rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Insert,
    Update,
    Delete,
    Merge,
}

/// Returns a [`Statement::Change`] if a part of the tree changes rows, and otherwise a [`Statement::Query`].
pub(super) fn query_or_change(tree: Box<Ast>) -> Statement {
    let Some((first, _)) = first_change(&tree).and_then(kind_of) else {
        return Statement::Query(tree);
    };
    let body = match tree.as_ref() {
        Ast::Query(query) => change_in(&query.body).and_then(kind_of),
        change => kind_of(change),
    };
    let returns_rows = body.is_none_or(|(_, has_returning)| has_returning);
    Statement::Change(RowChange { tree, first, body: body.map(|(kind, _)| kind), returns_rows })
}

/// Returns the first change of a statement: that in its WITH clause, or the statement itself.
#[must_use]
pub fn first_change(statement: &Ast) -> Option<&Ast> {
    let Ast::Query(query) = statement else { return kind_of(statement).map(|_| statement) };
    let with = query.with.iter().flat_map(|with| &with.cte_tables);
    let mut bodies = with.map(|table| &table.query.body).chain([&query.body]);
    bodies.find_map(|body| change_in(body))
}

/// Returns the change that stands in place of a query.
pub(crate) fn change_in(body: &SetExpr) -> Option<&Ast> {
    match body {
        SetExpr::Insert(change)
        | SetExpr::Update(change)
        | SetExpr::Delete(change)
        | SetExpr::Merge(change) => Some(change),
        _ => None,
    }
}

/// Returns the kind of a change, and true if it has RETURNING; `None` for another statement.
fn kind_of(statement: &Ast) -> Option<(ChangeKind, bool)> {
    match statement {
        Ast::Insert(insert) => Some((ChangeKind::Insert, insert.returning.is_some())),
        Ast::Update(update) => Some((ChangeKind::Update, update.returning.is_some())),
        Ast::Delete(delete) => Some((ChangeKind::Delete, delete.returning.is_some())),
        Ast::Merge(_) => Some((ChangeKind::Merge, false)),
        _ => None,
    }
}
