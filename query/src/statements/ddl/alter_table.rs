//! ALTER TABLE for columns, constraints and names. Options are in [`crate::statements::ddl::table_options`].

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::DataType,
};
use hypertide_meta::catalog::{Command, Table, TableChange};
use hypertide_proto::schema::{Column, Key};
use hypertide_sql::{
    parser::{self, fold, table_name},
    pg_types::{stored_form::to_stored, text_output::write_text},
};
use sqlparser::ast::{
    AlterColumnOperation, AlterTable, AlterTableOperation, ColumnDef, ColumnOption,
    ColumnOptionDef, Ident, RenameTableNameKind,
};

use super::create_table::{check_default, check_key_types, column, key_of};
use crate::{
    Error, Reply, Session,
    admin::chunks::quoted,
    distributed::snapshot::Snapshot,
    session::{Frame, plan_query, resolve_table},
};

/// Runs ALTER TABLE: all of its changes, or none.
pub(crate) async fn run(session: &mut Session, alter: &AlterTable) -> Result<Reply, Error> {
    let done = || Ok(Reply::Done("ALTER TABLE".into()));
    let frame = session.frame().await?;
    let path = &session.search_path();
    let table = match resolve_table::find(&frame.snapshot.image, &alter.name, path) {
        Err(error) if alter.if_exists && error.state.0 == "42P01" => {
            session.notice("NOTICE", "00000", format_args!("{}, skipping", error.message));
            return done();
        }
        found => found?,
    };
    let mut changes = Vec::with_capacity(alter.operations.len());
    for operation in &alter.operations {
        changes.extend(changes_of(session, (&frame, &table), operation).await?);
    }
    Box::pin(change(session, &table, changes)).await?;
    done()
}

/// Applies changes, unless existing rows violate a constraint that they add.
pub(super) async fn change(
    session: &mut Session,
    table: &Table,
    changes: Vec<TableChange>,
) -> Result<(), Error> {
    let forbidden = newly_forbidden(table, &changes);
    let added = changes.iter().filter_map(|change| match change {
        TableChange::AddKey { key } => Some(key.clone()),
        _ => None,
    });
    let added: Vec<Key> = added.collect();
    check_key_types(&added, &table.columns.columns)?;
    check_rows(session, table, (&forbidden, &added)).await?;
    session.propose(Command::AlterTable { table: table.id, changes }).await?;
    // Rows may have been written between the check and the change. From now on the constraint prevents new violations,
    // so a second check is final; if it fails, the change is undone.
    let Err(error) = check_rows(session, table, (&forbidden, &added)).await else { return Ok(()) };
    let drop = |key: &Key| TableChange::DropKey { name: key.name.clone(), if_exists: true };
    let mut changes: Vec<TableChange> = added.iter().map(drop).collect();
    let allow =
        |column: &String| TableChange::SetNullable { column: column.clone(), nullable: true };
    changes.extend(forbidden.iter().map(allow));
    session.propose(Command::AlterTable { table: table.id, changes }).await?;
    Err(error)
}

/// Refuses columns that contain NULL, and keys with duplicate values.
async fn check_rows(
    session: &mut Session,
    table: &Table,
    (forbidden, added): (&[String], &[Key]),
) -> Result<(), Error> {
    for column in forbidden {
        check_nulls(session, table, column).await?;
    }
    for key in added {
        check_unique(session, table, key).await?;
    }
    Ok(())
}

