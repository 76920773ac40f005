//! The normal form of SELECT, INSERT, UPDATE and DELETE. The binder has refused the clauses of other databases.

use sqlparser::ast::{
    Assignment, AssignmentTarget, ConflictTarget, Delete, Distinct, Expr, FromTable, GroupByExpr,
    Ident, Insert, Join, JoinConstraint, JoinOperator, LimitClause, ObjectName, OnConflictAction,
    OnInsert, OrderByKind, OrderBySort, Query, Select, SelectItem, SetExpr, Statement, TableFactor,
    TableWithJoins, Update, UpdateTableFromKind, Value,
};

use super::{BodyPrinter, LINE_END, NameMeaning, join, quote};
use crate::{
    binder::{
        names::{NO_NAME, SubqueryNames, column_name, without_brackets},
        schema::{ColumnDefinition, TableDefinition},
    },
    parser::{changed_table, fold, plain_table, table_name},
    pg_types::pg_type::PgType,
};

/// Indentation of a query within another.
const QUERY_INDENT: usize = 8;

/// An item of a select list.
struct OutputText {
    value: String,
    /// The quoted name of the column.
    name: String,
    /// True for a column, which needs no parentheses as a key.
    is_column: bool,
    needs_alias: bool,
    is_constant: bool,
}

