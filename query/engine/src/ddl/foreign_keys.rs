//! The statements that add, validate and drop foreign keys.

pub(super) mod definition;
mod suspended_links;

use hypertide_meta::catalog::{Command, ForeignKeyId, Reject, Table, TableChange, TableLink};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_sql::parser::fold;
use hypertide_system_catalog::indexes::constraint_name;
use sqlparser::ast::{
    AlterTableOperation, ColumnDef, ColumnOption, ConstraintCharacteristics, CreateTable,
    DropBehavior, ForeignKeyConstraint, TableConstraint,
};

pub(super) use self::suspended_links::SuspendedLinks;
use super::{
    drop::note_cascade,
    new_constraints::{check_condition, newest_frame},
};
use crate::{
    Session,
    session::{Frame, foreign_keys::check_all_rows},
};

/// The parts of CREATE TABLE or ALTER TABLE that add or validate foreign keys. They run after its other parts.
#[derive(Debug, Default)]
pub(super) struct ForeignKeyClauses {
    /// New keys, each with true for NOT VALID.
    added: Vec<(ForeignKeyConstraint, bool)>,
    /// Names after VALIDATE CONSTRAINT.
    validated: Vec<String>,
}

impl ForeignKeyClauses {
    pub(super) fn of_create(create: &CreateTable) -> Self {
        let mut clauses = Self::default();
        create.columns.iter().for_each(|column| clauses.read_column(column));
        for constraint in &create.constraints {
            if let TableConstraint::ForeignKey(key) = constraint {
                clauses.added.push((key.clone(), false));
            }
        }
        clauses
    }

    /// Reads the operations that make `table` the table `after`.
    pub(super) fn of_alter(
        table: &Table,
        after: &Table,
        operations: &[AlterTableOperation],
    ) -> Self {
        let is_new = |column: &ColumnDef| {
            let added = after.columns.column(&fold(&column.name));
            added.is_some_and(|added| table.columns.column_stored_as(added.stored_name()).is_none())
        };
        let mut clauses = Self::default();
        for operation in operations {
            match operation {
                AlterTableOperation::AddColumn { column_def, .. } if is_new(column_def) => {
                    clauses.read_column(column_def)
                }
                AlterTableOperation::AddConstraint {
                    constraint: TableConstraint::ForeignKey(key),
                    not_valid,
                } => {
                    clauses.added.push((key.clone(), *not_valid));
                }
                AlterTableOperation::ValidateConstraint { name } => {
                    clauses.validated.push(fold(name))
                }
                _ => {}
            }
        }
        clauses
    }

    fn read_column(&mut self, column: &ColumnDef) {
        for option in &column.options {
            if let ColumnOption::ForeignKey(key) = &option.option {
                let key = ForeignKeyConstraint {
                    name: option.name.clone(),
                    columns: vec![column.name.clone()],
                    ..key.clone()
                };
                self.added.push((key, false));
            }
        }
    }

    /// Returns the greatest number of commands that [`Self::run`] proposes. Several need a transaction block.
    pub(super) const fn command_count(&self) -> usize {
        2 * self.added.len() + self.validated.len()
    }

    pub(super) const fn only_validates(&self) -> bool {
        self.added.is_empty() && !self.validated.is_empty()
    }

    pub(super) async fn run(&self, session: &mut Session, table: TableId) -> Result<(), Error> {
        for (constraint, not_valid) in &self.added {
            Box::pin(add(session, table, constraint, *not_valid)).await?;
        }
        for name in &self.validated {
            Box::pin(validate(session, table, name)).await?;
        }
        Ok(())
    }
}

