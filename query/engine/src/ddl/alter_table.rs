//! ALTER TABLE for columns, constraints and names. Options are in [`crate::ddl::table_options`].

mod identity;
pub(super) mod index_constraint;
mod key_dependents;
mod new_column;
mod new_type;
mod passes;
mod rewrite;
mod storage_settings;

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::DataType,
};
use hypertide_meta::catalog::{AnyView, Command, LockMode, Relation, Table, TableChange};
use hypertide_proto::schema::{CheckConstraint, Column, Generated};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::{
    parser::{
        definition::{
            alter_table::AlterTable,
            object::{AlteredName, ObjectStatement},
        },
        fold, table_name,
    },
    pg_types::stored_form::to_stored,
};
use hypertide_system_catalog::indexes::{constraint_name, find_index};
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, ColumnDef, DropBehavior, Ident, RenameTableNameKind,
    TableConstraint,
};

pub(crate) use self::passes::{lock_mode, needs_fence};
use super::{
    column_definition::{NewColumn, default_text, define_default},
    constraints::{add_check, add_column_checks, check_key_types, key_of, warn_of_deferrable_keys},
    drop::{drop_readers, note_cascade},
    find_or_skip,
    foreign_keys::{self, ForeignKeyClauses},
    materialized,
    new_constraints::NewConstraints,
    objects, propose_change,
    routines::{column_changes::column_dependents, dependents::cascade_to_routines},
    sequence, view,
};
use crate::{
    Session,
    dml::row_rules,
    session::{Frame, plan_query, resolve_table},
    statements::transaction::AtomicStatement,
};

/// Runs ALTER TABLE: all of its changes, or none.
pub(crate) async fn run(session: &mut Session, alter: &AlterTable) -> Result<(), Error> {
    let frame = session.frame().await?;
    let needs_passes = passes::needs_passes(alter);
    let operations: Vec<_> = alter.operations().filter(|_| !needs_passes).cloned().collect();
    if let Some(statement) = as_index_statement(&frame, alter, &operations)? {
        return Box::pin(objects::run(session, &statement)).await;
    }
    match (find_or_skip(session, &frame, &alter.name, alter.if_exists)?, operations.as_slice()) {
        (None, _) => {}
        (
            Some(view),
            [AlterTableOperation::RenameColumn { old_column_name: from, new_column_name: to }],
        ) if view.kind() == materialized::KIND => {
            materialized::rename_column(session, view, fold(from), fold(to)).await?;
        }
        (Some(Relation::Table(table)), operations) => {
            if table.materialized.is_some()
                && !passes::has_only_hints(alter)
                && !matches!(operations, [AlterTableOperation::RenameTable { .. }])
            {
                return Err(Error::wrong_kind(&table.name, "table"));
            }
            let routines = column_dependents(&frame.snapshot.image.catalog, table, alter)?;
            if !routines.is_empty() {
                frame.rights.check_drops(&[table.id])?;
                let statement = AtomicStatement::begin(session, true);
                let mut result =
                    cascade_to_routines(session, &|own| routines.contains(&own.id)).await;
                if result.is_ok() {
                    result = Box::pin(run(session, alter)).await;
                }
                return statement.end(session, result).await;
            }
            match needs_passes {
                true => passes::run(session, table.id, alter).await?,
                false => Box::pin(alter_table(session, &frame, table, operations)).await?,
            }
        }
        // PostgreSQL allows this form for views and sequences, too.
        (
            Some(view @ Relation::View(_)),
            [AlterTableOperation::RenameTable { table_name: RenameTableNameKind::To(name) }],
        ) => {
            let change = view::rename(view, &table_name(name)?.1)?;
            session.propose(Command::ChangeRelation(Box::new(change))).await?;
        }
        (
            Some(found @ Relation::Sequence(_)),
            [AlterTableOperation::RenameTable { table_name: RenameTableNameKind::To(name) }],
        ) => {
            propose_change(session, sequence::rename(found, &table_name(name)?.1)?).await?;
        }
        (Some(other), _) => {
            return Err(Error::unsupported(format_args!(
                "this form of ALTER TABLE for a {}",
                other.kind()
            )));
        }
    }
    Ok(())
}

