//! Statements about indexes, schemas, extensions and owners.

pub(super) mod computed_index;
pub(super) mod create_index;
pub(crate) mod database;
pub(crate) mod drop_owned;
pub(super) mod extension;
mod index;
mod no_effect;
pub(super) mod policy;
pub(super) mod schema;
pub(crate) mod temporary;
pub(super) mod trigger;
pub(super) mod user_type;

use hypertide_meta::catalog::{Command, ObjectChange, Relation};
use hypertide_proto::version::ClusterVersion;
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    definition::object::{AlteredName, ObjectStatement},
    role::RoleName,
    table_name,
};

pub(super) use self::schema::note_new_relation;
use super::find_or_skip;
use crate::{Session, session::Frame, statements::role};

/// Runs the statement.
#[expect(clippy::too_many_lines, reason = "an arm for each kind of statement")]
pub(crate) async fn run(session: &mut Session, statement: &ObjectStatement) -> Result<(), Error> {
    let frame = &session.frame().await?;
    match statement {
        ObjectStatement::CreateIndex(create, tablespace) => {
            Box::pin(create_index::run(session, frame, create, tablespace.as_deref())).await
        }
        ObjectStatement::RenameIndex(name, to) => index::rename(session, frame, name, to).await,
        ObjectStatement::SetIndexOptions(name, change) => {
            index::set_options(session, frame, name, change).await
        }
        ObjectStatement::DropIndex(names) => index::drop_all(session, frame, names).await,
        ObjectStatement::CommentOnIndex(name, text) => {
            index::set_comment(session, frame, name, text.clone()).await
        }
        ObjectStatement::Type(statement) => {
            Box::pin(user_type::run(session, frame, statement)).await
        }
        ObjectStatement::Trigger(statement) => {
            Box::pin(trigger::run(session, frame, statement)).await
        }
        ObjectStatement::Policy(statement) => {
            Box::pin(policy::run(session, frame, statement)).await
        }
        ObjectStatement::SetViewOptions(name, options) => {
            let Some(view) = find_altered(session, frame, "view", name)? else { return Ok(()) };
            super::propose_change(session, super::view::set_options(view, options)?).await
        }
        ObjectStatement::CreateSchema(create) => schema::create(session, frame, create).await,
        ObjectStatement::SetSchemaOwner(name, owner) => {
            schema::check_changeable(name)?;
            let owner = role::resolve(owner, session);
            propose(session, ObjectChange::SetSchemaOwner { name: name.clone(), owner }).await
        }
        ObjectStatement::DropSchema(names) => Box::pin(schema::drop_all(session, names)).await,
        ObjectStatement::CommentOnSchema(name, text) => {
            schema::check_changeable(name)?;
            let change = ObjectChange::SetSchemaComment { name: name.clone(), text: text.clone() };
            propose(session, change).await
        }
        ObjectStatement::CreateExtension { clauses, if_not_exists } => {
            extension::create(session, frame, clauses, *if_not_exists).await
        }
        ObjectStatement::AlterExtension(clauses) => extension::alter(session, frame, clauses).await,
        ObjectStatement::DropExtension(names) => extension::drop_all(session, frame, names).await,
        ObjectStatement::CommentOnExtension(name) => {
            no_effect::comment_on_extension(session, frame, name)
        }
        ObjectStatement::CommentOnRole(name) => no_effect::comment_on_role(session, frame, name),
        ObjectStatement::Statistics(_, table) => {
            no_effect::skip_statistics(session, frame, table.as_ref())
        }
        ObjectStatement::SetIndexStatistics(name) => no_effect::skip_target(session, frame, name),
        ObjectStatement::SetOwner(tag, name, owner) => {
            set_owner(session, frame, &kind_of(tag), name, owner).await
        }
        ObjectStatement::SetSchema(tag, name, to) => {
            let Some(relation) = find_altered(session, frame, &kind_of(tag), name)? else {
                return Ok(());
            };
            schema::check_changeable(to)?;
            propose(
                session,
                ObjectChange::SetSchema { relation: relation.id(), schema: to.clone() },
            )
            .await
        }
        ObjectStatement::DropAbsent(tag, names) => names.iter().try_for_each(|name| {
            let (_, name) = table_name(name)?;
            note(
                session,
                format_args!("user-defined {} \"{name}\" does not exist, skipping", kind_of(tag)),
            );
            Ok(())
        }),
    }
}

async fn set_owner(
    session: &mut Session,
    frame: &Frame,
    kind: &str,
    name: &AlteredName,
    owner: &RoleName,
) -> Result<(), Error> {
    let Some(relation) = find_altered(session, frame, kind, name)? else { return Ok(()) };
    let catalog = &frame.snapshot.image.catalog;
    let owner = role::resolve(owner, session);
    let is_part = matches!(relation, Relation::Sequence(sequence) if sequence.owned_by.is_some())
        || catalog.cagg_stored_in(relation.id()).is_some();
    // Naming an owner from before the upgrade gives it its rights.
    let gains_rights = catalog.cluster_version() >= ClusterVersion::DATABASES
        && catalog.relation_access(relation).owner != owner;
    if owner == relation.owner() && (is_part || !gains_rights) {
        return Ok(());
    }
    if is_part {
        let message =
            format_args!("cannot change owner of {} \"{}\"", relation.kind(), relation.name());
        return Err(Error::of("0A000", message)
            .with_hint("Change the owner of the relation that it belongs to."));
    }
    propose(session, ObjectChange::SetOwner { relation: relation.id(), owner }).await
}

/// Finds the relation of an ALTER for this kind of relation; `None` if IF EXISTS skips it.
fn find_altered<'a>(
    session: &mut Session,
    frame: &'a Frame,
    kind: &str,
    name: &AlteredName,
) -> Result<Option<Relation<'a>>, Error> {
    let Some(relation) = find_or_skip(session, frame, &name.name, name.if_exists)? else {
        return Ok(None);
    };
    // ALTER TABLE accepts every relation, and ALTER VIEW a continuous aggregate.
    let is_view = kind == "view" && matches!(relation, Relation::View(_));
    if kind != "table" && kind != relation.kind() && !is_view {
        return Err(Error::wrong_kind(relation.name(), kind));
    }
    Ok(Some(relation))
}

/// Returns the kind of object that a command tag names, in lower case.
fn kind_of(tag: &str) -> String {
    tag.split_once(' ').expect("the tag has a verb and a kind").1.to_ascii_lowercase()
}

pub(super) async fn propose(session: &mut Session, change: ObjectChange) -> Result<(), Error> {
    session.propose(object_command(change)).await.map(drop)
}

fn object_command(change: ObjectChange) -> Command {
    Command::ChangeObject(Box::new(change))
}

fn note(session: &mut Session, message: impl ToString) {
    session.notice("NOTICE", "00000", message);
}

/// Turns the error for a missing object into a notice if the statement says IF EXISTS.
fn skip_missing(session: &mut Session, error: Error, if_exists: bool) -> Result<(), Error> {
    if !if_exists || !matches!(error.state.0, "3F000" | "42704") {
        return Err(error);
    }
    note(session, format_args!("{}, skipping", error.message));
    Ok(())
}

/// Turns the error for an existing object into a notice if the statement says IF NOT EXISTS.
fn skip_existing(session: &mut Session, error: Error, if_not_exists: bool) -> Result<(), Error> {
    if !if_not_exists {
        return Err(error);
    }
    session.notice("NOTICE", error.state.0, format_args!("{}, skipping", error.message));
    Ok(())
}