/// Converts an operation to changes of the catalog.
async fn changes_of(
    session: &mut Session,
    (frame, table): (&Frame, &Table),
    operation: &AlterTableOperation,
) -> Result<Vec<TableChange>, Error> {
    Ok(match operation {
        AlterTableOperation::AddColumn {
            if_not_exists, column_def, column_position: None, ..
        } => {
            let column = added((frame, table), column_def).await?;
            let exists = table.columns.column(&column.name).is_some();
            if exists && *if_not_exists {
                let (name, table) = (&column.name, &table.name);
                let message =
                    format!("column \"{name}\" of relation \"{table}\" already exists, skipping");
                session.notice("NOTICE", "42701", message);
            }
            vec![TableChange::AddColumn { column, if_not_exists: *if_not_exists }]
        }
        AlterTableOperation::DropColumn { column_names, if_exists, .. } => {
            for name in column_names.iter().map(fold).filter(|_| *if_exists) {
                if table.columns.column(&name).is_none() {
                    let table = &table.name;
                    let message = format!(
                        "column \"{name}\" of relation \"{table}\" does not exist, skipping"
                    );
                    session.notice("NOTICE", "00000", message);
                }
            }
            let drop = |name| TableChange::DropColumn { column: fold(name), if_exists: *if_exists };
            column_names.iter().map(drop).collect()
        }
        AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
            vec![TableChange::RenameColumn {
                column: fold(old_column_name),
                to: fold(new_column_name),
            }]
        }
        AlterTableOperation::RenameTable {
            table_name: RenameTableNameKind::To(name) | RenameTableNameKind::As(name),
        } => vec![TableChange::Rename { to: table_name(name)?.1 }],
        AlterTableOperation::AlterColumn { column_name, op } => {
            vec![column_change((frame, table), column_name, op).await?]
        }
        AlterTableOperation::AddConstraint { constraint, .. } => {
            let key = key_of(&table.name, &table.columns.keys, constraint)?;
            if table.columns.keys.iter().any(|known| known.name == key.name) {
                let message = format!("relation \"{}\" already exists", key.name);
                return Err(Error::of("42P07", message));
            }
            vec![TableChange::AddKey { key }]
        }
        AlterTableOperation::DropConstraint { if_exists, name, .. } => {
            vec![TableChange::DropKey { name: fold(name), if_exists: *if_exists }]
        }
        other => return Err(unsupported(&other.to_string())),
    })
}

async fn column_change(
    (frame, table): (&Frame, &Table),
    name: &Ident,
    operation: &AlterColumnOperation,
) -> Result<TableChange, Error> {
    let column = fold(name);
    Ok(match operation {
        AlterColumnOperation::SetNotNull => TableChange::SetNullable { column, nullable: false },
        AlterColumnOperation::DropNotNull => TableChange::SetNullable { column, nullable: true },
        AlterColumnOperation::DropDefault => TableChange::SetDefault { column, default: None },
        AlterColumnOperation::SetDefault { value } => {
            let known = table.columns.column(&column);
            let known = known.ok_or_else(|| Error::no_column(&column, &table.name))?;
            let default = Some(value.to_string());
            check_default(frame, &Column { default: default.clone(), ..known.clone() }).await?;
            TableChange::SetDefault { column, default }
        }
        AlterColumnOperation::SetDataType { .. }
            if table.hypertable().is_some_and(|made| made.compression.is_some()) =>
        {
            let message = "operation not supported on hypertables that have compression enabled";
            return Err(Error::of("0A000", message));
        }
        other => return Err(unsupported(&format!("ALTER COLUMN {other}"))),
    })
}

/// The error for an operation that is not supported. It names the first keywords of the operation.
fn unsupported(operation: &str) -> Error {
    let upper = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let words: Vec<&str> = operation.split_whitespace().take_while(upper).take(3).collect();
    let message = format_args!("operation not supported on distributed hypertable");
    Error::of("0A000", message)
        .with_detail(format_args!("ALTER TABLE … {} is not supported.", words.join(" ")))
}

/// Creates a column to be added, with the value that existing rows have in it.
async fn added((frame, table): (&Frame, &Table), definition: &ColumnDef) -> Result<Column, Error> {
    for ColumnOptionDef { option, .. } in &definition.options {
        if matches!(option, ColumnOption::PrimaryKey(_) | ColumnOption::Unique(_)) {
            return Err(Error::unsupported("PRIMARY KEY or UNIQUE in ADD COLUMN")
                .with_hint("Add the column first, then add the constraint."));
        }
    }
    let mut column = column(definition)?;
    let Some(default) = resolve_table::default_of(&column)? else { return Ok(column) };
    check_default(frame, &column).await?;
    if let Some(name) = resolve_table::volatile_function(&default) {
        let (column, table) = (&column.name, &table.name);
        let message = format_args!(
            "column \"{column}\" cannot be added to \"{table}\" with the volatile default \
             {name}()"
        );
        return Err(Error::of("0A000", message)
            .with_hint("Add the column without a default, then set the default for new rows."));
    }
    let value = plan_query::evaluate_for(frame, &column, &[default], &[]).await?;
    column.older = as_text(&value, &column)?;
    Ok(column)
}

