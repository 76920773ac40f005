//! The normal form of FROM.

use sqlparser::ast::{
    Ident, Join, JoinConstraint, JoinOperator, ObjectName, TableFactor, TableWithJoins,
};

use super::{TextPrinter, join, queries::OutputTargets, quote};
use crate::{
    binder::query::asof_join::asof_constraint,
    parser::{fold, plain_table, table_name},
};

impl TextPrinter<'_> {
    pub(super) fn write_from(&mut self, word: &str, items: &[TableWithJoins]) -> Option<String> {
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
        let (kind, constraint) = join_parts(next)?;
        let asof = asof_constraint(constraint);
        let kind = if asof.is_some() { &format!("ASOF {kind}") } else { kind };
        let condition = match asof.as_ref().unwrap_or(constraint) {
            JoinConstraint::On(condition) => {
                let condition = self.write_condition(condition)?;
                format!(" ON {}", self.unless_pretty(condition.text))
            }
            JoinConstraint::Using(columns) => {
                let names = columns.iter().map(|own| Some(quote(&table_name(own).ok()?.1)));
                format!(" USING ({})", join(names, ", ")?)
            }
            JoinConstraint::None => String::new(),
            JoinConstraint::Natural | JoinConstraint::UsingAlias(..) => return None,
        };
        let right = self.write_table(&next.relation, " ")?;
        Some(self.unless_pretty(format!("{left}{}{kind}JOIN {right}{condition}", self.new_line(5))))
    }

    pub(super) fn write_table(
        &mut self,
        table: &TableFactor,
        before_alias: &str,
    ) -> Option<String> {
        if let TableFactor::Derived { lateral, subquery, .. } = table {
            let query = self.write_nested(subquery, OutputTargets::NAMED)?;
            let start = if *lateral { "LATERAL " } else { "" };
            return Some(format!("{start}{} {}", query.text, quote(&item_name(table)?)));
        }
        let (name, alias) = plain_table(table)?;
        self.write_name(name, before_alias, alias)
    }

    pub(super) fn write_name(
        &self,
        written: &ObjectName,
        before_alias: &str,
        alias: Option<&Ident>,
    ) -> Option<String> {
        let (schema, name) = table_name(written).ok()?;
        let shown = self.relation_name(schema.as_deref(), &name);
        Some(match alias.map(fold).filter(|alias| *alias != name) {
            Some(alias) => format!("{shown}{before_alias}{}", quote(&alias)),
            None => shown,
        })
    }

    /// Returns the name of a relation, with its schema if the session needs that.
    pub(super) fn relation_name(&self, schema: Option<&str>, name: &str) -> String {
        let is_hidden = self.common_tables.iter().any(|(own, _)| own == name);
        match schema.filter(|schema| is_hidden || !(self.names.is_visible)(schema, name)) {
            Some(schema) => format!("{}.{}", quote(schema), quote(name)),
            None => quote(name),
        }
    }

    /// Returns the names of the columns of an item.
    pub(super) fn list_columns(&mut self, table: &TableFactor) -> Option<Vec<String>> {
        if let TableFactor::Derived { subquery, .. } = table {
            return Some(self.write_query(subquery, OutputTargets::NAMED)?.columns);
        }
        let (schema, name) = table_name(plain_table(table)?.0).ok()?;
        let common = self.common_tables.iter().rfind(|(own, _)| schema.is_none() && *own == name);
        if let Some((_, columns)) = common {
            return Some(columns.clone());
        }
        Some(match self.binder.schema.table(schema.as_deref(), &name).ok()? {
            Some(table) => table.columns.iter().map(|column| column.name.clone()).collect(),
            None => self.binder.schema.view(schema.as_deref(), &name)?.columns.clone(),
        })
    }
}

/// Returns the tables and subqueries of FROM, from left to right.
pub(super) fn items_of(from: &[TableWithJoins]) -> Vec<&TableFactor> {
    let all = from.iter().flat_map(|item| {
        [&item.relation].into_iter().chain(item.joins.iter().map(|own| &own.relation))
    });
    all.flat_map(|item| match item {
        TableFactor::NestedJoin { table_with_joins, alias: None } => {
            items_of(std::slice::from_ref(table_with_joins))
        }
        _ => vec![item],
    })
    .collect()
}

/// Returns the name by which a query knows a table or a subquery.
pub(super) fn item_name(item: &TableFactor) -> Option<String> {
    if let TableFactor::Derived { alias, .. } = item {
        return alias.as_ref().filter(|own| own.columns.is_empty()).map(|own| fold(&own.name));
    }
    let (name, alias) = plain_table(item)?;
    alias.map(fold).or_else(|| Some(table_name(name).ok()?.1))
}

/// Returns true if `*` may differ from the columns of all items.
pub(super) fn merges_columns(from: &[TableWithJoins]) -> bool {
    from.iter().any(|item| {
        let is_merging = |own| matches!(join_parts(own), Some((_, JoinConstraint::Using(_))));
        item.joins.iter().any(is_merging)
            || matches!(&item.relation, TableFactor::NestedJoin { table_with_joins, .. }
                if merges_columns(std::slice::from_ref(table_with_joins)))
    })
}

/// Returns the word before JOIN, and the condition.
const fn join_parts(next: &Join) -> Option<(&'static str, &JoinConstraint)> {
    Some(match &next.join_operator {
        JoinOperator::Join(on) | JoinOperator::Inner(on) => ("", on),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => ("LEFT ", on),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => ("RIGHT ", on),
        JoinOperator::FullOuter(on) => ("FULL ", on),
        JoinOperator::CrossJoin(on) => ("CROSS ", on),
        _ => return None,
    })
}
