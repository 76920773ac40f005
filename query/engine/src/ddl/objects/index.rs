//! ALTER INDEX, DROP INDEX and COMMENT ON INDEX. A unique index is a key, and changes with its table.

use hypertide_meta::catalog::{Command, IndexChange, ObjectChange, TableChange};
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    DropRelations, definition::object::AlteredName, table_options::OptionChange,
};
use hypertide_system_catalog::indexes::{IndexOrigin, RelationIndex, find_index};
use sqlparser::ast::ObjectName;

use super::{object_command, propose, skip_missing};
use crate::{
    Session,
    ddl::{drop::propose_cascading, foreign_keys, table_options::storage_hints},
    session::{
        Frame,
        resolve_table::{find_relation, split_name},
    },
};

pub(super) async fn rename(
    session: &mut Session,
    frame: &Frame,
    altered: &AlteredName,
    to: &str,
) -> Result<(), Error> {
    let index = match find(frame, &altered.name) {
        Ok(index) => index,
        Err(error) => return skip_missing(session, error, altered.if_exists),
    };
    let table = index.relation.id();
    let name = index.name().to_owned();
    let to = to.to_owned();
    let command = match index.definition.unique {
        true => {
            Command::AlterTable { table, changes: vec![TableChange::RenameConstraint { name, to }] }
        }
        false => object_command(ObjectChange::Index(table, IndexChange::Rename { name, to })),
    };
    session.propose(command).await.map(drop)
}

pub(super) async fn set_options(
    session: &mut Session,
    frame: &Frame,
    altered: &AlteredName,
    change: &OptionChange,
) -> Result<(), Error> {
    match find(frame, &altered.name) {
        Ok(index) => storage_hints::set_index_options(session, &index, change).await,
        Err(error) => skip_missing(session, error, altered.if_exists),
    }
}

/// Drops all of the indexes, or none.
pub(super) async fn drop_all(
    session: &mut Session,
    frame: &Frame,
    dropped: &DropRelations,
) -> Result<(), Error> {
    let mut commands = Vec::new();
    for name in &dropped.names {
        match find(frame, name) {
            Ok(index) => {
                frame.rights.check_drops(&[index.relation.id()])?;
                let command = drop_command(&index)?;
                if matches!(index.origin, IndexOrigin::Constraint { .. }) {
                    let message = format_args!(
                        "dropping index {} also drops its unique constraint",
                        index.name()
                    );
                    session.notice("WARNING", "01000", message);
                }
                let mut links = frame.snapshot.image.catalog.foreign_keys_to(index.relation.id());
                links.retain(|link| dropped.cascade && link.unique_key().name == index.name());
                commands.extend(foreign_keys::drop_dependent(session, &links));
                commands.push(command);
            }
            Err(error) => skip_missing(session, error, dropped.if_exists)?,
        }
    }
    propose_cascading(session, commands).await
}

pub(super) async fn set_comment(
    session: &mut Session,
    frame: &Frame,
    name: &ObjectName,
    text: Option<String>,
) -> Result<(), Error> {
    let index = find(frame, name)?;
    let change = IndexChange::SetComment { name: index.name().to_owned(), text };
    propose(session, ObjectChange::Index(index.relation.id(), change)).await
}

/// Unlike PostgreSQL, this accepts the index of a UNIQUE constraint: before cluster version 3, CREATE UNIQUE INDEX makes one.
fn drop_command(index: &RelationIndex<'_>) -> Result<Command, Error> {
    let table = index.relation.id();
    let name = index.name().to_owned();
    if index.is_primary() {
        let constraint = format!("constraint {name} on {}", index.relation);
        return Err(Error::of(
            "2BP01",
            format_args!("cannot drop index {name} because {constraint} requires it"),
        )
        .with_hint(format_args!("You can drop {constraint} instead.")));
    }
    Ok(match index.definition.unique {
        true => Command::AlterTable {
            table,
            changes: vec![TableChange::DropConstraint { name, if_exists: true }],
        },
        false => object_command(ObjectChange::Index(table, IndexChange::Drop(name))),
    })
}

pub(super) fn find<'a>(frame: &'a Frame, written: &ObjectName) -> Result<RelationIndex<'a>, Error> {
    let image = &frame.snapshot.image;
    let (schema, name) = split_name(image, written)?;
    find_index(image, &frame.path, schema.as_deref(), &name).ok_or_else(|| {
        match find_relation(image, written, &frame.path) {
            Ok(_) => Error::of("42809", format_args!("\"{name}\" is not an index")),
            Err(_) => Error::of("42704", format_args!("index \"{name}\" does not exist")),
        }
    })
}
