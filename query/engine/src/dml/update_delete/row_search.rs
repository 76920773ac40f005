//! Compiles the [search](RowSearch) of an UPDATE, DELETE or lock, and finds out whether the statement reads further rows.

use std::sync::Arc;

use datafusion::datasource::source_as_provider;
use hypertide_distributed::lookup::keyed_rows::ColumnOrder;
use hypertide_meta::catalog::{Catalog, RowPolicy, Table};
use hypertide_planner::{
    catalog_function::slot::is_routine_call, row_condition::CompiledCondition,
    row_program::RowProgram,
};
use hypertide_sql::binder::{
    RowsTable,
    statement::BoundChange,
    tree::{ColumnId, Relation, Scalar, ScalarKind, SortKey, TableScan},
};
use hypertide_system_catalog::{
    user_types::types_of_table, view_query::policy_text::current_condition,
};

use super::point_program::{key_positions, named_key};
use crate::{
    routines::effects::name_reach::may_name_objects,
    session::{Frame, statement_cache::changes::RowSearch},
    triggers::PlannedEvents,
};

/// Compiles the search for the rows of a table that have a column, in a relation that a program computes; `None` unless a replica can
/// find them by itself.
pub(crate) fn compile(
    frame: &Frame,
    (table, column): (&Table, ColumnId),
    (relation, order): (&Relation, &[SortKey]),
    program: Option<&mut RowProgram>,
) -> Option<Arc<RowSearch>> {
    let is_exact = program?.mark_source(column)?;
    if key_positions(table).is_empty() || table.hypertable().is_some() {
        return None;
    }
    let condition = tested_scan(relation, column).and_then(|(scan, conditions)| {
        CompiledCondition::new(&conditions, scan, frame.text_style(), &frame.ctx)
    });
    let order = order.iter().map(|&SortKey { ref expression, descending, nulls_first }| {
        let column = table.columns.column(column_name(relation, expression)?)?.clone();
        Some(ColumnOrder { column, descending, nulls_first })
    });
    let names_key = named_key(table, relation).is_some();
    (is_exact || condition.is_some())
        .then(|| Arc::new(RowSearch { condition, is_exact, names_key, order: order.collect() }))
}

/// Returns the scan that has a column, and the conditions that read nothing else.
fn tested_scan(relation: &Relation, column: ColumnId) -> Option<(&TableScan, Vec<&Scalar>)> {
    let ((scan, mut all), conditions) = match relation {
        Relation::Table(scan) if scan.columns.iter().any(|(id, _)| *id == column) => {
            return Some((scan, Vec::new()));
        }
        Relation::Map { input, .. } => return tested_scan(input, column),
        Relation::Filter { input, conditions } => (tested_scan(input, column)?, conditions),
        Relation::Join(join) => {
            let side = tested_scan(&join.left, column).or_else(|| tested_scan(&join.right, column));
            (side?, &join.conditions)
        }
        _ => return None,
    };
    let columns = scan.columns.iter().map(|(id, _)| *id).collect();
    let parts = conditions.iter().flat_map(Scalar::conjuncts);
    all.extend(parts.filter(|own| own.outer_columns().is_subset(&columns)));
    Some((scan, all))
}

/// Returns the only table of a relation and its conditions; `None` if anything else chooses its rows.
pub(crate) fn filtered_scan(relation: &Relation) -> Option<(&TableScan, Vec<&Scalar>)> {
    match relation {
        Relation::Map { input, .. } => filtered_scan(input),
        Relation::Filter { input, conditions } if !matches!(**input, Relation::Map { .. }) => {
            let (scan, mut all) = filtered_scan(input)?;
            all.extend(conditions);
            Some((scan, all))
        }
        Relation::Table(scan) => Some((scan, Vec::new())),
        _ => None,
    }
}

/// Returns the name of the column of that table for which an expression stands.
fn column_name<'a>(relation: &'a Relation, expression: &Scalar) -> Option<&'a str> {
    let is_read = |id| expression.kind == ScalarKind::Column(id);
    if let Relation::Map { input, add } = relation {
        let added = add.iter().find(|(id, _)| is_read(*id));
        return column_name(input, added.map_or(expression, |(_, value)| value));
    }
    let (scan, _) = filtered_scan(relation)?;
    let (_, at) = scan.columns.iter().find(|(id, _)| is_read(*id))?;
    Some(&scan.table.columns.get(*at)?.name)
}

/// Returns true if the expressions, joins, rules, policies or triggers of a change may read other rows than those that it changes.
pub(crate) fn may_read_rows(
    frame: &Frame,
    table: &Table,
    change: &BoundChange,
    source: &Relation,
) -> bool {
    let catalog = &frame.snapshot.image.catalog;
    let returned = change.returning.as_ref().map(|own| &own.query.relation);
    returned.into_iter().chain([source]).any(has_reading_expression)
        || PlannedEvents::of(&change.action).may_read(catalog, table)
        || rules_may_read(catalog, table)
        || count_scans(source) > 1
        || frame.rights.row_security(table).is_some_and(|security| {
            let mut conditions = security.policies.values().flat_map(RowPolicy::conditions);
            conditions.any(|own| may_name_objects(catalog, &current_condition(catalog, table, own)))
        })
}

/// Counts the scans of a relation, apart from those of its subqueries.
fn count_scans(relation: &Relation) -> usize {
    let mut count = match relation {
        Relation::Table(_) => 1,
        // It may hide any number.
        Relation::Shared { .. } => 2,
        _ => 0,
    };
    relation.each_input(&mut |input| count += count_scans(input));
    count
}

/// Returns true if a query reads nothing but the rows of an earlier part of its statement.
pub(crate) fn reads_only_earlier_part(relation: &Relation) -> bool {
    let source =
        filtered_scan(relation).and_then(|(scan, _)| source_as_provider(&scan.table.source).ok());
    source.is_some_and(|own| own.downcast_ref::<RowsTable>().is_some())
        && !has_reading_expression(relation)
}

/// Returns true if a relation has a subquery or calls a routine.
pub(crate) fn has_reading_expression(relation: &Relation) -> bool {
    relation.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)) || is_routine_call(part))
}

/// Returns true if a check, a generated column or a domain of a table may call a routine.
fn rules_may_read(catalog: &Catalog, table: &Table) -> bool {
    let owners = types_of_table(catalog, table).map(|own| own.id).chain([table.id]);
    let mut texts = owners.flat_map(|id| catalog.stored_texts(id));
    table.columns.has_row_expressions()
        && texts.any(|stored| may_name_objects(catalog, &stored.content.text))
}
