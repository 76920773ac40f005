//! The conditions of policies after renames, and the statements that create policies again.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{
    AnyView, Catalog, PolicyCondition, Relation, Table, TablePolicy, ViewQuery,
};
use hypertide_proto::{row_security::SecuritySwitch, schema::RowExpression};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    parser::{
        definition::user_type::replace_spans,
        fold, parse_expression,
        tree_walk::{WalkStep, walk},
    },
};
use sqlparser::ast::{Expr, Spanned};

use super::{analyse, columns_read, current_text, full_name, sources};

const SELECT: &str = "SELECT ";

/// Returns the start of a query that a condition on a table completes.
pub fn select_where(table: &Table) -> String {
    format!("SELECT 1 FROM {} WHERE ", full_name(&table.schema, &table.name))
}

/// Returns the stored form of a condition whose relations have their schemas.
pub fn store_condition(
    catalog: &Catalog,
    table: &Table,
    text: &str,
) -> Result<PolicyCondition, Error> {
    let columns =
        columns_read(&analyse(&(select_where(table) + text))?, &table.name, Relation::Table(table));
    Ok(PolicyCondition {
        expression: RowExpression { text: text.to_owned(), columns },
        table: table.name.clone(),
        sources: sources(catalog, &[SELECT, text].concat())?,
    })
}

/// Returns a text that has the meaning of a condition, over the present names of its table and columns.
pub fn current_condition(catalog: &Catalog, table: &Table, condition: &PolicyCondition) -> String {
    let RowExpression { text, columns } = &condition.expression;
    let query = ViewQuery {
        text: [SELECT, text].concat(),
        sources: condition.sources.clone(),
        ..ViewQuery::default()
    };
    let text = match condition.sources.is_empty() {
        true => text.clone(),
        false => current_text(
            catalog,
            AnyView { id: table.id, relation: Relation::Table(table), query: &query },
        )
        .split_off(SELECT.len()),
    };
    let names = Vec::from_iter(columns.iter().map(|old| {
        let new = table
            .columns
            .column_stored_as(&old.stored)
            .expect("the catalog keeps the columns that policies read");
        (old.name.as_str(), new.name.as_str())
    }));
    if condition.table == table.name && names.iter().all(|(old, new)| old == new) {
        return text;
    }
    rename_columns(&text, &names).unwrap_or_else(|| {
        let row =
            Vec::from_iter(names.iter().map(|(old, new)| {
                format!("{} AS {}", quote_identifier(new), quote_identifier(old))
            }));
        format!(
            "EXISTS (SELECT FROM (SELECT {}) AS {} WHERE {text})",
            row.join(", "),
            quote_identifier(&condition.table)
        )
    })
}

/// Replaces old names by new ones; `None` if a name may mean something else than a column of the table.
fn rename_columns(text: &str, names: &[(&str, &str)]) -> Option<String> {
    let mut edits = Vec::new();
    let walked = walk(&parse_expression(text).ok()?, |step| {
        let (whole, last) = match step {
            WalkStep::Query(_) | WalkStep::Expr(Expr::QualifiedWildcard(..)) => {
                return ControlFlow::Break(());
            }
            WalkStep::Expr(whole @ Expr::Identifier(name)) => (whole, Some(name)),
            WalkStep::Expr(whole @ Expr::CompoundIdentifier(parts)) => (whole, parts.last()),
            _ => return ControlFlow::Continue(()),
        };
        let Some((_, new)) =
            names.iter().find(|(old, _)| last.is_some_and(|own| fold(own) == *old))
        else {
            return ControlFlow::Break(());
        };
        edits.push((whole.span(), quote_identifier(new).into_owned()));
        ControlFlow::Continue(())
    });
    walked.is_continue().then(|| replace_spans(text, edits))
}

/// Returns the ALTER TABLE for a switch.
pub(crate) fn switch_statement(table: &Table, switch: SecuritySwitch) -> String {
    format!("ALTER TABLE {} {}", full_name(&table.schema, &table.name), switch.action())
}

/// Returns the statements for all policies. They run once all relations and routines exist.
pub(crate) fn statements(catalog: &Catalog) -> Vec<String> {
    let mut tables = Vec::from_iter(catalog.tables());
    tables.sort_by_key(|table| (&table.schema, &table.name));
    let mut statements = Vec::new();
    for TablePolicy { table, name, policy } in tables.iter().flat_map(|table| table.policies()) {
        let target = format!(
            "POLICY {} ON {}",
            quote_identifier(name),
            full_name(&table.schema, &table.name)
        );
        let kind = if policy.is_permissive { "PERMISSIVE" } else { "RESTRICTIVE" };
        let roles = Vec::from_iter(policy.roles.iter().map(|role| quote_identifier(role)));
        let mut parts = vec![format!("CREATE {target} AS {kind} FOR {}", policy.command.word())];
        parts.extend((!roles.is_empty()).then(|| format!("TO {}", roles.join(", "))));
        for (words, condition) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
            parts.extend(
                condition
                    .iter()
                    .map(|own| format!("{words} ({})", current_condition(catalog, table, own))),
            );
        }
        statements.push(parts.join(" "));
        statements.extend(
            policy
                .comment
                .iter()
                .map(|text| format!("COMMENT ON {target} IS {}", quote_literal(text))),
        );
    }
    let forced = tables.into_iter().filter(|table| table.security.is_forced);
    statements.extend(forced.map(|table| switch_statement(table, SecuritySwitch::Force(true))));
    statements
}