/// Returns the ALTER INDEX that a RENAME TO of an index stands for.
fn as_index_statement(
    frame: &Frame,
    alter: &AlterTable,
    operations: &[AlterTableOperation],
) -> Result<Option<ObjectStatement>, Error> {
    let [AlterTableOperation::RenameTable { table_name: RenameTableNameKind::To(to) }] = operations
    else {
        return Ok(None);
    };
    let image = &frame.snapshot.image;
    let (schema, name) = table_name(&alter.name)?;
    let is_index = resolve_table::find_relation(image, &alter.name, &frame.path).is_err()
        && find_index(image, &frame.path, schema.as_deref(), &name).is_some();
    let index = AlteredName { name: alter.name.clone(), if_exists: alter.if_exists };
    Ok(is_index.then_some(ObjectStatement::RenameIndex(index, table_name(to)?.1)))
}

/// Runs operations that change no stored value, usually with one command.
async fn alter_table(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    operations: &[AlterTableOperation],
) -> Result<(), Error> {
    let cascading = cascading_columns(table, operations);
    let generated = generated_readers(table, &cascading);
    let mut changes = Vec::with_capacity(operations.len());
    changes.extend(objects::trigger::drop_using(
        session,
        table,
        &[&cascading[..], &generated].concat(),
    ));
    for column in &generated {
        note_cascade(session, format_args!("column {} of table {}", column.name, table.name));
        changes.push(TableChange::DropColumn { column: column.name.clone(), if_exists: false });
    }
    for operation in operations {
        changes.extend(changes_of(session, (frame, table), operation).await?);
    }
    forbid_null_in_new_columns(&mut changes);
    let is_emptied =
        Box::pin(new_column::pass_deleted_rows(session, table.id, &mut changes)).await?;
    let after = frame.snapshot.image.catalog.altered_table(table.id, &changes)?;
    let clauses = ForeignKeyClauses::of_alter(table, &after, operations);
    let mut broken = frame.snapshot.image.catalog.foreign_keys_broken_by(&after);
    broken.retain(|link| foreign_keys::cascades_to(operations, *link));
    let mut drops = foreign_keys::drop_dependent(session, &broken);
    let grouping =
        key_dependents::find_cascading(session, frame, table, &after, operations).await?;
    let checks = new_checks(frame, table, operations, after).await?;
    let policies = cascading.iter().chain(&generated).flat_map(|own| {
        frame.snapshot.image.catalog.policies_reading_column(table.id, own.stored_name())
    });
    drops.extend(objects::policy::drop_dependent(session, policies.collect()));
    drops.extend(drop_reading_views(
        session,
        frame,
        table,
        &[cascading, generated].concat(),
        grouping,
    ));
    // A check that fails after the change is dropped again, but the other changes would stay.
    let has_parts = is_emptied
        || !drops.is_empty()
        || clauses.command_count() + checks.len().min(1) + changes.len().min(1) > 1;
    changes.extend(checks.into_iter().map(|check| TableChange::AddCheck { check }));
    let statement = AtomicStatement::begin(session, has_parts);
    let result = async {
        for command in drops {
            session.propose_implied(command).await?;
        }
        // VALIDATE CONSTRAINT must not stop writers.
        if !changes.is_empty() || !clauses.only_validates() {
            change(session, table, changes).await?;
        }
        clauses.run(session, table.id).await
    };
    let result = result.await;
    statement.end(session, result).await
}

/// Adds a column as NOT NULL if a later change makes it so. The check of existing rows cannot read it yet, but the catalog
/// refuses such a column if they have no value for it.
fn forbid_null_in_new_columns(changes: &mut [TableChange]) {
    let mut forbidden = Vec::new();
    for change in changes.iter_mut().rev() {
        if let TableChange::SetNullable { column, nullable: false } = change {
            forbidden.push(column.clone());
        } else if let TableChange::AddColumn { column, .. } = change {
            column.nullable &= !forbidden.contains(&column.name);
        }
    }
}

/// Returns the checks that the operations add to the table, which their other parts have `changed`.
async fn new_checks(
    frame: &Frame,
    table: &Table,
    operations: &[AlterTableOperation],
    mut changed: Table,
) -> Result<Vec<CheckConstraint>, Error> {
    let known = changed.columns.checks.len();
    for operation in operations {
        match operation {
            AlterTableOperation::AddColumn { column_def, .. }
                if table.columns.column(&fold(&column_def.name)).is_none() =>
            {
                add_column_checks(&table.name, &mut changed.columns, column_def)?;
            }
            AlterTableOperation::AddConstraint {
                constraint: TableConstraint::Check(check),
                not_valid,
            } => {
                add_check(&table.name, &mut changed.columns, check)?;
                changed.columns.checks.last_mut().expect("it was added").is_unvalidated =
                    *not_valid;
            }
            _ => {}
        }
    }
    if changed.columns.checks.len() > known {
        row_rules::define(frame, &mut changed).await?;
    }
    Ok(changed.columns.checks.split_off(known))
}