/// Adds a key in the open block, and then checks the rows. The writers of both tables wait until the commit.
async fn add(
    session: &mut Session,
    table: TableId,
    constraint: &ForeignKeyConstraint,
    not_valid: bool,
) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    if frame.snapshot.image.catalog.cluster_version() < ClusterVersion::LOCKS {
        return Err(Error::unsupported(format_args!(
            "a foreign key before cluster version {}",
            ClusterVersion::LOCKS
        )));
    }
    let mut key = definition::define(&frame, find_table(&frame, table)?, constraint)?;
    key.is_validated = !not_valid;
    // Even a statement by itself needs fences, or steady writes would never let it commit.
    session.ddl_fences.is_in_block = true;
    session.propose(alter(key.parent, TableChange::AddReferrer(table))).await?;
    session.propose(alter(table, TableChange::AddForeignKey(Box::new(key)))).await?;
    if not_valid {
        return Ok(());
    }
    let frame = newest_frame(session).await?;
    let links = frame.snapshot.image.catalog.foreign_keys_of(find_table(&frame, table)?);
    check_all_rows(&frame, links.last().expect("the block has added a key")).await
}

/// Checks the rows at one snapshot. Writers obey the key already, so they need not wait.
async fn validate(session: &mut Session, table: TableId, name: &str) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    let table = find_table(&frame, table)?;
    let found =
        frame.snapshot.image.catalog.foreign_keys_of(table).find(|link| link.key.name == name);
    match found {
        Some(link) if link.key.is_validated => Ok(()),
        Some(link) => {
            check_all_rows(&frame, link).await?;
            let ForeignKeyId { child, added_in } = link.id();
            session.propose(alter(child, TableChange::ValidateForeignKey(added_in))).await.map(drop)
        }
        None => match table.columns.checks.iter().find(|check| check.name == name) {
            Some(check) if check.is_unvalidated => {
                check_condition(session, table, check).await?;
                session
                    .propose(alter(table.id, TableChange::ValidateCheck(check.clone())))
                    .await
                    .map(drop)
            }
            Some(_) => Ok(()),
            None => Err(no_such_constraint(table, name, "foreign key or check")),
        },
    }
}

/// Runs ALTER CONSTRAINT.
pub(super) async fn set_timing(
    session: &mut Session,
    table: &Table,
    name: &str,
    given: ConstraintCharacteristics,
) -> Result<(), Error> {
    let timing = definition::read_timing(given)?;
    let key = table.foreign_keys.iter().find(|key| key.name == name);
    let added_in = key.ok_or_else(|| no_such_constraint(table, name, "foreign key"))?.added_in;
    session.propose(alter(table.id, TableChange::SetTiming { added_in, timing })).await.map(drop)
}

/// Returns the error for a name that no constraint of this kind has.
fn no_such_constraint(table: &Table, name: &str, kind: &str) -> Error {
    let object = format!("constraint \"{name}\" of relation \"{}\"", table.name);
    match table.constraint_names().any(|known| known == name) {
        true => Error::of("42809", format_args!("{object} is not a {kind} constraint")),
        false => Error::of("42704", format_args!("{object} does not exist")),
    }
}

/// Returns true if one of the operations on its parent drops a foreign key by CASCADE.
pub(super) fn cascades_to(operations: &[AlterTableOperation], link: TableLink<'_>) -> bool {
    operations.iter().any(|operation| match operation {
        AlterTableOperation::DropConstraint {
            name,
            drop_behavior: Some(DropBehavior::Cascade),
            ..
        } => constraint_name(link.parent, &fold(name)) == link.unique_key().name,
        AlterTableOperation::DropColumn {
            column_names,
            drop_behavior: Some(DropBehavior::Cascade),
            ..
        } => link
            .parent_columns()
            .iter()
            .any(|column| column_names.iter().any(|name| fold(name) == column.name)),
        _ => false,
    })
}

/// Returns the commands that drop foreign keys by CASCADE, and adds a notice for each.
pub(super) fn drop_dependent(session: &mut Session, links: &[TableLink<'_>]) -> Vec<Command> {
    links.iter().for_each(|link| note_cascade(session, link));
    links.iter().map(drop_command).collect()
}

pub(super) fn drop_command(link: &TableLink<'_>) -> Command {
    alter(
        link.child.id,
        TableChange::DropConstraint { name: link.key.name.clone(), if_exists: true },
    )
}

fn find_table(frame: &Frame, id: TableId) -> Result<&Table, Reject> {
    frame.snapshot.image.catalog.table(id).ok_or(Reject::UnknownTable(id))
}

fn alter(table: TableId, change: TableChange) -> Command {
    Command::AlterTable { table, changes: vec![change] }
}
