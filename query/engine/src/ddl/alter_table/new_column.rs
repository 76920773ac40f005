//! ADD COLUMN with a key, or with values that differ among the existing rows.

use std::ops::ControlFlow;

use arrow::{array::ArrayRef, compute::concat};
use hypertide_meta::catalog::{Table, TableChange};
use hypertide_proto::{
    ids::TableId,
    schema::{Column, Generated},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{definition::alter_table::TableAction, fold, table_name, tree_walk::walk_expressions},
    pg_types::{catalog::catalog, type_names::serial_type},
};
use hypertide_system_catalog::row_expression;
use sqlparser::ast::{
    AlterTableOperation, CheckConstraint, ColumnDef, ColumnOption, ColumnOptionDef, Expr,
    ForeignKeyConstraint, FunctionArguments, Ident, PrimaryKeyConstraint, TableConstraint,
    UniqueConstraint,
};

use super::{
    added, identity, note_existing_column,
    passes::{propose_changes, table_in},
};
use crate::{
    Session,
    ddl::{
        column_definition::{NewColumn, define_default, reads_generated},
        new_constraints::newest_frame,
    },
    dml::{insert, row_rules},
    session::{
        Frame, plan_query,
        resolve_table::{called_sequence, default_of, volatile_function},
    },
};

/// Returns true if each row gets a value of its own in the column.
pub(super) fn has_own_values(definition: &ColumnDef) -> bool {
    serial_type(&definition.data_type).is_some()
        || definition.options.iter().any(|given| match &given.option {
            ColumnOption::Default(value) => volatile_function(value).is_some(),
            other => matches!(other, ColumnOption::Generated { .. }),
        })
}

/// Like [`has_own_values`], also for the default of a domain.
pub(super) fn needs_rewrite(frame: &Frame, definition: &ColumnDef) -> bool {
    // Adding the column reports the errors of its definition.
    let default = || default_of(&NewColumn::of(frame, definition).ok()?.column).ok()?;
    has_own_values(definition)
        || default().is_some_and(|default| frame.volatile_function(&default).is_some())
}

/// Returns true if the default may call a user's function, of which only the catalog tells whether it is volatile.
pub(super) fn may_call_routine(definition: &ColumnDef) -> bool {
    let find_call = |expr: &Expr| match expr {
        Expr::Function(call)
            if matches!(call.args, FunctionArguments::List(_))
                && !table_name(&call.name).is_ok_and(|(schema, name)| {
                    schema.is_none() && !catalog().procedures(&name).is_empty()
                }) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    };
    definition.options.iter().any(|given| matches!(&given.option, ColumnOption::Default(value) if walk_expressions(value, find_call).is_break()))
}

pub(super) fn has_key(definition: &ColumnDef) -> bool {
    let mut options = definition.options.iter();
    options
        .any(|given| matches!(given.option, ColumnOption::PrimaryKey(_) | ColumnOption::Unique(_)))
}

/// Runs an ADD COLUMN without its constraints, and returns these as actions. Ignores other operations.
///
/// If the column [has own values](has_own_values), the caller has emptied the table.
pub(super) async fn add(
    session: &mut Session,
    id: TableId,
    operation: &AlterTableOperation,
) -> Result<Vec<TableAction>, Error> {
    let AlterTableOperation::AddColumn { if_not_exists, column_def, .. } = operation else {
        return Ok(Vec::new());
    };
    let frame = &newest_frame(session).await?;
    let table = table_in(frame, id)?;
    let name = fold(&column_def.name);
    if *if_not_exists && table.columns.column(&name).is_some() {
        note_existing_column(session, table, &name);
        return Ok(Vec::new());
    }
    let mut new = NewColumn::of(frame, column_def)?;
    if let Some(value) = new.expression {
        new.column.generated = define_expression(frame, table, &new.column, value).await?;
    } else if needs_rewrite(frame, column_def) {
        define_default(frame, &mut new.column).await?;
    } else {
        new.column = added(frame, column_def).await?;
    }
    let sequence = identity::name_sequence(frame, table, &mut new)?;
    let mut changes = vec![TableChange::AddColumn { column: new.column, if_not_exists: false }];
    Box::pin(pass_deleted_rows(session, id, &mut changes)).await?;
    propose_changes(session, id, changes).await?;
    if let Some(sequence) = sequence {
        let frame = newest_frame(session).await?;
        sequence.create(session, table_in(&frame, id)?).await?;
    }
    let constraints =
        column_def.options.iter().filter_map(|given| constraint_of(&column_def.name, given));
    let operations = constraints
        .map(|constraint| AlterTableOperation::AddConstraint { constraint, not_valid: false });
    Ok(operations.map(Box::new).map(TableAction::Standard).collect())
}

