//! DROP OWNED: drops the objects of roles in the present database, and revokes their privileges.

use hypertide_meta::catalog::{
    AccessChange, Command, ObjectChange, Relation, RelationChange, SUPERUSER,
};
use hypertide_runtime::Error;

use super::{propose, schema::drop_contents, user_type::drop_type};
use crate::{
    Session,
    ddl::{drop, drop::propose_cascading, routines::dependents::drop_owned_routines},
    statements::transaction::AtomicStatement,
};

pub(crate) async fn run(
    session: &mut Session,
    roles: &[String],
    cascade: bool,
) -> Result<(), Error> {
    let rights = session.rights(&session.engine.catalog.image())?;
    rights.check_all_owned("drop", roles)?;
    if let Some(role) = roles.iter().find(|role| *role == SUPERUSER || role.starts_with("pg_")) {
        let message = format_args!(
            "cannot drop objects owned by role {role} because they are required by the database system"
        );
        return Err(Error::of("2BP01", message));
    }
    let (managed, others): (Vec<_>, Vec<_>) = roles.iter().cloned().partition(|role| {
        rights.is_superuser() || (role != rights.name() && rights.manages_role(role))
    });
    for role in others {
        session.notice(
            "WARNING",
            "01006",
            format_args!("role \"{role}\" keeps the privileges that were granted to it"),
        );
    }
    let statement = AtomicStatement::begin(session, true);
    let result = async {
        let image = session.fresh_snapshot().await?.image;
        let jobs =
            image.catalog.jobs().filter(|job| job.call.is_some() && roles.contains(&job.owner));
        for job in jobs.map(|job| job.id).collect::<Vec<_>>() {
            session.propose(Command::RemoveJob { job }).await?;
        }
        Box::pin(super::policy::remove_roles(session, &managed)).await?;
        Box::pin(drop_owned_routines(session, roles, cascade)).await?;
        Box::pin(drop_relations(session, roles, cascade)).await?;
        Box::pin(drop_others(session, roles, cascade)).await?;
        session
            .propose(Command::ChangeAccess(Box::new(AccessChange::RevokeAll(managed))))
            .await
            .map(|_| ())
    };
    let result = result.await;
    statement.end(session, result).await
}

/// Drops views, tables and sequences, in this order and each kind at once, since they may depend on each other.
async fn drop_relations(
    session: &mut Session,
    roles: &[String],
    cascade: bool,
) -> Result<(), Error> {
    for kind in ["view", "table", "sequence"] {
        let image = session.fresh_snapshot().await?.image;
        let catalog = &image.catalog;
        let owned = catalog.relations().filter(|relation| {
            relation.kind().ends_with(kind) && roles.iter().any(|role| role == relation.owner())
        });
        let mut ids: Vec<_> = owned.map(Relation::id).collect();
        let mut commands = Vec::new();
        if ids.is_empty() {
            continue;
        } else if cascade && kind == "view" {
            for reader in catalog.dependent_views(&ids) {
                drop::note_cascade(session, reader.relation);
                ids.push(reader.id);
            }
            commands = super::policy::drop_dependent(session, catalog.policies_reading(&ids));
        } else if cascade {
            commands = drop::cascade(session, catalog, &ids)?;
        }
        commands.push(match kind {
            "view" => Command::ChangeRelation(Box::new(RelationChange::DropViews(ids))),
            "table" => Command::DropTables { tables: ids },
            _ => Command::ChangeRelation(Box::new(RelationChange::DropSequences(ids))),
        });
        propose_cascading(session, commands).await?;
    }
    Ok(())
}

async fn drop_others(session: &mut Session, roles: &[String], cascade: bool) -> Result<(), Error> {
    let image = session.fresh_snapshot().await?.image;
    let types: Vec<_> =
        image.catalog.user_types().filter(|found| roles.contains(&found.header.owner)).collect();
    // A domain is younger than its base type.
    for found in types.into_iter().rev() {
        drop_type(session, found, cascade).await?;
    }
    let schemas: Vec<_> =
        image.catalog.recorded_schemas().filter(|schema| roles.contains(&schema.owner)).collect();
    for schema in schemas {
        if cascade {
            drop_contents(session, &schema.name).await?;
        }
        propose(session, ObjectChange::DropSchema(schema.name.clone())).await?;
    }
    Ok(())
}
