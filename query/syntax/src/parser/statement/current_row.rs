//! `WHERE CURRENT OF c`, which the syntax tree holds as `WHERE "" = c`. No other name is empty.

use sqlparser::ast::{Expr, Ident, ObjectName, Statement as Ast, TableFactor};

/// Returns the cursor whose row an UPDATE or DELETE changes.
#[must_use]
pub fn current_of(change: &Ast) -> Option<&Ident> {
    match change {
        Ast::Update(update) => cursor_in(update.selection.as_ref()?),
        Ast::Delete(delete) => cursor_in(delete.selection.as_ref()?),
        _ => None,
    }
}

pub fn cursor_in(condition: &Expr) -> Option<&Ident> {
    let Expr::BinaryOp { left, right, .. } = condition else { return None };
    let (Expr::Identifier(mark), Expr::Identifier(cursor)) = (&**left, &**right) else {
        return None;
    };
    mark.value.is_empty().then_some(cursor)
}

/// Returns the name and the alias of an item of FROM that has all rows and columns of a relation.
#[must_use]
pub fn plain_table(item: &TableFactor) -> Option<(&ObjectName, Option<&Ident>)> {
    let TableFactor::Table { name, alias, args: None, sample: None, .. } = item else {
        return None;
    };
    alias
        .iter()
        .all(|alias| alias.columns.is_empty())
        .then(|| (name, alias.as_ref().map(|alias| &alias.name)))
}
