//! The views of `information_schema` that list which objects use which others.

use hypertide_meta::catalog::{Relation, Table, ViewSource};
use hypertide_proto::schema::Generated;

use super::{domains::underlying_type, tables_and_views, types::TypeNames};
use crate::{
    columns::ColumnDescription, indexes::constraint_keys, row_source::SystemTableContext,
    typed_row::typed_row,
};

typed_row! {
    /// Row of `information_schema.column_column_usage`.
    pub(crate) struct GeneratedUsageRow {
        table_schema: Text,
        table_name: Text,
        column_name: Text,
        dependent_column: Text,
    }
}

pub(crate) fn column_column_usage(context: &SystemTableContext<'_>) -> Vec<GeneratedUsageRow> {
    let mut rows = Vec::new();
    for table in tables(context) {
        for dependent in &table.columns.columns {
            let Some(Generated::Stored(value)) = &dependent.generated else { continue };
            let read =
                table.columns.columns.iter().filter(|column| value.reads(column.stored_name()));
            rows.extend(read.map(|column| GeneratedUsageRow {
                table_schema: table.schema.clone(),
                table_name: table.name.clone(),
                column_name: column.name.clone(),
                dependent_column: dependent.name.clone(),
            }));
        }
    }
    rows
}

typed_row! {
    /// Row of `information_schema.column_udt_usage`.
    pub(crate) struct TypeUsageRow {
        udt_schema: Text,
        udt_name: Text,
        table_schema: Text,
        table_name: Text,
        column_name: Text,
    }
}

pub(crate) fn column_udt_usage(context: &SystemTableContext<'_>) -> Vec<TypeUsageRow> {
    let mut rows = Vec::new();
    for relation in tables_and_views(context) {
        for column in ColumnDescription::all(relation) {
            let TypeNames { udt_schema, udt_name, .. } = TypeNames::of(
                context.snapshot.defining(),
                underlying_type(context.snapshot.defining(), &column),
            );
            rows.push(TypeUsageRow {
                udt_schema,
                udt_name,
                table_schema: relation.schema().into(),
                table_name: relation.name().into(),
                column_name: column.name.into(),
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `information_schema.constraint_table_usage`. A foreign key uses the table that it references.
    pub(crate) struct ConstraintTableRow {
        table_schema: Text,
        table_name: Text,
        constraint_schema: Text,
        constraint_name: Text,
    }
}

pub(crate) fn constraint_table_usage(context: &SystemTableContext<'_>) -> Vec<ConstraintTableRow> {
    let catalog = &context.snapshot.defining().catalog;
    let mut rows = Vec::new();
    for table in tables(context) {
        let keys = constraint_keys(catalog, table).map(|(_, key)| (table, &key.name));
        let foreign = catalog.foreign_keys_of(table).map(|link| (link.parent, &link.key.name));
        rows.extend(keys.chain(foreign).map(|(used, name)| ConstraintTableRow {
            table_schema: used.schema.clone(),
            table_name: used.name.clone(),
            constraint_schema: table.schema.clone(),
            constraint_name: name.clone(),
        }));
    }
    rows
}

typed_row! {
    /// Row of `information_schema.view_table_usage`.
    pub(crate) struct ViewTableRow {
        view_schema: Text,
        view_name: Text,
        table_schema: Text,
        table_name: Text,
    }
}

pub(crate) fn view_table_usage(context: &SystemTableContext<'_>) -> Vec<ViewTableRow> {
    let rows = view_sources(context).into_iter().map(|(view, table, _)| ViewTableRow {
        view_schema: view.schema().into(),
        view_name: view.name().into(),
        table_schema: table.schema().into(),
        table_name: table.name().into(),
    });
    rows.collect()
}

typed_row! {
    /// Row of `information_schema.view_column_usage`.
    pub(crate) struct ViewColumnRow {
        view_schema: Text,
        view_name: Text,
        table_schema: Text,
        table_name: Text,
        column_name: Text,
    }
}

pub(crate) fn view_column_usage(context: &SystemTableContext<'_>) -> Vec<ViewColumnRow> {
    let mut rows = Vec::new();
    for (view, table, source) in view_sources(context) {
        let columns = table
            .columns()
            .into_iter()
            .filter(|column| source.columns.iter().any(|read| read.stored == column.stored));
        rows.extend(columns.map(|column| ViewColumnRow {
            view_schema: view.schema().into(),
            view_name: view.name().into(),
            table_schema: table.schema().into(),
            table_name: table.name().into(),
            column_name: column.name,
        }));
    }
    rows
}

/// Returns each view with each relation that it reads.
fn view_sources<'a>(
    context: &'a SystemTableContext<'_>,
) -> Vec<(Relation<'a>, Relation<'a>, &'a ViewSource)> {
    let catalog = &context.snapshot.defining().catalog;
    let mut found = Vec::new();
    for view in tables_and_views(context).filter_map(Relation::as_view) {
        for source in &view.query.sources {
            found.push((
                view.relation,
                catalog.relation(source.relation).expect("a view is dropped with its sources"),
                source,
            ));
        }
    }
    found
}

fn tables<'a>(context: &'a SystemTableContext<'_>) -> impl Iterator<Item = &'a Table> {
    tables_and_views(context)
        .filter_map(|relation| context.snapshot.defining().catalog.table(relation.id()))
}
