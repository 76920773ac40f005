//! Statements that define tables, views, sequences and comments.

pub(crate) mod alter_table;
mod column_definition;
mod constraints;
pub(crate) mod create_table;
pub(crate) mod create_table_as;
mod dependent_object;
pub(crate) mod drop;
mod foreign_keys;
pub(crate) mod materialized;
mod new_constraints;
pub(crate) mod objects;
pub(crate) mod restore_step;
pub(crate) mod routines;
mod sequence;
pub(crate) mod table_options;
mod view;
pub(crate) mod written_clauses;

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    Catalog, Command, IndexChange, ObjectChange, Relation, RelationChange, RelationHeader,
    choose_name,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::OutputColumn,
    parser::definition::{
        AlterSequence, CommentOn, CommentTarget, CreateSequence, CreateView, RenameView,
        SequenceAction,
    },
};
use hypertide_system_catalog::indexes::constraint_names;
use sqlparser::ast::ObjectName;

use crate::{
    Session,
    session::{
        Frame,
        resolve_table::{find_relation, new_header},
    },
};

const ALWAYS_LOGGED: &str = "sequences are always logged";

/// Runs a CREATE VIEW that was parsed from `sql`.
pub(crate) async fn create_view(
    session: &mut Session,
    create: &CreateView,
    sql: &str,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    objects::note_new_relation(session, &frame, &new_header(&frame, &create.name)?);
    let mut change = view::create(&frame, create, sql).await?;
    if create.has_check_option {
        session.notice("WARNING", "01000", "CHECK OPTION is not kept: views are read-only");
    }
    objects::temporary::follow_sources(session, create, &mut change);
    propose_change(session, change).await
}

/// Runs ALTER VIEW … RENAME TO.
pub(crate) async fn rename_view(session: &mut Session, rename: &RenameView) -> Result<(), Error> {
    let frame = session.frame().await?;
    match find_or_skip(session, &frame, &rename.name, rename.if_exists)? {
        Some(view) => propose_change(session, view::rename(view, &rename.to)?).await,
        None => Ok(()),
    }
}

/// Runs CREATE SEQUENCE.
pub(crate) async fn create_sequence(
    session: &mut Session,
    create: &CreateSequence,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    match new_or_skip(session, &frame, &create.name, create.if_not_exists)? {
        Some(header) => {
            if create.is_unlogged {
                session.notice("NOTICE", "00000", ALWAYS_LOGGED);
            }
            propose_change(session, sequence::create(&frame, header, &create.clauses)?).await
        }
        None => Ok(()),
    }
}

/// Runs ALTER SEQUENCE.
pub(crate) async fn alter_sequence(
    session: &mut Session,
    alter: &AlterSequence,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    match find_or_skip(session, &frame, &alter.name, alter.if_exists)? {
        Some(found) => {
            let change = match &alter.action {
                SequenceAction::Options(clauses) => sequence::alter(&frame, found, clauses)?,
                SequenceAction::Rename(name) => sequence::rename(found, name)?,
                SequenceAction::SetPersistence if !matches!(found, Relation::Sequence(_)) => {
                    return Err(Error::wrong_kind(found.name(), "sequence"));
                }
                SequenceAction::SetPersistence => {
                    session.notice("NOTICE", "00000", ALWAYS_LOGGED);
                    return Ok(());
                }
            };
            propose_change(session, change).await
        }
        None => Ok(()),
    }
}

/// Runs COMMENT ON.
pub(crate) async fn comment(session: &mut Session, comment: &CommentOn) -> Result<(), Error> {
    let CommentOn { relation: name, target, text } = comment;
    let frame = session.frame().await?;
    let relation = find_relation(&frame.snapshot.image, name, &frame.path)?;
    let column = match target {
        CommentTarget::Relation(kind) if *kind == relation.kind() => None,
        // In TimescaleDB, a continuous aggregate is a view.
        CommentTarget::Relation("view") if matches!(relation, Relation::View(_)) => None,
        CommentTarget::Relation(kind) => return Err(Error::wrong_kind(relation.name(), kind)),
        CommentTarget::Column(column) => Some(column.clone()),
        CommentTarget::Constraint(name) => {
            let change =
                constraint_comment(&frame.snapshot.image.catalog, relation, name, text.clone())?;
            return objects::propose(session, change).await;
        }
    };
    let change = RelationChange::SetComment { relation: relation.id(), column, text: text.clone() };
    propose_change(session, change).await
}

fn constraint_comment(
    catalog: &Catalog,
    relation: Relation<'_>,
    name: &str,
    text: Option<String>,
) -> Result<ObjectChange, Error> {
    if let Relation::Table(table) = relation
        && constraint_names(catalog, table).any(|own| own == name)
    {
        let change = IndexChange::SetConstraintComment { name: name.to_owned(), text };
        return Ok(ObjectChange::Index(table.id, change));
    }
    let table = relation.name();
    Err(Error::of(
        "42704",
        format_args!("constraint \"{name}\" for table \"{table}\" does not exist"),
    ))
}

async fn propose_change(session: &mut Session, change: RelationChange) -> Result<(), Error> {
    session.propose(Command::ChangeRelation(Box::new(change))).await?;
    Ok(())
}

/// Finds a relation. With `if_exists`, a missing one gives a notice and `None`.
fn find_or_skip<'a>(
    session: &mut Session,
    frame: &'a Frame,
    name: &ObjectName,
    if_exists: bool,
) -> Result<Option<Relation<'a>>, Error> {
    match find_relation(&frame.snapshot.image, name, &frame.path) {
        Err(error) if if_exists && error.state.0 == "42P01" => {
            session.notice("NOTICE", "00000", format_args!("{}, skipping", error.message));
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Returns the name and owner of a new relation. With `if_not_exists`, an existing one gives a notice and `None`.
fn new_or_skip(
    session: &mut Session,
    frame: &Frame,
    name: &ObjectName,
    if_not_exists: bool,
) -> Result<Option<RelationHeader>, Error> {
    let header = new_header(frame, name)?;
    if if_not_exists
        && frame.snapshot.image.catalog.relation_named(&header.schema, &header.name).is_some()
    {
        note_existing(session, &header.name);
        return Ok(None);
    }
    objects::note_new_relation(session, frame, &header);
    Ok(Some(header))
}

fn note_existing(session: &mut Session, name: &str) {
    session.notice("NOTICE", "42P07", format_args!("relation \"{name}\" already exists, skipping"));
}

/// Gives the first columns of a query other names.
fn column_names(output: &[OutputColumn], given: &[String]) -> Result<Vec<String>, Error> {
    if given.len() > output.len() {
        return Err(Error::of("42601", "too many column names were specified"));
    }
    let own = output.iter().skip(given.len()).map(|column| column.name.clone());
    let names: Vec<String> = given.iter().cloned().chain(own).collect();
    let mut seen = BTreeSet::new();
    match names.iter().find(|name| !seen.insert(*name)) {
        Some(name) => {
            Err(Error::of("42701", format_args!("column \"{name}\" specified more than once")))
        }
        None => Ok(names),
    }
}
