//! Identifiers, and the names that PostgreSQL gives to output columns without an alias.

use std::collections::HashMap;

use sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, Function, Ident, ObjectName, ObjectNamePart, Query,
    TrimWhereField, Value,
};

use super::operand::{BindError, Bound};
use crate::{
    Error,
    parser::fold,
    pg_types::{
        catalog::catalog,
        type_names::{named_type, written_name},
    },
};

/// Name of an output column whose expression suggests none.
pub(super) const NO_NAME: &str = "?column?";

/// Returns the parts of a qualified name.
pub(super) fn name_parts(name: &ObjectName) -> Bound<Vec<&Ident>> {
    let mut idents = Vec::with_capacity(name.0.len());
    for part in &name.0 {
        match part {
            ObjectNamePart::Identifier(ident) => idents.push(ident),
            ObjectNamePart::Function(function) => return Err(syntax_error(function)),
        }
    }
    Ok(idents)
}

/// Error for syntax that the parser accepts for the sake of other databases.
pub(super) fn syntax_error(near: impl std::fmt::Display) -> BindError {
    Error::of("42601", format_args!("syntax error at or near \"{near}\"")).into()
}

/// Refuses a clause of other databases. `near` is the word where PostgreSQL sees the error.
pub(super) fn refuse(is_given: bool, near: &str) -> Bound<()> {
    if is_given { Err(syntax_error(near)) } else { Ok(()) }
}

/// Returns an expression without the brackets around it.
pub(super) fn without_brackets(expr: &Expr) -> &Expr {
    let mut inner = expr;
    while let Expr::Nested(nested) = inner {
        inner = nested;
    }
    inner
}

/// Names of the first column of scalar subqueries, by the address of their syntax node.
pub(super) type SubqueryNames = HashMap<usize, String>;

/// Returns the key of a subquery in [`SubqueryNames`].
pub(super) fn subquery_key(query: &Query) -> usize {
    std::ptr::from_ref(query).addr()
}

/// Returns the name of an output column without an alias.
pub(super) fn column_name(expr: &Expr, subqueries: &SubqueryNames) -> String {
    suggested_name(expr, subqueries).map_or_else(|| NO_NAME.to_owned(), |suggested| suggested.name)
}

/// Name that an expression suggests for its column.
struct SuggestedName {
    name: String,
    /// True for names of types and the like, which give way to a name further inside.
    is_weak: bool,
}

fn strong(name: impl Into<String>) -> Option<SuggestedName> {
    Some(SuggestedName { name: name.into(), is_weak: false })
}

/// Returns the name of the inner expression, unless it has none or a weak one; then `outer`.
fn inner_or(inner: Option<SuggestedName>, outer: impl FnOnce() -> String) -> Option<SuggestedName> {
    match inner {
        Some(inner) if !inner.is_weak => Some(inner),
        _ => Some(SuggestedName { name: outer(), is_weak: true }),
    }
}

fn suggested_name(expr: &Expr, subqueries: &SubqueryNames) -> Option<SuggestedName> {
    match expr {
        Expr::Identifier(name) => strong(fold(name)),
        Expr::CompoundIdentifier(names) => strong(fold(names.last()?)),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(Expr::Identifier(field)) => Some(fold(field)),
                _ => None,
            });
            field.map_or_else(|| suggested_name(root, subqueries), strong)
        }
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => {
            suggested_name(inner, subqueries)
        }
        Expr::Function(function) => match function_name(function) {
            name if name == "values" => strong("column1"),
            name => strong(name),
        },
        Expr::Cast { expr, data_type, .. } => {
            inner_or(suggested_name(expr, subqueries), || type_name(data_type))
        }
        Expr::TypedString(literal) => inner_or(None, || type_name(&literal.data_type)),
        Expr::Interval(_) => inner_or(None, || "interval".to_owned()),
        Expr::Value(literal) => match literal.value {
            Value::NationalStringLiteral(_) => inner_or(None, || "bpchar".to_owned()),
            _ => None,
        },
        Expr::Case { else_result, .. } => {
            let inner = else_result.as_ref().and_then(|expr| suggested_name(expr, subqueries));
            inner_or(inner, || "case".to_owned())
        }
        Expr::Subquery(query) => strong(subqueries.get(&subquery_key(query))?.clone()),
        Expr::Exists { negated: false, .. } => strong("exists"),
        Expr::Array(_) => strong("array"),
        Expr::Tuple(_) => strong("row"),
        Expr::AtTimeZone { .. } => strong("timezone"),
        Expr::Extract { .. } => strong("extract"),
        Expr::Ceil { .. } => strong("ceil"),
        Expr::Floor { .. } => strong("floor"),
        Expr::Position { .. } => strong("position"),
        Expr::Overlay { .. } => strong("overlay"),
        Expr::Substring { shorthand, .. } => {
            strong(if *shorthand { "substr" } else { "substring" })
        }
        Expr::Trim { trim_where, .. } => strong(trim_function(*trim_where)),
        Expr::IsNormalized { negated: false, .. } => strong("is_normalized"),
        Expr::BinaryOp { op: BinaryOperator::Overlaps, .. } => strong("overlaps"),
        _ => None,
    }
}

/// Returns the function that `trim(... FROM ...)` calls.
pub(super) const fn trim_function(side: Option<TrimWhereField>) -> &'static str {
    match side {
        None | Some(TrimWhereField::Both) => "btrim",
        Some(TrimWhereField::Leading) => "ltrim",
        Some(TrimWhereField::Trailing) => "rtrim",
    }
}

/// Returns the last part of a function's name.
pub(super) fn function_name(function: &Function) -> String {
    let last = function.name.0.last().and_then(ObjectNamePart::as_ident);
    last.map_or_else(|| NO_NAME.to_owned(), fold)
}

/// Returns the name of a type in `pg_type`, for arrays that of the elements.
fn type_name(sql_type: &sqlparser::ast::DataType) -> String {
    let pg_type =
        named_type(sql_type).map(|pg_type| catalog().element_of(pg_type).unwrap_or(pg_type));
    let entry = pg_type.ok().and_then(|pg_type| catalog().type_entry(pg_type.oid));
    let name = entry.map(|entry| entry.name.to_owned()).or_else(|| written_name(sql_type).pop());
    name.unwrap_or_else(|| NO_NAME.to_owned())
}
