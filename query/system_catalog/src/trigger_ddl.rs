//! The stored form of WHEN, and the statements that create triggers again.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{Catalog, Routine, Table, Trigger};
use hypertide_proto::{
    schema::{RowExpression, TableSchema},
    trigger::{TriggerEvent, TriggerMode},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    parser::{fold, parse_expression, tree_walk::walk_expressions_mut},
    quoting::standard_literal,
};
use sqlparser::ast::{Expr, Ident, ObjectName};

use super::{row_expression::print_expression, view_query::full_name};

/// Parses a stored condition, and gives its columns their current names.
pub fn parse_condition(columns: &TableSchema, stored: &RowExpression) -> Result<Expr, Error> {
    let mut condition = parse_expression(&stored.text)?;
    let _ = walk_expressions_mut(&mut condition, |part| {
        unnest_whole_row(part);
        if let Expr::CompoundIdentifier(names) = part
            && let [row, name] = names.as_mut_slice()
            && let Some(old) = stored.columns.iter().find(|column| column.name == fold(name))
            && let Some(new) = columns.column_stored_as(&old.stored)
        {
            *row = Ident::new(fold(row));
            *name = match quote_identifier(&new.name) == new.name {
                true => Ident::new(&new.name),
                false => Ident::with_quote('"', &new.name),
            };
        } else if let Expr::QualifiedWildcard(row, _) = part
            && let Some(name) = row.0.first().and_then(|name| name.as_ident()).map(fold)
        {
            *row = ObjectName::from(vec![Ident::new(name)]);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(condition)
}

/// Removes the parentheses that the parser puts around `old.*`.
fn unnest_whole_row(part: &mut Expr) {
    if let Expr::Nested(inner) = part
        && matches!(**inner, Expr::QualifiedWildcard(..))
    {
        *part = Expr::clone(inner);
    }
}

/// Returns the text of a stored condition with the current names of its columns.
pub fn condition_text(columns: &TableSchema, stored: &RowExpression) -> String {
    // Statements that need a text which this version cannot parse report the error.
    parse_condition(columns, stored).map_or_else(|_| stored.text.clone(), print_expression)
}

/// A trigger with the texts that depend on the reader's search path.
pub(super) struct TriggerText<'a> {
    table: &'a Table,
    trigger: &'a Trigger,
    pub(super) function: &'a Routine,
    pub(super) table_name: String,
    pub(super) function_name: String,
    pub(super) condition: Option<String>,
}

impl<'a> TriggerText<'a> {
    /// Returns the texts with schemas.
    pub(super) fn of(catalog: &'a Catalog, table: &'a Table, trigger: &'a Trigger) -> Self {
        let function =
            catalog.routine(trigger.rule.function).expect("a trigger keeps its function");
        Self {
            table,
            trigger,
            function,
            table_name: full_name(&table.schema, &table.name),
            function_name: full_name(&function.header.schema, &function.header.name),
            condition: trigger
                .rule
                .condition
                .as_ref()
                .map(|stored| condition_text(&table.columns, stored)),
        }
    }

    /// Returns the names of the columns of UPDATE OF.
    pub(super) fn watched_columns(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let columns = &self.table.columns;
        let watched =
            self.trigger.rule.columns.iter().filter_map(|name| columns.column_stored_as(name));
        watched.map(|column| column.name.as_str())
    }

    /// Returns the clause EXECUTE FUNCTION.
    pub(super) fn call(&self) -> String {
        let arguments: Vec<_> =
            self.trigger.rule.clauses.arguments.iter().map(|text| standard_literal(text)).collect();
        format!("EXECUTE FUNCTION {}({})", self.function_name, arguments.join(", "))
    }

    /// Returns CREATE TRIGGER.
    pub(super) fn definition(&self) -> String {
        let clauses = &self.trigger.rule.clauses;
        let columns: Vec<_> = self.watched_columns().map(quote_identifier).collect();
        let events = clauses.events.iter().map(|event| {
            match *event == TriggerEvent::Update && !columns.is_empty() {
                true => format!("UPDATE OF {}", columns.join(", ")),
                false => event.word().to_owned(),
            }
        });
        let mut parts = vec![
            format!("CREATE TRIGGER {} {}", quote_identifier(&self.trigger.name), clauses.timing()),
            events.collect::<Vec<_>>().join(" OR "),
            format!("ON {}", self.table_name),
        ];
        parts.extend(clauses.has_transition_tables().then(|| "REFERENCING".to_owned()));
        for (side, name) in [("OLD", &clauses.old_table), ("NEW", &clauses.new_table)] {
            parts.extend(
                name.iter().map(|name| format!("{side} TABLE AS {}", quote_identifier(name))),
            );
        }
        parts.push(format!("FOR EACH {}", clauses.level()));
        parts.extend(self.condition.iter().map(|text| format!("WHEN ({text})")));
        parts.push(self.call());
        parts.join(" ")
    }
}

/// Returns the statements for the triggers of a table. A restore runs them after it has loaded the rows.
pub(super) fn statements(catalog: &Catalog, table: &Table) -> Vec<String> {
    let mut statements = Vec::new();
    for trigger in &table.triggers {
        let text = TriggerText::of(catalog, table, trigger);
        let name = quote_identifier(&trigger.name);
        let table = &text.table_name;
        statements.push(text.definition());
        if trigger.mode != TriggerMode::Origin {
            statements.push(format!("ALTER TABLE {table} {} {name}", trigger.mode.action()));
        }
        if let Some(comment) = &trigger.comment {
            statements.push(format!(
                "COMMENT ON TRIGGER {name} ON {table} IS {}",
                quote_literal(comment)
            ));
        }
    }
    statements
}