impl BodyPrinter<'_> {
    pub(super) fn write_statement(&mut self, statement: &Statement) -> Option<String> {
        if let Statement::Query(query) = statement {
            return match (self.margin, query.body.as_select()?.projection.as_slice()) {
                (Some(_), _) => self.write_query(query, &[]),
                (None, [SelectItem::UnnamedExpr(value)]) => {
                    Some(format!("RETURN {}", self.write(value)?))
                }
                (None, _) => None,
            };
        }
        self.has_tables = true;
        let written = changed_table(statement)?;
        let (schema, name) = table_name(written).ok()?;
        let table = self.binder.schema.target(schema.as_deref(), &name).ok()??;
        let (text, returning) = match statement {
            Statement::Insert(insert) => {
                (self.write_insert(insert, written, &table)?, &insert.returning)
            }
            Statement::Update(update) => (self.write_update(update, &table)?, &update.returning),
            Statement::Delete(delete) => (self.write_delete(delete)?, &delete.returning),
            _ => return None,
        };
        let Some(items) = returning else { return Some(text) };
        let outputs = self.list_outputs(items, &[], &[])?;
        Some(format!("{text}{}RETURNING{}", self.new_line(2), self.write_outputs(&outputs)))
    }

    pub(super) fn write_subquery(&mut self, query: &Query) -> Option<String> {
        let space = if self.margin.is_some() { " " } else { "" };
        Some(format!(
            "({space}{})",
            self.indented(QUERY_INDENT, |own| own.write_query(query, &[]))?
        ))
    }

    /// Writes a query whose literals in the select list have the types of `targets`.
    fn write_query(&mut self, query: &Query, targets: &[&ColumnDefinition]) -> Option<String> {
        let select = query.body.as_select().filter(|select| select.named_window.is_empty())?;
        (query.with.is_none() && query.fetch.is_none() && query.locks.is_empty()).then_some(())?;
        self.has_tables |= !select.from.is_empty();
        let outputs = self.list_outputs(&select.projection, &select.from, targets)?;
        let mut text = self.write_select(select, &outputs)?;
        if let Some(order) = &query.order_by {
            let OrderByKind::Expressions(keys) = &order.kind else { return None };
            let keys = keys.iter().map(|key| {
                let words = match (&key.options.sort, key.options.nulls_first) {
                    (Some(OrderBySort::Using(_)), _) => return None,
                    (Some(OrderBySort::Desc), Some(false)) => " DESC NULLS LAST",
                    (Some(OrderBySort::Desc), _) => " DESC",
                    (_, Some(true)) => " NULLS FIRST",
                    _ => "",
                };
                Some(self.write_key(&key.expr, &outputs)? + words)
            });
            let keys = join(keys, ", ")?;
            text = format!("{text}{}ORDER BY {keys}", self.new_line(2));
        }
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            text += &self.write_clause(
                1,
                "OFFSET",
                offset.as_ref().map(|own| &own.value),
                PgType::INT8,
            )?;
            text += &self.write_clause(1, "LIMIT", limit.as_ref(), PgType::INT8)?;
        }
        Some(text)
    }

    fn write_select(&mut self, select: &Select, outputs: &[OutputText]) -> Option<String> {
        let mut text = match &select.distinct {
            None | Some(Distinct::All) => "SELECT".to_owned(),
            Some(Distinct::Distinct) => "SELECT DISTINCT".to_owned(),
            Some(Distinct::On(keys)) => {
                format!("SELECT DISTINCT ON ({})", self.write_keys(keys, outputs)?)
            }
        };
        text += &self.write_outputs(outputs);
        text += &self.write_from("FROM", &select.from)?;
        text += &self.write_where(select.selection.as_ref())?;
        let GroupByExpr::Expressions(keys, _) = &select.group_by else { return None };
        if !keys.is_empty() {
            text =
                format!("{text}{}GROUP BY {}", self.new_line(2), self.write_keys(keys, outputs)?);
        }
        Some(text + &self.write_clause(1, "HAVING", select.having.as_ref(), PgType::BOOL)?)
    }

    fn write_where(&mut self, condition: Option<&Expr>) -> Option<String> {
        self.write_clause(2, "WHERE", condition, PgType::BOOL)
    }

    fn write_clause(
        &mut self,
        indent: usize,
        word: &str,
        value: Option<&Expr>,
        wanted: PgType,
    ) -> Option<String> {
        let Some(value) = value else { return Some(String::new()) };
        Some(format!("{}{word} {}", self.new_line(indent), self.write_assigned(value, wanted)?))
    }

    fn list_outputs(
        &mut self,
        items: &[SelectItem],
        from: &[TableWithJoins],
        targets: &[&ColumnDefinition],
    ) -> Option<Vec<OutputText>> {
        let mut outputs = Vec::new();
        for item in items {
            let (expr, name) = match item {
                SelectItem::UnnamedExpr(expr) => (expr, column_name(expr, &SubqueryNames::new())),
                SelectItem::ExprWithAlias { expr, alias } => (expr, fold(alias)),
                SelectItem::Wildcard(_) if !from.is_empty() => {
                    for table in from.iter().flat_map(|item| {
                        [&item.relation]
                            .into_iter()
                            .chain(item.joins.iter().map(|own| &own.relation))
                    }) {
                        outputs.extend(self.list_columns(table)?);
                    }
                    continue;
                }
                _ => return None,
            };
            let expr = without_brackets(expr);
            let value = self.write_assigned(
                expr,
                targets.get(outputs.len()).map_or(PgType::TEXT, |own| own.pg_type),
            )?;
            let (is_column, needs_alias) = match self.meaning_of(expr) {
                Some(NameMeaning::Column(_, own)) => (true, *own != quote(&name)),
                Some(NameMeaning::Parameter(..)) | None => (false, name != NO_NAME),
            };
            let is_constant = value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok();
            outputs.push(OutputText {
                value,
                name: quote(&name),
                is_column,
                needs_alias,
                is_constant,
            });
        }
        Some(outputs)
    }

    fn list_columns(&self, table: &TableFactor) -> Option<Vec<OutputText>> {
        let (written, alias) = plain_table(table)?;
        let (schema, name) = table_name(written).ok()?;
        let columns = match self.binder.schema.table(schema.as_deref(), &name).ok()? {
            Some(table) => table.columns.iter().map(|column| column.name.clone()).collect(),
            None => self.binder.schema.view(schema.as_deref(), &name)?.columns.clone(),
        };
        let table = quote(&alias.map_or(name, fold));
        let output = |name| OutputText {
            value: format!("{table}.{name}"),
            name,
            is_column: true,
            needs_alias: false,
            is_constant: false,
        };
        Some(columns.iter().map(|name: &String| quote(name)).map(output).collect())
    }

    fn write_outputs(&self, outputs: &[OutputText]) -> String {
        let items =
            outputs.iter().enumerate().map(|(at, OutputText { value, name, needs_alias, .. })| {
                let start = if at == 0 || value.starts_with(LINE_END) {
                    " ".to_owned()
                } else {
                    self.new_line(4)
                };
                if *needs_alias { format!("{start}{value} AS {name}") } else { start + value }
            });
        items.collect::<Vec<_>>().join(",")
    }

    fn write_keys(&mut self, keys: &[Expr], outputs: &[OutputText]) -> Option<String> {
        join(keys.iter().map(|key| self.write_key(key, outputs)), ", ")
    }

    /// Writes a key of ORDER BY, GROUP BY or DISTINCT ON. The binder has no note on one that names an output.
    fn write_key(&mut self, key: &Expr, outputs: &[OutputText]) -> Option<String> {
        let key = without_brackets(key);
        let output = match key {
            Expr::Function(_) => return Some(format!("({})", self.write(key)?)),
            _ if self.type_of(key).is_some() => return self.write(key),
            Expr::Identifier(name) => outputs.iter().find(|own| own.name == quote(&fold(name)))?,
            Expr::Value(literal) => {
                let Value::Number(digits, _) = &literal.value else { return None };
                outputs.get(digits.parse::<usize>().ok()?.checked_sub(1)?)?
            }
            _ => return None,
        };
        match output {
            // A number would be a position.
            OutputText { is_constant: true, .. } => None,
            OutputText { value, is_column, .. }
                if *is_column || value.starts_with(['(', LINE_END]) =>
            {
                Some(value.clone())
            }
            OutputText { value, .. } => Some(format!("({value})")),
        }
    }

    fn write_from(&mut self, word: &str, items: &[TableWithJoins]) -> Option<String> {
        if items.is_empty() {
            return Some(String::new());
        }
        let separator = format!(",{}", self.new_line(4));
        let start = self.new_line(3);
        let items = items.iter().map(|item| self.write_joins(item));
        Some(format!("{start}{word} {}", join(items, &separator)?))
    }

    fn write_joins(&mut self, item: &TableWithJoins) -> Option<String> {
        let first = match &item.relation {
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                self.write_joins(table_with_joins)?
            }
            table => self.write_table(table, " ")?,
        };
        item.joins.iter().try_fold(first, |left, next| self.write_join(&left, next))
    }

    fn write_join(&mut self, left: &str, next: &Join) -> Option<String> {
        let (kind, constraint) = match &next.join_operator {
            JoinOperator::Join(on) | JoinOperator::Inner(on) => ("", on),
            JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => ("LEFT ", on),
            JoinOperator::Right(on) | JoinOperator::RightOuter(on) => ("RIGHT ", on),
            JoinOperator::FullOuter(on) => ("FULL ", on),
            JoinOperator::CrossJoin(on) => ("CROSS ", on),
            _ => return None,
        };
        let condition = match constraint {
            JoinConstraint::On(condition) => format!(" ON ({})", self.write_condition(condition)?),
            JoinConstraint::None => String::new(),
            JoinConstraint::Using(_) | JoinConstraint::Natural => return None,
        };
        Some(format!(
            "({left}{}{kind}JOIN {}{condition})",
            self.new_line(5),
            self.write_table(&next.relation, " ")?
        ))
    }

    fn write_table(&self, table: &TableFactor, before_alias: &str) -> Option<String> {
        let (name, alias) = plain_table(table)?;
        self.write_name(name, before_alias, alias)
    }

    fn write_name(
        &self,
        written: &ObjectName,
        before_alias: &str,
        alias: Option<&Ident>,
    ) -> Option<String> {
        let (schema, name) = table_name(written).ok()?;
        let shown = match schema.filter(|schema| !(self.names.is_visible)(schema, &name)) {
            Some(schema) => format!("{}.{}", quote(&schema), quote(&name)),
            None => quote(&name),
        };
        Some(match alias.map(fold).filter(|alias| *alias != name) {
            Some(alias) => format!("{shown}{before_alias}{}", quote(&alias)),
            None => shown,
        })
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
            let select = source.body.as_select()?;
            let count = self.list_outputs(&select.projection, &select.from, columns)?.len();
            return Some((
                count,
                format!(
                    " {}",
                    self.indented(QUERY_INDENT, |own| own.write_query(source, columns))?
                ),
            ));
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
            Some(ConflictTarget::Columns(names)) => {
                format!("({})", join(names.iter().map(|name| Some(quote(&fold(name)))), ", ")?)
            }
            Some(ConflictTarget::OnConstraint(_)) => return None,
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
            _ => self.write_assigned(value, column.pg_type),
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
