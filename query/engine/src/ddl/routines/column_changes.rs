//! Changes of the columns that routines use. A stored text keeps the old columns of a table that it reads, through a subquery. It
//! cannot do so for a table that it changes, nor for rows that a function returns.

use hypertide_meta::catalog::{Catalog, Routine, Table};
use hypertide_proto::{ids::TableId, routine::RoutineType};
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    definition::{
        alter_table::AlterTable,
        routine::{body_statements, may_read_column},
    },
    fold, one_statement,
};
use hypertide_system_catalog::user_routines::{
    all_texts, named_routines, standard_body::written_tables,
};
use sqlparser::ast::{AlterColumnOperation, AlterTableOperation, DropBehavior, Ident};

use super::dependents::needs_any;
use crate::ddl::dependent_object::DependentObject;

/// Refuses a statement that would change the meaning of a stored text. Returns the routines that its DROP COLUMN … CASCADE drops.
pub(in crate::ddl) fn column_dependents(
    catalog: &Catalog,
    table: &Table,
    alter: &AlterTable,
) -> Result<Vec<TableId>, Error> {
    let stored = |name| table.columns.column(&fold(name)).map(|column| column.stored_name());
    let mut ids = Vec::new();
    for operation in alter.operations() {
        match operation {
            AlterTableOperation::AddColumn { column_def, .. }
                if stored(&column_def.name).is_none() =>
            {
                check_fixed_columns(catalog, table, Some(&column_def.name))?;
            }
            AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
                check_fixed_columns(catalog, table, Some(old_column_name))?;
                check_fixed_columns(catalog, table, Some(new_column_name))?;
            }
            AlterTableOperation::AlterColumn {
                column_name,
                op: AlterColumnOperation::SetDataType { .. },
            } => {
                check_fixed_columns(catalog, table, Some(column_name))?;
                let mut routines = catalog.routines();
                if let Some(routine) = stored(column_name)
                    .and_then(|column| routines.find(|own| own.uses_column(table.id, column)))
                {
                    return Err(used_by(table, &routine.to_string()));
                }
            }
            AlterTableOperation::DropColumn { column_names, drop_behavior, .. } => {
                for column in column_names.iter().filter_map(stored) {
                    check_fixed_columns(catalog, table, None)?;
                    let views: Vec<_> = catalog
                        .views_reading_column(table.id, column)
                        .map(|view| view.id)
                        .collect();
                    let needs_views = needs_any(catalog, &views);
                    let using = catalog
                        .routines()
                        .filter(|own| own.uses_column(table.id, column) || needs_views(own));
                    ids.extend(
                        using
                            .filter(|_| *drop_behavior == Some(DropBehavior::Cascade))
                            .map(|own| own.id),
                    );
                }
            }
            _ => {}
        }
    }
    Ok(ids)
}

/// Refuses to change the column of this name, or without one the positions of columns.
fn check_fixed_columns(
    catalog: &Catalog,
    table: &Table,
    column: Option<&Ident>,
) -> Result<(), Error> {
    if !catalog.routines().any(|own| own.uses_relation(table.id)) {
        return Ok(());
    }
    let has_rows = |routine: &Routine| {
        routine.definition.used_types().any(|used| used == RoutineType::Row(table.id))
    };
    for text in all_texts(catalog) {
        let sql = &text.content.text;
        let own = catalog.routine(text.relation);
        let mut called = named_routines(catalog, sql).into_iter();
        let is_fixed = own.is_some_and(has_rows)
            || called.any(|called| called.definition.result == RoutineType::Row(table.id))
            || own
                .filter(|_| column.is_some())
                .map_or(Ok(false), |own| changes_table(own, table.id))?;
        if is_fixed && column.map_or(Ok(true), |name| may_read_column(sql, &fold(name)))? {
            return Err(used_by(
                table,
                &DependentObject::of_place(catalog, text.relation, &text.place).title,
            ));
        }
    }
    Ok(())
}

fn changes_table(routine: &Routine, table: TableId) -> Result<bool, Error> {
    let Some(source) = routine.sources.iter().find(|source| source.relation == table) else {
        return Ok(false);
    };
    let mut written = Vec::new();
    for sql in body_statements(&routine.definition)? {
        written.extend(written_tables(&one_statement(&sql)?));
    }
    Ok(written.iter().any(|own| own.name == source.name))
}

fn used_by(table: &Table, user: &str) -> Error {
    Error::of(
        "0A000",
        format_args!(
            "cannot change this column of table \"{}\" because {user} relies on it",
            table.name
        ),
    )
    .with_hint(format_args!("Drop {user}, and create it again afterwards."))
}