/// Returns the columns of DROP COLUMN … CASCADE.
fn cascading_columns<'a>(table: &'a Table, operations: &[AlterTableOperation]) -> Vec<&'a Column> {
    let names = operations.iter().flat_map(|operation| match operation {
        AlterTableOperation::DropColumn {
            column_names,
            drop_behavior: Some(DropBehavior::Cascade),
            ..
        } => column_names.as_slice(),
        _ => &[],
    });
    names.filter_map(|name| table.columns.column(&fold(name))).collect()
}

/// Returns the other columns that are generated from one of these.
fn generated_readers<'a>(table: &'a Table, columns: &[&Column]) -> Vec<&'a Column> {
    let reads = |reader: &Column, read: &Column| {
        reader.generation_expression().is_some_and(|value| value.reads(read.stored_name()))
    };
    let others = table.columns.columns.iter().filter(|other| !columns.contains(other));
    others.filter(|other| columns.iter().any(|column| reads(other, column))).collect()
}

/// Returns the command that drops the views which read these columns, and `others`; `None` if there are none.
fn drop_reading_views(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    columns: &[&Column],
    others: Vec<AnyView<'_>>,
) -> Option<Command> {
    let catalog = &frame.snapshot.image.catalog;
    let views = columns
        .iter()
        .flat_map(|column| catalog.views_reading_column(table.id, column.stored_name()));
    let mut views: Vec<AnyView<'_>> = views.collect();
    views.extend(others);
    views.sort_by_key(|view| view.id);
    views.dedup_by_key(|view| view.id);
    drop_readers(session, catalog, &views)
}

/// Applies changes, unless existing rows violate a constraint that they add.
pub(super) async fn change(
    session: &mut Session,
    table: &Table,
    changes: Vec<TableChange>,
) -> Result<(), Error> {
    change_beside_writers(session, table, changes, false).await
}

/// Like [`change`]. If the statement `is_concurrent` and outside a block, writers go on while it reads the rows.
pub(super) async fn change_beside_writers(
    session: &mut Session,
    table: &Table,
    changes: Vec<TableChange>,
    is_concurrent: bool,
) -> Result<(), Error> {
    resolve_table::refuse_store(&session.engine.catalog.image().catalog, table.id)?;
    let mut added = NewConstraints::of(table, &changes);
    added.admits_writers = is_concurrent && session.block.status() == TransactionStatus::Idle;
    if !added.admits_writers {
        session.lock_table(table.id, LockMode::AccessExclusive).await?;
    }
    check_key_types(&added.keys, &table.columns.columns)?;
    added.check_rows(session, table).await?;
    let drops_column = changes.iter().any(|change| {
        matches!(change, TableChange::DropColumn { column, .. } if table.columns.column(column).is_some())
    });
    added.apply(session, table, changes).await?;
    if drops_column {
        let message = format_args!(
            "attnum and ordinal_position of table \"{}\" keep no gap for a dropped column",
            table.name
        );
        session.notice("WARNING", "01000", message);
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
            let column = added(frame, column_def).await?;
            let exists = table.columns.column(&column.name).is_some();
            if exists && *if_not_exists {
                note_existing_column(session, table, &column.name);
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
        // [`ForeignKeyClauses`] runs these.
        AlterTableOperation::AddConstraint {
            constraint: TableConstraint::ForeignKey(_), ..
        }
        | AlterTableOperation::ValidateConstraint { .. } => Vec::new(),
        // [`new_checks`] converts it.
        AlterTableOperation::AddConstraint { constraint: TableConstraint::Check(_), .. } => {
            Vec::new()
        }
        AlterTableOperation::AddConstraint { not_valid: true, .. } => {
            return Err(Error::of("0A000", "only checks and foreign keys can be marked NOT VALID"));
        }
        AlterTableOperation::AddConstraint { constraint, .. } => {
            vec![key_change(session, table, constraint)?]
        }
        AlterTableOperation::RenameConstraint { old_name, new_name } => {
            vec![TableChange::RenameConstraint { name: fold(old_name), to: fold(new_name) }]
        }
        AlterTableOperation::DropConstraint { if_exists, name, .. } => {
            let name = constraint_name(table, &fold(name)).to_owned();
            vec![TableChange::DropConstraint { name, if_exists: *if_exists }]
        }
        other => return Err(unsupported(&other.to_string())),
    })
}