/// Returns true if the changes add NOT NULL columns without a value to a table that has only deleted rows. The catalog would count
/// these, so each such column is then added first and made NOT NULL afterwards. Only the commit of a block verifies the fence.
pub(super) async fn pass_deleted_rows(
    session: &mut Session,
    id: TableId,
    changes: &mut Vec<TableChange>,
) -> Result<bool, Error> {
    let image = session.engine.catalog.image();
    let mut lacking = Vec::new();
    for change in changes.iter_mut() {
        if let TableChange::AddColumn { column, if_not_exists } = change
            && !column.nullable
            && column.older.is_none()
            && !(*if_not_exists
                && image
                    .catalog
                    .table(id)
                    .is_some_and(|table| table.columns.column(&column.name).is_some()))
        {
            lacking.push(column);
        }
    }
    if lacking.is_empty() || !session.is_emptied(id).await? {
        return Ok(false);
    }
    let mut later = Vec::new();
    for column in lacking {
        column.nullable = true;
        later.push(TableChange::SetNullable { column: column.name.clone(), nullable: false });
    }
    changes.extend(later);
    Ok(true)
}

/// Returns the default of a column for this many rows.
pub(super) async fn default_values(
    frame: &Frame,
    column: &Column,
    rows: usize,
) -> Result<ArrayRef, Error> {
    let needs_query = |default: &Expr| {
        rows > 0
            && frame.volatile_function(default).is_some()
            && called_sequence(frame, default).is_none()
    };
    let Some(default) = default_of(column)?.filter(needs_query) else {
        return insert::fill(frame, column, rows).await;
    };
    let source = format!("pg_catalog.generate_series(1, {rows})");
    let plan = plan_query::plan_assigned(
        &frame.for_stored_text().without_forced_policies(),
        vec![(column, default)],
        &source,
    )
    .await?;
    let batches = plan.collect(&frame.ctx).await?;
    let values: Vec<_> = batches.iter().map(|batch| batch.column(0).as_ref()).collect();
    plan_query::in_column_type(&concat(&values)?, column, frame.zone)
}

async fn define_expression(
    frame: &Frame,
    table: &Table,
    column: &Column,
    value: &Expr,
) -> Result<Option<Generated>, Error> {
    let change = TableChange::AddColumn { column: column.clone(), if_not_exists: false };
    let mut changed = frame.snapshot.image.catalog.altered_table(table.id, &[change])?;
    let stored = row_expression::to_stored(&table.name, &changed.columns, value)?;
    let columns = &mut changed.columns.columns;
    columns.last_mut().expect("it was added").generated = Some(Generated::Stored(stored.clone()));
    let mut generated = columns.iter().filter(|other| other.generation_expression().is_some());
    if let Some(other) = generated.find(|other| stored.reads(other.stored_name())) {
        return Err(reads_generated(other));
    }
    row_rules::define(frame, &mut changed).await?;
    Ok(changed.columns.columns.pop().expect("it was added").generated)
}

/// Converts an option of a column to a constraint of its table; `None` if it is none.
fn constraint_of(column: &Ident, given: &ColumnOptionDef) -> Option<TableConstraint> {
    let ColumnOptionDef { name, option } = given.clone();
    let columns = vec![column.clone().into()];
    Some(match option {
        ColumnOption::PrimaryKey(key) => {
            TableConstraint::PrimaryKey(PrimaryKeyConstraint { name, columns, ..key })
        }
        ColumnOption::Unique(key) => {
            TableConstraint::Unique(UniqueConstraint { name, columns, ..key })
        }
        ColumnOption::Check(check) => TableConstraint::Check(CheckConstraint { name, ..check }),
        ColumnOption::ForeignKey(key) => TableConstraint::ForeignKey(ForeignKeyConstraint {
            name,
            columns: vec![column.clone()],
            ..key
        }),
        _ => return None,
    })
}
