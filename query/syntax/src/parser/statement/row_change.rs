//! Statements that change rows: INSERT, UPDATE, DELETE and MERGE, alone or in WITH. Queries that lock rows run like them.

use hypertide_proto::row_lock::LockStrength;
use sqlparser::ast::{
    FromTable, Insert, ObjectName, SetExpr, Statement as Ast, TableFactor, TableObject,
};

use super::Statement;
use crate::parser::locking_clause::first_lock;

/// A statement with at least one part that changes or locks rows.
#[derive(Clone, Debug)]
pub struct RowChange {
    /// The whole statement, for the binder.
    pub tree: Box<Ast>,
    /// Kind of the part that [`first_change`] returns, or else the first lock.
    pub(super) first: ChangeKind,
    /// Kind of the part after the WITH clause; `None` for a query.
    pub(super) body: Option<ChangeKind>,
    /// True if that part is a query or has RETURNING.
    pub(super) returns_rows: bool,
}

impl RowChange {
    /// Returns the names of the tables that the parts of the statement change, in their order.
    #[must_use]
    pub fn changed_tables(&self) -> Vec<&ObjectName> {
        let Ast::Query(query) = self.tree.as_ref() else {
            return Vec::from_iter(changed_table(&self.tree));
        };
        let with = query.with.iter().flat_map(|with| &with.cte_tables);
        let bodies = with.map(|table| &table.query.body).chain([&query.body]);
        bodies.filter_map(|body| changed_table(change_in(body)?)).collect()
    }
}

/// Returns the name of the table of an INSERT, UPDATE, DELETE or MERGE.
#[must_use]
pub fn changed_table(change: &Ast) -> Option<&ObjectName> {
    let factor = match change {
        Ast::Insert(Insert { table: TableObject::TableName(name), .. }) => return Some(name),
        Ast::Update(update) => &update.table.relation,
        Ast::Delete(delete) => {
            let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
            &from.first()?.relation
        }
        Ast::Merge(merge) => &merge.table,
        _ => return None,
    };
    if let TableFactor::Table { name, .. } = factor { Some(name) } else { None }
}

/// Kind of a part that changes rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Insert,
    Update,
    Delete,
    Merge,
    Lock(LockStrength),
}

/// Returns a [`Statement::Change`] if a part of the tree changes or locks rows, and otherwise a [`Statement::Query`].
pub(super) fn query_or_change(tree: Box<Ast>) -> Statement {
    let first = first_change(&tree).and_then(kind_of).map(|(kind, _)| kind);
    let Some(first) = first.or_else(|| first_lock(&tree).map(ChangeKind::Lock)) else {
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
pub fn change_in(body: &SetExpr) -> Option<&Ast> {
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
