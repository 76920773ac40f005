//! Views with `*` over a table of the system. Another release may have given that table fewer columns, or another order.

use sqlparser::ast::{
    ObjectName, Query, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableFactor,
};

use super::tree::OutputColumn;
use crate::parser::fold;

/// Finds the columns of such a view by their names, if they are not at their positions. `query` must name all schemas.
pub fn match_catalog_columns(query: &Query, names: &[String], output: &mut Vec<OutputColumn>) {
    let are_in_place = output.iter().zip(names).all(|(column, name)| column.name == *name);
    if are_in_place || !expands_catalog(&query.body) {
        return;
    }
    let named = |name: &String| output.iter().rfind(|column| column.name == *name).cloned();
    if let Some(found) = names.iter().map(named).collect::<Option<Vec<_>>>() {
        *output = found;
    }
}

/// Returns true if a `*` among the results stands for columns of a table of the system.
fn expands_catalog(body: &SetExpr) -> bool {
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(query) => return expands_catalog(&query.body),
        SetExpr::SetOperation { left, .. } => return expands_catalog(left),
        _ => return false,
    };
    let items = select.from.iter();
    let items =
        items.flat_map(|from| from.joins.iter().map(|join| &join.relation).chain([&from.relation]));
    items.filter_map(catalog_alias).any(|alias| {
        select.projection.iter().any(|item| match item {
            SelectItem::Wildcard(_) => true,
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                parts_of(name).last() == Some(&alias)
            }
            _ => false,
        })
    })
}

/// Returns the name of an item of FROM if it has all columns of a table of the system.
fn catalog_alias(item: &TableFactor) -> Option<String> {
    match item {
        TableFactor::Table { name, alias, .. } => match parts_of(name).as_slice() {
            [schema, own] if schema == "pg_catalog" || schema == "information_schema" => {
                Some(alias.as_ref().map_or_else(|| own.clone(), |alias| fold(&alias.name)))
            }
            _ => None,
        },
        TableFactor::Derived { subquery, alias: Some(alias), .. } => {
            expands_catalog(&subquery.body).then(|| fold(&alias.name))
        }
        _ => None,
    }
}

fn parts_of(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(fold).collect()
}