fn note_existing_column(session: &mut Session, table: &Table, name: &str) {
    let table = &table.name;
    let message = format!("column \"{name}\" of relation \"{table}\" already exists, skipping");
    session.notice("NOTICE", "42701", message);
}

fn key_change(
    session: &mut Session,
    table: &Table,
    constraint: &TableConstraint,
) -> Result<TableChange, Error> {
    let key = key_of(&table.name, &table.columns.keys, constraint)?;
    if table.columns.keys.iter().any(|known| known.name == key.name) {
        return Err(Error::of("42P07", format_args!("relation \"{}\" already exists", key.name)));
    }
    warn_of_deferrable_keys(session, &[], std::slice::from_ref(constraint));
    Ok(TableChange::AddKey { key })
}

async fn column_change(
    (frame, table): (&Frame, &Table),
    name: &Ident,
    operation: &AlterColumnOperation,
) -> Result<TableChange, Error> {
    let column = fold(name);
    let generated = table.columns.column(&column).and_then(|known| known.generated.as_ref());
    let kind = match (generated, operation) {
        (
            Some(Generated::Identity { .. }),
            AlterColumnOperation::SetDefault { .. }
            | AlterColumnOperation::DropDefault
            | AlterColumnOperation::DropNotNull,
        ) => Some("an identity"),
        (
            Some(Generated::Stored(_)),
            AlterColumnOperation::SetDefault { .. } | AlterColumnOperation::DropDefault,
        ) => Some("a generated"),
        _ => None,
    };
    if let Some(kind) = kind {
        let message =
            format_args!("column \"{column}\" of relation \"{}\" is {kind} column", table.name);
        return Err(Error::of("42601", message));
    }
    Ok(match operation {
        AlterColumnOperation::SetNotNull => TableChange::SetNullable { column, nullable: false },
        AlterColumnOperation::DropNotNull => TableChange::SetNullable { column, nullable: true },
        AlterColumnOperation::DropDefault => TableChange::SetDefault { column, default: None },
        AlterColumnOperation::SetDefault { value } => {
            let known = table.columns.column(&column);
            let known = known.ok_or_else(|| Error::no_column(&column, &table.name))?;
            let default = Some(default_text(frame, value)?);
            let mut changed = Column { default, ..known.clone() };
            define_default(frame, &mut changed).await?;
            TableChange::SetDefault { column, default: changed.default }
        }
        other => return Err(unsupported(&format!("ALTER COLUMN {other}"))),
    })
}

/// Refuses an operation that neither [`changes_of`] nor the [`passes`] can run.
pub(super) fn check_operation(operation: &AlterTableOperation) -> Result<(), Error> {
    use AlterTableOperation as Operation;
    match operation {
        Operation::AlterColumn { op: op @ AlterColumnOperation::AddGenerated { .. }, .. } => {
            Err(unsupported(&format!("ALTER COLUMN {op}")))
        }
        Operation::AddColumn { column_position: None, .. }
        | Operation::DropColumn { .. }
        | Operation::RenameColumn { .. }
        | Operation::RenameTable { .. }
        | Operation::AlterColumn { .. }
        | Operation::AddConstraint { .. }
        | Operation::ValidateConstraint { .. }
        | Operation::RenameConstraint { .. }
        | Operation::DropConstraint { .. }
        | Operation::ReplicaIdentity { .. }
        | Operation::SetLogged
        | Operation::SetUnlogged => Ok(()),
        other => Err(unsupported(&other.to_string())),
    }
}

/// The error for an operation that is not supported. It names the first keywords of the operation.
fn unsupported(operation: &str) -> Error {
    let upper = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let words: Vec<&str> = operation.split_whitespace().take_while(upper).take(5).collect();
    Error::unsupported(format_args!("ALTER TABLE … {}", words.join(" ")))
}

/// Creates a column to be added, with the value that existing rows have in it.
async fn added(frame: &Frame, definition: &ColumnDef) -> Result<Column, Error> {
    assert!(!new_column::has_own_values(definition), "such a column needs a rewrite");
    let mut column = NewColumn::of(frame, definition)?.column;
    let Some(default) = resolve_table::default_of(&column)? else { return Ok(column) };
    define_default(frame, &mut column).await?;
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
