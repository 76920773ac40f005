//! The normal form of INSERT, UPDATE and DELETE. The binder has refused the clauses of other databases.

use sqlparser::ast::{
    Assignment, AssignmentTarget, ConflictTarget, Delete, Expr, FromTable, Insert, ObjectName,
    OnConflictAction, OnInsert, Query, SetExpr, Statement, Update, UpdateTableFromKind,
};

use super::{QUERY_INDENT, TextPrinter, join, queries::OutputTargets, quote};
use crate::{
    binder::schema::{ColumnDefinition, TableDefinition},
    parser::{changed_table, fold, table_name},
};

impl TextPrinter<'_> {
    pub(super) fn write_change(&mut self, statement: &Statement) -> Option<String> {
        let written = changed_table(statement)?;
        let (schema, name) = table_name(written).ok()?;
        let table = self.binder.schema.target(schema.as_deref(), &name).ok()??;
        self.tables.push(name);
        let (text, returning) = match statement {
            Statement::Insert(insert) => {
                (self.write_insert(insert, written, &table)?, &insert.returning)
            }
            Statement::Update(update) => (self.write_update(update, &table)?, &update.returning),
            Statement::Delete(delete) => (self.write_delete(delete)?, &delete.returning),
            _ => return None,
        };
        let Some(items) = returning else { return Some(text) };
        let outputs = self.list_outputs(items, &[], OutputTargets::UNNAMED)?;
        Some(format!("{text}{}RETURNING{}", self.new_line(2), self.write_outputs(&outputs)))
    }

    fn write_insert(
        &mut self,
        insert: &Insert,
        name: &ObjectName,
        table: &TableDefinition,
    ) -> Option<String> {
        let name =
            self.write_name(name, " AS ", insert.table_alias.as_ref().map(|own| &own.alias))?;
        let columns: Vec<_> = match insert.columns.as_slice() {
            [] => table.columns.iter().collect(),
            names => names.iter().map(|name| find_column(table, name)).collect::<Option<_>>()?,
        };
        let rows = match &insert.source {
            Some(source) => {
                let (count, rows) = self.write_source(source, &columns)?;
                let names =
                    join(columns.iter().take(count).map(|own| Some(quote(&own.name))), ", ")?;
                format!(
                    "({names}) {}{rows}",
                    if insert.overwrite { "OVERRIDING SYSTEM VALUE " } else { "" }
                )
            }
            None => "DEFAULT VALUES".to_owned(),
        };
        Some(format!(
            "INSERT INTO {name} {rows}{}",
            self.write_conflict(insert.on.as_ref(), table)?
        ))
    }

    /// Returns the number of columns and the text of the rows of an INSERT.
    fn write_source(
        &mut self,
        source: &Query,
        columns: &[&ColumnDefinition],
    ) -> Option<(usize, String)> {
        let SetExpr::Values(values) = &*source.body else {
            let types: Vec<_> = columns.iter().map(|own| own.pg_type).collect();
            let targets = OutputTargets { names: None, types: &types };
            let query = self.indented(QUERY_INDENT, |own| own.write_query(source, targets))?;
            return Some((query.columns.len(), format!(" {}", query.text)));
        };
        matches!(source, Query { with: None, order_by: None, limit_clause: None, fetch: None, .. })
            .then_some(())?;
        let (start, separator) =
            if values.rows.len() == 1 { (self.new_line(2), ", ") } else { (String::new(), ",") };
        let rows = values.rows.iter().map(|row| {
            let values = row
                .content
                .iter()
                .zip(columns)
                .map(|(value, column)| self.write_value(value, column));
            Some(format!("({})", join(values, separator)?))
        });
        Some((values.rows.first()?.content.len(), format!("{start}VALUES {}", join(rows, ", ")?)))
    }

    fn write_conflict(
        &mut self,
        clause: Option<&OnInsert>,
        table: &TableDefinition,
    ) -> Option<String> {
        let Some(OnInsert::OnConflict(conflict)) = clause else { return Some(String::new()) };
        let target = match &conflict.conflict_target {
            None => String::new(),
            Some(ConflictTarget::Columns { columns: names, predicate: None }) => {
                format!("({})", join(names.iter().map(|name| Some(quote(&fold(name)))), ", ")?)
            }
            Some(_) => return None,
        };
        Some(match &conflict.action {
            OnConflictAction::DoNothing => format!(" ON CONFLICT{target} DO NOTHING"),
            OnConflictAction::DoUpdate(update) => {
                let values = self.write_set(&update.assignments, table)?;
                format!(
                    " ON CONFLICT{target} DO UPDATE SET {values}{}",
                    self.write_where(update.selection.as_ref())?
                )
            }
        })
    }

    fn write_value(&mut self, value: &Expr, column: &ColumnDefinition) -> Option<String> {
        match value {
            Expr::Identifier(word) if word.quote_style.is_none() && fold(word) == "default" => {
                Some("DEFAULT".to_owned())
            }
            _ => Some(self.write_assigned(value, column.pg_type)?.text),
        }
    }

    fn write_set(&mut self, assignments: &[Assignment], table: &TableDefinition) -> Option<String> {
        let texts = assignments.iter().map(|Assignment { target, value }| {
            let AssignmentTarget::ColumnName(name) = target else { return None };
            let column = find_column(table, name)?;
            Some(format!("{} = {}", quote(&column.name), self.write_value(value, column)?))
        });
        join(texts, ", ")
    }

    fn write_update(&mut self, update: &Update, table: &TableDefinition) -> Option<String> {
        let name = self.write_table(&update.table.relation, " AS ")?;
        let mut text = format!("UPDATE {name} SET {}", self.write_set(&update.assignments, table)?);
        if let Some(UpdateTableFromKind::AfterSet(from)) = &update.from {
            text += &self.write_from("FROM", from)?;
        }
        Some(text + &self.write_where(update.selection.as_ref())?)
    }

    fn write_delete(&mut self, delete: &Delete) -> Option<String> {
        let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
        let name = self.write_table(&from.first()?.relation, " AS ")?;
        let using = self.write_from("USING", delete.using.as_deref().unwrap_or_default())?;
        Some(format!("DELETE FROM {name}{using}{}", self.write_where(delete.selection.as_ref())?))
    }
}

fn find_column<'t>(
    table: &'t TableDefinition,
    written: &ObjectName,
) -> Option<&'t ColumnDefinition> {
    let (None, name) = table_name(written).ok()? else { return None };
    table.columns.iter().find(|column| column.name == name)
}