/// Converts a value to the text from which data nodes restore it.
fn as_text(value: &ArrayRef, column: &Column) -> Result<Option<String>, Error> {
    if value.is_null(0) {
        return Ok(None);
    }
    let value = to_stored(value)?;
    if !column.column_type.is_stored_as_is()
        && let Some(bytes) = value.as_binary_opt::<i32>()
    {
        return Ok(Some(bytes.value(0).iter().copied().map(char::from).collect()));
    }
    let kept = || -> Option<String> {
        let text = cast(&value, &DataType::Utf8).ok()?;
        let again = cast(&text, value.data_type()).ok()?;
        (again == value).then(|| text.as_string::<i32>().value(0).to_owned())
    };
    kept().map(Some).ok_or_else(|| {
        let message = format_args!(
            "the default of column \"{}\" cannot be stored for existing rows",
            column.name
        );
        Error::of("0A000", message)
    })
}

/// Returns the nullable columns in which the changes forbid NULL.
fn newly_forbidden(table: &Table, changes: &[TableChange]) -> Vec<String> {
    let forbidden = changes.iter().flat_map(|change| match change {
        TableChange::SetNullable { column, nullable: false } => std::slice::from_ref(column),
        TableChange::AddKey { key } if key.primary => key.columns.as_slice(),
        _ => &[],
    });
    let nullable = |name: &&String| table.columns.column(name).is_some_and(|known| known.nullable);
    forbidden.filter(nullable).cloned().collect()
}

/// Refuses a key if two rows have the same values in it.
async fn check_unique(session: &mut Session, table: &Table, key: &Key) -> Result<(), Error> {
    let columns: Vec<String> = key.columns.iter().map(|column| quoted(column)).collect();
    let there: Vec<String> = columns.iter().map(|column| format!("{column} IS NOT NULL")).collect();
    let frame = newest_frame(session).await?;
    let Some(now) = frame.snapshot.image.catalog.table(table.id) else {
        return Err(Error::no_relation(&table.name));
    };
    for column in &key.columns {
        if now.columns.column(column).is_none() {
            let message = format_args!("column \"{column}\" named in key does not exist");
            return Err(Error::of("42703", message));
        }
    }
    let (schema, name) = (quoted(&now.schema), quoted(&now.name));
    let (columns, there) = (columns.join(", "), there.join(" AND "));
    let sql = format!(
        "SELECT {columns} FROM {schema}.{name} WHERE {there} GROUP BY {columns} \
         HAVING count(*) > 1 LIMIT 1"
    );
    let plan = plan_query::plan_query(&frame, &parser::one_statement(&sql)?, &[]).await?;
    let found = plan.collect(&frame.ctx).await?;
    let Some(row) = found.iter().find(|batch| batch.num_rows() > 0) else { return Ok(()) };
    let style = session.settings.text_style();
    let values = row.columns().iter().map(|array| {
        let mut out = Vec::new();
        write_text(array, 0, style, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    });
    let (names, values) = (key.columns.join(", "), values.collect::<Vec<_>>().join(", "));
    let message = format_args!("could not create unique index \"{}\"", key.name);
    Err(Error::of("23505", message)
        .with_detail(format_args!("Key ({names})=({values}) is duplicated.")))
}

/// Refuses a column that contains NULL.
async fn check_nulls(session: &mut Session, table: &Table, column: &str) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    let image = Arc::clone(&frame.snapshot.image);
    // Look up the table by its id, since the statement may rename it.
    let Some(now) = image.catalog.table(table.id) else {
        return Err(Error::no_relation(&table.name));
    };
    let (schema, name) = (quoted(&now.schema), quoted(&now.name));
    let sql = format!("SELECT 1 FROM {schema}.{name} WHERE {} IS NULL LIMIT 1", quoted(column));
    let plan = plan_query::plan_query(&frame, &parser::one_statement(&sql)?, &[]).await?;
    let found = plan.collect(&frame.ctx).await?;
    if found.iter().all(|batch| batch.num_rows() == 0) {
        return Ok(());
    }
    let table = &now.name;
    let message = format_args!("column \"{column}\" of relation \"{table}\" contains null values");
    Err(Error::of("23502", message))
}

/// Creates the context of a check of all rows. Even a REPEATABLE READ transaction has to check the newest ones.
async fn newest_frame(session: &mut Session) -> Result<Frame, Error> {
    let snapshot = session.fresh_snapshot().await?;
    let csn = snapshot.image.snapshot();
    session.frame_of(Snapshot { csn, view: None, dropped_too: false, ..snapshot })
}
